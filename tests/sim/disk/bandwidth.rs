//! A disk's bandwidth, which all who read and write share.

use std::time::Duration;

use corelog_base::Monotonic;

/// One queue, first come, first served. So a flush of a few bytes waits for the large write before it.
#[derive(Clone, Copy, Debug)]
pub struct Bandwidth {
    bytes_per_second: u64,
    /// When all that is in the queue has been transferred.
    free_at: Monotonic,
}

impl Bandwidth {
    /// # Panics
    /// If the rate is 0.
    pub fn new(bytes_per_second: u64) -> Self {
        assert!(bytes_per_second > 0);
        Self {
            bytes_per_second,
            free_at: Monotonic::default(),
        }
    }

    /// Queues a transfer, and gives the time until it is done.
    pub(crate) fn transfer(&mut self, now: Monotonic, bytes: u64) -> Duration {
        let own = Duration::from_nanos(bytes * 1_000_000_000 / self.bytes_per_second);
        self.free_at = self.free_at.max(now) + own;
        self.free_at.since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfers_wait_for_each_other_and_idle_time_is_not_saved() {
        let mut disk = Bandwidth::new(1_000_000);
        let mut ms = |at_ms: u64, bytes| {
            let took = disk.transfer(Monotonic(at_ms * 1_000_000), bytes);
            took.as_millis()
        };
        assert_eq!([ms(0, 10_000), ms(1, 10_000), ms(5, 0)], [10, 19, 15]);
        assert_eq!(ms(500, 3_000), 3);
    }
}
