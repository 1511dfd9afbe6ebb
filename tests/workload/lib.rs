//! Workloads for the simulator: operations and faults for a log or for entire nodes, with the
//! properties that must hold. Each workload is a function of a seed, and [`run_seeds`] runs many
//! seeds.
//!
//! The broker uses nothing in this crate, and this crate doesn't depend on the simulator's
//! internals.

mod batch;
mod bulk_counts;
pub mod cluster;
pub mod compact;
pub mod log;
mod placement;
mod seeds;

pub use bulk_counts::BulkCounts;
pub use seeds::{SeedFailure, run_seeds};
