//! Entries that a follower needs and that consensus no longer holds: they are read from the log.
//!
//! A read waits for three things: the rate that an operator has set (`pace.rs`), room on the way to the follower's node
//! (`window.rs`), and a turn at the disk.

use std::rc::Rc;

use corelog_base::Entry;
use corelog_consensus::In;
use corelog_log::Entries;
use corelog_rt::Runtime;

use super::window::{Flight, Way};
use super::{Core, pace};
use crate::job::CatchupJob;

pub(super) async fn run<R: Runtime>(here: &Rc<Core<R>>, job: CatchupJob) {
    let (group, bytes_max) = (job.group, u64::from(job.bytes_max));
    let mut turn = None;
    if way(here, &job).is_some_and(|way| way.may_wait) {
        turn = Some(pace::turn(here, group, bytes_max).await);
    }
    // Meanwhile a majority may have come to need the copy.
    let Some(way) = way(here, &job) else {
        return give(here, &job, Vec::new());
    };
    here.windows.with(|all| all.enter(way, bytes_max)).await;
    let entries = read(here, &job).await;
    let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
    if let Some(turn) = &mut turn {
        turn.used(bytes);
    }
    let sent = entries.last().map(|last| Flight {
        group,
        entries: job.from..last.index.next(),
        bytes,
        sent: here.rt.now(),
    });
    give(here, &job, entries);
    here.windows.with(|all| all.leave(way, bytes_max, sent));
}

/// After each turn of consensus: followers may have answered.
pub(super) fn go_on<R: Runtime>(here: &Core<R>) {
    here.shard.with(|shard| {
        let is_underway = |sent: &Flight| shard.consensus.are_underway(sent.group, &sent.entries);
        let now = here.rt.now();
        here.windows.with(|all| all.land(now, is_underway));
    });
}

/// Called by the clock.
pub(super) fn tick<R: Runtime>(here: &Core<R>) {
    let produced_bytes = here.shard.with(|shard| shard.counters.produced_bytes);
    here.windows
        .with(|all| all.tick(here.rt.now(), produced_bytes));
    go_on(here);
}

/// None if nobody waits for these entries any more, or if this node stops.
fn way<R: Runtime>(here: &Core<R>, job: &CatchupJob) -> Option<Way> {
    if here.stopping() {
        return None;
    }
    here.shard.with(|shard| {
        let node = shard.consensus.awaits(job.group, job.from)?;
        let may_wait = pace::may_wait(shard, job.group, node);
        Some(Way { node, may_wait })
    })
}

/// Nothing if that fails, or is of no use any more: consensus asks again at the follower's next answer.
async fn read<R: Runtime>(here: &Core<R>, job: &CatchupJob) -> Vec<Entry> {
    // Many followers may come back at a time, and each read has memory of its own.
    let _turn = here.copy_turns.take(1).await;
    if way(here, job).is_none() {
        return Vec::new();
    }
    let (group, from) = (job.group, job.from);
    let last = here.log.last(group).map_or(from, |last| last.index);
    match here.log.entries(group, from, last.next(), job.bytes_max) {
        Ok(Entries::Ready(entries)) => entries,
        Ok(Entries::Disk(plan)) => plan.run(&here.log).await.unwrap_or_default(),
        Err(_) => Vec::new(),
    }
}

fn give<R: Runtime>(here: &Rc<Core<R>>, job: &CatchupJob, entries: Vec<Entry>) {
    let fetched = In::Fetched {
        group: job.group,
        from: job.from,
        entries,
    };
    here.run(|_, fx| fx.inputs.push(fetched));
}
