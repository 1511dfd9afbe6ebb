//! From the samples of the cores to the [`Figures`](corelog_metrics::Figures) of the node.
//!
//! `sampling` and `mirrors` run on each core. All else runs on the housekeeping thread, and asks no core for anything.

mod clients;
mod cluster;
mod groups;
mod mirrors;
mod observer;
#[cfg(test)]
mod observer_test;
mod requests;
mod sampling;
mod topics;

pub(crate) use observer::Observer;
pub(crate) use sampling::{Sample, Samples, spawn_samplers};
