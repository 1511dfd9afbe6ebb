//! The task that sends a producer's batches.
//!
//! It alone knows what is under way. It never waits for one thing: connecting, looking for the leader
//! of a partition and getting another number are tasks that report back, so one core that is gone
//! holds up no other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::PartitionIndex;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::ack::Settled;
use super::answers::outcomes;
use super::builder::{self, Options};
use super::destination::Destination;
use super::handle::Shared;
use super::lane::{Identity, Request};
use super::open::{OpenBatch, Place, TopicIndex};
use super::request::{Parts, version};
use super::roads::Roads;
use super::tended::{Tended, timed_out};
use crate::connection::Connection;
use crate::counters::Count;
use crate::reply::Reply;
use crate::topics::Leader;
use crate::{Client, Error, Kind};

/// How often it looks at times that are up, while something is under way.
const TICK: Duration = Duration::from_millis(10);

/// What a task or a link reports.
pub(super) enum Event {
    Answered(Request, Result<Reply, Error>),
    Opened(Leader, Result<Connection, Error>),
    Changed(TopicIndex),
    Found(TopicIndex, Result<(), Error>),
    Identified(Result<Identity, Error>),
}

pub(super) struct Driver {
    client: Client,
    options: Options,
    shared: Arc<Shared>,
    identity: Option<Identity>,
    /// By [`TopicIndex`].
    topics: Vec<Destination>,
    /// Partitions that may have something to send.
    ready: Vec<Place>,
    /// Those that nobody leads, as far as is known.
    homeless: BTreeSet<Place>,
    roads: Roads,
    requests: HashMap<Request, Vec<Place>>,
    next_request: Request,
    identifying: bool,
    /// When all routes were last taken for outdated.
    looked_at: Instant,
    events: UnboundedReceiver<Event>,
    report: UnboundedSender<Event>,
    tasks: JoinSet<()>,
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.shared.end();
    }
}

impl Driver {
    pub(super) fn new(
        client: Client,
        identity: Option<Identity>,
        options: Options,
        shared: &Arc<Shared>,
    ) -> Self {
        let (report, events) = unbounded_channel();
        Self {
            roads: Roads::new(client.options()),
            client,
            options,
            shared: Arc::clone(shared),
            identity,
            topics: Vec::new(),
            ready: Vec::new(),
            homeless: BTreeSet::new(),
            requests: HashMap::new(),
            next_request: 0,
            identifying: false,
            looked_at: Instant::now(),
            events,
            report,
            tasks: JoinSet::new(),
        }
    }

    /// Lets records go to all partitions of a topic, and awaits its next change.
    fn watch(&mut self, topic: TopicIndex) {
        let destination = &mut self.topics[topic];
        destination.grow(self.identity, self.options.in_flight);
        let partitions = destination.topic.partitions.len();
        self.shared.open().grow(topic, partitions);
        let change = destination.next_change();
        self.spawn(async move {
            change.await;
            Event::Changed(topic)
        });
    }

    fn spawn(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        let report = self.report.clone();
        self.tasks
            .spawn(async move { drop(report.send(work.await)) });
    }

    /// Until all handles are gone and all is written or given up.
    pub(super) async fn run(mut self) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.take_fresh();
            self.send();
            let abandoned = self.shared.abandoned.load(Ordering::Acquire);
            let idle = self.shared.open().is_empty();
            if abandoned && idle {
                return;
            }
            let look = sleep_until(self.next_look());
            tokio::select! {
                Some(event) = self.events.recv() => {
                    self.take(event);
                    while let Ok(event) = self.events.try_recv() {
                        self.take(event);
                    }
                }
                () = self.shared.wake.notified() => {}
                _ = tick.tick(), if !idle => self.tend(),
                () = look, if idle => self.tend(),
            }
        }
    }

    /// When what is known of the topics is too old: where a key goes depends on it.
    fn next_look(&self) -> Instant {
        let options = self.client.options();
        self.looked_at + options.metadata_age_max.max(options.backoff_min)
    }

    fn lane(&mut self, place: Place) -> &mut Tended {
        &mut self.topics[place.topic].lanes[place.partition.0.unsigned_abs() as usize]
    }

    fn leader(&self, place: Place) -> Result<Leader, Error> {
        self.topics[place.topic].topic.leader(place.partition)
    }

    /// Takes new topics and records, and gives up the rest of a transaction that has failed.
    fn take_fresh(&mut self) {
        let mut open = self.shared.open();
        let added = open.take_fresh(&mut self.ready);
        let remains = open.take_remains();
        drop(open);
        for destination in added {
            self.topics.push(destination);
            self.watch(self.topics.len() - 1);
        }
        if let Some(remains) = remains {
            for place in remains.places {
                self.give_up(place, &remains.error, Instant::now());
            }
            self.discard(remains.unsent, &remains.error);
        }
    }

    /// Sends what may be sent. A request takes one batch of each partition, so that the answer to
    /// one does not wait for another's.
    fn send(&mut self) {
        let now = Instant::now();
        while !self.ready.is_empty() {
            let mut round = std::mem::take(&mut self.ready);
            round.sort_unstable();
            round.dedup();
            let mut requests: BTreeMap<Leader, (Request, Parts)> = BTreeMap::new();
            for place in round {
                self.fill(place, &mut requests, now);
            }
            for (leader, (request, parts)) in requests {
                self.post(leader, request, parts);
            }
        }
    }

    /// Adds the next batch of a partition to the request of its core.
    fn fill(
        &mut self,
        place: Place,
        requests: &mut BTreeMap<Leader, (Request, Parts)>,
        now: Instant,
    ) {
        let Some((leader, bytes_max)) = self.road(place, now) else {
            return;
        };
        let request = match requests.get(&leader) {
            Some((request, _)) => *request,
            None => self.number(),
        };
        let Some(batch) = self.next_batch(place, request, now) else {
            return;
        };
        self.ready.push(place);
        let parts = requests
            .entry(leader)
            .or_insert((request, Parts::default()));
        if !parts.1.has_room(&batch, bytes_max) {
            // What is full leaves at once. The batch goes with the next request, by whose number
            // its lane must know it.
            let (_, full) = std::mem::replace(parts, (self.next_request + 1, Parts::default()));
            let next = self.number();
            self.lane(place).lane.moved(request, next);
            self.post(leader, request, full);
        }
        if let Some((_, parts)) = requests.get_mut(&leader) {
            parts.add(place, batch);
        }
    }

    fn number(&mut self) -> Request {
        self.next_request += 1;
        self.next_request
    }

    /// The leader of a partition, and what a request to it may have. None if it cannot be sent to
    /// now: then it becomes ready later.
    fn road(&mut self, place: Place, now: Instant) -> Option<(Leader, usize)> {
        let Ok(leader) = self.leader(place) else {
            self.homeless.insert(place);
            self.topics[place.topic].stale = true;
            return None;
        };
        let Some((road, bytes_max)) = self.roads.open(leader) else {
            self.lane(place).waits = true;
            self.roads.wait(leader, place);
            self.open(leader, now);
            return None;
        };
        // What is under way elsewhere has its answer first: two connections have no order.
        let tended = self.lane(place);
        if !tended.takes(road) {
            tended.waits = true;
            return None;
        }
        Some((leader, bytes_max))
    }

    /// What a partition sends with this request, if it may and has something.
    fn next_batch(&mut self, place: Place, request: Request, now: Instant) -> Option<Bytes> {
        let time = self.options.delivery_timeout;
        let shared = Arc::clone(&self.shared);
        let tended = self.lane(place);
        if let Some(again) = tended.lane.resend(now, request) {
            self.client.count(Count::BatchesRetried, 1);
            return Some(again);
        }
        if !tended.lane.has_room() {
            tended.waits = true;
            return None;
        }
        let open = shared.open().take(place)?;
        let deadline = open.since + time;
        Some(tended.lane.send(open, deadline, request))
    }

    fn post(&mut self, leader: Leader, request: Request, parts: Parts) {
        if parts.is_empty() {
            return;
        }
        self.requests.insert(request, parts.places.clone());
        let report = self.report.clone();
        let answer = Box::new(move |answer| drop(report.send(Event::Answered(request, answer))));
        let Some(connection) = self.roads.connection(leader) else {
            let ended = Error::new(Kind::Disconnected, "the connection ended");
            return answer(Err(ended));
        };
        let version = match version(connection, &self.options) {
            Ok(version) => version,
            Err(error) => return answer(Err(error)),
        };
        let wait = self.client.options().request_timeout.as_millis();
        let wait_ms = u32::try_from(wait).unwrap_or(u32::MAX);
        let topic = |place: Place| self.topics[place.topic].topic.id;
        connection.ask(
            |correlation| parts.encode(correlation, version, &self.options, wait_ms, topic),
            answer,
        );
    }

    fn open(&mut self, leader: Leader, now: Instant) {
        if !self.roads.may_open(leader, now) {
            return;
        }
        let client = self.client.clone();
        self.spawn(async move { Event::Opened(leader, client.open(leader).await) });
    }

    fn take(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Answered(request, answer) => self.answered(request, answer, now),
            Event::Opened(leader, opened) => self.opened(leader, opened, now),
            Event::Changed(topic) => self.follow(topic, now),
            Event::Found(topic, found) => {
                self.topics[topic].found(found, now);
                // New routes come as `Changed`. Those that have none ask again.
                self.ready.extend(std::mem::take(&mut self.homeless));
            }
            Event::Identified(identified) => {
                self.identifying = false;
                if let Ok(identity) = identified {
                    self.identified(identity);
                }
            }
        }
    }

    fn opened(&mut self, leader: Leader, opened: Result<Connection, Error>, now: Instant) {
        let error = opened.as_ref().err().cloned();
        for place in self.roads.opened(leader, opened, now) {
            self.topics[place.topic].stale |= error.is_some();
            // No connection will be made with these credentials.
            if let Some(error) = &error
                && error.mismatch().is_some()
                && self.leader(place).is_ok_and(|led| led == leader)
            {
                self.give_up(place, error, now);
                let unsent = self.shared.open().take_older(place, now);
                self.discard(unsent, error);
            }
            self.ready.push(place);
        }
    }

    fn identified(&mut self, identity: Identity) {
        self.identity = Some(identity);
        for (topic, destination) in self.topics.iter_mut().enumerate() {
            let lanes = (0..).map(PartitionIndex).zip(&mut destination.lanes);
            for (partition, tended) in lanes.filter(|(_, tended)| tended.lane.needs_identity()) {
                tended.lane.set_identity(identity);
                self.ready.push(Place { topic, partition });
            }
        }
    }

    /// Takes a topic's new routes.
    fn follow(&mut self, topic: TopicIndex, now: Instant) {
        let rerouted = self.topics[topic].follow(now);
        self.watch(topic);
        for (partition, leader) in rerouted {
            self.roads.end_pause(leader);
            self.follow_up(Place { topic, partition }, now);
        }
        self.ready.extend(std::mem::take(&mut self.homeless));
    }

    fn answered(&mut self, request: Request, answer: Result<Reply, Error>, now: Instant) {
        let Some(places) = self.requests.remove(&request) else {
            return;
        };
        let outcomes = answer.and_then(|reply| outcomes(&reply, places.len()));
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); places.len()]);
        for (place, mut outcome) in places.into_iter().zip(outcomes) {
            if let Err(error) = &mut outcome {
                let topic = &self.topics[place.topic].topic.name;
                let partition = place.partition.0;
                tracing::debug!(%topic, partition, %error, "a try to write a batch has failed");
                error.context = format!("partition {partition} of '{topic}': {}", error.context);
            }
            self.lane(place).lane.answered(request, outcome);
            self.follow_up(place, now);
        }
    }

    /// What an answer to a partition's batch brings with it.
    fn follow_up(&mut self, place: Place, now: Instant) {
        let client = self.client.clone();
        let tended = self.lane(place);
        let looked = tended.tend(client.options(), now);
        let waits = std::mem::take(&mut tended.waits);
        let settled = tended.lane.take_settled();
        self.topics[place.topic].stale |= looked.stale;
        if waits || looked.ready {
            self.ready.push(place);
        }
        self.settled(&settled);
    }

    fn settled(&self, settled: &Settled) {
        if settled.ids.is_empty() {
            return;
        }
        self.client
            .count(Count::RecordsSent, settled.records_written);
        if let Some(error) = &settled.error {
            let records = settled.records_failed;
            self.client.count(Count::RecordsFailed, records);
            // Outside a transaction, nobody may be waiting to hear of it.
            if self.options.transactional_id.is_none() {
                tracing::warn!(records, %error, "records were given up");
            }
        }
        self.shared.settled(settled);
    }

    /// Looks at what is overdue, and at what has waited long enough.
    fn tend(&mut self) {
        let now = Instant::now();
        let before = now.checked_sub(self.options.delivery_timeout);
        let mut busy = self.shared.open().busy();
        // A handle may have added a topic just now.
        busy.retain(|place| place.topic < self.topics.len());
        let mut exhausted = false;
        for place in busy {
            let lane = &self.lane(place).lane;
            exhausted |= lane.needs_identity();
            if lane.is_overdue(now) {
                let error = self.timed_out(place);
                self.give_up(place, &error, now);
            } else if lane.paused_until().is_some_and(|until| until <= now) {
                self.ready.push(place);
            }
            if let Some(before) = before {
                self.expire(place, before);
            }
        }
        for leader in self.roads.wanted(now) {
            self.open(leader, now);
        }
        self.find(now);
        if exhausted && !self.identifying {
            self.identifying = true;
            let client = self.client.clone();
            self.spawn(async move {
                Event::Identified(client.retrying(|| builder::identity(&client)).await)
            });
        }
    }

    /// Fails the batches that a partition has under way.
    fn give_up(&mut self, place: Place, error: &Error, now: Instant) {
        self.lane(place).lane.give_up(error);
        self.follow_up(place, now);
    }

    /// Fails batches that were never sent. They have no number yet.
    fn discard(&self, unsent: Vec<OpenBatch>, error: &Error) {
        let mut settled = Settled::default();
        for batch in unsent {
            let records = batch.builder.count();
            settled.add(batch.id, records, &batch.settles, Err(error.clone()));
        }
        self.settled(&settled);
    }

    fn expire(&mut self, place: Place, before: Instant) {
        let older = self.shared.open().take_older(place, before);
        if !older.is_empty() {
            let error = self.timed_out(place);
            self.discard(older, &error);
        }
    }

    /// Why a partition's batch has not been acknowledged in its time.
    fn timed_out(&mut self, place: Place) -> Error {
        let unreached = match self.leader(place) {
            Ok(leader) => self.roads.trouble(leader).cloned(),
            Err(error) => Some(error),
        };
        timed_out(unreached.as_ref().or(self.lane(place).lane.last_error()))
    }

    /// Asks for the routes that may be outdated.
    fn find(&mut self, now: Instant) {
        let are_old = now >= self.next_look();
        if are_old {
            self.looked_at = now;
        }
        for topic in 0..self.topics.len() {
            let destination = &mut self.topics[topic];
            destination.stale |= are_old;
            if destination.may_find(now, self.client.options().backoff_min) {
                let client = self.client.clone();
                let name = destination.topic.name.clone();
                self.spawn(async move { Event::Found(topic, client.refresh(&name).await) });
            }
        }
    }
}
