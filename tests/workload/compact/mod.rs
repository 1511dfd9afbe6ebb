//! The workload `compact`: one node's log compacts its groups through kills and power losses.
//!
//! Properties, checked against a model that keeps every record:
//!
//! - A read returns what was written at its offset, in batches that have kept their offsets.
//! - The last value of each key remains, and no value reappears after its tombstone.
//! - A `read_committed` consumer sees all of those values, and no aborted record.
//! - The header of each producer's last batch remains.
//! - When compaction has finished, the compacted segments hold only the last record of each key.

mod checker;
mod expected_log;
mod run;
mod writer;

pub use run::{CompactionReport, CompactionRunOptions, run};
