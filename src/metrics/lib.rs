//! The data behind `/metrics`, the status page, `corelog top` and hints.
//!
//! The housekeeping thread collects [`Figures`] once per second. A node's [`Monitor`] aggregates
//! the last ten intervals, compares them with the node's history, derives [`Hint`]s, and builds a
//! [`Report`]. [`prometheus`] exposes the metrics and hints of one node, and a [`Status`] merges
//! the reports of all nodes.
//!
//! The crate does no I/O, and reads no clock.

mod arrivals;
mod background;
mod figures/*>interval*/;
mod lag;
mod latencies;
mod mirror;
mod monitor;
pub mod prometheus;
mod ranking;
mod recent;
mod status;
pub mod tallies/*>process_wide*/;
mod troubles/*>problems*/;
mod window;
pub mod words/*>humanize*/;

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
