//! Moves committed entries from the journal into segments, and deletes what is no longer needed.
//!
//! Owns the tasks that write segments, roll them, release journal files and apply retention. It
//! never settles an entry that is not committed, and never moves a log start by itself.

mod cycle;
pub(crate) mod deletion;
pub(crate) mod job;
pub(crate) mod journal_release;
pub(crate) mod missing_files;
pub(crate) mod reflush;
pub(crate) mod removal;
pub(crate) mod retention;
pub(crate) mod rollover;
pub(crate) mod settler;
pub(crate) mod stale_batches;
mod trim;
