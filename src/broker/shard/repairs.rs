//! Runs repair steps, and stops and starts replicas as their events require.

use corelog_base::{GroupId, HardState};
use corelog_consensus::StateLoss;
use corelog_log::RestoredGroup;

use super::lifecycle::{handle_files_removed, metadata_group_spec, start_replica};
use super::rescue;
use super::shard::{Shard, view};
use crate::api::PartitionKey;
use crate::metadata::ReplicaPlacement;
use crate::repair::{RepairContext, RepairEvent};
use crate::replica::condition::ConditionEvent;
use crate::replica::{repropose_log_start, suspend_appends};
use crate::step::effects::Effects;
use crate::step::job::InstallSnapshotJob;

/// Runs a repair step, and then handles the events that it has left.
pub(crate) fn run_repair_step<O>(
    shard: &mut Shard,
    effects: &mut Effects,
    step: impl FnOnce(&mut RepairContext<'_>) -> O,
) -> O {
    let mut events = Vec::new();
    let result = step(&mut RepairContext {
        view: view!(shard),
        log: &shard.site.log,
        state: &mut shard.repairs,
        findings: &mut shard.findings,
        events: &mut events,
        effects,
    });
    for event in events {
        handle_repair_event(shard, event, effects);
    }
    result
}

/// Takes a group out of consensus, so that a snapshot can replace its log. See
/// [`crate::repair::RepairDriver::detach_for_snapshot`].
pub(crate) fn detach_for_snapshot(
    shard: &mut Shard,
    job: &InstallSnapshotJob,
) -> Option<(HardState, StateLoss)> {
    let settled = job.last_included();
    let leader_term = job.hard_state.term;
    shard
        .raft
        .consensus
        .stop_for_snapshot(job.group, leader_term, settled.index, settled.term)
}

/// Suspends, restarts or updates the replica that a repair event concerns.
fn handle_repair_event(shard: &mut Shard, event: RepairEvent, effects: &mut Effects) {
    match event {
        RepairEvent::StartInsideBatch(group) => {
            shard.with_replica(group, effects, |replica, cx| {
                repropose_log_start(replica, cx)
            });
        }
        RepairEvent::Suspended(group, state_loss) => {
            shard
                .conditions
                .apply(group, ConditionEvent::Started(state_loss));
            let reason = "it is being rebuilt from the leader".to_owned();
            shard.with_replica(group, effects, |replica, cx| {
                suspend_appends(replica, reason, cx)
            });
        }
        RepairEvent::FilesRemoved(group, key) => handle_files_removed(shard, group, key, effects),
        RepairEvent::SnapshotPostponed(group, number) => {
            shard.raft.consensus.retry_snapshot(group, number)
        }
        RepairEvent::SnapshotAbandoned(restored) => {
            if let Some(placement) = placement_of_log(shard, &restored) {
                let spec = placement.group_spec();
                let target = placement.target.clone();
                shard.start_engine(
                    spec,
                    target,
                    Some(&restored),
                    StateLoss::Everything,
                    effects,
                );
            }
        }
        RepairEvent::BatchesRepaired(restored) => {
            if let Some(placement) = placement_of_log(shard, &restored) {
                rescue::leave_consensus(shard, restored.group, effects);
                start_replica(
                    shard,
                    &placement,
                    Some(&restored),
                    StateLoss::Nothing,
                    effects,
                );
            }
        }
        RepairEvent::SnapshotInstalled(restored, state_loss)
            if restored.group == GroupId::METADATA =>
        {
            let controller = shard.controller.as_ref();
            // The controller skips entries up to its applied index, so only a restart can replace
            // its image.
            if controller
                .is_some_and(|controller| controller.applied_index() >= restored.start.index)
            {
                let reason = "this node had metadata that the others do not have: its next start reads the metadata again";
                effects.fatal_error = Some(reason.to_owned());
            }
            let (spec, target) = metadata_group_spec(shard);
            shard.start_engine(spec, target, Some(&restored), state_loss, effects);
        }
        RepairEvent::SnapshotInstalled(restored, state_loss) => {
            if let Some(placement) = placement_of_log(shard, &restored) {
                start_replica(shard, &placement, Some(&restored), state_loss, effects);
            }
        }
    }
}

/// Returns the placement of a log's partition, if the partition has a replica on this core.
fn placement_of_log(shard: &Shard, restored: &RestoredGroup) -> Option<ReplicaPlacement> {
    shard.placement_of(PartitionKey {
        topic: restored.topic,
        partition: restored.partition,
    })
}
