//! Why a partition stops. It keeps its records in every case.

use std::fmt;

use corelog_base::Offset;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The source's log ends before this end of the mirror.
    Truncated(Offset),
    /// The source has another batch at this offset.
    Diverged(Offset),
    /// Compaction may have removed tombstones or markers from this offset on.
    Tombstones(Offset),
    /// The gap at this offset has fewer offsets than there are transactions to abort.
    OpenTransactions(Offset),
    Unreadable(Offset, String),
    Deleted,
    Recreated,
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated(end) => write!(f, "the source has truncated its log below offset {end}"),
            Self::Diverged(at) => write!(f, "the source has truncated its log, and now has other records at offset {at}"),
            Self::Tombstones(at) => write!(f, "the mirror has lagged for longer than delete.retention.ms, so the source may have removed tombstones or markers from offset {at} on"),
            Self::OpenTransactions(at) => write!(f, "the source has deleted records at offset {at}, and the gap is too small to abort the open transactions"),
            Self::Unreadable(at, why) => {
                return write!(f, "the source's offset {at} cannot be mirrored: {why}. Delete these records at the source and restart the mirror, or leave the topic out");
            }
            Self::Deleted => f.write_str("the source's topic was deleted, or the mirror's user has lost the ACL to describe it"),
            Self::Recreated => f.write_str("the source's topic was deleted and created again"),
        }?;
        f.write_str(". The mirror keeps its records: use them with `corelog mirror failover`, or delete the mirrored topic to start over")
    }
}
