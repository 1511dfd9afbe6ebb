//! Tests of the conditions that make a run invalid.

use std::time::Duration;

use corelog_base::Monotonic;
use corelog_record::Codec;

use super::outcome::{RunFacts, RunOutcome};
use crate::load::overhead::GeneratorOverhead;
use crate::measure::stats::{MeasurementWindow, RecordFilter, RequestStart};
use crate::measure::totals::RunTotals;
use crate::{Acks, Arrivals, BenchTarget, Driver, LoadSettings, ProduceRate, RunMode, RunSettings};

const WINDOW: MeasurementWindow =
    MeasurementWindow { begin: Monotonic(1_000_000_000), end: Monotonic(2_000_000_000) };

pub(crate) fn settings(rate: ProduceRate) -> RunSettings {
    RunSettings {
        target: BenchTarget {
            driver: Driver::Kafka,
            bootstrap: Vec::new(),
            topic: String::new(),
            partitions: 1,
            replicas: None,
            request_timeout: Duration::from_secs(30),
            security: corelog_connect::Security::plaintext(),
        },
        load: LoadSettings {
            rate,
            arrivals: Arrivals::Uniform,
            acks: Acks::All,
            size: 100,
            key_bytes: 0,
            batch: 2,
            compression: Codec::None,
            connections: 1,
            in_flight: 1,
            consumers: 1,
        },
        mode: RunMode::Produce,
        duration: Duration::from_secs(1),
        warmup: Duration::ZERO,
        pin: Vec::new(),
        generators: Vec::new(),
        during: None,
        out: std::path::PathBuf::new(),
    }
}

/// Returns the facts of a run without failures or interruption.
pub(crate) fn facts() -> RunFacts {
    RunFacts {
        command: Vec::new(),
        started_ms: 0,
        durability: Vec::new(),
        overhead: GeneratorOverhead { clock_ns: 0.0, record_ns: 0.0, prepare_ns: 0.0 },
        cpu_time: Duration::ZERO,
        workers: 1,
        generators: Vec::new(),
        measured: Duration::from_secs(1),
        interrupted: false,
        executions: Vec::new(),
        failures: Vec::new(),
    }
}

/// Asserts the reasons of a run with 1,000 requests in one second, of which `late` start 2 ms late
/// and `lost` get no response.
fn check(rate: ProduceRate, late: u64, lost: u64, expected: &[&str]) {
    let mut totals = RunTotals::new(WINDOW, RecordFilter::Run(0));
    for n in 0..1000 {
        let intended = WINDOW.begin + Duration::from_millis(n);
        let lag = Duration::from_micros(if n < late { 2000 } else { 999 });
        let sent = RequestStart { intended, started: intended + lag };
        totals.published.record_started(sent);
        if n < lost {
            totals.published.record_unanswered(sent, WINDOW.end);
        } else {
            totals.published.record_acknowledged(sent, intended);
        }
    }

    let outcome = RunOutcome::new(&settings(rate), &totals, facts());
    assert_eq!(outcome.reasons, expected);
    assert_eq!(outcome.valid, expected.is_empty());
    assert_eq!(outcome.held, lost == 0);
    assert_eq!(outcome.rate_per_s, (1000 - lost) as f64 * 2.0);
    assert_eq!(outcome.publish_latency_us.map(|p| p.samples), Some(1000));
}

#[test]
fn a_generator_that_is_late_spoils_the_run() {
    let rate = ProduceRate::PerSecond(2000.0);
    check(rate, 0, 0, &[]);
    check(rate, 10, 0, &[]);
    check(rate, 11, 0, &["1.1 % of the requests started over 1 ms late"]);

    // The closed loop has no schedule to be late for.
    check(ProduceRate::Max, 500, 0, &[]);
}

#[test]
fn a_rate_that_is_not_reached_spoils_the_run() {
    let rate = ProduceRate::PerSecond(2000.0);
    check(rate, 0, 5, &["5 requests got no answer"]);
    check(rate, 0, 11, &["98.9 % of the rate was reached", "11 requests got no answer"]);
}
