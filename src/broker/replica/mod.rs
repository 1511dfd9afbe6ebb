//! The local replica of one partition: its state, and every decision about it.
//!
//! A [`Replica`] changes in steps. A step takes an input and a [`ReplicaContext`], and never waits.
//! It notifies other parts of the core by [`ReplicaEvent`], and requests outside work by effects.
//! So its rules can be tested without a runtime.
//!
//! A leader is *ready* once the first entry of its term has committed. Only then are its high
//! watermark and its producer state current.
//!
//! Each folder adds its methods to [`Replica`]. It imports only from the folders above it in this
//! table, although one step may call the methods of any part.
//!
//! | part | job |
//! |---|---|
//! | `write/` | checks and proposes batches, applies committed entries, acknowledges producers |
//! | `read/` | serves fetches and offset lookups, and notifies the fetches that wait |
//! | `recovery/` | restores the state at startup, and continues safely after lost records |
//! | `mirror/` | follows the mirror role, and keeps the records that the other cluster needs |
//! | `tier/` | decides what is uploaded, and what leaves the disks and the bucket |
//! | `maintenance/` | runs the periodic rounds, with retention and compaction |
//!
//! | file | job |
//! |---|---|
//! | `replica.rs` | defines [`Replica`], which holds the state of all parts |
//! | `cx.rs`, `core_env.rs`, `clock.rs` | the context of a step, with the core's log and clocks |
//! | `leadership.rs`, `transfer.rs` | elections, failures and leader transfers |
//! | `condition.rs` | whether a replica is serving, recovering, corrupt, failed or being removed |

mod clock;
pub(crate) mod condition;
pub(crate) mod core_env;
mod cx;
mod leadership;
mod maintenance;
mod mirror;
mod read;
mod recovery;
#[allow(clippy::module_inception)]
mod replica;
#[cfg(test)]
mod rules_test;
#[cfg(test)]
mod testing;
mod tier;
mod transfer;
mod write;

pub(crate) use clock::{ClockCheckpoint, ClusterTime, SteadyClock};
pub(crate) use cx::{ReadRange, ReplicaContext, ReplicaEnv, ReplicaEvent};
pub(crate) use maintenance::{
    DeletionPermit, DeletionPlan, LOG_START_WAIT, LogStartBounds, LogStartDelay,
    MaintenanceSchedule,
};
pub(crate) use read::{FetchWithAborted, LoadedSpillFiles, PartitionReadOptions, ReplicaReader};
pub(crate) use recovery::{AckedDurability, RestoredPartition, checkpoint_after_lost_batches};
pub(crate) use replica::{Replica, ReplicaAssignment, Replicas};
pub(crate) use tier::{
    EarlyDropObstacle, RetentionReadOutcome, RetentionReadRequest, low_disk, required_lifetime,
    uploads,
};
pub(crate) use write::{Appender, BatchAppend, COMMIT_WAIT_MAX};
