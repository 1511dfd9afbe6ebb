//! The client: its metadata requests, and the state that its producers and consumers share.

use std::sync::Arc;

use corelog_base::ColdSort;
use corelog_wire::native::v2::MetadataRequest;
use corelog_wire::native::{Api, Outbound, encode};
use tokio::runtime::Handle;

use crate::backoff::Backoff;
use crate::bootstrap::parse_bootstrap;
use crate::cluster::{
    ClusterView, ConnectionPool, HomeConnection, MetadataUpdate, MetadataWatcher, TopicMetadata,
    WatchedTopic,
};
use crate::connection::Connection;
use crate::counters::{Count, Counters};
use crate::options::{Builder, ClientOptions};
use crate::reply::Reply;
use crate::task::run_as_task;
use crate::topics::{LeaderCore, Partition, Topic};
use crate::{Error, Kind};

/// A client of one cluster, which may be a single broker. Clones share connections and metadata.
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientInner>,
}

/// The metadata and connections that all clones of a [`Client`] share.
struct ClientInner {
    cluster: Arc<ClusterView>,
    home: HomeConnection,
    pool: ConnectionPool,
    /// Keeps the metadata watches running for as long as the client lives.
    _watchers: MetadataWatcher,
}

/// The topics that a Metadata request covers.
#[derive(Clone, Copy)]
pub(crate) enum TopicQuery<'a> {
    All,
    Named(&'a str),
    /// One topic, which the broker creates if it is missing and auto-creation is enabled, as for
    /// Kafka's clients.
    NamedOrCreate(&'a str),
}

impl Builder {
    /// Connects to the first bootstrap address that responds. Must be called on a tokio runtime,
    /// which then runs the client's tasks.
    ///
    /// # Errors
    /// `Invalid` without a valid address, or if all are Kafka listeners. Otherwise the last
    /// address's error, once [`Builder::retry_for`] has passed.
    ///
    /// # Cancel safety
    /// Cancel safe: dropping the call closes its connections.
    pub async fn connect(self) -> Result<Client, Error> {
        Client::connect(self.options).await
    }
}

impl Client {
    /// Returns a [`Builder`] with the default settings.
    pub fn builder() -> Builder {
        Builder::new()
    }

    /// Connects to a first node, with retries, and starts the metadata watches.
    async fn connect(mut options: ClientOptions) -> Result<Self, Error> {
        options.bootstrap = parse_bootstrap(&options.bootstrap)?;
        // Clones of one builder would otherwise share their counters.
        options.totals = Arc::default();

        let mut backoff = Backoff::new(&options);
        let cluster = Arc::new(ClusterView::new(options));
        let home = HomeConnection::new(Arc::clone(&cluster));
        while let Err(error) = home.get_or_connect().await {
            backoff.wait_before_retry(error).await?;
        }

        let shared = Arc::new(ClientInner {
            _watchers: MetadataWatcher::start(&home),
            cluster,
            home,
            pool: ConnectionPool::default(),
        });
        Ok(Self { shared })
    }

    pub(crate) fn options(&self) -> &ClientOptions {
        &self.shared.cluster.options
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.shared.cluster.runtime
    }

    /// Returns the totals of this client and of its producers and consumers. It takes no lock and
    /// sends no request.
    pub fn counters(&self) -> Counters {
        self.options().totals.read()
    }

    pub(crate) fn add_to_counter(&self, counter: Count, amount: u64) {
        self.options().totals.add(counter, amount);
    }

    /// Returns `HOST:PORT` for each core of the node that serves this client's metadata requests,
    /// in core order. In a cluster, a partition may be on another node: see
    /// [`Client::leader_address`].
    pub fn addresses(&self) -> Vec<String> {
        self.shared.cluster.home_addresses()
    }

    /// Returns `HOST:PORT` of the node and core that lead a partition of [`Client::topic`].
    ///
    /// # Errors
    /// `Broker(LEADER_NOT_AVAILABLE)` if it has no leader, or the leader's native address is not
    /// known.
    pub fn leader_address(&self, partition: &Partition) -> Result<String, Error> {
        self.shared.cluster.address(partition.leader_core()?)
    }

    /// Fetches a topic's current id, partitions and leaders.
    ///
    /// # Errors
    /// `Broker(UNKNOWN_TOPIC_OR_PARTITION)` if the topic doesn't exist.
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn topic(&self, name: &str) -> Result<Topic, Error> {
        let metadata = self.with_retries(|| self.fetch_topic(TopicQuery::Named(name))).await?;
        Ok(metadata.topic)
    }

    /// Fetches the metadata of all topics, sorted by name.
    ///
    /// # Errors
    /// If the broker does not respond within [`Builder::retry_for`].
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn topics(&self) -> Result<Vec<Topic>, Error> {
        let topics = self.with_retries(|| self.fetch_metadata(TopicQuery::All)).await?;
        let mut topics: Vec<Topic> = topics.into_iter().map(|metadata| metadata.topic).collect();
        topics.cold_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Runs `attempt`, with back-off, until it succeeds, its error is not retriable, or `retry_for`
    /// has passed.
    pub(crate) async fn with_retries<T, F>(
        &self,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new(self.options());
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => backoff.wait_before_retry(error).await?,
            }
        }
    }

    /// Fetches a topic's metadata, with retries, and returns a handle that keeps its routes up to
    /// date.
    pub(crate) async fn watch_topic(&self, query: TopicQuery<'_>) -> Result<WatchedTopic, Error> {
        let metadata = self.with_retries(|| self.fetch_topic(query)).await?;
        Ok(self.shared.cluster.watch_topic(&metadata))
    }

    /// Requests the routes of a watched topic again, unless a node can be expected to push them.
    /// Makes one attempt.
    pub(crate) async fn refresh_routes(&self, name: &str) -> Result<(), Error> {
        if self.shared.cluster.should_refresh(name) {
            self.fetch_topic(TopicQuery::Named(name)).await?;
        }
        Ok(())
    }

    /// Fetches the metadata of one topic, and checks that it has no error and no gap in its
    /// partitions. Makes one attempt.
    pub(crate) async fn fetch_topic(&self, query: TopicQuery<'_>) -> Result<TopicMetadata, Error> {
        let metadata = self.fetch_metadata(query).await?.into_iter().next();
        let metadata = metadata
            .ok_or_else(|| Error::new(Kind::Protocol, "the Metadata response has no topic"))?;
        metadata.topic.validate()?;
        Ok(metadata)
    }

    /// Sends one Metadata request, merges the response into the cluster state, and returns its
    /// topics.
    async fn fetch_metadata(&self, query: TopicQuery<'_>) -> Result<Vec<TopicMetadata>, Error> {
        let home = self.home_connection().await?;

        let names = match query {
            TopicQuery::All => None,
            TopicQuery::Named(name) | TopicQuery::NamedOrCreate(name) => {
                Some(vec![name.to_owned()])
            }
        };
        let request = MetadataRequest {
            topics: names,
            create: matches!(query, TopicQuery::NamedOrCreate(_)),
            watch: false,
        };

        let encode_request = |correlation| encode(correlation, 0, &request, Vec::new());
        let update = MetadataUpdate::decode(
            &home.call(Api::Metadata, encode_request).await?,
            home.address(),
        )?;

        self.shared.cluster.apply_response(&update);
        Ok(update.topics)
    }

    /// Sends a request that any node can serve, and decodes the response. Retries as
    /// [`Client::with_retries`] does.
    pub(crate) async fn call_any_node<T>(
        &self,
        api: Api,
        request: &impl Outbound,
        decode: impl Fn(&Reply) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.with_retries(|| async {
            let home = self.home_connection().await?;
            let encode_request = |correlation| request.frame(correlation, 0, Vec::new());
            decode(&home.call(api, encode_request).await?)
        })
        .await
    }

    /// Returns the connection for requests that any node can serve, and reconnects if it has
    /// closed.
    pub(crate) async fn home_connection(&self) -> Result<Connection, Error> {
        self.shared.home.get_or_connect().await
    }

    /// Opens a new connection to `leader`, for the caller alone.
    pub(crate) async fn open_dedicated(&self, leader: LeaderCore) -> Result<Connection, Error> {
        self.shared.cluster.connect_to_core(leader).await
    }

    /// Returns the shared connection to `leader`, and opens it if necessary.
    pub(crate) async fn pooled_connection(&self, leader: LeaderCore) -> Result<Connection, Error> {
        let shared = Arc::clone(&self.shared);
        let open = async move { shared.pool.get(&shared.cluster, leader).await };
        run_as_task(self.runtime(), open).await
    }
}
