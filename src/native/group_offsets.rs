//! A group member's positions, on their way to a commit.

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
    /// Why they can't be committed at all.
    refusal: Option<Error>,
}

/// The position in one partition.
#[derive(Clone)]
pub(crate) struct Part {
    pub ticket: Ticket,
    pub progress: Progress,
    /// Whether the commit fails if the partition has gone. Otherwise the partition is left out.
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

    /// Nothing is to be committed, and nothing was lost.
    pub(crate) fn is_empty(&self) -> bool {
        self.request().is_ok_and(|request| request.parts.is_empty())
    }

    /// With the member's present epoch, which moves in the background.
    ///
    /// # Errors
    /// The member has given up a partition since it handed out its records. That doesn't pass.
    pub(crate) fn request(&self) -> Result<OffsetCommitRequest, Error> {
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

    /// The group has these offsets now.
    pub(crate) fn note_committed(&self) {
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
        let each = self
            .parts
            .iter()
            .map(|part| (&part.ticket.at, part.progress.position));
        f.debug_map().entries(each).finish()
    }
}

pub(crate) fn given_up(at: &TopicPartition) -> Error {
    let context = format!(
        "partition {at} was revoked, lost or rewound, so its uncommitted records are read again \
         (in a transaction: abort it, and call `rewind`)"
    );
    Error::new(Kind::Broker(ErrorCode::FENCED_MEMBER_EPOCH), context)
}
