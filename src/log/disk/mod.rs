//! Files and folders: their names, and the steps on them that must be durable.
//!
//! It has no state, and knows nothing of what a file holds.

pub(crate) mod bad_blocks;
pub(crate) mod files;
pub(crate) mod folders;
pub(crate) mod layout;
