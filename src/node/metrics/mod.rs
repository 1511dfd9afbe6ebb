//! Aggregates the samples of the cores into the [metrics](corelog_metrics::IntervalMetrics) of the
//! node.
//!
//! `sampling` and `mirrors` run on each core. Everything else runs on the housekeeping thread, and
//! sends no request to a core.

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

pub(crate) use collector::MetricsCollector;
pub(crate) use sampling::{MetricsSample, SampleSender, spawn_samplers};
