//! Keeps the replicas of a core's partitions in sync with their leaders, beyond what Raft does.
//!
//! | file | job |
//! |---|---|
//! | `follower` | admits a leader's append on a follower |
//! | `catch_up` | reads entries from the log for a follower that lags |
//! | `throttle`, `bucket` | limit the rate of those reads |
//! | `window`, `window_reservation` | limit the bytes in flight per node |
//! | `load_gauge`, `yielding` | detect that a repair slows producers down, and shrink its window |
//! | `isr` | finds the replicas that are out of sync |
//! | `controller_move` | moves the controller away from a broken link |
//! | `transfer`, `preferred` | move leadership before a stop, and back to the preferred leader |
//! | `reassign` | finds the reassignments that are complete |
//!
//! A step reads the shard through a [`View`](crate::view::View), changes only [`ReplicationState`],
//! and produces effects. An asynchronous task reaches its core through a [`ReplicationDriver`].
//! Nothing here depends on the types of the shard or the core, or sends a frame.

mod bucket;
pub(crate) mod catch_up;
pub(crate) mod controller_move;
mod cx;
pub(crate) mod follower;
pub(crate) mod isr;
mod load_gauge;
mod preferred;
mod reassign;
mod state;
pub(crate) mod throttle;
pub(crate) mod transfer;
mod window;
pub(crate) mod window_reservation;
mod yielding;

pub(crate) use cx::{ReplicationContext, ReplicationDriver};
pub(crate) use reassign::REPORT_RETRY_INTERVAL;
pub(crate) use state::ReplicationState;
pub(crate) use window::RepairPayload;
