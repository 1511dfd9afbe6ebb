//! Applies committed entries to a partition, completes the requests that waited for them, and lets
//! the log settle them.

use std::time::Duration;

use corelog_base::{Entry, EntryKind, LeaderEpoch, LogIndex, Offset, Role, TimestampMs};
use corelog_consensus::In;
use corelog_coordinator::{Marker, Producer};
use corelog_partition::ControlSections;
use corelog_record::{BatchHeader, EndMarker};

use super::append::{CommitWait, has_in_sync, settle_doubt};
use super::cx::{Cx, News};
use super::deletion::compaction_bound;
use super::mirror_hold::must_hide;
use super::replica::{Replica, TrimWait, check_leads};
use super::restore::{END_LOST, says_end_lost};
use super::{role, uncommitted};
use crate::api::Isolation;
use crate::step::visits::ItemId;
use crate::{Error, Result};

/// How long a committed batch waits for an unresponsive replica that `min.insync.replicas` needs.
/// Meanwhile its request occupies a slot in the channel between two cores.
pub(super) const SPREADING_MAX/*>MIN_ISR_WAIT_MAX*/: Duration = Duration::from_secs(1);
/// How long the files below a committed log start are kept for other replicas. An in-sync replica
/// needs only milliseconds.
const START_WAIT_MAX/*>LOG_START_WAIT_MAX*/: Duration = Duration::from_secs(1);

/// The most DeleteRecords requests that may wait for one partition. They stay queued beyond their
/// timeouts while the partition commits nothing.
pub(super) const TRIMS_MAX/*>PENDING_TRIMS_MAX*/: usize = 1024;

impl Replica {
    /// Applies committed entries, acknowledges their producers, and wakes waiting fetches. A
    /// malformed entry fails the replica.
    ///
    /// `is_durable` is whether the local log has persisted the entries. If not, [`settle`] must
    /// follow once it has.
    pub(crate) fn committed/*>apply_committed*/(&mut self, entries: &[Entry], is_durable: bool, cx: &mut Cx<'_>) {
        let Some(last) = entries.last() else {
            return;
        };
        let (old_high_watermark, old_last_stable) = ends(self);
        let now = cx.outside.wall();
        let mut bytes = 0;
        let mut has_role_entry = false;
        for entry in entries {
            bytes += entry.data.len() as u64;
            has_role_entry |= entry.kind == EntryKind::Control
                && ControlSections::parse(&entry.data)
                    .is_ok_and(|sections| sections.role.is_some());
            if let Err(reason) = commit(self, entry, now, cx) {
                return self.fail(reason, cx);
            }
        }
        if is_durable {
            cx.outside.commit(self.log, last.index);
        }
        acknowledge(self, cx);
        uncommitted::committed(self, bytes, cx);
        if has_role_entry || self.partition.role().role == Role::Promoting {
            role::committed(self, cx);
        }
        tell_readers(self, Isolation::Uncommitted, bytes, cx);
        let (high_watermark, last_stable) = ends(self);
        if old_last_stable != last_stable {
            // The end of a transaction also makes earlier batches stable, and their size is unknown
            // here.
            let has_no_open_transaction = old_high_watermark == old_last_stable && high_watermark == last_stable;
            let stable_bytes = if has_no_open_transaction { bytes } else { u64::MAX };
            tell_readers(self, Isolation::Committed, stable_bytes, cx);
        }
    }

    /// Handles DeleteRecords: proposes `before` as the log start offset, or the high watermark if
    /// it is `None`. [`News::Trimmed`] reports the outcome once the entry is committed.
    pub(crate) fn trim/*>delete_records*/(&mut self, item: ItemId, before: Option<Offset>, cx: &mut Cx<'_>) {
        match trim_target(self, before, cx) {
            Ok(start) if start > self.partition.visible_start() => {
                if self.trims.len() >= TRIMS_MAX {
                    return cx.tell(News::Trimmed(item, Err(Error::NotEnoughReplicas)));
                }
                self.trims.push(TrimWait { start, trim: item });
                if must_hide(self, start, cx) {
                    let sections = ControlSections {
                        hidden_below: Some(start),
                        ..ControlSections::default()
                    };
                    propose_control(self, &sections, cx);
                } else {
                    propose_start(self, start, cx);
                }
            }
            outcome => cx.tell(News::Trimmed(item, outcome)),
        }
    }
}

/// Lets the log move the entries up to and including `through` into segments. Called when entries
/// that a quorum committed first become durable locally.
pub(crate) fn settle/*>allow_settling*/(replica: &Replica, through: LogIndex, cx: &mut Cx<'_>) {
    if replica.check_health().is_ok() {
        cx.outside.commit(replica.log, through);
    }
}

/// Proposes the current log start offset again, because a rebuilt replica may have an earlier one.
pub(crate) fn say_start/*>repropose_log_start*/(replica: &Replica, cx: &mut Cx<'_>) {
    if replica.takes_appends() {
        propose_start(replica, replica.partition.log_start(), cx);
    }
}

/// Applies a log start offset that the leader has committed, on a follower whose disk is too full
/// to receive that entry.
pub(crate) fn follow_start/*>adopt_leader_log_start*/(replica: &mut Replica, start: Offset, cx: &mut Cx<'_>) {
    if replica.check_health().is_ok() {
        start_moved(replica, start.min(replica.partition.high_watermark()), cx);
    }
}

/// Notifies the waiting fetches of one isolation level that `bytes` more can be read.
pub(super) fn tell_readers/*>wake_fetches*/(replica: &Replica, isolation: Isolation, bytes: u64, cx: &mut Cx<'_>) {
    if !replica.readers.is_empty() {
        cx.tell(News::Readable(isolation, bytes));
    }
}

/// Returns the high watermark and the last stable offset.
fn ends/*>readable_ends*/(replica: &Replica) -> (Offset, Offset) {
    let partition = &replica.partition;
    (partition.high_watermark(), partition.last_stable())
}

/// Applies one committed entry to the partition's state.
///
/// # Errors
/// A description of the problem, if the entry is malformed or doesn't belong in a partition.
fn commit/*>apply_entry*/(
    replica: &mut Replica,
    entry: &Entry,
    now: TimestampMs,
    cx: &mut Cx<'_>,
) -> std::result::Result<(), String> {
    // A restart replays all unsettled entries, and some of them may be applied already.
    if entry.index <= replica.applied {
        return Ok(());
    }
    replica.applied = entry.index;
    match entry.kind {
        EntryKind::Batch => {
            let header = BatchHeader::parse(&entry.data).map_err(|error| error.to_string())?;
            let marker = EndMarker::parse(&header, &entry.data).map_err(|error| error.to_string())?;
            if let Some(EndMarker { committed, .. }) = marker
                && replica.coordinator.is_some()
            {
                cx.tell(News::Marker(Marker {
                    producer: Producer {
                        id: header.producer_id,
                        epoch: header.producer_epoch,
                    },
                    committed,
                }));
            }
            replica.traffic.written_batches += 1;
            replica.traffic.written_bytes += entry.data.len() as u64;
            if marker.is_none() && header.record_count > 0 {
                replica.records_end = Some(entry.next_offset);
            }
            // The restored producer state already includes the batches up to its checkpoint.
            if entry.index <= replica.checkpointed {
                replica.partition.recommit(&header)
            } else {
                replica.partition.commit(&header, marker, now)
            }
        }
        EntryKind::Opening => {
            // Only the later empty entries of the current term are barriers. The first one commits
            // before the partition is ready.
            let leader_epoch = replica.partition.leading();
            let is_current_term = leader_epoch == Some(LeaderEpoch::of(entry.term));
            if is_current_term && replica.partition.is_ready() {
                settle_doubt(replica, cx);
            }
        }
        EntryKind::Members => {}
        EntryKind::Control => commit_control(replica, entry, cx)?,
        EntryKind::LogStart => {
            let bytes: [u8; 8] = entry
                .data
                .as_ref()
                .try_into()
                .map_err(|_| format!("the log start at index {} is malformed", entry.index))?;
            if says_end_lost(entry) && entry.index > replica.checkpointed {
                // Maintenance limits this to the allocated producer ids later, because the local
                // metadata may still be incomplete.
                replica.partition.lose_end(entry.base_offset);
            }
            let offset = Offset(i64::from_le_bytes(bytes));
            match compaction_bound(offset) {
                Some(bound) => replica.upkeep.compaction_bound = bound,
                None => start_moved(replica, offset, cx),
            }
        }
        EntryKind::Metadata => {
            return Err(format!("metadata at index {} of a partition", entry.index));
        }
    }
    Ok(())
}

/// Applies a committed control entry, which may carry a mirror role, mirror facts, or the offset
/// below which records are hidden.
fn commit_control/*>apply_control_entry*/(
    replica: &mut Replica,
    entry: &Entry,
    cx: &mut Cx<'_>,
) -> std::result::Result<(), String> {
    let malformed = |_| format!("the control entry at index {} is malformed", entry.index);
    let sections = ControlSections::parse(&entry.data).map_err(malformed)?;
    if entry.index > replica.checkpointed {
        replica.partition.commit_control(&sections);
    }
    if let Some(session) = &mut replica.feed {
        session.note_commit(&sections);
    }
    answer_trims(replica, cx);
    Ok(())
}

/// Acknowledges the proposed batches that the high watermark has passed.
fn acknowledge/*>acknowledge_committed*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    let high_watermark = replica.partition.high_watermark();
    let reached: Vec<_> = replica.batches.proposed.reached(high_watermark).collect();
    for ack in reached {
        answer(replica, ack, cx);
    }
}

/// Acknowledges a committed batch, or queues it until `min.insync.replicas` replicas store it.
pub(super) fn answer/*>acknowledge_batch*/(replica: &mut Replica, ack: CommitWait, cx: &mut Cx<'_>) {
    // A commit needs a majority of the voters, which is at least two if there are two.
    if !ack.in_sync || replica.assigned.settings.min_insync_replicas <= 2 {
        return cx.appended(ack.appender, Ok(ack.produced));
    }
    let is_first = replica.batches.spreading.is_empty();
    let pending = (replica.applied, ack);
    replica.batches.spreading.push_back(pending);
    if is_first {
        confirm(replica, cx);
    }
}

/// Acknowledges the committed batches that `min.insync.replicas` replicas now store. If too few
/// replicas are in sync, the other batches fail with `NotEnoughReplicasAfterAppend`.
pub(crate) fn confirm/*>acknowledge_replicated*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    let min_isr = replica.assigned.settings.min_insync_replicas as usize;
    let replicated_index = cx.consensus.held_by(replica.assigned.group, min_isr);
    while let Some((_, ack)) = replica
        .batches
        .spreading
        .pop_front_if(|(index, _)| *index <= replicated_index)
    {
        cx.appended(ack.appender, Ok(ack.produced));
    }
    if replica.batches.spreading.is_empty() {
        return;
    }
    if has_in_sync(replica, SPREADING_MAX, cx) {
        return cx.tell(News::Spreading);
    }
    for (_, ack) in std::mem::take(&mut replica.batches.spreading) {
        cx.refuse(ack.appender, Error::NotEnoughReplicasAfterAppend);
    }
}

/// Applies a committed log start offset. The log may then delete whole segments below it, and
/// consensus drops the entries that the log no longer has.
fn start_moved/*>advance_log_start*/(replica: &mut Replica, start: Offset, cx: &mut Cx<'_>) {
    if replica.partition.trim(start) {
        shorten_log(replica, cx);
    }
    answer_trims(replica, cx);
}

/// Completes the DeleteRecords requests whose records clients can no longer read.
fn answer_trims/*>complete_trims*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    let start = replica.partition.visible_start();
    for pending in replica.trims.extract_if(.., |pending| pending.start <= start) {
        cx.tell(News::Trimmed(pending.trim, Ok(start)));
    }
}

/// Lets the log and consensus discard the entries below the log start offset. Entries that another
/// replica still needs are left to a later round of maintenance.
pub(super) fn shorten_log/*>truncate_log_prefix*/(replica: &mut Replica, cx: &mut Cx<'_>) {
    let group = replica.assigned.group;
    let start_offset = replica.partition.log_start();
    let start_at = |index_max| cx.outside.start_at(group, start_offset, index_max);
    let Some(desired) = start_at(LogIndex(u64::MAX)) else {
        return;
    };
    let bounds = cx.starts(group, desired.index);
    let delay = &mut replica.upkeep.start_waits;
    if let Some(start) = start_at(delay.allow(bounds, cx.outside.now(), START_WAIT_MAX)) {
        replica.upkeep.start_held = start.index < desired.index;
        cx.outside.set_start(group, start);
        cx.fx.inputs.push(In::Compact { group, start });
    }
}

/// Validates a DeleteRecords request, and returns the resulting log start offset. The result is
/// never below the current start.
fn trim_target(replica: &Replica, before: Option<Offset>, cx: &Cx<'_>) -> Result<Offset> {
    check_leads(replica, cx.node)?;
    if !replica.partition.is_ready() {
        return Err(Error::OffsetNotAvailable);
    }
    replica.check_health()?;
    let partition = &replica.partition;
    let start = partition.visible_start();
    let end = partition.high_watermark();
    let target = before.unwrap_or(end);
    if target > end || target < Offset(0) {
        return Err(Error::OffsetOutOfRange { start, end });
    }
    Ok(target.max(start))
}

/// Proposes an entry which records that all replicas lost the log's tail. A later leader would
/// otherwise refuse producers that continue after the lost batches.
pub(super) fn say_end_lost/*>propose_tail_lost*/(replica: &Replica, cx: &mut Cx<'_>) {
    propose_start(replica, END_LOST, cx);
}

/// Proposes a `LogStart` entry. A positive `start` is the new log start offset, and must be
/// committed. Zero is [`END_LOST`], and a negative value is a [`compaction_bound`].
pub(super) fn propose_start/*>propose_log_start*/(replica: &Replica, start: Offset, cx: &mut Cx<'_>) {
    let offset = replica.partition.next_offset();
    let data = bytes::Bytes::copy_from_slice(&start.0.to_le_bytes());
    cx.propose(replica.assigned.group, EntryKind::LogStart, offset, data);
}

/// Proposes a control entry, which takes no offset.
pub(super) fn propose_control(replica: &Replica, sections: &ControlSections, cx: &mut Cx<'_>) {
    let offset = replica.partition.next_offset();
    cx.propose(
        replica.assigned.group,
        EntryKind::Control,
        offset,
        sections.encode(),
    );
}
