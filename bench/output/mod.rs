//! Turns a run's statistics into its result, its report and its progress line.

pub(crate) mod earlier;
pub(crate) mod files;
pub(crate) mod outcome;
pub(crate) mod progress;
pub(crate) mod report;
pub(crate) mod svg;
pub(crate) mod table;

#[cfg(test)]
pub(crate) mod outcome_test;
