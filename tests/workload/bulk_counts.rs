//! Shows that workloads take the way around the journal, with its rare turns.

use std::iter::Sum;

use corelog_log::CoreStats;

/// What logs have done around their journals. See [`CoreStats`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BulkCounts {
    pub bytes: u64,
    pub catch_ups: u64,
    pub truncations: u64,
}

impl BulkCounts {
    pub(crate) fn of(stats: &CoreStats) -> Self {
        Self {
            bytes: stats.bulk_bytes_written,
            catch_ups: stats.bulk_catch_ups,
            truncations: stats.bulk_truncations,
        }
    }
}

impl Sum for BulkCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |all, more| Self {
            bytes: all.bytes + more.bytes,
            catch_ups: all.catch_ups + more.catch_ups,
            truncations: all.truncations + more.truncations,
        })
    }
}
