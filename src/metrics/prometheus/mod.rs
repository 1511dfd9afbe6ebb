//! Prometheus support: the table of metrics, their text format, and the alerts and dashboard that
//! query them.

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
