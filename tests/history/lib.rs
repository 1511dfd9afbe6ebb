//! Histories of client operations, and their consistency checker. Both the simulator and the tests
//! with real processes use it. Anomalies are named as in Jepsen's Kafka workload.
//!
//! This crate does no I/O, and shares no logic with the broker that it checks.

mod anomaly;
mod check;
#[cfg(test)]
mod checker_test;
mod facts;
mod fates/*>transactions*/;
mod history;

pub use anomaly::{Anomaly, Kind};
pub use check::{Checker, check};
pub use history::{
    Action, Counts, History, Key, Operation, OperationId, Outcome, Process, Transaction, Value,
    View,
};
