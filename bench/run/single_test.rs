//! Tests of the load generator, against fake brokers with known response times.

use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_record::Codec;
use tempfile::TempDir;

use crate::sink::broker::{RespondAt, SinkBroker};
use crate::{
    Acks, Arrivals, BenchTarget, Driver, ErrorKind, LoadSettings, ProduceRate, RunMode, RunOutcome,
    RunSettings, StopSignal, SweepRates, run, sweep,
};

pub(crate) fn settings(sink: &SinkBroker, dir: &TempDir, rate: ProduceRate) -> RunSettings {
    RunSettings {
        target: BenchTarget {
            driver: Driver::Kafka,
            bootstrap: vec![sink.address()],
            topic: "any".to_owned(),
            partitions: 3,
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
            batch: 1,
            compression: Codec::None,
            connections: 1,
            in_flight: 4,
            consumers: 1,
        },
        mode: RunMode::Produce,
        duration: Duration::from_secs(2),
        warmup: Duration::from_millis(500),
        pin: Vec::new(),
        generators: Vec::new(),
        during: None,
        out: dir.path().to_owned(),
    }
}

/// Runs the benchmark against a fake broker, with settings adjusted by `change`. Returns the
/// outcome and the output directory.
pub(crate) fn measure(
    respond_at: Option<RespondAt>,
    rate: ProduceRate,
    change: impl FnOnce(&mut RunSettings),
) -> (RunOutcome, TempDir) {
    let sink = SinkBroker::start(respond_at).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(&sink, &dir, rate);
    change(&mut settings);
    let outcome = run(&settings, &[], &StopSignal::default(), &mut |_| {}).unwrap();
    (outcome, dir)
}

/// Checks that a latency of up to a second is near `expected_ms`. It may be 30 ms lower, or 100 ms
/// higher, because a busy machine adds delay.
pub(crate) fn check_near(micros: Option<f64>, expected_ms: f64) -> Result<(), String> {
    let ms = micros.expect("there are enough samples") / 1e3;
    if (expected_ms - 30.0..=expected_ms + 100.0).contains(&ms) {
        Ok(())
    } else {
        Err(format!("{ms} is not near {expected_ms}"))
    }
}

/// Asserts that `measurement` succeeds for each case in at least one of three tries.
///
/// A busy machine delays both the generator and the fake broker, which the benchmark rightly
/// reports. A real bug fails every try. The cases mostly wait, so their first tries run in
/// parallel. Retries run alone.
pub(crate) fn assert_passes_in_three_tries<T: Copy + Send + Sync>(
    cases: &[T],
    measurement: fn(T) -> Result<(), String>,
) {
    let first_results: Vec<Result<(), String>> = thread::scope(|scope| {
        let started = cases.iter().map(|case| scope.spawn(|| measurement(*case)));
        // Collecting starts all threads before the first is joined.
        let started: Vec<_> = started.collect();
        started.into_iter().map(|handle| handle.join().unwrap()).collect()
    });

    for (case, first) in cases.iter().zip(first_results) {
        let retries = std::iter::repeat_with(|| measurement(*case)).take(2);
        let attempts = std::iter::once(first).chain(retries);
        let failures: Vec<String> = attempts.map_while(Result::err).collect();
        assert!(failures.len() < 3, "{failures:?}");
    }
}

/// The broker responds only once per second, so latencies are uniform between 0 and 1 s.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn known_delays_are_reported() {
    let cases = [
        (Driver::Kafka, Arrivals::Uniform),
        (Driver::Kafka, Arrivals::Poisson),
        (Driver::Native, Arrivals::Poisson),
    ];
    assert_passes_in_three_tries(&cases, |(driver, arrivals)| {
        const TICK: u64 = 1_000_000_000;
        let respond_at: RespondAt =
            Arc::new(|arrival: Monotonic| Monotonic((arrival.0 / TICK + 1) * TICK));

        let rate = ProduceRate::PerSecond(6000.0);
        let (outcome, _dir) = measure(Some(respond_at), rate, |settings| {
            settings.target.driver = driver;
            settings.load.arrivals = arrivals;
            settings.load.connections = 2;
            // The first responses in the window then cover a whole second at the full rate.
            settings.warmup = Duration::from_secs(1);
        });

        let publish = outcome.publish_latency_us.unwrap();
        assert!((11_000..13_000).contains(&publish.samples), "{publish:?}");
        assert_eq!(publish.p99_9, None);
        check_near(publish.p50, 500.0)?;
        check_near(publish.p90, 900.0)?;
        check_near(publish.p99, 990.0)?;
        check_near(Some(publish.max), 1000.0)?;
        check_near(Some(publish.mean), 500.0)?;

        if (outcome.rate_per_s / 6000.0 - 1.0).abs() < 0.1 {
            Ok(())
        } else {
            Err(format!("{outcome:?}"))
        }
    });
}

/// The broker stalls for 0.5 s of 2 s. A closed loop would see one slow request. Here every request
/// scheduled in that time is slow: a quarter of all, uniformly up to 500 ms.
#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn a_stall_hits_every_request_that_fell_into_it() {
    assert_passes_in_three_tries(&[Driver::Kafka, Driver::Native], |driver| {
        let first = OnceLock::new();
        let respond_at: RespondAt = Arc::new(move |arrival| {
            let from = *first.get_or_init(|| arrival) + Duration::from_secs(1);
            let until = from + Duration::from_millis(500);
            if (from..until).contains(&arrival) { until } else { arrival }
        });

        let rate = ProduceRate::PerSecond(6000.0);
        let (outcome, _dir) = measure(Some(respond_at), rate, |settings| {
            settings.target.driver = driver;
        });

        let publish = outcome.publish_latency_us.unwrap();
        check_near(publish.p50, 0.0)?;
        check_near(publish.p90, 300.0)?;
        check_near(publish.p99, 480.0)?;
        check_near(Some(publish.max), 500.0)?;
        check_near(Some(outcome.stalls.longest_ms * 1e3), 500.0)?;

        // The generator was not the cause: it sent on time throughout.
        check_near(outcome.send_lag_us.unwrap().p50, 0.0)
    });
}

#[test]
fn a_run_writes_its_output_directory() {
    let (outcome, dir) = measure(None, ProduceRate::PerSecond(2000.0), |settings| {
        settings.duration = Duration::from_secs(2);
        settings.load.batch = 10;
        settings.load.key_bytes = 8;
    });
    assert_eq!(outcome.counted.requests_scheduled, 400);
    assert_eq!(outcome.counted.requests_unanswered, 0);

    let read = |file: &str| std::fs::read_to_string(dir.path().join(file)).unwrap();
    let result: serde_json::Value = serde_json::from_str(&read("result.json")).unwrap();
    assert_eq!(result["settings"]["load"]["rate"], 2000.0);
    assert_eq!(result["end_to_end_latency_us"], serde_json::Value::Null);
    let publish = &result["publish_latency_us"];
    assert_eq!(publish["samples"], 400);
    assert!(publish["p50"].as_f64().unwrap() > 0.0);
    assert_eq!(publish["p99"], serde_json::Value::Null);

    assert!(read("publish.hgrm").contains("Total count    =          400"));
    let environment: serde_json::Value = serde_json::from_str(&read("env.json")).unwrap();
    assert!(environment["kernel"]["version"].is_string());

    let page = read("report.html");
    assert_eq!(page.matches("<svg").count(), 2);
    for outside in ["<script", "src=", "href=", "url(", "@import"] {
        assert!(!page.contains(outside), "{outside}");
    }

    let log = read("publish.hlog");
    let intervals = log.lines().filter(|line| line.contains("HIST"));
    assert!(intervals.count() >= 2, "{log}");
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn the_closed_loop_keeps_a_fixed_number_in_flight() {
    const WAIT: Duration = Duration::from_millis(20);
    let respond_at: RespondAt = Arc::new(|arrival| arrival + WAIT);
    let (outcome, _dir) = measure(Some(respond_at), ProduceRate::Max, |settings| {
        settings.duration = Duration::from_secs(2);
    });

    // Four in flight, each for 20 ms or a little more.
    let rate_max = 4.0 / WAIT.as_secs_f64();
    assert!(outcome.rate_per_s <= rate_max * 1.02, "{}", outcome.rate_per_s);
    assert!(outcome.rate_per_s >= rate_max * 0.5, "{}", outcome.rate_per_s);
    assert!(outcome.valid, "{:?}", outcome.reasons);
    assert!(outcome.notes.iter().any(|note| note.contains("closed loop")));
}

#[test]
#[ignore = "needs an idle machine: `just test-timed` runs it"]
fn what_was_measured_before_a_stop_is_kept() {
    let sink = SinkBroker::start(None).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(&sink, &dir, ProduceRate::PerSecond(1000.0));
    settings.duration = Duration::from_secs(3600);

    let stop = StopSignal::default();
    let mut seconds = 0;
    let mut on_progress = |_: &str| {
        seconds += 1;
        if seconds == 2 {
            stop.request();
        }
    };

    let outcome = run(&settings, &[], &stop, &mut on_progress).unwrap();
    assert!(!outcome.valid);
    assert!(outcome.reasons[0].starts_with("interrupted"), "{:?}", outcome.reasons);
    let samples = outcome.publish_latency_us.unwrap().samples;
    assert!((1000..2500).contains(&samples), "{samples}");
    assert!((outcome.rate_per_s / 1000.0 - 1.0).abs() < 0.1, "{}", outcome.rate_per_s);
}

#[test]
fn without_acknowledgements_the_kernel_counts() {
    let (outcome, _dir) = measure(None, ProduceRate::PerSecond(500.0), |settings| {
        settings.load.acks = Acks::None;
        settings.load.compression = Codec::Lz4;
        settings.duration = Duration::from_secs(1);
    });
    assert_eq!(outcome.publish_latency_us.unwrap().samples, 500);
    assert!(outcome.notes.iter().any(|note| note.contains("acks=0")));
}

/// Compressed batches vary in length, and the native protocol has no `acks=0`.
#[test]
fn the_native_driver_compresses_and_refuses_acks_0() {
    let (outcome, _dir) = measure(None, ProduceRate::PerSecond(500.0), |settings| {
        settings.target.driver = Driver::Native;
        settings.load.compression = Codec::Zstd;
        settings.load.batch = 5;
        settings.duration = Duration::from_secs(1);
    });
    assert_eq!(outcome.publish_latency_us.unwrap().samples, 100);
    assert_eq!(outcome.counted.requests_unanswered, 0);

    let sink = SinkBroker::start(None).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(&sink, &dir, ProduceRate::Max);
    settings.target.driver = Driver::Native;
    settings.load.acks = Acks::None;
    let error = run(&settings, &[], &StopSignal::default(), &mut |_| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Usage);
}

#[test]
fn a_sweep_writes_a_directory_per_rate() {
    let sink = SinkBroker::start(None).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let mut settings = settings(&sink, &dir, ProduceRate::Max);
    settings.duration = Duration::from_secs(1);
    let rates = SweepRates::Listed(vec![400.0, 200.0]);

    let swept = sweep(&settings, &rates, &[], &StopSignal::default(), &mut |_| {}).unwrap();
    let requested = swept.points.iter().map(|point| point.requested_rate_per_s);
    // A rate appears twice if its first run was invalid.
    let mut requested: Vec<f64> = requested.collect();
    requested.dedup();
    assert_eq!(requested, [200.0, 400.0]);

    for point in &swept.points {
        assert!(dir.path().join(&point.folder).join("result.json").exists());
        let samples = point.publish_latency_us.unwrap().samples as f64;
        assert_eq!(samples, point.requested_rate_per_s);
    }

    let page = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
    assert!(page.contains("Latency by load") && page.contains("publish p50"));

    settings.mode = RunMode::Consume;
    assert!(sweep(&settings, &rates, &[], &StopSignal::default(), &mut |_| {}).is_err());
}
