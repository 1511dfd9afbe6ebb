//! One fetch request to one leader.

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
    /// Also reads the deleted records that corelog retains for a mirror's way back.
    pub is_way_back: bool,
}

impl FetchLimits {
    /// The limits of a fetch that doesn't wait for new records.
    pub(crate) fn immediate(isolation: Isolation, bytes_max: u32) -> Self {
        let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX);
        Self {
            wait: Duration::ZERO,
            bytes_min: 1,
            bytes_max,
            partition_bytes_max: bytes_max,
            isolation,
            is_way_back: false,
        }
    }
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
        is_way_back: false,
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
    let mut request = FetchRequest {
        max_wait_ms: milliseconds(limits.wait),
        min_bytes: limits.bytes_min,
        max_bytes: limits.bytes_max,
        isolation_level: limits.isolation.number(),
        topics: fetch_topics(wanted, limits.partition_bytes_max),
        ..Default::default()
    };
    if limits.is_way_back {
        request.replica_id = FetchRequest::WAY_BACK_REPLICA_ID;
        request.replica_state.replica_id = FetchRequest::WAY_BACK_REPLICA_ID;
    }
    (range, request)
}

/// The partitions in the order given, which is the order in which a broker fills its answer. So a
/// topic may appear more than once, as in the requests of Kafka's consumer.
fn fetch_topics(wanted: &[Wanted], partition_max_bytes: i32) -> Array<'_, FetchTopic<'_>> {
    let partition = |wanted: &Wanted| FetchPartition {
        partition: wanted.partition.partition.0,
        current_leader_epoch: wanted.epoch.0,
        fetch_offset: wanted.from.0,
        partition_max_bytes,
        ..Default::default()
    };
    wanted
        .chunk_by(|one, next| one.partition.topic == next.partition.topic)
        .map(|run| FetchTopic {
            topic: &run[0].partition.topic,
            topic_id: run[0].topic_id,
            partitions: run.iter().map(partition).collect(),
        })
        .collect()
}
