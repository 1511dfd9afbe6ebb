//! Metrics of the disk's background work.

use crate::latencies::LatencyHistogram;

/// The metrics of one kind of background disk work in one interval, summed over all cores.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BackgroundWorkMetrics {
    /// The kind's name, such as `settling`.
    pub kind: &'static str,
    /// The bytes that are still to be read, written or deleted.
    pub backlog_bytes: u64,
    /// The bytes that were read, written or deleted in the interval.
    pub done_bytes: u64,
    /// How often the disk was found to keep a consumer from catching up, in the interval.
    pub starved_reader_count: u64,
    /// How long each step of the work held a core before other tasks could run.
    pub steps: LatencyHistogram,
}
