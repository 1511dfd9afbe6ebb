//! The kinds of background work, and their metrics.

use std::collections::BTreeMap;
use std::time::Duration;

/// The time after which background work yields to other tasks. The work checks the clock only now
/// and then, so this is half of the longest intended step.
pub(crate) const TIME_SLICE: Duration = Duration::from_micros(100);
/// The number of significant bits that the histogram keeps of a step's duration. This bounds its
/// size.
const STEP_PRECISION_BITS: u32 = 4;

/// A kind of background work on the disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WorkKind {
    /// Writes committed entries to segments.
    Settling,
    /// Fills journal files with zeros ahead of their use.
    JournalGrowth,
    /// Rewrites segments so that they keep only the last record of each key.
    Compaction,
    /// Reads stored data to detect corruption.
    Scrubbing,
    /// Reads records for a replica that catches up, and writes the segments of a snapshot.
    Repair,
    /// Deletes segments that retention or compaction has made obsolete.
    Deletion,
    /// Reads records that have left memory, for consumers.
    ColdRead,
    /// Reads records for their upload to tiered storage.
    Upload,
}

impl WorkKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Settling,
        Self::JournalGrowth,
        Self::Compaction,
        Self::Scrubbing,
        Self::Repair,
        Self::Deletion,
        Self::ColdRead,
        Self::Upload,
    ];

    /// The value of the label `kind` in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Settling => "settling",
            Self::JournalGrowth => "journal_growth",
            Self::Compaction => "compaction",
            Self::Scrubbing => "scrubbing",
            Self::Repair => "repair",
            Self::Deletion => "deletion",
            Self::ColdRead => "cold_read",
            Self::Upload => "upload",
        }
    }
}

/// Whether the scheduler may slow a job down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// The job is paced while producers write.
    Background,
    /// A producer, a quorum or a coordinator may wait for the job, so it runs at full speed.
    Awaited,
}

/// The metrics of one kind of work on one core. Counts are those since the previous sample.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WorkSample {
    /// The bytes that are still to be read, written or deleted.
    pub backlog_bytes: u64,
    /// The bytes that were read, written or deleted.
    pub done_bytes: u64,
    /// A histogram of how long the work held the core before other tasks could run.
    pub steps: BTreeMap<Duration, u64>,
}

impl WorkSample {
    /// Adds the time for which a task held the core to the histogram.
    pub(super) fn record_step(&mut self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let dropped_bits = (u64::BITS - micros.leading_zeros()).saturating_sub(STEP_PRECISION_BITS);
        let bucket = Duration::from_micros(micros >> dropped_bits << dropped_bits);
        *self.steps.entry(bucket).or_default() += 1;
    }
}
