//! Records latencies and counts per thread, and merges and summarizes them.

pub(crate) mod histogram;
pub(crate) mod stats;
pub(crate) mod summary;
pub(crate) mod totals;
