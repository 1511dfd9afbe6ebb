//! Obtains and renews a node's certificate, and implements the `corelog security` commands.
//!
//! Start reading at `start.rs`. Joining machines and the commands send the requests of
//! `messages.rs` to a node's peer port. `corelog-peers` has the TLS between nodes, and
//! `corelog-tls` has the authority. No client's login or ACL is decided here.

// `println!` and `eprintln!` panic on a closed pipe, and a panic ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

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
mod start;
mod token_ledger;

pub use client::{EnableProgress, NodeSecurityReport, SecurityClient};
pub use messages::{AuthorityFingerprints, ListedToken, SecurityStatus};
pub use rotation::RotationStep;
pub use setup::{
    init_security_dir, load_authority, operator_tls, stored_feature_level, unsaved_credentials,
};
pub use start::{
    JoiningSecurity, SecurityTasks, delete_keys_after_removal, find_authority_source, start,
};
pub use token_ledger::TOKEN_USES_MAX;
