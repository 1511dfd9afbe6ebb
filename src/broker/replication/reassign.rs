//! Partitions whose members have become what was wished: their leaders tell the controller.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, IdMap, Monotonic};
use corelog_rt::Runtime;

use super::{Core, controller};
use crate::admin::AdminRequest;
use crate::shard::Shard;

/// Until a move that has not ended by then is told again: reports get lost.
const AGAIN: Duration = Duration::from_secs(2);

/// When the present moves were told.
pub(super) type Told = IdMap<GroupId, Monotonic>;

/// Tells the controller which moves are done. Called by the clock.
pub(super) fn tell_done<R: Runtime>(here: &Rc<Core<R>>, told: &mut Told) {
    let now = here.rt.now();
    let done = here.shard.with(|shard| done(shard));
    told.retain(|group, _| done.iter().any(|(id, _)| id == group));
    for (group, request) in done {
        if told.get(&group).is_some_and(|at| now.since(*at) < AGAIN) {
            continue;
        }
        told.insert(group, now);
        let core = Rc::clone(here);
        here.rt.spawn(async move {
            // If it comes to nothing, it is told again.
            drop(controller::admin(&core, request, AGAIN).await);
        });
    }
}

fn done<R: Runtime>(shard: &Shard<R>) -> Vec<(GroupId, AdminRequest)> {
    let moves = shard
        .image
        .moves()
        .filter_map(|(topic, partition, moving)| {
            let group = partition.group;
            shard.replicas.get(&group)?.partition().leading()?;
            let roster = shard.consensus.roster(group)?;
            let is_wished = roster.voters.len() == moving.target.len()
                && moving.target.iter().all(|m| roster.voters.contains(m));
            let is_done = roster.is_final && roster.epoch == moving.epoch && is_wished;
            is_done.then(|| {
                let request = AdminRequest::Moved {
                    topic: topic.id,
                    partition: partition.index,
                    replicas: moving.target.clone(),
                    epoch: moving.epoch,
                };
                (group, request)
            })
        });
    moves.collect()
}
