//! Hosts one coordinator in a partition of an internal topic that this core leads.
//!
//! A coordinator changes its state immediately, and emits records to append. A reply is held until
//! all earlier appends have committed, so clients never see state that a crash could undo. If
//! leadership is lost or an append fails, the instance is dropped and the state is reloaded from
//! the log.
//!
//! Another node may have become the leader without this node noticing. A stale coordinator could
//! then wrongly fence a producer, or return an old offset. So a reply is also held until it is
//! certain that this node was the leader during the step. The proof is either the leader lease, or
//! the commit of a batch that was appended since. The request can't be refused instead, because the
//! step has already changed the state. If this node has been replaced, the state and the reply are
//! dropped together.

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use corelog_base::{Monotonic, TopicId};
use corelog_cluster::Change;
use corelog_coordinator::{
        Bookmark, Coordinator, Effect, Error as Refusal, Event, ProgressPage, Replayed,
        Token, Request, Topics, shares::DeadLetters,
    transactions::Mark,
};
use corelog_partition::Origin;
use corelog_record::{BatchHeader, records};

use super::cx::Cx;
use super::records::{RECORDS_BYTES_MAX, batches, marker, producer_of};
use crate::Error;
use crate::replica::{Append, Appender};
use crate::step::job::{DeadLettersJob, Job, MarkJob};
use crate::step::message::{Reply, ReplyTo};

/// The maximum number of pending requests per coordinator. Further requests get a retriable error.
const REQUESTS_MAX/*>PENDING_REQUESTS_MAX*/: usize = 100_000;

/// A coordinator's state machine, with the replies and jobs that wait for its records to commit.
pub(crate) struct Hosted/*>HostedCoordinator*/ {
    /// The number that distinguishes this instance from all others on this core.
    instance: u64,
    /// The partition's name as `topic-index`, for log lines.
    partition/*>partition_label*/: String,
    machine/*>state_machine*/: Box<dyn Coordinator>,
    /// Whether the partition's log is still being replayed.
    is_loading: bool,
    news/*>metadata_changes*/: News,
    /// Whether the coordinator waits until records can be stored again, and has logged a warning
    /// about it.
    is_starved/*>is_write_blocked*/: bool,
    /// The number of batches that this instance has submitted for appending.
    appended/*>appended_batches*/: u64,
    /// The number of submitted batches that have committed.
    committed/*>committed_batches*/: u64,
    /// The effects that wait for a commit or for the lease, in step order.
    waiting/*>deferred*/: VecDeque<(Decided, Waiting)>,
    /// The number of requests accepted so far, which provides their tokens. Reply slots can't serve
    /// as tokens, because requesters on two nodes may use the same slot.
    requests/*>request_count*/: u64,
    /// The reply address of each request that has no reply yet.
    asked/*>pending_requests*/: BTreeMap<Token, ReplyTo>,
}

/// The metadata changes that have not been delivered to a coordinator yet.
#[derive(Default)]
struct News/*>PendingTopicChanges*/ {
    /// Whether topics were created, extended or deleted, or the ACLs have changed.
    topics_changed: bool,
    topics_deleted: Vec<TopicId>,
}

/// The time and the append counts of a step, which determine when its deferred effect may run.
#[derive(Clone, Copy)]
struct Decided/*>ReleaseCondition*/ {
    at/*>step_time*/: Monotonic,
    /// The number of batches appended before the step. The commit of any later batch proves that
    /// this node was still the leader.
    appended_before: u64,
    /// The number of batches appended before this effect, all of which must commit first.
    appended/*>commits_required*/: u64,
}

/// An effect of a coordinator that runs only after all its earlier appends have committed.
enum Waiting/*>DeferredEffect*/ {
    /// Replies to the request with this token.
    Answer/*>Reply*/(Token, corelog_coordinator::Result<corelog_coordinator::Reply>),
    /// Writes the markers that end a transaction.
    Mark/*>WriteMarkers*/(Mark),
    /// Writes records to a share group's dead-letter topic.
    DeadLetters/*>WriteDeadLetters*/(DeadLetters),
}

impl Hosted {
    /// Creates an instance in the loading state. `deleted_topics` are the topics that were deleted
    /// while no instance was hosted here, or while one was that has since been dropped.
    pub(super) fn new(
        instance: u64,
        partition: String,
        machine: Box<dyn Coordinator>,
        deleted_topics: Vec<TopicId>,
    ) -> Self {
        let metadata_changes = News {
            topics_changed: !deleted_topics.is_empty(),
            topics_deleted: deleted_topics,
        };
        Self {
            instance,
            partition,
            machine,
            is_loading: true,
            news: metadata_changes,
            is_starved: false,
            appended: 0,
            committed: 0,
            waiting: VecDeque::new(),
            requests: 0,
            asked: BTreeMap::new(),
        }
    }

    /// Returns the number that distinguishes this instance from all others on this core.
    pub(crate) fn instance(&self) -> u64 {
        self.instance
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading
    }

    /// Returns one page of the read progress of this coordinator's groups, starting at `from`.
    pub(crate) fn progress(&self, from: &Bookmark, topics: &dyn Topics) -> ProgressPage {
        self.machine.progress(from, topics)
    }

    /// Returns whether every batch that the coordinator has appended is committed.
    pub(crate) fn is_stored/*>is_fully_committed*/(&self) -> bool {
        self.appended == self.committed
    }

    /// Drops the coordinator, and returns the reply addresses of its pending requests.
    pub(super) fn into_asked/*>into_pending_requests*/(self) -> impl Iterator<Item = ReplyTo> {
        self.asked.into_values()
    }

    /// Records a metadata change, to be delivered to the coordinator at the next tick.
    pub(super) fn note/*>note_metadata_change*/(&mut self, change: &Change) {
        // Assignments depend on topic names and partition counts, not on replica placement.
        self.news.topics_changed |= matches!(
            change,
            Change::Everything
                | Change::TopicCreated { .. }
                | Change::PartitionsAdded { .. }
                | Change::TopicDeleted { .. }
        );
        if let Change::TopicDeleted { topic, .. } = change {
            self.news.topics_deleted.push(*topic);
        }
    }

    /// Records an ACL change as a change of topics, because ACLs determine which topics a
    /// subscription pattern matches.
    pub(super) fn note_acls/*>note_acl_change*/(&mut self) {
        self.news.topics_changed = true;
    }

    /// Returns whether a tick has work to do: a due timer, a metadata change, an effect that waits
    /// only for the lease, or requests to refuse because the log `is_stalled`.
    pub(super) fn is_busy/*>needs_tick*/(&self, now: Monotonic, is_stalled: bool) -> bool {
        let is_timer_due = self.machine.deadline().is_some_and(|deadline| deadline <= now);
        let is_due = !self.is_loading && (is_timer_due || self.news.topics_changed);
        let first = self.waiting.front();
        let waits_for_lease = first.is_some_and(|(condition, _)| condition.appended <= self.committed);
        is_due || waits_for_lease || is_stalled && !self.asked.is_empty()
    }

    /// Passes a request to the state machine. Refuses it if the coordinator is loading or
    /// overloaded, or if `write_capacity` reports that records can't be stored now.
    pub(crate) fn ask/*>handle_request*/(
        &mut self,
        request: Request,
        reply_to: ReplyTo,
        write_capacity: Result<(), Error>,
        cx: &mut Cx<'_>,
    ) {
        let refusal = match write_capacity {
            _ if self.is_loading => Refusal::Loading,
            Err(error) => {
                self.tell_starved(&error);
                Refusal::Unavailable
            }
            Ok(()) if self.asked.len() >= REQUESTS_MAX => Refusal::Unavailable,
            Ok(()) => {
                self.requests += 1;
                let token = Token(self.requests);
                self.asked.insert(token, reply_to);
                return self.step(Event::Request { token, request }, cx);
            }
        };
        cx.fx.reply(reply_to, Reply::Coordinated(Err(refusal)));
    }

    /// Applies an event to the state machine. The event is ignored during loading, because the
    /// state is incomplete.
    pub(crate) fn step(&mut self, event: Event, cx: &mut Cx<'_>) {
        if !self.is_loading {
            let mut effects = Vec::new();
            self.machine.step(&cx.at, event, &mut effects);
            self.take(effects, cx);
        }
    }

    /// Submits the appends among a step's effects, and defers all other effects.
    fn take/*>queue_effects*/(&mut self, effects: Vec<Effect>, cx: &mut Cx<'_>) {
        let appended_before = self.appended;
        for effect in effects {
            let deferred = match effect {
                Effect::Append { records, producer } => {
                    for batch in batches(&records, producer, cx.at.wall) {
                        self.append(batch, cx);
                    }
                    continue;
                }
                Effect::Reply { token, reply } => Waiting::Answer(token, reply),
                Effect::Mark(mark) => Waiting::Mark(mark),
                Effect::DeadLetters(letters) => Waiting::DeadLetters(letters),
            };
            let condition = Decided {
                at: cx.at.now,
                appended_before,
                appended: self.appended,
            };
            self.waiting.push_back((condition, deferred));
        }
    }

    /// Returns the coordinator's entire state as batches, to replace a log that has lost records.
    pub(crate) fn retell/*>snapshot_batches*/(&mut self, cx: &Cx<'_>) -> Vec<BytesMut> {
        let mut effects = Vec::new();
        self.machine.retell(&cx.at, &mut effects);
        let snapshot = effects.into_iter().flat_map(|effect| match effect {
            Effect::Append { records, producer } => batches(&records, producer, cx.at.wall),
            Effect::Reply { .. } | Effect::Mark(_) | Effect::DeadLetters(_) => {
                unreachable!("a snapshot of a coordinator consists of appends only")
            }
        });
        snapshot.collect()
    }

    /// Queues a batch for appending to the coordinator's partition.
    pub(crate) fn append(&mut self, batch: BytesMut, cx: &mut Cx<'_>) {
        self.appended += 1;
        cx.appends.push(Append {
            appender: Appender::Coordinator(self.instance),
            origin: Origin::Coordinator,
            header: BatchHeader::parse(&batch).expect("a locally built batch is valid"),
            batch,
            in_sync: false,
        });
    }

    /// Records that one more of the coordinator's batches has committed.
    pub(crate) fn committed/*>note_batch_committed*/(&mut self) {
        self.committed += 1;
    }

    /// Sends the deferred replies and starts the deferred jobs that are now safe, in order.
    pub(crate) fn answer/*>release_deferred*/(&mut self, cx: &mut Cx<'_>) {
        // An effect is safe once its records have committed, and either a later commit or the lease
        // proves that this node was the leader during the step.
        while let Some((condition, _)) = self.waiting.front()
            && condition.appended <= self.committed
            && (condition.appended_before < self.committed || Some(condition.at) <= cx.lease_end)
            && let Some((_, deferred)) = self.waiting.pop_front()
        {
            match deferred {
                Waiting::Answer(token, reply) => {
                    if let Some(reply_to) = self.asked.remove(&token) {
                        cx.fx.reply(reply_to, Reply::Coordinated(reply));
                    }
                }
                Waiting::DeadLetters(letters) => {
                    cx.fx.jobs.push(Job::DeadLetters(DeadLettersJob {
                        group: cx.group,
                        instance: self.instance,
                        letters,
                    }))
                }
                Waiting::Mark(mark) => cx.fx.jobs.push(Job::Mark(MarkJob {
                    group: cx.group,
                    instance: self.instance,
                    epoch: cx.epoch.0,
                    mark,
                })),
            }
        }
    }

    /// Delivers pending metadata changes and due timers to the state machine.
    ///
    /// While `write_capacity` is an error, both are postponed and pending requests are refused. A
    /// step whose append fails would drop the instance, together with the step's result.
    pub(crate) fn tick(&mut self, write_capacity: Result<(), Error>, cx: &mut Cx<'_>) {
        if let Err(error) = write_capacity {
            return self.starve(&error, cx);
        }
        if std::mem::take(&mut self.is_starved) {
            tracing::info!(partition = self.partition, "this coordinator has resumed");
        }
        let is_due = self.machine.deadline().is_some_and(|deadline| deadline <= cx.at.now);
        let changes = std::mem::take(&mut self.news);
        if !changes.topics_deleted.is_empty() {
            self.step(Event::TopicsDeleted(changes.topics_deleted), cx);
        }
        if changes.topics_changed {
            self.step(Event::TopicsChanged, cx);
        }
        if is_due {
            self.step(Event::Tick, cx);
        }
    }

    /// Fails all pending requests with a retriable error, because records can't be stored. Their
    /// clients would otherwise wait for a timeout.
    fn starve/*>refuse_pending_requests*/(&mut self, cause: &Error, cx: &mut Cx<'_>) {
        self.tell_starved(cause);
        for reply_to in std::mem::take(&mut self.asked).into_values() {
            let refusal = Reply::Coordinated(Err(Refusal::Unavailable));
            cx.fx.reply(reply_to, refusal);
        }
    }

    /// Logs why the coordinator can't store records, once per outage.
    pub(crate) fn tell_starved/*>warn_write_blocked*/(&mut self, cause: &Error) {
        if !std::mem::replace(&mut self.is_starved, true) {
            tracing::warn!(
                partition = self.partition,
                "this coordinator waits, and its clients get a retriable error: {cause}"
            );
        }
    }

    /// Applies a committed batch of the partition during loading. Unreadable records are logged and
    /// skipped.
    pub(crate) fn replay(&mut self, header: &BatchHeader, batch: &[u8], cx: &Cx<'_>) {
        if !header.attributes.is_control() {
            if let Err(error) = self.replay_records(header, batch, cx) {
                tracing::error!(
                    partition = self.partition,
                    offset = header.base_offset.0,
                    "a coordinator's record cannot be read, and is skipped: {error}"
                );
            }
        } else if let Some(marker) = marker(header, batch) {
            self.machine.replay_marker(&marker);
        }
    }

    /// Applies the keyed records of a data batch. It continues after a record that the state
    /// machine rejects, and returns the last such error.
    fn replay_records(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let transactional = header.attributes.is_transactional();
        let producer = transactional.then(|| producer_of(header));
        let records = records(batch, RECORDS_BYTES_MAX).map_err(|e| e.to_string())?;
        let mut result = Ok(());
        for record in records.iter() {
            let record = record.map_err(|e| e.to_string())?;
            let Some(key) = record.key else {
                continue;
            };
            let replayed = Replayed {
                key,
                value: record.value,
                timestamp: record.timestamp,
                producer,
            };
            if let Err(error) = self.machine.replay(&cx.at, &replayed) {
                result = Err(error.to_string());
            }
        }
        result
    }

    /// Ends the replay of the log, so that the coordinator starts to serve requests.
    pub(crate) fn loaded/*>finish_loading*/(&mut self, cx: &mut Cx<'_>) {
        self.is_loading = false;
        let mut effects = Vec::new();
        self.machine.loaded(&cx.at, &mut effects);
        self.take(effects, cx);
    }
}

#[cfg(test)]
#[path = "hosted_test.rs"]
mod tests;
