//! What a node measures: the figures that its cores count, and what is derived from them.
//!
//! It does no I/O, and reads no clock.

mod figures;
mod latencies;
pub mod tallies;

pub use figures::{
    ClientFigures, ClusterFigures, CoreFigures, Count, Degraded, DiskFigures, Figures,
    GroupFigures, HOT_PARTITIONS_MAX, MoveFigures, NAMED_MAX, PartitionFigures, PeerFigures, Phase,
    REST, RequestFigures, TopicFigures, TopicShare, Traffic,
};
pub use latencies::{Latencies, Recorder};
