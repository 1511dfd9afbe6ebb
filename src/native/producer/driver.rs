//! The task that sends a producer's batches.
//!
//! The driver alone owns the batches in flight. It never blocks on one operation: connecting,
//! refreshing routes and getting a new producer id run as tasks that report back. So an unreachable
//! core delays no other.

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

/// How often the driver checks deadlines and pauses, while any batch is incomplete.
const TICK/*>TICK_INTERVAL*/: Duration = Duration::from_millis(10);

/// A report from a background task or a connection to the producer's driver.
pub(super) enum Event/*>DriverEvent*/ {
    /// A Produce request has got its response, or has failed.
    Answered/*>Response*/(Request, Result<Reply, Error>),
    /// An attempt to connect to a core has finished.
    Opened/*>ConnectFinished*/(Leader, Result<Connection, Error>),
    /// The leaders or the partitions of a topic have changed.
    Changed/*>RoutesChanged*/(TopicIndex),
    /// A refresh of a topic's routes has finished.
    Found/*>RefreshFinished*/(TopicIndex, Result<(), Error>),
    /// The request for a new producer id has finished.
    Identified/*>ProducerIdReceived*/(Result<Identity, Error>),
}

/// A producer's background task. It takes accumulated batches, sends them to their leaders, and
/// retries or completes them.
pub(super) struct Driver/*>ProducerDriver*/ {
    client: Client,
    options: Options,
    shared: Arc<Shared>,
    /// The producer id and epoch for new partitions. `None` if the producer is transactional, or
    /// not idempotent.
    identity: Option<Identity>,
    /// The producer's topics, indexed by [`TopicIndex`].
    topics: Vec<Destination>,
    /// Partitions that may have something to send.
    ready: Vec<Place>,
    /// Partitions that wait because no leader is known.
    homeless/*>leaderless*/: BTreeSet<Place>,
    roads/*>connections*/: Roads,
    /// The partitions of each Produce request in flight, in request order.
    requests: HashMap<Request, Vec<Place>>,
    next_request/*>last_request_id*/: Request,
    /// Whether a request for a new producer id is in progress.
    identifying/*>is_requesting_id*/: bool,
    /// The time at which all routes were last marked as stale.
    looked_at/*>routes_expired_at*/: Instant,
    events: UnboundedReceiver<Event>,
    report/*>event_sender*/: UnboundedSender<Event>,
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
        let (event_sender, events) = unbounded_channel();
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
            report: event_sender,
            tasks: JoinSet::new(),
        }
    }

    /// Creates the queues for a topic's new partitions, and spawns a task that reports its next
    /// change of routes.
    fn watch/*>track_topic*/(&mut self, topic: TopicIndex) {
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

    /// Runs `work` as a task, and queues the event that it returns.
    fn spawn(&mut self, work: impl Future<Output = Event> + Send + 'static) {
        // Reap finished tasks, so that the set doesn't grow.
        while self.tasks.try_join_next().is_some() {}
        let event_sender = self.report.clone();
        self.tasks
            .spawn(async move { drop(event_sender.send(work.await)) });
    }

    /// Sends batches until all producer handles are dropped and every batch is written or has
    /// failed.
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
            let routes_expiry = sleep_until(self.next_look());
            tokio::select! {
                Some(event) = self.events.recv() => {
                    self.take(event);
                    while let Ok(event) = self.events.try_recv() {
                        self.take(event);
                    }
                }
                () = self.shared.wake.notified() => {}
                _ = tick.tick(), if !idle => self.tend(),
                () = routes_expiry, if idle => self.tend(),
            }
        }
    }

    /// Returns when the topics' metadata becomes too old. It is refreshed even while idle, because
    /// a key's partition depends on the partition count.
    fn next_look/*>next_routes_expiry*/(&self) -> Instant {
        let options = self.client.options();
        self.looked_at + options.metadata_age_max.max(options.backoff_min)
    }

    fn lane/*>sender_mut*/(&mut self, key: Place) -> &mut Tended {
        &mut self.topics[key.topic].lanes[key.partition.0.unsigned_abs() as usize]
    }

    fn leader(&self, key: Place) -> Result<Leader, Error> {
        self.topics[key.topic].topic.leader(key.partition)
    }

    /// Takes the new topics and the partitions with new records from the accumulator. Fails the
    /// remaining batches of a failed transaction.
    fn take_fresh/*>poll_accumulator*/(&mut self) {
        let mut accumulator = self.shared.open();
        let added = accumulator.take_fresh(&mut self.ready);
        let leftovers = accumulator.take_remains();
        drop(accumulator);
        for destination in added {
            self.topics.push(destination);
            self.watch(self.topics.len() - 1);
        }
        if let Some(leftovers) = leftovers {
            for key in leftovers.places {
                self.give_up(key, &leftovers.error, Instant::now());
            }
            self.discard(leftovers.unsent, &leftovers.error);
        }
    }

    /// Sends batches until no partition is ready. A request has at most one batch per partition, so
    /// that the response to one batch doesn't wait for the next batch.
    fn send/*>send_ready*/(&mut self) {
        let now = Instant::now();
        while !self.ready.is_empty() {
            let mut round = std::mem::take(&mut self.ready);
            round.sort_unstable();
            round.dedup();
            let mut requests: BTreeMap<Leader, (Request, Parts)> = BTreeMap::new();
            for key in round {
                self.fill(key, &mut requests, now);
            }
            for (leader, (request_id, parts)) in requests {
                self.post(leader, request_id, parts);
            }
        }
    }

    /// Adds a partition's next batch, if it may send one, to the request for its leader.
    fn fill/*>add_next_batch*/(
        &mut self,
        key: Place,
        requests: &mut BTreeMap<Leader, (Request, Parts)>,
        now: Instant,
    ) {
        let Some((leader, bytes_max)) = self.road(key, now) else {
            return;
        };
        let request_id = match requests.get(&leader) {
            Some((request_id, _)) => *request_id,
            None => self.number(),
        };
        let Some(batch) = self.next_batch(key, request_id, now) else {
            return;
        };
        // The partition may have more batches, for the next round.
        self.ready.push(key);
        let parts = requests
            .entry(leader)
            .or_insert((request_id, Parts::default()));
        if !parts.1.has_room(&batch, bytes_max) {
            // Send the full request at once. The batch goes into the next request, so its queue
            // must learn the new request id.
            let (_, full) = std::mem::replace(parts, (self.next_request + 1, Parts::default()));
            let next = self.number();
            self.lane(key).lane.moved(request_id, next);
            self.post(leader, request_id, full);
        }
        if let Some((_, parts)) = requests.get_mut(&leader) {
            parts.add(key, batch);
        }
    }

    fn number/*>next_request_id*/(&mut self) -> Request {
        self.next_request += 1;
        self.next_request
    }

    /// Returns a partition's leader, and the payload limit of a request to it. Returns `None` if
    /// the partition can't send now; a later event makes it ready again.
    fn road/*>route*/(&mut self, key: Place, now: Instant) -> Option<(Leader, usize)> {
        let Ok(leader) = self.leader(key) else {
            self.homeless.insert(key);
            self.topics[key.topic].stale = true;
            return None;
        };
        let Some((connection_id, bytes_max)) = self.roads.open(leader) else {
            self.lane(key).waits = true;
            self.roads.wait(leader, key);
            self.open(leader, now);
            return None;
        };
        // Batches in flight on another connection must get their responses first, because there is
        // no order across connections.
        let sender = self.lane(key);
        if !sender.takes(connection_id) {
            sender.waits = true;
            return None;
        }
        Some((leader, bytes_max))
    }

    /// Returns the batch that a partition sends with this request: a retry, or else a new batch if
    /// the in-flight limit allows one.
    fn next_batch(&mut self, key: Place, request_id: Request, now: Instant) -> Option<Bytes> {
        let delivery_timeout = self.options.delivery_timeout;
        let shared = Arc::clone(&self.shared);
        let sender = self.lane(key);
        if let Some(retry) = sender.lane.resend(now, request_id) {
            self.client.count(Count::BatchesRetried, 1);
            return Some(retry);
        }
        if !sender.lane.has_room() {
            sender.waits = true;
            return None;
        }
        let batch = shared.open().take(key)?;
        let deadline = batch.since + delivery_timeout;
        Some(sender.lane.send(batch, deadline, request_id))
    }

    /// Sends a Produce request to a leader. Its response, or any failure, comes back as an event.
    fn post/*>send_request*/(&mut self, leader: Leader, request_id: Request, parts: Parts) {
        if parts.is_empty() {
            return;
        }
        self.requests.insert(request_id, parts.places.clone());
        let event_sender = self.report.clone();
        let on_response = Box::new(move |response| drop(event_sender.send(Event::Answered(request_id, response))));
        let Some(connection) = self.roads.connection(leader) else {
            let ended = Error::new(Kind::Disconnected, "the connection ended");
            return on_response(Err(ended));
        };
        let version = match version(connection, &self.options) {
            Ok(version) => version,
            Err(error) => return on_response(Err(error)),
        };
        let timeout = self.client.options().request_timeout.as_millis();
        let timeout_ms = u32::try_from(timeout).unwrap_or(u32::MAX);
        let topic_id = |key: Place| self.topics[key.topic].topic.id;
        connection.ask(
            |correlation| parts.encode(correlation, version, &self.options, timeout_ms, topic_id),
            on_response,
        );
    }

    /// Spawns a task that connects to `leader`, unless one is running or a back-off applies.
    fn open/*>start_connecting*/(&mut self, leader: Leader, now: Instant) {
        if !self.roads.may_open(leader, now) {
            return;
        }
        let client = self.client.clone();
        self.spawn(async move { Event::Opened(leader, client.open(leader).await) });
    }

    /// Handles one event from a background task or a connection.
    fn take/*>handle_event*/(&mut self, event: Event) {
        let now = Instant::now();
        match event {
            Event::Answered(request_id, response) => self.answered(request_id, response, now),
            Event::Opened(leader, opened) => self.opened(leader, opened, now),
            Event::Changed(topic) => self.follow(topic, now),
            Event::Found(topic, refreshed) => {
                self.topics[topic].found(refreshed, now);
                // New routes arrive as an event of their own. Partitions that still have no leader
                // trigger another refresh.
                self.ready.extend(std::mem::take(&mut self.homeless));
            }
            Event::Identified(result) => {
                self.identifying = false;
                if let Ok(identity) = result {
                    self.identified(identity);
                }
            }
        }
    }

    /// Makes the partitions that waited for a connection ready. After a security mismatch, fails
    /// their batches.
    fn opened/*>handle_connect_finished*/(&mut self, leader: Leader, result: Result<Connection, Error>, now: Instant) {
        let error = result.as_ref().err().cloned();
        for key in self.roads.opened(leader, result, now) {
            self.topics[key.topic].stale |= error.is_some();
            // No connection will be made with these credentials.
            if let Some(error) = &error
                && error.mismatch().is_some()
                && self.leader(key).is_ok_and(|current| current == leader)
            {
                self.give_up(key, error, now);
                let unsent = self.shared.open().take_older(key, now);
                self.discard(unsent, error);
            }
            self.ready.push(key);
        }
    }

    /// Gives a new producer id to the partitions that have used up the epochs of the old one.
    fn identified/*>set_producer_id*/(&mut self, identity: Identity) {
        self.identity = Some(identity);
        for (topic, destination) in self.topics.iter_mut().enumerate() {
            let senders = (0..).map(PartitionIndex).zip(&mut destination.lanes);
            for (partition, sender) in senders.filter(|(_, sender)| sender.lane.needs_identity()) {
                sender.lane.set_identity(identity);
                self.ready.push(Place { topic, partition });
            }
        }
    }

    /// Applies a topic's new routes, and retries the affected partitions without a pause.
    fn follow/*>handle_routes_changed*/(&mut self, topic: TopicIndex, now: Instant) {
        let rerouted = self.topics[topic].follow(now);
        self.watch(topic);
        for (partition, leader) in rerouted {
            self.roads.end_pause(leader);
            self.follow_up(Place { topic, partition }, now);
        }
        self.ready.extend(std::mem::take(&mut self.homeless));
    }

    /// Passes each batch's result from a Produce response to its partition.
    fn answered/*>handle_response*/(&mut self, request_id: Request, response: Result<Reply, Error>, now: Instant) {
        let Some(keys) = self.requests.remove(&request_id) else {
            return;
        };
        let outcomes = response.and_then(|reply| outcomes(&reply, keys.len()));
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); keys.len()]);
        for (key, mut outcome) in keys.into_iter().zip(outcomes) {
            if let Err(error) = &mut outcome {
                let topic = &self.topics[key.topic].topic.name;
                let partition = key.partition.0;
                tracing::debug!(%topic, partition, %error, "an attempt to write a batch failed");
                error.context = format!("partition {partition} of '{topic}': {}", error.context);
            }
            self.lane(key).lane.answered(request_id, outcome);
            self.follow_up(key, now);
        }
    }

    /// Acts on a change in a partition's batches: schedules retries, marks routes as stale, and
    /// publishes completed batches.
    fn follow_up/*>advance_partition*/(&mut self, key: Place, now: Instant) {
        let client = self.client.clone();
        let sender = self.lane(key);
        let next_steps = sender.tend(client.options(), now);
        let was_blocked = std::mem::take(&mut sender.waits);
        let completed = sender.lane.take_settled();
        self.topics[key.topic].stale |= next_steps.stale;
        if was_blocked || next_steps.ready {
            self.ready.push(key);
        }
        self.settled(&completed);
    }

    /// Counts completed batches, logs failures, and wakes the callers of `flush`.
    fn settled/*>publish_completed*/(&self, completed: &Settled) {
        if completed.ids.is_empty() {
            return;
        }
        self.client
            .count(Count::RecordsSent, completed.records_written);
        if let Some(error) = &completed.error {
            let records = completed.records_failed;
            self.client.count(Count::RecordsFailed, records);
            // Outside a transaction the application may have dropped its `Ack`s, and would never
            // see the error.
            if self.options.transactional_id.is_none() {
                tracing::warn!(records, %error, "records were given up");
            }
        }
        self.shared.settled(completed);
    }

    /// Fails overdue batches, ends expired pauses, and starts the reconnects, refreshes and id
    /// requests that are due.
    fn tend/*>handle_tick*/(&mut self) {
        let now = Instant::now();
        let cutoff = now.checked_sub(self.options.delivery_timeout);
        let mut busy = self.shared.open().busy();
        // A handle may have added a topic just now.
        busy.retain(|key| key.topic < self.topics.len());
        let mut needs_id = false;
        for key in busy {
            let in_flight = &self.lane(key).lane;
            needs_id |= in_flight.needs_identity();
            if in_flight.is_overdue(now) {
                let error = self.timed_out(key);
                self.give_up(key, &error, now);
            } else if in_flight.paused_until().is_some_and(|until| until <= now) {
                self.ready.push(key);
            }
            if let Some(cutoff) = cutoff {
                self.expire(key, cutoff);
            }
        }
        for leader in self.roads.wanted(now) {
            self.open(leader, now);
        }
        self.find(now);
        if needs_id && !self.identifying {
            self.identifying = true;
            let client = self.client.clone();
            self.spawn(async move {
                Event::Identified(client.retrying(|| builder::identity(&client)).await)
            });
        }
    }

    /// Fails all batches of a partition that are in flight or await a retry.
    fn give_up/*>fail_in_flight*/(&mut self, key: Place, error: &Error, now: Instant) {
        self.lane(key).lane.give_up(error);
        self.follow_up(key, now);
    }

    /// Fails batches that were never sent. They have no sequence numbers, so they leave no gap.
    fn discard/*>fail_unsent*/(&self, unsent: Vec<OpenBatch>, error: &Error) {
        let mut completed = Settled::default();
        for batch in unsent {
            let records = batch.builder.count();
            completed.add(batch.id, records, &batch.settles, Err(error.clone()));
        }
        self.settled(&completed);
    }

    /// Fails a partition's unsent batches that were created before `cutoff`.
    fn expire/*>expire_unsent*/(&mut self, key: Place, cutoff: Instant) {
        let expired = self.shared.open().take_older(key, cutoff);
        if !expired.is_empty() {
            let error = self.timed_out(key);
            self.discard(expired, &error);
        }
    }

    /// Returns the delivery timeout error for a partition, with the last known cause.
    fn timed_out/*>timeout_error*/(&mut self, key: Place) -> Error {
        let route_error = match self.leader(key) {
            Ok(leader) => self.roads.trouble(leader).cloned(),
            Err(error) => Some(error),
        };
        timed_out(route_error.as_ref().or(self.lane(key).lane.last_error()))
    }

    /// Spawns a refresh for each topic whose routes are stale or too old.
    fn find/*>refresh_stale_routes*/(&mut self, now: Instant) {
        let have_expired = now >= self.next_look();
        if have_expired {
            self.looked_at = now;
        }
        for topic in 0..self.topics.len() {
            let destination = &mut self.topics[topic];
            destination.stale |= have_expired;
            if destination.may_find(now, self.client.options().backoff_min) {
                let client = self.client.clone();
                let name = destination.topic.name.clone();
                self.spawn(async move { Event::Found(topic, client.refresh(&name).await) });
            }
        }
    }
}
