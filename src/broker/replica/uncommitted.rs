//! Bounds on the batches that a leader has proposed and that are not committed yet.
//!
//! They take the core's budget for unsettled entries, and only a quorum can free it. Without these bounds, one partition
//! whose followers take nothing would stop all others on its core. A partition with one replica has no bounds of its
//! own: it waits only for the disk that all others need too.

use std::time::Duration;

use corelog_base::Monotonic;

use super::append::Room;
use super::cx::Cx;
use super::replica::Replica;
use crate::{Error, Result};

/// A partition refuses batches once nothing has committed for so long. That is several election timeouts: a leader
/// whose followers are gone has stepped down by then, so this is for followers that answer and store nothing.
pub(crate) const COMMIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// A partition's uncommitted bytes may be one of so many parts of what is free of the budget. So one partition takes a
/// third of the budget at most, and `n` of them leave `2 / (n + 2)` of it, less one batch each.
const FREE_PARTS: u64 = 2;

#[derive(Default)]
pub(super) struct Uncommitted {
    bytes: u64,
    /// The last commit, or the first proposal after it if nothing was left then. None while all is committed.
    since: Option<Monotonic>,
    /// Batches are held until the next commit.
    is_awaited: bool,
    /// The log says that batches are refused.
    is_told: bool,
}

/// Whether this leader refuses batches, because those before them don't commit.
fn is_commit_overdue(replica: &Replica, now: Monotonic) -> bool {
    let since = replica.batches.uncommitted.since;
    let is_overdue = since.is_some_and(|since| now.since(since) >= COMMIT_WAIT_MAX);
    is_overdue && replica.partition.is_ready()
}

/// Whether a batch of so many bytes may follow those that are not committed. One batch always may.
///
/// # Errors
/// `NotEnoughReplicas` if they have waited for [`COMMIT_WAIT_MAX`].
pub(super) fn room(replica: &Replica, bytes: u64, cx: &Cx<'_>) -> Result<Room> {
    let taken = replica.batches.uncommitted.bytes;
    if taken == 0 {
        return Ok(Room::Some);
    }
    if is_commit_overdue(replica, cx.outside.now()) {
        return Err(Error::NotEnoughReplicas);
    }
    if FREE_PARTS * taken + bytes <= cx.outside.unsettled_bytes_free() {
        Ok(Room::Some)
    } else {
        Ok(Room::AfterCommit)
    }
}

pub(super) fn proposed(replica: &mut Replica, bytes: u64, cx: &Cx<'_>) {
    if !replica.assigned.is_lone() {
        let uncommitted = &mut replica.batches.uncommitted;
        uncommitted.bytes += bytes;
        uncommitted.since.get_or_insert_with(|| cx.outside.now());
    }
}

/// A batch is held for [`Room::AfterCommit`].
pub(super) fn await_commit(replica: &mut Replica) {
    replica.batches.uncommitted.is_awaited = true;
}

/// Entries of so many bytes have committed. Batches that waited for a commit go on.
pub(super) fn committed(replica: &mut Replica, bytes: u64, cx: &mut Cx<'_>) {
    if replica.batches.uncommitted.since.is_none() {
        return;
    }
    let before = std::mem::take(&mut replica.batches.uncommitted);
    let left = before.bytes.saturating_sub(bytes);
    if left > 0 && replica.partition.high_watermark() < replica.partition.next_offset() {
        proposed(replica, left, cx);
    }
    if before.is_told {
        let partition = label(replica, cx);
        tracing::info!(partition, "records commit again, and new ones are taken");
    }
    if before.is_awaited {
        replica.release(cx);
    }
}

/// If the next commit is overdue: logs that once, and refuses the batches that wait for it.
pub(super) fn refuse_if_overdue(replica: &mut Replica, cx: &mut Cx<'_>) {
    if !is_commit_overdue(replica, cx.outside.now()) {
        return;
    }
    let uncommitted = &mut replica.batches.uncommitted;
    let bytes = uncommitted.bytes;
    let is_awaited = std::mem::take(&mut uncommitted.is_awaited);
    if !std::mem::replace(&mut uncommitted.is_told, true) {
        tracing::warn!(
            partition = label(replica, cx),
            "no quorum has stored this partition's last {bytes} bytes for {COMMIT_WAIT_MAX:?}: producers are \
             refused until they commit. A replica's disk may be full; `corelog cluster health` names it"
        );
    }
    if is_awaited {
        replica.release(cx);
    }
}

pub(super) fn label(replica: &Replica, cx: &Cx<'_>) -> String {
    let key = replica.assigned.key;
    match cx.image.topic(key.topic) {
        Some(topic) => format!("{}-{}", topic.name, key.partition),
        None => format!("{}-{}", key.topic, key.partition),
    }
}

#[cfg(test)]
#[path = "uncommitted_test.rs"]
mod tests;
