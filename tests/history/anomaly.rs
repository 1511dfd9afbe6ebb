//! The anomalies that the checker can find in a history.

use crate::history::Key;

/// The property that an [`Anomaly`] violates.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum AnomalyKind {
    /// A record was acknowledged or read, but is missing from a later full read that reached higher
    /// offsets.
    LostWrite,
    /// A record was acknowledged or read, but a later full read ended before it.
    Unseen,
    /// One value was read at two offsets.
    Duplicate,
    /// Two values have the same offset, or a value was read at another offset than the acknowledged
    /// one.
    InconsistentOffsets,
    /// An aborted read: a consumer read a record whose write failed, or whose transaction was
    /// aborted.
    G1a,
    /// A later send of a process was acknowledged at an offset that is not above its earlier send.
    NonmonotonicSend,
    /// A consumer went back to an earlier offset without a seek.
    NonmonotonicPoll,
    /// A consumer skipped a record without a seek.
    PollSkip,
    /// A record was read with other bytes than were sent, before its send was invoked, or without
    /// ever being sent.
    Altered,
    /// A record was read as committed before the commit of its transaction was invoked.
    PrecommittedRead,
    /// Some records of a transaction are visible, and others are missing.
    TornTransaction,
    /// The workload made no final read of a partition that it wrote to.
    NoFinalRead,
    /// The broker failed to start, respond, reject or recover as required. Fault scenarios report
    /// this kind, not the checker.
    Unavailable,
}

impl AnomalyKind {
    /// Returns the name that reports use, such as `lost-write`.
    pub fn name(self) -> &'static str {
        match self {
            AnomalyKind::LostWrite => "lost-write",
            AnomalyKind::Unseen => "unseen",
            AnomalyKind::Duplicate => "duplicate",
            AnomalyKind::InconsistentOffsets => "inconsistent-offsets",
            AnomalyKind::G1a => "G1a",
            AnomalyKind::NonmonotonicSend => "nonmonotonic-send",
            AnomalyKind::NonmonotonicPoll => "nonmonotonic-poll",
            AnomalyKind::PollSkip => "poll-skip",
            AnomalyKind::Altered => "altered",
            AnomalyKind::PrecommittedRead => "precommitted-read",
            AnomalyKind::TornTransaction => "torn-transaction",
            AnomalyKind::NoFinalRead => "no-final-read",
            AnomalyKind::Unavailable => "unavailable",
        }
    }
}

/// A consistency violation in one partition of a history.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Anomaly {
    pub kind: AnomalyKind,
    /// The affected partition.
    pub key: Key,
    /// A description of the values and offsets involved.
    pub details: String,
}

impl std::fmt::Display for Anomaly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = self.kind.name();
        let key = self.key.0;
        write!(f, "{kind} in partition {key}: {}", self.details)
    }
}
