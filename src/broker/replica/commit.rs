//! Applies committed entries to a partition, completes the requests that waited for them, and lets
//! the log settle them.

use std::time::Duration;

use corelog_base::{
    EntryKind, LeaderEpoch, LogEntry, LogIndex, MirrorRole, Offset, ProducerId, TimestampMs,
};
use corelog_consensus::ConsensusInput;
use corelog_coordinator::{CoordinatorMarker, ProducerIdAndEpoch};
use corelog_partition::ControlSections;
use corelog_record::{BatchHeader, EndMarker};

use super::append::{PendingAck, handle_barrier_commit, has_min_isr};
use super::cx::{ReplicaContext, ReplicaEvent};
use super::deletion::decode_compaction_bound;
use super::mirror_hold::must_hide_records;
use super::replica::{PendingTrim, Replica, check_is_leader};
use super::restore::{TAIL_LOST_SENTINEL, is_tail_lost_entry, limit_forgotten_producers};
use super::tier_state::propose_topic_start;
use super::{mirror_role, uncommitted};
use crate::step::open_requests::RequestItemId;
use crate::{Error, Result};

/// How long a committed batch waits for an unresponsive replica that `min.insync.replicas` needs.
/// Meanwhile its request occupies a slot in the channel between two cores.
pub(super) const MIN_ISR_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the files below a committed log start are kept for other replicas. An in-sync replica
/// needs only milliseconds.
const LOG_START_WAIT_MAX: Duration = Duration::from_secs(1);

/// The most DeleteRecords requests that may wait for one partition. They stay queued beyond their
/// timeouts while the partition commits nothing.
pub(super) const PENDING_TRIMS_MAX: usize = 1024;

impl Replica {
    /// Applies committed entries, and acknowledges their producers. A malformed entry fails the
    /// replica.
    ///
    /// `is_durable` is whether the local log has persisted the entries. If not, [`allow_settling`]
    /// must follow once it has.
    pub(crate) fn apply_committed(
        &mut self,
        entries: &[LogEntry],
        is_durable: bool,
        cx: &mut ReplicaContext<'_>,
    ) {
        let Some(last) = entries.last() else {
            return;
        };
        let now = cx.env.wall();
        let mut bytes = 0;
        let mut has_role_entry = false;
        for entry in entries {
            bytes += entry.data.len() as u64;
            has_role_entry |= entry.kind == EntryKind::Control
                && ControlSections::parse(&entry.data)
                    .is_ok_and(|sections| sections.role.is_some());
            if let Err(reason) = apply_entry(self, entry, now, cx) {
                return self.fail(reason, cx);
            }
        }
        if is_durable {
            cx.env.commit(self.log_key, last.index);
        }
        acknowledge_committed(self, cx);
        uncommitted::record_commit(self, bytes, cx);
        if has_role_entry || self.partition.role().role == MirrorRole::Promoting {
            mirror_role::handle_role_commit(self, cx);
        }
    }

    /// Handles DeleteRecords: proposes `before` as the log start offset, or the high watermark if
    /// it is `None`. [`ReplicaEvent::Trimmed`] reports the outcome once the entry is committed.
    pub(crate) fn delete_records(
        &mut self,
        item: RequestItemId,
        before: Option<Offset>,
        cx: &mut ReplicaContext<'_>,
    ) {
        match trim_target(self, before, cx) {
            Ok(start) if start > self.partition.visible_start() => {
                if self.pending_trims.len() >= PENDING_TRIMS_MAX {
                    return cx.emit(ReplicaEvent::Trimmed(item, Err(Error::NotEnoughReplicas)));
                }
                self.pending_trims.push(PendingTrim { start, item });
                if must_hide_records(self, start, cx) {
                    let sections = ControlSections {
                        hidden_below: Some(start),
                        ..ControlSections::default()
                    };
                    propose_control(self, &sections, cx);
                } else {
                    propose_topic_start(self, start, cx);
                }
            }
            outcome => cx.emit(ReplicaEvent::Trimmed(item, outcome)),
        }
    }
}

/// Lets the log move the entries up to and including `through` into segments. Called when entries
/// that a quorum committed first become durable locally.
pub(crate) fn allow_settling(replica: &Replica, through: LogIndex, cx: &mut ReplicaContext<'_>) {
    if replica.check_health().is_ok() {
        cx.env.commit(replica.log_key, through);
    }
}

/// Proposes the current local start again, because a rebuilt replica may have an earlier one.
pub(crate) fn repropose_log_start(replica: &Replica, cx: &mut ReplicaContext<'_>) {
    if replica.accepts_appends() {
        propose_log_start(replica, replica.partition.local_start(), cx);
    }
}

/// Applies a log start offset that the leader has committed, on a follower whose disk is too full
/// to receive that entry.
pub(crate) fn adopt_leader_log_start(
    replica: &mut Replica,
    start: Offset,
    cx: &mut ReplicaContext<'_>,
) {
    if replica.check_health().is_ok() {
        advance_local_start(replica, start.min(replica.partition.high_watermark()), cx);
    }
}

/// Applies one committed entry to the partition's state.
///
/// # Errors
/// A description of the problem, if the entry is malformed or doesn't belong in a partition.
fn apply_entry(
    replica: &mut Replica,
    entry: &LogEntry,
    now: TimestampMs,
    cx: &mut ReplicaContext<'_>,
) -> std::result::Result<(), String> {
    // A restart replays all unsettled entries, and some of them may be applied already.
    if entry.index <= replica.applied_index {
        return Ok(());
    }
    replica.applied_index = entry.index;
    match entry.kind {
        EntryKind::Batch => apply_batch_entry(replica, entry, now, cx)?,
        EntryKind::Opening => {
            // Only the later empty entries of the current term are barriers. The first one commits
            // before the partition is ready.
            let leader_epoch = replica.partition.leading_epoch();
            let is_current_term = leader_epoch == Some(LeaderEpoch::of(entry.term));
            if is_current_term && replica.partition.is_ready() {
                handle_barrier_commit(replica, cx);
            }
        }
        EntryKind::Members => {}
        EntryKind::Control => apply_control_entry(replica, entry, cx)?,
        EntryKind::LogStart => {
            let bytes: [u8; 8] = entry
                .data
                .as_ref()
                .try_into()
                .map_err(|_| format!("the log start at index {} is malformed", entry.index))?;
            if is_tail_lost_entry(entry) && entry.index > replica.checkpoint_index {
                replica.partition.record_lost_tail(entry.base_offset);
                // The metadata is complete, because no replica starts before that.
                limit_forgotten_producers(replica, ProducerId(cx.image.next_producer()));
            }
            let offset = Offset(i64::from_le_bytes(bytes));
            match decode_compaction_bound(offset) {
                Some(bound) => replica.maintenance.compaction_bound = bound,
                None => advance_local_start(replica, offset, cx),
            }
        }
        EntryKind::Metadata => {
            return Err(format!("metadata at index {} of a partition", entry.index));
        }
    }
    Ok(())
}

/// Applies a committed entry that holds a record batch.
///
/// # Errors
/// A description of the problem, if the batch is malformed.
fn apply_batch_entry(
    replica: &mut Replica,
    entry: &LogEntry,
    now: TimestampMs,
    cx: &mut ReplicaContext<'_>,
) -> std::result::Result<(), String> {
    let header = BatchHeader::parse(&entry.data).map_err(|error| error.to_string())?;
    let marker = EndMarker::parse(&header, &entry.data).map_err(|error| error.to_string())?;
    if let Some(EndMarker { committed, .. }) = marker
        && replica.coordinator_instance.is_some()
    {
        cx.emit(ReplicaEvent::MarkerCommitted(CoordinatorMarker {
            producer: ProducerIdAndEpoch {
                id: header.producer_id,
                epoch: header.producer_epoch,
            },
            committed,
        }));
    }
    replica.committed_bytes += entry.data.len() as u64;
    replica.traffic.written_batches += 1;
    replica.traffic.written_bytes += entry.data.len() as u64;
    if marker.is_none() && header.record_count > 0 {
        replica.records_end = Some(entry.next_offset);
    } else if header.is_filler() && header.base_offset == replica.maintenance.leading_fillers_end {
        replica.maintenance.leading_fillers_end = header.next_offset();
    }
    // The restored producer state already includes the batches up to its checkpoint.
    if entry.index <= replica.checkpoint_index {
        replica.partition.commit_checkpointed(&header)
    } else {
        replica.partition.commit(&header, marker, now)
    }
    Ok(())
}

/// Applies a committed control entry, which may carry a mirror role, mirror facts, the offset below
/// which records are hidden, or the tier state.
fn apply_control_entry(
    replica: &mut Replica,
    entry: &LogEntry,
    cx: &mut ReplicaContext<'_>,
) -> std::result::Result<(), String> {
    let malformed = |_| format!("the control entry at index {} is malformed", entry.index);
    let sections = ControlSections::parse(&entry.data).map_err(malformed)?;
    if entry.index > replica.checkpoint_index {
        replica.partition.commit_control(&sections);
    }
    if let Some(session) = &mut replica.mirror_session {
        session.handle_control_commit(&sections);
    }
    if let Some(state) = &sections.tier {
        replica.maintenance.start_proposals.record_state_commit();
        advance_local_start(replica, state.topic_start(), cx);
    }
    complete_trims(replica, cx);
    Ok(())
}

/// Acknowledges the proposed batches that the high watermark has passed.
fn acknowledge_committed(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    let high_watermark = replica.partition.high_watermark();
    let reached: Vec<_> = replica
        .batches
        .proposed
        .take_committed(high_watermark)
        .collect();
    for ack in reached {
        acknowledge_batch(replica, ack, cx);
    }
}

/// Acknowledges a committed batch, or queues it until `min.insync.replicas` replicas store it.
pub(super) fn acknowledge_batch(
    replica: &mut Replica,
    ack: PendingAck,
    cx: &mut ReplicaContext<'_>,
) {
    // A commit needs a majority of the voters, which is at least two if there are two.
    if !ack.needs_min_isr || replica.assignment.settings.min_insync_replicas <= 2 {
        return cx.complete_append(ack.appender, Ok(ack.produced));
    }
    let is_first = replica.batches.awaiting_min_isr.is_empty();
    let pending = (replica.applied_index, ack);
    replica.batches.awaiting_min_isr.push_back(pending);
    if is_first {
        acknowledge_replicated(replica, cx);
    }
}

/// Acknowledges the committed batches that `min.insync.replicas` replicas now store. If too few
/// replicas are in sync, the other batches fail with `NotEnoughReplicasAfterAppend`.
pub(crate) fn acknowledge_replicated(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    let min_isr = replica.assignment.settings.min_insync_replicas as usize;
    let replicated_index = cx
        .consensus
        .replicated_to(replica.assignment.group, min_isr);
    while let Some((_, ack)) = replica
        .batches
        .awaiting_min_isr
        .pop_front_if(|(index, _)| *index <= replicated_index)
    {
        cx.complete_append(ack.appender, Ok(ack.produced));
    }
    if replica.batches.awaiting_min_isr.is_empty() {
        return;
    }
    if has_min_isr(replica, MIN_ISR_WAIT_MAX, cx) {
        return cx.emit(ReplicaEvent::AwaitingMinIsr);
    }
    for (_, ack) in std::mem::take(&mut replica.batches.awaiting_min_isr) {
        cx.fail_append(ack.appender, Error::NotEnoughReplicasAfterAppend);
    }
}

/// Applies a committed local start. The log may then delete whole segments below it, and
/// consensus drops the entries that the log no longer has.
fn advance_local_start(replica: &mut Replica, start: Offset, cx: &mut ReplicaContext<'_>) {
    if replica.partition.advance_local_start(start) {
        truncate_log_prefix(replica, cx);
    }
    complete_trims(replica, cx);
}

/// Completes the DeleteRecords requests whose records clients can no longer read.
fn complete_trims(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    let start = replica.partition.visible_start();
    for pending in replica
        .pending_trims
        .extract_if(.., |pending| pending.start <= start)
    {
        cx.emit(ReplicaEvent::Trimmed(pending.item, Ok(start)));
    }
}

/// Lets the log and consensus discard the entries below the log start offset. Entries that another
/// replica still needs are left to a later round of maintenance.
pub(super) fn truncate_log_prefix(replica: &mut Replica, cx: &mut ReplicaContext<'_>) {
    let group = replica.assignment.group;
    let start_offset = replica.partition.local_start();
    let start_at = |index_max| cx.env.start_at(group, start_offset, index_max);
    let Some(desired) = start_at(LogIndex(u64::MAX)) else {
        return;
    };
    let bounds = cx.log_start_bounds(group, desired.index);
    let delay = &mut replica.maintenance.log_start_delay;
    if let Some(start) = start_at(delay.allowed_start(bounds, cx.env.now(), LOG_START_WAIT_MAX)) {
        replica.maintenance.is_log_start_pending = start.index < desired.index;
        cx.env.set_start(group, start);
        cx.effects
            .consensus_inputs
            .push(ConsensusInput::Compact { group, start });
    }
}

/// Validates a DeleteRecords request, and returns the resulting log start offset. The result is
/// never below the current start.
fn trim_target(
    replica: &Replica,
    before: Option<Offset>,
    cx: &ReplicaContext<'_>,
) -> Result<Offset> {
    check_is_leader(replica, cx.node)?;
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
pub(super) fn propose_tail_lost(replica: &Replica, cx: &mut ReplicaContext<'_>) {
    propose_log_start(replica, TAIL_LOST_SENTINEL, cx);
}

/// Proposes a `LogStart` entry. A positive `start` is the new local start, and must be
/// committed. Zero is [`TAIL_LOST_SENTINEL`], and a negative value is a
/// [`decode_compaction_bound`].
pub(super) fn propose_log_start(replica: &Replica, start: Offset, cx: &mut ReplicaContext<'_>) {
    let offset = replica.partition.next_offset();
    let data = bytes::Bytes::copy_from_slice(&start.0.to_le_bytes());
    cx.propose(replica.assignment.group, EntryKind::LogStart, offset, data);
}

/// Proposes a control entry, which takes no offset.
pub(super) fn propose_control(
    replica: &Replica,
    sections: &ControlSections,
    cx: &mut ReplicaContext<'_>,
) {
    let offset = replica.partition.next_offset();
    cx.propose(
        replica.assignment.group,
        EntryKind::Control,
        offset,
        sections.encode(),
    );
}
