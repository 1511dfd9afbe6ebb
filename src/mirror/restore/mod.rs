//! Restores a topic from tiered storage into any cluster, offset for offset.
//!
//! The topic is a mirror whose source is the bucket, until a failover makes it writable. A restore
//! only reads the bucket. Its position is the mirror's log end, so it can be killed and repeated.

mod command;
mod discovery;
mod download;
mod history;
mod partition;
mod plan;
mod progress;
mod source;

pub use command::TierRestore;
pub use partition::RestoredPartition;
pub use plan::{RestoreOptions, RestorePlan};
pub use progress::RestoreProgress;
