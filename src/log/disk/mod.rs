//! The names of the log's files and directories, and durable operations on them.
//!
//! This module has no state, and does not interpret the contents of files.

pub(crate) mod bad_blocks;
pub(crate) mod dirs;
pub(crate) mod files;
pub(crate) mod layout;
