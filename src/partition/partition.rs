//! The state of a partition at one replica, and the leader's decision whether to append a batch.

use corelog_base::{
    LeaderEpoch, MirrorRole, MirrorTarget, Offset, ProducerEpoch, ProducerId, TimestampMs,
};
use corelog_record::{BatchHeader, EndMarker};
use corelog_tier::TierState;

use crate::{
    AbortedTransaction, ControlSections, LeaderEpochCache, MarkerEpochRule, MirrorFacts,
    ProducerBatch, ProducerStates, ProducerTransactionStatus, ProducerVerdict, RoleState,
    TransactionEnd, TransactionVerification, tier,
};

/// The writer of a batch, which determines the checks that the leader applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendOrigin {
    /// A client's producer, with the result of verifying its transaction.
    Client(TransactionVerification),
    /// The coordinator that stores its state in this partition. Its batches have no sequences.
    Coordinator,
    /// The transaction coordinator, which writes a commit or abort marker.
    Marker(EndMarker, MarkerEpochRule),
    /// The partition itself, which aborts a transaction that no coordinator will end. After a
    /// recovery, it may also replace a lost commit marker.
    Abort(EndMarker),
    /// The mirror process. The batch has its offsets already.
    Mirror { generation: u32 },
    /// A writer that has read the whole log. The batch has no producer, and is valid only if the
    /// log still ends at its base offset.
    Conditional,
}

/// The result for a batch that has passed the leader's checks: it is new, or a duplicate.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchAdmission {
    /// The batch is new, and is to be appended at offset `base`.
    Append { base: Offset },
    /// The batch was already proposed at `base..=last`. The request succeeds once the high
    /// watermark is past `last`.
    Duplicate { base: Offset, last: Offset },
}

/// The reason why a partition refuses to append a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BatchRefusal {
    /// This replica is not the leader.
    NotLeader,
    /// The leader has not yet committed an entry of its term, or a role entry is uncommitted. The
    /// caller should retry.
    NotReady,
    /// The producer has already written with a newer epoch.
    ProducerFenced,
    /// Sequence numbers are missing before this batch.
    SequenceGap,
    /// The batch was appended so long ago that its offset is no longer known.
    OldDuplicate,
    /// The coordinator has not confirmed that the batch's transaction includes this partition.
    Unverified,
    /// The batch is not transactional, but its producer has an open transaction.
    OutsideTransaction,
    /// The partition has the maximum number of open transactions.
    TransactionsFull,
    /// The marker's coordinator epoch is older than that of the producer's last marker.
    CoordinatorFenced,
    /// The partition's mirroring role accepts no batches of this origin.
    WrongRole,
    /// A mirrored or conditional batch does not start at the log's end.
    OffsetMismatch,
}

/// The offsets and the leader epoch that the leader has assigned to a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AcceptedBatch {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The first offset after the batch.
    pub next: Offset,
    pub epoch: LeaderEpoch,
}

/// The offsets, leader epochs and producers of one partition at one replica.
///
/// Every change preserves
/// `topic_start <= local_start <= last_stable <= high_watermark <= next_offset`.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    local_start: Offset,
    /// The end (exclusive) of the records that consumers may read: the next offset at Raft's commit
    /// index.
    high_watermark: Offset,
    /// The offset of the next record that the leader accepts.
    next_offset: Offset,
    epochs: LeaderEpochCache,
    producers: ProducerStates,
    /// The leader's state, or `None` if this replica is not the leader.
    leadership: Option<PartitionLeadership>,
}

/// The state that a replica has only while it leads the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct PartitionLeadership {
    epoch: LeaderEpoch,
    /// Whether the leader's opening entry has been committed.
    is_ready: bool,
    /// Whether the leader has proposed a role entry that is not committed yet.
    is_changing_role: bool,
}

impl Partition {
    /// Creates a follower whose committed log is `local_start..committed_end`.
    pub fn restore(
        local_start: Offset,
        committed_end: Offset,
        epochs: LeaderEpochCache,
        mut producers: ProducerStates,
    ) -> Self {
        assert!(local_start <= committed_end, "the local start is never above the high watermark");

        producers.trim(local_start);
        Self {
            local_start,
            high_watermark: committed_end,
            next_offset: committed_end,
            epochs,
            producers,
            leadership: None,
        }
    }

    /// Returns the first offset in this replica's log.
    pub fn local_start(&self) -> Offset {
        self.local_start
    }

    /// Returns the first offset that is stored, in the bucket or in the log.
    pub fn topic_start(&self) -> Offset {
        match self.tier_state() {
            Some(state) => state.topic_start().min(self.local_start),
            None => self.local_start,
        }
    }

    /// Returns the committed tier state, if tiering was ever enabled.
    pub fn tier_state(&self) -> Option<&TierState> {
        self.producers.tier.as_deref()
    }

    /// Returns the log start offset that clients see. Records below it are kept only for reverse
    /// mirroring.
    pub fn visible_start(&self) -> Offset {
        let topic_start = self.topic_start();
        match self.producers.hidden_below {
            Some(hidden_below) => hidden_below.min(self.high_watermark).max(topic_start),
            None => topic_start,
        }
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the last stable offset, at which `read_committed` consumers stop (exclusive).
    ///
    /// It is the first offset of the oldest open transaction, or the high watermark if none is
    /// open. It is never below the local start.
    pub fn last_stable(&self) -> Offset {
        match self.producers.first_unstable() {
            Some(first_unstable) => first_unstable.max(self.local_start).min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    /// Returns the aborted transactions that overlap `from..end`, sorted by first offset.
    /// Transactions in spill files are not included.
    pub fn aborted_transactions(&self, from: Offset, end: Offset) -> Vec<AbortedTransaction> {
        self.producers.aborted().overlapping(from.max(self.local_start), end)
    }

    /// Returns the status of a producer's transaction at this leader, including uncommitted
    /// batches.
    pub fn transaction_status(
        &self,
        producer: ProducerId,
        epoch: ProducerEpoch,
    ) -> ProducerTransactionStatus {
        self.producers.transaction_status(producer, epoch)
    }

    /// Returns the end (exclusive) of the leader's log, including uncommitted records.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    pub fn producers_mut(&mut self) -> &mut ProducerStates {
        &mut self.producers
    }

    /// Returns the leader epoch if this replica is the leader.
    pub fn leading_epoch(&self) -> Option<LeaderEpoch> {
        self.leadership.map(|leader| leader.epoch)
    }

    /// Returns whether this replica leads and has committed an entry of its epoch, so that its
    /// committed state is current.
    pub fn is_ready(&self) -> bool {
        self.leadership.is_some_and(|leader| leader.is_ready)
    }

    /// Records that all replicas may have lost the writes just before `end`, so that producers may
    /// skip sequences. See [`ProducerStates::assume_torn`].
    pub fn record_lost_tail(&mut self, end: Offset) {
        self.producers.assume_torn();
        self.producers.limit_torn_offset(end);
    }

    /// Makes this replica the leader of a log that ends at `log_end`, and discards the proposals of
    /// an earlier leadership.
    pub fn become_leader(&mut self, epoch: LeaderEpoch, log_end: Offset) {
        assert!(log_end >= self.high_watermark, "a leader's log has all committed records");

        self.producers.discard_proposed();
        self.producers.limit_torn_offset(log_end);

        // The checkpoint of a corrupt log may reach beyond its end.
        if let Some(state) = self.producers.tier.take() {
            self.producers.tier = tier::truncated(state, log_end);
        }

        self.next_offset = log_end;
        self.leadership =
            Some(PartitionLeadership { epoch, is_ready: false, is_changing_role: false });
    }

    /// Records that the leader's opening entry has been committed, so that it can admit batches.
    pub fn mark_ready(&mut self) {
        if let Some(leadership) = &mut self.leadership {
            leadership.is_ready = true;
        }
    }

    /// Ends this replica's leadership, and discards its uncommitted state.
    pub fn become_follower(&mut self) {
        self.producers.discard_proposed();
        self.leadership = None;
        self.next_offset = self.high_watermark;
    }

    /// Returns the committed mirroring role.
    pub fn role(&self) -> &RoleState {
        &self.producers.role
    }

    /// Returns the role entry that the leader must now propose to approach `target`, if any. No
    /// batch is admitted until that entry commits.
    pub fn propose_role(&mut self, target: &MirrorTarget) -> Option<RoleState> {
        // A promotion ends only after all open transactions have been aborted.
        if self.role().role == MirrorRole::Promoting && self.producers.first_unstable().is_some() {
            return None;
        }

        let next = self.role().next_towards(target, self.next_offset)?;
        let leadership = self.leadership.as_mut()?;
        if !leadership.is_ready || leadership.is_changing_role {
            return None;
        }

        leadership.is_changing_role = true;
        Some(next)
    }

    /// Whether this leader has proposed a role entry that is not committed yet.
    pub fn is_changing_role(&self) -> bool {
        self.leadership.is_some_and(|leadership| leadership.is_changing_role)
    }

    /// Returns the committed progress of mirroring.
    pub fn mirror_facts(&self) -> &MirrorFacts {
        &self.producers.facts
    }

    /// Applies a committed control entry. Called in log order with the batches, at every replica.
    /// The caller must then raise the local start to the topic start of the tier state.
    pub fn commit_control(&mut self, sections: &ControlSections) {
        if let Some(role) = sections.role {
            self.producers.commit_role(role);
            if let Some(leadership) = &mut self.leadership {
                leadership.is_changing_role = false;
            }
        }

        if let Some(facts) = sections.facts {
            self.producers.facts = facts;
        }
        self.producers.hidden_below = self.producers.hidden_below.max(sections.hidden_below);

        if let Some(entry) = &sections.tier {
            let current = self.producers.tier.take();
            self.producers.tier = Some(tier::after_entry(current, entry, self.local_start));
        }
    }

    /// Raises the local start to the restored topic start, in a log that ends at `log_end`.
    /// Recovery calls this before the first commit. The records below then count as committed.
    pub fn restore_topic_start(&mut self, log_end: Offset) {
        if let Some(state) = self.tier_state() {
            let start = state.topic_start().min(log_end);
            self.advance_high_watermark(start.max(self.high_watermark));
            self.advance_local_start(start);
        }
    }

    /// Checks whether a batch may be appended, and at which offset. It changes nothing.
    ///
    /// # Errors
    /// If this replica is not a ready leader, or if the role or the producer's state forbids the
    /// batch.
    pub fn admit(
        &self,
        header: &BatchHeader,
        origin: AppendOrigin,
    ) -> Result<BatchAdmission, BatchRefusal> {
        let Some(leadership) = self.leadership else {
            return Err(BatchRefusal::NotLeader);
        };
        if !leadership.is_ready || leadership.is_changing_role {
            return Err(BatchRefusal::NotReady);
        }

        let admission = self.check_batch(header, origin);
        let role_permits = match (self.role().role, origin) {
            (role, AppendOrigin::Mirror { generation }) => {
                role == MirrorRole::Mirror && generation == self.role().generation
            }
            (MirrorRole::Writable, _)
            | (MirrorRole::Fenced | MirrorRole::Promoting, AppendOrigin::Abort(_)) => true,
            // Only a marker that ends an open transaction may be appended. Otherwise the log end is
            // final, because the other cluster continues from it.
            (MirrorRole::Fenced, AppendOrigin::Marker(..)) => {
                let producer = self.producers.get(header.producer_id);
                producer.is_some_and(|producer| producer.transaction_start.is_some())
            }
            // A producer that retries a batch from before the fence must still receive its offset.
            (MirrorRole::Fenced, _) => matches!(admission, Ok(BatchAdmission::Duplicate { .. })),
            (MirrorRole::Mirror | MirrorRole::Promoting, _) => false,
        };

        if role_permits { admission } else { Err(BatchRefusal::WrongRole) }
    }

    /// Checks a batch against its producer's state, or a mirrored batch against the log end. It
    /// ignores leadership and role.
    fn check_batch(
        &self,
        header: &BatchHeader,
        origin: AppendOrigin,
    ) -> Result<BatchAdmission, BatchRefusal> {
        let verdict = match (origin, producer_batch(header)) {
            (AppendOrigin::Mirror { .. } | AppendOrigin::Conditional, _)
                if header.base_offset != self.next_offset =>
            {
                return Err(BatchRefusal::OffsetMismatch);
            }
            (AppendOrigin::Abort(marker), _) => self
                .producers
                .check_marker(&transaction_end(header, marker), MarkerEpochRule::AtLeast),
            (AppendOrigin::Marker(marker, rule), _) => {
                self.producers.check_marker(&transaction_end(header, marker), rule)
            }
            (AppendOrigin::Mirror { .. } | AppendOrigin::Conditional, _) | (_, None) => {
                ProducerVerdict::Append
            }
            (AppendOrigin::Coordinator, Some(batch)) => {
                self.producers.check_coordinator_batch(&batch)
            }
            (AppendOrigin::Client(verification), Some(batch)) => {
                self.producers.check_batch(&batch, verification)
            }
        };

        match verdict {
            ProducerVerdict::Append => Ok(BatchAdmission::Append { base: self.next_offset }),
            ProducerVerdict::Duplicate { base, last } => {
                Ok(BatchAdmission::Duplicate { base, last })
            }
            ProducerVerdict::OldDuplicate => Err(BatchRefusal::OldDuplicate),
            ProducerVerdict::Fenced => Err(BatchRefusal::ProducerFenced),
            ProducerVerdict::SequenceGap => Err(BatchRefusal::SequenceGap),
            ProducerVerdict::Unverified => Err(BatchRefusal::Unverified),
            ProducerVerdict::OutsideTransaction => Err(BatchRefusal::OutsideTransaction),
            ProducerVerdict::TransactionsFull => Err(BatchRefusal::TransactionsFull),
            ProducerVerdict::CoordinatorFenced => Err(BatchRefusal::CoordinatorFenced),
        }
    }

    /// Assigns offsets to an admitted batch, and adds it to the proposed state of its producer.
    ///
    /// # Panics
    /// If this replica is not the leader, which [`Partition::admit`] rules out.
    pub fn accept(&mut self, header: &BatchHeader, origin: AppendOrigin) -> AcceptedBatch {
        let leadership = self.leadership.expect("only a leader admits batches");
        let base = self.next_offset;

        match origin {
            AppendOrigin::Marker(marker, _) | AppendOrigin::Abort(marker) => {
                self.producers.propose_marker(&transaction_end(header, marker), base);
            }
            AppendOrigin::Client(_) | AppendOrigin::Coordinator => {
                if let Some(batch) = producer_batch(header) {
                    self.producers.propose(&batch, base);
                }
            }
            // A mirrored batch is never checked against its producer's state.
            AppendOrigin::Mirror { .. } | AppendOrigin::Conditional => {}
        }

        self.next_offset = base.plus(i64::from(header.last_offset_delta) + 1);
        AcceptedBatch { base, next: self.next_offset, epoch: leadership.epoch }
    }

    /// Applies a committed batch, and advances the high watermark. Every replica calls this once
    /// per batch, in log order.
    ///
    /// `marker` is set if the batch ends a transaction. The producer's age counts from `now`, not
    /// from the timestamps of its records.
    ///
    /// # Panics
    /// If the batch does not start at the high watermark.
    pub fn commit(&mut self, header: &BatchHeader, marker: Option<EndMarker>, now: TimestampMs) {
        if self.is_below_local_start(header) {
            return self.apply_to_producer(header, marker, now);
        }

        self.assert_contiguous(header);
        if self.leadership.is_none() {
            // The batch comes from the leader's log, so any loss lies before it.
            self.producers.limit_torn_offset(header.base_offset);
        }

        self.epochs.record_batch(header.leader_epoch, header.base_offset);
        self.apply_to_producer(header, marker, now);
        self.advance_high_watermark(header.next_offset());
    }

    /// Advances the high watermark and the leader epochs past a committed batch that the restored
    /// producer state already includes.
    pub fn commit_checkpointed(&mut self, header: &BatchHeader) {
        if self.is_below_local_start(header) {
            return;
        }

        self.assert_contiguous(header);
        self.epochs.record_batch(header.leader_epoch, header.base_offset);
        self.advance_high_watermark(header.next_offset());
    }

    /// Updates the producer state with a committed batch, without moving any offset.
    ///
    /// Recovery calls this directly for batches that will not be committed again: in log order,
    /// before the first commit.
    pub fn apply_to_producer(
        &mut self,
        header: &BatchHeader,
        marker: Option<EndMarker>,
        now: TimestampMs,
    ) {
        let base = header.base_offset;
        if let Some(marker) = marker {
            self.producers.commit_marker(&transaction_end(header, marker), base, now);
        } else if let Some(batch) = producer_batch(header) {
            self.producers.commit(&batch, base, now);
        }
    }

    /// Returns whether a replayed batch lies entirely below the local start.
    ///
    /// The log may keep such batches for other replicas. After a restart they are committed again,
    /// and update only their producers.
    fn is_below_local_start(&self, header: &BatchHeader) -> bool {
        self.high_watermark == self.local_start && header.next_offset() <= self.local_start
    }

    /// Asserts that a committed batch starts at the high watermark.
    fn assert_contiguous(&self, header: &BatchHeader) {
        let base = header.base_offset;
        let end = self.high_watermark;

        // After a restart, everything below the local start counts as committed. The start may
        // lie inside the first replayed batch, which then begins below the high watermark.
        let spans_local_start = end == self.local_start && base < end && header.next_offset() > end;
        assert!(base == end || spans_local_start, "a batch at {base} after {end}");
    }

    /// Moves the high watermark forward, and the log end with it if that is behind.
    fn advance_high_watermark(&mut self, offset: Offset) {
        assert!(offset >= self.high_watermark, "the high watermark never goes back");
        debug_assert!(
            offset >= self.local_start,
            "the local start is never above the high watermark"
        );

        self.high_watermark = offset;
        self.next_offset = self.next_offset.max(offset);
    }

    /// Applies a committed local start, and returns whether it moved. An offset that is not ahead
    /// of the current one, or is above the high watermark, is ignored.
    ///
    /// A crash may undo the move, so the aborted transactions below it are kept until
    /// [`ProducerStates::trim`].
    pub fn advance_local_start(&mut self, start: Offset) -> bool {
        if start <= self.local_start || start > self.high_watermark {
            return false;
        }

        self.local_start = start;
        self.epochs.trim(start);
        true
    }
}

/// Extracts the producer's fields from a batch header. Returns `None` for a producer that is not
/// idempotent, and for control batches, which have no sequence.
fn producer_batch(header: &BatchHeader) -> Option<ProducerBatch> {
    if header.producer_id == ProducerId::NONE || header.attributes.is_control() {
        return None;
    }

    // A coordinator's batch has no sequence, but still belongs to its transaction.
    let transactional = header.attributes.is_transactional();
    if header.base_sequence < 0 && !transactional {
        return None;
    }

    Some(ProducerBatch {
        producer: header.producer_id,
        epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_offset_delta: header.last_offset_delta,
        max_timestamp: header.max_timestamp,
        transactional,
    })
}

/// Combines a marker with the producer and the timestamp from its batch header.
fn transaction_end(header: &BatchHeader, marker: EndMarker) -> TransactionEnd {
    TransactionEnd {
        producer: header.producer_id,
        epoch: header.producer_epoch,
        committed: marker.committed,
        coordinator_epoch: marker.coordinator_epoch,
        timestamp: header.max_timestamp,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use corelog_record::{BatchBuilder, Codec};

    const NOW: TimestampMs = TimestampMs(1);

    fn batch(base: i64, records: usize) -> BatchHeader {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.stamp(Offset(base), LeaderEpoch(1));
        for _ in 0..records {
            let pushed = builder.push(corelog_base::TimestampMs(1), None, Some(b"v"), &[]);
            pushed.unwrap();
        }
        let bytes: BytesMut = builder.finish();
        BatchHeader::parse(&bytes).unwrap()
    }

    fn empty_partition_at(start: i64) -> Partition {
        let epochs = LeaderEpochCache::default();
        let producers = ProducerStates::default();
        Partition::restore(Offset(start), Offset(start), epochs, producers)
    }

    #[test]
    fn a_restart_commits_the_batch_that_holds_the_log_start() {
        let mut partition = empty_partition_at(6);
        partition.commit(&batch(4, 3), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(7));

        partition.commit(&batch(7, 1), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(8));
    }

    #[test]
    fn a_batch_below_the_log_start_moves_nothing() {
        let mut partition = empty_partition_at(6);
        partition.commit(&batch(4, 2), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(6));

        partition.commit(&batch(6, 1), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(7));
    }

    #[test]
    #[should_panic(expected = "a batch at 4 after 7")]
    fn a_batch_that_comes_twice_is_a_bug() {
        let mut partition = empty_partition_at(6);
        partition.commit(&batch(6, 1), None, NOW);
        partition.commit(&batch(4, 2), None, NOW);
    }

    #[test]
    #[should_panic(expected = "a batch at 7 after 6")]
    fn a_hole_is_a_bug() {
        empty_partition_at(6).commit(&batch(7, 1), None, NOW);
    }
}
