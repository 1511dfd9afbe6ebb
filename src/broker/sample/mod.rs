//! What a core measures, and hands to the node's housekeeping thread about once a second.
//!
//! The way of a batch only adds to numbers that lie where it passes anyway. Sums, rankings and histograms are the
//! housekeeping thread's work. Nothing here changes what the broker does.

mod data;
mod meter;
mod slices;
pub(crate) mod survey;

pub use crate::api::items::Timed;
pub use corelog_consensus::ElectionReason;
pub use corelog_coordinator::Progress;
pub use data::{
    ClusterSample, CommitTime, CoreSample, Degraded, GroupsSample, PeerLag, ReplicaSample,
};
pub(crate) use meter::Meter;
pub use slices::{SLICE_STEPS, Slices};
