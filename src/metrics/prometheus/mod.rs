//! Prometheus support: the table of metrics, their text format, and the alerts and dashboard that
//! query them.

mod alerts;
mod dashboard;
mod exposition;
#[cfg(test)]
mod exposition_test;
mod scrape;
mod table;

pub use alerts::{AlertOptions, alert_rules_yaml};
pub use dashboard::dashboard;
pub use exposition::Exposition;
pub use scrape::{FilteredScrape, Scrape};
pub use table::{MetricDescription, MetricKind, describe_metric_table};
