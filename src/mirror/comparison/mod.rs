//! Compares two clusters, for the switch commands and periodically in `mirror run`.
//!
//! It collects the differences in topics, partitions, groups, settings and permissions. It never
//! changes a role or a fence: `switch` decides what follows from a difference.
//!
//! The new primary's logs are read before the old one's, from the newest leaders that any broker
//! names. Only switches compare last batches here, and look for full disks. A compaction gap at the
//! end of a log must hide no record. A transaction counts as stuck while the last stable offset
//! stands still.

mod compare;
mod disks;
mod identity;
mod last_batch;
mod latest;
mod logs;
mod partition;
#[cfg(test)]
mod partition_test;
mod partitions;
mod periodic;
mod publisher;
mod report;
mod tombstones;
mod transactions;
mod verdicts;

pub(crate) use compare::{ClusterComparison, ComparisonStage};
pub(crate) use identity::{check_identity, check_topic_id};
pub(crate) use last_batch::check_last_batches;
pub(crate) use partition::{describe_divergence, format_offset_range};
pub(crate) use periodic::run_periodically;
pub(crate) use report::{AgedDifference, ComparisonReport, GroupVerdict};
pub(crate) use transactions::OPEN_TRANSACTION_STATES;
