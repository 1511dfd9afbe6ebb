//! The calls of a group's consumer.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use corelog_base::Offset;
use futures_core::Stream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::builder::Commit;
use super::session::Session;
use crate::consumer::{Progress, State, not_read};
use crate::error::closed;
use crate::group_offsets::{GroupOffsets, Part};
use crate::membership::{Membership, Stage, Ticket};
use crate::{Error, Kind, Message, Position, TopicPartition};

/// A member of a consumer group. It shares the partitions of its topics with the other members, native or Kafka's, and
/// resumes at the group's committed offsets. Records of a partition come in order, at least once.
///
/// A *poll* is a call of [`next`](Self::next), [`next_batch`](Self::next_batch) or [`next_event`](Self::next_event), or
/// of the `Stream`. Partitions come and go only in a poll. After an error, the next poll goes on. Heartbeats are sent
/// by a task on the client's runtime, so don't block all of its threads for long. Finish or drop each call that you have
/// started: one that is kept unpolled while it reconnects holds up the heartbeats.
///
/// End it with [`close`](Self::close). A consumer that is dropped leaves in the background, without a last commit.
///
/// ```no_run
/// use corelog_native::Position;
///
/// # async fn run(client: corelog_native::Client) -> Result<(), corelog_native::Error> {
/// let mut consumer = client.group("billing").topics(["orders"]).start(Position::Earliest).build().await?;
/// for _ in 0..100 {
///     let message = consumer.next().await?;
///     println!("{} {:?}", message.topic(), message.value);
/// }
/// consumer.close().await
/// # }
/// ```
pub struct GroupConsumer {
    pub(super) state: State,
    pub(super) session: Arc<Session>,
    /// Why no transaction may commit this consumer's offsets.
    pub(super) needs_rewind: Option<Error>,
    /// Records since the last look at the clock.
    pub(super) unchecked: u32,
    /// No poll has waited or yielded since then.
    pub(super) busy_since: Option<Instant>,
    /// Makes the task commit these offsets and leave. Dropping it only makes it leave.
    stop: oneshot::Sender<Vec<Part>>,
    task: JoinHandle<Result<(), Error>>,
}

/// What [`GroupConsumer::next_event`] brings. No list is empty.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Event {
    /// Records of one partition.
    Records(Vec<Message>),
    /// These partitions were added. None of their records has come yet, so this is the time to seek or pause.
    Assigned(Vec<TopicPartition>),
    /// The group wants these partitions back. They are this member's until its next poll, so this is the time to commit,
    /// or to end a transaction.
    Revoking(Vec<TopicPartition>),
    /// Other members may have these partitions already, and it is too late to commit. The member was fenced, has not reached
    /// its coordinator for a session timeout, or was not polled in time. It joins again by itself.
    Lost(Vec<TopicPartition>),
}

impl GroupConsumer {
    pub(super) fn start(session: Arc<Session>) -> Self {
        let (stop, stopped) = oneshot::channel();
        let run = Arc::clone(&session).run(stopped);
        Self {
            task: session.client.runtime().spawn(run),
            state: State::new(session.client.clone(), session.options),
            session,
            needs_rewind: None,
            unchecked: 0,
            busy_since: None,
            stop,
        }
    }

    /// The next record; waits for it. Partitions come and go without notice.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has taken no record. It counts as a poll.
    ///
    /// # Errors
    /// Those of [`crate::Consumer::next`], and the coordinator's refusals. The next call goes on.
    pub async fn next(&mut self) -> Result<Message, Error> {
        poll_fn(|context| self.poll_message(context)).await
    }

    /// The next record's batch, or what is left of it: at least one record, all of one partition.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has taken no record. It counts as a poll.
    ///
    /// # Errors
    /// See [`GroupConsumer::next`].
    pub async fn next_batch(&mut self) -> Result<Vec<Message>, Error> {
        loop {
            if let Event::Records(messages) = self.next_event().await? {
                return Ok(messages);
            }
        }
    }

    /// The next batch, or a change of the assignment. Changes come before the records that are buffered.
    ///
    /// ```no_run
    /// use corelog_native::{Commit, Event, Message};
    ///
    /// # async fn run(client: corelog_native::Client) -> Result<(), corelog_native::Error> {
    /// let mut consumer = client.group("billing").topics(["orders"]).commit(Commit::Manual).build().await?;
    /// let mut pending: Vec<Message> = Vec::new();
    /// loop {
    ///     let event = consumer.next_event().await?;
    ///     let is_revoking = matches!(event, Event::Revoking(_));
    ///     match event {
    ///         Event::Records(messages) => pending.extend(messages),
    ///         Event::Lost(lost) => pending.retain(|message| !lost.contains(&message.topic_partition())),
    ///         _ => {}
    ///     }
    ///     if is_revoking || pending.len() >= 1000 {
    ///         pending.drain(..).for_each(|message| println!("{:?}", message.value));
    ///         consumer.commit().await?;
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has taken no event. It counts as a poll, so it releases the partitions of an earlier
    /// [`Event::Revoking`].
    ///
    /// # Errors
    /// See [`GroupConsumer::next`].
    pub async fn next_event(&mut self) -> Result<Event, Error> {
        let change = poll_fn(|context| self.poll_change(context)).await?;
        Ok(change.unwrap_or_else(|| Event::Records(self.state.take_messages())))
    }

    /// Commits the positions in all assigned partitions, which covers every record of theirs that was handed out.
    ///
    /// # Cancel safety
    /// Safe: the offsets are committed or not, and the next commit covers them.
    ///
    /// # Errors
    /// `Broker(FENCED_MEMBER_EPOCH)` or `Broker(UNKNOWN_MEMBER_ID)` if the partitions were lost since the last poll. The
    /// coordinator's other refusals, or no answer within [`crate::Builder::retry_for`].
    pub async fn commit(&mut self) -> Result<(), Error> {
        self.session.commit(self.uncommitted()).await
    }

    /// Commits for each partition the offset of the *next* record to read. The positions stay, and so an automatic commit
    /// replaces these offsets.
    ///
    /// # Cancel safety
    /// Safe: the offsets are committed or not, and the call can be repeated.
    ///
    /// # Errors
    /// As [`GroupConsumer::commit`]. `Invalid` for a negative offset, or a partition that is not assigned.
    pub async fn commit_offsets(
        &mut self,
        offsets: impl IntoIterator<Item = (TopicPartition, Offset)>,
    ) -> Result<(), Error> {
        let parts = self.parts_at(offsets.into_iter().collect())?;
        self.session.commit(parts).await
    }

    /// The group's committed offsets in the assigned partitions that have one. It waits for open transactions.
    ///
    /// # Cancel safety
    /// Safe: it changes nothing.
    ///
    /// # Errors
    /// The coordinator's refusal, or no stable answer within [`crate::Builder::retry_for`].
    pub async fn committed(&self) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let all = self.session.committed(held_tickets).await?.into_iter();
        Ok(all.filter_map(|(at, offset)| Some((at, offset?))).collect())
    }

    /// The positions, for a transaction's `send_offsets`. The consumer needs [`Commit::Manual`].
    ///
    /// If a partition has gone while records of it were handed out and not committed, its next owner processes them, too.
    /// Then `send_offsets` fails with `Broker(FENCED_MEMBER_EPOCH)`, until the application has aborted and called
    /// [`rewind`](Self::rewind). So each record counts once even if events are ignored.
    pub fn offsets(&self) -> GroupOffsets {
        let refusal = match self.session.settings.commit {
            Commit::Manual => self.needs_rewind.clone(),
            Commit::Every(_) => {
                let context = "automatic commits would skip the records of an aborted transaction: \
                               build the consumer with `Commit::Manual`";
                Some(Error::new(Kind::Invalid, context))
            }
        };
        GroupOffsets::new(&self.session.shared, self.uncommitted(), refusal)
    }

    /// Goes back to the committed offsets, as is needed after an aborted transaction. A partition without one goes back
    /// to where it has started, and one whose offset was out of range to where it was reset.
    ///
    /// # Cancel safety
    /// Safe: a call that is cancelled or fails has moved nothing. No transaction takes this consumer's offsets until
    /// another call has succeeded.
    ///
    /// # Errors
    /// As [`GroupConsumer::committed`].
    pub async fn rewind(&mut self) -> Result<(), Error> {
        let context = "the consumer's last `rewind` did not finish: abort, and call it again";
        self.needs_rewind = Some(Error::new(Kind::Invalid, context));
        let _turn = self.session.committing.lock().await;
        self.session.shared.change(Membership::void_tickets);
        let committed = self.session.committed(reading_tickets).await?;
        self.session.shared.change(|membership| {
            for claim in membership.held_mut() {
                // A partition that was not asked for yields no more records, and nothing more is committed for it.
                let at = &claim.ticket.at;
                let offset = committed.get(at).copied().unwrap_or(claim.committed);
                self.state
                    .rewind(at, offset.unwrap_or(claim.start), claim.covered);
                if let Some(progress) = self.state.progress(at) {
                    claim.note_committed(progress);
                }
            }
        });
        self.state.attach();
        self.needs_rewind = None;
        Ok(())
    }

    /// The partitions of this member as of the last poll, in order.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.state.positions().map(|(at, _)| at).collect()
    }

    /// The offset of the next record of a partition; none if it is not read.
    pub fn position(&self, partition: &TopicPartition) -> Option<Offset> {
        self.state.position(partition)
    }

    /// See [`crate::Consumer::high_watermark`].
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        self.state.high_watermark(partition)
    }

    /// Goes on elsewhere in one partition.
    ///
    /// # Cancel safety
    /// Safe: a cancelled call has moved nothing.
    ///
    /// # Errors
    /// `Invalid` for a partition that is not read; those of [`crate::Client::offsets`].
    pub async fn seek(&mut self, partition: &TopicPartition, to: Position) -> Result<(), Error> {
        self.state.seek(partition, to).await
    }

    /// No record of these partitions comes until they are resumed or assigned again. Their buffered records are fetched again then.
    ///
    /// # Errors
    /// `Invalid` for a partition that is not read. Then nothing has changed.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), Error> {
        self.state.pause(partitions)
    }

    /// Paused partitions go on at their positions.
    ///
    /// # Errors
    /// As [`pause`](Self::pause).
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), Error> {
        self.state.resume(partitions)
    }

    /// Commits all that was handed out, unless commits are manual, and leaves the group.
    ///
    /// # Cancel safety
    /// Safe: once it was polled, both go on in the background.
    ///
    /// # Errors
    /// As [`GroupConsumer::commit`]. A member that could not leave is removed after its session timeout.
    pub async fn close(self) -> Result<(), Error> {
        let last = match self.session.settings.commit {
            Commit::Every(_) => self.uncommitted(),
            Commit::Manual => Vec::new(),
        };
        drop(self.state);
        self.stop.send(last).map_err(|_| closed())?;
        self.task.await.map_err(|_| closed())?
    }

    fn uncommitted(&self) -> Vec<Part> {
        self.session.shared.read(|membership| {
            let each = membership.held().filter_map(|claim| {
                let progress = self.state.progress(&claim.ticket.at)?;
                claim
                    .needs_commit(progress)
                    .then(|| Part::new(claim, progress))
            });
            each.collect()
        })
    }

    fn parts_at(&self, mut offsets: BTreeMap<TopicPartition, Offset>) -> Result<Vec<Part>, Error> {
        if let Some((at, offset)) = offsets.iter().find(|(_, offset)| offset.0 < 0) {
            let context = format!("the offset {offset} for partition {at} is negative");
            return Err(Error::new(Kind::Invalid, context));
        }
        let mut parts = Vec::new();
        for ticket in self.session.shared.read(held_tickets) {
            if let Some(position) = offsets.remove(&ticket.at) {
                let covered = self
                    .state
                    .progress(&ticket.at)
                    .filter(|now| now.position <= position);
                let delivered = covered.map_or(0, |now| now.delivered);
                parts.push(Part {
                    ticket,
                    progress: Progress {
                        position,
                        delivered,
                    },
                    is_required: true,
                });
            }
        }
        offsets
            .keys()
            .next()
            .map_or(Ok(parts), |at| Err(not_read(at)))
    }
}

fn held_tickets(membership: &Membership) -> Vec<Ticket> {
    membership
        .held()
        .map(|claim| claim.ticket.clone())
        .collect()
}

/// Not the revoked partitions: their topic may be deleted.
fn reading_tickets(membership: &Membership) -> Vec<Ticket> {
    membership.tickets(|claim| matches!(claim.stage, Stage::Reading))
}

impl Stream for GroupConsumer {
    type Item = Result<Message, Error>;

    #[inline]
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_message(context).map(Some)
    }
}
