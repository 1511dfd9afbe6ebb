//! A partition in memory.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Offset, TimestampMs};
use corelog_record::{BatchHeader, first_at_or_after, stamp};
use corelog_wire::kafka::ErrorCode;

/// A partition's state for one idempotent producer.
#[derive(Default)]
pub(super) struct Known/*>ProducerEntry*/ {
    epoch: i16,
    next_sequence: i32,
    /// The base sequence and the offset of the last five batches.
    last/*>recent_batches*/: VecDeque<(i32, i64)>,
}

/// The batches and producers of one partition of the fake broker.
#[derive(Default)]
pub(super) struct Log/*>FakeLog*/ {
    pub(super) batches: Vec<Bytes>,
    pub(super) next/*>end_offset*/: i64,
    pub(super) start/*>start_offset*/: i64,
    pub(super) producers: HashMap<i64, Known>,
}

impl Log {
    /// Checks a batch's epoch and sequence as a real partition does, appends it, and returns its
    /// base offset.
    pub(super) fn append(&mut self, batch: &[u8]) -> Result<i64, ErrorCode> {
        let header = BatchHeader::parse(batch).unwrap();
        corelog_record::verify(batch).unwrap();
        let id = header.producer_id.0;
        let sequence = header.base_sequence;
        if id >= 0 {
            let fresh = |next_sequence| Known {
                epoch: header.producer_epoch.0,
                next_sequence,
                last: VecDeque::new(),
            };
            // A partition that has never seen a producer takes any sequence.
            let producer = self.producers.entry(id).or_insert_with(|| fresh(sequence));
            if header.producer_epoch.0 < producer.epoch {
                return Err(ErrorCode::INVALID_PRODUCER_EPOCH);
            }
            if header.producer_epoch.0 > producer.epoch {
                *producer = fresh(0);
            }
            if let Some((_, offset)) = producer.last.iter().find(|(base, _)| *base == sequence) {
                return Ok(*offset);
            }
            if sequence != producer.next_sequence {
                return Err(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
            }
            producer.next_sequence = sequence.wrapping_add(header.record_count) & i32::MAX;
            producer.last.push_back((sequence, self.next));
            if producer.last.len() > 5 {
                producer.last.pop_front();
            }
        }
        let offset = self.next;
        let mut batch = batch.to_vec();
        stamp(&mut batch, Offset(offset), LeaderEpoch(1));
        self.next += i64::from(header.record_count);
        self.batches.push(batch.into());
        Ok(offset)
    }

    /// Returns whole batches, starting with the one that contains offset `from`, and the next
    /// offset.
    pub(super) fn read(&self, from: i64, bytes_max: u64) -> (Vec<Bytes>, i64) {
        let mut batches = Vec::new();
        let mut bytes = 0;
        let mut next = from;
        for batch in &self.batches {
            let header = BatchHeader::parse(batch).unwrap();
            let fits = batches.is_empty() || bytes + batch.len() as u64 <= bytes_max;
            if header.last_offset().0 < from {
                continue;
            }
            if !fits {
                break;
            }
            bytes += batch.len() as u64;
            next = header.next_offset().0;
            batches.push(batch.clone());
        }
        (batches, next)
    }

    /// Returns the offset for a ListOffsets timestamp, or -1 if there is none.
    pub(super) fn list/*>list_offset*/(&self, time: i64) -> i64 {
        match time {
            -1 => self.next,
            -2 => self.start,
            time => {
                let time = TimestampMs(time);
                let mut batches = self.batches.iter();
                batches.find_map(|batch| first_at_or_after(batch, time, 1 << 20).unwrap())
                    .map_or(-1, |(offset, _)| offset.0)
            }
        }
    }
}
