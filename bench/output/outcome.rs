//! Builds result.json: the results of a run, and whether they are valid.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use crate::cluster::{BrokerPhases, ClusterDescription};
use crate::load::during::{self, CommandEvent, CommandExecution, PauseSummary};
use crate::load::overhead::GeneratorOverhead;
use crate::measure::stats::{LATE_THRESHOLD, SLOT_DURATION};
use crate::measure::summary::LatencySummary;
use crate::measure::totals::RunTotals;
use crate::settings::RunSettings;

/// The format version of result.json. Readers refuse a higher one.
pub(crate) const RESULT_FORMAT: u32 = 1;
/// The fraction of requests that may start late in a valid run.
const LATE_FRACTION_MAX: f64 = 0.01;
/// The fraction of the requested rate that a valid run must reach.
const RATE_FRACTION_MIN: f64 = 0.99;
/// The number of requests by which any run may miss its rate. In a short run, those in flight at
/// the ends of the window would otherwise exceed the allowed fraction.
const SHORTFALL_REQUESTS_MAX: u64 = 2;
/// The latency above which a request makes its timeline slot count as stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(50);

/// The results of one benchmark run, as written to result.json.
#[derive(Debug, Serialize)]
pub struct RunOutcome {
    /// The format version of result.json.
    pub format: u32,
    /// The version of corelog that ran the benchmark.
    pub version: &'static str,
    /// When the measurement window began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The command line that started the run.
    pub command: Vec<String>,
    /// Whether the results can be trusted, which means that `reasons` is empty.
    pub valid: bool,
    /// The reasons why the run is invalid.
    pub reasons: Vec<String>,
    /// Whether producers and consumers kept up without errors, even if the generator sent late.
    pub held: bool,
    /// Whether the consumers of the run's own records read less than was acknowledged.
    pub consumers_lagged: bool,
    /// The length of the measurement window, or of the part before the run ended.
    pub measured_s: f64,
    /// Caveats for interpreting the results.
    pub notes: Vec<String>,
    /// Records acknowledged per second in the window, or records read if the run doesn't produce.
    pub rate_per_s: f64,
    /// Bytes of keys and values acknowledged per second, or bytes read if the run doesn't produce.
    pub bytes_per_s: f64,
    /// The time from the intended start of a request to its acknowledgement.
    pub publish_latency_us: Option<LatencySummary>,
    /// The time from the intended start of a request until a consumer had received its batch.
    pub end_to_end_latency_us: Option<LatencySummary>,
    /// The time from the actual start of a request to its acknowledgement.
    pub service_time_us: Option<LatencySummary>,
    /// The time from the intended to the actual start of a request.
    pub send_lag_us: Option<LatencySummary>,
    /// The time from requesting records to receiving them. Set only if consumers read existing
    /// records.
    pub fetch_time_us: Option<LatencySummary>,
    /// The longest time that a request waited for its acknowledgement.
    pub longest_pause_ms: Option<f64>,
    /// The executions of the `--during` command.
    pub events: Vec<CommandEvent>,
    /// The distribution of the producers' pauses over `events`.
    pub event_pause_ms: Option<PauseSummary>,
    pub counted: RunCounts,
    pub stalls: StallSummary,
    /// The cost and setup of the generator, or of all remote ones together.
    pub generator: GeneratorSummary,
    /// The generators that `--generator` has started, in its order.
    pub generators: Vec<RemoteGenerator>,
    pub settings: RunSettings,
    /// The durability settings that the cluster reported, by name.
    pub durability: BTreeMap<String, String>,
    pub cluster: ClusterDescription,
    /// The time that produce requests spent in the broker, if the broker reports it.
    pub broker_phases_p99: Option<BrokerPhases>,
}

/// The numbers of requests and of consumed records in a run's measurement window.
#[derive(Debug, Serialize)]
pub struct RunCounts {
    /// Requests whose intended start lies in the window.
    pub requests_scheduled: u64,
    /// Acknowledgements that arrived in the window.
    pub requests_acknowledged: u64,
    /// Requests that still had no response when the run ended.
    pub requests_unanswered: u64,
    /// Requests that were scheduled but never sent.
    pub requests_unsent: u64,
    /// Rejected requests by error, including those of the warm-up.
    pub requests_refused: BTreeMap<String, u64>,
    /// Requests that started too long after their intended time, or never.
    pub requests_late: u64,
    pub records_read: u64,
    pub read_records_per_s: f64,
    pub read_bytes_per_s: f64,
    /// Batches that were acknowledged but never consumed, including those of the warm-up.
    pub batches_missing: u64,
}

/// The number and length of a run's stalls. A stall is a series of consecutive timeline slots that
/// each have a slow request.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct StallSummary {
    /// The latency above which a request counts as slow.
    pub limit_ms: f64,
    pub count: u64,
    pub total_ms: f64,
    pub longest_ms: f64,
}

/// The load generator's own cost and setup, which affect the results.
#[derive(Debug, Serialize)]
pub struct GeneratorSummary {
    #[serde(flatten)]
    pub overhead: GeneratorOverhead,
    /// The generator's CPU time per acknowledged request, over all threads and the whole run.
    pub cpu_us_per_request: f64,
    /// The send lag above which a request counts as late.
    pub late_after_us: f64,
    /// The number of producing threads.
    pub workers: usize,
    /// The niceness of the producing threads. Below 0, they have priority over the host's other
    /// threads.
    pub niceness: i32,
}

/// One of the processes that shared a run's load.
#[derive(Debug, Serialize)]
pub struct RemoteGenerator {
    /// How far its start may have been from the common one, given the round trip to it.
    pub start_uncertainty_us: u128,
    pub requests_scheduled: u64,
    pub requests_late: u64,
    /// The description of its host, as in env.json.
    pub environment: Value,
}

/// The inputs to a run's outcome other than its settings and statistics.
#[derive(Debug)]
pub(crate) struct RunFacts {
    /// The command line that started the run.
    pub command: Vec<String>,
    /// When the measurement window began, in milliseconds since the Unix epoch.
    pub started_ms: u64,
    /// The durability settings that the cluster reported, as names and values.
    pub durability: Vec<(String, String)>,
    pub overhead: GeneratorOverhead,
    /// The CPU time that the generators used during the run.
    pub cpu_time: Duration,
    /// The number of producing threads.
    pub workers: usize,
    pub generators: Vec<RemoteGenerator>,
    /// The length of the measurement window, or of the part before an interruption.
    pub measured: Duration,
    pub interrupted: bool,
    /// The executions of the `--during` command.
    pub executions: Vec<CommandExecution>,
    /// The errors of the run's threads and of its `--during` command.
    pub failures: Vec<String>,
}

impl RunOutcome {
    /// Computes the rates and latency summaries of a finished run, and decides whether it is valid.
    pub(crate) fn new(settings: &RunSettings, totals: &RunTotals, facts: RunFacts) -> Self {
        let published = &totals.published;
        let consumed = &totals.consumed;
        let counts = run_counts(settings, totals, facts.measured);
        let reasons = invalid_reasons(settings, totals, &facts, &counts);

        let seconds = facts.measured.as_secs_f64().max(1e-9);
        let record_bytes = (settings.load.size + settings.load.key_bytes) as f64;
        let produced_per_s = published.acknowledged as f64 * settings.load.batch as f64 / seconds;
        let (rate_per_s, bytes_per_s) = if settings.mode.produces() {
            (produced_per_s, produced_per_s * record_bytes)
        } else {
            (counts.read_records_per_s, counts.read_bytes_per_s)
        };

        let requests = published.acknowledged_total.max(1) as f64;
        let reads_history = settings.mode.reads_history();
        let publish_latency_us = LatencySummary::from_histogram(&published.publish);
        let events = during::command_events(published.window, &totals.slots, &facts.executions);

        let batches_read = counts.records_read / settings.load.batch as u64;
        let consumers_lagged = settings.mode == crate::RunMode::Both
            && falls_short(batches_read, published.acknowledged);
        let lateness = lateness_reason(settings, &counts, &facts.generators);
        let is_at_most_late = reasons.iter().all(|reason| Some(reason) == lateness.as_ref());

        Self {
            format: RESULT_FORMAT,
            version: env!("CARGO_PKG_VERSION"),
            started_ms: facts.started_ms,
            command: facts.command,
            valid: reasons.is_empty(),
            reasons,
            held: is_at_most_late && !consumers_lagged,
            consumers_lagged,
            measured_s: rounded(seconds),
            notes: caveats(settings),
            rate_per_s: rounded(rate_per_s),
            bytes_per_s: rounded(bytes_per_s),
            longest_pause_ms: publish_latency_us.map(|summary| rounded(summary.max / 1e3)),
            event_pause_ms: PauseSummary::from_events(&events),
            events,
            publish_latency_us,
            end_to_end_latency_us: LatencySummary::from_histogram(&consumed.end_to_end),
            service_time_us: LatencySummary::from_histogram(&published.service),
            send_lag_us: LatencySummary::from_histogram(&published.send_lag),
            fetch_time_us: LatencySummary::from_histogram(&consumed.fetch)
                .filter(|_| reads_history),
            counted: counts,
            stalls: summarize_stalls(totals),
            generator: GeneratorSummary {
                overhead: facts.overhead,
                cpu_us_per_request: rounded(facts.cpu_time.as_secs_f64() * 1e6 / requests),
                late_after_us: LATE_THRESHOLD.as_secs_f64() * 1e6,
                workers: facts.workers,
                niceness: published.niceness,
            },
            generators: facts.generators,
            settings: settings.clone(),
            durability: facts.durability.into_iter().collect(),
            cluster: ClusterDescription::default(),
            broker_phases_p99: None,
        }
    }
}

/// Extracts the counts and read rates from `totals`. `measured` is the length of the measurement.
fn run_counts(settings: &RunSettings, totals: &RunTotals, measured: Duration) -> RunCounts {
    let published = &totals.published;
    let consumed = &totals.consumed;

    // History is read once, so its rate counts from the first fetch to the last response.
    let span = consumed.active_period.map(|(first, last)| last.since(first));
    let read_time = if settings.mode.reads_history() { span.unwrap_or_default() } else { measured };
    let read_time = read_time.as_secs_f64().max(1e-9);

    let consumes_own_records = settings.mode == crate::RunMode::Both;
    let missing = published.acknowledged_total.saturating_sub(consumed.batches_total);
    RunCounts {
        requests_scheduled: published.scheduled,
        requests_acknowledged: published.acknowledged,
        requests_unanswered: published.unanswered,
        requests_unsent: published.unsent,
        requests_refused: published.refused.clone(),
        requests_late: published.late,
        records_read: consumed.records,
        read_records_per_s: rounded(consumed.records as f64 / read_time),
        read_bytes_per_s: rounded(consumed.bytes as f64 / read_time),
        batches_missing: if consumes_own_records { missing } else { 0 },
    }
}

/// Returns whether `reached` requests are too few for a rate that needs `expected`.
fn falls_short(reached: u64, expected: u64) -> bool {
    (reached as f64 / expected.max(1) as f64) < RATE_FRACTION_MIN
        && expected.saturating_sub(reached) > SHORTFALL_REQUESTS_MAX
}

/// Returns the reason why a run is invalid if too many of its requests started late. Of several
/// generators the latest counts, so that the punctual ones don't hide it.
fn lateness_reason(
    settings: &RunSettings,
    counts: &RunCounts,
    generators: &[RemoteGenerator],
) -> Option<String> {
    let fraction = |late: u64, scheduled: u64| late as f64 / scheduled.max(1) as f64;
    let of_each = generators.iter().zip(1..).map(|(generator, number)| {
        let late_fraction = fraction(generator.requests_late, generator.requests_scheduled);
        (late_fraction, format!("generator {number}: "))
    });
    let (late_fraction, prefix) = of_each
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .unwrap_or((fraction(counts.requests_late, counts.requests_scheduled), String::new()));
    if settings.requests_per_s().is_none() || late_fraction <= LATE_FRACTION_MAX {
        return None;
    }

    let limit_ms = LATE_THRESHOLD.as_secs_f64() * 1e3;
    let percent = late_fraction * 100.0;
    Some(format!("{prefix}{percent:.1} % of the requests started over {limit_ms} ms late"))
}

/// Returns the reasons why a run is invalid, or nothing if it is valid.
fn invalid_reasons(
    settings: &RunSettings,
    totals: &RunTotals,
    facts: &RunFacts,
    counts: &RunCounts,
) -> Vec<String> {
    let mut reasons = facts.failures.clone();
    let mut add = |applies: bool, reason: String| {
        if applies {
            reasons.push(reason);
        }
    };

    let measured = facts.measured.as_secs_f64();
    add(facts.interrupted, format!("interrupted: {measured:.1} s were measured"));

    if let Some(reason) = lateness_reason(settings, counts, &facts.generators) {
        add(true, reason);
    }

    let scheduled = counts.requests_scheduled;
    let acknowledged = counts.requests_acknowledged;
    if settings.requests_per_s().is_some() && settings.mode.produces() {
        let reached_fraction = acknowledged as f64 / scheduled.max(1) as f64;
        add(
            falls_short(acknowledged, scheduled),
            format!("{:.1} % of the rate was reached", reached_fraction * 100.0),
        );
    }

    let refused: u64 = counts.requests_refused.values().sum();
    let errors: Vec<&str> = counts.requests_refused.keys().map(String::as_str).collect();
    add(refused > 0, format!("{refused} requests were refused: {}", errors.join(", ")));
    add(
        errors.contains(&"NOT_LEADER_OR_FOLLOWER"),
        "a leader has moved during the run: run it again".to_owned(),
    );

    let unanswered = counts.requests_unanswered;
    add(unanswered > 0, format!("{unanswered} requests got no answer"));
    let missing = counts.batches_missing;
    add(
        missing > 0,
        format!("{missing} acknowledged batches had not reached a consumer when the run ended"),
    );
    let unsent = counts.requests_unsent;
    add(unsent > 0, format!("{unsent} requests were never sent"));

    add(
        settings.mode.produces() && scheduled == 0,
        "no request starts in the measured time".to_owned(),
    );
    add(
        settings.mode.produces() && scheduled > 0 && acknowledged == 0,
        "nothing was acknowledged".to_owned(),
    );
    add(
        settings.mode.consumes() && totals.consumed.active_period.is_none(),
        "nothing was read".to_owned(),
    );

    reasons
}

/// Returns the notes that a reader needs to interpret a run with these settings.
fn caveats(settings: &RunSettings) -> Vec<String> {
    let mut notes = Vec::new();
    let mut add = |applies: bool, note: &str| {
        if applies {
            notes.push(note.to_owned());
        }
    };

    let produces = settings.mode.produces();
    add(
        produces && settings.requests_per_s().is_none(),
        "closed loop: latencies begin at the real start and leave queueing out",
    );
    add(
        produces && settings.load.acks == crate::Acks::None,
        "acks=0: a request counts as acknowledged when the kernel has its bytes",
    );

    let native = settings.target.driver == crate::Driver::Native;
    add(
        native && settings.mode.reads_history(),
        "fetch time is the wait for the next frame of a subscription",
    );
    add(
        native && settings.follows_leaders(),
        "by the native client library, which chooses connections and batches, and follows leaders",
    );

    add(settings.load.batch > 1, "a sample is a batch: all its records share one intended start");
    add(
        settings.mode == crate::RunMode::Tail,
        "end to end needs one clock, so it covers only the records that this host produced",
    );

    notes
}

/// Groups consecutive slow slots of the timeline into stalls.
fn summarize_stalls(totals: &RunTotals) -> StallSummary {
    let slow = totals.slots.iter().filter(|(_, slot)| slot.slowest > STALL_THRESHOLD);
    let slow_slots: Vec<u64> = slow.map(|(number, _)| *number).collect();

    let mut stall_lengths: Vec<u64> = Vec::new();
    for (index, number) in slow_slots.iter().enumerate() {
        let is_consecutive =
            index > 0 && slow_slots.get(index - 1).is_some_and(|last| last + 1 == *number);
        match stall_lengths.last_mut() {
            Some(length) if is_consecutive => *length += 1,
            _ => stall_lengths.push(1),
        }
    }

    let slot_ms = SLOT_DURATION.as_secs_f64() * 1e3;
    StallSummary {
        limit_ms: STALL_THRESHOLD.as_secs_f64() * 1e3,
        count: stall_lengths.len() as u64,
        total_ms: slot_ms * slow_slots.len() as f64,
        longest_ms: slot_ms * stall_lengths.iter().max().copied().unwrap_or(0) as f64,
    }
}

/// Rounds to three decimal places.
fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
