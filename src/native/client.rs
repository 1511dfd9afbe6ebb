//! The client: its metadata requests, and the state that its producers and consumers share.

use std::sync::Arc;

use corelog_base::ColdSort;
use corelog_wire::native::v1::MetadataRequest;
use corelog_wire::native::{Api, Outbound, encode, v2};
use tokio::runtime::Handle;

use crate::backoff::Backoff;
use crate::cluster::{Answer, Cluster, Followed, Front, Pool, Told, Watchers};
use crate::connection::Connection;
use crate::counters::{Count, Counters};
use crate::options::{Builder, Options};
use crate::reply::Reply;
use crate::topics::{Leader, Partition, Topic};
use crate::{Error, Kind};

/// A client of one cluster, which may be a single broker. Clones share connections and metadata.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

/// The metadata and connections that all clones of a [`Client`] share.
struct Shared/*>ClientInner*/ {
    cluster: Arc<Cluster>,
    front/*>home*/: Front,
    pool: Pool,
    /// Keeps the metadata watches running for as long as the client lives.
    _watchers: Watchers,
}

/// The topics that a Metadata request covers.
#[derive(Clone, Copy)]
pub(crate) enum Wanted/*>TopicQuery*/<'a> {
    /// No topic. The response still lists the nodes.
    Nothing/*>NodesOnly*/,
    All,
    Named(&'a str),
    /// One topic, which the broker creates if it is missing and auto-creation is enabled, as for
    /// Kafka's clients.
    OrCreate/*>NamedOrCreate*/(&'a str),
}

impl Builder {
    /// Connects to the first bootstrap address that responds. Must be called on a tokio runtime,
    /// which then runs the client's tasks.
    ///
    /// # Errors
    /// `Invalid` without an address; else the last address's error once [`Builder::retry_for`] has
    /// passed.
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
    async fn connect(mut options: Options) -> Result<Self, Error> {
        // Clones of one builder would otherwise share their counters.
        options.totals = Arc::default();
        let mut backoff = Backoff::new(&options);
        let cluster = Arc::new(Cluster::new(options));
        let home = Front::new(Arc::clone(&cluster));
        while let Err(error) = home.get().await {
            backoff.again(error).await?;
        }
        let shared = Arc::new(Shared {
            _watchers: Watchers::start(&home),
            cluster,
            front: home,
            pool: Pool::default(),
        });
        Ok(Self { shared })
    }

    pub(crate) fn options(&self) -> &Options {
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

    pub(crate) fn count/*>add_to_counter*/(&self, counter: Count, amount: u64) {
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
    /// `Broker(LEADER_NOT_AVAILABLE)` if it has no leader, or the leader's native address is not known.
    pub fn leader_address(&self, partition: &Partition) -> Result<String, Error> {
        self.shared.cluster.address(partition.led_by()?)
    }

    /// Fetches a topic's current id, partitions and leaders.
    ///
    /// # Errors
    /// `Broker(UNKNOWN_TOPIC_OR_PARTITION)` if the topic doesn't exist.
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn topic(&self, name: &str) -> Result<Topic, Error> {
        let metadata = self.retrying(|| self.find(Wanted::Named(name))).await?;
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
        let topics = self.retrying(|| self.ask_topics(Wanted::All)).await?;
        let mut topics: Vec<Topic> = topics.into_iter().map(|metadata| metadata.topic).collect();
        topics.cold_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(topics)
    }

    /// Runs `attempt`, with back-off, until it succeeds, its error is not retriable, or `retry_for`
    /// has passed.
    pub(crate) async fn retrying/*>with_retries*/<T, F>(&self, mut attempt: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new(self.options());
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => backoff.again(error).await?,
            }
        }
    }

    /// Fetches a topic's metadata, with retries, and returns a handle that keeps its routes up to
    /// date.
    pub(crate) async fn follow/*>watch_topic*/(&self, query: Wanted<'_>) -> Result<Followed, Error> {
        let metadata = self.retrying(|| self.find(query)).await?;
        Ok(self.shared.cluster.follow(&metadata))
    }

    /// Requests the routes of a watched topic again, unless a node can be expected to push them.
    /// Makes one attempt.
    pub(crate) async fn refresh/*>refresh_routes*/(&self, name: &str) -> Result<(), Error> {
        if self.shared.cluster.must_ask(name) {
            self.find(Wanted::Named(name)).await?;
        }
        Ok(())
    }

    /// Fetches the metadata of one topic, and checks that it has no error and no gap in its
    /// partitions. Makes one attempt.
    pub(crate) async fn find/*>fetch_topic*/(&self, query: Wanted<'_>) -> Result<Told, Error> {
        let metadata = self.ask_topics(query).await?.into_iter().next();
        let metadata =
            metadata.ok_or_else(|| Error::new(Kind::Protocol, "the Metadata response has no topic"))?;
        metadata.topic.check()?;
        Ok(metadata)
    }

    /// Sends one Metadata request, merges the response into the cluster state, and returns its
    /// topics.
    async fn ask_topics/*>fetch_metadata*/(&self, query: Wanted<'_>) -> Result<Vec<Told>, Error> {
        let home = self.front().await?;
        let names = match query {
            Wanted::Nothing => Some(Vec::new()),
            Wanted::All => None,
            Wanted::Named(name) | Wanted::OrCreate(name) => Some(vec![name.to_owned()]),
        };
        let request = MetadataRequest {
            topics: names,
            create: matches!(query, Wanted::OrCreate(_)),
        };
        let version = home.hello().version(Api::Metadata)?;
        let encode_request = |correlation| match version {
            1 => encode(correlation, 0, &request, Vec::new()),
            _ => encode(
                correlation,
                0,
                &v2::MetadataRequest::from(request),
                Vec::new(),
            ),
        };
        let update = Answer::of(&home.call(Api::Metadata, encode_request).await?, home.address())?;
        self.shared.cluster.hear_answer(&update);
        Ok(update.topics)
    }

    /// Sends a request that any node can serve, and decodes the response. Retries as
    /// [`Client::retrying`] does.
    pub(crate) async fn call_front/*>call_any_node*/<T>(
        &self,
        api: Api,
        request: &impl Outbound,
        decode: impl Fn(&Reply) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.retrying(|| async {
            let home = self.front().await?;
            let encode_request = |correlation| request.frame(correlation, 0, Vec::new());
            decode(&home.call(api, encode_request).await?)
        })
        .await
    }

    /// Returns the connection for requests that any node can serve, and reconnects if it has
    /// closed.
    pub(crate) async fn front/*>home_connection*/(&self) -> Result<Connection, Error> {
        self.shared.front.get().await
    }

    /// Returns the connection of [`Client::front`], or one to another node if the home node lacks
    /// `api`, as it may during an upgrade.
    pub(crate) async fn front_with/*>connection_supporting*/(&self, api: Api) -> Result<Connection, Error> {
        let home = self.front().await?;
        let Err(unsupported) = home.hello().version(api) else {
            return Ok(home);
        };
        // A new client may not have the list of nodes yet.
        self.ask_topics(Wanted::Nothing).await?;
        let other = self.shared.pool.any_with(&self.shared.cluster, api).await;
        other.ok_or(unsupported)
    }

    /// Opens a new connection to `leader`, for the caller alone.
    pub(crate) async fn open/*>open_dedicated*/(&self, leader: Leader) -> Result<Connection, Error> {
        self.shared.cluster.open(leader).await
    }

    /// Returns the shared connection to `leader`, and opens it if necessary.
    pub(crate) async fn connection/*>pooled_connection*/(&self, leader: Leader) -> Result<Connection, Error> {
        self.shared.pool.get(&self.shared.cluster, leader).await
    }
}
