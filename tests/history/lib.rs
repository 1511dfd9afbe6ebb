//! Histories of client operations, and their consistency checker. Both the simulator and the tests
//! with real processes use it. Anomalies are named as in Jepsen's Kafka workload.
//!
//! This crate does no I/O, and shares no logic with the broker that it checks.

mod anomaly;
mod check;
#[cfg(test)]
mod checker_test;
pub mod excuses;
mod facts;
mod history;
mod transactions;
mod waivers;

pub use anomaly::{Anomaly, AnomalyKind};
pub use check::{HistoryChecker, check};
pub use history::{
    Action, History, HistoryCounts, Key, Operation, OperationId, Outcome, Process, ReadIsolation,
    Transaction, Value,
};
