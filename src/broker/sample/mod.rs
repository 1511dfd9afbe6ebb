//! The measurements that a core passes to the node's housekeeping thread about once per second.
//!
//! The hot path only increments counters in state that it touches anyway. The housekeeping thread
//! computes the sums, rankings and histograms. Nothing here changes the broker's behaviour.

mod data;
mod meter;
mod slices;
pub(crate) mod survey;

pub use crate::api::items::RequestTiming;
pub use corelog_consensus::ElectionReason;
pub use corelog_coordinator::GroupPartitionProgress;
pub use data::{
    ClusterSample, CommitLatency, CoreSample, DegradedPartitions, GroupsSample, PeerLag,
    ReplicaSample,
};
pub(crate) use meter::ShardMeter;
pub use slices::{SLICE_STEPS, YieldCounter};
