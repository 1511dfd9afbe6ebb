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

pub use cluster::{Detail, Finding, Move, Node, Resource, Status, Topic};
pub(crate) use history::History;
pub use history::POINT_SECONDS;
pub use merge::Heard;
pub use report::{Point, Report};
