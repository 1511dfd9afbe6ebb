//! The benchmark's clock, CLOCK_MONOTONIC. All processes of a host share it, so a consumer in
//! another process can also compute a latency from the send time in a record.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroU64;
use std::time::Duration;

use corelog_base::{Monotonic, entropy};
use rustix::process::setpriority_process;
use rustix::thread::{clock_nanosleep_absolute, set_current_timer_slack};
use rustix::time::{ClockId, Timespec, clock_gettime};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

pub(crate) fn now() -> Monotonic {
    from_timespec(clock_gettime(ClockId::Monotonic))
}

/// Identifies a monotonic clock. Each boot of a host has another, and so has a time namespace.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClockIdentity(u64);

impl ClockIdentity {
    /// The number of low bits in a run's id that are random. The others identify its clock.
    const RANDOM_BITS: u32 = 32;

    /// Returns the identity of the clock that [`now`] reads.
    pub(crate) fn own() -> Self {
        let sources = ["/proc/sys/kernel/random/boot_id", "/proc/self/timens_offsets"];
        let mut hasher = DefaultHasher::new();
        sources.map(|path| fs::read(path).ok()).hash(&mut hasher);
        Self(hasher.finish() >> Self::RANDOM_BITS)
    }

    /// Returns the identity of the clock that stamped the records of a run.
    pub(crate) fn of_run(run_id: u64) -> Self {
        Self(run_id >> Self::RANDOM_BITS)
    }

    /// Returns a new id for a run whose records this clock stamps.
    pub(crate) fn new_run_id(self) -> u64 {
        (self.0 << Self::RANDOM_BITS) | (entropy() >> Self::RANDOM_BITS)
    }
}

/// Returns the wall clock's time, in milliseconds since the Unix epoch.
pub(crate) fn unix_ms() -> u64 {
    from_timespec(clock_gettime(ClockId::Realtime)).0 / 1_000_000
}

/// Returns the CPU time that all threads of this process have used since it started.
pub(crate) fn cpu_time() -> Duration {
    Duration::from_nanos(from_timespec(clock_gettime(ClockId::ProcessCPUTime)).0)
}

fn from_timespec(time: Timespec) -> Monotonic {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Monotonic(seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(nanos))
}

/// Blocks the calling thread until `deadline`.
pub(crate) fn sleep_until(deadline: Monotonic) {
    let deadline = to_timespec(Duration::from_nanos(deadline.0));
    // A signal interrupts the sleep. The deadline is absolute, so the call can simply be repeated.
    while clock_nanosleep_absolute(rustix::thread::ClockId::Monotonic, &deadline).is_err() {}
}

/// Makes the calling thread's timers precise. By default, the kernel may fire them 50 µs late.
pub(crate) fn minimize_timer_slack() {
    // If this fails, the slack stays as it is, and shows in the send lag.
    let _ = set_current_timer_slack(NonZeroU64::new(1));
}

/// Raises the calling thread's scheduling priority, because a generator that waits for a CPU sends
/// late. Returns the new niceness, or 0 if the change is not permitted.
pub(crate) fn raise_priority() -> i32 {
    const NICENESS: i32 = -15;
    match setpriority_process(None, NICENESS) {
        Ok(()) => NICENESS,
        Err(_) => 0,
    }
}

pub(crate) fn to_timespec(duration: Duration) -> Timespec {
    Timespec {
        tv_sec: i64::try_from(duration.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: i64::from(duration.subsec_nanos()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_after_its_moment() {
        minimize_timer_slack();
        let deadline = now() + Duration::from_millis(2);
        sleep_until(deadline);
        assert!(now() >= deadline);
        sleep_until(Monotonic(1));
    }
}
