//! Who may do what on this node: its settings, what each API needs, and what a connection was granted.
//!
//! The ACLs themselves are metadata. This folder adds super users to them, and knows no socket.

mod audit_health;
mod grants;
mod needs;
mod password;
mod settings;

pub use audit_health::report_audit_losses;
pub(crate) use grants::Grants;
pub use needs::{Needs, Want};
pub(crate) use password::Password;
pub(crate) use settings::Ground;
pub use settings::{Access, Viewer};
