//! Accumulates the metrics of all intervals, and writes them in Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use super::table::{Kind, METRICS, Metric, READY_METRIC, READY_HELP, SeriesSink, MetricSource};
use crate::{Figures, Latencies, NAMED_MAX};

/// The upper bounds of every histogram's buckets, in seconds.
const BOUNDS/*>BUCKET_BOUNDS*/: [f64; 17] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];
/// The number of intervals for which the counter of a topic or client is kept after it loses its
/// row. If the row returns in time, the counter continues.
const HIDDEN_INTERVALS_MAX: u64 = 3600;
/// The number of series per metric above which hidden series are dropped early.
const SERIES_MAX: usize = 4 * NAMED_MAX;

/// Accumulates counters and histograms over all intervals, and renders the text of `/metrics`.
#[derive(Default)]
pub struct Exposition {
    /// The latest interval, from which gauges are read.
    last/*>latest*/: Option<Arc<Figures>>,
    /// The number of intervals added so far, which is also the number of the latest interval.
    intervals/*>interval_count*/: u64,
    /// The accumulated series, by the metric's index in [`METRICS`]. Gauges have no entry.
    sums/*>totals*/: BTreeMap<usize, Sums>,
}

/// The series of one metric, keyed by their rendered labels.
type Sums/*>SeriesByLabels*/ = BTreeMap<String, Series>;

/// The current value of one Prometheus time series.
#[derive(Default)]
struct Series {
    /// The value of a counter or gauge, or the sum of a histogram.
    value: f64,
    /// A histogram's cumulative count for each bound, followed by its total count. Empty for other
    /// kinds of metric.
    buckets: Vec<u64>,
    /// The number of the last interval that had a value for this series.
    seen/*>last_seen_interval*/: u64,
}

/// Adds the values of one interval to the series of a metric.
struct Adder/*>SeriesAccumulator*/<'a> {
    metric: &'a Metric,
    sums/*>totals*/: &'a mut Sums,
    /// The number of the interval that is being added.
    interval: u64,
    /// A reused buffer for the rendered labels of a series.
    labels/*>label_buffer*/: String,
}

impl Exposition {
    /// Adds an interval to the counters and histograms, and keeps it as the source of the gauges.
    pub fn add(&mut self, metrics: Arc<Figures>) {
        self.intervals += 1;
        for (index, metric) in METRICS.iter().enumerate() {
            if metric.kind == Kind::Gauge {
                continue;
            }
            let totals = self.sums.entry(index).or_default();
            read(metric, &metrics, totals, self.intervals);
            if matches!(metric.source, MetricSource::Current(_)) {
                forget(totals, self.intervals);
            }
        }
        self.last = Some(metrics);
    }

    /// Returns all metrics in Prometheus' text format, ending in a newline. Before the first
    /// interval, there is only `corelog_ready`.
    pub fn text/*>render*/(&self, is_ready: bool) -> String {
        let mut text = String::new();
        head(&mut text, READY_METRIC, Kind::Gauge, READY_HELP);
        let _ = writeln!(text, "{READY_METRIC} {}", u8::from(is_ready));
        let Some(metrics) = &self.last else {
            return text;
        };
        let node = format!("node=\"{}\"", metrics.node);
        for (index, metric) in METRICS.iter().enumerate() {
            let mut current = Sums::new();
            let totals = match (self.sums.get(&index), metric.source) {
                (Some(totals), MetricSource::Lasting(_) | MetricSource::Current(_)) => totals,
                _ => {
                    // Gauges and process-wide metrics are not accumulated here, so read them now.
                    read(metric, metrics, &mut current, self.intervals);
                    read_tally(metric, &mut current, self.intervals);
                    &current
                }
            };
            let is_permanent = matches!(metric.source, MetricSource::Lasting(_));
            let name = format!("corelog_{}", metric.name);
            head(&mut text, &name, metric.kind, metric.help);
            for (labels, series) in totals {
                if is_permanent || series.seen == self.intervals {
                    series.write(&mut text, &name, &format!("{node}{labels}"));
                }
            }
        }
        text
    }
}

/// Adds the values of `metric` in one interval to `totals`. Does nothing for a process-wide metric.
fn read/*>collect_from_interval*/(metric: &Metric, metrics: &Figures, totals: &mut Sums, interval: u64) {
    if let MetricSource::Lasting(collect) | MetricSource::Current(collect) = metric.source {
        collect(metrics, &mut Adder::new(metric, totals, interval));
    }
}

/// Adds the current values of a process-wide metric to `totals`. Does nothing for other metrics.
fn read_tally/*>collect_process_metric*/(metric: &Metric, totals: &mut Sums, interval: u64) {
    if let MetricSource::Tally(source) = metric.source {
        let mut accumulator = Adder::new(metric, totals, interval);
        for (label, value) in source.values() {
            accumulator.add_value(&[&label], value);
        }
    }
}

/// Drops the series that have had no value for too long. If there are too many series, also drops
/// those that have been hidden longest.
fn forget/*>evict_hidden_series*/(totals: &mut Sums, interval: u64) {
    let mut oldest_kept = interval.saturating_sub(HIDDEN_INTERVALS_MAX);
    if totals.len() > SERIES_MAX {
        let mut last_seen: Vec<u64> = totals.values().map(|series| series.seen).collect();
        let (_, last_dropped, _) = last_seen.select_nth_unstable(totals.len() - SERIES_MAX - 1);
        // The series of the current interval are always kept.
        oldest_kept = oldest_kept.max(*last_dropped + 1).min(interval);
    }
    totals.retain(|_, series| series.seen >= oldest_kept);
}

/// Appends a metric's `# HELP` and `# TYPE` lines.
fn head/*>write_header*/(text: &mut String, name: &str, kind: Kind, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {}", kind.name());
}

impl<'a> Adder<'a> {
    fn new(metric: &'a Metric, totals: &'a mut Sums, interval: u64) -> Self {
        Self {
            metric,
            sums: totals,
            interval,
            labels: String::new(),
        }
    }

    /// Applies `update` to the series with these label values, and creates the series if needed.
    /// SeriesSink with the same labels share a series, because Prometheus rejects duplicates.
    fn change/*>update_series*/(&mut self, label_values: &[&str], update: impl FnOnce(&mut Series)) {
        self.labels.clear();
        for (name, value) in self.metric.labels.iter().zip(label_values) {
            self.labels.extend([",", name, "=\""]);
            for character in value.chars() {
                match character {
                    '\\' | '"' => self.labels.extend(['\\', character]),
                    '\n' => self.labels.push_str("\\n"),
                    // The format has no escape for these, and they would reach terminals and pagers.
                    _ if character.is_control() => self.labels.push(char::REPLACEMENT_CHARACTER),
                    _ => self.labels.push(character),
                }
            }
            self.labels.push('"');
        }
        // Look up first, so that the key is cloned only for a new series.
        let series = match self.sums.get_mut(&self.labels) {
            Some(series) => series,
            None => self.sums.entry(self.labels.clone()).or_default(),
        };
        series.seen = self.interval;
        update(series);
    }
}

impl SeriesSink for Adder<'_> {
    fn add_value(&mut self, labels: &[&str], value: f64) {
        self.change(labels, |series| series.value += value);
    }

    fn spread(&mut self, labels: &[&str], latencies: &Latencies) {
        self.change(labels, |series| {
            series.value += latencies.sum_seconds();
            series.buckets.resize(BOUNDS.len() + 1, 0);
            let bounds = BOUNDS.into_iter().chain([f64::INFINITY]);
            for (count, bound) in series.buckets.iter_mut().zip(bounds) {
                *count += latencies.count_within(bound);
            }
        });
    }
}

impl Series {
    /// Appends the series in Prometheus' text format: one line, or a histogram's buckets, sum and
    /// count.
    fn write(&self, text: &mut String, name: &str, labels: &str) {
        let value = self.value;
        let Some(total) = self.buckets.last() else {
            let _ = if value == f64::INFINITY {
                writeln!(text, "{name}{{{labels}}} +Inf")
            } else {
                writeln!(text, "{name}{{{labels}}} {value}")
            };
            return;
        };
        for (bound, count) in BOUNDS.iter().zip(&self.buckets) {
            let _ = writeln!(text, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}");
        }
        let _ = writeln!(text, "{name}_bucket{{{labels},le=\"+Inf\"}} {total}");
        let _ = writeln!(text, "{name}_sum{{{labels}}} {value}");
        let _ = writeln!(text, "{name}_count{{{labels}}} {total}");
    }
}

#[cfg(test)]
impl Exposition {
    /// Returns the largest number of series that any metric has.
    pub(super) fn series_most/*>series_count_max*/(&self) -> usize {
        self.sums.values().map(Sums::len).max().unwrap_or(0)
    }
}
