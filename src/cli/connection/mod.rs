//! Connects a command to its cluster, and bounds or explains the waits for it.

pub(crate) mod credentials;
pub(crate) mod flags;
pub(crate) mod listing;
pub(crate) mod metadata;
pub(crate) mod node_http;
pub(crate) mod required_acls;
pub(crate) mod stall_reporter;
