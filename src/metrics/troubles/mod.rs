//! The problems that a node can detect, and the rule that detects each.

mod backlogs;
mod disk;
mod groups;
mod hint;
pub(crate) mod rules;
mod table;

pub(crate) use backlogs::Backlogs;
pub(crate) use disk::{Flushes, Space};
pub(crate) use groups::Lags;
pub(crate) use hint::Hints;
pub use hint::{Hint, HintChange};
pub(crate) use table::TROUBLES;
