//! Aggregates the samples of the cores into the [metrics](corelog_metrics::IntervalMetrics) of the
//! node.
//!
//! `sampling` and `mirrors` run on each core. Everything else runs on the housekeeping thread, and
//! sends no request to a core.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod clients;
mod cluster;
mod collector;
#[cfg(test)]
mod collector_test;
mod groups;
mod mirrors;
mod requests;
mod sampling;
mod tier;
mod topics;
mod unmeasured;

pub use collector::MetricsCollector;
pub use sampling::{MetricsSample, SampleSender, spawn_samplers};
