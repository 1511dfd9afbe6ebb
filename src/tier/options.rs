//! One node's limits and intervals for tiered storage.

use std::time::Duration;

/// One node's settings for tiered storage. Tests reduce the sizes and the intervals.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TierOptions {
    /// Whether the node neither writes to the bucket nor drops local records early.
    pub is_read_only: bool,
    /// The memory of one core: half for uploads, and half for the cache of downloads.
    pub memory_bytes: u64,
    /// The size at which a data object is cut. A download reads at most a quarter of it.
    pub object_bytes_max: u64,
    /// The longest time that records wait for their upload. The other intervals follow from it.
    pub upload_delay_max: Duration,
}

impl TierOptions {
    /// Returns the shortest time between two entries that record a partition's uploads: 30 s by
    /// default.
    pub fn commit_interval(&self) -> Duration {
        self.upload_delay_max / 120
    }

    /// Returns the time between two owner tokens, and between two checks of the ownership: 10
    /// minutes by default.
    pub fn owner_interval(&self) -> Duration {
        self.upload_delay_max / 6
    }

    /// Returns how long the ownership must be undisputed before a node deletes objects.
    pub fn owner_probation(&self) -> Duration {
        self.owner_interval() * 3
    }

    /// Returns the time between two searches for leftover or missing objects: a day by default.
    pub fn audit_interval(&self) -> Duration {
        self.upload_delay_max * 24
    }
}

impl Default for TierOptions {
    fn default() -> Self {
        Self {
            is_read_only: false,
            memory_bytes: 256 << 20,
            object_bytes_max: 32 << 20,
            upload_delay_max: Duration::from_secs(3600),
        }
    }
}
