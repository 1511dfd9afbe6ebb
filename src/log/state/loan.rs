//! How long compaction waits for another replica that copies a log's segments.

use std::time::Duration;

use corelog_base::Monotonic;

/// A copy counts as under way for this long after its last question.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The same once no replica is rebuilt. Whoever asks then repairs a few blocks.
const REPAIR_SILENCE_MAX: Duration = Duration::from_secs(2);
/// A small log doubles sooner than a few questions are answered.
const WAIT_MIN: Duration = Duration::from_secs(10);

/// Each segment that compaction replaces restarts a copy, so a pass that is due waits for it. But a slow replica must not
/// fill this disk, so the pass waits only until the log has doubled. A replica that receives faster than producers write
/// has its copy by then, and a slower one would never catch up anyway.
#[derive(Default)]
pub(crate) struct Loan {
    asked: Monotonic,
    until: Monotonic,
    /// Since when a pass waits, and the bytes of the log at that time.
    waiting: Option<(Monotonic, u64)>,
}

impl Loan {
    pub(crate) fn renew(&mut self, now: Monotonic) {
        (self.asked, self.until) = (now, now + SILENCE_MAX);
    }

    pub(crate) fn shorten(&mut self) {
        self.until = self.until.min(self.asked + REPAIR_SILENCE_MAX);
    }

    /// Whether a pass that is due has to wait. Once it need not, no renewal makes it wait again.
    pub(crate) fn holds_back_pass(&mut self, now: Monotonic, log_bytes: u64) -> bool {
        if now >= self.until {
            return false;
        }
        let (since, bytes) = *self.waiting.get_or_insert((now, log_bytes));
        now.since(since) < WAIT_MIN || log_bytes / 2 < bytes
    }

    pub(crate) fn note_pass(&mut self) {
        self.waiting = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Monotonic {
        Monotonic::default() + Duration::from_secs(second)
    }

    /// Each step: the second, the bytes of the log, and whether the pass waits. The copy asks at each step.
    fn check(loan: &mut Loan, steps: &[(u64, u64, bool)]) {
        for (second, bytes, waits) in steps.iter().copied() {
            loan.renew(at(second));
            let found = loan.holds_back_pass(at(second), bytes);
            assert_eq!(found, waits, "at {second} s");
        }
    }

    #[test]
    fn a_copy_that_never_ends_holds_each_pass_until_the_log_has_doubled() {
        let mut loan = Loan::default();
        check(&mut loan, &[(1, 100, true), (900, 199, true)]);
        check(&mut loan, &[(901, 200, false), (902, 201, false)]);
        loan.note_pass();
        check(&mut loan, &[(903, 10, true), (912, 90, true)]);
        check(&mut loan, &[(913, 99, false)]);
    }

    #[test]
    fn a_copy_that_is_over_holds_nothing() {
        let mut loan = Loan::default();
        check(&mut loan, &[(1, 100, true)]);
        loan.shorten();
        assert!(loan.holds_back_pass(at(2), 100));
        assert!(!loan.holds_back_pass(at(3), 100));
    }

    #[test]
    fn a_copy_that_is_silent_holds_nothing() {
        let mut loan = Loan::default();
        assert!(!loan.holds_back_pass(at(0), 100));
        check(&mut loan, &[(1, 100, true)]);
        assert!(!loan.holds_back_pass(at(31), 100));
    }
}
