//! The consequences of an error for a transactional producer.

use std::fmt;

use corelog_wire::kafka::ErrorCode;

use crate::{Error, Kind};

/// The effect of a failed commit or abort on the transaction and its producer. It is stored as the
/// source of an [`Error`].
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Consequence {
    /// The transaction may have committed. The producer remains usable.
    OutcomeUnknown,
    /// The producer can't continue, and the transaction never commits.
    Fatal,
    /// The producer can't continue, and the transaction may have committed.
    FatalAndUnknown,
}

impl Error {
    /// Returns whether the [`crate::TransactionalProducer`] can begin no more transactions. Usually
    /// another producer has taken its transactional id. This instance should then stop, because a
    /// new producer would fence the other one in turn.
    ///
    /// False for all errors of consumers and of other producers.
    pub fn is_fatal(&self) -> bool {
        self.consequence()
            .is_some_and(|consequence| consequence != Consequence::OutcomeUnknown)
    }

    /// Returns whether the transaction may have committed, although [`crate::Transaction::commit`]
    /// has failed. Don't send its records again: call [`crate::TransactionalProducer::settle`], or
    /// rewind the consumer whose offsets it has.
    pub fn is_outcome_unknown(&self) -> bool {
        self.consequence()
            .is_some_and(|consequence| consequence != Consequence::Fatal)
    }

    fn consequence(&self) -> Option<Consequence> {
        std::error::Error::source(self)?.downcast_ref().copied()
    }
}

impl Consequence {
    /// Returns `cause`, marked with this consequence.
    pub(super) fn attach_to(self, cause: Error) -> Error {
        match cause.kind {
            Kind::Broker(_) => Error::with_source(cause.kind, cause.context, self),
            // Without its mismatch, a refused connection would look retriable.
            Kind::Connect => Error::with_source(Kind::Closed, cause.to_string(), self),
            kind => Error::with_source(kind, cause.to_string(), self),
        }
    }
}

/// Returns whether the broker has a later producer epoch: the transaction has timed out, or another
/// producer has the id.
pub(super) fn is_fenced(error: &Error) -> bool {
    matches!(
        error.kind,
        Kind::Broker(ErrorCode::PRODUCER_FENCED | ErrorCode::INVALID_PRODUCER_EPOCH)
    )
}

impl fmt::Display for Consequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OutcomeUnknown => "the transaction may have committed",
            Self::Fatal => "this producer cannot go on",
            Self::FatalAndUnknown => {
                "this producer cannot go on, and its last transaction may have committed"
            }
        })
    }
}

impl std::error::Error for Consequence {}
