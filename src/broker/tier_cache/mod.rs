//! One core's cache of the batches that it has downloaded from the bucket.
//!
//! A fetch reads the cache within a step, and never waits for it. The cache decides what to
//! download, read ahead and evict. It sends no request: `core/tier/downloads.rs` does.

mod cache;
#[cfg(test)]
mod cache_test;
mod downloaded_range;
mod entry;

pub(crate) use cache::{CacheRead, CacheSource, Download, DownloadPlan, TierCache};
pub(crate) use downloaded_range::{DownloadedRange, ReadLimit};
