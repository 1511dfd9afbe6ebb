//! The work of `corelog log` on the data directory of a stopped node.

mod inspection;
pub mod log_tools;
pub(crate) mod recovery;
