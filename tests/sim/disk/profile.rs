//! The speeds of typical disks.

use std::time::Duration;

use super::bandwidth::Bandwidth;
use super::device::Disk;

/// The speed of a disk without latency outliers. A request waits for the transfers ahead of it, and
/// then for a fixed latency.
#[derive(Clone, Copy, Debug)]
pub struct DiskProfile {
    /// The fixed latency of a flush. Any other request takes half as long.
    pub flush: Duration,
    pub bytes_per_second: u64,
}

impl DiskProfile {
    pub const NVME: Self = Self {
        flush: Duration::from_micros(20),
        bytes_per_second: 3_000_000_000,
    };
    pub const NETWORK_VOLUME: Self = Self {
        flush: Duration::from_millis(1),
        bytes_per_second: 250_000_000,
    };
    pub const HARD_DISK: Self = Self {
        flush: Duration::from_millis(10),
        bytes_per_second: 150_000_000,
    };

    /// Returns how long the disk takes to transfer `bytes`.
    pub fn transfer_time(self, bytes: u64) -> Duration {
        Duration::from_nanos(bytes * 1_000_000_000 / self.bytes_per_second)
    }
}

impl Disk {
    /// Applies the bandwidth and latency of `profile` to all later operations.
    pub fn set_profile(&mut self, profile: DiskProfile) {
        self.bandwidth = Some(Bandwidth::new(profile.bytes_per_second));
        self.flush_time = Some(profile.flush);
    }
}
