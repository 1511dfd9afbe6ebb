//! The work that a step leaves because it has to wait: for the disk, or for other nodes. Each job is a task of its core.
//!
//! `dispatch.rs` starts every job. Those of replication and repair live in their own folders.

mod aside;
mod dead_letters;
mod dispatch;
mod learner_reads;
mod load;
pub(super) mod markers;
mod reads;
pub(super) mod rescue;

pub(super) use dispatch::{REPLICATION_TURNS, spawn};
pub(super) use reads::DISK_TURNS;
