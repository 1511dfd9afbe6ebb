//! Histories of what clients did and saw, and the one checker of them. The simulator and the tests with real processes
//! both use it. Anomalies have the names of Jepsen's Kafka workload.
//!
//! It does no I/O, and shares no code with what it judges.

mod anomaly;
mod check;
#[cfg(test)]
mod checker_test;
mod facts;
mod fates;
mod history;

pub use anomaly::{Anomaly, Kind};
pub use check::{Checker, check};
pub use history::{
    Action, Counts, History, Key, Operation, OperationId, Outcome, Process, Transaction, Value,
    View,
};
