//! One fetch request to one leader.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{LeaderEpoch, NodeId, Offset, TopicId};
use corelog_wire::kafka::{Array, FetchPartition, FetchRequest, FetchTopic};

use crate::offsets::milliseconds;
use crate::pool::Pool;
use crate::{Client, ConsumerOptions, Error, Isolation, Reply, TopicPartition};

/// One partition of a fetch.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub partition: Arc<TopicPartition>,
    /// `TopicId::ZERO` if it is not known.
    pub topic_id: TopicId,
    pub from: Offset,
    /// A broker that knows another epoch refuses.
    pub epoch: LeaderEpoch,
}

/// The bounds of one fetch. The answer's first batch may exceed them.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// How long the broker may wait for `bytes_min`.
    pub wait: Duration,
    pub bytes_min: i32,
    pub bytes_max: i32,
    pub partition_bytes_max: i32,
    pub isolation: Isolation,
}

/// Asks `node` for what is wanted.
pub(crate) async fn fetch(
    client: &Client,
    pool: &Pool,
    options: &ConsumerOptions,
    node: NodeId,
    wanted: Vec<Wanted>,
) -> Result<Reply, Error> {
    let connection = client.connection(node, pool).await?;
    let limits = FetchLimits {
        wait: options.fetch_wait,
        bytes_min: options.fetch_bytes_min,
        bytes_max: options.fetch_bytes_max,
        partition_bytes_max: options.partition_bytes_max,
        isolation: options.isolation,
    };
    let (range, request) = fetch_request(&wanted, limits);
    connection.call(range, &request, limits.wait).await
}

/// The request and its versions. It names topics by their ids where all are known.
pub(crate) fn fetch_request(
    wanted: &[Wanted],
    limits: FetchLimits,
) -> (RangeInclusive<i16>, FetchRequest<'_>) {
    let by_id = wanted.iter().all(|wanted| wanted.topic_id != TopicId::ZERO);
    let range = if by_id { 4..=i16::MAX } else { 4..=12 };
    let request = FetchRequest {
        max_wait_ms: milliseconds(limits.wait),
        min_bytes: limits.bytes_min,
        max_bytes: limits.bytes_max,
        isolation_level: limits.isolation.number(),
        topics: fetch_topics(wanted, limits.partition_bytes_max),
        ..Default::default()
    };
    (range, request)
}

/// The partitions by topic; topics, and partitions within one, in the order given, for that is the
/// order in which a broker fills its answer.
fn fetch_topics(wanted: &[Wanted], partition_max_bytes: i32) -> Array<'_, FetchTopic<'_>> {
    let mut topics: Vec<(&Wanted, Vec<FetchPartition>)> = Vec::new();
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    for wanted in wanted {
        let place = *places.entry(&wanted.partition.topic).or_insert_with(|| {
            topics.push((wanted, Vec::new()));
            topics.len() - 1
        });
        topics[place].1.push(FetchPartition {
            partition: wanted.partition.partition.0,
            current_leader_epoch: wanted.epoch.0,
            fetch_offset: wanted.from.0,
            partition_max_bytes,
            ..Default::default()
        });
    }
    topics
        .into_iter()
        .map(|(wanted, partitions)| FetchTopic {
            topic: &wanted.partition.topic,
            topic_id: wanted.topic_id,
            partitions: partitions.into(),
        })
        .collect()
}
