//! Renders report.html, a single file without external resources.

use serde_json::Value;

use super::svg::{Axis, AxisScale, CHART_STYLE, Chart, DataPoint, Series, escape_html};
use super::table::{TextTable, format_date, format_ms};
use crate::measure::histogram::LatencyHistogram;
use crate::measure::stats::SLOT_DURATION;
use crate::measure::summary::has_enough_samples;
use crate::measure::totals::RunTotals;
use crate::{BrokerPhases, ClusterDescription, LatencySummary, RunOutcome};

/// The points of a percentile curve for each halving of the distance to 100 %.
const TICKS_PER_HALF_DISTANCE: u32 = 8;
/// The maximum number of points in the timeline chart. In a longer run, a point shows the slowest
/// of several slots.
const TIMELINE_POINTS_MAX: usize = 2_000;
/// The smallest latency that is plotted. A logarithmic axis can't show 0.
const PLOTTED_MS_MIN: f64 = 1e-3;

/// The settings that a report shows: a label, and a JSON pointer into the settings of result.json.
const LOAD_FACTS: [(&str, &str); 10] = [
    ("mode", "/mode"),
    ("seconds", "/duration_s"),
    ("security protocol", "/target/security_protocol"),
    ("partitions", "/target/partitions"),
    ("acks", "/load/acks"),
    ("bytes per value", "/load/size"),
    ("records per batch", "/load/batch"),
    ("compression", "/load/compression"),
    ("producers", "/load/connections"),
    ("consumers", "/load/consumers"),
];
/// The properties of the host that a report shows: a label, and a JSON pointer into env.json.
pub(crate) const HOST_FACTS: [(&str, &str); 6] = [
    ("CPU", "/cpu/model"),
    ("CPUs allowed", "/cpu/allowed"),
    ("governor", "/cpu/governor"),
    ("memory", "/memory/total"),
    ("load average", "/load/average"),
    ("kernel", "/kernel/version"),
];

/// The CSS of every report.
const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:900px;margin:2em auto;\
    padding:0 1em;color:#222}svg{width:100%;height:auto}\
    .wide{font-size:13px}.wide td,.wide th{padding:.15em .5em}.wide td:first-child{white-space:nowrap}\
    table{border-collapse:collapse;margin:1em 0 2em}\
    td,th{padding:.15em .8em;text-align:right;border-bottom:1px solid #ddd}\
    td:first-child,th:first-child,.facts td,.facts th{text-align:left}pre{background:#f5f5f5;padding:.8em;\
    white-space:pre-wrap;overflow-wrap:anywhere;font-size:12px}.bad{color:#b00020;font-weight:600}";

/// Defines the latencies that every report shows.
pub(crate) const LATENCY_TERMS: &str = "<p><b>Publish</b> is the time from a request's scheduled \
    start to its acknowledgement. <b>End to end</b> is the time from that start until a consumer \
    has the records.</p>\n";
/// Defines the latencies that only the report of a single run shows.
const RUN_TERMS: &str = "<p>Publish has two parts. <b>Send lag</b> is the generator's delay from \
    the scheduled to the actual start, and <b>service time</b> is the rest. <b>Fetch</b> is the \
    time from requesting existing records to receiving them.</p>\n";
/// Defines the phases that corelog times.
pub(crate) const PHASE_TERMS: &str = "<p>A produce request waits behind others of its connection \
    (queue), is appended by its partition's core (hop), reaches the leader's disk (flush) and a \
    quorum (replication), and is answered (send). The figures are from the slowest node, and cover \
    all its producers in the 10 seconds before the run ended. Percentiles do not add up.</p>\n";

/// Returns a complete HTML document. Escapes `title`, but not `body`.
pub(crate) fn render_page(title: &str, body: &str) -> String {
    let title = escape_html(title);
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n<title>{title}</title>\n\
         <style>{STYLE}{CHART_STYLE}</style></head>\n<body>\n<h1>{title}</h1>\n{body}</body></html>\n"
    )
}

/// Renders the report.html of one run.
pub(crate) fn render_run(outcome: &RunOutcome, totals: &RunTotals, environment: &Value) -> String {
    let mut body = render_verdict(outcome);
    body += &render_latency_table(outcome);
    body += LATENCY_TERMS;
    body += RUN_TERMS;

    let curves = percentile_chart(&[
        ("publish", &totals.published.publish),
        ("end to end", &totals.consumed.end_to_end),
        ("service time", &totals.published.service),
        ("send lag", &totals.published.send_lag),
    ]);
    body += &curves.to_svg();
    body += "<p>Dashed where fewer than 100 samples lie above.</p>\n";

    if !totals.slots.is_empty() {
        body += &timeline_chart(totals).to_svg();
        let stalls = outcome.stalls;
        body += &format!(
            "<p>The slowest request of those that were meant to start in each {} ms. Above {} ms: \
             {} times, {:.1} s in all, {:.1} s at the longest.</p>\n",
            SLOT_DURATION.as_millis(),
            stalls.limit_ms,
            stalls.count,
            stalls.total_ms / 1e3,
            stalls.longest_ms / 1e3
        );
    }

    if let Some(pauses) = outcome.event_pause_ms {
        body += &format!(
            "<p>After each of {} events, the slowest request took {:.1} ms (p50), {:.1} ms (p99), \
             {:.1} ms at most.</p>\n",
            pauses.count, pauses.p50, pauses.p99, pauses.max
        );
    }

    body.extend(outcome.broker_phases_p99.map(render_phases));
    body += &render_cluster("Cluster", &outcome.cluster, outcome.started_ms);
    body += &render_details(outcome, environment);

    let target = &outcome.settings.target;
    let topic = &target.topic;
    let protocol = target.driver.description();
    let rate = outcome.settings.load.rate;
    render_page(&format!("{topic} at {rate}/s, {protocol}"), &body)
}

/// Renders the section on the time that produce requests spent in the broker.
fn render_phases(phases: BrokerPhases) -> String {
    let mut table = TextTable::new(&[&["p99, ms"], &BrokerPhases::NAMES[..]].concat());
    let row = table.rows.push_mut(vec![format!("node {}", phases.node)]);
    row.extend(phases.micros().map(|micros| format_ms(micros as f64)));

    format!("<h2>Where the time went</h2>\n{}{PHASE_TERMS}", table.to_html("wide"))
}

/// Renders a section that describes `cluster`, with the date of its measurement.
pub(crate) fn render_cluster(title: &str, cluster: &ClusterDescription, started_ms: u64) -> String {
    let mut rows = render_fact_row("date", &format_date(started_ms));
    for (name, value) in cluster.facts() {
        rows += &render_fact_row(&name, &value);
    }
    format!("<h2>{title}</h2>\n<table class=\"facts\">{rows}</table>\n")
}

/// Renders whether the run is valid, its throughput, and its notes.
fn render_verdict(outcome: &RunOutcome) -> String {
    let mut html = if outcome.valid {
        "<p>Valid.</p>\n".to_owned()
    } else {
        format!("<p class=\"bad\">Not valid: {}.</p>\n", escape_html(&outcome.reasons.join("; ")))
    };

    html += &format!(
        "<p>{:.0} records/s, {:.1} MB/s; read {:.0} records/s, {:.1} MB/s.</p>\n",
        outcome.rate_per_s,
        outcome.bytes_per_s / 1e6,
        outcome.counted.read_records_per_s,
        outcome.counted.read_bytes_per_s / 1e6
    );
    for note in &outcome.notes {
        html += &format!("<p>Note: {}.</p>\n", escape_html(note));
    }
    html
}

/// Renders a table with the percentiles of each measured latency.
fn render_latency_table(outcome: &RunOutcome) -> String {
    let rows = [
        ("publish", outcome.publish_latency_us),
        ("end to end", outcome.end_to_end_latency_us),
        ("service time", outcome.service_time_us),
        ("send lag", outcome.send_lag_us),
        ("fetch", outcome.fetch_time_us),
    ];

    let mut html = "<table><tr><th>ms</th><th>p50</th><th>p90</th><th>p99</th>\
        <th>p99.9</th><th>p99.99</th><th>max</th><th>samples</th></tr>\n"
        .to_owned();
    for (name, summary) in rows {
        if let Some(summary) = summary {
            html += &render_latency_row(name, &summary);
        }
    }
    close_latency_table(&html)
}

/// Closes an HTML table of percentiles, and adds a note if some lack enough samples.
fn close_latency_table(table: &str) -> String {
    if table.contains("&ndash;") {
        format!("{table}</table>\n<p>Note: {}.</p>\n", LatencySummary::TOO_FEW_SAMPLES)
    } else {
        format!("{table}</table>\n")
    }
}

/// Renders a table row with the percentiles, maximum and sample count of `summary`.
fn render_latency_row(name: &str, summary: &LatencySummary) -> String {
    let cell = |value: Option<f64>| match value {
        Some(value) => format!("<td>{}</td>", format_ms(value)),
        None => "<td>&ndash;</td>".to_owned(),
    };
    let cells: String = summary.percentiles().map(cell).concat();
    format!(
        "<tr><td>{name}</td>{cells}{}<td>{}</td></tr>\n",
        cell(Some(summary.max)),
        summary.samples
    )
}

/// Returns a chart of latency by percentile, with a curve for each named histogram that has
/// samples.
pub(crate) fn percentile_chart(histograms: &[(&str, &LatencyHistogram)]) -> Chart {
    let non_empty = histograms.iter().filter(|(_, latencies)| !latencies.is_empty());
    let series = non_empty.map(|(name, latencies)| Series {
        name: (*name).to_owned(),
        points: percentile_points(latencies),
        joined: true,
    });

    Chart {
        title: "Latency by percentile".to_owned(),
        x: Axis { title: "percentile".to_owned(), scale: AxisScale::Percentile },
        y: Axis { title: "ms".to_owned(), scale: AxisScale::Log },
        series: series.collect(),
    }
}

/// Returns the points of a curve of latency, in milliseconds, over the quantile.
fn percentile_points(latencies: &LatencyHistogram) -> Vec<DataPoint> {
    let samples = latencies.len();
    // The percentile axis never reaches 1, so the slowest sample is drawn just below it.
    let quantile_max = 1.0 - 1.0 / samples as f64;

    let steps = latencies.iter_quantiles(TICKS_PER_HALF_DISTANCE);
    let points = steps.map(|step| {
        let quantile = step.quantile_iterated_to().min(quantile_max);
        DataPoint {
            x: quantile,
            y: (step.value_iterated_to() as f64 / 1e6).max(PLOTTED_MS_MIN),
            uncertain: !has_enough_samples(samples, quantile),
        }
    });
    points.collect()
}

/// Returns a chart of the highest publish latency over time.
fn timeline_chart(totals: &RunTotals) -> Chart {
    let slots: Vec<(u64, f64)> = totals
        .slots
        .iter()
        .map(|(number, slot)| (*number, slot.slowest.as_secs_f64() * 1e3))
        .collect();

    let slots_per_point = slots.len().div_ceil(TIMELINE_POINTS_MAX).max(1);
    let points = slots.chunks(slots_per_point).filter_map(|chunk| {
        let slowest = chunk.iter().map(|(_, ms)| *ms).fold(0.0, f64::max);
        Some(DataPoint {
            x: chunk.first()?.0 as f64 * SLOT_DURATION.as_secs_f64(),
            y: slowest.max(PLOTTED_MS_MIN),
            uncertain: false,
        })
    });

    Chart {
        title: "Stalls: the slowest request over time".to_owned(),
        x: Axis {
            title: "seconds since the measured window began".to_owned(),
            scale: AxisScale::Linear,
        },
        y: Axis { title: "ms".to_owned(), scale: AxisScale::Log },
        series: vec![Series { name: "publish".to_owned(), points: points.collect(), joined: true }],
    }
}

/// Renders the sections on the generator, command, durability, load and host.
fn render_details(outcome: &RunOutcome, environment: &Value) -> String {
    let generator = &outcome.generator;
    let mut html = format!(
        "<h2>Generator</h2>\n<p>Reading the clock {} ns, counting a time {} ns, preparing a request \
         {} ns; {} &micro;s of CPU for each request. A request is late from {} &micro;s on.</p>\n",
        generator.overhead.clock_ns,
        generator.overhead.record_ns,
        generator.overhead.prepare_ns,
        generator.cpu_us_per_request,
        generator.late_after_us
    );

    if outcome.generators.len() > 1 {
        html += &format!(
            "<p>{} generators shared the load. The first one's host is described below, and \
             result.json has all.</p>\n",
            outcome.generators.len()
        );
    }

    html += "<h2>Command</h2>\n";
    html += &render_command(&outcome.command);

    let durability = outcome.durability.iter();
    let durability: Vec<String> =
        durability.map(|(name, value)| render_fact_row(name, value)).collect();
    let sections = [
        ("Durability, as the cluster reports it", durability),
        ("Load", render_fact_rows(&serde_json::json!(outcome.settings), &LOAD_FACTS)),
        ("Host of the generator", render_fact_rows(environment, &HOST_FACTS)),
    ];
    for (title, rows) in sections {
        html += &if rows.is_empty() {
            format!("<h2>{title}</h2>\n<p>Not known.</p>\n")
        } else {
            format!("<h2>{title}</h2>\n<table class=\"facts\">{}</table>\n", rows.concat())
        };
    }

    html + "<p>Beside this file, result.json has all settings, and env.json has more about the host.</p>\n"
}

/// Renders a command line with the quotes that a shell needs.
pub(crate) fn render_command(command: &[String]) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_=/.,:@%+".contains(c);
    let words = command.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
    });
    format!("<pre>{}</pre>\n", escape_html(&Vec::from_iter(words).join(" ")))
}

/// Renders a table row for each label in `shown` whose JSON pointer has a value in `json`.
fn render_fact_rows(json: &Value, shown: &[(&str, &str)]) -> Vec<String> {
    let facts = select_facts(json, shown).into_iter();
    facts.map(|(name, value)| render_fact_row(name, &value)).collect()
}

/// Returns each label in `shown` whose JSON pointer has a value in `json`, with that value.
pub(crate) fn select_facts<'a>(json: &Value, shown: &[(&'a str, &str)]) -> Vec<(&'a str, String)> {
    let facts = shown.iter().filter_map(|(name, pointer)| match json.pointer(pointer)? {
        Value::Null => None,
        Value::String(text) => Some((*name, text.clone())),
        other => Some((*name, other.to_string())),
    });
    facts.collect()
}

/// Renders a table row with a name and a value.
fn render_fact_row(name: &str, value: &str) -> String {
    format!("<tr><td>{}</td><td>{}</td></tr>\n", escape_html(name), escape_html(value))
}
