//! A node's history and report, and the cluster status that merges the reports of all nodes.
//!
//! Reports are sent between nodes as JSON, and so is a status to clients. A reader ignores unknown
//! keys, and treats a missing key as zero. So keys may be added, but a key must never change its
//! meaning.

mod cluster;
mod history;
#[cfg(test)]
mod history_test;
mod merge;
#[cfg(test)]
mod merge_test;
mod outage;
mod report;
#[cfg(test)]
mod report_test;

pub(crate) use cluster::redact_hint;
pub use cluster::{
    ClusterOverview, NodeOverview, ReassignmentOverview, StatusDetail, StatusFinding,
    StatusResource, TopicOverview,
};
pub use history::HISTORY_STEP_SECONDS;
pub(crate) use history::NodeHistory;
pub use merge::ReceivedReport;
pub use report::{HistoryPoint, MetricsReport};
