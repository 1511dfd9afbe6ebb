//! A snapshot of a group member's positions, to be committed.

use std::fmt;
use std::sync::Arc;

use corelog_wire::kafka::ErrorCode;
use corelog_wire::native::groups::{CommitPart, OffsetCommitRequest};

use crate::consumer::Progress;
use crate::membership::{Claim, Shared, Ticket};
use crate::{Error, Kind, TopicPartition};

/// The positions of a [`crate::GroupConsumer`] at one moment, for a transaction to commit. See
/// [`crate::GroupConsumer::offsets`].
#[derive(Clone)]
pub struct GroupOffsets {
    shared: Arc<Shared>,
    parts: Vec<Part>,
    /// The error that prevents any commit of these offsets.
    refusal: Option<Error>,
}

/// The position to commit for one partition.
#[derive(Clone)]
pub(crate) struct Part/*>PartitionCommit*/ {
    pub ticket/*>token*/: Ticket,
    pub progress: Progress,
    /// Whether the commit fails if the member no longer owns the partition. Otherwise the partition
    /// is left out.
    pub is_required: bool,
}

impl Part {
    pub(crate) fn new(claim: &Claim, progress: Progress) -> Self {
        Self {
            ticket: claim.ticket.clone(),
            progress,
            is_required: claim.has_uncommitted_records(progress),
        }
    }
}

impl GroupOffsets {
    pub(crate) fn new(shared: &Arc<Shared>, parts: Vec<Part>, refusal: Option<Error>) -> Self {
        Self {
            shared: Arc::clone(shared),
            parts,
            refusal,
        }
    }

    pub(crate) fn group(&self) -> &str {
        &self.shared.group
    }

    /// Returns whether there is nothing to commit, and no error to report.
    pub(crate) fn is_empty(&self) -> bool {
        self.request().is_ok_and(|request| request.parts.is_empty())
    }

    /// Builds the OffsetCommit request with the member's current epoch, which changes in the
    /// background.
    ///
    /// # Errors
    /// If the member has given up a partition since it delivered its records. The error is not
    /// retriable.
    pub(crate) fn request/*>build_request*/(&self) -> Result<OffsetCommitRequest, Error> {
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        self.shared.read(|membership| {
            let mut parts = Vec::new();
            for part in &self.parts {
                if membership.owns(&part.ticket) {
                    parts.push(CommitPart {
                        topic: part.ticket.topic.0,
                        partition: part.ticket.at.partition.0,
                        offset: part.progress.position.0,
                    });
                } else if part.is_required {
                    return Err(given_up(&part.ticket.at));
                }
            }
            let member = membership.member.clone();
            Ok(OffsetCommitRequest { member, parts })
        })
    }

    /// Records in the membership that these offsets were committed.
    pub(crate) fn note_committed/*>mark_committed*/(&self) {
        self.shared.change(|membership| {
            for part in &self.parts {
                if let Some(claim) = membership.claim(&part.ticket) {
                    claim.note_committed(part.progress);
                }
            }
        });
    }
}

impl fmt::Debug for GroupOffsets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let positions = self
            .parts
            .iter()
            .map(|part| (&part.ticket.at, part.progress.position));
        f.debug_map().entries(positions).finish()
    }
}

/// Returns the error for a commit of a partition that was revoked, lost or rewound.
pub(crate) fn given_up/*>partition_lost_error*/(partition: &TopicPartition) -> Error {
    let context = format!(
        "partition {partition} was revoked, lost or rewound, so its uncommitted records are read again \
         (in a transaction: abort it, and call `rewind`)"
    );
    Error::new(Kind::Broker(ErrorCode::FENCED_MEMBER_EPOCH), context)
}
