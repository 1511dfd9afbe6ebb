//! The timers of a core: an ordered map from deadline to waker. The kernel sees only the earliest
//! deadline, as the timeout of a park. So cancelling a timer needs no system call.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::task::{Context, Waker};
use std::time::Duration;

use corelog_base::Monotonic;

/// The pending timers of one core.
#[derive(Default)]
pub(super) struct Timers {
    /// The waker of each timer, by deadline and id. Bounded by the sleeping tasks of the core.
    waiting: RefCell<BTreeMap<(Monotonic, u64), Waker>>,
    next_id: Cell<u64>,
}

impl Timers {
    /// Returns a new id, which distinguishes timers with the same deadline.
    pub(super) fn allocate_id(&self) -> u64 {
        let timer_id = self.next_id.get();
        self.next_id.set(timer_id + 1);
        timer_id
    }

    /// Registers the task's waker for a timer, and replaces that timer's previous waker.
    pub(super) fn register(&self, deadline: Monotonic, timer_id: u64, cx: &mut Context<'_>) {
        let old_waker = self.waiting.borrow_mut().insert((deadline, timer_id), cx.waker().clone());
        // Drop the waker outside the borrow, because its destructor may re-enter the timers.
        drop(old_waker);
    }

    /// Removes a timer, unless it has fired already.
    pub(super) fn cancel(&self, deadline: Monotonic, timer_id: u64) {
        let old_waker = self.waiting.borrow_mut().remove(&(deadline, timer_id));
        drop(old_waker);
    }

    /// Returns the time until the earliest deadline, or `None` if there is no timer.
    pub(super) fn until_next(&self, now: impl FnOnce() -> Monotonic) -> Option<Duration> {
        let waiting = self.waiting.borrow();
        let ((deadline, _), _) = waiting.first_key_value()?;
        Some(deadline.since(now()))
    }

    /// Wakes the tasks whose timers have expired, in order of deadline.
    pub(super) fn fire_due(&self, now: Monotonic) {
        while let Some(waker) = self.take_due(now) {
            waker.wake();
        }
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty()
    }

    /// Removes the earliest timer and returns its waker, if it has expired.
    fn take_due(&self, now: Monotonic) -> Option<Waker> {
        let mut waiting = self.waiting.borrow_mut();
        let entry = waiting.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_due_fires_and_dropped_timers_leave_nothing() {
        let timers = Timers::default();
        let mut cx = Context::from_waker(Waker::noop());
        for n in 0..1000 {
            timers.register(Monotonic(n), n, &mut cx);
        }
        for n in (0..1000).filter(|n| n % 10 != 0) {
            timers.cancel(Monotonic(n), n);
        }

        timers.fire_due(Monotonic(500));
        assert_eq!(timers.waiting.borrow().len(), 49);
        let next = timers.until_next(|| Monotonic(500));
        assert_eq!(next, Some(Duration::from_nanos(10)));

        timers.fire_due(Monotonic(990));
        assert_eq!(timers.until_next(|| Monotonic(0)), None);
    }
}
