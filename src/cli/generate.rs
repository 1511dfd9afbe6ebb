//! `corelog generate`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use corelog_metrics::prometheus::{AlertOptions, dashboard, rule_file};

use super::common::{print, run};
use super::quantity::parse_duration;

/// Print alerts for Prometheus, or a dashboard for Grafana.
#[derive(Args)]
pub(crate) struct Generate {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Print ten alerting rules, as a file for Prometheus' rule_files.
    #[command(
        after_help = "For example: corelog generate alerts > /etc/prometheus/corelog.rules.yml"
    )]
    Alerts {
        /// Prometheus' scrape_interval for the nodes. The times in the rules are multiples of it.
        #[arg(long, value_name = "TIME", default_value = "15s", value_parser = parse_interval)]
        scrape_interval: Duration,
        /// Alert on a group that has the hint lagging_group once a record has waited for it this long.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
        lag: Duration,
        /// Where the manual's pages are, for the link in each alert.
        #[arg(long, value_name = "URL", default_value = "docs")]
        manual: String,
    },
    /// Print a dashboard as JSON, for Grafana's import.
    Grafana,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let useful = Duration::from_secs(1)..=Duration::from_secs(3600);
    let interval = Some(parse_duration(text)?).filter(|interval| useful.contains(interval));
    interval
        .ok_or_else(|| "give a time from 1s to 1h: the metrics change once per second".to_owned())
}

impl Generate {
    pub(crate) fn run(self) -> ExitCode {
        let text = match self.what {
            What::Alerts {
                scrape_interval,
                lag,
                manual,
            } => rule_file(&AlertOptions {
                scrape_interval,
                lag_max: lag,
                manual,
            }),
            What::Grafana => format!("{:#}\n", dashboard()),
        };
        run(async move { print(&text) })
    }
}
