//! What the partitions of one direction share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorStanding, Offset};
use corelog_client::{
    Client, Error, Isolation, MirrorAppend, MirrorEnds, OffsetAt, TopicFilter, TopicPartition,
};
use corelog_wire::kafka::ErrorCode;
use tokio::time::{Instant, sleep};

use super::appender::{self, RequestLimits};
use super::fetcher::{self, Budget, FetchLane, Fetched, Want};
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
    pub(super) started: Instant,
}

/// The links to one cluster. Each method takes the address of the partition's leader, so that a broker that hangs holds up
/// only its own partitions.
pub(super) struct Brokers {
    pub(super) side: Side,
    holder: u64,
    budget: Arc<Budget>,
    fetchers: Links<Want, Option<Fetched>>,
    slow_fetchers: Links<Want, Option<Fetched>>,
    request_limits: Arc<RequestLimits>,
    absences: Links<TopicPartition, ()>,
    appenders: Links<MirrorAppend, MirrorEnds>,
    standings: Links<TopicPartition, MirrorStanding>,
    starts: Links<TopicPartition, Offset>,
    ends: Links<TopicPartition, Offset>,
}

impl Side {
    pub(super) fn halt(&self, error: &Error) -> Halt {
        match error.code() {
            Some(ErrorCode::FENCED_INSTANCE_ID) => Halt::Standby,
            Some(
                ErrorCode::TOPIC_AUTHORIZATION_FAILED | ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ) => Halt::Forbidden(self.explain(error)),
            _ => Halt::Retry(self.explain(error)),
        }
    }

    pub(super) fn explain(&self, error: &Error) -> String {
        let remedy = match (error.code(), self.name) {
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), "source") => {
                ". The mirror's user needs Read and DescribeConfigs on the topic, and for the way back Write and AlterConfigs"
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

    async fn absences(
        self,
        partitions: Vec<TopicPartition>,
    ) -> BTreeMap<TopicPartition, Result<(), Halt>> {
        let names = BTreeSet::from_iter(partitions.iter().map(|at| at.topic.as_str()));
        let names = Vec::from_iter(names);
        let answer = self
            .client
            .metadata_in_turn(TopicFilter::Named(&names))
            .await;
        let side = self.name;
        let check = |at: &TopicPartition| {
            let metadata = answer.as_ref().map_err(|error| self.halt(error))?;
            let topic = metadata.topics.get(&at.topic);
            match topic.map(|topic| (topic.error, topic.partitions.contains_key(&at.partition))) {
                Some((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::NONE, false)) => Ok(()),
                Some((ErrorCode::TOPIC_AUTHORIZATION_FAILED, _)) => Err(Halt::Forbidden(format!(
                    "the mirror's user lacks Read on the topic at the {side}"
                ))),
                _ => Err(Halt::Retry(format!("the {side} doesn't list the topic"))),
            }
        };
        partitions
            .iter()
            .map(|at| (at.clone(), check(at)))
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
            slow_fetchers: Links::new(side.name),
            request_limits: Arc::default(),
            absences: Links::new(side.name),
            appenders: Links::new(side.name),
            standings: Links::new(side.name),
            starts: Links::new(side.name),
            ends: Links::new(side.name),
            side,
        }
    }

    /// Its answer is None if the offset is out of range.
    pub(super) fn fetcher(&self, address: &str, lane: FetchLane) -> Link<Want, Option<Fetched>> {
        let links = match lane {
            FetchLane::Quick => &self.fetchers,
            FetchLane::Slow => &self.slow_fetchers,
        };
        links.get(address, |queue| {
            fetcher::serve(
                self.side.clone(),
                address.to_owned(),
                Arc::clone(&self.budget),
                lane,
                queue,
            )
        })
    }

    pub(super) fn appender(&self, address: &str) -> Link<MirrorAppend, MirrorEnds> {
        self.appenders.get(address, |queue| {
            appender::serve(
                self.side.clone(),
                address.to_owned(),
                self.holder,
                Arc::clone(&self.request_limits),
                queue,
            )
        })
    }

    /// The broker's `socket.request.max.bytes`, if an append may have exceeded it.
    pub(super) fn request_bytes_max(&self, address: &str) -> Option<usize> {
        self.request_limits.get(address)
    }

    /// Succeeds if the cluster, asked by name, answers that the partition doesn't exist. A listing
    /// doesn't prove that, because it also omits what is forbidden.
    pub(super) fn confirm_absence(&self, at: &TopicPartition) -> Pending<()> {
        let side = self.side.clone();
        let serve = |queue| look_up(queue, move |all| side.clone().absences(all));
        // Any broker answers, so all partitions share one link.
        self.absences.get("", serve).ask(at.clone())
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
