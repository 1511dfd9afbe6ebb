//! Tests of the suite's plan and of its reports, without a broker.

use std::time::Duration;

use serde_json::{Value, json};

use super::comparison::warnings;
use super::page::{chart_caption, latency_charts};
use super::plan::default_partitions;
use super::result::names_this_machine;
use super::runner::{deleted_within, is_saturated};
use crate::payload::BatchTemplate;
use crate::{ClusterDescription, SuitePlan, SuiteResult, SuiteRun, SuiteSettings};

/// Returns the plan of a suite with the default times.
fn plan(disk_bytes: u64) -> SuitePlan {
    let settings = SuiteSettings {
        bootstrap: Vec::new(),
        security: corelog_connect::Security::plaintext(),
        name: None,
        replicas: Some(1),
        partitions: None,
        topic_configs: Vec::new(),
        only: Vec::new(),
        rates: Vec::new(),
        duration: Duration::from_secs(45),
        warmup: Duration::from_secs(120),
        disk_bytes,
        pin: Vec::new(),
        generators: Vec::new(),
        out: "out".into(),
    };
    SuitePlan {
        steps: settings.steps(""),
        settings,
        cluster: ClusterDescription::default(),
        topic_prefix: String::new(),
        free_bytes: None,
    }
}

/// Returns the result of a suite that has not begun.
fn new_result() -> SuiteResult {
    SuiteResult::new(&plan(1 << 30), &[], &Value::Null)
}

/// Returns a result with a complete warm-up, and without runs.
fn empty_result() -> SuiteResult {
    let mut result = new_result();
    result.add_warm_up(120.0);
    result
}

/// Returns a run of the latency load at `mb_per_s`.
fn latency_run((mb_per_s, held): (f64, bool)) -> SuiteRun {
    let run = json!({
        "name": "", "load": "latency", "shape": "", "measured_s": 1,
        "rate_per_s": mb_per_s * 1e3, "bytes_per_s": mb_per_s * 1e6,
        "held": held, "valid": held, "reasons": [],
        "publish_latency_us": {"samples": 10_000, "min": 1, "mean": 2, "p99": 3, "max": 4},
    });
    serde_json::from_value(run).unwrap()
}

#[test]
fn every_run_fits_the_disk_limit() {
    for disk_bytes in [10_000_000, 777_777_777, 16_000_000_000, 1 << 50] {
        let plan = plan(disk_bytes);
        assert!(plan.needs().1 <= disk_bytes);

        for step in &plan.steps {
            let settings = &step.settings;
            settings.validate().unwrap();
            let batch = BatchTemplate::new(&settings.load, 1, corelog_base::TimestampMs(1), 1);
            assert!(batch.unwrap().fixed_bytes().unwrap() as u64 <= step.batch_bytes());

            let seconds = (settings.warmup + settings.duration).as_secs_f64();
            assert!(settings.requests_per_s().unwrap_or(0.0) * seconds <= step.requests_max as f64);
        }
    }
}

#[test]
fn the_defaults_yield_a_p99_9_at_every_fixed_rate() {
    for step in plan(16_000_000_000).steps {
        if let Some(per_s) = step.settings.requests_per_s() {
            assert!(per_s * step.settings.duration.as_secs_f64() > 100_000.0, "{}", step.name);
        }
    }
}

#[test]
fn the_plan_allows_for_a_broker_that_deletes_late() {
    let mut plan = plan(16_000_000_000);
    plan.cluster.settings.insert("log.retention.check.interval.ms".into(), "300000".into());
    let summary = plan.summary().join("\n");
    assert!(summary.contains("waits 60 s") && summary.contains("may delete nothing"), "{summary}");

    let (with_delay, _) = plan.needs();
    plan.cluster.is_corelog = true;
    assert!(plan.needs().0 < with_delay);
}

#[test]
fn missed_rates_are_not_drawn_and_two_in_a_row_end_the_ladder() {
    let mut result = empty_result();
    let runs = [(10.0, true), (25.0, false), (50.0, true), (60.0, false), (61.0, false)];
    result.runs = runs.map(latency_run).into();
    assert!(!is_saturated(&result.runs[..4]) && is_saturated(&result.runs));

    let charts = latency_charts(&[&result]);
    assert!(charts[0].series[0].points.iter().map(|point| point.x).eq([10.0, 50.0]));

    let file = charts[0].to_svg_file(&chart_caption(&[&result]));
    assert!(file.starts_with("<svg xmlns="));
    assert!(file.contains("out: flushed before the acknowledgement") && file.contains("hollow"));
}

#[test]
fn a_chart_states_missed_rates_a_shared_machine_and_steal() {
    let mut plan = plan(1 << 30);
    plan.settings.bootstrap = vec!["[::1]:9092".to_owned()];
    let mut result = SuiteResult::new(&plan, &[], &Value::Null);
    result.runs = [(10.0, true), (25.0, false)].map(latency_run).into();
    result.runs[1].requested_rate_per_s = Some(25_000.0);
    result.runs[1].steal_percent = Some(7.2);

    let caption = chart_caption(&[&result]).join("\n");
    let quiet = chart_caption(&[&empty_result()]).join("\n");
    for caveat in ["not hold 25,000 records/s", "brokers' machine", "up to 7 %"] {
        assert!(caption.contains(caveat), "{caption}");
        assert!(!quiet.contains(caveat), "{quiet}");
    }
}

#[test]
fn the_warm_up_is_stated_as_it_ran() {
    let warmed = |halves: [f64; 2]| {
        let mut result = new_result();
        halves.into_iter().for_each(|half| result.add_warm_up(half));
        result
    };
    let complete = warmed([60.01, 59.98]);
    let cut = warmed([0.2, 0.1]);

    assert_eq!(complete.conditions["seconds of warm-up"], "120");
    assert_eq!(warnings(&complete, &warmed([60.0, 60.0])), [""; 0]);

    assert_eq!(cut.conditions["seconds of warm-up"], "0.3");
    let caveat = "the warm-up ended after 0.3 of 120 s";
    assert!(cut.notes().concat().contains(caveat));
    assert!(warnings(&cut, &cut).concat().contains(caveat));
}

#[test]
fn only_deletions_within_the_measurement_count() {
    let samples = [(0..1, 0), (10..11, 5), (20..21, 5), (30..35, 9)];
    assert_eq!(deleted_within(&samples, &(5..40)), Some(4));
    assert_eq!(deleted_within(&samples, &(5..33)), Some(0));
    assert_eq!(deleted_within(&samples, &(5..15)), None);
}

#[test]
fn durability_is_compared_by_its_meaning() {
    let with = |name: &str, value: &str| {
        let mut result = empty_result();
        result.durability.insert(name.to_owned(), value.to_owned());
        result
    };

    let flushed = with("topic durability", "disk");
    let mut compressed = with("topic flush.messages", "1");
    compressed.topic_configs.insert("compression.type".into(), "gzip".into());
    assert_eq!(warnings(&flushed, &compressed).len(), 1);

    assert_eq!(warnings(&flushed, &with("topic flush.messages", "1")), [""; 0]);
    assert_eq!(warnings(&flushed, &with("topic flush.messages", "9999")).len(), 1);
    assert_eq!(warnings(&with("replicas", "1"), &with("replicas", "3")).len(), 1);
}

#[test]
fn each_spelling_of_a_local_address_names_this_machine() {
    for address in
        ["127.0.0.2:9092", "[::1]:9092", "localhost:9092", "LOCALHOST:9092", "0.0.0.0:9092"]
    {
        assert!(names_this_machine(address), "{address}");
    }
    assert!(!names_this_machine("without a port"));
}

#[test]
fn each_core_of_a_large_cluster_gets_a_partition() {
    for (nodes, cores, expected) in [(3, vec![], 64), (3, vec![8; 3], 64), (9, vec![40; 8], 360)] {
        let cluster = ClusterDescription { node_count: Some(nodes), cores, ..Default::default() };
        assert_eq!(default_partitions(&cluster), expected);
    }
}
