//! Catch-up: a follower needs entries that consensus no longer holds, so they are read from the log.
//!
//! A read waits for three things: the rate that an operator has set (`throttle.rs`), room on the way to the follower's
//! node (`room.rs`), and a turn at the disk.

use corelog_base::{Entry, LogIndex, NodeId};
use corelog_consensus::In;
use corelog_log::Entries;

use super::cx::Driver;
use super::room::{self, Room};
use super::throttle;
use super::window::Cargo;
use crate::step::job::CatchUpJob;

pub(crate) async fn run(core: &impl Driver, job: CatchUpJob) {
    let group = job.group;
    if job.from == LogIndex(1) && core.log().behind_sealed(group).await.is_some() {
        core.replicate(|cx| cx.fx.inputs.push(In::PreferSnapshot { group }));
        return give(core, &job, Vec::new());
    }
    let may_wait = |node| core.replicate(|cx| throttle::may_wait(&cx.view, group, node));
    let mut turn = None;
    if follower(core, &job).is_some_and(may_wait) {
        turn = Some(throttle::turn(core, group, job.bytes_max.into()).await);
    }
    let Some(node) = follower(core, &job) else {
        return give(core, &job, Vec::new());
    };
    let mut room = room::enter(core, (group, node), job.bytes_max).await;
    let entries = read(core, &job, node, &room).await;
    let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
    if let Some(turn) = &mut turn {
        turn.used(bytes);
    }
    if let Some(last) = entries.last() {
        let cargo = Cargo::Entries(job.from..last.index.next());
        room.depart(cargo, bytes).await;
    }
    give(core, &job, entries);
    room.leave();
}

/// The node of the follower that waits for these entries. None if none does any more, or if this node stops.
///
/// Several followers may share a read. One that producers wait for sets the pace then, or else the one that yields most.
fn follower(core: &impl Driver, job: &CatchUpJob) -> Option<NodeId> {
    if core.is_stopping() {
        return None;
    }
    core.replicate(|cx| {
        let nodes = cx.view.consensus.awaits(job.group, job.from);
        if nodes.len() < 2 {
            return nodes.first().copied();
        }
        let window = |node: &NodeId| {
            if throttle::may_yield(&cx.view, job.group, *node) {
                cx.state.yielding.window_to(*node).unwrap_or(u64::MAX)
            } else {
                0
            }
        };
        nodes.into_iter().min_by_key(window)
    })
}

/// Gives nothing if the read fails or is of no use any more: consensus asks again at the follower's next answer.
async fn read<D: Driver>(core: &D, job: &CatchUpJob, to: NodeId, room: &Room<'_, D>) -> Vec<Entry> {
    // Many followers may come back at a time, and each read has memory of its own.
    let _turn = core.replication_turns().take(to).await;
    if follower(core, job).is_none() {
        return Vec::new();
    }
    let log = core.log();
    let group = job.group;
    let from = job.from;
    let last = log.last(group).map_or(from, |last| last.index);
    match log.entries(group, from, last.next(), room.bytes_max()) {
        Ok(Entries::Ready(entries)) => entries,
        Ok(Entries::Disk(mut plan)) => {
            plan.urgency = room.urgency();
            plan.run(log).await.unwrap_or_default()
        }
        Err(_) => Vec::new(),
    }
}

fn give(core: &impl Driver, job: &CatchUpJob, entries: Vec<Entry>) {
    let fetched = In::Fetched {
        group: job.group,
        from: job.from,
        entries,
    };
    core.replicate(|cx| cx.fx.inputs.push(fetched));
}
