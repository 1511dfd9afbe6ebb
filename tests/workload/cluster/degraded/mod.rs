//! One node is dead, slow, full or half cut off for the whole run, and the others go on.
//!
//! Fault model: one of the [`LASTING_FAULTS`], of one node out of three or five. Clients reach all nodes, and speak Kafka's protocol.
//!
//! Properties:
//!
//! - **Progress** (`client.rs`, `load.rs`): each request of old and new clients succeeds within a bound.
//! - **Bounds** (`bounds.rs`): partitions get many times their retention, and no node's disk or memory grows with that.
//! - **Truth** (`answers.rs`): what `corelog cluster health` and `may-stop` say at random moments is tested.
//! - The history has no anomaly, and the cluster is healthy again after the fault.

mod answers;
mod bounds;
mod client;
mod load;
mod run;
mod victim;

pub use answers::Answers;
pub use run::{Endured, degraded};
pub use victim::LASTING_FAULTS;
