//! Writes the alerts of the table of troubles as Prometheus' rules.

use std::fmt::Write;
use std::time::Duration;

use crate::troubles::TROUBLES;

/// A rate is taken over so many scrapes, so that one of them may fail.
const WINDOW_SCRAPES: u32 = 4;

#[derive(Clone, Debug)]
pub struct AlertOptions {
    /// Prometheus' `scrape_interval`. All times of the rules are multiples of it.
    pub scrape_interval: Duration,
    /// The alert about a group that lags is held back until a record has waited for so long.
    pub lag_max: Duration,
    /// Where the pages of the manual are.
    pub manual: String,
}

/// A file for `rule_files`, in YAML.
pub fn rule_file(options: &AlertOptions) -> String {
    let scrapes = |count: u32| duration(options.scrape_interval.saturating_mul(count));
    let window = scrapes(WINDOW_SCRAPES);
    let lag = options.lag_max.as_secs_f64();
    let block = |text: &str, indent: usize| {
        let text = text
            .replace("WINDOW", &window)
            .replace("LAG", &lag.to_string());
        format!("|-\n{text}").replace('\n', &format!("\n{:indent$}", ""))
    };
    let mut file = format!(
        "# Made by `corelog generate alerts`. The label `job` tells clusters apart.\n\
         groups:\n  - name: corelog\n    interval: {}\n    rules:\n",
        scrapes(1)
    );
    for trouble in TROUBLES {
        let page = format!("{}/{}", options.manual.trim_end_matches('/'), trouble.page);
        let _ = writeln!(
            file,
            "      - alert: {}\n        expr: {}\n        for: {}\n        labels:\n          severity: {}\n        \
             annotations:\n          summary: {}\n          runbook_url: {}",
            trouble.alert,
            block(&trouble.query(trouble.expression, ""), 10),
            scrapes(trouble.scrapes),
            trouble.severity,
            block(trouble.summary, 12),
            // A string of JSON is one of YAML.
            serde_json::Value::from(page),
        );
    }
    file
}

/// As Prometheus reads it.
fn duration(time: Duration) -> String {
    match time.subsec_millis() {
        0 => format!("{}s", time.as_secs()),
        _ => format!("{}ms", time.as_millis()),
    }
}
