//! The batches of one connection that were refused with a retriable error.
//!
//! An idempotent producer has up to five batches of a partition in flight. If the first is refused
//! and the cause passes, the others meet a gap in the sequence. On OUT_OF_ORDER_SEQUENCE_NUMBER,
//! librdkafka takes a new epoch for all its partitions, and then stores a batch twice whose
//! response was lost (its issue 4953). So these batches get the error of the first one instead, and
//! the client sends all of them again in the same epoch.

use std::collections::BTreeMap;

use corelog_base::{ProducerEpoch, ProducerId, TopicId, crc32c};
use corelog_record::BatchProducer;
use corelog_wire::kafka::ErrorCode;

use crate::operation::is_later_sequence;

/// The maximum number of batches in flight behind a refused one. A later gap has another cause.
const LATER_BATCHES_MAX: u8 = 4;

/// The maximum number of refusals in one generation of [`RefusedBatches`]. Both generations take
/// about 50 KiB when they are full. librdkafka has five requests of one partition each in flight.
const GENERATION_ENTRIES_MAX: usize = 256;

/// The latest retriable refusal of each producer and partition on one connection.
///
/// A refusal stays until a batch is stored, which never happens if the partition has moved. So when
/// `newer` is full, it replaces `older`.
#[derive(Default)]
pub(super) struct RefusedBatches {
    /// The current generation of refusals, which receives all inserts.
    newer: BTreeMap<SequenceKey, RetriableRefusal>,
    /// The previous generation of refusals, which is dropped when `newer` is full.
    older: BTreeMap<SequenceKey, RetriableRefusal>,
}

/// Identifies one producer's sequence in one partition, with the topic as the request names it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SequenceKey {
    partition: i32,
    producer: ProducerId,
    epoch: ProducerEpoch,
    topic_id: TopicId,
    /// The checksum of the topic's name, which may be too long to store. A collision only delays a
    /// true report of a gap by four batches.
    topic_name_crc: u32,
}

/// The retriable error of a refused batch, which the producer's following batches get too.
struct RetriableRefusal {
    code: ErrorCode,
    /// The base sequence of the earliest batch that was refused.
    base_sequence: i32,
    /// How many more of the following batches may get this error instead of a sequence gap.
    later_batches_left: u8,
}

impl SequenceKey {
    pub(super) fn new(
        topic_name: &str,
        topic_id: TopicId,
        partition: i32,
        producer: BatchProducer,
    ) -> Self {
        Self {
            partition,
            producer: producer.id,
            epoch: producer.epoch,
            topic_id,
            topic_name_crc: crc32c(topic_name.as_bytes()),
        }
    }
}

impl RefusedBatches {
    pub(super) fn is_empty(&self) -> bool {
        self.newer.is_empty() && self.older.is_empty()
    }

    /// Records the outcome of a batch. Call it in the order of the connection's requests.
    ///
    /// Returns the error to send instead, if the outcome is a gap that an earlier refusal has made.
    pub(super) fn record_outcome(
        &mut self,
        key: SequenceKey,
        base_sequence: i32,
        code: ErrorCode,
    ) -> Option<ErrorCode> {
        let earlier = self.newer.remove(&key).or_else(|| self.older.remove(&key));
        // The outcome of a batch that is sent again replaces its earlier one.
        let earlier =
            earlier.filter(|earlier| is_later_sequence(base_sequence, earlier.base_sequence));

        if code.is_retriable() {
            let refused = RetriableRefusal {
                code,
                base_sequence: earlier.map_or(base_sequence, |earlier| earlier.base_sequence),
                later_batches_left: LATER_BATCHES_MAX,
            };
            self.insert(key, refused);
            return None;
        }

        // A stored batch clears the refusal.
        if code.is_none() {
            return None;
        }

        let mut earlier = earlier?;
        let earlier_code = earlier.code;
        earlier.later_batches_left -= 1;
        if earlier.later_batches_left > 0 {
            self.insert(key, earlier);
        }

        let is_gap = code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
        is_gap.then_some(earlier_code)
    }

    /// Stores a refusal, and first starts a new generation if the current one is full.
    fn insert(&mut self, key: SequenceKey, refused: RetriableRefusal) {
        if self.newer.len() >= GENERATION_ENTRIES_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, refused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The code of OUT_OF_ORDER_SEQUENCE_NUMBER.
    const GAP: i16 = 45;

    fn key(partition: i32) -> SequenceKey {
        SequenceKey::new("t", TopicId::ZERO, partition, BatchProducer::NONE)
    }

    /// Each step has a base sequence, the batch's own error, and the error that the client gets.
    fn check(steps: &[(i32, i16, i16)]) {
        let mut refused = RefusedBatches::default();
        for (step, &(sequence, batch_code, expected)) in steps.iter().enumerate() {
            let replacement = refused.record_outcome(key(0), sequence, ErrorCode(batch_code));
            assert_eq!(replacement.map_or(batch_code, |code| code.0), expected, "step {step}");
        }
    }

    #[test]
    fn each_refusal_covers_four_batches_with_the_latest_error() {
        let mut steps = vec![(0, 19, 19), (1, GAP, 19), (2, 6, 6), (1, GAP, 6)];
        steps.extend([(2, GAP, 6), (3, GAP, 6), (4, GAP, 6), (5, GAP, GAP)]);
        check(&steps);
    }

    #[test]
    fn a_gap_before_the_refused_batch_is_reported() {
        check(&[(7, 19, 19), (7, GAP, GAP), (8, GAP, GAP)]);
        check(&[(7, 19, 19), (6, GAP, GAP)]);
    }

    #[test]
    fn a_final_error_of_the_refused_batch_makes_the_gap_real() {
        check(&[(0, 19, 19), (0, 10, 10), (1, GAP, GAP)]);
        check(&[(0, 19, 19), (1, 10, 10), (2, GAP, 19)]);
    }

    #[test]
    fn sequences_wrap() {
        check(&[(i32::MAX - 1, 19, 19), (1, GAP, 19)]);
        check(&[(1, 19, 19), (i32::MAX - 1, GAP, GAP)]);
    }

    #[test]
    fn only_the_oldest_refusals_are_dropped() {
        let mut refused = RefusedBatches::default();
        let count = 10 * GENERATION_ENTRIES_MAX as i32 + 1;
        for partition in 0..count {
            refused.record_outcome(key(partition), 0, ErrorCode(6));
        }
        assert!(refused.newer.len() + refused.older.len() <= 2 * GENERATION_ENTRIES_MAX);

        let recent = key(count - GENERATION_ENTRIES_MAX as i32);
        assert_eq!(refused.record_outcome(recent, 1, ErrorCode(GAP)), Some(ErrorCode(6)));
        assert_eq!(refused.record_outcome(key(0), 1, ErrorCode(GAP)), None);
    }
}
