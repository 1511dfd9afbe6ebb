//! A consumer's options, and the partitions that are assigned to it.

use std::time::Duration;

use corelog_base::{Offset, TimestampMs};

use crate::{Isolation, TopicPartition};

/// The limits and behaviour of a [`Consumer`](crate::Consumer).
#[derive(Clone, Debug)]
pub struct ConsumerOptions {
    pub isolation: Isolation,
    /// How long a broker may wait for `fetch_bytes_min`.
    pub fetch_wait: Duration,
    /// The bytes that a broker collects before it responds, like Kafka's `fetch.min.bytes`.
    pub fetch_bytes_min: i32,
    /// The size limit of one fetch response. A first batch that is larger is still returned.
    pub fetch_bytes_max: i32,
    /// The size limit per partition in one fetch response.
    pub partition_bytes_max: i32,
    /// The size limit of one batch after decompression.
    pub decompressed_bytes_max: usize,
    pub out_of_range: OffsetResetPolicy,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            isolation: Isolation::Uncommitted,
            fetch_wait: Duration::from_millis(500),
            fetch_bytes_min: 1,
            fetch_bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            decompressed_bytes_max: 128 << 20,
            out_of_range: OffsetResetPolicy::Fail,
        }
    }
}

/// A consumer's reaction to a position outside the log, like Kafka's `auto.offset.reset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetResetPolicy {
    /// Return `OFFSET_OUT_OF_RANGE` to the caller.
    Fail,
    /// Continue at the log start offset.
    Earliest,
    /// Continue at the end of the partition.
    Latest,
}

/// The position at which a consumer starts to read a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsumerStart {
    Offset(Offset),
    Earliest,
    Latest,
    /// The first record at or after a time; the end if all are older.
    Time(TimestampMs),
}

/// A partition for a consumer to read, with the position to start at.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    pub partition: TopicPartition,
    pub start: ConsumerStart,
}
