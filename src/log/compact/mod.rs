//! Log compaction: keeps only the last record of each key in a group's sealed segments.
//!
//! A core runs one pass at a time, as an ordinary task. The pass works in time slices of a fraction
//! of a millisecond, bypasses the block cache, and offloads longer work to the blocking thread. It
//! never touches the newest segment, entries that consensus may still request, or records beyond
//! the last stable offset. See *Compaction* in `docs/internals/formats.md`.
//!
//! `Compactor` is the only entry point. It gets a plan from `CompactionPlanner`, queues the group,
//! and runs a `CompactionPass`.
//!
//! A mirror has fillers, and the control batches without a record that Kafka's cleaner leaves,
//! which end no transaction. Compaction removes both. It keeps the last batch of a pass if that is
//! empty or has expired, so consumers still reach the log's end. The first pass over a mirrored
//! tombstone replaces its delete horizon, so the next mirror of a chain gets all of
//! `delete.retention.ms`.

mod batch_cleaner;
mod batch_reader;
pub(crate) mod compactor;
mod key_hash;
mod key_table;
mod pass;
mod plan;
mod segment_writer;
mod swap;
mod time_slice;
