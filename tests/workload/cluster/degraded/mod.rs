//! One node is dead, slow, full or half cut off for the whole run, and the others go on.
//!
//! Fault model: one [`Fault`] of one node out of three or five. Clients reach all nodes, and speak Kafka's protocol.
//!
//! Properties:
//!
//! - **Progress** (`client.rs`, `load.rs`): each request of old and new clients succeeds within a bound.
//! - **Bounds** (`bounds.rs`): partitions get many times their retention, and no node's disk or memory grows with that.
//! - **Truth** (`operator.rs`): what `corelog cluster health` and `may-stop` say at random moments is tested.
//! - The history has no anomaly, and the cluster is healthy again after the fault.

mod bounds;
mod client;
mod fault;
mod load;
mod operator;
mod run;

pub use fault::Fault;
pub use operator::Answers;
pub use run::{Endured, degraded};
