//! Compares the groups of two clusters, and copies their offsets and settings to the cluster that
//! receives their topics' records.
//!
//! That cluster is the *receiver*, and the other one the *sender*. `rule.rs` has the decision for
//! one offset. The mirror never changes a client's commit, and never joins a group.

mod comparison;
mod context;
mod delivery;
mod ends;
mod findings;
mod group;
mod history;
mod listing;
mod note;
mod rule;
mod settings;
mod side;
mod stranded;
mod view;

pub(crate) use comparison::{GroupComparison, GroupFindings};
pub(crate) use listing::list_groups;
pub(crate) use side::{ClusterSide, leader_address};
