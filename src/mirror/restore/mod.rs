//! Restores a topic from tiered storage into any cluster, offset for offset.
//!
//! The topic is a mirror whose source is the bucket, until a failover makes it writable. A restore
//! only reads the bucket. Its position is the mirror's log end, so it can be killed and repeated.
//!
//! The mirror's source cluster is called `tier-restore`, and `mirror status` lists a restored topic
//! as promoted. The plan takes about 100 bytes of memory per object. A repeated restore compares
//! the mirror's last batch with the bucket's.

mod choice;
mod command;
mod coverage;
mod discovery;
mod download;
mod history;
mod history_search;
mod partition;
mod patches;
mod plan;
mod progress;
mod source;

pub use choice::HistoryRule;
pub use command::TierRestore;
pub use discovery::{PrefixContents, StoredTopic};
pub use partition::RestoredPartition;
pub use plan::{RestoreOptions, RestorePlan};
pub use progress::RestoreProgress;
