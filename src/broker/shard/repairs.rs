//! Runs repair steps, and stops and starts replicas as their events require.

use corelog_base::{GroupId, HardState};
use corelog_consensus::StateLoss;
use corelog_log::RestoredGroup;

use super::lifecycle::{metadata_spec, removed, start_replica};
use super::rescue;
use super::shard::{Shard, view};
use crate::api::PartitionKey;
use crate::metadata::Placed;
use crate::repair::{Cx, News};
use crate::replica::condition::Event;
use crate::replica::{say_start, suspend};
use crate::step::effects::Effects;
use crate::step::job::InstallSnapshotJob;

/// Runs a repair step, and then handles the events that it has left.
pub(crate) fn repair/*>run_repair_step*/<O>(
    shard: &mut Shard,
    effects: &mut Effects,
    step: impl FnOnce(&mut Cx<'_>) -> O,
) -> O {
    let mut events = Vec::new();
    let result = step(&mut Cx {
        view: view!(shard),
        log: &shard.site.log,
        state: &mut shard.repairs,
        findings: &mut shard.findings,
        news: &mut events,
        fx: effects,
    });
    for event in events {
        take_news(shard, event, effects);
    }
    result
}

/// Takes a group out of consensus, so that a snapshot can replace its log. See
/// [`crate::repair::Driver::detach`].
pub(crate) fn detach/*>detach_for_snapshot*/(
    shard: &mut Shard,
    job: &InstallSnapshotJob,
) -> Option<(HardState, StateLoss)> {
    let settled = job.settled();
    let leader_term = job.hard_state.term;
    shard.raft.consensus.end(job.group, leader_term, settled.index, settled.term)
}

/// Suspends, restarts or updates the replica that a repair event concerns.
fn take_news/*>handle_repair_event*/(shard: &mut Shard, event: News, effects: &mut Effects) {
    match event {
        News::StartInsideBatch(group) => {
            shard.with(group, effects, |replica, cx| say_start(replica, cx));
        }
        News::Suspended(group, state_loss) => {
            shard.conditions.note(group, Event::Started(state_loss));
            let reason = "it is being rebuilt from the leader".to_owned();
            shard.with(group, effects, |replica, cx| suspend(replica, reason, cx));
        }
        News::Removed(group, key) => removed(shard, group, key, effects),
        News::Postponed(group, number) => shard.raft.consensus.retry_snapshot(group, number),
        News::Abandoned(restored) => {
            if let Some(placement) = place(shard, &restored) {
                let spec = placement.spec();
                let target = placement.wish.clone();
                shard.start_engine(spec, target, Some(&restored), StateLoss::Everything, effects);
            }
        }
        News::Repaired(restored) => {
            if let Some(placement) = place(shard, &restored) {
                rescue::abandon(shard, restored.group, effects);
                start_replica(shard, &placement, Some(&restored), StateLoss::Nothing, effects);
            }
        }
        News::Installed(restored, state_loss) if restored.group == GroupId::METADATA => {
            let controller = shard.controller.as_ref();
            // The controller skips entries up to its applied index, so only a restart can replace
            // its image.
            if controller.is_some_and(|controller| controller.applied() >= restored.start.index) {
                let reason = "this node had metadata that the others do not have: its next start reads the metadata again";
                effects.fatal = Some(reason.to_owned());
            }
            let (spec, target) = metadata_spec(shard);
            shard.start_engine(spec, target, Some(&restored), state_loss, effects);
        }
        News::Installed(restored, state_loss) => {
            if let Some(placement) = place(shard, &restored) {
                start_replica(shard, &placement, Some(&restored), state_loss, effects);
            }
        }
    }
}

/// Returns the placement of a log's partition, if the partition has a replica on this core.
fn place/*>placement_of_log*/(shard: &Shard, restored: &RestoredGroup) -> Option<Placed> {
    shard.placed_at(PartitionKey {
        topic: restored.topic,
        partition: restored.partition,
    })
}
