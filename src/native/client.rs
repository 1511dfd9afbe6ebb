//! The client: its requests about topics, and what its producers and consumers share.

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

/// A client of one cluster, which may be a single broker. Clones share connections and what is known.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    cluster: Arc<Cluster>,
    front: Front,
    pool: Pool,
    _watchers: Watchers,
}

/// Which topics to ask for.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// The answer still lists the nodes.
    Nothing,
    All,
    Named(&'a str),
    /// Created if it is missing and the broker does so for Kafka's clients, too.
    OrCreate(&'a str),
}

impl Builder {
    /// Connects to the first address that answers. Must be called on a tokio runtime, which then
    /// carries the client's tasks.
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
    /// Says how to connect; see [`Builder`].
    pub fn builder() -> Builder {
        Builder::new()
    }

    async fn connect(mut options: Options) -> Result<Self, Error> {
        // Clones of one builder make clients that count apart.
        options.totals = Arc::default();
        let mut backoff = Backoff::new(&options);
        let cluster = Arc::new(Cluster::new(options));
        let front = Front::new(Arc::clone(&cluster));
        while let Err(error) = front.get().await {
            backoff.again(error).await?;
        }
        let shared = Arc::new(Shared {
            _watchers: Watchers::start(&front),
            cluster,
            front,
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

    /// What this client and its producers and consumers have done so far. It takes no lock and asks no broker.
    pub fn counters(&self) -> Counters {
        self.options().totals.read()
    }

    pub(crate) fn count(&self, count: Count, n: u64) {
        self.options().totals.add(count, n);
    }

    /// The host and port of each core of the node that answers this client's requests for metadata, in the order of
    /// cores. In a cluster, a partition may be elsewhere: see [`Client::leader_address`].
    pub fn addresses(&self) -> Vec<String> {
        self.shared.cluster.home_addresses()
    }

    /// `HOST:PORT` of the node and core that lead a partition of [`Client::topic`].
    ///
    /// # Errors
    /// `Broker(LEADER_NOT_AVAILABLE)` if it has no leader, or the leader's native address is not known.
    pub fn leader_address(&self, partition: &Partition) -> Result<String, Error> {
        self.shared.cluster.address(partition.led_by()?)
    }

    /// A topic as the broker describes it now.
    ///
    /// # Errors
    /// `Broker(UNKNOWN_TOPIC_OR_PARTITION)` if there is none.
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn topic(&self, name: &str) -> Result<Topic, Error> {
        let told = self.retrying(|| self.find(Wanted::Named(name))).await?;
        Ok(told.topic)
    }

    /// All topics, in the order of their names.
    ///
    /// # Errors
    /// If the broker does not answer within [`Builder::retry_for`].
    ///
    /// # Cancel safety
    /// Cancel safe: the call only reads.
    pub async fn topics(&self) -> Result<Vec<Topic>, Error> {
        let all = self.retrying(|| self.ask_topics(Wanted::All)).await?;
        let mut all: Vec<Topic> = all.into_iter().map(|told| told.topic).collect();
        all.cold_sort_by(|a, b| a.name.cmp(&b.name));
        Ok(all)
    }

    /// Calls until it succeeds, the error will not pass, or time is up.
    pub(crate) async fn retrying<T, F>(&self, mut work: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut backoff = Backoff::new(self.options());
        loop {
            match work().await {
                Ok(done) => return Ok(done),
                Err(error) => backoff.again(error).await?,
            }
        }
    }

    /// A topic whose routes stay up to date.
    pub(crate) async fn follow(&self, wanted: Wanted<'_>) -> Result<Followed, Error> {
        let told = self.retrying(|| self.find(wanted)).await?;
        Ok(self.shared.cluster.follow(&told))
    }

    /// The routes of a followed topic may be outdated. Asks for them, unless a push can be counted on. One try.
    pub(crate) async fn refresh(&self, name: &str) -> Result<(), Error> {
        if self.shared.cluster.must_ask(name) {
            self.find(Wanted::Named(name)).await?;
        }
        Ok(())
    }

    /// One topic, all of whose partitions can be addressed. One try.
    pub(crate) async fn find(&self, wanted: Wanted<'_>) -> Result<Told, Error> {
        let told = self.ask_topics(wanted).await?.into_iter().next();
        let told =
            told.ok_or_else(|| Error::new(Kind::Protocol, "the broker describes no topic"))?;
        told.topic.check()?;
        Ok(told)
    }

    async fn ask_topics(&self, wanted: Wanted<'_>) -> Result<Vec<Told>, Error> {
        let front = self.front().await?;
        let named = match wanted {
            Wanted::Nothing => Some(Vec::new()),
            Wanted::All => None,
            Wanted::Named(name) | Wanted::OrCreate(name) => Some(vec![name.to_owned()]),
        };
        let request = MetadataRequest {
            topics: named,
            create: matches!(wanted, Wanted::OrCreate(_)),
        };
        let version = front.hello().version(Api::Metadata)?;
        let asked = |correlation| match version {
            1 => encode(correlation, 0, &request, Vec::new()),
            _ => encode(
                correlation,
                0,
                &v2::MetadataRequest::from(request),
                Vec::new(),
            ),
        };
        let answer = Answer::of(&front.call(Api::Metadata, asked).await?, front.address())?;
        self.shared.cluster.hear_answer(&answer);
        Ok(answer.topics)
    }

    /// Asks what any core answers, until it succeeds, the error will not pass, or time is up.
    pub(crate) async fn call_front<T>(
        &self,
        api: Api,
        request: &impl Outbound,
        read: impl Fn(&Reply) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.retrying(|| async {
            let front = self.front().await?;
            let asked = |correlation| request.frame(correlation, 0, Vec::new());
            read(&front.call(api, asked).await?)
        })
        .await
    }

    /// The connection for all that any core answers.
    pub(crate) async fn front(&self) -> Result<Connection, Error> {
        self.shared.front.get().await
    }

    /// As [`Client::front`], but to another node if that one lacks the API, as it may during an upgrade.
    pub(crate) async fn front_with(&self, api: Api) -> Result<Connection, Error> {
        let front = self.front().await?;
        let Err(lack) = front.hello().version(api) else {
            return Ok(front);
        };
        // A new client may not have been told of the other nodes yet.
        self.ask_topics(Wanted::Nothing).await?;
        let other = self.shared.pool.any_with(&self.shared.cluster, api).await;
        other.ok_or(lack)
    }

    /// A connection of the caller's own.
    pub(crate) async fn open(&self, leader: Leader) -> Result<Connection, Error> {
        self.shared.cluster.open(leader).await
    }

    /// A connection that calls share.
    pub(crate) async fn connection(&self, leader: Leader) -> Result<Connection, Error> {
        self.shared.pool.get(&self.shared.cluster, leader).await
    }
}
