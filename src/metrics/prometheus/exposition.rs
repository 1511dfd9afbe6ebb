//! Sums up the figures of all intervals, and writes them in Prometheus' text format.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use super::table::{Kind, METRICS, Metric, READY, READY_HELP, Rows, Source};
use crate::{Figures, Latencies, NAMED_MAX};

/// The upper bounds of every histogram's buckets, in seconds.
const BOUNDS: [f64; 17] = [
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0, 30.0,
];
/// The counter of a topic or client that is named again within so many intervals goes on where it was.
const HIDDEN_INTERVALS_MAX: u64 = 3600;
/// Unless a metric has more series than this.
const SERIES_MAX: usize = 4 * NAMED_MAX;

/// What `/metrics` shows of the figures.
#[derive(Default)]
pub struct Exposition {
    last: Option<Arc<Figures>>,
    intervals: u64,
    /// By the metric's place in the table. Gauges have none.
    sums: BTreeMap<usize, Sums>,
}

/// By their labels, as they are written.
type Sums = BTreeMap<String, Series>;

#[derive(Default)]
struct Series {
    value: f64,
    /// Of a histogram: a count for each bound, and the count of all.
    buckets: Vec<u64>,
    /// The last interval that had it.
    seen: u64,
}

/// Adds one interval to the series of a metric.
struct Adder<'a> {
    metric: &'a Metric,
    sums: &'a mut Sums,
    interval: u64,
    labels: String,
}

impl Exposition {
    pub fn add(&mut self, figures: Arc<Figures>) {
        self.intervals += 1;
        for (place, metric) in METRICS.iter().enumerate() {
            if metric.kind == Kind::Gauge {
                continue;
            }
            let sums = self.sums.entry(place).or_default();
            read(metric, &figures, sums, self.intervals);
            if matches!(metric.source, Source::Current(_)) {
                forget(sums, self.intervals);
            }
        }
        self.last = Some(figures);
    }

    /// Whole lines.
    pub fn text(&self, is_ready: bool) -> String {
        let mut text = String::new();
        head(&mut text, READY, Kind::Gauge, READY_HELP);
        let _ = writeln!(text, "{READY} {}", u8::from(is_ready));
        let Some(figures) = &self.last else {
            return text;
        };
        let node = format!("node=\"{}\"", figures.node);
        for (place, metric) in METRICS.iter().enumerate() {
            let mut fresh = Sums::new();
            let sums = match (self.sums.get(&place), metric.source) {
                (Some(sums), Source::Lasting(_) | Source::Current(_)) => sums,
                _ => {
                    read(metric, figures, &mut fresh, self.intervals);
                    read_tally(metric, &mut fresh, self.intervals);
                    &fresh
                }
            };
            let lasts = matches!(metric.source, Source::Lasting(_));
            let name = format!("corelog_{}", metric.name);
            head(&mut text, &name, metric.kind, metric.help);
            for (labels, series) in sums {
                if lasts || series.seen == self.intervals {
                    series.write(&mut text, &name, &format!("{node}{labels}"));
                }
            }
        }
        text
    }
}

fn read(metric: &Metric, figures: &Figures, sums: &mut Sums, interval: u64) {
    if let Source::Lasting(read) | Source::Current(read) = metric.source {
        read(figures, &mut Adder::new(metric, sums, interval));
    }
}

fn read_tally(metric: &Metric, sums: &mut Sums, interval: u64) {
    if let Source::Tally(tally) = metric.source {
        let mut adder = Adder::new(metric, sums, interval);
        for (label, value) in tally.values() {
            adder.put(&[&label], value);
        }
    }
}

/// Drops the series that have been hidden for long, or for longest if there are too many.
fn forget(sums: &mut Sums, interval: u64) {
    let mut oldest = interval.saturating_sub(HIDDEN_INTERVALS_MAX);
    if sums.len() > SERIES_MAX {
        let mut seen: Vec<u64> = sums.values().map(|series| series.seen).collect();
        let (_, last_dropped, _) = seen.select_nth_unstable(sums.len() - SERIES_MAX - 1);
        oldest = oldest.max(*last_dropped + 1).min(interval);
    }
    sums.retain(|_, series| series.seen >= oldest);
}

fn head(text: &mut String, name: &str, kind: Kind, help: &str) {
    let _ = writeln!(text, "# HELP {name} {help}.\n# TYPE {name} {}", kind.name());
}

impl<'a> Adder<'a> {
    fn new(metric: &'a Metric, sums: &'a mut Sums, interval: u64) -> Self {
        Self {
            metric,
            sums,
            interval,
            labels: String::new(),
        }
    }

    /// Rows with the same labels share a series: Prometheus refuses a second one.
    fn change(&mut self, values: &[&str], change: impl FnOnce(&mut Series)) {
        self.labels.clear();
        for (name, value) in self.metric.labels.iter().zip(values) {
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
        let series = match self.sums.get_mut(&self.labels) {
            Some(series) => series,
            None => self.sums.entry(self.labels.clone()).or_default(),
        };
        series.seen = self.interval;
        change(series);
    }
}

impl Rows for Adder<'_> {
    fn put(&mut self, labels: &[&str], value: f64) {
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
    fn write(&self, text: &mut String, name: &str, labels: &str) {
        let value = self.value;
        let Some(all) = self.buckets.last() else {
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
        let _ = writeln!(text, "{name}_bucket{{{labels},le=\"+Inf\"}} {all}");
        let _ = writeln!(text, "{name}_sum{{{labels}}} {value}");
        let _ = writeln!(text, "{name}_count{{{labels}}} {all}");
    }
}

#[cfg(test)]
impl Exposition {
    pub(super) fn series_most(&self) -> usize {
        self.sums.values().map(Sums::len).max().unwrap_or(0)
    }
}
