//! Counters that show that a workload covers the bulk write path, including its rare cases.

use std::iter::Sum;

use corelog_log::CoreStats;

/// Counters of bulk writes, which go straight to a segment and bypass the journal. See
/// [`CoreStats`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BulkCounts {
    /// The bytes that were written in bulk.
    pub bytes: u64,
    /// The number of bulk writes that also settled earlier entries of the journal.
    pub catch_ups: u64,
    /// The number of truncations that removed entries which were written in bulk.
    pub truncations: u64,
}

impl BulkCounts {
    pub(crate) fn from_stats(stats: &CoreStats) -> Self {
        Self {
            bytes: stats.bulk_bytes_written,
            catch_ups: stats.bulk_catch_ups,
            truncations: stats.bulk_truncations,
        }
    }
}

impl Sum for BulkCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |total, next| Self {
            bytes: total.bytes + next.bytes,
            catch_ups: total.catch_ups + next.catch_ups,
            truncations: total.truncations + next.truncations,
        })
    }
}
