//! A client of one partition that knows only what Kafka's protocol tells it, and goes by it as the Java client does.
//!
//! - It asks for metadata on a connection that it has, and opens another one only if it has none. So it stays with a
//!   node as long as that node answers and names itself as a broker.
//! - It ignores a leader whose epoch is older than the one that it knows.
//! - It goes back to its bootstrap addresses only if no broker that it was told of can be reached.
//!
//! Property: each operation succeeds within [`PAUSE_MAX`], and gets no error that a real client would give up on.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, ProducerId, Random};
use corelog_rt::{Runtime, Shared, timeout};
use corelog_simkafka::{Acks, Connection, ErrorCode, Fetch, FetchPart, Fetched, Leader};
use corelog_simkafka::{Call, Partition, Produce, Refusal};

/// Time for an election, and for a few requests that get no response.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(15);
/// `request.timeout.ms`, `socket.connection.setup.timeout.ms`, `retry.backoff.ms` and `fetch.max.wait.ms`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_millis(100);
const FETCH_WAIT: Duration = Duration::from_millis(500);
const FETCH_BYTES_MAX: u64 = 1 << 20;

/// The error says why this try has failed.
type Tried<T> = Result<T, String>;

pub(super) struct Client {
    rt: Runtime,
    random: Random,
    partition: Partition,
    /// The first is tried first.
    bootstrap: Vec<SocketAddr>,
    brokers: BTreeMap<NodeId, SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    /// Addresses whose last connection has failed.
    failed: BTreeSet<SocketAddr>,
    leader: Option<NodeId>,
    /// The highest that it has heard of.
    epoch: LeaderEpoch,
    needs_metadata: bool,
    /// Of the operations of all clients.
    longest: Shared<Duration>,
}

impl Client {
    pub(super) fn new(
        rt: &Runtime,
        partition: Partition,
        mut bootstrap: Vec<SocketAddr>,
        longest: Shared<Duration>,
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
            longest,
        }
    }

    pub(super) async fn producer_id(&mut self) -> ProducerId {
        self.insist("gets no producer id", async |client| {
            client.refresh().await?;
            let broker = client.any_broker();
            let told = client.ask(broker, Connection::init_producer_id).await?;
            told.map_err(|code| client.refused(broker, code))
        })
        .await
    }

    /// Sends the batch of an idempotent producer until it is acknowledged.
    pub(super) async fn write(&mut self, batch: Bytes) -> Offset {
        let request = Produce {
            acks: Acks::All,
            timeout: REQUEST_TIMEOUT,
            within: None,
            batches: vec![(self.partition, batch)],
        };
        self.insist("can't write", async |client| {
            let leader = client.leader().await?;
            let told = client.ask(leader, |to| to.produce(&request)).await?;
            told[0].map_err(|refusal| client.redirected(leader, refusal))
        })
        .await
    }

    /// Fetches from an offset on, or from the log start if that is later. Gives the offset that was read from.
    /// A response without records counts only if nothing from that offset on was acknowledged: `end` is behind the last.
    pub(super) async fn read(&mut self, mut from: Offset, end: Offset) -> (Offset, Fetched) {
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
            match client.ask(leader, |to| to.fetch(&request)).await?.remove(0) {
                Ok(fetched) if from >= end || !fetched.batches.is_empty() => Ok((from, fetched)),
                Ok(_) => Err(format!("{leader} has nothing at {from}")),
                Err(refusal) if refusal.code == ErrorCode::OFFSET_OUT_OF_RANGE => {
                    let start = client.ask(leader, |to| to.log_start(partition)).await?;
                    let start = start.map_err(|code| client.refused(leader, code))?;
                    assert!(start > from, "{leader} says that {from} is beyond the end");
                    from = start;
                    Err(format!("the log at {leader} starts at {start}"))
                }
                Err(refusal) => Err(client.redirected(leader, refusal)),
            }
        })
        .await
    }

    /// Commits an offset, and asks the coordinator for it again.
    pub(super) async fn commit(&mut self, group: &str, offset: Offset) -> Offset {
        let partition = self.partition;
        self.insist("can't commit an offset", async |client| {
            client.refresh().await?;
            let broker = client.any_broker();
            let found = client.ask(broker, |to| to.find_coordinator(group)).await?;
            let coordinator = found.map_err(|code| client.refused(broker, code))?;
            let commit = |to: &Connection| to.commit_offset(group, partition, offset);
            let told = client.ask(coordinator, commit).await?;
            told.map_err(|code| client.refused(coordinator, code))?;
            let fetch = |to: &Connection| to.committed_offset(group, partition);
            let told = client.ask(coordinator, fetch).await?;
            told.map_err(|code| client.refused(coordinator, code))
        })
        .await
    }

    async fn insist<T>(
        &mut self,
        what: &str,
        mut once: impl AsyncFnMut(&mut Self) -> Tried<T>,
    ) -> T {
        let since = self.rt.now();
        let mut reasons = BTreeMap::<String, u32>::new();
        loop {
            let tried = once(self).await;
            let now = self.rt.now();
            let Partition { name, index, .. } = self.partition;
            let took = now.since(since);
            assert!(
                took < PAUSE_MAX,
                "a client of {name}-{index} that came by {} {what} for {took:?}, until {:.1} s: {reasons:?}",
                self.bootstrap[0],
                now.0 as f64 / 1e9,
            );
            match tried {
                Ok(done) => {
                    self.longest.with(|longest| *longest = took.max(*longest));
                    return done;
                }
                Err(why) => *reasons.entry(why).or_default() += 1,
            }
            self.rt.sleep(BACKOFF).await;
        }
    }

    async fn leader(&mut self) -> Tried<SocketAddr> {
        self.refresh().await?;
        let address = self
            .leader
            .and_then(|node| self.brokers.get(&node).copied());
        self.needs_metadata = address.is_none();
        let asked = self.connections.keys();
        address.ok_or_else(|| format!("{asked:?} name no leader"))
    }

    /// Asks for metadata if something has failed since the last time.
    async fn refresh(&mut self) -> Tried<()> {
        if !self.needs_metadata {
            return Ok(());
        }
        let broker = self.any_broker();
        let partition = self.partition;
        let told = self.ask(broker, |to| to.metadata(partition)).await?;
        if !told.code.is_none() || told.brokers.is_empty() {
            self.brokers.clear();
            return Err(self.lost(broker, "names no broker"));
        }
        let is_named = |address: &SocketAddr| told.brokers.values().any(|named| named == address);
        self.connections.retain(|address, _| is_named(address));
        self.brokers = told.brokers;
        match told.leader {
            Some(leader) if leader.epoch < self.epoch => {}
            Some(leader) => self.follow(leader),
            None => self.leader = None,
        }
        self.needs_metadata = false;
        Ok(())
    }

    fn follow(&mut self, leader: Leader) {
        (self.leader, self.epoch) = (Some(leader.node), leader.epoch);
    }

    /// One that it is connected to; else one that it was told of; else the next bootstrap address.
    fn any_broker(&mut self) -> SocketAddr {
        self.connections.retain(|_, connection| connection.is_up());
        let mut choice: Vec<SocketAddr> = self.connections.keys().copied().collect();
        let is_untried = |address: &&SocketAddr| !self.failed.contains(address);
        if choice.is_empty() {
            choice.extend(self.brokers.values().filter(is_untried));
        }
        if choice.is_empty() {
            choice.extend(self.bootstrap.iter().find(is_untried));
        }
        if choice.is_empty() {
            self.failed.clear();
            choice.clone_from(&self.bootstrap);
        }
        choice[self.random.below(choice.len() as u64) as usize]
    }

    async fn ask<T>(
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
            Ok(Some(answer)) => {
                self.failed.remove(&address);
                Ok(answer.told)
            }
            Ok(None) => Err(self.lost(address, "closes the connection")),
            Err(_) => Err(self.lost(address, "doesn't answer")),
        }
    }

    fn lost(&mut self, address: SocketAddr, why: &str) -> String {
        self.connections.remove(&address);
        self.failed.insert(address);
        self.needs_metadata = true;
        format!("{address} {why}")
    }

    fn refused(&mut self, by: SocketAddr, code: ErrorCode) -> String {
        assert!(
            code.is_retriable(),
            "{by} says {code} of {:?}",
            self.partition
        );
        self.needs_metadata = true;
        format!("{by} says {code}")
    }

    /// A refusal that names a newer leader needs no metadata (KIP-951).
    fn redirected(&mut self, by: SocketAddr, refusal: Refusal) -> String {
        let why = self.refused(by, refusal.code);
        if let Some((leader, Some(address))) = refusal.leader
            && leader.epoch > self.epoch
        {
            self.brokers.insert(leader.node, address);
            self.follow(leader);
            self.needs_metadata = false;
        }
        why
    }
}
