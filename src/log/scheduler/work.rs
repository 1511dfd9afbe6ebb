//! The kinds of background work, and their metrics.

use std::collections::BTreeMap;
use std::time::Duration;

/// The smallest piece, of which all others are multiples. It is a multiple of every alignment, and
/// smaller pieces would cost more CPU time for their system calls than for their bytes.
pub(super) const PIECE_BYTES_MIN: u64 = 64 << 10;
/// The largest piece of I/O, and the size of one that is not paced. It bounds buffers.
pub(super) const PIECE_BYTES_MAX: u64 = 8 << 20;
/// A rate at which any disk transfers.
pub(super) const SLOW_DISK_BYTES_PER_SECOND: u64 = 32 << 20;
/// The time after which background work yields to other tasks. The work checks the clock only now
/// and then, so this is half of the longest intended step.
pub(crate) const TIME_SLICE: Duration = Duration::from_micros(100);
/// The number of significant bits that the histogram keeps of a step's duration. This bounds its
/// size.
const STEP_PRECISION_BITS: u32 = 4;

/// A kind of background work on the disk.
///
/// Settling, journal growth and deletion follow from the producers' load. The other kinds are
/// *elastic*: they take as much of the disk as they get.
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

    /// Returns whether this kind takes as much of the disk as it gets.
    pub(super) fn is_elastic(self) -> bool {
        !matches!(self, Self::Settling | Self::JournalGrowth | Self::Deletion)
    }

    /// Returns this kind's weight in the division of the disk's budget, or `None` if the kind takes
    /// only its target rate.
    pub(super) fn share_weight(self) -> Option<u32> {
        match self {
            Self::Settling | Self::JournalGrowth => None,
            Self::ColdRead | Self::Repair | Self::Upload => Some(8),
            Self::Compaction | Self::Deletion => Some(4),
            Self::Scrubbing => Some(1),
        }
    }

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

/// The kind of I/O that a piece of background work performs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DiskOperation {
    Read,
    Write,
    /// Frees the blocks at the end of a file.
    Truncate,
    /// A change of the file system's metadata: the flush of a grown file or a directory, or an
    /// unlink.
    Metadata,
}

/// Whether the scheduler may slow a job down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Urgency {
    /// The job may be paced while producers write.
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
    /// The number of times that the disk was found to keep a consumer from catching up.
    pub starved_reader_count: u64,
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
