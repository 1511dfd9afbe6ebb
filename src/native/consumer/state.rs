//! The state of a consumer, and its handling of events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex, Pauses, TopicId};
use corelog_wire::kafka::ErrorCode;
use tokio::time::{Instant, sleep};

use super::buffered::Buffered;
use super::builder::{Options, OutOfRange};
use super::cursor::{Cursor, Reset};
use super::inbox::{Event, Inbox};
use super::pattern::Pattern;
use super::reading::Current;
use super::source::{Plan, Scope, Source, Start};
use super::subscription::{Part, Subscription};
use crate::backoff::pauses;
use crate::cluster::Followed;
use crate::connection::Connection;
use crate::offsets::Position;
use crate::reply::Reply;
use crate::topics::Leader;
use crate::{Client, Error, Kind, TopicPartition};

/// How often the topics are listed for a pattern. Brokers push only the changes of topics that a client names.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// The maximum number of dropped topics whose cursors are kept.
const DROPPED_TOPICS_MAX: usize = 1024;

/// The back-off state during a series of failures without a success.
pub(super) struct Trouble/*>FailureStreak*/ {
    pub pauses: Pauses,
    /// The time from which a retriable error is returned to the application.
    until/*>report_at*/: Instant,
}

/// The engine behind every kind of consumer: cursors, subscriptions and buffered batches.
///
/// A caller that adds, removes or moves partitions calls [`State::attach`] once afterwards.
pub(crate) struct State/*>ConsumerEngine*/ {
    pub(super) client: Client,
    pub(super) options: Options,
    /// The topics that are read, by name. Each cursor's topic has an entry.
    pub(super) sources: BTreeMap<Arc<str>, Source>,
    pub(super) cursors: BTreeMap<TopicPartition, Cursor>,
    /// The cursors of topics that seemed deleted, oldest first. See [`State::drop_topic`].
    dropped/*>dropped_topics*/: VecDeque<(TopicId, Vec<(TopicPartition, Cursor)>)>,
    pub(super) connections: BTreeMap<Leader, Connection>,
    /// The cores to which a connection is being opened.
    pub(super) opening/*>connecting*/: BTreeSet<Leader>,
    pub(super) subscriptions: BTreeMap<Leader, Subscription>,
    /// The received batches that are not decoded yet, in order of arrival.
    pub(super) buffered: VecDeque<Buffered>,
    pub(super) current: Current,
    /// The last number that was given to a subscription or an offset lookup.
    pub(super) serial/*>last_serial*/: u64,
    /// Whether a refresh of routes is scheduled or running.
    pub(super) finding/*>is_refreshing*/: bool,
    /// Whether a [`State::attach`] was deferred to the last event of a burst.
    pub(super) must_attach/*>needs_sync*/: bool,
    pub(super) trouble/*>failure_streak*/: Option<Trouble>,
    pub(super) inbox: Inbox,
}

impl State {
    pub(crate) fn new(client: Client, options: Options) -> Self {
        Self {
            inbox: Inbox::new(client.runtime().clone()),
            client,
            options,
            sources: BTreeMap::new(),
            cursors: BTreeMap::new(),
            dropped: VecDeque::new(),
            connections: BTreeMap::new(),
            opening: BTreeSet::new(),
            subscriptions: BTreeMap::new(),
            buffered: VecDeque::new(),
            current: Current::new(),
            serial: 0,
            finding: false,
            must_attach: false,
            trouble: None,
        }
    }

    /// Starts to read a topic, replacing any other of the same name. A dropped topic with the same
    /// id resumes at its old cursors.
    pub(super) fn add/*>add_topic*/(&mut self, Start { source, positions }: Start) {
        let name: Arc<str> = source.topic.name.as_str().into();
        self.remove_topic(&name);
        for (partition, offset) in positions {
            let key = TopicPartition::new(Arc::clone(&name), partition);
            self.cursors.insert(key, Cursor::new(offset));
        }
        let earlier = self.dropped.iter().position(|(id, _)| *id == source.id());
        if let Some((_, cursors)) = earlier.and_then(|index| self.dropped.remove(index)) {
            self.cursors.extend(cursors);
        }
        self.sources.insert(Arc::clone(&name), source);
        self.await_routes(name);
    }

    /// Starts to read a partition that the group has assigned, at offset `from`.
    pub(crate) fn assign(
        &mut self,
        topic_partition: &TopicPartition,
        id: TopicId,
        watched: Followed,
        from: Offset,
    ) {
        if self.sources.get(&topic_partition.topic).map(Source::id) == Some(id) {
            self.cursors.insert(topic_partition.clone(), Cursor::new(from));
        } else {
            self.add(Start {
                source: Source::new(watched, Scope::Assigned(id)),
                positions: BTreeMap::from([(topic_partition.partition, from)]),
            });
        }
    }

    /// Stops reading a partition. The topic is no longer watched once its last partition is
    /// removed.
    pub(crate) fn remove/*>remove_partition*/(&mut self, partition: &TopicPartition) {
        self.discard(partition);
        self.cursors.remove(partition);
        if self.partitions_of(&partition.topic).next().is_none() {
            self.sources.remove(&partition.topic);
        }
        self.end_trouble_if_attached();
    }

    /// Removes a topic that a node reports as unknown, but keeps its cursors. The node may only
    /// lag, so a topic with the same id resumes if it is added again.
    pub(super) fn drop_topic(&mut self, name: &Arc<str>, id: TopicId) {
        let partitions: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        let mut cursors = Vec::new();
        for partition in &partitions {
            self.discard(partition);
            cursors.extend(self.cursors.remove_entry(partition));
            self.remove(partition);
        }
        if self.dropped.len() == DROPPED_TOPICS_MAX {
            self.dropped.pop_front();
        }
        self.dropped.push_back((id, cursors));
    }

    fn remove_topic(&mut self, name: &Arc<str>) {
        let partitions: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        partitions.iter().for_each(|partition| self.remove(partition));
    }

    pub(super) fn partitions_of(&self, name: &Arc<str>) -> impl Iterator<Item = &TopicPartition> {
        let key = |index| TopicPartition::new(Arc::clone(name), PartitionIndex(index));
        self.cursors.range(key(0)..=key(i32::MAX)).map(|(partition, _)| partition)
    }

    /// Schedules the next search for new topics that match `pattern`. They are read from their
    /// first records.
    pub(super) fn search_later/*>schedule_search*/(&mut self, pattern: Pattern) {
        let client = self.client.clone();
        let known_topics: BTreeSet<String> = self.sources.keys().map(ToString::to_string).collect();
        let options = Options {
            start: Position::Earliest,
            ..self.options
        };
        self.inbox.spawn(async move {
            sleep(SEARCH_INTERVAL_MAX.min(client.options().metadata_age_max)).await;
            let starts = match pattern.search(&client, &known_topics).await {
                Ok(plans) => Plan::resolve_all(plans, &client, options).await,
                Err(error) => vec![Err(error)],
            };
            Event::Matched(pattern, starts)
        });
    }

    /// Starts to read the newly matching topics, and schedules the next search.
    fn matched/*>handle_search_finished*/(
        &mut self,
        pattern: Pattern,
        starts: Vec<Result<Start, Error>>,
    ) -> Result<(), Error> {
        let mut outcome = Ok(());
        for start in starts {
            match start {
                Ok(start) => {
                    tracing::info!(topic = %start.source.topic.name, "a new topic matches");
                    self.add(start);
                    self.must_attach = true;
                }
                Err(error) => outcome = Err(error),
            }
        }
        self.search_later(pattern);
        outcome
    }

    /// Handles one event from a background task or a connection.
    ///
    /// # Errors
    /// An error that the application should see. The consumer stays usable, and retries.
    pub(super) fn take/*>handle_event*/(&mut self, event: Event) -> Result<(), Error> {
        let is_frame = matches!(event, Event::Frame { .. });
        let outcome = match event {
            Event::Frame { generation, frame } => self.take_frame(generation, frame),
            Event::Opened(leader, opened) => self.opened(leader, opened),
            Event::FindDue => {
                self.find_now();
                Ok(())
            }
            Event::Found(outcomes) => self.found(outcomes),
            Event::Rerouted(name) => {
                self.trouble = None;
                self.follow(&name);
                self.await_routes(name);
                Ok(())
            }
            Event::Located(partition, lookup_id, offset) => self.located(&partition, lookup_id, offset),
            Event::Matched(pattern, starts) => self.matched(pattern, starts),
        };
        // Update the subscriptions once per burst of events. A node that fails moves hundreds of
        // topics at once, and a connection may have only 64 subscriptions.
        if self.must_attach && (is_frame || self.inbox.events.is_empty()) {
            self.attach();
        }
        outcome
    }

    /// Schedules a retry after a failure. Returns the error if it is not retriable, or once
    /// failures have lasted for `retry_for`.
    pub(super) fn stumble/*>retry_or_report*/(&mut self, error: Error) -> Result<(), Error> {
        tracing::debug!(%error, "reading failed, retrying");
        let options = self.client.options();
        let streak = self.trouble.get_or_insert_with(|| Trouble {
            pauses: pauses(options),
            until: Instant::now() + options.retry_for,
        });
        let is_overdue = Instant::now() >= streak.until;
        let must_report = is_overdue || !error.is_retriable();
        if is_overdue {
            streak.until = Instant::now() + options.retry_for;
        }
        self.find();
        if must_report { Err(error) } else { Ok(()) }
    }

    /// Buffers the batches of a subscription's frame, and handles its errors.
    fn take_frame/*>handle_frame*/(&mut self, generation: u64, frame: Result<Reply, Error>) -> Result<(), Error> {
        let mut subscriptions = self.subscriptions.iter();
        let Some((leader, subscription)) = subscriptions.find(|(_, s)| s.generation == generation) else {
            // The frame belongs to a subscription that was cancelled.
            return Ok(());
        };
        let leader = *leader;
        let has_more = frame.as_ref().is_ok_and(Reply::has_more);
        let parts = match frame.and_then(|reply| subscription.read(leader, &reply)) {
            Ok(parts) => parts,
            Err(error) => {
                self.detach(leader);
                // This connection has one live subscription. The broker still counts cancelled
                // ones, and will soon read their Unsubscribe requests.
                let is_transient = error.is_too_many_subscriptions();
                let reported = self.stumble(error);
                return if is_transient { Ok(()) } else { reported };
            }
        };
        // Each retry of a rejected partition restarts the subscription of the others, so the
        // back-off must keep growing.
        let is_refused = |part: &Part| part.error.as_ref().is_err_and(|e| !e.is_retriable());
        if !parts.iter().any(is_refused) {
            self.end_trouble_if_attached();
        }
        let mut outcome = Ok(());
        for part in parts {
            let Some(cursor) = self.cursors.get_mut(&part.buffered.at) else {
                continue;
            };
            cursor.high_watermark = Some(part.high_watermark).filter(|offset| offset.0 >= 0);
            cursor.log_start = Some(part.log_start).filter(|offset| offset.0 >= 0);
            match part.error {
                Ok(()) => match part.buffered.end() {
                    Ok(Some(end)) => {
                        cursor.fetch_from = end.max(cursor.fetch_from);
                        self.buffered.push_back(part.buffered);
                    }
                    Ok(None) => {}
                    Err(error) => outcome = Err(error),
                },
                Err(error) => outcome = self.part_failed(&part.buffered.at, error).and(outcome),
            }
        }
        if !has_more {
            // The broker has ended the subscription.
            self.detach(leader);
            self.find();
        }
        outcome
    }

    /// Ends the failure streak if every partition is paused or subscribed. One healthy leader
    /// proves nothing about the others.
    fn end_trouble_if_attached/*>reset_backoff_if_healthy*/(&mut self) {
        let is_subscribed = |leader: Leader| self.subscriptions.contains_key(&leader);
        let is_healthy =
            |cursor: &Cursor| cursor.is_paused || cursor.leader.is_some_and(is_subscribed);
        if self.trouble.is_some() && self.cursors.values().all(is_healthy) {
            self.trouble = None;
        }
    }

    /// Detaches a partition that has failed, while its subscription continues. Starts an offset
    /// reset if the policy allows one, and otherwise schedules a retry.
    fn part_failed/*>handle_partition_error*/(&mut self, topic_partition: &TopicPartition, error: Error) -> Result<(), Error> {
        let (Some(cursor), Some(source)) = (self.cursors.get_mut(topic_partition), self.sources.get(&topic_partition.topic))
        else {
            return Ok(());
        };
        cursor.leader = None;
        let out_of_range = error.kind == Kind::Broker(ErrorCode::OFFSET_OUT_OF_RANGE);
        let position = match self.options.out_of_range {
            OutOfRange::Earliest if out_of_range => Position::Earliest,
            OutOfRange::Latest if out_of_range => Position::Latest,
            _ => return self.stumble(error),
        };
        let offset = cursor.fetch_from.0;
        tracing::warn!(partition = %topic_partition, offset, to = ?position, "the offset is out of range");
        self.serial += 1;
        let lookup_id = self.serial;
        let isolation = self.options.lookup_isolation();
        cursor.lookup = Some(lookup_id);
        let client = self.client.clone();
        let topic = source.topic.clone();
        let topic_partition = topic_partition.clone();
        self.inbox.spawn(async move {
            let located = client
                .look_up_one(&topic, topic_partition.partition, position, isolation)
                .await;
            Event::Located(topic_partition, lookup_id, located)
        });
        Ok(())
    }

    /// Completes an offset reset: moves the cursor to the offset that was looked up, unless the
    /// lookup is obsolete.
    fn located/*>handle_lookup_finished*/(
        &mut self,
        partition: &TopicPartition,
        lookup_id: u64,
        result: Result<Offset, Error>,
    ) -> Result<(), Error> {
        let cursor = self.cursors.get_mut(partition);
        let Some(cursor) = cursor.filter(|cursor| cursor.lookup == Some(lookup_id)) else {
            // The application has moved or removed the partition meanwhile.
            return Ok(());
        };
        cursor.lookup = None;
        match result {
            Ok(offset) => {
                cursor.reset = Some(Reset {
                    from: cursor.fetch_from,
                    to: offset,
                    delivered: cursor.decoded,
                });
                // There is nothing to discard: events are handled only while nothing is buffered.
                cursor.seek(offset);
                self.must_attach = true;
                Ok(())
            }
            // The offset is still out of range, so the retry starts another lookup.
            Err(error) => self.stumble(error),
        }
    }
}
