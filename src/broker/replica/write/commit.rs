//! Applies committed entries to a partition, completes the requests that waited for them, and lets
//! the log settle them.

use std::time::Duration;

use corelog_base::{
    EntryKind, LeaderEpoch, LogEntry, LogIndex, LogStartEntry, MirrorRole, Offset, ProducerId,
    TimestampMs,
};
use corelog_consensus::ConsensusInput;
use corelog_coordinator::{CoordinatorMarker, ProducerIdAndEpoch};
use corelog_partition::ControlSections;
use corelog_record::{BatchHeader, EndMarker};

use super::append::{AckAwaitingMinIsr, PendingAck};
use crate::api::items::SmallList;
use crate::replica::replica::PendingTrim;
use crate::replica::{Replica, ReplicaContext, ReplicaEvent};
use crate::step::open_requests::RequestItemId;
use crate::{Error, Result};

/// How long a committed batch waits for an unresponsive replica that `min.insync.replicas` needs.
/// Meanwhile its request occupies a slot in the channel between two cores.
pub(super) const MIN_ISR_WAIT_MAX: Duration = Duration::from_secs(1);

/// The most DeleteRecords requests that may wait for one partition. They stay queued beyond their
/// timeouts while the partition commits nothing.
pub(super) const PENDING_TRIMS_MAX: usize = 1024;

impl Replica {
    /// Applies committed entries, and acknowledges their producers. A malformed entry fails the
    /// replica.
    ///
    /// `is_durable` is whether the local log has persisted the entries. If not,
    /// [`Replica::allow_settling`] must follow once it has.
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
            if let Err(reason) = self.apply_entry(entry, now, cx) {
                return self.fail(reason, cx);
            }
        }

        if is_durable {
            cx.env.commit(self.log_key, last.index);
        }
        self.acknowledge_committed(cx);
        self.subtract_from_backlog(bytes, cx);

        // A promotion also advances when its abort markers commit.
        if has_role_entry || self.partition.role().role == MirrorRole::Promoting {
            self.handle_role_commit(cx);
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
        let start = match self.trim_target(before, cx) {
            Ok(start) if start > self.partition.visible_start() => start,
            // The request is refused, or its records are gone already.
            outcome => return cx.emit(ReplicaEvent::Trimmed(item, outcome)),
        };
        if self.pending_trims.len() >= PENDING_TRIMS_MAX {
            return cx.emit(ReplicaEvent::Trimmed(item, Err(Error::NotEnoughReplicas)));
        }

        self.pending_trims.push(PendingTrim { start, item });

        if self.must_hide_records(start, cx) {
            let sections =
                ControlSections { hidden_below: Some(start), ..ControlSections::default() };
            self.propose_control(&sections, cx);
        } else {
            self.propose_topic_start(start, cx);
        }
    }

    /// Lets the log move the entries up to and including `through` into segments. Called when
    /// entries that a quorum committed first become durable locally.
    pub(crate) fn allow_settling(&self, through: LogIndex, cx: &mut ReplicaContext<'_>) {
        if self.check_health().is_ok() {
            cx.env.commit(self.log_key, through);
        }
    }

    /// Proposes the current local start again, because a rebuilt replica may have an earlier one.
    pub(crate) fn repropose_log_start(&self, cx: &mut ReplicaContext<'_>) {
        if self.accepts_appends() {
            self.propose_log_start(LogStartEntry::LocalStart(self.partition.local_start()), cx);
        }
    }

    /// Applies a log start offset that the leader has committed, on a follower whose disk is too
    /// full to receive that entry.
    pub(crate) fn adopt_leader_log_start(&mut self, start: Offset, cx: &mut ReplicaContext<'_>) {
        if self.check_health().is_ok() {
            self.advance_local_start(start.min(self.partition.high_watermark()), cx);
        }
    }

    /// Applies one committed entry to the partition's state.
    ///
    /// # Errors
    /// A description of the problem, if the entry is malformed or doesn't belong in a partition.
    fn apply_entry(
        &mut self,
        entry: &LogEntry,
        now: TimestampMs,
        cx: &mut ReplicaContext<'_>,
    ) -> std::result::Result<(), String> {
        // A restart replays all unsettled entries, and some of them may be applied already.
        if entry.index <= self.applied_index {
            return Ok(());
        }
        self.applied_index = entry.index;

        match entry.kind {
            EntryKind::Batch => self.apply_batch_entry(entry, now, cx)?,
            EntryKind::Opening => {
                // Only the later empty entries of the current term are barriers. The first one
                // commits before the partition is ready.
                let leader_epoch = self.partition.leading_epoch();
                let is_current_term = leader_epoch == Some(LeaderEpoch::of(entry.term));
                if is_current_term && self.partition.is_ready() {
                    self.handle_barrier_commit(cx);
                }
            }
            EntryKind::Members => {}
            EntryKind::Control => self.apply_control_entry(entry, cx)?,
            EntryKind::LogStart => self.apply_log_start_entry(entry, cx)?,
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
        &mut self,
        entry: &LogEntry,
        now: TimestampMs,
        cx: &mut ReplicaContext<'_>,
    ) -> std::result::Result<(), String> {
        let header = BatchHeader::parse(&entry.data).map_err(|error| error.to_string())?;
        let marker = EndMarker::parse(&header, &entry.data).map_err(|error| error.to_string())?;

        if let Some(EndMarker { committed, .. }) = marker
            && self.coordinator_instance.is_some()
        {
            cx.emit(ReplicaEvent::MarkerCommitted(CoordinatorMarker {
                producer: ProducerIdAndEpoch {
                    id: header.producer_id,
                    epoch: header.producer_epoch,
                },
                committed,
            }));
        }

        self.committed_bytes += entry.data.len() as u64;
        self.traffic.written_batches += 1;
        self.traffic.written_bytes += entry.data.len() as u64;

        if marker.is_none() && header.record_count > 0 {
            self.records_end = Some(entry.next_offset);
        } else if header.is_filler() {
            self.tiering.handle_filler_commit(&header);
        }

        // The restored producer state already includes the batches up to its checkpoint.
        if entry.index <= self.checkpoint_index {
            self.partition.commit_checkpointed(&header)
        } else {
            self.partition.commit(&header, marker, now)
        }
        Ok(())
    }

    /// Applies a committed [`LogStartEntry`].
    fn apply_log_start_entry(
        &mut self,
        entry: &LogEntry,
        cx: &mut ReplicaContext<'_>,
    ) -> std::result::Result<(), String> {
        let Some(decoded) = LogStartEntry::decode(&entry.data) else {
            return Err(format!("the log start at index {} is malformed", entry.index));
        };

        match decoded {
            LogStartEntry::LocalStart(start) => self.advance_local_start(start, cx),
            LogStartEntry::CompactionBound(bound) => self.maintenance.compaction_bound = bound,
            LogStartEntry::TailLost => {
                if entry.index > self.checkpoint_index {
                    self.partition.record_lost_tail(entry.base_offset);
                    // The metadata is complete, because no replica starts before that.
                    self.limit_forgotten_producers(ProducerId(cx.image.next_producer()));
                }
                self.complete_trims(cx);
            }
        }

        Ok(())
    }

    /// Applies a committed control entry, which may carry a mirror role, mirror facts, the offset
    /// below which records are hidden, or the tier state.
    fn apply_control_entry(
        &mut self,
        entry: &LogEntry,
        cx: &mut ReplicaContext<'_>,
    ) -> std::result::Result<(), String> {
        let Ok(sections) = ControlSections::parse(&entry.data) else {
            return Err(format!("the control entry at index {} is malformed", entry.index));
        };

        // The restored state already includes the entries up to its checkpoint.
        if entry.index > self.checkpoint_index {
            self.partition.commit_control(&sections);
        }
        self.mirroring.handle_control_commit(&sections);
        if let Some(state) = &sections.tier {
            self.tiering.handle_state_commit();
            self.advance_local_start(state.topic_start(), cx);
        }

        self.complete_trims(cx);
        Ok(())
    }

    /// Acknowledges the proposed batches that the high watermark has passed.
    fn acknowledge_committed(&mut self, cx: &mut ReplicaContext<'_>) {
        let high_watermark = self.partition.high_watermark();
        let proposed = &mut self.batches.proposed;
        let committed: SmallList<_> = proposed.take_committed(high_watermark).collect();

        for ack in committed {
            self.acknowledge_batch(ack, cx);
        }
    }

    /// Acknowledges a committed batch, or queues it until `min.insync.replicas` replicas store it.
    pub(super) fn acknowledge_batch(&mut self, ack: PendingAck, cx: &mut ReplicaContext<'_>) {
        // A commit needs a majority of the voters, which is at least two if there are two.
        if !ack.needs_min_isr || self.assignment.settings.min_insync_replicas <= 2 {
            return cx.complete_append(ack.appender, Ok(ack.produced));
        }

        let waiting = &mut self.batches.awaiting_min_isr;
        let is_first = waiting.is_empty();
        waiting.push_back(AckAwaitingMinIsr { index: self.applied_index, ack });

        // Otherwise an earlier batch has already requested the next check.
        if is_first {
            self.acknowledge_replicated(cx);
        }
    }

    /// Acknowledges the committed batches that `min.insync.replicas` replicas now store. If too few
    /// replicas are in sync, the other batches fail with `NotEnoughReplicasAfterAppend`.
    pub(crate) fn acknowledge_replicated(&mut self, cx: &mut ReplicaContext<'_>) {
        let min_isr = self.assignment.settings.min_insync_replicas as usize;
        let replicated_index = cx.consensus.replicated_to(self.assignment.group, min_isr);

        let waiting = &mut self.batches.awaiting_min_isr;
        while let Some(AckAwaitingMinIsr { ack, .. }) =
            waiting.pop_front_if(|first| first.index <= replicated_index)
        {
            cx.complete_append(ack.appender, Ok(ack.produced));
        }

        if waiting.is_empty() {
            return;
        }
        if self.has_min_isr(MIN_ISR_WAIT_MAX, cx) {
            return cx.emit(ReplicaEvent::AwaitingMinIsr);
        }

        for AckAwaitingMinIsr { ack, .. } in std::mem::take(&mut self.batches.awaiting_min_isr) {
            cx.fail_append(ack.appender, Error::NotEnoughReplicasAfterAppend);
        }
    }

    /// Applies a committed local start. The log may then delete whole segments below it, and
    /// consensus drops the entries that the log no longer has.
    fn advance_local_start(&mut self, start: Offset, cx: &mut ReplicaContext<'_>) {
        if self.partition.advance_local_start(start) {
            self.truncate_log_prefix(cx);
        }
        self.complete_trims(cx);
    }

    /// Completes the DeleteRecords requests whose records clients can no longer read.
    fn complete_trims(&mut self, cx: &mut ReplicaContext<'_>) {
        let start = self.partition.visible_start();
        for pending in self.pending_trims.extract_if(.., |pending| pending.start <= start) {
            cx.emit(ReplicaEvent::Trimmed(pending.item, Ok(start)));
        }
    }

    /// Lets the log and consensus discard the entries below the log start offset. Entries that
    /// another replica still needs are left to a later round of maintenance.
    pub(in crate::replica) fn truncate_log_prefix(&mut self, cx: &mut ReplicaContext<'_>) {
        let group = self.assignment.group;
        let start_offset = self.partition.local_start();
        let Some(desired) = cx.env.start_at(group, start_offset, LogIndex(u64::MAX)) else {
            return;
        };

        let bounds = cx.log_start_bounds(group, desired.index);
        let delay = &mut self.maintenance.log_start_delay;
        let index_max = delay.allowed_start(bounds, cx.env.now());
        let Some(start) = cx.env.start_at(group, start_offset, index_max) else {
            return;
        };

        self.maintenance.is_log_start_pending = start.index < desired.index;
        cx.env.set_start(group, start);
        cx.effects.consensus_inputs.push(ConsensusInput::Compact { group, start });
    }

    /// Validates a DeleteRecords request, and returns the resulting log start offset. The result is
    /// never below the current start.
    fn trim_target(&self, before: Option<Offset>, cx: &ReplicaContext<'_>) -> Result<Offset> {
        self.check_is_leader(cx.node)?;
        if !self.partition.is_ready() {
            return Err(Error::OffsetNotAvailable);
        }
        self.check_health()?;

        let partition = &self.partition;
        let start = partition.visible_start();
        let end = partition.high_watermark();
        let target = before.unwrap_or(end);
        if target > end || target < Offset(0) {
            return Err(Error::OffsetOutOfRange { start, end });
        }

        Ok(target.max(start))
    }

    /// Proposes a `LogStart` entry, which takes no offset.
    pub(in crate::replica) fn propose_log_start(
        &self,
        entry: LogStartEntry,
        cx: &mut ReplicaContext<'_>,
    ) {
        let offset = self.partition.next_offset();
        let data = entry.encode();
        cx.propose(self.assignment.group, EntryKind::LogStart, offset, data);
    }

    /// Proposes a control entry, which takes no offset.
    pub(in crate::replica) fn propose_control(
        &self,
        sections: &ControlSections,
        cx: &mut ReplicaContext<'_>,
    ) {
        let offset = self.partition.next_offset();
        cx.propose(self.assignment.group, EntryKind::Control, offset, sections.encode());
    }
}
