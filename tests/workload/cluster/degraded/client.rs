//! A client of one partition that uses only Kafka's protocol, and behaves like the Java client.
//!
//! - It requests metadata on an open connection, and opens another one only if it has none. So it
//!   stays with a node as long as that node responds and lists itself as a broker.
//! - It ignores a leader whose epoch is older than the highest that it has seen.
//! - It returns to its bootstrap addresses only if no broker in its metadata can be reached.
//!
//! Property: each operation succeeds within [`PAUSE_MAX`], and meets only retriable errors.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, ProducerId, Random};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_simkafka::{Acks, Connection, ErrorCode, Fetch, FetchPart, Fetched, Leader};
use corelog_simkafka::{Call, Partition, Produce, Refusal};

/// How long a client's operation may take with all its retries. This allows for an election and a
/// few request timeouts.
pub(super) const PAUSE_MAX/*>OPERATION_TIME_MAX*/: Duration = Duration::from_secs(15);
/// The client's `request.timeout.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The client's `socket.connection.setup.timeout.ms`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The client's `retry.backoff.ms`.
const BACKOFF/*>RETRY_BACKOFF*/: Duration = Duration::from_millis(100);
/// The client's `fetch.max.wait.ms`.
const FETCH_WAIT/*>FETCH_WAIT_MAX*/: Duration = Duration::from_millis(500);
const FETCH_BYTES_MAX: u64 = 1 << 20;

/// The result of one attempt of an operation. The error describes why the attempt failed.
type Tried/*>AttemptResult*/<T> = Result<T, String>;

/// A Kafka client of one partition. It retries each operation, and panics if one takes longer than
/// [`PAUSE_MAX`].
pub(super) struct Client/*>PartitionClient*/ {
    rt: Runtime,
    random: Random,
    partition: Partition,
    /// The bootstrap addresses, in the order in which they are tried.
    bootstrap: Vec<SocketAddr>,
    /// The brokers' addresses from the latest metadata or leader hint.
    brokers: BTreeMap<NodeId, SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    /// Addresses whose last connection has failed.
    failed/*>failed_addresses*/: BTreeSet<SocketAddr>,
    leader: Option<NodeId>,
    /// The highest leader epoch that the client has seen.
    epoch/*>leader_epoch*/: LeaderEpoch,
    /// Whether the metadata must be refreshed before the next request.
    needs_metadata: bool,
    /// The duration of the slowest operation so far. All clients share it.
    longest/*>latency_max*/: Shared<Duration>,
}

impl Client {
    /// Creates a client that starts at a random one of the bootstrap addresses.
    pub(super) fn new(
        rt: &Runtime,
        partition: Partition,
        mut bootstrap: Vec<SocketAddr>,
        latency_max: Shared<Duration>,
    ) -> Self {
        let mut random = Random::new(rt.random());
        let first = random.below(bootstrap.len() as u64) as usize;
        bootstrap.rotate_left(first);
        Self {
            rt: rt.clone(),
            random,
            partition,
            bootstrap,
            brokers: BTreeMap::new(),
            connections: BTreeMap::new(),
            failed: BTreeSet::new(),
            leader: None,
            epoch: LeaderEpoch::UNKNOWN,
            needs_metadata: true,
            longest: latency_max,
        }
    }

    /// Requests an id for an idempotent producer.
    pub(super) async fn producer_id/*>init_producer_id*/(&mut self) -> ProducerId {
        self.insist("gets no producer id", async |client| {
            client.refresh().await?;
            let broker = client.any_broker();
            let response = client.ask(broker, Connection::init_producer_id).await?;
            response.map_err(|code| client.refused(broker, code))
        })
        .await
    }

    /// Sends the batch of an idempotent producer until it is acknowledged, and returns its base
    /// offset.
    pub(super) async fn write(&mut self, batch: Bytes) -> Offset {
        let request = Produce {
            acks: Acks::All,
            timeout: REQUEST_TIMEOUT,
            within: None,
            batches: vec![(self.partition, batch)],
        };
        self.insist("can't write", async |client| {
            let leader = client.leader().await?;
            let response = client.ask(leader, |connection| connection.produce(&request)).await?;
            response[0].map_err(|refusal| client.redirected(leader, refusal))
        })
        .await
    }

    /// Fetches at `from`, or at the log start if that is later. Returns the offset that was used,
    /// and the response.
    ///
    /// Below `acknowledged_end`, an empty response counts as a failed attempt.
    pub(super) async fn read(&mut self, mut from: Offset, acknowledged_end: Offset) -> (Offset, Fetched) {
        let partition = self.partition;
        self.insist("can't read", async move |client| {
            let leader = client.leader().await?;
            let request = Fetch {
                is_read_committed: false,
                wait_max: FETCH_WAIT,
                bytes_min: 1,
                bytes_max: FETCH_BYTES_MAX,
                parts: vec![FetchPart {
                    partition,
                    offset: from,
                    bytes_max: FETCH_BYTES_MAX,
                }],
            };
            match client.ask(leader, |connection| connection.fetch(&request)).await?.remove(0) {
                Ok(fetched) if from >= acknowledged_end || !fetched.batches.is_empty() => Ok((from, fetched)),
                Ok(_) => Err(format!("{leader} has nothing at {from}")),
                Err(refusal) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                    let start = client.ask(leader, |connection| connection.log_start(partition)).await?;
                    let start = start.map_err(|code| client.refused(leader, code))?;
                    assert!(start > from, "{leader} reports that {from} is beyond the end");
                    from = start;
                    Err(format!("the log at {leader} starts at {start}"))
                }
                Err(refusal) => Err(client.redirected(leader, refusal)),
            }
        })
        .await
    }

    /// Commits an offset for a group, and returns the offset that the coordinator reports
    /// afterwards.
    pub(super) async fn commit/*>commit_and_fetch_offset*/(&mut self, group: &str, offset: Offset) -> Offset {
        let partition = self.partition;
        self.insist("can't commit an offset", async |client| {
            client.refresh().await?;
            let broker = client.any_broker();
            let lookup = client.ask(broker, |connection| connection.find_coordinator(group)).await?;
            let coordinator = lookup.map_err(|code| client.refused(broker, code))?;
            let commit = |connection: &Connection| connection.commit_offset(group, partition, offset);
            let response = client.ask(coordinator, commit).await?;
            response.map_err(|code| client.refused(coordinator, code))?;
            let fetch = |connection: &Connection| connection.committed_offset(group, partition);
            let response = client.ask(coordinator, fetch).await?;
            response.map_err(|code| client.refused(coordinator, code))
        })
        .await
    }

    /// Repeats `attempt` until it succeeds, and records how long that took.
    ///
    /// # Panics
    /// After [`PAUSE_MAX`]. The message has the words in `failure`, and the errors of all attempts.
    async fn insist/*>retry*/<T>(
        &mut self,
        failure: &str,
        mut attempt: impl AsyncFnMut(&mut Self) -> Tried<T>,
    ) -> T {
        let started = self.rt.now();
        let mut reasons = BTreeMap::<String, u32>::new();
        loop {
            let result = attempt(self).await;
            let now = self.rt.now();
            let Partition { name, index, .. } = self.partition;
            let elapsed = now.since(started);
            assert!(
                elapsed < PAUSE_MAX,
                "a client of {name}-{index} that bootstrapped from {} {failure} for {elapsed:?}, until {:.1} s: {reasons:?}",
                self.bootstrap[0],
                now.0 as f64 / 1e9,
            );
            match result {
                Ok(output) => {
                    self.longest.with(|max| *max = elapsed.max(*max));
                    return output;
                }
                Err(reason) => *reasons.entry(reason).or_default() += 1,
            }
            self.rt.sleep(BACKOFF).await;
        }
    }

    /// Returns the address of the partition's leader, after refreshing the metadata if needed.
    async fn leader/*>find_leader*/(&mut self) -> Tried<SocketAddr> {
        self.refresh().await?;
        let address = self
            .leader
            .and_then(|node| self.brokers.get(&node).copied());
        self.needs_metadata = address.is_none();
        let connected = self.connections.keys();
        address.ok_or_else(|| format!("{connected:?} name no leader"))
    }

    /// Requests metadata, unless the client has it and nothing has failed since.
    async fn refresh/*>refresh_metadata*/(&mut self) -> Tried<()> {
        if !self.needs_metadata {
            return Ok(());
        }
        let broker = self.any_broker();
        let partition = self.partition;
        let metadata = self.ask(broker, |connection| connection.metadata(partition)).await?;
        if !metadata.code.is_none() || metadata.brokers.is_empty() {
            self.brokers.clear();
            return Err(self.lost(broker, "names no broker"));
        }
        let is_listed = |address: &SocketAddr| metadata.brokers.values().any(|listed| listed == address);
        self.connections.retain(|address, _| is_listed(address));
        self.brokers = metadata.brokers;
        match metadata.leader {
            Some(leader) if leader.epoch < self.epoch => {}
            Some(leader) => self.follow(leader),
            None => self.leader = None,
        }
        self.needs_metadata = false;
        Ok(())
    }

    fn follow/*>set_leader*/(&mut self, leader: Leader) {
        self.leader = Some(leader.node);
        self.epoch = leader.epoch;
    }

    /// Chooses a broker for a request that any broker can serve. Prefers an open connection, then a
    /// broker from the metadata, then the next bootstrap address.
    fn any_broker/*>choose_broker*/(&mut self) -> SocketAddr {
        self.connections.retain(|_, connection| connection.is_up());
        let mut candidates: Vec<SocketAddr> = self.connections.keys().copied().collect();
        let is_untried = |address: &&SocketAddr| !self.failed.contains(address);
        if candidates.is_empty() {
            candidates.extend(self.brokers.values().filter(is_untried));
        }
        if candidates.is_empty() {
            candidates.extend(self.bootstrap.iter().find(is_untried));
        }
        if candidates.is_empty() {
            // Every address has failed, so start over.
            self.failed.clear();
            candidates.clone_from(&self.bootstrap);
        }
        candidates[self.random.below(candidates.len() as u64) as usize]
    }

    /// Sends one request and waits for its response, connecting first if needed.
    async fn ask/*>send*/<T>(
        &mut self,
        address: SocketAddr,
        request: impl FnOnce(&Connection) -> Call<T>,
    ) -> Tried<T> {
        if !self
            .connections
            .get(&address)
            .is_some_and(Connection::is_up)
        {
            let opening = Connection::open(&self.rt, address);
            let Ok(Ok(opened)) = timeout(&self.rt, CONNECT_TIMEOUT, opening).await else {
                return Err(self.lost(address, "can't be reached"));
            };
            self.connections.insert(address, opened);
        }
        let call = request(&self.connections[&address]);
        match timeout(&self.rt, REQUEST_TIMEOUT, call).await {
            Ok(Some(response)) => {
                self.failed.remove(&address);
                Ok(response.told)
            }
            Ok(None) => Err(self.lost(address, "closes the connection")),
            Err(_) => Err(self.lost(address, "doesn't respond")),
        }
    }

    /// Drops the connection to a broker that failed, and marks the metadata as stale. Returns the
    /// error text for the attempt.
    fn lost/*>disconnect*/(&mut self, address: SocketAddr, reason: &str) -> String {
        self.connections.remove(&address);
        self.failed.insert(address);
        self.needs_metadata = true;
        format!("{address} {reason}")
    }

    /// Marks the metadata as stale after an error response. Returns the error text for the attempt.
    ///
    /// # Panics
    /// If the error is not retriable.
    fn refused/*>handle_error_code*/(&mut self, broker: SocketAddr, code: ErrorCode) -> String {
        assert!(
            code.is_retriable(),
            "{broker} returns {code} for {:?}",
            self.partition
        );
        self.needs_metadata = true;
        format!("{broker} returns {code}")
    }

    /// Handles a partition's error like [`Self::refused`], but follows its hint at a newer leader
    /// without a metadata request (KIP-951).
    fn redirected/*>handle_refusal*/(&mut self, broker: SocketAddr, refusal: Refusal) -> String {
        let reason = self.refused(broker, refusal.code);
        if let Some((leader, Some(address))) = refusal.leader
            && leader.epoch > self.epoch
        {
            self.brokers.insert(leader.node, address);
            self.follow(leader);
            self.needs_metadata = false;
        }
        reason
    }
}
