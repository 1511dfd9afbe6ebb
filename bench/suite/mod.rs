//! `corelog bench suite`: standard loads for any broker that speaks Kafka's protocol.
//!
//! `steps` defines the loads from the flags alone, so every broker gets the same ones. `plan` adds
//! their time and disk space on one cluster, and `runner` runs them on the topics of `topics`.
//! `result` is suite.json. `page` renders one result, or two for `comparison`.

pub(crate) mod comparison;
mod page;
pub(crate) mod plan;
pub(crate) mod result;
pub(crate) mod runner;
pub(crate) mod steps;
mod topics;

#[cfg(test)]
mod suite_test;
