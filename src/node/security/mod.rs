//! How a node gets its certificate and keeps it fresh, and the commands `corelog security …`.
//!
//! Start reading at `start.rs`. Machines that join and the commands talk to a node on its port for peers, by the
//! requests of `messages.rs`. `corelog-peers` has the TLS between nodes, and `corelog-tls` the authority.

mod anonymous;
mod attendant;
mod auditor;
mod caller;
mod enrolment;
mod entries;
mod grants;
mod keeper;
mod ledger;
mod messages;
mod rollout;
mod rotation;
mod setup;
pub(crate) mod start;

pub use ledger::USES_MAX;
pub use messages::{Authorities, ListedToken, Status};
pub use rollout::{Enabled, NodeReport, Operator};
pub use rotation::Rotation;
pub(crate) use setup::tls_of_a_tool;
pub use setup::{authority, init, stored_level};
