//! The figures for Prometheus: the table of metrics, their text, and the alerts and the dashboard that read them.

mod alerts;
mod dashboard;
mod exposition;
#[cfg(test)]
mod exposition_test;
mod table;

pub use alerts::{AlertOptions, rule_file};
pub use dashboard::dashboard;
pub use exposition::Exposition;
pub use table::{Description, Kind, described};
