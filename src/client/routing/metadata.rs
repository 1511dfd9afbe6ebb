//! The cluster's brokers, topics and partitions, as Metadata responses report them.

use std::collections::BTreeMap;

use corelog_base::{LeaderEpoch, NodeId, PartitionIndex, TopicId};
use corelog_wire::kafka::{ErrorCode, MetadataResponse, MetadataResponseTopic};

/// The topics to include in a metadata request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TopicFilter<'a> {
    /// No topics, only the brokers.
    None,
    All,
    /// The topics with these names.
    Named(&'a [&'a str]),
    /// The topics with these names. The broker creates missing ones if it allows auto-creation.
    NamedOrCreate(&'a [&'a str]),
}

/// A cluster's brokers and topics: the owned form of a Metadata response.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Metadata {
    pub cluster_id: Option<String>,
    /// The broker for administrative requests. With KRaft this is any broker, which forwards them.
    pub controller: Option<NodeId>,
    pub brokers: BTreeMap<NodeId, Broker>,
    pub topics: BTreeMap<String, TopicMetadata>,
}

/// A broker's id, advertised address and rack.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    pub node: NodeId,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl Broker {
    /// Returns `HOST:PORT`, with brackets around an IPv6 address.
    pub fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

/// A topic's id and partitions, or the error that the broker reported for it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct TopicMetadata {
    /// The topic's id, or `TopicId::ZERO` from brokers before Kafka 2.8.
    pub id: TopicId,
    pub error: ErrorCode,
    /// Whether it is an internal topic, such as `__consumer_offsets`.
    pub internal: bool,
    pub partitions: BTreeMap<PartitionIndex, PartitionMetadata>,
}

/// A partition's leader and replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMetadata {
    pub error: ErrorCode,
    /// The leader, or `None` while the partition is offline.
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    /// The assigned replicas. With corelog, this omits those that a move is still adding.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas (ISR).
    pub in_sync: Vec<NodeId>,
    /// The replicas that are offline.
    pub offline: Vec<NodeId>,
}

impl TopicMetadata {
    /// Returns whether every partition has a leader.
    pub(crate) fn has_all_leaders(&self) -> bool {
        self.partitions.values().all(|p| p.leader.is_some())
    }
}

impl Metadata {
    /// Returns whether every partition of every topic has a leader.
    pub(crate) fn has_all_leaders(&self) -> bool {
        self.topics.values().all(TopicMetadata::has_all_leaders)
    }

    /// Copies a Metadata response, and omits topics without a name.
    pub(crate) fn from_response(response: &MetadataResponse<'_>) -> Self {
        let brokers = response.brokers.iter().map(|broker| Broker {
            node: NodeId(broker.node_id),
            host: broker.host.to_string(),
            port: broker.port,
            rack: broker.rack.map(str::to_string),
        });
        let topics = response.topics.iter().filter_map(|topic| {
            let name = topic.name.filter(|name| !name.is_empty())?;
            Some((name.to_string(), topic_from_wire(&topic)))
        });

        Self {
            cluster_id: response.cluster_id.map(str::to_string),
            controller: Some(NodeId(response.controller_id)).filter(|node| node.0 >= 0),
            brokers: brokers.map(|broker| (broker.node, broker)).collect(),
            topics: topics.collect(),
        }
    }

    /// Replaces the brokers, the controller, and each topic that `newer` lists. Removes the topics
    /// that `newer` reports as unknown.
    pub(crate) fn update_from(&mut self, newer: &Metadata) {
        self.cluster_id.clone_from(&newer.cluster_id);
        self.controller = newer.controller;
        self.brokers.clone_from(&newer.brokers);

        for (name, topic) in &newer.topics {
            if topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                self.topics.remove(name);
            } else {
                self.topics.insert(name.clone(), topic.clone());
            }
        }
    }
}

/// Converts one topic of a Metadata response to its owned form.
fn topic_from_wire(topic: &MetadataResponseTopic<'_>) -> TopicMetadata {
    let nodes = |ids: &corelog_wire::kafka::Array<'_, i32>| ids.iter().map(NodeId).collect();
    let partitions = topic.partitions.iter().map(|partition| {
        let metadata = PartitionMetadata {
            error: partition.error_code,
            leader: Some(NodeId(partition.leader_id)).filter(|node| node.0 >= 0),
            leader_epoch: LeaderEpoch(partition.leader_epoch),
            // Callers count quorums, in which a replica that is being added has no part yet.
            replicas: if partition.corelog_nodes.is_empty() {
                nodes(&partition.replica_nodes)
            } else {
                nodes(&partition.corelog_nodes)
            },
            in_sync: nodes(&partition.isr_nodes),
            offline: nodes(&partition.offline_replicas),
        };
        (PartitionIndex(partition.partition_index), metadata)
    });

    TopicMetadata {
        id: topic.topic_id,
        error: topic.error_code,
        internal: topic.is_internal,
        partitions: partitions.collect(),
    }
}
