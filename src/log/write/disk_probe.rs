//! Whether the disk takes anything at present.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::Runtime;

use crate::Log;
use crate::journal::Journal;

/// A write that takes longer is no slow one: the disk hangs.
const HANGS_AFTER: Duration = Duration::from_secs(1);
/// A disk that nobody has written to for so long is asked whether it still takes something.
const ASKED_EVERY: Duration = Duration::from_secs(5);

impl<F: Clone> Journal<F> {
    fn hangs(&self, now: Monotonic) -> bool {
        self.in_flight && now.since(self.busy_at) > HANGS_AFTER
    }

    fn is_unasked(&self, now: Monotonic) -> bool {
        !self.in_flight && !self.has_work() && now.since(self.busy_at) > ASKED_EVERY
    }
}

impl<R: Runtime> Log<R> {
    /// Whether the disk takes nothing at present: it is full, or it hangs. Called again and again, it finds out
    /// even if nobody writes: an empty frame goes to the journal now and then.
    pub fn is_stuck(&self) -> bool {
        let now = self.rt.now();
        let (is_stuck, asks) = self.with(|c| {
            let asks = c.journal.is_unasked(now) && !c.disk.closing;
            // Nobody waits for the answer.
            let asks = asks && c.barrier().is_some();
            (c.disk.full || c.journal.hangs(now), asks)
        });
        if asks {
            self.wake.write.notify();
        }
        is_stuck
    }
}
