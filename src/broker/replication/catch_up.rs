//! Catch-up: a follower needs entries that consensus no longer holds, so they are read from the log.
//!
//! A read waits for three things: the rate that an operator has set (`throttle.rs`), room on the way to the follower's
//! node (`window.rs`), and a turn at the disk.

use corelog_base::{Entry, NodeId};
use corelog_consensus::In;
use corelog_log::Entries;
use corelog_rt::Runtime;

use super::cx::Driver;
use super::throttle;
use super::window::{Flight, Way};
use crate::job::CatchUpJob;

pub(crate) async fn run(core: &impl Driver, job: CatchUpJob) {
    let (group, bytes_max) = (job.group, u64::from(job.bytes_max));
    let mut turn = None;
    if way(core, &job).is_some_and(|way| way.may_wait) {
        turn = Some(throttle::turn(core, group, bytes_max).await);
    }
    // Meanwhile the quorum may have come to need this follower.
    let Some(way) = way(core, &job) else {
        return give(core, &job, Vec::new());
    };
    core.replicate(|cx| cx.state.windows.enter(way, bytes_max))
        .await;
    let entries = read(core, &job, way.node).await;
    let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
    if let Some(turn) = &mut turn {
        turn.used(bytes);
    }
    let sent = entries.last().map(|last| Flight {
        group,
        entries: job.from..last.index.next(),
        bytes,
        sent: core.rt().now(),
    });
    give(core, &job, entries);
    core.replicate(|cx| cx.state.windows.leave(way, bytes_max, sent));
}

/// None if no follower waits for these entries any more, or if this node stops.
fn way(core: &impl Driver, job: &CatchUpJob) -> Option<Way> {
    if core.is_stopping() {
        return None;
    }
    core.replicate(|cx| {
        let node = cx.view.consensus.awaits(job.group, job.from)?;
        let may_wait = throttle::may_wait(&cx.view, job.group, node);
        Some(Way { node, may_wait })
    })
}

/// Gives nothing if the read fails or is of no use any more: consensus asks again at the follower's next answer.
async fn read(core: &impl Driver, job: &CatchUpJob, to: NodeId) -> Vec<Entry> {
    // Many followers may come back at a time, and each read has memory of its own.
    let _turn = core.replication_turns().take(to).await;
    if way(core, job).is_none() {
        return Vec::new();
    }
    let (log, group, from) = (core.log(), job.group, job.from);
    let last = log.last(group).map_or(from, |last| last.index);
    match log.entries(group, from, last.next(), job.bytes_max) {
        Ok(Entries::Ready(entries)) => entries,
        Ok(Entries::Disk(plan)) => plan.run(log).await.unwrap_or_default(),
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
