//! One producer in a partition: its last batches, its open transaction, and what it may write next.

use std::collections::VecDeque;

use corelog_base::{Offset, ProducerEpoch, ProducerId, TimestampMs};

/// How many batches of a producer are remembered; Kafka's clients have at most 5 in flight.
pub(crate) const BATCHES_MAX: usize = 5;
/// Half of the ring of sequences: less than that ahead of a sequence is ahead of it, as in serial
/// number arithmetic.
pub(crate) const AHEAD_MAX: u32 = 1 << 30;

/// What a batch says of its producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sequenced {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    /// The first sequence; -1 for a coordinator's own batches, which are not counted.
    pub base_sequence: i32,
    /// The number of records less one.
    pub last_offset_delta: i32,
    pub max_timestamp: TimestampMs,
    pub transactional: bool,
}

impl Sequenced {
    /// Sequences wrap from `i32::MAX` to 0.
    fn last_sequence(&self) -> i32 {
        advance(self.base_sequence, self.last_offset_delta)
    }

    pub(crate) fn is_counted(&self) -> bool {
        self.base_sequence >= 0
    }
}

fn advance(sequence: i32, by: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(by);
    (sum & i64::from(i32::MAX)) as i32
}

/// How far `to` lies ahead of `from` on the ring.
fn distance(from: i32, to: i32) -> u32 {
    (to.wrapping_sub(from) & i32::MAX).unsigned_abs()
}

/// What is known of the transaction that a client's batch says it is in, before the partition is
/// asked. The coordinator of transactions knows which partitions a transaction has; a batch that
/// begins one elsewhere would never be ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verified {
    /// Nothing: the batch is in no transaction, or in one that is open here.
    No,
    /// The coordinator said that the partition is in the producer's open transaction. It was asked
    /// when the last marker of the producer here was this one: if another has come since, the answer
    /// was about a transaction that has ended.
    After(Option<Offset>),
    /// As above, and the epoch names one transaction only (KIP-890): a marker fences it.
    ByEpoch,
}

impl Verified {
    /// Whether a transaction may start in a partition where `ended` is its producer's last marker.
    pub fn may_open(self, ended: Option<Offset>) -> bool {
        self == Self::ByEpoch || self == Self::After(ended)
    }
}

/// How the epoch of a marker follows on the epoch of the transaction that it ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MarkerEpoch {
    /// It is the transaction's own, or a higher one that fences it.
    AtLeast,
    /// It is higher: each transaction has an epoch of its own (KIP-890).
    Above,
}

/// The end of a transaction, as a marker's batch says it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct End {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub committed: bool,
    pub coordinator_epoch: i32,
    pub timestamp: TimestampMs,
}

/// Where a producer's transaction stands in this partition, uncommitted batches included.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Standing {
    /// Open in this epoch: batches need no verification.
    Open,
    /// A newer epoch has written: batches will be refused.
    Fenced,
    /// None is open. The producer's last marker, if there was one.
    Closed { ended: Option<Offset> },
}

/// Whether a batch may be appended.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Append,
    /// The same batch was appended before at `base`; its last record is at `last`.
    Duplicate {
        base: Offset,
        last: Offset,
    },
    /// Appended so long ago that its offset is forgotten. Clients take this for a success, so it is
    /// said only of records that were written.
    Forgotten,
    /// A newer incarnation of the producer has written.
    Fenced,
    /// Records before it are missing.
    Gap,
    /// It would begin a transaction of which the coordinator has not said that it is open here.
    Unverified,
    /// It is in no transaction, but its producer has one open.
    OutsideTransaction,
    /// Too many transactions are open here.
    Full,
    /// A newer leader of the coordinator has written.
    CoordinatorFenced,
}

/// A batch that was appended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Appended {
    pub(crate) base_sequence: i32,
    pub(crate) last_sequence: i32,
    pub(crate) base: Offset,
    pub(crate) last: Offset,
}

impl Appended {
    /// Where the records of `batch` are, if all of them are in this one. A client splits a batch that
    /// became too large for the topic, and may not know that it was written.
    fn find(&self, batch: &Sequenced) -> Option<Verdict> {
        let skipped = distance(self.base_sequence, batch.base_sequence);
        let last = skipped + batch.last_offset_delta.unsigned_abs();
        let is_here = last <= distance(self.base_sequence, self.last_sequence);
        is_here.then(|| Verdict::Duplicate {
            base: self.base.plus(i64::from(skipped)),
            last: self.base.plus(i64::from(last)),
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Producer {
    pub(crate) epoch: ProducerEpoch,
    /// Of the last marker; -1 before the first.
    pub(crate) coordinator_epoch: i32,
    /// The first offset of the open transaction.
    pub(crate) transaction: Option<Offset>,
    /// The last marker.
    pub(crate) ended: Option<Offset>,
    /// In the order of their offsets, at most [`BATCHES_MAX`], all of this epoch.
    pub(crate) batches: VecDeque<Appended>,
    /// How many records of this epoch were written right before the first of `batches`, without a
    /// gap; at most [`AHEAD_MAX`].
    pub(crate) dropped: u32,
}

/// What a partition may not know of a producer any more.
pub(crate) struct Lost<F> {
    /// What was written right before this offset may be lost: a producer that has written nothing since
    /// goes on further ahead.
    pub(crate) torn: Offset,
    /// Whether the partition may have forgotten earlier batches of this producer.
    pub(crate) was_forgotten: F,
}

impl Producer {
    pub(crate) fn new(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            coordinator_epoch: -1,
            transaction: None,
            ended: None,
            batches: VecDeque::with_capacity(BATCHES_MAX),
            dropped: 0,
        }
    }

    pub(crate) fn last_sequence(&self) -> Option<i32> {
        self.batches.back().map(|b| b.last_sequence)
    }

    /// The epoch comes first, then the sequence, then the transaction: a producer that was fenced
    /// must learn that and nothing else (KAFKA-19690).
    pub(crate) fn judge(
        &self,
        batch: &Sequenced,
        verified: Verified,
        lost: Lost<impl FnOnce() -> bool>,
    ) -> Verdict {
        match self.judge_sequence(batch, lost) {
            Verdict::Append => self.judge_transaction(batch, verified),
            other => other,
        }
    }

    fn judge_transaction(&self, batch: &Sequenced, verified: Verified) -> Verdict {
        let open = self.transaction.is_some();
        match batch.transactional {
            false if open => Verdict::OutsideTransaction,
            // The open one has lost its marker. If this batch joined it, the next commit would show records that may
            // be aborted. The refused producer aborts, and that marker ends the older transaction too.
            true if open && self.epoch != batch.epoch => Verdict::Unverified,
            true if !open && !verified.may_open(self.ended) => Verdict::Unverified,
            _ => Verdict::Append,
        }
    }

    pub(crate) fn judge_end(&self, end: &End, rule: MarkerEpoch) -> Verdict {
        if end.coordinator_epoch < self.coordinator_epoch {
            return Verdict::CoordinatorFenced;
        }
        if end.epoch < self.epoch {
            return Verdict::Fenced;
        }
        if rule == MarkerEpoch::Above && end.epoch == self.epoch {
            // The answer to the first one got lost, and it comes again.
            return match (self.transaction, self.ended) {
                (None, Some(at)) => Verdict::Duplicate { base: at, last: at },
                (None, None) => Verdict::Append,
                (Some(_), _) => Verdict::Fenced,
            };
        }
        Verdict::Append
    }

    /// Whether all that it wrote lies below this offset, as far as is known.
    fn is_below(&self, offset: Offset) -> bool {
        let last = self.batches.back().map(|batch| batch.last);
        last.or(self.ended).unwrap_or(Offset(0)) < offset
    }

    fn judge_sequence(&self, batch: &Sequenced, lost: Lost<impl FnOnce() -> bool>) -> Verdict {
        if batch.epoch < self.epoch {
            return Verdict::Fenced;
        }
        if !batch.is_counted() {
            return Verdict::Append;
        }
        let (Some(first), Some(last), false) = (
            self.batches.front(),
            self.batches.back(),
            batch.epoch > self.epoch,
        ) else {
            // An epoch begins at 0. A marker may have told of this one before its first batch, or
            // after the partition had forgotten the batches of it.
            let is_known = batch.epoch == self.epoch;
            let begins = batch.base_sequence == 0
                || self.is_below(lost.torn)
                || is_known && (lost.was_forgotten)();
            return if begins {
                Verdict::Append
            } else {
                Verdict::Gap
            };
        };
        if let Some(found) = self.batches.iter().find_map(|known| known.find(batch)) {
            return found;
        }
        let skipped = distance(advance(last.last_sequence, 1), batch.base_sequence);
        if skipped == 0 || skipped < AHEAD_MAX && self.is_below(lost.torn) {
            return Verdict::Append;
        }
        let before = distance(batch.base_sequence, first.base_sequence);
        let is_whole = batch.last_offset_delta.unsigned_abs() < before;
        if is_whole && before <= self.dropped {
            Verdict::Forgotten
        } else {
            Verdict::Gap
        }
    }

    pub(crate) fn append(&mut self, batch: &Sequenced, base: Offset) {
        if batch.epoch != self.epoch {
            self.begin(batch.epoch);
        }
        if batch.transactional && self.transaction.is_none() {
            self.transaction = Some(base);
        }
        if !batch.is_counted() {
            return;
        }
        if self.batches.len() == BATCHES_MAX {
            self.drop_first();
        }
        self.batches.push_back(Appended {
            base_sequence: batch.base_sequence,
            last_sequence: batch.last_sequence(),
            base,
            last: base.plus(i64::from(batch.last_offset_delta)),
        });
    }

    fn begin(&mut self, epoch: ProducerEpoch) {
        self.epoch = epoch;
        self.batches.clear();
        self.dropped = 0;
    }

    fn drop_first(&mut self) {
        let Some(gone) = self.batches.pop_front() else {
            return;
        };
        let next = advance(gone.last_sequence, 1);
        let follows = |first: &Appended| first.base_sequence == next;
        self.dropped = if self.batches.front().is_some_and(follows) {
            (self.dropped + distance(gone.base_sequence, next)).min(AHEAD_MAX)
        } else {
            0
        };
    }

    /// Gives the first offset of the transaction that ended, if one was open.
    pub(crate) fn end(&mut self, end: &End, at: Offset) -> Option<Offset> {
        if end.epoch > self.epoch {
            self.begin(end.epoch);
        }
        self.coordinator_epoch = end.coordinator_epoch;
        self.ended = Some(at);
        self.transaction.take()
    }

    /// The log ends at `end`: what was written behind it is lost.
    pub(crate) fn cut(&mut self, end: Offset) {
        let is_left = |at: &Offset| *at < end;
        self.transaction = self.transaction.filter(is_left);
        self.ended = self.ended.filter(is_left);
        self.batches.retain(|batch| batch.base < end);
        if self.batches.is_empty() {
            // What comes next need not follow on what was dropped.
            self.dropped = 0;
        }
    }
}
