//! Runs the benchmark: once, at a series of rates, or on two clusters alternately.

pub(crate) mod interleaved;
pub(crate) mod single;
pub(crate) mod sweep;

#[cfg(test)]
mod during_test;
#[cfg(test)]
mod interleaved_test;
#[cfg(test)]
mod single_test;
