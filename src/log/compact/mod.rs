//! Compaction: of a group's sealed segments only the last record of each key stays.
//!
//! One pass at a time on a core, as a task among the others: it works in slices of a fraction of a
//! millisecond, reads past the caches, and gives what takes longer to the thread for cold work. It
//! never touches the newest segment, what consensus may still ask for, or what lies behind the last
//! stable offset. See *Compaction* in the formats.
//!
//! `Compactor` is the only entry point. It gets a plan from `CompactionPlanner`, queues the group,
//! and runs a `CompactionPass`.

mod batch;
pub(crate) mod compactor;
mod key_hash;
mod key_table;
mod pass;
mod plan;
mod sink;
mod source;
mod swap;
mod time_slice;
