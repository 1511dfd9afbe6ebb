//! A replica's part in tiered storage: which records its leader uploads, and which ones leave the
//! disks and the bucket.
//!
//! [`ReplicaTiering`] owns the state. This part only decides: the tasks in `core/tier` send the
//! requests to the bucket.

mod early_drop;
mod progress;
mod proposals;
mod retention;
mod retention_reads;
#[cfg(test)]
pub(super) mod retention_test;
mod row_expiry;
mod tiering;
pub(crate) mod uploads;

pub(crate) use early_drop::EarlyDropObstacle;
pub(crate) use progress::{TierProgress, UploadObstacle};
pub(super) use retention::TierDeletion;
pub(crate) use retention_reads::{RetentionReadOutcome, RetentionReadRequest};
pub(super) use tiering::ReplicaTiering;
