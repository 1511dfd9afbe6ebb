//! Why a partition stops. It keeps its records in every case.

use std::fmt;
use std::ops::Range;

use corelog_base::{MirrorCause, Offset};

/// The reason for a stop. Its text has no remedy, because that depends on the reader's cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The source's log ends before this end of the mirror.
    Truncated(Offset),
    /// The source has another batch at this offset.
    Diverged(Offset),
    /// Compaction may have removed tombstones or markers from this offset on.
    Tombstones(Offset),
    /// The markers that abort the open transactions need these offsets, and the gap is smaller.
    OpenTransactions(Range<Offset>),
    Unreadable(Offset, String),
    /// The mirror's leader accepts no request with the batch at this offset.
    BatchTooLarge {
        offset: Offset,
        request_bytes: usize,
    },
    Deleted,
    Recreated,
}

impl Stop {
    /// The cause for reports, from which their readers derive the remedy.
    pub fn cause(&self) -> MirrorCause {
        match self {
            Self::Truncated(_) => MirrorCause::Truncated,
            Self::Diverged(_) => MirrorCause::Diverged,
            Self::Tombstones(_) => MirrorCause::Tombstones,
            Self::OpenTransactions(_) => MirrorCause::OpenTransactions,
            Self::Unreadable(..) => MirrorCause::Unreadable,
            Self::BatchTooLarge { .. } => MirrorCause::BatchTooLarge,
            Self::Deleted => MirrorCause::Deleted,
            Self::Recreated => MirrorCause::Recreated,
        }
    }

    /// Whether the stop outlasts its evidence, which retention at the source may remove. The other
    /// stops end with their cause.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::Truncated(_) | Self::Diverged(_) | Self::Tombstones(_) | Self::Unreadable(..)
        )
    }

    /// Says what has happened. `sender` is the word for the cluster that the records come from.
    pub(crate) fn describe(&self, sender: &str) -> String {
        match self {
            Self::Truncated(end) => {
                format!("the {sender} has truncated its log below offset {end}")
            }
            Self::Diverged(at) => format!(
                "the {sender} has truncated its log, and now has other records at offset {at}"
            ),
            Self::Tombstones(at) => format!(
                "the mirror was not seen up to date within delete.retention.ms, so the {sender} \
                 may have removed tombstones or markers from offset {at} on"
            ),
            Self::OpenTransactions(Range { start, end }) => format!(
                "the {sender} has deleted records at offset {start}, and the gap is too small to \
                 abort the open transactions. The mirror goes on once the {sender} has deleted \
                 all batches that start before offset {end}"
            ),
            Self::Unreadable(at, why) => {
                format!("the {sender}'s offset {at} cannot be mirrored: {why}")
            }
            Self::BatchTooLarge {
                offset,
                request_bytes,
            } => format!(
                "the batch at offset {offset} needs a request of {request_bytes} bytes, which \
                 exceeds socket.request.max.bytes of the mirror's leader"
            ),
            Self::Deleted => format!("the {sender}'s topic was deleted"),
            Self::Recreated => format!("the {sender}'s topic was deleted and created again"),
        }
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe("source"))
    }
}
