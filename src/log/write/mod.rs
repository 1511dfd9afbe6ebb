//! The path of an append to the disk: through the journal, or for bulk writes directly into a
//! segment.
//!
//! Owns the tasks that write frames and prewrite journal files. An entry is reported as persisted
//! only when it is as durable as its group requires.

pub(crate) mod bulk_writer;
pub(crate) mod journal_writer;
pub(crate) mod owned_entries;
mod run_layout;
