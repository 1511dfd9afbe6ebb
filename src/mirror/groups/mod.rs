//! Brings the offsets of groups to the cluster that gets their topics' records, and says which groups can move.
//!
//! It never deletes an offset or a group, and never joins a group.

mod detail;
mod ends;
mod follower;
mod group;
mod round;
mod rule;
mod side;

pub(crate) use detail::{Detail, EQUAL, Verdict};
pub use follower::follow;
pub use round::{GroupStanding, compare, sync};
pub use rule::{Ends, OffsetHistory};
pub(crate) use side::{Side, partitions_of};
