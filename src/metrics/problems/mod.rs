//! The problems that a node can detect, and the rule that detects each.

mod backlogs;
mod disk;
mod groups;
mod hint;
pub(crate) mod rules;
mod table;

pub(crate) use backlogs::BacklogTracker;
pub(crate) use disk::{DiskSpaceTracker, FlushBaseline};
pub(crate) use groups::LagHistories;
pub(crate) use hint::HintTracker;
pub use hint::{Hint, HintChange};
pub(crate) use table::PROBLEMS;
