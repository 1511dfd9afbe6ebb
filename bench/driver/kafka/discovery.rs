//! Looks up the topic, its leaders and its durability settings, through Kafka's protocol.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{NodeId, PartitionIndex};
use corelog_client::{
    Client, ClientOptions, ConfigResource, Isolation, NewTopic, OffsetSpec, TopicFilter,
    TopicMetadata, TopicPartition,
};
use corelog_wire::kafka::{ApiKey, ErrorCode};

use super::CLIENT_ID;
use crate::driver::assignment::PartitionSpan;
use crate::driver::layout::{DiscoveredTopic, join_offsets, offline_error, wait_for_balancing};
use crate::protocol;
use crate::settings::BenchTarget;
use crate::{Error, ErrorKind};

/// The last version of Produce that identifies topics by name.
const PRODUCE_VERSION_MAX: i16 = 12;
/// The last version of Fetch that identifies topics by name.
const FETCH_VERSION_MAX: i16 = 12;
/// The first version of Produce that carries record batches (message format 2).
const PRODUCE_VERSION_MIN: i16 = 3;
/// The first version of Fetch that carries record batches (message format 2).
const FETCH_VERSION_MIN: i16 = 4;

/// A broker, the partitions of the topic that it leads, and the API versions to use with it.
#[derive(Clone, Debug)]
pub(crate) struct LeaderBroker {
    pub address: String,
    pub partitions: Vec<PartitionSpan>,
    pub produce_version: i16,
    pub fetch_version: i16,
}

/// Looks up the topic's leaders, offsets and durability settings, and creates the topic if it is
/// missing.
///
/// # Errors
/// If the cluster is unreachable or rejects a request. `Usage` if the topic has too few partitions
/// or a different replication factor.
pub(crate) async fn discover_topic(
    target: &BenchTarget,
) -> Result<DiscoveredTopic<LeaderBroker>, Error> {
    let options = ClientOptions { client_id: CLIENT_ID.to_owned(), ..ClientOptions::default() };
    let client =
        Client::connect_secure(&target.bootstrap, options, target.security.clone()).await?;
    let topic = find_or_create_topic(&client, target).await?;

    let mut by_leader: BTreeMap<NodeId, BTreeSet<PartitionIndex>> = BTreeMap::new();
    for index in (0..target.partitions).map(PartitionIndex) {
        let leader = topic.partitions.get(&index).and_then(|partition| partition.leader);
        let leader = leader.ok_or_else(|| offline_error(&target.topic, index))?;
        by_leader.entry(leader).or_default().insert(index);
    }

    let spans = fetch_spans(&client, target).await?;
    let durability = fetch_durability(&client, target, &topic).await;
    let mut leaders = Vec::new();
    for (node, indexes) in by_leader {
        let led_spans = spans.iter().filter(|span| indexes.contains(&span.index)).copied();
        leaders.push(describe_leader(&client, node, led_spans.collect()).await?);
    }

    Ok(DiscoveredTopic { leaders, durability })
}

/// Returns the topic's metadata, after creating the topic if it is missing. Fails if the topic
/// doesn't match `target`.
async fn find_or_create_topic(
    client: &Client,
    target: &BenchTarget,
) -> Result<TopicMetadata, Error> {
    let name = target.topic.as_str();
    let metadata = client.metadata(TopicFilter::Named(&[name])).await?;
    let missing = metadata
        .topics
        .get(name)
        .is_none_or(|topic| topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    if missing {
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(target.partitions),
            replicas: target.replicas,
            configs: Vec::new(),
        };
        for (_, outcome) in client.create_topics(&[topic], false).await? {
            // The queried broker may not have known yet of a topic that was just created.
            if let Err(error) = outcome
                && error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS)
            {
                return Err(error.into());
            }
        }
        wait_for_new_topic(client, name).await?;
    }

    let mut topics = client.topics(TopicFilter::Named(&[name])).await?;
    let topic = topics.remove(name).ok_or_else(|| {
        Error::new(ErrorKind::Protocol, format!("the cluster's metadata has no topic '{name}'"))
    })?;

    target.check_topic(topic.partitions.len(), replication_factor(&topic))?;
    Ok(topic)
}

/// Waits until the leaders of a topic that was just created stay where they are.
pub(super) async fn wait_for_new_topic(client: &Client, name: &str) -> Result<(), Error> {
    let topics = client.topics(TopicFilter::Named(&[name])).await?;
    wait_for_balancing(topics.get(name).and_then(replication_factor)).await;
    Ok(())
}

/// Returns the lowest replica count among the partitions. A partition has extra replicas while it
/// is reassigned.
fn replication_factor(topic: &TopicMetadata) -> Option<i16> {
    let fewest = topic.partitions.values().map(|p| p.replicas.len()).min()?;
    i16::try_from(fewest).ok()
}

/// Requests the earliest and the latest offset of each partition that the run uses.
pub(super) async fn fetch_spans(
    client: &Client,
    target: &BenchTarget,
) -> Result<Vec<PartitionSpan>, Error> {
    let list_offsets = async |position: OffsetSpec| {
        let partitions = (0..target.partitions).map(|index| {
            let partition = TopicPartition::new(&target.topic, PartitionIndex(index));
            (partition, position)
        });
        let responses = client.list_offsets(partitions.collect(), Isolation::Uncommitted);

        let mut offsets = BTreeMap::new();
        for (partition, offset) in responses.await {
            let offset = offset?.offset.unwrap_or_default();
            offsets.insert(partition.partition, offset);
        }
        Ok::<_, Error>(offsets)
    };

    let earliest = list_offsets(OffsetSpec::Earliest).await?;
    let latest = list_offsets(OffsetSpec::Latest).await?;
    Ok(join_offsets(&earliest, &latest))
}

/// Connects to the broker `node` to negotiate the versions of Produce and Fetch.
async fn describe_leader(
    client: &Client,
    node: NodeId,
    partitions: Vec<PartitionSpan>,
) -> Result<LeaderBroker, Error> {
    let metadata = client.cached_metadata();
    let Some(broker) = metadata.brokers.get(&node) else {
        let message = format!("broker {node} leads partitions but is missing from the metadata");
        return Err(Error::new(ErrorKind::Refused, message));
    };

    let address = broker.address();
    let connection = client.open_connection(&address).await?;
    let versions = connection.versions();

    Ok(LeaderBroker {
        address,
        partitions,
        produce_version: versions
            .pick(ApiKey::Produce, PRODUCE_VERSION_MIN..=PRODUCE_VERSION_MAX)?,
        fetch_version: versions.pick(ApiKey::Fetch, FETCH_VERSION_MIN..=FETCH_VERSION_MAX)?,
    })
}

/// Returns the replication factor, and the durability settings of the topic and of one broker.
/// Omits settings that the cluster doesn't report.
async fn fetch_durability(
    client: &Client,
    target: &BenchTarget,
    topic: &TopicMetadata,
) -> Vec<(String, String)> {
    let mut settings = Vec::new();
    if let Some(replicas) = replication_factor(topic) {
        settings.push(("replicas".to_owned(), replicas.to_string()));
    }

    let mut resources = vec![("topic", ConfigResource::Topic(target.topic.clone()))];
    let metadata = client.cached_metadata();
    if let Some(node) = metadata.brokers.keys().next() {
        resources.push(("broker", ConfigResource::Broker(*node)));
    }

    for (scope, resource) in resources {
        let entries = client.describe_configs(&resource).await.unwrap_or_default();
        let configs = entries.into_iter();
        settings.extend(
            configs.filter_map(|entry| protocol::durability_entry(scope, &entry.name, entry.value)),
        );
    }

    settings
}
