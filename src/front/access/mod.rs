//! Authorization on this node: its settings, the ACLs that each API requires, and each connection's
//! cached grants.
//!
//! The ACLs themselves are metadata. This module adds super users to them, and never touches a
//! socket.

mod access_control;
mod audit_health;
mod grant_cache;
mod login_credential;
mod required_acls;

pub(crate) use access_control::AccessDecision;
pub use access_control::{AccessControl, ClientIdentity};
pub use audit_health::report_audit_losses;
pub(crate) use grant_cache::GrantCache;
pub(crate) use login_credential::LoginCredential;
pub use required_acls::{AclAction, RequiredAcls};
