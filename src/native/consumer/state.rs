//! What a consumer knows, and what it does with what it is told.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex, Pauses};
use corelog_wire::kafka::ErrorCode;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::buffered::Buffered;
use super::builder::{Options, OutOfRange};
use super::cursor::Cursor;
use super::subscription::{From, Subscription};
use crate::backoff::pauses;
use crate::cluster::Followed;
use crate::connection::Connection;
use crate::offsets::Position;
use crate::reply::Reply;
use crate::topics::{Leader, Topic};
use crate::{Client, Error, Kind};

/// What a task or a link reports.
pub(super) enum Event {
    Frame {
        generation: u64,
        frame: Result<Reply, Error>,
    },
    Opened(Leader, Result<Connection, Error>),
    Found(Result<(), Error>),
    /// The followed topic has changed.
    Rerouted,
    /// With the lookup's number.
    Located(PartitionIndex, u64, Result<Offset, Error>),
}

/// A series of failures without a success.
struct Trouble {
    pauses: Pauses,
    until: Instant,
}

pub(super) struct State {
    client: Client,
    followed: Followed,
    /// As `followed` last gave it.
    topic: Topic,
    pub options: Options,
    pub cursors: BTreeMap<PartitionIndex, Cursor>,
    connections: BTreeMap<Leader, Connection>,
    opening: BTreeSet<Leader>,
    subscriptions: BTreeMap<Leader, Subscription>,
    pub buffered: VecDeque<Buffered>,
    generation: u64,
    lookups: u64,
    finding: bool,
    trouble: Option<Trouble>,
    pub events: UnboundedReceiver<Event>,
    report: UnboundedSender<Event>,
    tasks: JoinSet<()>,
}

impl State {
    pub(super) fn new(
        client: Client,
        (followed, topic): (Followed, Topic),
        options: Options,
        positions: BTreeMap<PartitionIndex, Offset>,
    ) -> Self {
        let (report, events) = unbounded_channel();
        let cursors = positions.into_iter();
        let mut state = Self {
            client,
            followed,
            topic,
            options,
            cursors: cursors
                .map(|(p, offset)| (p, Cursor::new(p, offset)))
                .collect(),
            connections: BTreeMap::new(),
            opening: BTreeSet::new(),
            subscriptions: BTreeMap::new(),
            buffered: VecDeque::new(),
            generation: 0,
            lookups: 0,
            finding: false,
            trouble: None,
            events,
            report,
            tasks: JoinSet::new(),
        };
        state.attach();
        state.await_routes();
        state.look_later();
        state
    }

    fn spawn(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        let report = self.report.clone();
        let work = async move {
            // The consumer is gone if nobody takes it.
            let _ = report.send(work.await);
        };
        self.tasks.spawn_on(work, self.client.runtime());
    }

    /// Gives every partition to the subscription of its leader. A subscription that gains or loses one begins anew, so no
    /// partition has two, and each goes on behind the last batch that has come.
    pub(super) fn attach(&mut self) {
        let mut changed = BTreeSet::new();
        let mut lost = false;
        for cursor in self.cursors.values_mut().filter(|c| c.lookup.is_none()) {
            let leader = self.topic.leader(cursor.partition).ok();
            lost |= leader.is_none();
            if cursor.leader != leader {
                changed.extend(cursor.leader.into_iter().chain(leader));
                cursor.leader = leader;
            }
        }
        if lost {
            self.find();
        }
        // More leaders share the buffer now.
        let window = self.window();
        let wider = self.subscriptions.iter().filter(|(_, s)| s.window > window);
        changed.extend(wider.map(|(leader, _)| *leader));
        for leader in changed {
            self.subscribe(leader);
        }
    }

    /// Each subscription's share of the buffer.
    fn window(&self) -> u64 {
        let leaders = self.cursors.values().filter_map(|cursor| cursor.leader);
        let leaders = leaders.collect::<BTreeSet<_>>().len() as u64;
        (self.options.buffer_bytes / leaders.max(1)).max(1)
    }

    /// Begins, or begins anew, the subscription of all partitions that a core leads.
    fn subscribe(&mut self, leader: Leader) {
        if let Some(old) = self.subscriptions.remove(&leader) {
            old.end();
        }
        let mine = self.cursors.values().filter(|c| c.leader == Some(leader));
        let parts: Vec<From> = mine
            .map(|cursor| From {
                partition: cursor.partition,
                offset: cursor.fetch_from,
            })
            .collect();
        if parts.is_empty() {
            return;
        }
        let open = self
            .connections
            .get(&leader)
            .filter(|open| !open.is_ended());
        let Some(connection) = open.cloned() else {
            return self.open(leader);
        };
        self.generation += 1;
        let window = self.window();
        // What is buffered still takes its room, and gives it back to this subscription.
        let mine = self.buffered.iter().filter(|b| b.leader == leader);
        let credit = window.saturating_sub(mine.map(|b| b.held).sum());
        let begun = Subscription::begin(
            connection,
            (self.topic.id, self.options.isolation),
            &parts,
            (credit, window),
            self.generation,
            self.report.clone(),
        );
        match begun {
            Ok(subscription) => drop(self.subscriptions.insert(leader, subscription)),
            // Told like a connection that could not be made.
            Err(error) => drop(self.report.send(Event::Opened(leader, Err(error)))),
        }
    }

    fn open(&mut self, leader: Leader) {
        if !self.opening.insert(leader) {
            return;
        }
        let client = self.client.clone();
        self.spawn(async move { Event::Opened(leader, client.open(leader).await) });
    }

    /// Looks where the partitions are, after a pause if something went wrong.
    fn find(&mut self) {
        if std::mem::replace(&mut self.finding, true) {
            return;
        }
        let pause = self.trouble.as_mut().map(|trouble| trouble.pauses.draw());
        self.find_after(pause.unwrap_or(self.client.options().backoff_min));
    }

    fn find_after(&mut self, pause: Duration) {
        let (client, name) = (self.client.clone(), self.topic.name.clone());
        self.spawn(async move {
            sleep(pause).await;
            Event::Found(client.refresh(&name).await)
        });
    }

    /// New partitions are looked for now and then.
    fn look_later(&mut self) {
        if self.options.partitions.is_none() {
            self.find_after(self.client.options().metadata_age_max);
        }
    }

    /// # Errors
    /// What the caller is to know. The consumer stays usable, and tries again.
    pub(super) fn take(&mut self, event: Event) -> Result<(), Error> {
        match event {
            Event::Frame { generation, frame } => self.take_frame(generation, frame),
            Event::Opened(leader, opened) => {
                self.opening.remove(&leader);
                match opened {
                    Ok(connection) => {
                        self.connections.insert(leader, connection);
                        self.subscribe(leader);
                        Ok(())
                    }
                    Err(error) => {
                        self.detach(leader);
                        self.stumble(error)
                    }
                }
            }
            Event::Found(found) => self.found(found),
            Event::Rerouted => {
                self.trouble = None;
                self.follow();
                self.await_routes();
                Ok(())
            }
            Event::Located(partition, lookup, located) => self.located(partition, lookup, located),
        }
    }

    fn found(&mut self, found: Result<(), Error>) -> Result<(), Error> {
        let asked_for = std::mem::replace(&mut self.finding, false);
        if !asked_for {
            self.look_later();
        }
        match found {
            Ok(()) => {
                self.follow();
                // A partition without a leader is a failure like any other.
                let leaders = self.cursors.keys().map(|index| self.topic.leader(*index));
                let missing = leaders.filter_map(Result::err).find(Error::is_retriable);
                missing.map_or(Ok(()), |error| self.stumble(error))
            }
            Err(error) if asked_for => self.stumble(error),
            Err(_) => Ok(()),
        }
    }

    fn await_routes(&mut self) {
        let change = self.followed.next_change();
        self.spawn(async move {
            change.await;
            Event::Rerouted
        });
    }

    /// Takes the topic's latest routes.
    fn follow(&mut self) {
        let topic = self.followed.latest();
        if topic.id != self.topic.id {
            self.start_over(&topic);
        }
        if self.options.partitions.is_none() {
            for partition in &topic.partitions {
                let fresh = || Cursor::new(partition.index, Offset(0));
                self.cursors.entry(partition.index).or_insert_with(fresh);
            }
        }
        self.topic = topic;
        self.attach();
    }

    /// The topic was deleted, and another one has its name: all that it has is new. Nothing is
    /// buffered when an event is taken, so no offset of the old one comes back.
    fn start_over(&mut self, topic: &Topic) {
        let leaders: Vec<Leader> = self.subscriptions.keys().copied().collect();
        leaders.into_iter().for_each(|leader| self.detach(leader));
        if self.options.partitions.is_none() {
            self.cursors
                .retain(|index, _| topic.partition(*index).is_some());
        }
        for cursor in self.cursors.values_mut() {
            cursor.seek(Offset(0));
            cursor.leader = None;
        }
    }

    /// No subscription has this core's partitions any more.
    fn detach(&mut self, leader: Leader) {
        if let Some(old) = self.subscriptions.remove(&leader) {
            old.end();
        }
        let mine = self
            .cursors
            .values_mut()
            .filter(|c| c.leader == Some(leader));
        mine.for_each(|cursor| cursor.leader = None);
    }

    /// Something went wrong: it is tried again, and told once retries have lasted too long.
    fn stumble(&mut self, error: Error) -> Result<(), Error> {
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
        match tell {
            true => Err(error),
            false => Ok(()),
        }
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
        // One leader that is well says nothing about the others.
        if self.trouble.is_some() && self.is_attached() {
            self.trouble = None;
        }
        let mut outcome = Ok(());
        for part in parts {
            let Some(cursor) = self.cursors.get_mut(&part.partition) else {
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
                Err(error) => outcome = self.part_failed(part.partition, error),
            }
        }
        if !more {
            // The broker has ended it.
            self.detach(leader);
            self.find();
        }
        outcome
    }

    /// Whether each partition has a subscription.
    fn is_attached(&self) -> bool {
        let mut leaders = self.cursors.values().map(|cursor| cursor.leader);
        leaders.all(|leader| leader.is_some_and(|leader| self.subscriptions.contains_key(&leader)))
    }

    /// The subscription goes on without this partition.
    fn part_failed(&mut self, partition: PartitionIndex, error: Error) -> Result<(), Error> {
        let Some(cursor) = self.cursors.get_mut(&partition) else {
            return Ok(());
        };
        cursor.leader = None;
        let out_of_range = error.kind == Kind::Broker(ErrorCode::OFFSET_OUT_OF_RANGE);
        let position = match self.options.out_of_range {
            OutOfRange::Earliest if out_of_range => Position::Earliest,
            OutOfRange::Latest if out_of_range => Position::Latest,
            _ => return self.stumble(error),
        };
        self.locate(partition, position, Duration::ZERO);
        Ok(())
    }

    fn locate(&mut self, partition: PartitionIndex, position: Position, pause: Duration) {
        self.lookups += 1;
        let lookup = self.lookups;
        if let Some(cursor) = self.cursors.get_mut(&partition) {
            cursor.lookup = Some(lookup);
        }
        let (client, topic) = (self.client.clone(), self.topic.clone());
        self.spawn(async move {
            sleep(pause).await;
            let wanted = BTreeMap::from([(partition, position)]);
            let found = client.look_up(&topic, &wanted).await;
            let located = found.map(|found| found.get(&partition).copied().unwrap_or_default());
            Event::Located(partition, lookup, located)
        });
    }

    fn located(
        &mut self,
        partition: PartitionIndex,
        lookup: u64,
        located: Result<Offset, Error>,
    ) -> Result<(), Error> {
        let cursor = self.cursors.get_mut(&partition);
        let Some(cursor) = cursor.filter(|cursor| cursor.lookup == Some(lookup)) else {
            // The caller has gone elsewhere meanwhile.
            return Ok(());
        };
        cursor.lookup = None;
        match located {
            Ok(offset) => {
                cursor.fetch_from = offset;
                if !self.buffered.iter().any(|b| b.partition == partition) {
                    cursor.position = offset;
                }
                self.attach();
                Ok(())
            }
            // The offset is out of range still, so it comes here again.
            Err(error) => self.stumble(error),
        }
    }

    /// Goes on elsewhere.
    ///
    /// # Errors
    /// `Invalid` for a partition that is not read.
    pub(super) fn seek(&mut self, partition: PartitionIndex, to: Offset) -> Result<(), Error> {
        let Some(cursor) = self.cursors.get_mut(&partition) else {
            let context = format!("partition {partition} is not read by this consumer");
            return Err(Error::new(Kind::Invalid, context));
        };
        cursor.seek(to);
        let leader = cursor.leader;
        let buffered = std::mem::take(&mut self.buffered).into_iter();
        let (gone, kept): (VecDeque<_>, VecDeque<_>) =
            buffered.partition(|buffered| buffered.partition == partition);
        self.buffered = kept;
        gone.iter().try_for_each(|gone| self.done_with(gone))?;
        match leader {
            Some(leader) => self.subscribe(leader),
            None => self.attach(),
        }
        Ok(())
    }

    /// Offsets of places in partitions that are read.
    pub(super) async fn look_up(
        &self,
        positions: &BTreeMap<PartitionIndex, Position>,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, Error> {
        self.client.offsets(&self.topic.name, positions).await
    }

    /// What was read gives its room back.
    pub(super) fn done_with(&mut self, buffered: &Buffered) -> Result<(), Error> {
        match self.subscriptions.get_mut(&buffered.leader) {
            Some(subscription) => subscription.give_back(buffered.held),
            None => Ok(()),
        }
    }
}
