//! What a consumer knows, and what it does with what it is told.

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
/// Of how many dropped topics the cursors are kept.
const DROPPED_TOPICS_MAX: usize = 1024;

/// A series of failures without a success.
pub(super) struct Trouble {
    pub pauses: Pauses,
    until: Instant,
}

/// A caller that adds, removes or moves partitions calls [`State::attach`] once afterwards.
pub(crate) struct State {
    pub(super) client: Client,
    pub(super) options: Options,
    /// The topic of each cursor is here.
    pub(super) sources: BTreeMap<Arc<str>, Source>,
    pub(super) cursors: BTreeMap<TopicPartition, Cursor>,
    /// See [`State::drop_topic`]. The oldest is first.
    dropped: VecDeque<(TopicId, Vec<(TopicPartition, Cursor)>)>,
    pub(super) connections: BTreeMap<Leader, Connection>,
    pub(super) opening: BTreeSet<Leader>,
    pub(super) subscriptions: BTreeMap<Leader, Subscription>,
    pub(super) buffered: VecDeque<Buffered>,
    pub(super) current: Current,
    /// Numbers the subscriptions and the lookups.
    pub(super) serial: u64,
    pub(super) finding: bool,
    /// An event has left its [`State::attach`] to the last one of its burst.
    pub(super) must_attach: bool,
    pub(super) trouble: Option<Trouble>,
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

    /// Reads a topic, in place of any other of its name.
    pub(super) fn add(&mut self, Start { source, positions }: Start) {
        let name: Arc<str> = source.topic.name.as_str().into();
        self.remove_topic(&name);
        for (partition, offset) in positions {
            let at = TopicPartition::new(Arc::clone(&name), partition);
            self.cursors.insert(at, Cursor::new(offset));
        }
        let earlier = self.dropped.iter().position(|(id, _)| *id == source.id());
        if let Some((_, cursors)) = earlier.and_then(|index| self.dropped.remove(index)) {
            self.cursors.extend(cursors);
        }
        self.sources.insert(Arc::clone(&name), source);
        self.await_routes(name);
    }

    /// Reads one more partition of the topic with this id.
    pub(crate) fn assign(
        &mut self,
        at: &TopicPartition,
        id: TopicId,
        followed: Followed,
        from: Offset,
    ) {
        if self.sources.get(&at.topic).map(Source::id) == Some(id) {
            self.cursors.insert(at.clone(), Cursor::new(from));
        } else {
            self.add(Start {
                source: Source::new(followed, Scope::Assigned(id)),
                positions: BTreeMap::from([(at.partition, from)]),
            });
        }
    }

    /// A topic is followed no longer once its last partition has gone.
    pub(crate) fn remove(&mut self, at: &TopicPartition) {
        self.discard(at);
        self.cursors.remove(at);
        if self.partitions_of(&at.topic).next().is_none() {
            self.sources.remove(&at.topic);
        }
        self.end_trouble_if_attached();
    }

    /// Removes a topic that a node doesn't know. That node may only lag, so the same id resumes if it is added again.
    pub(super) fn drop_topic(&mut self, name: &Arc<str>, id: TopicId) {
        let all: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        let mut cursors = Vec::new();
        for at in &all {
            self.discard(at);
            cursors.extend(self.cursors.remove_entry(at));
            self.remove(at);
        }
        if self.dropped.len() == DROPPED_TOPICS_MAX {
            self.dropped.pop_front();
        }
        self.dropped.push_back((id, cursors));
    }

    fn remove_topic(&mut self, name: &Arc<str>) {
        let all: Vec<TopicPartition> = self.partitions_of(name).cloned().collect();
        all.iter().for_each(|at| self.remove(at));
    }

    pub(super) fn partitions_of(&self, name: &Arc<str>) -> impl Iterator<Item = &TopicPartition> {
        let at = |index| TopicPartition::new(Arc::clone(name), PartitionIndex(index));
        self.cursors.range(at(0)..=at(i32::MAX)).map(|(at, _)| at)
    }

    /// Looks for new topics that match, again and again. They are read from their first records.
    pub(super) fn search_later(&mut self, pattern: Pattern) {
        let client = self.client.clone();
        let known: BTreeSet<String> = self.sources.keys().map(ToString::to_string).collect();
        let options = Options {
            start: Position::Earliest,
            ..self.options
        };
        self.inbox.spawn(async move {
            sleep(SEARCH_INTERVAL_MAX.min(client.options().metadata_age_max)).await;
            let starts = match pattern.search(&client, &known).await {
                Ok(plans) => Plan::resolve_all(plans, &client, options).await,
                Err(error) => vec![Err(error)],
            };
            Event::Matched(pattern, starts)
        });
    }

    fn matched(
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

    /// # Errors
    /// What the caller is to know. The consumer stays usable, and tries again.
    pub(super) fn take(&mut self, event: Event) -> Result<(), Error> {
        let is_frame = matches!(event, Event::Frame { .. });
        let outcome = match event {
            Event::Frame { generation, frame } => self.take_frame(generation, frame),
            Event::Opened(leader, opened) => self.opened(leader, opened),
            Event::FindDue => {
                self.find_now();
                Ok(())
            }
            Event::Found(found) => self.found(found),
            Event::Rerouted(name) => {
                self.trouble = None;
                self.follow(&name);
                self.await_routes(name);
                Ok(())
            }
            Event::Located(at, lookup, located) => self.located(&at, lookup, located),
            Event::Matched(pattern, starts) => self.matched(pattern, starts),
        };
        // A node that fails moves hundreds of topics at once, and a connection may have only 64 subscriptions.
        if self.must_attach && (is_frame || self.inbox.events.is_empty()) {
            self.attach();
        }
        outcome
    }

    /// Something went wrong: it is tried again, and told once retries have lasted too long.
    pub(super) fn stumble(&mut self, error: Error) -> Result<(), Error> {
        tracing::debug!(%error, "reading has failed, and is tried again");
        let options = self.client.options();
        let trouble = self.trouble.get_or_insert_with(|| Trouble {
            pauses: pauses(options),
            until: Instant::now() + options.retry_for,
        });
        let over = Instant::now() >= trouble.until;
        let tell = over || !error.is_retriable();
        if over {
            trouble.until = Instant::now() + options.retry_for;
        }
        self.find();
        if tell { Err(error) } else { Ok(()) }
    }

    fn take_frame(&mut self, generation: u64, frame: Result<Reply, Error>) -> Result<(), Error> {
        let mut all = self.subscriptions.iter();
        let Some((leader, subscription)) = all.find(|(_, s)| s.generation == generation) else {
            // An older subscription's.
            return Ok(());
        };
        let leader = *leader;
        let more = frame.as_ref().is_ok_and(Reply::has_more);
        let parts = match frame.and_then(|reply| subscription.read(leader, &reply)) {
            Ok(parts) => parts,
            Err(error) => {
                self.detach(leader);
                // This connection has one subscription, so the others have been ended, and the broker soon knows.
                let is_passing = error.is_too_many_subscriptions();
                let told = self.stumble(error);
                return if is_passing { Ok(()) } else { told };
            }
        };
        // Each try of a refused partition restarts the subscription of the others, so its pauses must grow.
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
        if !more {
            // The broker has ended it.
            self.detach(leader);
            self.find();
        }
        outcome
    }

    /// One leader that is well says nothing about the others, so each partition must have a subscription.
    fn end_trouble_if_attached(&mut self) {
        let is_subscribed = |leader: Leader| self.subscriptions.contains_key(&leader);
        let is_well =
            |cursor: &Cursor| cursor.is_paused || cursor.leader.is_some_and(is_subscribed);
        if self.trouble.is_some() && self.cursors.values().all(is_well) {
            self.trouble = None;
        }
    }

    /// The subscription goes on without this partition.
    fn part_failed(&mut self, at: &TopicPartition, error: Error) -> Result<(), Error> {
        let (Some(cursor), Some(source)) = (self.cursors.get_mut(at), self.sources.get(&at.topic))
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
        tracing::warn!(partition = %at, offset, to = ?position, "the offset is out of range");
        self.serial += 1;
        let lookup = self.serial;
        let isolation = self.options.lookup_isolation();
        cursor.lookup = Some(lookup);
        let client = self.client.clone();
        let topic = source.topic.clone();
        let at = at.clone();
        self.inbox.spawn(async move {
            let located = client
                .look_up_one(&topic, at.partition, position, isolation)
                .await;
            Event::Located(at, lookup, located)
        });
        Ok(())
    }

    fn located(
        &mut self,
        at: &TopicPartition,
        lookup: u64,
        located: Result<Offset, Error>,
    ) -> Result<(), Error> {
        let cursor = self.cursors.get_mut(at);
        let Some(cursor) = cursor.filter(|cursor| cursor.lookup == Some(lookup)) else {
            // The caller has gone elsewhere meanwhile.
            return Ok(());
        };
        cursor.lookup = None;
        match located {
            Ok(offset) => {
                cursor.reset = Some(Reset {
                    from: cursor.fetch_from,
                    to: offset,
                    delivered: cursor.decoded,
                });
                // Nothing is buffered when an event is taken.
                cursor.seek(offset);
                self.must_attach = true;
                Ok(())
            }
            // The offset is out of range still, so it comes here again.
            Err(error) => self.stumble(error),
        }
    }
}
