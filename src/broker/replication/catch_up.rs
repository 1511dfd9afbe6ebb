//! Catch-up: reads entries from the log for a follower, when consensus no longer has them in
//! memory.
//!
//! A read waits for three things: the rate that an operator has set ([`throttle`]), space in the
//! send window to the follower's node (`window.rs`), and a turn at the disk.

use corelog_base::{Entry, LogIndex, NodeId};
use corelog_consensus::In;
use corelog_log::Entries;

use super::cx::Driver;
use super::room::{self, Room};
use super::throttle;
use super::window::Cargo;
use crate::step::job::CatchUpJob;

/// Reads the entries that a lagging follower needs, within the throttle and the send window, and
/// passes them to consensus.
pub(crate) async fn run(core: &impl Driver, job: CatchUpJob) {
    let group = job.group;
    // A follower without any entry is better sent the sealed segments as files.
    if job.from == LogIndex(1) && core.log().behind_sealed(group).await.is_some() {
        core.replicate(|cx| cx.fx.inputs.push(In::PreferSnapshot { group }));
        return give(core, &job, Vec::new());
    }
    let is_throttled = |node| core.replicate(|cx| throttle::may_wait(&cx.view, group, node));
    let mut ticket = None;
    if follower(core, &job).is_some_and(is_throttled) {
        ticket = Some(throttle::turn(core, group, job.bytes_max.into()).await);
    }
    // Check again, because the throttle may have delayed this task for long.
    let Some(node) = follower(core, &job) else {
        return give(core, &job, Vec::new());
    };
    let mut reservation = room::enter(core, group, node, job.bytes_max).await;
    let entries = read(core, &job, node, &reservation).await;
    let bytes = entries.iter().map(|entry| entry.data.len() as u64).sum();
    if let Some(ticket) = &mut ticket {
        ticket.used(bytes);
    }
    if let Some(last) = entries.last() {
        let payload = Cargo::Entries(job.from..last.index.next());
        reservation.depart(payload, bytes).await;
    }
    give(core, &job, entries);
    reservation.leave();
}

/// Returns the node of the follower that waits for the job's entries. `None` if no follower waits
/// any longer, or if this node is stopping.
///
/// Several followers may share a read. Then one that producers wait for sets the pace, or else the
/// one with the smallest window.
fn follower/*>waiting_follower*/(core: &impl Driver, job: &CatchUpJob) -> Option<NodeId> {
    if core.is_stopping() {
        return None;
    }
    core.replicate(|cx| {
        let nodes = cx.view.consensus.awaits(job.group, job.from);
        if nodes.len() < 2 {
            return nodes.first().copied();
        }
        let window_bytes = |node: &NodeId| {
            if throttle::may_yield(&cx.view, job.group, *node) {
                cx.state.yielding.window_to(*node).unwrap_or(u64::MAX)
            } else {
                0
            }
        };
        nodes.into_iter().min_by_key(window_bytes)
    })
}

/// Reads the job's entries from the log. Returns none if the read fails or is no longer needed:
/// consensus requests them again at the follower's next response.
async fn read/*>read_entries*/<D: Driver>(core: &D, job: &CatchUpJob, node: NodeId, reservation: &Room<'_, D>) -> Vec<Entry> {
    // Limit concurrent reads: many followers may return at once, and each read has its own buffer.
    let _turn = core.replication_turns().take(node).await;
    if follower(core, job).is_none() {
        return Vec::new();
    }
    let log = core.log();
    let group = job.group;
    let from = job.from;
    let last = log.last(group).map_or(from, |last| last.index);
    match log.entries(group, from, last.next(), reservation.bytes_max()) {
        Ok(Entries::Ready(entries)) => entries,
        Ok(Entries::Disk(mut plan)) => {
            plan.urgency = reservation.urgency();
            plan.run(log).await.unwrap_or_default()
        }
        Err(_) => Vec::new(),
    }
}

/// Passes the result of a catch-up read to consensus.
fn give/*>deliver_entries*/(core: &impl Driver, job: &CatchUpJob, entries: Vec<Entry>) {
    let fetched = In::Fetched {
        group: job.group,
        from: job.from,
        entries,
    };
    core.replicate(|cx| cx.fx.inputs.push(fetched));
}
