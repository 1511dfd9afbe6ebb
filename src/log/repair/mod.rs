//! Finds corruption, and repairs a log from other replicas: by blocks, by segments, or from a snapshot.
//!
//! A log that is replaced is set aside, unless all of its records lie below the new start. The broker decides what to
//! repair and from where.

pub(crate) mod blocks;
mod file_check;
mod forked;
mod former_log;
mod journal_scrubber;
pub(crate) mod kept_logs;
pub(crate) mod placed;
mod scrubber;
pub(crate) mod segment_copy;
pub(crate) mod snapshot;
mod unmapped;
