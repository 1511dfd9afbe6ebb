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
use corelog_wire::native::Api;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::accumulator::{ProducerPartition, TopicIndex, UnsentBatch};
use super::ack::CompletedBatches;
use super::builder::{self, ProducerOptions};
use super::connections::LeaderConnections;
use super::destination::DestinationTopic;
use super::handle::ProducerShared;
use super::in_flight::{ProducerIdentity, RequestId};
use super::partition_sender::{PartitionSender, delivery_timeout_error};
use super::request::ProduceRequestBuilder;
use super::response::decode_outcomes;
use crate::connection::Connection;
use crate::counters::Count;
use crate::reply::Reply;
use crate::topics::LeaderCore;
use crate::{Client, Error, Kind};

/// How often the driver checks deadlines and pauses, while any batch is incomplete.
const TICK_INTERVAL: Duration = Duration::from_millis(10);

/// A report from a background task or a connection to the producer's driver.
pub(super) enum DriverEvent {
    /// A Produce request has got its response, or has failed.
    Response(RequestId, Result<Reply, Error>),
    /// An attempt to connect to a core has finished.
    ConnectFinished(LeaderCore, Result<Connection, Error>),
    /// The leaders or the partitions of a topic have changed.
    RoutesChanged(TopicIndex),
    /// A refresh of a topic's routes has finished.
    RefreshFinished(TopicIndex, Result<(), Error>),
    /// The request for a new producer id has finished.
    ProducerIdReceived(Result<ProducerIdentity, Error>),
}

/// A Produce request that the current round of sending fills.
struct OpenRequest {
    id: RequestId,
    parts: ProduceRequestBuilder,
}

impl OpenRequest {
    fn new(id: RequestId) -> Self {
        Self { id, parts: ProduceRequestBuilder::default() }
    }
}

/// A producer's background task. It takes accumulated batches, sends them to their leaders, and
/// retries or completes them.
pub(super) struct ProducerDriver {
    client: Client,
    options: ProducerOptions,
    shared: Arc<ProducerShared>,
    /// The producer id and epoch for new partitions. `None` if the producer is transactional, or
    /// not idempotent.
    identity: Option<ProducerIdentity>,
    /// The producer's topics, indexed by [`TopicIndex`].
    topics: Vec<DestinationTopic>,
    /// Partitions that may have something to send.
    ready: Vec<ProducerPartition>,
    /// Partitions that wait because no leader is known.
    leaderless: BTreeSet<ProducerPartition>,
    connections: LeaderConnections,
    /// The partitions of each Produce request in flight, in request order.
    requests: HashMap<RequestId, Vec<ProducerPartition>>,
    last_request_id: RequestId,
    /// Whether a request for a new producer id is in progress.
    is_requesting_id: bool,
    /// The time at which all routes were last marked as stale.
    routes_expired_at: Instant,
    events: UnboundedReceiver<DriverEvent>,
    event_sender: UnboundedSender<DriverEvent>,
    tasks: JoinSet<()>,
}

impl Drop for ProducerDriver {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl ProducerDriver {
    pub(super) fn new(
        client: Client,
        identity: Option<ProducerIdentity>,
        options: ProducerOptions,
        shared: &Arc<ProducerShared>,
    ) -> Self {
        let (event_sender, events) = unbounded_channel();
        Self {
            connections: LeaderConnections::new(client.options()),
            client,
            options,
            shared: Arc::clone(shared),
            identity,
            topics: Vec::new(),
            ready: Vec::new(),
            leaderless: BTreeSet::new(),
            requests: HashMap::new(),
            last_request_id: 0,
            is_requesting_id: false,
            routes_expired_at: Instant::now(),
            events,
            event_sender,
            tasks: JoinSet::new(),
        }
    }

    /// Creates the queues for a topic's new partitions, and spawns a task that reports its next
    /// change of routes.
    fn track_topic(&mut self, topic: TopicIndex) {
        let destination = &mut self.topics[topic];
        destination.add_senders(self.identity, self.options.in_flight_max);
        let partitions = destination.topic.partitions.len();
        self.shared.accumulator().set_partition_count(topic, partitions);

        let change = destination.next_change();
        self.spawn(async move {
            change.await;
            DriverEvent::RoutesChanged(topic)
        });
    }

    /// Runs `work` as a task, and queues the event that it returns.
    fn spawn(&mut self, work: impl Future<Output = DriverEvent> + Send + 'static) {
        // Reap finished tasks, so that the set doesn't grow.
        while self.tasks.try_join_next().is_some() {}
        let event_sender = self.event_sender.clone();
        self.tasks.spawn(async move { drop(event_sender.send(work.await)) });
    }

    /// Sends batches until all producer handles are dropped and every batch is written or has
    /// failed.
    pub(super) async fn run(mut self) {
        let mut tick = interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            self.poll_accumulator();
            self.send_ready();

            let abandoned = self.shared.is_abandoned.load(Ordering::Acquire);
            let idle = self.shared.accumulator().is_empty();
            if abandoned && idle {
                return;
            }

            let routes_expiry = sleep_until(self.next_routes_expiry());
            tokio::select! {
                Some(event) = self.events.recv() => {
                    self.handle_event(event);
                    while let Ok(event) = self.events.try_recv() {
                        self.handle_event(event);
                    }
                }
                () = self.shared.wake_driver.notified() => {}
                _ = tick.tick(), if !idle => self.handle_tick(),
                () = routes_expiry, if idle => self.handle_tick(),
            }
        }
    }

    /// Returns when the topics' metadata becomes too old. It is refreshed even while idle, because
    /// a key's partition depends on the partition count.
    fn next_routes_expiry(&self) -> Instant {
        let options = self.client.options();
        self.routes_expired_at + options.metadata_age_max.max(options.backoff_min)
    }

    fn sender_mut(&mut self, key: ProducerPartition) -> &mut PartitionSender {
        &mut self.topics[key.topic].senders[key.partition.0.unsigned_abs() as usize]
    }

    fn leader(&self, key: ProducerPartition) -> Result<LeaderCore, Error> {
        self.topics[key.topic].topic.leader(key.partition)
    }

    /// Takes the new topics and the partitions with new records from the accumulator. Fails the
    /// remaining batches of a failed transaction.
    fn poll_accumulator(&mut self) {
        let mut accumulator = self.shared.accumulator();
        let added = accumulator.take_new_work(&mut self.ready);
        let leftovers = accumulator.take_failed_transaction();
        drop(accumulator);

        for destination in added {
            self.topics.push(destination);
            self.track_topic(self.topics.len() - 1);
        }

        if let Some(leftovers) = leftovers {
            for key in leftovers.partitions {
                self.fail_in_flight(key, &leftovers.error, Instant::now());
            }
            self.fail_unsent(leftovers.unsent, &leftovers.error);
        }
    }

    /// Sends batches until no partition is ready. A request has at most one batch per partition, so
    /// that the response to one batch doesn't wait for the next batch.
    fn send_ready(&mut self) {
        let now = Instant::now();
        while !self.ready.is_empty() {
            let mut round = std::mem::take(&mut self.ready);
            round.sort_unstable();
            round.dedup();

            let mut requests: BTreeMap<LeaderCore, OpenRequest> = BTreeMap::new();
            for key in round {
                self.add_next_batch(key, &mut requests, now);
            }

            for (leader, request) in requests {
                self.send_request(leader, request);
            }
        }
    }

    /// Adds a partition's next batch, if it may send one, to the request for its leader.
    fn add_next_batch(
        &mut self,
        key: ProducerPartition,
        requests: &mut BTreeMap<LeaderCore, OpenRequest>,
        now: Instant,
    ) {
        let Some((leader, bytes_max)) = self.route(key, now) else {
            return;
        };

        let request_id = match requests.get(&leader) {
            Some(request) => request.id,
            None => self.next_request_id(),
        };
        let Some(batch) = self.next_batch(key, request_id, now) else {
            return;
        };

        // The partition may have more batches, for the next round.
        self.ready.push(key);

        let request = requests.entry(leader).or_insert_with(|| OpenRequest::new(request_id));
        if !request.parts.fits(&batch, bytes_max) {
            // Send the full request at once. The batch goes into the next request, so its queue
            // must learn the new request id.
            let full = std::mem::replace(request, OpenRequest::new(self.next_request_id()));
            self.sender_mut(key).in_flight.move_to_request(full.id, request.id);
            self.send_request(leader, full);
        }
        request.parts.add(key, batch);
    }

    fn next_request_id(&mut self) -> RequestId {
        self.last_request_id += 1;
        self.last_request_id
    }

    /// Returns a partition's leader, and the payload limit of a request to it. Returns `None` if
    /// the partition can't send now; a later event makes it ready again.
    fn route(&mut self, key: ProducerPartition, now: Instant) -> Option<(LeaderCore, usize)> {
        let Ok(leader) = self.leader(key) else {
            self.leaderless.insert(key);
            self.topics[key.topic].is_stale = true;
            return None;
        };

        let Some((connection_id, bytes_max)) = self.connections.id_and_payload_limit(leader) else {
            self.sender_mut(key).is_blocked = true;
            self.connections.add_waiter(leader, key);
            self.start_connecting(leader, now);
            return None;
        };

        // Batches in flight on another connection must get their responses first, because there is
        // no order across connections.
        let sender = self.sender_mut(key);
        if !sender.try_use_connection(connection_id) {
            sender.is_blocked = true;
            return None;
        }

        Some((leader, bytes_max))
    }

    /// Returns the batch that a partition sends with this request: a retry, or else a new batch if
    /// the in-flight limit allows one.
    fn next_batch(
        &mut self,
        key: ProducerPartition,
        request_id: RequestId,
        now: Instant,
    ) -> Option<Bytes> {
        let delivery_timeout = self.options.delivery_timeout;
        let shared = Arc::clone(&self.shared);
        let sender = self.sender_mut(key);
        if let Some(retry) = sender.in_flight.next_retry(now, request_id) {
            self.client.add_to_counter(Count::BatchesRetried, 1);
            return Some(retry);
        }

        if !sender.in_flight.can_send_new() {
            sender.is_blocked = true;
            return None;
        }

        let batch = shared.accumulator().take_batch(key)?;
        let deadline = batch.created_at + delivery_timeout;
        Some(sender.in_flight.start_batch(batch, deadline, request_id))
    }

    /// Sends a Produce request to a leader. Its response, or any failure, comes back as an event.
    fn send_request(&mut self, leader: LeaderCore, request: OpenRequest) {
        let OpenRequest { id: request_id, parts } = request;
        if parts.is_empty() {
            return;
        }

        self.requests.insert(request_id, parts.partitions.clone());
        let event_sender = self.event_sender.clone();
        let on_response = Box::new(move |response| {
            drop(event_sender.send(DriverEvent::Response(request_id, response)))
        });

        let Some(connection) = self.connections.connection(leader) else {
            let ended = Error::new(Kind::Disconnected, "the connection ended");
            return on_response(Err(ended));
        };
        if let Err(unsupported) = connection.hello().version(Api::Produce) {
            return on_response(Err(unsupported));
        }

        let timeout = self.client.options().request_timeout.as_millis();
        let timeout_ms = u32::try_from(timeout).unwrap_or(u32::MAX);
        let topic_id = |key: ProducerPartition| self.topics[key.topic].topic.id;
        connection.send_request(
            |correlation| parts.encode(correlation, &self.options, timeout_ms, topic_id),
            on_response,
        );
    }

    /// Spawns a task that connects to `leader`, unless one is running or a back-off applies.
    fn start_connecting(&mut self, leader: LeaderCore, now: Instant) {
        if !self.connections.try_begin_connect(leader, now) {
            return;
        }
        let client = self.client.clone();
        self.spawn(async move {
            DriverEvent::ConnectFinished(leader, client.open_dedicated(leader).await)
        });
    }

    /// Handles one event from a background task or a connection.
    fn handle_event(&mut self, event: DriverEvent) {
        let now = Instant::now();
        match event {
            DriverEvent::Response(request_id, response) => {
                self.handle_response(request_id, response, now)
            }
            DriverEvent::ConnectFinished(leader, opened) => {
                self.handle_connect_finished(leader, opened, now)
            }
            DriverEvent::RoutesChanged(topic) => self.handle_routes_changed(topic, now),
            DriverEvent::RefreshFinished(topic, refreshed) => {
                self.topics[topic].finish_refresh(refreshed, now);
                // New routes arrive as an event of their own. Partitions that still have no leader
                // trigger another refresh.
                self.ready.extend(std::mem::take(&mut self.leaderless));
            }
            DriverEvent::ProducerIdReceived(result) => {
                self.is_requesting_id = false;
                if let Ok(identity) = result {
                    self.set_producer_id(identity);
                }
            }
        }
    }

    /// Makes the partitions that waited for a connection ready. After a security mismatch, fails
    /// their batches.
    fn handle_connect_finished(
        &mut self,
        leader: LeaderCore,
        result: Result<Connection, Error>,
        now: Instant,
    ) {
        let error = result.as_ref().err().cloned();
        for key in self.connections.finish_connect(leader, result, now) {
            self.topics[key.topic].is_stale |= error.is_some();
            // No connection will be made with these credentials.
            if let Some(error) = &error
                && error.mismatch().is_some()
                && self.leader(key).is_ok_and(|current| current == leader)
            {
                self.fail_in_flight(key, error, now);
                let unsent = self.shared.accumulator().take_created_before(key, now);
                self.fail_unsent(unsent, error);
            }

            self.ready.push(key);
        }
    }

    /// Gives a new producer id to the partitions that have used up the epochs of the old one.
    fn set_producer_id(&mut self, identity: ProducerIdentity) {
        self.identity = Some(identity);
        for (topic, destination) in self.topics.iter_mut().enumerate() {
            let senders = (0..).map(PartitionIndex).zip(&mut destination.senders);
            for (partition, sender) in
                senders.filter(|(_, sender)| sender.in_flight.needs_identity())
            {
                sender.in_flight.set_identity(identity);
                self.ready.push(ProducerPartition { topic, partition });
            }
        }
    }

    /// Applies a topic's new routes, and retries the affected partitions without a pause.
    fn handle_routes_changed(&mut self, topic: TopicIndex, now: Instant) {
        let rerouted = self.topics[topic].apply_latest_routes(now);
        self.track_topic(topic);
        for (partition, leader) in rerouted {
            self.connections.reset_backoff(leader);
            self.advance_partition(ProducerPartition { topic, partition }, now);
        }
        self.ready.extend(std::mem::take(&mut self.leaderless));
    }

    /// Passes each batch's result from a Produce response to its partition.
    fn handle_response(
        &mut self,
        request_id: RequestId,
        response: Result<Reply, Error>,
        now: Instant,
    ) {
        let Some(keys) = self.requests.remove(&request_id) else {
            return;
        };

        let outcomes = response.and_then(|reply| decode_outcomes(&reply, keys.len()));
        let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); keys.len()]);

        for (key, mut outcome) in keys.into_iter().zip(outcomes) {
            if let Err(error) = &mut outcome {
                let topic = &self.topics[key.topic].topic.name;
                let partition = key.partition.0;
                tracing::debug!(%topic, partition, %error, "an attempt to write a batch failed");
                error.context = format!("partition {partition} of '{topic}': {}", error.context);
            }

            self.sender_mut(key).in_flight.handle_result(request_id, outcome);
            self.advance_partition(key, now);
        }
    }

    /// Acts on a change in a partition's batches: schedules retries, marks routes as stale, and
    /// publishes completed batches.
    fn advance_partition(&mut self, key: ProducerPartition, now: Instant) {
        let client = self.client.clone();
        let sender = self.sender_mut(key);
        let next_steps = sender.schedule_retry(client.options(), now);
        let was_blocked = std::mem::take(&mut sender.is_blocked);
        let completed = sender.in_flight.take_completed();

        self.topics[key.topic].is_stale |= next_steps.needs_refresh;
        if was_blocked || next_steps.is_ready {
            self.ready.push(key);
        }
        self.publish_completed(&completed);
    }

    /// Counts completed batches, logs failures, and wakes the callers of `flush`.
    fn publish_completed(&self, completed: &CompletedBatches) {
        if completed.batch_ids.is_empty() {
            return;
        }

        self.client.add_to_counter(Count::RecordsSent, completed.records_written);
        if let Some(error) = &completed.first_error {
            let records = completed.records_failed;
            self.client.add_to_counter(Count::RecordsFailed, records);
            // An abort fails records too, which is no reason for a warning.
            if self.options.transactional_id.is_none() {
                tracing::warn!(records, %error, "records were given up");
            }
        }

        self.shared.mark_completed(completed);
    }

    /// Fails overdue batches, ends expired pauses, and starts the reconnects, refreshes and id
    /// requests that are due.
    fn handle_tick(&mut self) {
        let now = Instant::now();
        let cutoff = now.checked_sub(self.options.delivery_timeout);
        let mut busy = self.shared.accumulator().incomplete_partitions();
        // A handle may have added a topic just now.
        busy.retain(|key| key.topic < self.topics.len());

        let mut needs_id = false;
        for key in busy {
            let in_flight = &self.sender_mut(key).in_flight;
            needs_id |= in_flight.needs_identity();
            if in_flight.is_overdue(now) {
                let error = self.timeout_error(key);
                self.fail_in_flight(key, &error, now);
            } else if in_flight.paused_until().is_some_and(|until| until <= now) {
                self.ready.push(key);
            }
            if let Some(cutoff) = cutoff {
                self.expire_unsent(key, cutoff);
            }
        }

        for leader in self.connections.due_for_connect(now) {
            self.start_connecting(leader, now);
        }

        self.refresh_stale_routes(now);

        if needs_id && !self.is_requesting_id {
            self.is_requesting_id = true;
            let client = self.client.clone();
            self.spawn(async move {
                DriverEvent::ProducerIdReceived(
                    client.with_retries(|| builder::request_producer_id(&client)).await,
                )
            });
        }
    }

    /// Fails all batches of a partition that are in flight or await a retry.
    fn fail_in_flight(&mut self, key: ProducerPartition, error: &Error, now: Instant) {
        self.sender_mut(key).in_flight.fail_all(error);
        self.advance_partition(key, now);
    }

    /// Fails batches that were never sent. They have no sequence numbers, so they leave no gap.
    fn fail_unsent(&self, unsent: Vec<UnsentBatch>, error: &Error) {
        let mut completed = CompletedBatches::default();
        for batch in unsent {
            let records = batch.builder.record_count();
            completed.complete(batch.id, records, &batch.completion, Err(error.clone()));
        }
        self.publish_completed(&completed);
    }

    /// Fails a partition's unsent batches that were created before `cutoff`.
    fn expire_unsent(&mut self, key: ProducerPartition, cutoff: Instant) {
        let expired = self.shared.accumulator().take_created_before(key, cutoff);
        if !expired.is_empty() {
            let error = self.timeout_error(key);
            self.fail_unsent(expired, &error);
        }
    }

    /// Returns the delivery timeout error for a partition, with the last known cause.
    fn timeout_error(&mut self, key: ProducerPartition) -> Error {
        let route_error = match self.leader(key) {
            Ok(leader) => self.connections.last_error(leader).cloned(),
            Err(error) => Some(error),
        };
        delivery_timeout_error(route_error.as_ref().or(self.sender_mut(key).in_flight.last_error()))
    }

    /// Spawns a refresh for each topic whose routes are stale or too old.
    fn refresh_stale_routes(&mut self, now: Instant) {
        let have_expired = now >= self.next_routes_expiry();
        if have_expired {
            self.routes_expired_at = now;
        }

        for topic in 0..self.topics.len() {
            let destination = &mut self.topics[topic];
            destination.is_stale |= have_expired;
            if destination.try_begin_refresh(now, self.client.options().backoff_min) {
                let client = self.client.clone();
                let name = destination.topic.name.clone();
                self.spawn(async move {
                    DriverEvent::RefreshFinished(topic, client.refresh_routes(&name).await)
                });
            }
        }
    }
}
