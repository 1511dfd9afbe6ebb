//! Mirrors topics of another cluster at identical offsets, promotes them, and fails them back.
//!
//! This crate is a client of both clusters, on tokio, and never runs in a broker. It has no storage
//! of its own: its position is the destination's log end offset, and commands keep their state in a
//! [`Note`] in the destination's metadata.
//!
//! The *source* and the *destination* keep their names in both directions. A topic's *primary* is
//! the cluster that accepts its writes, and the other one is its *standby*. A *switch* (promotion,
//! failover or failback) changes the primary. *Reverse mirroring*, which the manual calls the way
//! back, sends the records of a promoted topic to the source.

mod acls;
pub mod back/*>reverse*/;
mod cluster;
mod comparison;
mod copy;
mod difference;
mod error;
pub mod groups;
mod note;
pub mod pair;
mod permissions;
mod record/*>topic_record*/;
pub mod rules;
mod run;
mod selection;
mod sides/*>cluster_pair*/;
mod status;
pub mod switch;
mod wait;

pub use difference::{Difference, DifferenceKind, Severity};
pub use error::{Error, Kind};
pub use note::{Note, Step};
pub use run::{RunOptions, run};
pub use selection::Selection;
pub use sides::Sides;
pub use status::{GroupStatus, ReportedDifference, Status, TopicStatus, status};
