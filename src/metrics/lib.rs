//! How a cluster is doing, and why: all that `/metrics`, the status page, `corelog top` and hints say.
//!
//! The housekeeping thread makes [`Figures`] of each second. The [`Monitor`] of a node sums up ten of them,
//! knows what is usual there, derives [`Hint`]s, and gives a [`Report`]. [`prometheus`] shows the figures and the report of
//! one node, and a [`Status`] merges the reports of all nodes. The crate does no I/O, and reads no clock.

mod arrivals;
mod background;
mod figures;
mod lag;
mod latencies;
mod mirror;
mod monitor;
pub mod prometheus;
mod ranking;
mod recent;
mod status;
pub mod tallies;
mod troubles;
mod window;
pub mod words;

pub use arrivals::Arrivals;
pub use background::BackgroundFigures;
pub use figures::{
    ClientFigures, ClusterFigures, CoreFigures, Count, Degraded, Figures, HOT_PARTITIONS_MAX,
    NAMED_MAX, PartitionFigures, PeerFigures, Phase, REST, RequestFigures, TopicFigures,
    TopicShare, Traffic,
};
pub use lag::{has_left_topic, lag_records};
pub use latencies::{Latencies, Recorder};
pub use mirror::{Mirror, MirrorState};
pub use monitor::Monitor;
pub use ranking::{Ranked, Ranking};
pub use recent::{
    Busiest, Client, Core, Disk, Group, Phases, RecentFigures, Skew, SlowProduce, Timing, TopicLoad,
};
pub use status::{
    Detail, Finding, Heard, Move, Node, POINT_SECONDS, Point, Report, Resource, Status, Topic,
};
pub use troubles::{Hint, HintChange};
