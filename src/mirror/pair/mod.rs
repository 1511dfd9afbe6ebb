//! Which topics belong to a pair of clusters, and whether they have the same settings.
//!
//! `unpaired` finds the selected topics that have no mirror. `topics` and `settings` are parts of
//! the comparison. `stored` keeps findings at the destination, for commands without a source, and
//! `membership` has the operator's requests.

mod membership;
pub(crate) mod settings;
mod stored;
pub(crate) mod topics;
pub(crate) mod unpaired;

pub use membership::{exclude, include};
pub(crate) use stored::{forget_unused_sources, store_patterns, stored_differences};
