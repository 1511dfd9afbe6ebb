//! The workload `degraded`: one node is dead, slow, full or partly cut off for the whole run, and
//! the others must keep serving.
//!
//! Fault model: one node of three or five has one of the [`LASTING_FAULTS`]. Clients reach all
//! nodes, and use Kafka's protocol.
//!
//! Properties:
//!
//! - **Progress** (`client.rs`, `load.rs`): each operation of long-lived and new clients succeeds
//!   within a time limit.
//! - **Bounds** (`bounds.rs`): partitions receive many times their retention, and no node's disk
//!   usage or memory grows with it.
//! - **True verdicts** (`health_checker.rs`): positive verdicts of `corelog cluster health` and
//!   `may-stop` are correct, whenever the commands run.
//! - The history has no anomaly, and the cluster is healthy again after the fault.

mod bounds;
mod client;
mod health_checker;
mod load;
mod retention;
mod run;
mod victim;

pub use health_checker::HealthVerdictCounts;
pub use run::{DegradedReport, degraded};
pub use victim::LASTING_FAULTS;
