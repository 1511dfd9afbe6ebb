//! What can be wrong with a history.

use crate::history::Key;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// Acknowledged or read once, below the highest offset of a later read of everything, and not in it.
    LostWrite,
    /// Acknowledged or read once, and above all that a later read of everything found.
    Unseen,
    /// One value at two offsets.
    Duplicate,
    /// Two values at one offset, or a value elsewhere than where it was acknowledged.
    InconsistentOffsets,
    /// A write that failed was read, or one of an aborted transaction.
    G1a,
    /// A process's later send was acknowledged below its earlier one.
    NonmonotonicSend,
    /// A process read on, and came back.
    NonmonotonicPoll,
    /// A process read on, and jumped over a record.
    PollSkip,
    /// Read with other bytes than were sent, before its send was invoked, or never sent at all.
    Altered,
    /// Read before the commit of its transaction was invoked.
    PrecommittedRead,
    /// A part of a transaction is there, and another part is not.
    TornTransaction,
    /// The workload made no final read of a partition that it wrote to.
    NoFinalRead,
    /// The broker did not do what it must: start, answer, refuse, recover. Scenarios report this, not the checker.
    Unavailable,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::LostWrite => "lost-write",
            Kind::Unseen => "unseen",
            Kind::Duplicate => "duplicate",
            Kind::InconsistentOffsets => "inconsistent-offsets",
            Kind::G1a => "G1a",
            Kind::NonmonotonicSend => "nonmonotonic-send",
            Kind::NonmonotonicPoll => "nonmonotonic-poll",
            Kind::PollSkip => "poll-skip",
            Kind::Altered => "altered",
            Kind::PrecommittedRead => "precommitted-read",
            Kind::TornTransaction => "torn-transaction",
            Kind::NoFinalRead => "no-final-read",
            Kind::Unavailable => "unavailable",
        }
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Anomaly {
    pub kind: Kind,
    pub key: Key,
    pub details: String,
}

impl std::fmt::Display for Anomaly {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = self.kind.name();
        let key = self.key.0;
        write!(f, "{kind} in partition {key}: {}", self.details)
    }
}
