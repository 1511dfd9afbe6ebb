//! The task that ends one transaction.
//!
//! | the commit | the abort after it | the transaction | the producer |
//! |---|---|---|---|
//! | accepted | not sent | committed | goes on |
//! | refused, or not sent | accepted | aborted | goes on |
//! | refused at the first try, or not sent | refused | never commits | ends |
//! | refused at a later try, or with an unreadable response | refused | unknown | ends |
//!
//! The coordinator refuses a commit in the same way whether the transaction has timed out or another producer has the
//! id. It accepts the abort only in the first case, and never after a commit.

use corelog_wire::kafka::ErrorCode;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::super::lane::Identity;
use super::super::tended::pause_after;
use super::errors::{Consequence, is_fenced};
use super::session::{End, Session};
use crate::backoff::pauses;
use crate::counters::Count;
use crate::error::closed;
use crate::{Error, GroupOffsets, Kind, Producer};

/// The handle of the task that commits or aborts a transaction. The task retries while this handle
/// lives, and for `retry_for` after that.
pub(super) struct Ending/*>PendingEnd*/ {
    end/*>decision*/: End,
    task: JoinHandle<Option<Ended>>,
    /// The error message of the last failed attempt.
    trouble/*>last_error*/: watch::Receiver<String>,
}

/// The final outcome of a commit or an abort.
#[must_use]
pub(super) enum Ended/*>EndOutcome*/ {
    /// The transaction ended as requested. Holds the id and epoch for the next one.
    AsAsked/*>AsRequested*/(Identity),
    /// The transaction was to commit, but was aborted because of this error. The producer can
    /// continue.
    Aborted(Identity, Error),
    /// The producer can begin no more transactions.
    Fatal(Error),
}

/// The task that commits or aborts one transaction.
struct Task/*>EndTask*/ {
    session: Session,
    /// The consumer offsets in the transaction, to be marked as committed with it.
    offsets: Vec<GroupOffsets>,
    /// Publishes the message of each failed attempt. It closes when the handle is dropped.
    trouble/*>last_error*/: watch::Sender<String>,
}

/// An error of EndTransaction that is not retriable.
struct Refusal/*>EndRefusal*/ {
    error: Error,
    /// Whether an attempt may have taken effect despite the error.
    in_doubt: bool,
}

impl Ending {
    /// Spawns the task that ends the transaction. An abort fails the unacknowledged records at
    /// once.
    pub(super) fn start(
        session: &Session,
        producer: &Producer,
        offsets: Vec<GroupOffsets>,
        end: End,
    ) -> Self {
        if end == End::Abort {
            let aborted = Error::new(Kind::Closed, "the transaction was aborted");
            producer.shared().fail(&aborted);
        }
        let (error_sender, last_error) = watch::channel(String::new());
        let task = Task {
            session: session.clone(),
            offsets,
            trouble: error_sender,
        };
        let run = task.run(producer.clone(), end);
        Self {
            end,
            task: session.client.runtime().spawn(run),
            trouble: last_error,
        }
    }

    /// Waits for the transaction's outcome. Cancel safe. Must not be called again once it has
    /// succeeded.
    ///
    /// # Errors
    /// If an attempt has failed and `retry_for` has passed. The task continues.
    pub(super) async fn wait(
        &mut self,
        session: &Session,
        producer: &Producer,
    ) -> Result<Ended, Error> {
        let task = &mut self.task;
        let last_error = &mut self.trouble;
        let overdue = async {
            producer.flush().await;
            sleep(session.client.options().retry_for).await;
            last_error.changed().await
        };
        let joined = tokio::select! {
            biased;
            joined = task => Some(joined.ok().flatten()),
            Ok(()) = overdue => None,
        };
        match (joined, self.end) {
            (Some(Some(ended)), _) => Ok(ended),
            // The client's runtime has ended.
            (Some(None), End::Commit) => {
                Ok(Ended::Fatal(Consequence::FatalAndUnknown.of(closed())))
            }
            (Some(None), End::Abort) => Ok(Ended::Fatal(Consequence::Fatal.of(closed()))),
            (None, End::Commit) => {
                // If the transaction had already failed, the task sent no commit, so the outcome is
                // known.
                producer.shared().open().check()?;
                Err(Consequence::Unknown.of(self.timed_out()))
            }
            (None, End::Abort) => Err(self.timed_out()),
        }
    }

    fn timed_out/*>timeout_error*/(&self) -> Error {
        let last = self.trouble.borrow().clone();
        let context =
            format!("a transaction's end was not confirmed in time; the last try: {last}");
        Error::new(Kind::TimedOut, context)
    }
}

impl Task {
    /// Waits for all records, and then commits or aborts. Returns `None` if it gives up,
    /// `retry_for` after the handle was dropped.
    async fn run(self, producer: Producer, end: End) -> Option<Ended> {
        producer.flush().await;
        let written = producer.shared().open().check();
        let ending = async {
            match (end, written) {
                (End::Commit, Ok(())) => self.commit().await,
                (End::Commit, Err(error)) => self.abort(Some(error), Consequence::Fatal).await,
                (End::Abort, _) => self.abort(None, Consequence::Fatal).await,
            }
        };
        let abandoned = async {
            self.trouble.closed().await;
            sleep(self.session.client.options().retry_for).await;
        };
        tokio::select! {
            ended = ending => Some(ended),
            () = abandoned => None,
        }
    }

    /// Commits the transaction, and aborts it if the coordinator refuses the commit.
    async fn commit(&self) -> Ended {
        match self.ask(End::Commit).await {
            Ok(next) => {
                self.offsets.iter().for_each(GroupOffsets::note_committed);
                self.session.client.count(Count::TransactionsCommitted, 1);
                tracing::debug!(transactional_id = %self.session.id, "committed a transaction");
                Ended::AsAsked(next)
            }
            Err(Refusal { error, in_doubt }) => {
                let if_refused = if in_doubt {
                    Consequence::FatalAndUnknown
                } else {
                    Consequence::Fatal
                };
                self.abort(Some(error), if_refused).await
            }
        }
    }

    /// Aborts the transaction. `cause` is the reason why a requested commit failed, and
    /// `if_refused` marks the error if the abort fails too.
    async fn abort(&self, cause: Option<Error>, if_refused: Consequence) -> Ended {
        let transactional_id = self.session.id.as_str();
        let next = match self.ask(End::Abort).await {
            Ok(next) => next,
            Err(refusal) => {
                let error = if_refused.of(refusal.error);
                tracing::warn!(transactional_id, %error, "a transactional producer has ended");
                return Ended::Fatal(error);
            }
        };
        self.session.client.count(Count::TransactionsAborted, 1);
        tracing::debug!(transactional_id, "aborted a transaction");
        match cause {
            None => Ended::AsAsked(next),
            Some(cause) if is_fenced(&cause) => {
                let kind = Kind::Broker(ErrorCode::TRANSACTION_ABORTABLE);
                let context = "the coordinator has aborted the transaction: its timeout has passed, \
                               or another producer has requested the id";
                Ended::Aborted(next, Error::new(kind, context))
            }
            Some(cause) => Ended::Aborted(next, cause),
        }
    }

    /// Sends EndTransaction until it succeeds or its error is not retriable. Returns the id and
    /// epoch for the next transaction.
    async fn ask/*>end_with_retries*/(&self, end: End) -> Result<Identity, Refusal> {
        let mut pauses = pauses(self.session.client.options());
        let mut in_doubt = false;
        loop {
            let error = match self.session.end(end).await {
                Ok(next) => return Ok(next),
                Err(error) => error,
            };
            // A coordinator that reports that it has moved or is unavailable may already have
            // written its decision.
            in_doubt |= error.is_retriable() || error.code().is_none_or(|code| code < 0);
            if !error.is_retriable() {
                return Err(Refusal { error, in_doubt });
            }
            tracing::debug!(?end, %error, "an attempt to end a transaction failed");
            self.trouble.send_replace(error.to_string());
            sleep(pause_after(&error, &mut pauses)).await;
        }
    }
}
