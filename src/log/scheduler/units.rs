//! Conversions between bytes, times and rates.

use std::time::Duration;

/// Returns the rate at which `bytes` are transferred in `time`.
pub(super) fn bytes_per_second(bytes: u64, time: Duration) -> u64 {
    (bytes as f64 * 1e9 / time.as_nanos().max(1) as f64) as u64
}

/// Returns how many bytes are transferred in `time` at the given rate.
pub(super) fn bytes_in(time: Duration, bytes_per_second: u64) -> u64 {
    (time.as_secs_f64() * bytes_per_second as f64) as u64
}

/// Returns how long it takes to transfer `bytes` at the given rate.
pub(super) fn transfer_time(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_nanos((bytes as f64 * 1e9 / bytes_per_second.max(1) as f64) as u64)
}
