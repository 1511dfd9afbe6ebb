//! `corelog bench sweep`: runs at a series of rates, up to the broker's limit. The curve of latency
//! over load shows where a broker saturates, which a single run can't.

use serde::Serialize;

use crate::output::files;
use crate::output::report;
use crate::output::svg::{Axis, AxisScale, Chart, DataPoint, Series, escape_html};
use crate::{Error, LatencySummary, ProduceRate, RunOutcome, RunSettings, StopSignal, run};

/// The highest rate that a sweep tries, in records per second.
const RATE_MAX: f64 = 1e9;
/// The number of rates to try between the highest that was reached and the lowest that was not.
const BISECTION_STEPS: usize = 3;
/// The number of invalid runs after which a rate counts as not reached. One may be bad luck.
const ATTEMPTS_PER_RATE: usize = 2;

/// The rates that a sweep tries, in records per second.
#[derive(Clone, PartialEq, Debug)]
pub enum SweepRates {
    /// Exactly these rates, in this order.
    Listed(Vec<f64>),
    /// Starts at this rate, doubles it until a rate is not reached, and then bisects.
    DoublingFrom(f64),
}

/// The results of runs at a series of rates, as written to sweep.json.
#[derive(Debug, Serialize)]
pub struct SweepOutcome {
    /// The command line that started the sweep.
    pub command: Vec<String>,
    /// The runs, sorted by requested rate.
    pub points: Vec<SweepPoint>,
    /// The highest requested rate of any valid run, in records per second.
    pub highest_valid_rate_per_s: Option<f64>,
    /// Whether the sweep tried a rate that was not reached.
    pub saturated: bool,
}

/// The main results of one run in a sweep.
#[derive(Debug, Serialize)]
pub struct SweepPoint {
    /// The name of the run's output directory, inside that of the sweep.
    pub folder: String,
    pub requested_rate_per_s: f64,
    /// The rate that was reached, in records per second.
    pub rate_per_s: f64,
    pub valid: bool,
    /// The reasons why the run is invalid.
    pub reasons: Vec<String>,
    pub publish_latency_us: Option<LatencySummary>,
    pub end_to_end_latency_us: Option<LatencySummary>,
}

impl SweepPoint {
    fn new(dir_name: String, requested_rate: f64, outcome: RunOutcome) -> Self {
        Self {
            folder: dir_name,
            requested_rate_per_s: requested_rate,
            rate_per_s: outcome.rate_per_s,
            valid: outcome.valid,
            reasons: outcome.reasons,
            publish_latency_us: outcome.publish_latency_us,
            end_to_end_latency_us: outcome.end_to_end_latency_us,
        }
    }
}

/// Runs the benchmark at each of `rates`, and writes sweep.json and report.html. Each run writes to
/// its own subdirectory.
///
/// # Errors
/// `Usage` if the mode doesn't produce, or a rate is out of range. Also any error of [`run()`].
pub fn sweep(
    settings: &RunSettings,
    rates: &SweepRates,
    command: &[String],
    stop: &StopSignal,
    on_progress: &mut dyn FnMut(&str),
) -> Result<SweepOutcome, Error> {
    validate_sweep(settings, rates)?;
    files::create_dir(&settings.out)?;

    let mut points = Vec::new();
    let mut try_rate = |rate: f64| -> Result<bool, Error> {
        for attempt in 1..=ATTEMPTS_PER_RATE {
            let dir_name = match attempt {
                1 => format!("rate-{rate:.0}"),
                attempt => format!("rate-{rate:.0}-{attempt}"),
            };
            on_progress(&format!("{dir_name}:"));

            let mut settings = settings.clone();
            settings.load.rate = ProduceRate::PerSecond(rate);
            settings.out = settings.out.join(&dir_name);
            let outcome = run(&settings, command, stop, on_progress)?;

            let valid = outcome.valid;
            points.push(SweepPoint::new(dir_name, rate, outcome));
            if valid || stop.is_requested() {
                return Ok(valid);
            }
        }
        Ok(false)
    };

    let saturated = match rates {
        SweepRates::Listed(rates) => try_listed_rates(rates, stop, &mut try_rate)?,
        SweepRates::DoublingFrom(rate) => search_highest_rate(*rate, stop, &mut try_rate)?,
    };

    points.sort_by(|a, b| a.requested_rate_per_s.total_cmp(&b.requested_rate_per_s));
    let valid = points.iter().filter(|point| point.valid);
    let highest = valid
        .map(|point| point.requested_rate_per_s)
        .reduce(f64::max);
    let sweep = SweepOutcome {
        command: command.to_vec(),
        highest_valid_rate_per_s: highest,
        saturated,
        points,
    };

    files::write_text(&settings.out, "sweep.json", &files::to_json(&sweep)?)?;
    files::write_text(
        &settings.out,
        "report.html",
        &render_sweep(settings, &sweep),
    )?;
    Ok(sweep)
}

/// Checks that the mode produces, and that there are rates and all are in range.
fn validate_sweep(settings: &RunSettings, rates: &SweepRates) -> Result<(), Error> {
    if !settings.mode.produces() {
        return Err(Error::usage("a sweep needs a mode that writes"));
    }

    let rates = match rates {
        SweepRates::Listed(rates) => rates.as_slice(),
        SweepRates::DoublingFrom(rate) => std::slice::from_ref(rate),
    };
    let in_range = rates.iter().all(|rate| *rate > 0.0 && *rate <= RATE_MAX);
    if rates.is_empty() || !in_range {
        let message = format!("a sweep needs rates above 0 and at most {RATE_MAX}");
        return Err(Error::usage(message));
    }

    Ok(())
}

/// Calls `try_rate` for each rate until stopped. Returns whether any rate was not reached.
fn try_listed_rates(
    rates: &[f64],
    stop: &StopSignal,
    try_rate: &mut dyn FnMut(f64) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let mut saturated = false;
    for rate in rates {
        saturated |= !try_rate(*rate)?;
        if stop.is_requested() {
            break;
        }
    }
    Ok(saturated)
}

/// Doubles the rate until `try_rate` returns false, and then bisects. Returns whether any rate was
/// not reached.
fn search_highest_rate(
    first_rate: f64,
    stop: &StopSignal,
    try_rate: &mut dyn FnMut(f64) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let mut reached = None;
    let mut rate = first_rate;
    while try_rate(rate)? {
        reached = Some(rate);
        rate *= 2.0;
        if rate > RATE_MAX {
            return Ok(false);
        }
    }
    let Some(mut reached) = reached else {
        return Ok(true);
    };

    let mut missed = rate;
    for _ in 0..BISECTION_STEPS {
        if stop.is_requested() {
            break;
        }

        let middle = ((reached + missed) / 2.0).round();
        if try_rate(middle)? {
            reached = middle;
        } else {
            missed = middle;
        }
    }

    Ok(true)
}

/// Returns the report's opening sentence, which names the highest valid rate. A run may reach its
/// rate and still be invalid, so the sentence is only about validity.
fn sweep_verdict(sweep: &SweepOutcome) -> String {
    let Some(rate) = sweep.highest_valid_rate_per_s else {
        return "No run is valid: the table shows why".to_owned();
    };

    let is_higher = |point: &SweepPoint| point.requested_rate_per_s > rate;
    let limit = if sweep.points.iter().any(is_higher) {
        "the table shows why no higher one is valid"
    } else {
        "no higher one was tried"
    };
    format!("{rate:.0} records/s is the highest valid rate; {limit}")
}

/// Renders the report.html of a sweep.
fn render_sweep(settings: &RunSettings, sweep: &SweepOutcome) -> String {
    let mut body = format!("<p>{}.</p>\n", sweep_verdict(sweep));
    body += &latency_by_load_chart(sweep).to_svg();

    body += "<p>Hollow and dashed where a run is not valid.</p>\n<table><tr><th>records/s</th>\
        <th>reached</th><th>p50 &micro;s</th><th>p99 &micro;s</th><th>p99.9 &micro;s</th>\
        <th>max &micro;s</th><th>valid</th></tr>\n";
    for point in &sweep.points {
        let summary = point.publish_latency_us;
        let cell = |value: Option<f64>| value.map_or("&ndash;".to_owned(), |v| format!("{v:.0}"));
        body += &format!(
            "<tr><td>{:.0}</td><td>{:.0}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td>\
             <td>{}</td></tr>\n",
            point.requested_rate_per_s,
            point.rate_per_s,
            cell(summary.and_then(|s| s.p50)),
            cell(summary.and_then(|s| s.p99)),
            cell(summary.and_then(|s| s.p99_9)),
            cell(summary.map(|s| s.max)),
            if point.valid {
                "yes".to_owned()
            } else {
                escape_html(&point.reasons.join("; "))
            }
        );
    }
    body = report::close_latency_table(&body);

    body += &format!("<pre>{}</pre>\n", escape_html(&sweep.command.join(" ")));
    report::render_page(&format!("{} by load", settings.target.topic), &body)
}

/// Returns a chart of the latency percentiles over the requested rate.
fn latency_by_load_chart(sweep: &SweepOutcome) -> Chart {
    /// Picks one latency from a run, in microseconds.
    type SelectLatency = fn(&SweepPoint) -> Option<f64>;
    let selectors: [(&str, SelectLatency); 5] = [
        ("publish p50", |point| point.publish_latency_us?.p50),
        ("publish p99", |point| point.publish_latency_us?.p99),
        ("publish p99.9", |point| point.publish_latency_us?.p99_9),
        ("publish max", |point| Some(point.publish_latency_us?.max)),
        ("end to end p99", |point| point.end_to_end_latency_us?.p99),
    ];

    let series = selectors.map(|(name, select)| {
        let points = sweep.points.iter().filter_map(|point| {
            Some(DataPoint {
                x: point.requested_rate_per_s,
                y: select(point)? / 1e3,
                uncertain: !point.valid,
            })
        });
        Series {
            name: name.to_owned(),
            points: points.collect(),
            joined: true,
        }
    });

    Chart {
        title: "Latency by load".to_owned(),
        x: Axis {
            title: "records per second".to_owned(),
            scale: AxisScale::Linear,
        },
        y: Axis {
            title: "ms".to_owned(),
            scale: AxisScale::Log,
        },
        series: series
            .into_iter()
            .filter(|s| !s.points.is_empty())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asserts which rates are tried against a broker that accepts up to `limit`.
    fn check(from: f64, limit: f64, expected: &[f64]) {
        let mut tried = Vec::new();
        let mut try_rate = |rate: f64| {
            tried.push(rate);
            Ok(rate <= limit)
        };

        let saturated = search_highest_rate(from, &StopSignal::default(), &mut try_rate).unwrap();
        assert!(saturated);
        assert_eq!(tried, expected);
    }

    #[test]
    fn the_verdict_agrees_with_the_table() {
        for (highest, expected) in [
            (None, "No run is valid"),
            (Some(100.0), "why no higher one is valid"),
            (Some(200.0), "no higher one was tried"),
        ] {
            let points = [100.0, 200.0].map(|rate| SweepPoint {
                folder: String::new(),
                requested_rate_per_s: rate,
                rate_per_s: rate,
                valid: highest == Some(rate),
                reasons: Vec::new(),
                publish_latency_us: None,
                end_to_end_latency_us: None,
            });

            let text = sweep_verdict(&SweepOutcome {
                command: Vec::new(),
                points: points.into(),
                highest_valid_rate_per_s: highest,
                saturated: true,
            });
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn rates_close_in_on_what_the_broker_takes() {
        check(
            1000.0,
            5100.0,
            &[1000.0, 2000.0, 4000.0, 8000.0, 6000.0, 5000.0, 5500.0],
        );
        check(1000.0, 10.0, &[1000.0]);

        let stop = StopSignal::default();
        stop.request();
        let mut count = 0;
        let mut try_rate = |_| {
            count += 1;
            Ok(count < 3)
        };
        assert!(search_highest_rate(1.0, &stop, &mut try_rate).unwrap());
        assert_eq!(count, 3);
    }
}
