//! The one comparison of two clusters, and the task that repeats it in `mirror run`.
//!
//! It joins the differences of topics, partitions, groups, settings and permissions. It never
//! changes a role or a fence: `switch` decides what follows from a difference.

mod compare;
mod detail;
mod disks;
mod follower;
mod identity;
mod last_batch;
mod latest;
mod logs;
mod partition;
#[cfg(test)]
mod partition_test;
mod partitions;
mod publisher;
mod tombstones;
mod transactions;
mod verdicts;

pub(crate) use compare::{Comparison, Stage};
pub(crate) use detail::{AgedDifference, Detail, Verdict};
pub(crate) use follower::follow;
pub(crate) use identity::{check_identity, replaced_topic};
pub(crate) use last_batch::check_history;
pub(crate) use partition::{divergence, offsets};
pub(crate) use transactions::OPEN_STATES;
