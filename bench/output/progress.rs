//! The progress line that a run prints every second.

use std::time::Duration;

use corelog_base::Monotonic;

use crate::clock;
use crate::measure::histogram::LatencyHistogram;
use crate::measure::totals::RunTotals;
use crate::settings::RunSettings;

/// The shortest interval that gets a line. The end of a run has shorter ones.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Passes a line to its callback for each interval of a run.
pub(crate) struct ProgressLines<'a> {
    settings: &'a RunSettings,
    on_progress: &'a mut dyn FnMut(&str),
    interval_start: Monotonic,
}

impl<'a> ProgressLines<'a> {
    pub(crate) fn new(settings: &'a RunSettings, on_progress: &'a mut dyn FnMut(&str)) -> Self {
        Self { settings, on_progress, interval_start: clock::now() }
    }

    /// Reports the interval that `totals` has just added.
    pub(crate) fn report(&mut self, totals: &RunTotals) {
        let now = clock::now();
        let elapsed = now.since(std::mem::replace(&mut self.interval_start, now));
        if elapsed >= INTERVAL_MIN {
            (self.on_progress)(&format_line(self.settings, totals, now, elapsed));
        }
    }
}

/// Formats the rates and latencies of the latest interval, which lasted for `elapsed`.
fn format_line(
    settings: &RunSettings,
    totals: &RunTotals,
    now: Monotonic,
    elapsed: Duration,
) -> String {
    let window = totals.published.window;
    let latest = &totals.latest;
    let mut line = match window.begin.since(now) {
        left if !left.is_zero() => format!("warm-up, {:.0} s left", left.as_secs_f64().ceil()),
        _ => format!("{:4.0} s", now.since(window.begin).as_secs_f64()),
    };

    let seconds = elapsed.as_secs_f64().max(1e-3);
    if settings.mode.produces() {
        let requests = latest.published.acknowledged_total as f64;
        let records = requests * settings.load.batch as f64 / seconds;
        line += &format!("  {records:.0}/s written{}", format_latencies(&latest.published.publish));
    }
    if settings.mode.consumes() {
        let records = latest.consumed.records as f64 / seconds;
        line += &format!("  {records:.0}/s read{}", format_latencies(&latest.consumed.end_to_end));
    }
    if latest.published.late > 0 {
        line += &format!("  {} late", latest.published.late);
    }

    line
}

/// Formats p50, p99 and the maximum in milliseconds. Returns an empty string without samples.
fn format_latencies(latencies: &LatencyHistogram) -> String {
    if latencies.is_empty() {
        return String::new();
    }
    let ms = |nanos: u64| nanos as f64 / 1e6;
    format!(
        ", p50 {:.2} p99 {:.2} max {:.2} ms",
        ms(latencies.value_at_quantile(0.5)),
        ms(latencies.value_at_quantile(0.99)),
        ms(latencies.max())
    )
}
