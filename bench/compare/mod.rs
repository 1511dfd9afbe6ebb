//! Reads stored runs, and estimates by how much two sets of them differ.

pub(crate) mod comparison;
pub(crate) mod resampling;
mod stored_run;

#[cfg(test)]
mod comparison_test;
