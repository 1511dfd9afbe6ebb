//! `corelog bench compare A B`: whether B differs from A, and by how much, with confidence
//! intervals.

use std::path::Path;

use serde::Serialize;
use serde_json::Value;

use crate::bootstrap::{self, Compared, Dense, Estimate};
use crate::folder::Folder;
use crate::histogram::{Sparse, Times, add, times};
use crate::summary::{PARTS, is_told};
use crate::svg::escape;
use crate::{Error, files, report};

/// The runs that each side needs for resampling by run. With fewer, their seconds are resampled.
const RUNS_MIN: usize = 5;
/// The intervals, of about a second each, that each side needs for resampling by interval.
const INTERVALS_MIN: usize = 5;
/// JSON pointers to the settings that may differ between A and B without a warning.
const FREE/*>IGNORED_SETTINGS*/: [&str; 3] = ["/out", "/target/bootstrap", "/target/topic"];

/// The result of comparing the runs of A and B, as written to compare.json.
#[derive(Debug, Serialize)]
pub struct Comparison {
    /// The conclusion in one line, usually about the p99 of the publish latency.
    pub verdict: String,
    /// Whether all runs were valid. Otherwise `verdict` holds the reason instead of a conclusion.
    pub valid: bool,
    pub runs_a: usize,
    pub runs_b: usize,
    /// How the confidence intervals were computed.
    pub method: String,
    /// Circumstances that weaken the comparison, such as settings that differ.
    pub warnings: Vec<String>,
    /// One entry per compared metric.
    pub lines: Vec<Compare>,
}

/// One metric, compared between A and B.
#[derive(Clone, Debug, Serialize)]
pub struct Compare/*>MetricComparison*/ {
    /// The metric's name, such as `publish p99`.
    #[serde(rename = "what")]
    pub what/*>name*/: String,
    pub unit: &'static str,
    pub a: Estimate,
    pub b: Estimate,
    /// B divided by A.
    pub ratio: Estimate,
    /// Whether B is better or worse, and by how many percent, as text.
    pub verdict: String,
}

/// Compares the runs stored under `a` and `b`, and writes compare.json and report.html to `out`.
/// Each side is the directory of one run, or a directory of such directories.
///
/// # Errors
/// `Usage` if a side has no runs, or its runs are too short. `Io` if a file can't be read or
/// written.
pub fn compare(a: &Path, b: &Path, out: Option<&Path>) -> Result<Comparison, Error> {
    let runs_a = Folder::all(a)?;
    let runs_b = Folder::all(b)?;
    let by_runs = runs_a.len() >= RUNS_MIN && runs_b.len() >= RUNS_MIN;
    let lines = if by_runs {
        by_run(&runs_a, &runs_b)
    } else {
        by_interval(&runs_a, &runs_b)?
    };
    let invalid_reasons = |side: &str, runs: &[Folder]| -> Vec<String> {
        let run_reasons = runs.iter().flat_map(Folder::reasons);
        run_reasons.map(|reason| format!("a run of {side} is not valid: {reason}"))
            .collect()
    };
    let problems = [invalid_reasons("A", &runs_a), invalid_reasons("B", &runs_b)].concat();
    let mut warnings = problems.clone();
    warnings.extend(differences(&runs_a, &runs_b));
    if by_runs && !is_interleaved(&runs_a, &runs_b) {
        warnings.push("the runs did not take turns: the host may have changed between".to_owned());
    }
    if !by_runs {
        warnings.push(format!(
            "fewer than {RUNS_MIN} runs on a side: the intervals hold what varies within a run only"
        ));
    }
    let comparison = Comparison {
        verdict: verdict(&lines, problems.first()),
        valid: problems.is_empty(),
        runs_a: runs_a.len(),
        runs_b: runs_b.len(),
        method: if by_runs {
            "bootstrap over runs, 95 %".to_owned()
        } else {
            "bootstrap over seconds, 95 %".to_owned()
        },
        warnings,
        lines,
    };
    if let Some(out) = out {
        files::make(out)?;
        files::write_text(out, "compare.json", &files::json(&comparison)?)?;
        let page = page(&comparison, &runs_a, &runs_b);
        files::write_text(out, "report.html", &page)?;
    }
    Ok(comparison)
}

/// Builds the entry for one metric. B counts as different only if the confidence interval of the
/// ratio excludes 1.
fn line/*>compare_metric*/(name: String, unit: &'static str, more_is_better: bool, estimates: Compared) -> Compare {
    let Compared { a, b, ratio } = estimates;
    let percent_change = |ratio: f64| (ratio - 1.0) * 100.0;
    let (if_higher, if_lower) = if more_is_better {
        ("better", "worse")
    } else {
        ("worse", "better")
    };
    let conclusion = match (ratio.low > 1.0, ratio.high < 1.0) {
        (true, _) => format!("B is {if_higher}"),
        (_, true) => format!("B is {if_lower}"),
        _ => "no difference shown".to_owned(),
    };
    Compare {
        verdict: format!(
            "{conclusion}: {:+.1} % [{:+.1}, {:+.1}]",
            percent_change(ratio.value),
            percent_change(ratio.low),
            percent_change(ratio.high)
        ),
        what: name,
        unit,
        a,
        b,
        ratio,
    }
}

/// Compares the rate, latencies and pauses by resampling whole runs. Skips a metric that any run
/// lacks.
fn by_run/*>compare_by_run*/(a: &[Folder], b: &[Folder]) -> Vec<Compare> {
    let metric_values = |runs: &[Folder], pointer: &str| -> Option<Vec<f64>> {
        let values = runs.iter().map(|run| run.result.pointer(pointer)?.as_f64());
        values.collect()
    };
    let both_sides = |pointer: &str| Some((metric_values(a, pointer)?, metric_values(b, pointer)?));
    let mut lines = Vec::new();
    if let Some((a, b)) = both_sides("/rate_per_s") {
        lines.push(line(
            "rate".to_owned(),
            "1/s",
            true,
            bootstrap::runs(&a, &b),
        ));
    }
    for (key, name) in [("publish", "publish"), ("end_to_end", "end to end")] {
        for (percentile, _) in PARTS {
            if let Some((a, b)) = both_sides(&format!("/{key}_latency_us/{percentile}")) {
                let estimates = bootstrap::runs(&a, &b);
                lines.push(line(format!("{name} {percentile}"), "us", false, estimates));
            }
        }
    }
    for (pointer, name) in [
        ("/longest_pause_ms", "longest pause"),
        ("/event_pause_ms/max", "longest pause after an event"),
    ] {
        if let Some((a, b)) = both_sides(pointer) {
            let estimates = bootstrap::runs(&a, &b);
            lines.push(line(name.to_owned(), "ms", false, estimates));
        }
    }
    lines
}

/// Compares the latency percentiles by resampling the seconds of all runs.
///
/// # Errors
/// `Usage` if the runs are too short for any percentile.
fn by_interval/*>compare_by_interval*/(a: &[Folder], b: &[Folder]) -> Result<Vec<Compare>, Error> {
    let histograms = |runs: &[Folder], select: fn(&Folder) -> &[Sparse]| {
        let intervals: Vec<Sparse> = runs.iter().flat_map(|run| select(run).to_vec()).collect();
        Dense::new(&intervals)
    };
    /// Picks one latency's histograms from a run.
    type Pick/*>SelectHistograms*/ = fn(&Folder) -> &[Sparse];
    let selectors: [(&str, Pick); 2] = [
        ("publish", |run| &run.publish),
        ("end to end", |run| &run.end_to_end),
    ];
    let mut lines = Vec::new();
    for (name, select) in selectors {
        let a = histograms(a, select);
        let b = histograms(b, select);
        if a.len() < INTERVALS_MIN || b.len() < INTERVALS_MIN {
            continue;
        }
        let samples = a.samples().min(b.samples());
        let reportable = PARTS.iter().filter(|(_, quantile)| is_told(samples, *quantile));
        let quantiles: Vec<f64> = reportable.clone().map(|(_, quantile)| *quantile).collect();
        let estimates = bootstrap::intervals(&a, &b, &quantiles);
        for ((percentile, _), estimates) in reportable.zip(estimates) {
            let micros = Compared {
                a: micros(estimates.a),
                b: micros(estimates.b),
                ratio: estimates.ratio,
            };
            lines.push(line(format!("{name} {percentile}"), "us", false, micros));
        }
    }
    if lines.is_empty() {
        let message = format!("both sides need {INTERVALS_MIN} seconds and 200 samples or more");
        return Err(Error::usage(message));
    }
    Ok(lines)
}

fn micros/*>nanos_to_micros*/(nanos: Estimate) -> Estimate {
    Estimate {
        value: nanos.value / 1e3,
        low: nanos.low / 1e3,
        high: nanos.high / 1e3,
    }
}

/// Returns the conclusion about the highest available publish percentile up to p99, or else about
/// the first metric. An invalid run prevents any conclusion.
fn verdict/*>overall_verdict*/(lines: &[Compare], invalid_reason: Option<&String>) -> String {
    if let Some(reason) = invalid_reason {
        return format!("no verdict: {reason}");
    }
    let publish = lines.iter().rev();
    let mut publish = publish.filter(|line| {
        let names = ["publish p99", "publish p90", "publish p50"];
        names.contains(&line.what.as_str())
    });
    match publish.next().or(lines.first()) {
        Some(line) => format!("{}: {}", line.what, line.verdict),
        None => "no verdict: the runs have no figure in common".to_owned(),
    }
}

/// Returns a warning for each benchmark or durability setting that differs between the first runs
/// of A and B.
fn differences/*>setting_differences*/(a: &[Folder], b: &[Folder]) -> Vec<String> {
    let (Some(a), Some(b)) = (a.first(), b.first()) else {
        return Vec::new();
    };
    let mut warnings = Vec::new();
    for section in ["settings", "durability"] {
        walk("", &a.result[section], &b.result[section], &mut warnings);
    }
    warnings
}

/// Adds a warning for each value that differs between `a` and `b`, recursively. `pointer` is the
/// JSON pointer of both.
fn walk/*>diff_json*/(pointer: &str, a: &Value, b: &Value, warnings: &mut Vec<String>) {
    match (a, b) {
        _ if a == b || FREE.contains(&pointer) => {}
        (Value::Object(fields_a), Value::Object(fields_b)) => {
            let mut keys: Vec<&String> = fields_a.keys().chain(fields_b.keys()).collect();
            keys.sort();
            keys.dedup();
            for key in keys {
                walk(&format!("{pointer}/{key}"), &a[key], &b[key], warnings);
            }
        }
        _ => warnings.push(format!(
            "{} differs: A {a}, B {b}",
            pointer.trim_start_matches('/')
        )),
    }
}

/// Returns whether the runs of A and B alternated in time.
fn is_interleaved(a: &[Folder], b: &[Folder]) -> bool {
    let starts_a = a.iter().map(|run| (run.started_ms(), 'a'));
    let starts_b = b.iter().map(|run| (run.started_ms(), 'b'));
    let mut starts: Vec<_> = starts_a.chain(starts_b).collect();
    starts.sort_unstable();
    // If one side has more runs, its last ones can't alternate.
    let paired_count = 2 * a.len().min(b.len());
    starts.windows(2)
        .take(paired_count.saturating_sub(1))
        .all(|pair| matches!(pair, [x, y] if x.1 != y.1))
}

/// Renders the report.html of a comparison.
fn page/*>render_comparison*/(comparison: &Comparison, a: &[Folder], b: &[Folder]) -> String {
    let mut body = format!("<p>{}</p>\n", escape(&comparison.verdict));
    for warning in &comparison.warnings {
        body += &format!("<p class=\"bad\">{}</p>\n", escape(warning));
    }
    body += &format!(
        "<p>{}; {} runs of A, {} of B.</p>\n<table><tr><th></th><th>A</th><th>B</th>\
         <th>verdict</th></tr>\n",
        comparison.method, comparison.runs_a, comparison.runs_b
    );
    let cell = |estimate: &Estimate| {
        let Estimate { value, low, high } = estimate;
        format!("<td>{value:.1} [{low:.1}, {high:.1}]</td>")
    };
    for line in &comparison.lines {
        body += &format!(
            "<tr><td>{} ({})</td>{}{}<td>{}</td></tr>\n",
            escape(&line.what),
            line.unit,
            cell(&line.a),
            cell(&line.b),
            escape(&line.verdict)
        );
    }
    body += "</table>\n";
    let merged =
        |runs: &[Folder], select: fn(&Folder) -> &[Sparse]| merge(runs.iter().flat_map(select));
    let publish: fn(&Folder) -> &[Sparse] = |run| &run.publish;
    let end_to_end: fn(&Folder) -> &[Sparse] = |run| &run.end_to_end;
    let curves = report::curves(&[
        ("publish A", &merged(a, publish)),
        ("publish B", &merged(b, publish)),
        ("end to end A", &merged(a, end_to_end)),
        ("end to end B", &merged(b, end_to_end)),
    ]);
    body += &curves.svg();
    report::page("A against B", &body)
}

/// Sums sparse histograms into one full histogram.
fn merge/*>merge_histograms*/<'a>(histograms: impl Iterator<Item = &'a Sparse>) -> Times {
    let mut sum = times();
    let mut expanded = times();
    for sparse in histograms {
        sparse.fill(&mut expanded);
        add(&mut sum, &expanded);
    }
    sum
}
