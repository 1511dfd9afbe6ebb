//! Obtains and renews a node's certificate, and implements the `corelog security` commands.
//!
//! Start reading at `start.rs`. Joining machines and the commands send the requests of
//! `messages.rs` to a node's peer port. `corelog-peers` has the TLS between nodes, and
//! `corelog-tls` has the authority.

mod address_proof;
mod anonymous;
mod auditor;
mod certificate_manager;
mod client;
mod enrolment;
mod entries;
mod grants;
mod handler;
mod messages;
mod request_sender;
mod rotation;
mod setup;
pub(crate) mod start;
mod token_ledger;

pub use client::{EnableProgress, NodeSecurityReport, SecurityClient};
pub use messages::{AuthorityFingerprints, ListedToken, SecurityStatus};
pub use rotation::RotationStep;
pub use setup::{init_security_dir, load_authority, stored_feature_level};
pub(crate) use setup::{operator_tls, unsaved_credentials};
pub use token_ledger::TOKEN_USES_MAX;
