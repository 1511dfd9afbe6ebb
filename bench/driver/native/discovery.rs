//! Looks up the topic, the nodes and cores that lead its partitions, and its durability settings,
//! through the native protocol.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{PartitionIndex, TopicId};
use corelog_native::{Client, ErrorCode, NewTopic, Position, Topic};

use super::connection::connect_client;
use crate::driver::assignment::PartitionSpan;
use crate::driver::layout::{DiscoveredTopic, join_offsets, offline_error, wait_for_balancing};
use crate::protocol;
use crate::settings::BenchTarget;
use crate::{Error, clock};

/// How long the benchmark waits before a run for every partition to have a leader.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(30);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One core of one node, with the partitions of the topic that it leads.
#[derive(Clone, Debug)]
pub(crate) struct LeaderCore {
    pub address: String,
    pub topic: TopicId,
    pub partitions: Vec<PartitionSpan>,
}

/// Looks up the topic's leaders, offsets and durability settings, and creates the topic if it is
/// missing.
///
/// # Errors
/// If the broker is unreachable or rejects a request. `Usage` if the topic has too few partitions
/// or a different replication factor.
pub(crate) async fn discover_topic(
    target: &BenchTarget,
) -> Result<DiscoveredTopic<LeaderCore>, Error> {
    let client = connect_client(target, None).await?;
    find_or_create_topic(&client, target).await?;
    let spans = fetch_spans(&client, target).await?;

    // The leaders of a new topic may already respond before the queried node has learnt of them.
    let deadline = clock::now() + LEADER_WAIT_MAX;
    let leaders = loop {
        match group_by_leader(&client, &client.topic(&target.topic).await?, &spans) {
            Ok(leaders) => break leaders,
            Err(error) if clock::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(LEADER_POLL_INTERVAL).await,
        }
    };

    Ok(DiscoveredTopic { leaders, durability: fetch_durability(&client, &target.topic).await })
}

/// Groups the partitions by the address of their leader. Fails if a partition has no leader.
fn group_by_leader(
    client: &Client,
    topic: &Topic,
    spans: &[PartitionSpan],
) -> Result<Vec<LeaderCore>, Error> {
    let partitions: BTreeMap<_, _> = topic.partitions.iter().map(|p| (p.index, p)).collect();
    let mut by_address: BTreeMap<String, Vec<PartitionSpan>> = BTreeMap::new();
    for span in spans {
        let partition = partitions.get(&span.index);
        let Some(partition) = partition.filter(|partition| partition.leader.is_some()) else {
            return Err(offline_error(&topic.name, span.index));
        };

        let address = client.leader_address(partition)?;
        by_address.entry(address).or_default().push(*span);
    }

    let leaders = by_address.into_iter().map(|(address, partitions)| LeaderCore {
        address,
        topic: topic.id,
        partitions,
    });
    Ok(leaders.collect())
}

/// Creates the topic unless it exists, and checks that it matches `target`.
async fn find_or_create_topic(client: &Client, target: &BenchTarget) -> Result<(), Error> {
    let name = target.topic.as_str();
    let mut new_topic = NewTopic::new().partitions(target.partitions);
    if let Some(replicas) = target.replicas {
        new_topic = new_topic.replicas(replicas);
    }

    let exists = ErrorCode::TOPIC_ALREADY_EXISTS.0;
    let is_new = match client.create_topic(name, new_topic).await {
        Err(error) if error.code() != Some(exists) => return Err(error.into()),
        created => created.is_ok(),
    };

    let topic = client.topic(name).await?;
    let replicas = client.describe_topic(name).await.ok().map(|description| description.replicas);
    if is_new {
        wait_for_balancing(replicas).await;
    }
    target.check_topic(topic.partitions.len(), replicas)
}

/// Requests the earliest and the latest offset of each partition that the run uses.
pub(super) async fn fetch_spans(
    client: &Client,
    target: &BenchTarget,
) -> Result<Vec<PartitionSpan>, Error> {
    let list_offsets = async |position: Position| {
        let positions = (0..target.partitions).map(|index| (PartitionIndex(index), position));
        client.offsets(&target.topic, &positions.collect()).await
    };

    let earliest = list_offsets(Position::Earliest).await?;
    let latest = list_offsets(Position::Latest).await?;
    Ok(join_offsets(&earliest, &latest))
}

/// Returns the topic's replication factor and durability settings, or nothing if the broker doesn't
/// report them.
async fn fetch_durability(client: &Client, topic: &str) -> Vec<(String, String)> {
    let Ok(description) = client.describe_topic(topic).await else {
        return Vec::new();
    };

    let mut settings = vec![("replicas".to_owned(), description.replicas.to_string())];
    let configs = description.configs.into_iter();
    settings.extend(
        configs
            .filter_map(|config| protocol::durability_entry("topic", &config.name, config.value)),
    );
    settings
}
