//! How a node gets its certificate and keeps it fresh, and the commands `corelog security …`.
//!
//! Start reading at `start.rs`. Machines that join and the commands talk to a node on its port for peers, by the
//! requests of `messages.rs`. `corelog-peers` has the TLS between nodes, and `corelog-tls` the authority.

pub(crate) mod anonymous;
mod attendant;
mod caller;
mod enrolment;
mod keeper;
mod messages;
mod owner;
mod rollout;
mod setup;
pub(crate) mod start;

pub use messages::Status;
pub use rollout::{Enabled, NodeReport, Operator};
pub(crate) use setup::tls_of_a_tool;
pub use setup::{authority, init};
