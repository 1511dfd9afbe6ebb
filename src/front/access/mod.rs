//! Authorization on this node: its settings, the ACLs that each API requires, and each connection's
//! cached grants.
//!
//! The ACLs themselves are metadata. This module adds super users to them, and never touches a
//! socket.

mod audit_health;
mod grants/*>grant_cache*/;
mod needs/*>required_acls*/;
mod password/*>login_credential*/;
mod settings/*>access_control*/;

pub use audit_health::report_audit_losses;
pub(crate) use grants::Grants;
pub use needs::{Needs, Want};
pub(crate) use password::Password;
pub(crate) use settings::Ground;
pub use settings::{Access, Viewer};
