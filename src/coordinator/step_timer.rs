//! Measures the CPU time of a coordinator's steps, for tests.

use std::cell::Cell;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The CPU time that no step may exceed in a test. The aim is 5 ms in an optimised build. Tests are
/// not optimised, which makes a step up to 20 times slower, and the rest is a margin.
const STEP_TIME_MAX: Duration = Duration::from_millis(500);

/// The product's allocator. Many steps consist mostly of allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

thread_local! {
    static LONGEST_STEP: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Runs one step of a coordinator, and records its CPU time.
pub(crate) fn time_step(step: impl FnOnce()) {
    let start = thread_cpu_time();
    step();
    LONGEST_STEP.set(LONGEST_STEP.get().max(thread_cpu_time() - start));
}

/// The longest step of each phase of a test.
#[derive(Default)]
pub(crate) struct LongestSteps(Vec<(String, Duration)>);

impl LongestSteps {
    /// Runs a phase, and prints and keeps the CPU time of its longest step.
    pub(crate) fn measure(&mut self, name: &str, phase: impl FnOnce()) {
        LONGEST_STEP.take();
        phase();

        let longest = LONGEST_STEP.take();
        println!("| {name} | {:.1} ms |", longest.as_secs_f64() * 1e3);
        self.0.push((name.to_owned(), longest));
    }

    /// Asserts that each phase has run a step, and no long one.
    pub(crate) fn assert_short(self) {
        for (name, longest) in self.0 {
            assert!(!longest.is_zero(), "{name}: no step has run");
            assert!(longest < STEP_TIME_MAX, "{name}: {longest:?}");
        }
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap()
}
