//! What a node measures: the figures that its cores count, and what is derived from them.
//!
//! Cores hand raw samples to the housekeeping thread, which makes [`Figures`] of them with the parts of this crate.
//! [`prometheus`] shows those at `/metrics`, and has the alerts and the dashboard. It does no I/O, and reads no clock.

mod arrivals;
mod figures;
mod latencies;
pub mod prometheus;
mod ranking;
pub mod tallies;
mod trend;

pub use arrivals::Arrivals;
pub use figures::{
    ClientFigures, ClusterFigures, CoreFigures, Count, Degraded, DiskFigures, Figures,
    GroupFigures, HOT_PARTITIONS_MAX, MoveFigures, NAMED_MAX, PartitionFigures, PeerFigures, Phase,
    REST, RequestFigures, SlowProduce, TopicFigures, TopicShare, Traffic,
};
pub use latencies::{Latencies, Recorder};
pub use ranking::{Ranked, Ranking};
pub use trend::Trend;
