//! Determines which topics belong to a pair of clusters, and whether their settings match.
//!
//! `unpaired` finds the selected topics that have no mirror. `topics` and `settings` are parts of
//! the comparison. `stored` keeps findings at the destination, for commands that run without the
//! source. `membership` implements `mirror include` and `mirror exclude`.

mod creation;
mod membership;
pub(crate) mod settings;
mod stored;
pub(crate) mod topics;
pub(crate) mod unpaired;

pub(crate) use creation::{create_mirrors, read_initial_settings};
pub use membership::{exclude, include};
pub(crate) use stored::{remove_unused_patterns, store_patterns, stored_differences};
