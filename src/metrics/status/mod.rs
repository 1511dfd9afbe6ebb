//! One node's last hour, its report, and the status that merges the reports of all nodes.
//!
//! Reports travel between nodes as JSON, and a status travels to clients as JSON. A reader skips the keys that it doesn't
//! know, and takes a missing key as zero. So keys may be added, and none changes its meaning.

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

pub use cluster::{Detail, Finding, Move, Node, Resource, Status, Topic};
pub(crate) use history::History;
pub use history::POINT_SECONDS;
pub use merge::Heard;
pub use report::{Point, Report};
