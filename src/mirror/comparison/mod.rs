//! Compares two clusters, for the switch commands and periodically in `mirror run`.
//!
//! It collects the differences in topics, partitions, groups, settings and permissions. It never
//! changes a role or a fence: `switch` decides what follows from a difference.

mod compare;
mod detail/*>report*/;
mod disks;
mod follower/*>periodic*/;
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
