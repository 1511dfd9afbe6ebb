//! The local replica of one partition: its state, and every decision about it.
//!
//! A [`Replica`] changes in steps. A step takes an input and a [`ReplicaContext`], and never waits.
//! It notifies other parts of the core by [`ReplicaEvent`], and requests outside work by effects.
//! So its rules can be tested without a runtime.
//!
//! A leader is *ready* once the first entry of its term has committed. Only then are its high
//! watermark and its producer state current.

mod append;
mod clock;
mod commit;
pub(crate) mod condition;
mod cx;
mod deletion;
mod early_drop;
mod in_doubt;
mod leadership;
mod log_start_delay;
mod log_start_entry;
mod mirror;
mod mirror_facts;
mod mirror_hold;
mod offset_jump;
mod read;
mod retention_reads;
mod row_expiry;
mod tier_retention;
mod tier_state;
#[cfg(test)]
mod tier_test;
mod transactional_offsets;
mod transfer;
// This module defines the type. The others implement its operations.
pub(crate) mod core_env;
mod maintenance;
mod maintenance_schedule;
mod mirror_role;
#[allow(clippy::module_inception)]
mod replica;
mod restore;
#[cfg(test)]
mod restore_test;
#[cfg(test)]
mod rules_test;
#[cfg(test)]
mod testing;
mod tier_progress;
mod uncommitted;
pub(crate) mod uploads;
mod watches;
#[cfg(test)]
mod watches_test;
mod write_times;

pub(crate) use append::{Appender, BatchAppend};
pub(crate) use clock::{ClockCheckpoint, ClusterTime, SteadyClock};
pub(crate) use cx::{ReadRange, ReplicaContext, ReplicaEnv, ReplicaEvent};
pub(crate) use deletion::{DeletionPermit, DeletionPlan};
pub(crate) use early_drop::EarlyDropObstacle;
pub(crate) use log_start_delay::{LogStartBounds, LogStartDelay};
pub(crate) use maintenance_schedule::MaintenanceSchedule;
pub(crate) use read::{FetchWithAborted, LoadedSpillFiles, PartitionReadOptions, ReplicaReader};
pub(crate) use replica::{Replica, ReplicaAssignment, Replicas};
pub(crate) use restore::{AckedDurability, RestoredPartition, checkpoint_after_lost_batches};
pub(crate) use retention_reads::{RetentionReadOutcome, RetentionReadRequest};
pub(crate) use tier_progress::{TierProgress, UploadObstacle};
pub(crate) use uncommitted::COMMIT_WAIT_MAX;
