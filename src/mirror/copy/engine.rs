//! What the partitions of one direction share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorStanding, Offset};
use corelog_client::{
    Client, Error, Isolation, MirrorAppend, MirrorEnds, OffsetAt, TopicPartition,
};
use corelog_wire::kafka::ErrorCode;
use tokio::time::{Instant, sleep};

use super::appender;
use super::fetcher::{self, Budget, Fetched, Want};
use super::link::{Halt, Link, Links, Pending, look_up};

/// A cluster, and its name for people. The name stays on the way back.
#[derive(Clone)]
pub(crate) struct Side {
    pub(crate) client: Client,
    pub(crate) name: &'static str,
}

pub(crate) struct Engine {
    pub(super) from: Brokers,
    pub(super) to: Brokers,
    pub(super) follow_deletes: bool,
    started: Instant,
}

/// The links to one cluster. Each method takes the address of the partition's leader, so that a broker that hangs holds up
/// only its own partitions.
pub(super) struct Brokers {
    pub(super) side: Side,
    holder: u64,
    budget: Arc<Budget>,
    fetchers: Links<Want, Option<Fetched>>,
    appenders: Links<MirrorAppend, MirrorEnds>,
    standings: Links<TopicPartition, MirrorStanding>,
    starts: Links<TopicPartition, Offset>,
    ends: Links<TopicPartition, Offset>,
}

impl Side {
    pub(super) fn halt(&self, error: &Error) -> Halt {
        match error.code() {
            Some(ErrorCode::FENCED_INSTANCE_ID) => Halt::Standby,
            _ => Halt::Retry(self.explain(error)),
        }
    }

    pub(super) fn explain(&self, error: &Error) -> String {
        let remedy = match (error.code(), self.name) {
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), "source") => {
                ". The mirror's user needs Read and DescribeConfigs on the topic, and for the way back Write"
            }
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), _) => {
                ". The mirror's user needs Create, Alter, AlterConfigs, Read and Write on the topic"
            }
            (Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED), _) => {
                ". The mirror's user needs ClusterAction on the cluster"
            }
            _ => "",
        };
        format!("at the {}: {error}{remedy}", self.name)
    }

    async fn standings(
        self,
        partitions: Vec<TopicPartition>,
    ) -> BTreeMap<TopicPartition, Result<MirrorStanding, Halt>> {
        let found = self.client.mirror_standings(&partitions).await.into_iter();
        found
            .map(|(at, found)| (at, found.map_err(|error| self.halt(&error))))
            .collect()
    }

    async fn offsets(
        self,
        partitions: Vec<TopicPartition>,
        which: OffsetAt,
    ) -> BTreeMap<TopicPartition, Result<Offset, Halt>> {
        let items = partitions.into_iter().map(|at| (at, which)).collect();
        let mut offsets = BTreeMap::new();
        for (at, found) in self
            .client
            .list_offsets(items, Isolation::Uncommitted)
            .await
        {
            let unknown = || Halt::Retry(format!("the {} names no offset", self.name));
            let found = found.map_err(|error| self.halt(&error));
            offsets.insert(at, found.and_then(|found| found.offset.ok_or_else(unknown)));
        }
        offsets
    }
}

impl Engine {
    pub(crate) fn new(
        [from, to]: [Side; 2],
        holder: u64,
        rate: Option<u64>,
        follow_deletes: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            from: Brokers::new(from, holder, rate),
            to: Brokers::new(to, holder, None),
            follow_deletes,
            started: Instant::now(),
        })
    }

    /// Waits for at most `period`. All partitions wake together, so their questions share requests.
    pub(super) async fn tick(&self, period: Duration) {
        let passed = self.started.elapsed().as_secs_f64() % period.as_secs_f64();
        sleep(period.saturating_sub(Duration::from_secs_f64(passed))).await;
    }
}

impl Brokers {
    fn new(side: Side, holder: u64, rate: Option<u64>) -> Self {
        Self {
            holder,
            budget: Arc::new(Budget::new(rate)),
            fetchers: Links::new(side.name),
            appenders: Links::new(side.name),
            standings: Links::new(side.name),
            starts: Links::new(side.name),
            ends: Links::new(side.name),
            side,
        }
    }

    /// Its answer is None if the offset is out of range.
    pub(super) fn fetcher(&self, address: &str) -> Link<Want, Option<Fetched>> {
        self.fetchers.get(address, |queue| {
            fetcher::serve(
                self.side.clone(),
                address.to_owned(),
                Arc::clone(&self.budget),
                queue,
            )
        })
    }

    pub(super) fn appender(&self, address: &str) -> Link<MirrorAppend, MirrorEnds> {
        self.appenders.get(address, |queue| {
            appender::serve(self.side.clone(), address.to_owned(), self.holder, queue)
        })
    }

    pub(super) fn standing(&self, address: &str, at: &TopicPartition) -> Pending<MirrorStanding> {
        let side = self.side.clone();
        let serve = |queue| look_up(queue, move |all| side.clone().standings(all));
        self.standings.get(address, serve).ask(at.clone())
    }

    pub(super) fn log_start(&self, address: &str, at: &TopicPartition) -> Pending<Offset> {
        let side = self.side.clone();
        let serve = |queue| {
            look_up(queue, move |all| {
                side.clone().offsets(all, OffsetAt::Earliest)
            })
        };
        self.starts.get(address, serve).ask(at.clone())
    }

    /// A new leader answers only once its high watermark is up to date (KIP-207).
    pub(super) fn high_watermark(&self, address: &str, at: &TopicPartition) -> Pending<Offset> {
        let side = self.side.clone();
        let serve = |queue| {
            look_up(queue, move |all| {
                side.clone().offsets(all, OffsetAt::Latest)
            })
        };
        self.ends.get(address, serve).ask(at.clone())
    }
}
