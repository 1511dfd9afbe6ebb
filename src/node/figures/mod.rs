//! Aggregates the samples of the cores into the [metrics](corelog_metrics::Figures) of the node.
//!
//! `sampling` and `mirrors` run on each core. Everything else runs on the housekeeping thread, and
//! sends no request to a core.

mod clients;
mod cluster;
mod groups;
mod mirrors;
mod observer/*>collector*/;
#[cfg(test)]
mod observer_test/*>collector_test*/;
mod requests;
mod sampling;
mod topics;

pub(crate) use observer::Observer;
pub(crate) use sampling::{Sample, Samples, spawn_samplers};
