//! How a cluster is doing, and why: what the status page, `corelog top` and the hints of `corelog cluster health` say.
//!
//! A [`Window`] sums up what a node has measured in the last ten seconds. The node's [`History`] takes that once a second,
//! knows what is usual for the node, and derives [`Hint`]s. A [`Report`] has all of that for one node, and a
//! [`Status`] merges the reports of all nodes.
//!
//! Reports travel between nodes as JSON, and a status travels to clients as JSON. A reader skips the keys that it doesn't
//! know, and takes a missing key as zero. So keys may be added, and none changes its meaning.
//!
//! It does no I/O, and reads no clock.

mod disk;
mod figures;
mod hint;
mod history;
#[cfg(test)]
mod history_test;
mod lag;
mod merge;
#[cfg(test)]
mod merge_test;
mod outage;
mod report;
mod rules;
mod status;
mod window;
pub mod words;

pub use figures::{
    Busiest, Client, Core, Disk, Group, Phases, RecentFigures, Skew, Timing, TopicLoad,
};
pub use hint::{Hint, HintChange};
pub use history::{History, POINT_SECONDS};
pub use merge::Heard;
pub use report::{Point, Report};
pub use status::{Detail, Finding, Move, Node, Resource, Status, Topic};
pub use window::Window;
