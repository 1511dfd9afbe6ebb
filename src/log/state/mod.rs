//! The in-memory state of a core's log, and the [`Log`](handle::Log) through which tasks reach it.
//!
//! Owns the groups, the memory budget, the disk's status, and the queues of background work. It
//! does no I/O. A task takes an owned plan from here, does its I/O, and comes back to apply the
//! result.
//!
//! Only this folder defines methods of `LogState` and `GroupState`.

mod admission;
pub(crate) mod bulk;
mod bulk_choice;
pub(crate) mod bulk_queue;
mod bulk_rate;
mod carry;
mod commits;
mod compaction_delay;
pub(crate) mod compaction_queue;
pub(crate) mod disk_status;
pub(crate) mod flush_times;
pub(crate) mod frames;
pub(crate) mod group;
pub(crate) mod handle;
pub(crate) mod holds;
mod lifecycle;
pub(crate) mod load;
mod log_start;
pub(crate) mod log_state;
mod overtaking;
pub(crate) mod placed;
pub(crate) mod read_state;
pub(crate) mod repair_state;
mod reports;
mod segments;
mod settle_queue;
mod short_runs;
mod size_estimate;
pub(crate) mod snapshot;
mod write_buffers;
