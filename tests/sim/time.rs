//! The monotonic clocks of hosts, and the futures for sleeping and yielding in simulated time.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use corelog_base::Monotonic;

use crate::executor::Sim;
use crate::runtime::SimRuntime;
use crate::world::{EventKey, ScheduledEvent};

/// The upper bound on the random delay with which a timer fires.
const TIMER_JITTER_NS_MAX: u64 = 20_000;

/// The monotonic clock of one host.
#[derive(Clone, Copy)]
pub(crate) struct HostClock {
    /// The simulated time at which the clock showed `uptime`.
    pub(crate) set_at: Monotonic,
    pub(crate) uptime: Duration,
    /// How far the clock advances in 1000 units of simulated time.
    pub(crate) rate_per_mille: u64,
}

impl HostClock {
    /// Returns what the clock shows at the simulated time `now`.
    pub(crate) fn read(self, now: Monotonic) -> Monotonic {
        Monotonic((now.0 - self.set_at.0) * self.rate_per_mille / 1000) + self.uptime
    }

    /// Returns the simulated time in which the clock advances by at least `duration`.
    pub(crate) fn time_for(self, duration: Duration) -> Duration {
        let nanos = (duration.as_nanos() * 1000).div_ceil(self.rate_per_mille.into());
        u64::try_from(nanos).map_or(duration, Duration::from_nanos)
    }
}

/// A future that completes at a simulated deadline. Dropping it cancels its timer.
pub(crate) struct Sleep {
    sim: Sim,
    /// The index of the core that has created the timer.
    core_index: usize,
    deadline: Monotonic,
    /// The scheduled wake-up, if any.
    event: Option<EventKey>,
}

impl Sleep {
    pub(crate) fn new(sim: &Sim, core_index: usize, duration: Duration) -> Self {
        Self { sim: sim.clone(), core_index, deadline: sim.now() + duration, event: None }
    }

    /// Removes the scheduled wake-up, if any.
    fn cancel(&mut self) {
        if let Some(key) = self.event.take() {
            drop(self.sim.0.with(|world| world.cancel(key)));
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // Each poll replaces the timer, so that the latest waker is used.
        self.cancel();

        let deadline = self.deadline;
        let waker = cx.waker().clone();
        let event = self.sim.0.with(|world| {
            if world.now >= deadline {
                // A real timer expires only after its core has read the clock.
                world.read_clock(self.core_index);
                return None;
            }

            // A timer may fire late, but never early.
            let jitter = Duration::from_nanos(world.random.below(TIMER_JITTER_NS_MAX));
            Some(world.schedule_at(deadline + jitter, ScheduledEvent::Wake(waker)))
        });
        self.event = event;

        match event {
            Some(_) => Poll::Pending,
            None => Poll::Ready(()),
        }
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// A future that lets all other ready tasks of its core run before it completes.
pub(crate) struct Yield {
    rt: SimRuntime,
    yielded: bool,
}

impl Yield {
    pub(crate) fn new(rt: SimRuntime) -> Self {
        Self { rt, yielded: false }
    }
}

impl Future for Yield {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.yielded {
            return Poll::Ready(());
        }

        self.yielded = true;
        let waker = cx.waker().clone();
        let core = self.rt.core_index;
        self.rt.sim.0.with(|world| world.cores[core].yields.push(waker));
        Poll::Pending
    }
}
