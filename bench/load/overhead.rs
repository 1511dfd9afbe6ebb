//! Measures the load generator's own cost, before each run.

use std::hint::black_box;
use std::time::Duration;

use corelog_base::{Monotonic, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::measure::histogram::{new_histogram, record};
use crate::payload::BatchTemplate;
use crate::{Error, LoadSettings, clock};

/// How often each operation is repeated to time it.
const ROUNDS: u32 = 10_000;
/// The time after which the repetitions of a slow operation end early.
const MEASURE_TIME_MAX: Duration = Duration::from_millis(50);

/// The time that the generator's own operations take. The measured latencies include it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct GeneratorOverhead {
    /// The time to read the clock, which happens three times per request.
    pub clock_ns: f64,
    /// The time to record a sample in a histogram, which happens three times per request.
    pub record_ns: f64,
    /// The time to stamp a batch with its send time, to checksum it and, if enabled, to compress
    /// it.
    pub prepare_ns: f64,
}

impl GeneratorOverhead {
    /// Times each operation, with batches as `load` describes them.
    pub(crate) fn measure(load: &LoadSettings) -> Result<Self, Error> {
        let mut template = BatchTemplate::new(load, 1, TimestampMs(0), 1)?;
        let mut histogram = new_histogram();

        let clock_ns = time_per_call_ns(ROUNDS, |_| {
            black_box(clock::now());
        });
        // The factor spreads the samples over many buckets.
        let record_ns =
            time_per_call_ns(ROUNDS, |n| record(&mut histogram, Duration::from_nanos(n * 997)));
        let prepare = |n| {
            black_box(template.stamp(Monotonic(n)));
        };

        Ok(Self { clock_ns, record_ns, prepare_ns: time_per_call_ns(ROUNDS, prepare) })
    }
}

/// Returns the mean time of up to `rounds` calls of `work`, which receives the number of the round.
fn time_per_call_ns(rounds: u32, mut work: impl FnMut(u64)) -> f64 {
    // The first call is a warm-up, and is not timed.
    work(0);

    let start = clock::now();
    for round in 1..=rounds {
        work(u64::from(round));
        let elapsed = clock::now().since(start);
        if round % 16 == 0 && elapsed > MEASURE_TIME_MAX {
            return mean_ns(elapsed, round);
        }
    }

    mean_ns(clock::now().since(start), rounds)
}

/// Returns `total / count` in nanoseconds, rounded to one decimal place.
fn mean_ns(total: Duration, count: u32) -> f64 {
    (total.as_secs_f64() * 1e10 / f64::from(count)).round() / 10.0
}
