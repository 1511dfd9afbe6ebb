//! The speeds of typical disks.

use std::time::Duration;

use super::bandwidth::Bandwidth;
use super::device::Disk;

/// A disk without outliers. A request waits for the bytes ahead of it, and then for a fixed time.
#[derive(Clone, Copy, Debug)]
pub struct DiskProfile {
    /// The fixed time of a flush. Any other request takes half as long.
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

    /// How long the disk takes to transfer so many bytes.
    pub fn transfer_time(self, bytes: u64) -> Duration {
        Duration::from_nanos(bytes * 1_000_000_000 / self.bytes_per_second)
    }
}

impl Disk {
    /// Gives the disk this speed from now on.
    pub fn set_profile(&mut self, profile: DiskProfile) {
        self.bandwidth = Some(Bandwidth::new(profile.bytes_per_second));
        self.flush_time = Some(profile.flush);
    }
}
