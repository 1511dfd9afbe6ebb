//! A core's shard: the replicas that the core owns, and the steps that join them to consensus, the
//! log and the metadata.
//!
//! It lives on its core inside `Shared`, and tasks reach it one step at a time. A step is not
//! async: it takes an event, changes state, and leaves what must be done outside in `Effects`. The
//! log is the exception, because appending only fills the pending journal frame and never waits.
//!
//! | the event comes from | file |
//! |---|---|
//! | a client, through the handle | `requests`, `fetches` |
//! | consensus | `outputs` |
//! | the log | `log_events`, `checkpoints` |
//! | the metadata | `lifecycle`, `removal` |
//! | a repair | `repairs`, `rescue` |
//! | the clock | `timers` |
//!
//! The shard's fields are private to this module. Other modules read them through a
//! [`View`](crate::view::View).

mod access;
mod checkpoints;
mod clocks;
mod commit_requests;
mod fetches;
mod full_disk;
mod lifecycle;
mod log_events;
mod outputs;
mod raft;
#[cfg(test)]
mod real_clock_test;
mod removal;
mod repairs;
mod requests;
mod rescue;
mod samples;
// The shard itself: the other files are its steps.
#[allow(clippy::module_inception)]
mod shard;
mod timers;
mod waiting;

pub(crate) use checkpoints::CheckpointSource;
pub use checkpoints::spill_files;
pub(crate) use shard::Shard;
