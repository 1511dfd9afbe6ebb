//! Measures the time per call of a function, for `cargo bench`.

use std::hint::black_box;
use std::time::{Duration, Instant};

/// The number of timed rounds from which the median is taken.
const ROUNDS: usize = 21;
/// The minimum duration of a timed round. The calls per round are doubled until it is reached.
const ROUND_DURATION_MIN: Duration = Duration::from_millis(50);

/// Prints the time per call of `code`: the median and the range of several rounds.
pub fn time<T>(name: &str, mut code: impl FnMut() -> T) {
    let mut round = |calls: u32| {
        let start = Instant::now();
        (0..calls).for_each(|_| drop(black_box(code())));
        start.elapsed()
    };

    // Double the calls per round until a round is long enough to measure.
    let mut calls = 1;
    while round(calls) < ROUND_DURATION_MIN {
        calls *= 2;
    }

    let mut times = [(); ROUNDS].map(|()| round(calls) / calls);
    times.sort();

    let fastest = times[0];
    let median = times[ROUNDS / 2];
    let slowest = times[ROUNDS - 1];
    println!("{name}: {median:.1?} ({fastest:.1?} to {slowest:.1?})");
}
