//! The state of a partition at one replica, and the leader's decision whether to append a batch.

use corelog_base::{
    LeaderEpoch, MirrorTarget, Offset, ProducerEpoch, ProducerId, Role, TimestampMs,
};
use corelog_record::{BatchHeader, EndMarker};

use crate::{
    Aborted, ControlSections, End, Epochs, MarkerEpoch, MirrorFacts, Producers, RoleState,
    Sequenced, Standing, Verdict, Verified,
};

/// The writer of a batch, which determines the checks that the leader applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin/*>AppendOrigin*/ {
    /// A client's producer, with the result of verifying its transaction.
    Client(Verified),
    /// The coordinator that stores its state in this partition. Its batches have no sequences.
    Coordinator,
    /// The transaction coordinator, which writes a commit or abort marker.
    Marker(EndMarker, MarkerEpoch),
    /// The partition itself, which aborts a transaction that no coordinator will end.
    Abort(EndMarker),
    /// The mirror process. The batch has its offsets already.
    Mirror { generation: u32 },
}

/// The result for a batch that has passed the leader's checks: it is new, or a duplicate.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission/*>BatchAdmission*/ {
    /// The batch is new, and is to be appended at offset `base`.
    Append { base: Offset },
    /// The batch was already proposed at `base..=last`. The request succeeds once the high
    /// watermark is past `last`.
    Duplicate { base: Offset, last: Offset },
}

/// The reason why a partition refuses to append a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal/*>BatchRefusal*/ {
    /// This replica is not the leader.
    NotLeader,
    /// The leader has not yet committed an entry of its term, or a role entry is uncommitted. The
    /// caller should retry.
    NotReady,
    /// The producer has already written with a newer epoch.
    Fenced/*>ProducerFenced*/,
    /// Sequence numbers are missing before this batch.
    Gap/*>SequenceGap*/,
    /// The batch was appended so long ago that its offset is no longer known.
    Forgotten/*>OldDuplicate*/,
    /// The coordinator has not confirmed that the batch's transaction includes this partition.
    Unverified,
    /// The batch is not transactional, but its producer has an open transaction.
    OutsideTransaction,
    /// The partition has the maximum number of open transactions.
    TransactionsFull,
    /// The marker's coordinator epoch is older than that of the producer's last marker.
    CoordinatorFenced,
    /// The partition's mirroring role accepts no batches of this origin.
    Role/*>WrongRole*/,
    /// A mirrored batch does not start at the log's end.
    Misplaced/*>OffsetMismatch*/,
}

/// The offsets and the leader epoch that the leader has assigned to a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Accepted/*>AcceptedBatch*/ {
    /// The offset of the batch's first record.
    pub base: Offset,
    /// The first offset after the batch.
    pub next: Offset,
    pub epoch: LeaderEpoch,
}

/// The offsets, leader epochs and producers of one partition at one replica.
///
/// Every change preserves `log_start <= last_stable <= high_watermark <= next_offset`.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    log_start: Offset,
    /// The end (exclusive) of the records that consumers may read: the next offset at Raft's commit
    /// index.
    high_watermark: Offset,
    /// The offset of the next record that the leader accepts.
    next_offset: Offset,
    epochs: Epochs,
    producers: Producers,
    /// The leader's state, or `None` if this replica is not the leader.
    leading/*>leadership*/: Option<Leading>,
}

/// The state that a replica has only while it leads the partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Leading/*>PartitionLeadership*/ {
    epoch: LeaderEpoch,
    /// Whether the leader's opening entry has been committed.
    ready/*>is_ready*/: bool,
    /// Whether the leader has proposed a role entry that is not committed yet.
    changes_role/*>is_changing_role*/: bool,
}

impl Partition {
    /// Creates a follower whose committed log is `log_start..committed_end`.
    pub fn restore(
        log_start: Offset,
        committed_end: Offset,
        epochs: Epochs,
        mut producers: Producers,
    ) -> Self {
        assert!(log_start <= committed_end);
        producers.trim(log_start);
        Self {
            log_start,
            high_watermark: committed_end,
            next_offset: committed_end,
            epochs,
            producers,
            leading: None,
        }
    }

    /// Returns the first offset that is stored.
    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    /// Returns the log start that clients see. Records below it are kept only for reverse
    /// mirroring.
    pub fn visible_start(&self) -> Offset {
        self.producers
            .hidden_below
            .map_or(self.log_start, |offset| {
                offset.min(self.high_watermark).max(self.log_start)
            })
    }

    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Returns the last stable offset, at which `read_committed` consumers stop (exclusive).
    ///
    /// It is the first offset of the oldest open transaction, or the high watermark if none is
    /// open. It is never below the log start.
    pub fn last_stable(&self) -> Offset {
        let unstable = self.producers.first_unstable();
        let unstable = unstable.map_or(self.high_watermark, |first| first.max(self.log_start));
        unstable.min(self.high_watermark)
    }

    /// Returns the aborted transactions that overlap `from..end`, sorted by first offset.
    /// Transactions in spill files are not included.
    pub fn aborted/*>aborted_transactions*/(&self, from: Offset, end: Offset) -> Vec<Aborted> {
        self.producers
            .aborted()
            .within(from.max(self.log_start), end)
    }

    /// Returns the status of a producer's transaction at this leader, including uncommitted
    /// batches.
    pub fn standing/*>transaction_status*/(&self, producer: ProducerId, epoch: ProducerEpoch) -> Standing {
        self.producers.standing(producer, epoch)
    }

    /// Returns the end (exclusive) of the leader's log, including uncommitted records.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub fn producers_mut(&mut self) -> &mut Producers {
        &mut self.producers
    }

    /// Returns the leader epoch if this replica is the leader.
    pub fn leading/*>leading_epoch*/(&self) -> Option<LeaderEpoch> {
        self.leading.map(|leader| leader.epoch)
    }

    /// Returns whether this replica leads and has committed an entry of its epoch, so that its
    /// committed state is current.
    pub fn is_ready(&self) -> bool {
        self.leading.is_some_and(|leader| leader.ready)
    }

    /// Records that all replicas may have lost the writes just before `end`, so that producers may
    /// skip sequences. See [`Producers::assume_torn`].
    pub fn lose_end/*>record_lost_tail*/(&mut self, end: Offset) {
        self.producers.assume_torn();
        self.producers.bound_torn(end);
    }

    /// Makes this replica the leader of a log that ends at `log_end`, and discards the proposals of
    /// an earlier leadership.
    pub fn lead/*>become_leader*/(&mut self, epoch: LeaderEpoch, log_end: Offset) {
        assert!(log_end >= self.high_watermark);
        self.producers.discard_proposed();
        self.producers.bound_torn(log_end);
        self.next_offset = log_end;
        self.leading = Some(Leading {
            epoch,
            ready: false,
            changes_role: false,
        });
    }

    /// Records that the leader's opening entry has been committed, so that it can admit batches.
    pub fn opened/*>mark_ready*/(&mut self) {
        if let Some(leading) = &mut self.leading {
            leading.ready = true;
        }
    }

    /// Ends this replica's leadership, and discards its uncommitted state.
    pub fn follow/*>become_follower*/(&mut self) {
        self.producers.discard_proposed();
        self.leading = None;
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
        if self.role().role == Role::Promoting && self.producers.first_unstable().is_some() {
            return None;
        }
        let next = self.role().towards(target, self.next_offset)?;
        let leading = self
            .leading
            .as_mut()
            .filter(|leader| leader.ready && !leader.changes_role)?;
        leading.changes_role = true;
        Some(next)
    }

    /// Whether this leader has proposed a role entry that is not committed yet.
    pub fn is_changing_role(&self) -> bool {
        self.leading.is_some_and(|leading| leading.changes_role)
    }

    /// Returns the committed progress of mirroring.
    pub fn mirror_facts(&self) -> &MirrorFacts {
        &self.producers.facts
    }

    /// Applies a committed control entry. Called in log order with the batches, at every replica.
    pub fn commit_control(&mut self, sections: &ControlSections) {
        if let Some(role) = sections.role {
            self.producers.commit_role(role);
            if let Some(leading) = &mut self.leading {
                leading.changes_role = false;
            }
        }
        if let Some(facts) = sections.facts {
            self.producers.facts = facts;
        }
        self.producers.hidden_below = self.producers.hidden_below.max(sections.hidden_below);
    }

    /// Checks whether a batch may be appended, and at which offset. It changes nothing.
    ///
    /// # Errors
    /// If this replica is not a ready leader, or if the role or the producer's state forbids the
    /// batch.
    pub fn admit(&self, header: &BatchHeader, origin: Origin) -> Result<Admission, Refusal> {
        match self.leading {
            None => return Err(Refusal::NotLeader),
            Some(leader) if !leader.ready || leader.changes_role => return Err(Refusal::NotReady),
            Some(_) => {}
        }
        let admission = self.judge(header, origin);
        let role_permits = match (self.role().role, origin) {
            (role, Origin::Mirror { generation }) => {
                role == Role::Mirror && generation == self.role().generation
            }
            (Role::Writable, _) | (Role::Fenced | Role::Promoting, Origin::Abort(_)) => true,
            // Only a marker that ends an open transaction may be appended. Otherwise the log end is
            // final, because the other cluster continues from it.
            (Role::Fenced, Origin::Marker(..)) => {
                let producer = self.producers.get(header.producer_id);
                producer.is_some_and(|producer| producer.transaction.is_some())
            }
            // A producer that retries a batch from before the fence must still receive its offset.
            (Role::Fenced, _) => matches!(admission, Ok(Admission::Duplicate { .. })),
            (Role::Mirror | Role::Promoting, _) => false,
        };
        if role_permits { admission } else { Err(Refusal::Role) }
    }

    /// Checks a batch against its producer's state, or a mirrored batch against the log end. It
    /// ignores leadership and role.
    fn judge/*>check_batch*/(&self, header: &BatchHeader, origin: Origin) -> Result<Admission, Refusal> {
        let verdict = match (origin, sequenced(header)) {
            (Origin::Mirror { .. }, _) if header.base_offset != self.next_offset => {
                return Err(Refusal::Misplaced);
            }
            (Origin::Abort(marker), _) => self
                .producers
                .judge_end(&end(header, marker), MarkerEpoch::AtLeast),
            (Origin::Marker(marker, rule), _) => {
                self.producers.judge_end(&end(header, marker), rule)
            }
            (Origin::Mirror { .. }, _) | (_, None) => Verdict::Append,
            (Origin::Coordinator, Some(batch)) => self.producers.judge_coordinated(&batch),
            (Origin::Client(verified), Some(batch)) => self.producers.judge(&batch, verified),
        };
        match verdict {
            Verdict::Append => Ok(Admission::Append {
                base: self.next_offset,
            }),
            Verdict::Duplicate { base, last } => Ok(Admission::Duplicate { base, last }),
            Verdict::Forgotten => Err(Refusal::Forgotten),
            Verdict::Fenced => Err(Refusal::Fenced),
            Verdict::Gap => Err(Refusal::Gap),
            Verdict::Unverified => Err(Refusal::Unverified),
            Verdict::OutsideTransaction => Err(Refusal::OutsideTransaction),
            Verdict::Full => Err(Refusal::TransactionsFull),
            Verdict::CoordinatorFenced => Err(Refusal::CoordinatorFenced),
        }
    }

    /// Assigns offsets to an admitted batch, and adds it to the proposed state of its producer.
    ///
    /// # Panics
    /// If this replica is not the leader, which [`Partition::admit`] rules out.
    pub fn accept(&mut self, header: &BatchHeader, origin: Origin) -> Accepted {
        let leading = self.leading.expect("only a leader admits batches");
        let base = self.next_offset;
        if let Origin::Marker(marker, _) | Origin::Abort(marker) = origin {
            self.producers.propose_end(&end(header, marker), base);
        } else if let Some(batch) = sequenced(header)
            && !matches!(origin, Origin::Mirror { .. })
        {
            self.producers.propose(&batch, base);
        }
        self.next_offset = base.plus(i64::from(header.last_offset_delta) + 1);
        Accepted {
            base,
            next: self.next_offset,
            epoch: leading.epoch,
        }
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
        if self.is_trimmed(header) {
            return self.remember(header, marker, now);
        }
        self.assert_follows(header);
        if self.leading.is_none() {
            // The batch comes from the leader's log, so any loss lies before it.
            self.producers.bound_torn(header.base_offset);
        }
        self.epochs.note(header.leader_epoch, header.base_offset);
        self.remember(header, marker, now);
        self.advance(header.next_offset());
    }

    /// Advances the high watermark and the leader epochs past a committed batch that the restored
    /// producer state already includes.
    pub fn recommit/*>commit_checkpointed*/(&mut self, header: &BatchHeader) {
        if self.is_trimmed(header) {
            return;
        }
        self.assert_follows(header);
        self.epochs.note(header.leader_epoch, header.base_offset);
        self.advance(header.next_offset());
    }

    /// Updates the producer state with a committed batch, without moving any offset.
    ///
    /// Recovery calls this directly for batches that will not be committed again: in log order,
    /// before the first commit.
    pub fn remember/*>apply_to_producer*/(&mut self, header: &BatchHeader, marker: Option<EndMarker>, now: TimestampMs) {
        let base = header.base_offset;
        if let Some(marker) = marker {
            self.producers.commit_end(&end(header, marker), base, now);
        } else if let Some(batch) = sequenced(header) {
            self.producers.commit(&batch, base, now);
        }
    }

    /// Returns whether a replayed batch lies entirely below the log start.
    ///
    /// The log may keep such batches for other replicas. After a restart they are committed again,
    /// and update only their producers.
    fn is_trimmed/*>is_below_log_start*/(&self, header: &BatchHeader) -> bool {
        self.high_watermark == self.log_start && header.next_offset() <= self.log_start
    }

    /// Asserts that a committed batch starts at the high watermark.
    fn assert_follows/*>assert_contiguous*/(&self, header: &BatchHeader) {
        let base = header.base_offset;
        let end = self.high_watermark;
        // After a restart, everything below the log start counts as committed. The log start may
        // lie inside the first replayed batch, which then begins below the high watermark.
        let spans_log_start = end == self.log_start && base < end && header.next_offset() > end;
        assert!(base == end || spans_log_start, "a batch at {base} after {end}");
    }

    /// Moves the high watermark forward, and the log end with it if that is behind.
    fn advance/*>advance_high_watermark*/(&mut self, offset: Offset) {
        assert!(offset >= self.high_watermark);
        self.high_watermark = offset;
        self.next_offset = self.next_offset.max(offset);
    }

    /// Applies a committed log start, and returns whether the log start moved. An offset that is
    /// not ahead of it, or is above the high watermark, is ignored.
    ///
    /// A crash may undo the move, so the aborted transactions below it are kept until
    /// [`Producers::trim`].
    pub fn trim/*>advance_log_start*/(&mut self, start: Offset) -> bool {
        if start <= self.log_start || start > self.high_watermark {
            return false;
        }
        self.log_start = start;
        self.epochs.trim(start);
        true
    }
}

/// Extracts the producer's fields from a batch header. Returns `None` for a producer that is not
/// idempotent, and for control batches, which have no sequence.
fn sequenced/*>producer_batch*/(header: &BatchHeader) -> Option<Sequenced> {
    let has_producer = header.producer_id != ProducerId::NONE && !header.attributes.is_control();
    let transactional = header.attributes.is_transactional();
    (has_producer && (header.base_sequence >= 0 || transactional)).then_some(Sequenced {
        producer: header.producer_id,
        epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        last_offset_delta: header.last_offset_delta,
        max_timestamp: header.max_timestamp,
        transactional,
    })
}

/// Combines a marker with the producer and the timestamp from its batch header.
fn end/*>transaction_end*/(header: &BatchHeader, marker: EndMarker) -> End {
    End {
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

    fn restored/*>empty_partition_at*/(start: i64) -> Partition {
        let epochs = Epochs::default();
        let producers = Producers::default();
        Partition::restore(Offset(start), Offset(start), epochs, producers)
    }

    #[test]
    fn a_restart_commits_the_batch_that_holds_the_log_start() {
        let mut partition = restored(6);
        partition.commit(&batch(4, 3), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(7));
        partition.commit(&batch(7, 1), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(8));
    }

    #[test]
    fn a_batch_below_the_log_start_moves_nothing() {
        let mut partition = restored(6);
        partition.commit(&batch(4, 2), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(6));
        partition.commit(&batch(6, 1), None, NOW);
        assert_eq!(partition.high_watermark(), Offset(7));
    }

    #[test]
    #[should_panic(expected = "a batch at 4 after 7")]
    fn a_batch_that_comes_twice_is_a_bug() {
        let mut partition = restored(6);
        partition.commit(&batch(6, 1), None, NOW);
        partition.commit(&batch(4, 2), None, NOW);
    }

    #[test]
    #[should_panic(expected = "a batch at 7 after 6")]
    fn a_hole_is_a_bug() {
        restored(6).commit(&batch(7, 1), None, NOW);
    }
}
