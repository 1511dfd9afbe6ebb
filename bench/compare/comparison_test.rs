//! Tests of comparisons, on stored runs with known latencies.

use std::path::Path;
use std::time::Duration;

use corelog_base::Monotonic;
use serde_json::Value;

use crate::measure::stats::{
    MeasurementWindow, ProducerStats, RecordFilter, RequestStart, SharedStats,
};
use crate::measure::totals::RunTotals;
use crate::output::files;
use crate::output::outcome::RunOutcome;
use crate::output::outcome_test::{facts, settings};
use crate::{Comparison, ProduceRate, compare};

const SECOND: u64 = 1_000_000_000;
const SECONDS: u64 = 8;
const REQUESTS_PER_S: u64 = 2500;

/// Writes a run to `dir` whose latencies are uniform from 0 to `micros`, and differ slightly from
/// second to second.
fn write_run(dir: &Path, started_ms: u64, micros: u64, interrupted: bool) {
    let window =
        MeasurementWindow { begin: Monotonic(SECOND), end: Monotonic((SECONDS + 1) * SECOND) };
    let counts = [SharedStats::new(ProducerStats::new(window))];
    let mut totals = RunTotals::new(window, RecordFilter::Run(0));

    for n in 0..SECONDS * REQUESTS_PER_S {
        let intended = window.begin + Duration::from_nanos(n * SECOND / REQUESTS_PER_S);
        let sent = RequestStart { intended, started: intended };

        // Multiplying by a prime shuffles the latencies within a second.
        let rank = n * 7919 % REQUESTS_PER_S;
        let second = n / REQUESTS_PER_S;
        let latency =
            Duration::from_nanos((micros * 1000 + second * 100) * rank / REQUESTS_PER_S + 1000);

        let mut published = counts[0].lock();
        published.record_started(sent);
        published.record_acknowledged(sent, intended + latency);
        drop(published);

        if (n + 1) % REQUESTS_PER_S == 0 {
            totals.collect(intended, &counts, &[]);
        }
    }

    let mut settings = settings(ProduceRate::PerSecond(2.0 * REQUESTS_PER_S as f64));
    // 777 selects a run whose settings differ from those of the others.
    settings.load.size = if micros == 777 { 50 } else { 100 };
    let mut facts = facts();
    facts.started_ms = started_ms;
    facts.measured = Duration::from_secs(SECONDS);
    facts.interrupted = interrupted;

    let outcome = RunOutcome::new(&settings, &totals, facts);
    files::create_dir(dir).unwrap();
    files::write_run(dir, &outcome, &totals, &Value::Null).unwrap();
}

/// Asserts that the ratio of the publish p99 is `expected`, and that its confidence interval
/// includes that value. The tolerance allows for histograms with three significant digits.
fn assert_p99_ratio(comparison: &Comparison, expected: f64) {
    let line = comparison.lines.iter().find(|line| line.name == "publish p99").unwrap();
    assert!((line.ratio.value - expected).abs() < 0.005, "{line:?}");
    let interval = line.ratio.low - 0.005..=line.ratio.high + 0.005;
    assert!(interval.contains(&expected), "{line:?}");
}

#[test]
fn one_run_of_each_is_compared_by_its_seconds() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b, same] = ["a", "b", "same"].map(|name| dir.path().join(name));
    write_run(&a, 1, 1000, false);
    write_run(&b, 2, 1300, false);
    write_run(&same, 3, 1000, false);

    let worse = compare(&a, &b, Some(dir.path())).unwrap();
    assert!(worse.valid);
    assert!(worse.verdict.starts_with("publish p99: B is worse: +"), "{}", worse.verdict);
    assert_p99_ratio(&worse, 1.3);

    let p50 = &worse.lines[0];
    assert_eq!(p50.name, "publish p50");
    assert!((p50.a.value - 501.0).abs() < 5.0 && (p50.b.value - 651.0).abs() < 5.0, "{p50:?}");
    assert!(p50.ratio.low > 1.28 && p50.ratio.high < 1.32, "{p50:?}");
    // 20,000 samples are too few for the 99.99th percentile.
    assert!(worse.lines.iter().all(|line| line.name != "publish p99_99"));

    let equal = compare(&a, &same, None).unwrap();
    assert!(equal.verdict.contains("no difference shown"), "{}", equal.verdict);

    let page = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
    assert!(page.contains("publish B") && !page.contains("<script"));
    let json = std::fs::read_to_string(dir.path().join("compare.json")).unwrap();
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["lines"][0]["what"], "publish p50");
}

#[test]
fn five_runs_that_took_turns_are_compared_by_run() {
    let dir = tempfile::tempdir().unwrap();
    let a = dir.path().join("a");
    let b = dir.path().join("b");
    for n in 0..5 {
        write_run(&a.join(n.to_string()), 2 * n, 1000 + n, false);
        write_run(&b.join(n.to_string()), 2 * n + 1, 900 + n, false);
    }

    let comparison = compare(&a, &b, None).unwrap();
    assert_eq!((comparison.runs_a, comparison.runs_b), (5, 5));
    assert!(comparison.method.contains("over runs"));
    assert_eq!(comparison.warnings, [""; 0]);
    assert!(
        comparison.verdict.starts_with("publish p99: B is better: -"),
        "{}",
        comparison.verdict
    );
    assert_p99_ratio(&comparison, 0.9);

    let rate = &comparison.lines[0];
    assert_eq!(rate.name, "rate");
    // The last batch of each run is acknowledged after the window.
    assert!((rate.a.value - 5000.0).abs() < 1.0, "{rate:?}");

    // A now runs twice in a row, which causes a warning.
    write_run(&a.join("4"), 1, 1004, false);
    let comparison = compare(&a, &b, None).unwrap();
    assert!(comparison.warnings[0].contains("take turns"), "{:?}", comparison.warnings);
}

#[test]
fn a_comparison_that_is_not_possible_reports_the_reason() {
    let dir = tempfile::tempdir().unwrap();
    let [a, stopped, other] = ["a", "stopped", "other"].map(|name| dir.path().join(name));
    write_run(&a, 1, 1000, false);
    write_run(&stopped, 2, 1000, true);
    write_run(&other, 3, 777, false);

    let comparison = compare(&a, &stopped, None).unwrap();
    assert!(!comparison.valid);
    assert!(comparison.verdict.starts_with("no verdict: a run of B is not valid: interrupted"));

    let comparison = compare(&a, &other, None).unwrap();
    assert_eq!(comparison.warnings[0], "load/size differs: A 100, B 50");

    let nothing = compare(&a, dir.path().join("none").as_path(), None);
    assert!(nothing.is_err());

    std::fs::write(other.join("result.json"), "{\"format\": 99}").unwrap();
    let newer = compare(&a, &other, None).unwrap_err();
    assert!(newer.to_string().contains("newer version"), "{newer}");
}
