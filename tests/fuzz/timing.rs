//! The time of one call, for `cargo bench`.

use std::hint::black_box;
use std::time::{Duration, Instant};

const ROUNDS: usize = 21;
const ROUND_MIN: Duration = Duration::from_millis(50);

/// Prints the time per call of `code`: the median and the range of several rounds.
pub fn time<T>(name: &str, mut code: impl FnMut() -> T) {
    let mut round = |calls: u32| {
        let start = Instant::now();
        (0..calls).for_each(|_| drop(black_box(code())));
        start.elapsed()
    };
    let mut calls = 1;
    while round(calls) < ROUND_MIN {
        calls *= 2;
    }
    let mut times = [(); ROUNDS].map(|()| round(calls) / calls);
    times.sort();
    let least = times[0];
    let median = times[ROUNDS / 2];
    let most = times[ROUNDS - 1];
    println!("{name}: {median:.1?} ({least:.1?} to {most:.1?})");
}
