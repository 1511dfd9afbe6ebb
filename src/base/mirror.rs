//! What brokers, the mirror process and commands tell each other about mirrored topics. The numbers are stored and sent.

use std::time::Duration;

use bytes::Bytes;

use crate::{MirrorCause, MirrorHold, Offset, TopicId};

/// Says which writes a partition takes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Role {
    #[default]
    Writable = 0,
    /// Only the markers of its open transactions.
    Fenced = 1,
    /// Only the batches of the mirror process.
    Mirror = 2,
    /// Only its own abort markers. It is never a target.
    Promoting = 3,
}

/// How the mirroring of one partition goes, in either direction. The worst is last.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CopyState {
    #[default]
    Running = 0,
    /// The other cluster doesn't answer or refuses, so the lag is not known.
    Retrying = 1,
    /// It waits for an operator.
    Stopped = 2,
    /// The source has records beyond the promotion offset.
    Stranded = 3,
}

/// A topic's record in the metadata. Its partitions follow it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorTarget {
    /// Rises with each change of this record, from 1 on.
    pub revision: u32,
    pub role: Role,
    /// Rises with each change of the role. The log of an ordinary topic has generation 0.
    pub generation: u32,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// The records of this writable or fenced topic go back to the other cluster.
    pub reverse: bool,
    /// What the commands remember, such as the fence's ACLs. Brokers don't read it.
    pub note: Bytes,
}

/// What the mirror process last said of a partition. Only its leader keeps that, in memory.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MirrorReport {
    pub state: CopyState,
    /// Of the other cluster's log, exclusive. None if it was never seen.
    pub source_end: Option<Offset>,
    pub lag_records: u64,
    /// How long ago the process first saw the oldest offset that it has yet to write.
    pub lag: Duration,
    /// Retention at the source has deleted them before this process could read them.
    pub skipped_offsets: u64,
    pub cause: MirrorCause,
    /// For people: what has happened. [`MirrorReport::explain`] adds the remedy.
    pub message: String,
}

/// What the mirror process has seen of a mirror's source. The leader stores it with the partition.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct MirrorProgress {
    /// The source's log ended at this offset so long ago. It counts only for a log that reaches it.
    pub level: Option<(Offset, Duration)>,
    /// The source's log start, if the source has answered recently.
    pub source_start: Option<Offset>,
    /// The source's `delete.retention.ms`, if it compacts the topic.
    pub delete_retention: Option<Duration>,
}

/// The last time of which a mirror has all records of its source.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum LastLevel {
    /// The partition is no mirror, or became one below feature level 7 and was not level since.
    #[default]
    Unknown,
    /// The log has changed its role or lost its end, and was not level since.
    Never,
    Ago(Duration),
}

/// A partition as its leader has committed it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct MirrorStanding {
    pub role: Role,
    pub generation: u32,
    /// The log's end when it took this role.
    pub role_offset: Offset,
    /// The log's end when it last ceased to be a mirror, before its own abort markers.
    pub promotion_offset: Option<Offset>,
    /// The first offset that clients can read.
    pub log_start: Offset,
    pub last_stable: Offset,
    /// Exclusive.
    pub end: Offset,
    /// With its age.
    pub report: Option<(MirrorReport, Duration)>,
    /// What the process says of the topic's groups, with its age. Only partition 0 has it. Brokers don't read it.
    pub detail: Option<(Bytes, Duration)>,
    pub last_level: LastLevel,
    /// The time since the promotion offset was set. No record from that offset on is older.
    pub promotion_age: Option<Duration>,
    pub hold: Option<MirrorHold>,
}

impl Role {
    pub fn of_number(number: u8) -> Option<Self> {
        let all = [Self::Writable, Self::Fenced, Self::Mirror, Self::Promoting];
        all.get(usize::from(number)).copied()
    }

    pub fn name(self) -> &'static str {
        ["writable", "fenced", "mirror", "promoting"][self as usize]
    }
}

impl CopyState {
    pub fn of_number(number: u8) -> Option<Self> {
        let all = [Self::Running, Self::Retrying, Self::Stopped, Self::Stranded];
        all.get(usize::from(number)).copied()
    }

    pub fn name(self) -> &'static str {
        ["running", "retrying", "stopped", "stranded"][self as usize]
    }
}

impl MirrorTarget {
    pub const NOTE_BYTES_MAX: usize = 32 << 10;
}

impl MirrorReport {
    /// A process that reports nothing for so long no longer holds the partition.
    pub const SILENCE_MAX: Duration = Duration::from_secs(30);
    /// Leaders cut a longer message.
    pub const MESSAGE_BYTES_MAX: usize = 512;
}

impl MirrorStanding {
    pub const DETAIL_BYTES_MAX: usize = 64 << 10;
}
