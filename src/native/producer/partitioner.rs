//! Chooses the partition of a record.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use corelog_base::{PartitionIndex, crc32};
use corelog_record::{StickyPartitioner, key_partition};

use super::record::Record;

/// Chooses the partition of each record that names none; see
/// [`crate::ProducerBuilder::partitioner`].
///
/// All producers of a topic should use the same one. Otherwise the records of one key are in
/// several partitions, and have no order.
#[derive(Clone, Default)]
pub struct Partitioner(PartitionStrategy);

/// An application's function from topic name, record and partition count to a partition.
type PartitionFn = dyn Fn(&str, &Record, i32) -> PartitionIndex + Send + Sync;

/// The algorithm behind a [`Partitioner`].
#[derive(Clone, Default)]
enum PartitionStrategy {
    #[default]
    Java,
    Librdkafka,
    Custom(Arc<PartitionFn>),
}

// A custom function runs before the producer changes anything, so its panic leaves the producer
// intact.
impl UnwindSafe for Partitioner {}
impl RefUnwindSafe for Partitioner {}

/// A partitioner's decision, before the partition count is applied. Resolving it runs no
/// application code, so it may happen under a lock.
#[derive(Clone, Copy)]
pub(super) enum PartitionChoice<'a> {
    /// The partition that the record or a custom partitioner has named.
    Explicit(PartitionIndex),
    /// A key to hash as Kafka's Java client does.
    Murmur2(&'a [u8]),
    /// The key's CRC-32, to be taken modulo the partition count.
    Hash(u32),
    /// Any partition: the sticky partitioner chooses.
    Sticky,
}

impl Partitioner {
    /// Partitions by the key's murmur2 hash, which is the default of Kafka's Java client and of
    /// this one. Records without a key stay with one random partition for a while, so that batches
    /// fill.
    pub fn java() -> Self {
        Self(PartitionStrategy::Java)
    }

    /// Partitions by the key's CRC-32. This is `consistent_random`, the default of librdkafka and
    /// so of rust-rdkafka and kcat. Records without a key, or with an empty one, stay with one
    /// random partition for a while.
    pub fn librdkafka() -> Self {
        Self(PartitionStrategy::Librdkafka)
    }

    /// Partitions by your own function. `choose` gets the topic's name, the record, and the topic's
    /// number of partitions. It runs in the call that sends the record, under no lock. That call
    /// fails with `Invalid` if the topic has no such partition.
    ///
    /// ```
    /// use corelog_native::{PartitionIndex, Partitioner, key_partition};
    ///
    /// // The first four bytes of a key are its tenant.
    /// let by_tenant = Partitioner::custom(|_topic, record, count| match &record.key {
    ///     Some(key) => key_partition(&key[..key.len().min(4)], count),
    ///     None => PartitionIndex(0),
    /// });
    /// ```
    pub fn custom(
        choose: impl Fn(&str, &Record, i32) -> PartitionIndex + Send + Sync + 'static,
    ) -> Self {
        Self(PartitionStrategy::Custom(Arc::new(choose)))
    }

    /// Decides how a record's partition is determined, and runs the custom function if there is
    /// one.
    pub(super) fn choose<'a>(
        &self,
        topic: &str,
        record: &'a Record,
        partition_count: impl FnOnce() -> i32,
    ) -> PartitionChoice<'a> {
        match (record.partition, &self.0, record.key.as_deref()) {
            (Some(partition), ..) => PartitionChoice::Explicit(partition),
            (None, PartitionStrategy::Custom(choose), _) => {
                PartitionChoice::Explicit(choose(topic, record, partition_count()))
            }
            (None, _, None) | (None, PartitionStrategy::Librdkafka, Some([])) => {
                PartitionChoice::Sticky
            }
            (None, PartitionStrategy::Java, Some(key)) => PartitionChoice::Murmur2(key),
            (None, PartitionStrategy::Librdkafka, Some(key)) => PartitionChoice::Hash(crc32(key)),
        }
    }
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            PartitionStrategy::Java => "Partitioner::java()",
            PartitionStrategy::Librdkafka => "Partitioner::librdkafka()",
            PartitionStrategy::Custom(_) => "Partitioner::custom(..)",
        })
    }
}

impl PartitionChoice<'_> {
    /// Returns the partition for a record of `bytes`. `partition_count` must be positive. An
    /// explicit partition may be out of range.
    pub(super) fn resolve(
        self,
        partition_count: i32,
        sticky: &mut StickyPartitioner,
        bytes: usize,
    ) -> PartitionIndex {
        match self {
            Self::Explicit(partition) => partition,
            Self::Murmur2(key) => key_partition(key, partition_count),
            Self::Hash(hash) => {
                PartitionIndex((hash % partition_count.unsigned_abs()).cast_signed())
            }
            Self::Sticky => sticky.next_partition(bytes, partition_count),
        }
    }
}
