//! Judges a client's speed by its last large transfer, separately for each direction.

use std::cell::Cell;
use std::time::Duration;

use corelog_base::Monotonic;

/// The time within which a fast client completes a small transfer. It covers a few round trips
/// between regions, and a busy core.
pub(super) const FAST_TRANSFER_TIME: Duration = Duration::from_millis(100);
/// The further time that a fast client takes per byte: 100 MB/s.
const FAST_NANOS_PER_BYTE: u64 = 10;
/// A transfer is slow if it takes this many times as long as a fast one may.
const SLOW_TIME_FACTOR: u32 = 10;

/// How soon a client is expected to free the memory of its next frame or response.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum ClientSpeed {
    Slow,
    /// The client is new, or was neither fast nor slow.
    #[default]
    Unproven,
    Fast,
}

impl ClientSpeed {
    /// Returns the speed that a transfer of this size and duration shows.
    fn of_transfer(bytes: u64, elapsed: Duration) -> Self {
        let fast_time = FAST_TRANSFER_TIME + Duration::from_nanos(bytes * FAST_NANOS_PER_BYTE);
        if elapsed <= fast_time {
            Self::Fast
        } else if elapsed <= fast_time * SLOW_TIME_FACTOR {
            Self::Unproven
        } else {
            Self::Slow
        }
    }
}

/// The speed of one connection in one direction. Only transfers that hold pool memory count.
#[derive(Default)]
pub(super) struct SpeedGauge {
    /// The result of the finished transfers.
    speed: Cell<ClientSpeed>,
    /// The start and the size of the transfer that is under way.
    transfer: Cell<Option<(Monotonic, u64)>>,
}

impl SpeedGauge {
    /// Returns the client's speed. A transfer that is under way can only lower it. `now` is called
    /// only if there is one.
    pub(super) fn speed(&self, now: impl FnOnce() -> Monotonic) -> ClientSpeed {
        let Some((started_at, bytes)) = self.transfer.get() else {
            return self.speed.get();
        };
        ClientSpeed::of_transfer(bytes, now().since(started_at)).min(self.speed.get())
    }

    pub(super) fn start_transfer(&self, now: Monotonic, bytes: u64) {
        self.transfer.set(Some((now, bytes)));
    }

    /// Updates the speed from the transfer that has just ended, if one was started.
    ///
    /// A slow client needs two fast transfers to count as fast. One may only look fast, because it
    /// fits into the kernel's buffers.
    pub(super) fn finish_transfer(&self, now: impl FnOnce() -> Monotonic) {
        let Some((started_at, bytes)) = self.transfer.take() else {
            return;
        };

        let shown = ClientSpeed::of_transfer(bytes, now().since(started_at));
        if self.speed.get() == ClientSpeed::Slow {
            self.speed.set(shown.min(ClientSpeed::Unproven));
        } else {
            self.speed.set(shown);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientSpeed::{Fast, Slow, Unproven};
    use super::*;

    /// Asserts the speed after transfers of 1 MB that took these times.
    fn check(transfers_ms: &[u64], expected: ClientSpeed) {
        let gauge = SpeedGauge::default();
        for ms in transfers_ms {
            gauge.start_transfer(Monotonic(0), 1_000_000);
            gauge.finish_transfer(|| Monotonic(ms * 1_000_000));
        }
        assert_eq!(gauge.speed(|| Monotonic(0)), expected, "{transfers_ms:?}");
    }

    #[test]
    fn the_last_transfers_decide() {
        check(&[], Unproven);
        check(&[110], Fast);
        check(&[1, 111], Unproven);
        check(&[1, 1101], Slow);
        check(&[1101, 1], Unproven);
        check(&[1101, 1, 1], Fast);
    }

    #[test]
    fn a_stuck_transfer_counts_before_it_ends() {
        let gauge = SpeedGauge::default();
        gauge.start_transfer(Monotonic(0), 1_000_000);
        assert_eq!(gauge.speed(|| Monotonic(1)), Unproven);
        assert_eq!(gauge.speed(|| Monotonic(2_000_000_000)), Slow);
    }
}
