//! Finding the cluster, and asking the right broker.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use corelog_base::{LeaderEpoch, NodeId};
use corelog_connect::Security;
use corelog_wire::kafka::ErrorCode;
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, timeout};

use crate::backoff::Backoff;
use crate::cross_check::{CrossCheck, MetadataAnswer, OtherBrokers};
use crate::metadata::{Broker, Metadata, TopicFilter, TopicMetadata};
use crate::metadata_request::{ask, first_of};
use crate::network::{Network, Tcp};
use crate::pool::{IdlePools, Pool};
use crate::session::Dialer;
use crate::{AnyRequest, Connection, Error, Kind, Options, Reply, TopicPartition, Trouble};

pub(crate) const ANY_VERSION: RangeInclusive<i16> = 0..=i16::MAX;
/// A broker that takes longer to answer has company: the next address is tried beside it.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_secs(1);
/// What somebody has just asked for, others take over: shorter than any pause between two tries.
const FRESH: Duration = Duration::from_millis(20);

/// A client of one cluster. Clones share connections and metadata.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    bootstrap: Vec<String>,
    options: Options,
    security: Security,
    network: Box<dyn Network>,
    pool: Pool,
    idle_pools: IdlePools,
    cross_check: CrossCheck,
    /// The connection by which metadata is asked for: to a bootstrap address, then to any broker.
    front: AsyncMutex<Front>,
    known: RwLock<Arc<Metadata>>,
    /// When topics were last asked for by those who look for a leader: many lose theirs at a time.
    looked: AsyncMutex<BTreeMap<String, Instant>>,
    trouble: Trouble,
}

#[derive(Debug, Default)]
struct Front {
    connection: Option<Connection>,
    /// How many addresses the next search passes over at first, so that it finds another broker.
    passed: usize,
}

impl Client {
    /// Connects to the first of the bootstrap addresses (`HOST:PORT`) that answers, and learns who
    /// the cluster is. Tries each address once.
    ///
    /// # Errors
    /// `Invalid` without an address; else the last address's error.
    pub async fn connect<S: AsRef<str>>(bootstrap: &[S], options: Options) -> Result<Self, Error> {
        Self::connect_on(Box::new(Tcp), bootstrap, options).await
    }

    /// As [`Client::connect`], with TLS and a login on every connection.
    ///
    /// # Errors
    /// The same. See also [`Error::mismatch`].
    pub async fn connect_secure<S: AsRef<str>>(
        bootstrap: &[S],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        Self::connect_secure_on(Box::new(Tcp), bootstrap, options, security).await
    }

    /// As [`Client::connect`], over another network than TCP.
    ///
    /// # Errors
    /// The same.
    pub async fn connect_on<S: AsRef<str>>(
        network: Box<dyn Network>,
        bootstrap: &[S],
        options: Options,
    ) -> Result<Self, Error> {
        Self::connect_secure_on(network, bootstrap, options, Security::plaintext()).await
    }

    /// As [`Client::connect_secure`], over another network than TCP.
    ///
    /// # Errors
    /// The same.
    pub async fn connect_secure_on<S: AsRef<str>>(
        network: Box<dyn Network>,
        bootstrap: &[S],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        let client = Self {
            shared: Arc::new(Shared {
                bootstrap: bootstrap.iter().map(|s| s.as_ref().to_string()).collect(),
                options,
                security,
                network,
                pool: Pool::default(),
                idle_pools: IdlePools::default(),
                cross_check: CrossCheck::default(),
                front: AsyncMutex::default(),
                known: RwLock::default(),
                looked: AsyncMutex::default(),
                trouble: Trouble::default(),
            }),
        };
        client.refresh_once(TopicFilter::None).await?;
        Ok(client)
    }

    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    pub(crate) fn backoff_seed(&self) -> u64 {
        self.shared.network.backoff_seed()
    }

    pub fn security(&self) -> &Security {
        &self.shared.security
    }

    /// A connection of the caller's own, with this client's options and security.
    ///
    /// # Errors
    /// Those of [`Connection::open_secure`].
    pub async fn open(&self, address: &str) -> Result<Connection, Error> {
        self.dialer().open(address).await
    }

    pub(crate) fn idle_pools(&self) -> &IdlePools {
        &self.shared.idle_pools
    }

    pub(crate) fn dialer(&self) -> Dialer<'_> {
        Dialer {
            network: &*self.shared.network,
            options: self.options(),
            security: self.security(),
        }
    }

    /// What calls of this client have waited out.
    pub fn trouble(&self) -> &Trouble {
        &self.shared.trouble
    }

    /// What is known of the cluster, as of the last answers; asks nobody.
    pub fn known(&self) -> Arc<Metadata> {
        let known = self.shared.known.read();
        Arc::clone(&known.unwrap_or_else(PoisonError::into_inner))
    }

    /// Asks for metadata now, and keeps it. Topics' own errors stand in the answer.
    ///
    /// # Errors
    /// If no broker answers within [`Options::retry_for`].
    pub async fn metadata(&self, filter: TopicFilter<'_>) -> Result<Metadata, Error> {
        self.metadata_with(filter, OtherBrokers::None).await
    }

    /// Requests metadata from every broker, and waits about 2 s for one that hangs. Within a topic
    /// id, the highest leader epoch wins. From then on, this client sends no request to an earlier
    /// leader because of one broker's answer.
    ///
    /// # Errors
    /// As [`Client::metadata`].
    pub async fn metadata_from_all(&self, filter: TopicFilter<'_>) -> Result<Metadata, Error> {
        self.metadata_with(filter, OtherBrokers::All).await
    }

    /// As [`Client::metadata_from_all`], for a caller that polls. It requests metadata from two
    /// brokers, of which one changes with each call.
    ///
    /// # Errors
    /// As [`Client::metadata`].
    pub async fn metadata_in_turn(&self, filter: TopicFilter<'_>) -> Result<Metadata, Error> {
        self.metadata_with(filter, OtherBrokers::Next).await
    }

    async fn metadata_with(
        &self,
        filter: TopicFilter<'_>,
        others: OtherBrokers,
    ) -> Result<Metadata, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.refresh_with(filter, others).await {
                Ok(metadata) => return Ok(metadata),
                Err(error) => backoff.again(error).await?,
            }
        }
    }

    /// Topics by name, all of which exist and have leaders, as the cluster says now. What may pass
    /// (a topic that was just created, an election) is waited for.
    ///
    /// # Errors
    /// `Broker(UNKNOWN_TOPIC_OR_PARTITION)` after [`Options::unknown_topic_tries`], or the topic's
    /// other error.
    pub async fn topics(
        &self,
        filter: TopicFilter<'_>,
    ) -> Result<BTreeMap<String, TopicMetadata>, Error> {
        self.topics_until(filter, None).await
    }

    /// As [`Client::topics`], but partitions without a leader are waited for only for this long. Then
    /// they come without one.
    ///
    /// # Errors
    /// As [`Client::topics`].
    pub async fn topics_led(
        &self,
        filter: TopicFilter<'_>,
        leaders_for: Duration,
    ) -> Result<BTreeMap<String, TopicMetadata>, Error> {
        let until = Instant::now() + leaders_for;
        self.topics_until(filter, Some(until)).await
    }

    /// Without a time, each partition must have a leader.
    async fn topics_until(
        &self,
        filter: TopicFilter<'_>,
        leaders_until: Option<Instant>,
    ) -> Result<BTreeMap<String, TopicMetadata>, Error> {
        let mut backoff =
            Backoff::new(self).unknown_topic_tries(self.options().unknown_topic_tries);
        loop {
            let error = match self.refresh_once(filter).await {
                Err(error) => error,
                Ok(metadata) => match first_error(&metadata, leaders_until) {
                    None => return Ok(metadata.topics),
                    Some((name, code)) => Error::broker(code, None, &format!("topic '{name}'")),
                },
            };
            backoff.again(error).await?;
        }
    }

    /// One try. A failed connection is dropped, so that the next try takes another broker. The same
    /// goes for one that knows no leader of a partition: it may be cut off from the others.
    pub(crate) async fn refresh_once(&self, filter: TopicFilter<'_>) -> Result<Metadata, Error> {
        self.refresh_with(filter, OtherBrokers::None).await
    }

    async fn refresh_with(
        &self,
        filter: TopicFilter<'_>,
        others: OtherBrokers,
    ) -> Result<Metadata, Error> {
        let mut front = self.shared.front.lock().await;
        let started = Instant::now();
        let open = front.connection.take().filter(|open| !open.is_ended());
        let (connection, metadata) = match open {
            Some(connection) => {
                let metadata = ask(&connection, filter).await?;
                (connection, metadata)
            }
            None => self.reach(filter, front.passed).await?,
        };
        if metadata.is_led() {
            front.connection = Some(connection.clone());
        } else {
            front.passed += 1;
        }
        let mut answer = MetadataAnswer {
            connection,
            metadata,
        };
        let check = &self.shared.cross_check;
        let brokers = check.brokers_to_ask(others, &self.known(), &answer);
        if !brokers.is_empty() {
            // Other calls must not wait for a broker that hangs.
            drop(front);
            answer = Box::pin(check.newest(self, filter, answer, started.elapsed(), brokers)).await;
            front = self.shared.front.lock().await;
            front.connection = Some(answer.connection);
        }
        let metadata = answer.metadata;
        let mut known = self
            .shared
            .known
            .write()
            .unwrap_or_else(PoisonError::into_inner);
        let mut merged = Metadata::clone(&known);
        merged.absorb(&metadata);
        *known = Arc::new(merged);
        Ok(metadata)
    }

    /// Learns who leads a topic's partitions now. If that fails, the next try says why.
    pub(crate) async fn look_for_leaders(&self, topic: &str) {
        let came = Instant::now();
        let mut looked = self.shared.looked.lock().await;
        // Others may have waited for the same answer: it counts if it was asked for since, or just before.
        let is_fresh = |at: &Instant| came.saturating_duration_since(*at) < FRESH;
        if looked.get(topic).is_some_and(is_fresh) {
            return;
        }
        let asked = Instant::now();
        let answer = self.refresh_once(TopicFilter::Named(&[topic])).await;
        if answer.is_ok() {
            looked.insert(topic.to_owned(), asked);
        }
    }

    /// A broker says who leads a partition since `epoch` (KIP-951). True if that is news.
    pub(crate) fn hear_leader(
        &self,
        partition: &TopicPartition,
        leader: NodeId,
        epoch: LeaderEpoch,
    ) -> bool {
        let known = self.shared.known.write();
        let mut known = known.unwrap_or_else(PoisonError::into_inner);
        let is_news = |metadata: &Metadata| {
            let topic = metadata.topics.get(&partition.topic);
            let found = topic.and_then(|topic| topic.partitions.get(&partition.partition));
            metadata.brokers.contains_key(&leader)
                && found.is_some_and(|found| found.leader_epoch < epoch)
        };
        if !is_news(&known) {
            return false;
        }
        let topic = Arc::make_mut(&mut known).topics.get_mut(&partition.topic);
        let found = topic.and_then(|topic| topic.partitions.get_mut(&partition.partition));
        if let Some(found) = found {
            (found.leader, found.leader_epoch) = (Some(leader), epoch);
        }
        true
    }

    /// The first broker that answers: those known are asked first, then the bootstrap addresses. One that
    /// hangs holds up no other. The first `passed` addresses come last.
    async fn reach(
        &self,
        filter: TopicFilter<'_>,
        passed: usize,
    ) -> Result<(Connection, Metadata), Error> {
        let known = self.known();
        let brokers = known.brokers.values().map(Broker::address);
        let mut addresses: Vec<String> = brokers.collect();
        for address in &self.shared.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let passed = passed % addresses.len().max(1);
        addresses.rotate_left(passed);
        let mut addresses = addresses.into_iter();
        let mut last = Error::new(Kind::Invalid, "no bootstrap address was given");
        let mut tries = Vec::new();
        let is_first = known.brokers.is_empty();
        loop {
            if let Some(address) = addresses.next() {
                tries.push(Box::pin(async move {
                    let connection = self.open(&address).await?;
                    match ask(&connection, filter).await {
                        Ok(metadata) => Ok((connection, metadata)),
                        Err(error) if is_first => {
                            Err(self.dialer().explained(&address, error).await)
                        }
                        Err(error) => Err(error),
                    }
                }));
            }
            if tries.is_empty() {
                return Err(last);
            }
            match timeout(NEXT_ADDRESS_AFTER, first_of(&mut tries)).await {
                Ok(Ok(answered)) => return Ok(answered),
                // A wrong password says more than a broker that is down, and isn't held up by one that hangs.
                Ok(Err(_)) if last.mismatch().is_some() => {}
                Ok(Err(error)) => last = error,
                Err(_) if last.mismatch().is_some() && addresses.len() == 0 => return Err(last),
                Err(_) => {}
            }
        }
    }

    pub(crate) async fn connection(&self, node: NodeId, pool: &Pool) -> Result<Connection, Error> {
        let known = self.known();
        let Some(broker) = known.brokers.get(&node) else {
            // It has left, or is only just coming: metadata will say.
            let code = ErrorCode::LEADER_NOT_AVAILABLE;
            return Err(Error::broker(
                code,
                None,
                &format!("broker {node} is not known"),
            ));
        };
        pool.get(self.dialer(), broker).await
    }

    /// The connection to a broker that all short calls share.
    pub(crate) async fn shared_connection(&self, node: NodeId) -> Result<Connection, Error> {
        self.connection(node, &self.shared.pool).await
    }

    /// Asks one broker by its id.
    ///
    /// # Errors
    /// Those of [`Connection::call`]; nothing is tried again.
    pub async fn call_node(
        &self,
        node: NodeId,
        range: RangeInclusive<i16>,
        request: &dyn AnyRequest,
        wait: Duration,
    ) -> Result<Reply, Error> {
        let connection = self.shared_connection(node).await?;
        connection.call(range, request, wait).await
    }

    /// Asks any broker: the one that told of the cluster last, and others where one cannot be reached.
    pub(crate) async fn call_any(&self, request: &dyn AnyRequest) -> Result<Reply, Error> {
        let known = self.known();
        let others = known.brokers.keys().copied();
        let others = others.filter(|node| Some(*node) != known.controller);
        let mut last = self.any_node().err();
        for node in known.controller.into_iter().chain(others) {
            match self
                .call_node(node, ANY_VERSION, request, Duration::ZERO)
                .await
            {
                Err(error) if error.kind == Kind::Connect => last = Some(error),
                answer => return answer,
            }
        }
        Err(last.expect("either nobody is known, or somebody was asked"))
    }

    /// Asks the controller, or any broker where none is named.
    pub(crate) async fn call_controller(
        &self,
        request: &dyn AnyRequest,
        wait: Duration,
    ) -> Result<Reply, Error> {
        let controller = self.known().controller;
        let node = match controller {
            Some(node) => node,
            None => self.any_node()?,
        };
        self.call_node(node, ANY_VERSION, request, wait).await
    }

    fn any_node(&self) -> Result<NodeId, Error> {
        let known = self.known();
        let first = known.brokers.keys().next();
        first.copied().ok_or_else(|| {
            let code = ErrorCode::BROKER_NOT_AVAILABLE;
            Error::broker(code, None, "the cluster names no broker")
        })
    }
}

/// The first topic that cannot be used as it is. Leaders may be missing from this time on, or never.
fn first_error(metadata: &Metadata, led_until: Option<Instant>) -> Option<(&str, ErrorCode)> {
    let is_led = led_until.is_none_or(|until| Instant::now() < until);
    metadata.topics.iter().find_map(|(name, topic)| {
        let without_leader = is_led && !topic.is_led();
        let code = match topic.error {
            ErrorCode::NONE if without_leader => ErrorCode::LEADER_NOT_AVAILABLE,
            code => code,
        };
        (!code.is_none()).then_some((name.as_str(), code))
    })
}

#[cfg(test)]
#[path = "client_test.rs"]
mod tests;
