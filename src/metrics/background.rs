//! The figures of the disk's background work.

use crate::latencies::Latencies;

/// One kind of the disk's background work, on all cores together.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BackgroundFigures {
    /// The kind's name, such as `settling`.
    pub kind: &'static str,
    /// The bytes that are still to be read, written or deleted.
    pub backlog_bytes: u64,
    pub done_bytes: u64,
    /// How long the work held a core before other tasks could run.
    pub steps: Latencies,
}
