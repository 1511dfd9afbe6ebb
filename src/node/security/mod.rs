//! Obtains and renews a node's certificate, and implements the `corelog security` commands.
//!
//! Start reading at `start.rs`. Joining machines and the commands send the requests of
//! `messages.rs` to a node's peer port. `corelog-peers` has the TLS between nodes, and
//! `corelog-tls` has the authority.

mod anonymous;
mod attendant/*>handler*/;
mod auditor;
mod caller/*>request_sender*/;
mod enrolment;
mod entries;
mod grants;
mod keeper/*>certificate_manager*/;
mod ledger/*>token_ledger*/;
mod messages;
mod rollout/*>client*/;
mod rotation;
mod setup;
pub(crate) mod start;

pub use ledger::USES_MAX;
pub use messages::{Authorities, ListedToken, Status};
pub use rollout::{Enabled, NodeReport, Operator};
pub use rotation::Rotation;
pub(crate) use setup::tls_of_a_tool;
pub use setup::{authority, init, stored_level};
