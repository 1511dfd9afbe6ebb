//! Compares the groups of two clusters, and brings their offsets and settings to the cluster that
//! gets their topics' records.
//!
//! That cluster is the *receiver*, and the other one the *sender*. `rule.rs` has the decision for
//! one offset. The mirror never changes a client's commit, and never joins a group.

mod comparison;
mod context;
mod delivery;
mod detail;
mod ends;
mod findings;
mod follower;
mod group;
mod history;
mod listing;
mod note;
mod old_group;
mod round;
mod rule;
mod settings;
mod side;
mod view;

pub(crate) use comparison::{ComparedGroup, GroupComparison, GroupFindings};
pub(crate) use detail::{Detail, EQUAL, Verdict};
pub use follower::follow;
pub use round::{GroupStanding, compare, sync};
pub(crate) use side::{Side, leader_address, partitions_of};
