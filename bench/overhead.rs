//! Measures the load generator's own cost, before each run.

use std::hint::black_box;
use std::time::Duration;

use corelog_base::{Monotonic, TimestampMs};
use serde::Serialize;

use crate::histogram::{record, times};
use crate::payload::Template;
use crate::{Error, Load, clock};

/// How often each operation is repeated to time it.
const ROUNDS: u32 = 10_000;
/// The time after which the repetitions of a slow operation end early.
const PREPARE_MAX/*>MEASURE_TIME_MAX*/: Duration = Duration::from_millis(50);

/// The time that the generator's own operations take. The measured latencies include it.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Overhead/*>GeneratorOverhead*/ {
    /// The time to read the clock, which happens three times per request.
    pub clock_ns: f64,
    /// The time to record a sample in a histogram, which happens three times per request.
    pub record_ns: f64,
    /// The time to stamp a batch with its send time, to checksum it and, if enabled, to compress
    /// it.
    pub prepare_ns: f64,
}

impl Overhead {
    /// Times each operation, with batches as `load` describes them.
    pub(crate) fn measure(load: &Load) -> Result<Self, Error> {
        let mut template = Template::new(load, 1, TimestampMs(0), 1)?;
        let mut histogram = times();
        let clock_ns = each(ROUNDS, |_| {
            black_box(clock::now());
        });
        // The factor spreads the samples over many buckets.
        let record_ns = each(ROUNDS, |n| record(&mut histogram, Duration::from_nanos(n * 997)));
        let prepare = |n| {
            black_box(template.stamp(Monotonic(n)));
        };
        Ok(Self {
            clock_ns,
            record_ns,
            prepare_ns: each(ROUNDS, prepare),
        })
    }
}

/// Returns the mean time of up to `rounds` calls of `work`, which receives the number of the round.
fn each/*>time_per_call_ns*/(rounds: u32, mut work: impl FnMut(u64)) -> f64 {
    // The first call is a warm-up, and is not timed.
    work(0);
    let start = clock::now();
    for round in 1..=rounds {
        work(u64::from(round));
        let elapsed = clock::now().since(start);
        if round % 16 == 0 && elapsed > PREPARE_MAX {
            return nanos(elapsed, round);
        }
    }
    nanos(clock::now().since(start), rounds)
}

/// Returns `total / count` in nanoseconds, rounded to one decimal place.
fn nanos/*>mean_ns*/(total: Duration, count: u32) -> f64 {
    (total.as_secs_f64() * 1e10 / f64::from(count)).round() / 10.0
}
