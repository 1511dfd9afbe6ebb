//! Mirrors topics of another cluster at identical offsets, promotes them, and fails them back. It
//! also [restores](restore) topics from tiered storage.
//!
//! This crate is a client of both clusters, on tokio, and never runs in a broker. It has no storage
//! of its own: its position is the destination's log end offset, and commands keep their state in a
//! [`TopicNote`] in the destination's metadata.
//!
//! The *source* and the *destination* keep their names in both directions. A topic's *primary* is
//! the cluster that accepts its writes, and the other one is its *standby*. A *switch* (promotion,
//! failover or failback) changes the primary. *Reverse mirroring*, which the manual calls the way
//! back, sends the records of a promoted topic to the source.
//!
//! The simulator runs this crate and the client, with tokio's clock on simulated time. For seeds to
//! replay, each `select!` in both must be `biased`, and only one task may wait for the changes of a
//! `watch` channel.

mod acls;
mod cluster;
mod cluster_pair;
mod comparison;
mod copy;
mod difference;
mod error;
pub mod groups;
mod note;
pub mod pair;
mod permissions;
pub mod restore;
pub mod reverse;
pub mod rules;
mod run;
mod selection;
mod status;
pub mod switch;
mod topic_record;
mod wait;

pub use cluster_pair::ClusterPair;
pub use difference::{Difference, DifferenceKind, Severity};
pub use error::{Error, ErrorKind, HistorySummary};
pub use note::{SwitchStep, TopicNote};
pub use run::{RunOptions, run};
pub use selection::TopicSelection;
pub use status::{GroupStatus, MirrorStatus, ReportedDifference, TopicStatus, status};
