//! Keeps the replicas of a core's partitions in step with their leaders, beyond what Raft does by itself.
//!
//! | file | job |
//! |---|---|
//! | `follower` | admits a leader's append on a follower |
//! | `catch_up` | reads entries from the log for a follower that lags |
//! | `throttle`, `window`, `room` | bound the rate of those reads, and the bytes in flight per node |
//! | `strain`, `yielding` | find that producers feel a repair, and make its window smaller |
//! | `isr` | finds the replicas that are out of sync |
//! | `controller_move` | moves the controller away from a cut link |
//! | `transfer`, `preferred` | move leadership: before a planned stop, and back to the preferred leader |
//! | `reassign` | finds the reassignments that are complete |
//!
//! A step reads the shard through a `View`, changes only [`Replication`], and leaves effects. A task that waits reaches
//! its core through a [`Driver`]. Nothing here knows the shard or the core, or sends a frame.

mod bucket;
pub(crate) mod catch_up;
pub(crate) mod controller_move;
mod cx;
pub(crate) mod follower;
pub(crate) mod isr;
mod preferred;
mod reassign;
pub(crate) mod room;
mod state;
mod strain;
pub(crate) mod throttle;
pub(crate) mod transfer;
mod window;
mod yielding;

pub(crate) use cx::{Cx, Driver};
pub(crate) use reassign::REPORT_EVERY;
pub(crate) use state::Replication;
pub(crate) use window::Cargo;
