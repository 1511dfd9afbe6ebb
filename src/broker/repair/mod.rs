//! Brings back replicas whose logs are corrupt, lost or too old, and partitions that have lost their quorum.
//!
//! | file | job |
//! |---|---|
//! | `blocks` | fetches corrupt blocks from other replicas |
//! | `batches` | the same for large batches that a start finds corrupt before they are settled |
//! | `snapshot` | rebuilds a replica from its leader |
//! | `segments` | fetches and serves the compacted segments that belong to a snapshot |
//! | `scrub` | reads and verifies a whole replica, when an operator is about to rely on it |
//! | `force`, `leaderless` | force-reconfigure a partition to one replica, and choose that replica |
//! | `kept` | deletes the logs of replicas that have left, once a quorum confirms that it has their records |
//! | `recovery` | force-reconfigures all groups of a stopped node, when the controller quorum is lost |
//!
//! A step reads the shard through a `View`, changes only [`Repairs`], findings and the log, and leaves effects and
//! [`News`]. A task that waits reaches its core through a [`Driver`]. Nothing here starts or stops a replica.

pub(crate) mod batches;
pub(crate) mod blocks;
mod cx;
pub(crate) mod force;
pub(crate) mod kept;
pub(crate) mod leaderless;
pub(crate) mod recovery;
pub(crate) mod scrub;
pub(crate) mod segments;
pub(crate) mod snapshot;
mod state;

pub(crate) use cx::{Cx, Driver, News};
pub(crate) use state::Repairs;
