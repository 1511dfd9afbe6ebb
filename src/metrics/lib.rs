//! The data behind `/metrics`, the status page, `corelog top`, findings and hints.
//!
//! The housekeeping thread collects [`IntervalMetrics`] once per second. A node's [`NodeMonitor`]
//! aggregates the last ten intervals, compares them with the node's history, derives [`Hint`]s, and
//! builds a [`MetricsReport`]. [`prometheus`] exposes the metrics and hints of one node, and a
//! [`ClusterOverview`] merges the reports of all nodes.
//!
//! `diagnosis/` defines what operators are told is wrong: [`Finding`]s and [`Hint`]s.
//!
//! The crate does no I/O, and reads no clock.

mod arrivals;
mod background;
mod diagnosis;
pub mod humanize;
mod interval;
mod lag;
mod latencies;
mod mirror;
mod monitor;
pub mod process_wide;
pub mod prometheus;
mod ranking;
mod recent;
mod status;
mod throttling;
mod tier;
mod window;

pub use arrivals::ArrivalTimes;
pub use background::BackgroundWorkMetrics;
pub use diagnosis::{
    Finding, FindingKind, FindingScope, FindingSubject, FindingSummary, Findings, Hint, HintChange,
    ReportedFinding, SampledFinding, Severity,
};
pub use interval::{
    ApiMetrics, ClientMetrics, ClientTraffic, ClusterMetrics, CoreMetrics, DegradedPartitionCounts,
    DiskWriteTotals, GROUP_NAME_BYTES_MAX, HOT_PARTITIONS_MAX, IntervalMetrics, NAMED_ROWS_MAX,
    NamedCount, OTHER_ROW_NAME, PartitionMetrics, PeerMetrics, RequestPhase, TopicCoreShare,
    TopicMetrics,
};
pub use lag::{has_left_topic, lag_records};
pub use latencies::{LatencyHistogram, LatencyRecorder};
pub use mirror::{MirrorHealth, MirrorMetrics};
pub use monitor::NodeMonitor;
pub use ranking::{Ranking, RankingCandidate};
pub use recent::{
    BusiestTopic, ClientRates, ConsumerGroupMetrics, CoreUtilization, DiskSpaceMetrics,
    GroupTopicLag, LatencyPercentiles, PartitionSkew, ProducePhaseLatencies, RecentMetrics,
    SlowProduce, TopicLoad,
};
pub use status::{
    ClusterOverview, HISTORY_STEP_SECONDS, HistoryPoint, MetricsReport, NodeOverview,
    ReassignmentOverview, ReceivedReport, StatusDetail, StatusFinding, StatusResource,
    TopicOverview,
};
pub use throttling::LimitedClient;
pub use tier::{BucketRequestMetrics, TierHealth, TierMetrics, TieredTopicMetrics};
