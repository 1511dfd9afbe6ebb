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

mod answers/*>health_checker*/;
mod bounds;
mod client;
mod load;
mod run;
mod victim;

pub use answers::Answers;
pub use run::{Endured, degraded};
pub use victim::LASTING_FAULTS;
