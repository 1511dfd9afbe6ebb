//! Finds corruption, and repairs a log from other replicas: by blocks, by segments, or from a
//! snapshot.
//!
//! A log that is replaced is set aside, unless all of its records lie below the new start. The
//! broker decides what to repair and from where.
//!
//! | type | job |
//! |---|---|
//! | `ScrubPass`, `FileCheck` | find corrupt bytes and missing files |
//! | `BlockRepair`, `PlacedBatchRepair` | repair a segment in place |
//! | `SegmentSender`, `SegmentReceiver` | copy sealed segments between replicas |
//! | `SnapshotInstall` | replaces a group's log |
//! | `FormerLog`, `KeptLogs` | keep a replaced log until its records are confirmed or expire |
//!
//! State that outlives one call is in the group's `RepairState`.

pub(crate) mod blocks;
pub(crate) mod file_check;
pub(crate) mod forked;
pub(crate) mod former_log;
pub(crate) mod intact_batches;
mod journal_scrubber;
pub(crate) mod kept_logs;
pub(crate) mod log_end;
pub(crate) mod placed;
pub(crate) mod scrubber;
pub(crate) mod segment_copy;
pub(crate) mod snapshot;
mod unmapped;
