//! Mirrors topics of another cluster offset for offset, promotes them, and takes them back.
//!
//! It is a client of both clusters, on tokio, and never runs in a broker. It stores nothing: its position is the
//! destination's log end, and what a command must remember is a [`Note`] in the destination's metadata.

mod acls;
pub mod back;
mod cluster;
mod comparison;
mod copy;
mod difference;
mod error;
pub mod groups;
mod note;
pub mod pair;
mod permissions;
mod record;
pub mod rules;
mod run;
mod selection;
mod sides;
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
