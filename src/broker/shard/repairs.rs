//! Runs the steps of `repair`, and stops and starts replicas as their news ask.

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

/// A step of repair, and what follows from it on this core.
pub(crate) fn repair<O>(
    shard: &mut Shard,
    fx: &mut Effects,
    step: impl FnOnce(&mut Cx<'_>) -> O,
) -> O {
    let mut news = Vec::new();
    let out = step(&mut Cx {
        view: view!(shard),
        log: &shard.site.log,
        state: &mut shard.repairs,
        findings: &mut shard.findings,

        news: &mut news,
        fx,
    });
    for item in news {
        take_news(shard, item, fx);
    }
    out
}

/// See [`crate::repair::Driver::detach`].
pub(crate) fn detach(
    shard: &mut Shard,
    job: &InstallSnapshotJob,
) -> Option<(HardState, StateLoss)> {
    let settled = job.settled();
    let leader_term = job.hard_state.term;
    shard.raft.consensus.end(job.group, leader_term, settled.index, settled.term)
}

fn take_news(shard: &mut Shard, news: News, fx: &mut Effects) {
    match news {
        News::StartInsideBatch(group) => {
            shard.with(group, fx, |replica, cx| say_start(replica, cx));
        }
        News::Suspended(group, forgot) => {
            shard.conditions.note(group, Event::Started(forgot));
            let why = "it is being rebuilt from the leader".to_owned();
            shard.with(group, fx, |replica, cx| suspend(replica, why, cx));
        }
        News::Removed(group, key) => removed(shard, group, key, fx),
        News::Postponed(group, number) => shard.raft.consensus.retry_snapshot(group, number),
        News::Abandoned(found) => {
            if let Some(placed) = place(shard, &found) {
                let known = (Some(&*found), StateLoss::Everything);
                shard.start_engine(placed.spec(), placed.wish.clone(), known, fx);
            }
        }
        News::Repaired(found) => {
            if let Some(placed) = place(shard, &found) {
                rescue::abandon(shard, found.group, fx);
                start_replica(shard, &placed, (Some(&found), StateLoss::Nothing), fx);
            }
        }
        News::Installed(found, forgot) if found.group == GroupId::METADATA => {
            let controller = shard.controller.as_ref();
            if controller.is_some_and(|controller| controller.applied() >= found.start.index) {
                let why = "this node had metadata that the others do not have: its next start reads the metadata again";
                fx.fatal = Some(why.to_owned());
            }
            let (spec, wish) = metadata_spec(shard);
            shard.start_engine(spec, wish, (Some(&found), forgot), fx);
        }
        News::Installed(found, forgot) => {
            if let Some(placed) = place(shard, &found) {
                start_replica(shard, &placed, (Some(&found), forgot), fx);
            }
        }
    }
}

fn place(shard: &Shard, found: &RestoredGroup) -> Option<Placed> {
    shard.placed_at(PartitionKey {
        topic: found.topic,
        partition: found.partition,
    })
}
