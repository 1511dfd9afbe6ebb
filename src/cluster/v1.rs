//! Version 1 of every record on disk. Frozen: a change is a new version beside it.

use std::collections::BTreeMap;

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{CollectTree, GroupId, Member, NodeId, PartitionIndex, TopicId};

use crate::policy::Policy;
use crate::record::{ConfigScope, ConfigsChanged, Node, Partition, Snapshot, TopicCreated};
use crate::{ClusterId, Error, Kind};

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ClusterV1 {
    pub(crate) id: [u8; 16],
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct NodeV1 {
    id: i32,
    host: String,
    port: u16,
    cores: u16,
    rack: Option<String>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ReplicaV1 {
    node: i32,
    id: u64,
}

#[derive(Archive, Serialize, Deserialize)]
struct PartitionV1 {
    index: i32,
    group: u64,
    replicas: Vec<ReplicaV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ConfigV1 {
    name: String,
    value: String,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TopicCreatedV1 {
    id: [u8; 16],
    name: String,
    partitions: Vec<PartitionV1>,
    configs: Vec<ConfigV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct PartitionsAddedV1 {
    topic: [u8; 16],
    partitions: Vec<PartitionV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct TopicDeletedV1 {
    pub(crate) topic: [u8; 16],
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ConfigChangeV1 {
    name: String,
    value: Option<String>,
}

/// `scope` 1: `topic`; 2: every broker; 3: `node`. What the scope does not use is zero.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ConfigsChangedV1 {
    scope: u8,
    topic: [u8; 16],
    node: i32,
    changes: Vec<ConfigChangeV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct ProducerIdsV1 {
    pub(crate) next: i64,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct FeatureV1 {
    pub(crate) name: String,
    pub(crate) level: u16,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct BrokerConfigsV1 {
    node: i32,
    configs: Vec<ConfigV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV1 {
    cluster: Option<[u8; 16]>,
    nodes: Vec<NodeV1>,
    topics: Vec<TopicCreatedV1>,
    brokers: Vec<ConfigV1>,
    broker: Vec<BrokerConfigsV1>,
    features: Vec<FeatureV1>,
    next_group: u64,
    next_replica: u64,
    next_producer: i64,
}

pub(crate) type Configs = BTreeMap<String, String>;
type Changes = BTreeMap<String, Option<String>>;

pub(crate) fn configs_out(configs: &Configs) -> Vec<ConfigV1> {
    let one = |(name, value): (&String, &String)| ConfigV1 {
        name: name.clone(),
        value: value.clone(),
    };
    configs.iter().map(one).collect()
}

pub(crate) fn configs_in(configs: Vec<ConfigV1>) -> Configs {
    configs
        .into_iter()
        .map(|c| (c.name, c.value))
        .collect_tree()
}

pub(crate) fn changes_out(changes: &Changes) -> Vec<ConfigChangeV1> {
    let one = |(name, value): (&String, &Option<String>)| ConfigChangeV1 {
        name: name.clone(),
        value: value.clone(),
    };
    changes.iter().map(one).collect()
}

pub(crate) fn changes_in(changes: Vec<ConfigChangeV1>) -> Changes {
    changes
        .into_iter()
        .map(|c| (c.name, c.value))
        .collect_tree()
}

pub(crate) fn members_out(members: &[Member]) -> Vec<ReplicaV1> {
    let one = |member: &Member| ReplicaV1 {
        node: member.node.0,
        id: member.id,
    };
    members.iter().map(one).collect()
}

pub(crate) fn members_in(members: Vec<ReplicaV1>) -> Vec<Member> {
    let one = |member: ReplicaV1| Member {
        node: NodeId(member.node),
        id: member.id,
    };
    members.into_iter().map(one).collect()
}

fn partitions_out(partitions: &[Partition]) -> Vec<PartitionV1> {
    let one = |p: &Partition| PartitionV1 {
        index: p.index.0,
        group: p.group.0,
        replicas: members_out(&p.replicas),
    };
    partitions.iter().map(one).collect()
}

fn partitions_in(partitions: Vec<PartitionV1>) -> Vec<Partition> {
    let one = |p: PartitionV1| Partition {
        index: PartitionIndex(p.index),
        group: GroupId(p.group),
        replicas: members_in(p.replicas),
        moving: None,
    };
    partitions.into_iter().map(one).collect()
}

impl From<(&NodeId, &Configs)> for BrokerConfigsV1 {
    fn from((node, configs): (&NodeId, &Configs)) -> Self {
        Self {
            node: node.0,
            configs: configs_out(configs),
        }
    }
}

impl From<BrokerConfigsV1> for (NodeId, Configs) {
    fn from(broker: BrokerConfigsV1) -> Self {
        (NodeId(broker.node), configs_in(broker.configs))
    }
}

impl From<NodeV1> for Node {
    fn from(node: NodeV1) -> Self {
        Self {
            id: NodeId(node.id),
            host: node.host,
            port: node.port,
            cores: node.cores,
            rack: node.rack,
            versions: 1..=1,
            ..Self::default()
        }
    }
}

impl From<&TopicCreated> for TopicCreatedV1 {
    fn from(topic: &TopicCreated) -> Self {
        Self {
            id: topic.id.0,
            name: topic.name.clone(),
            partitions: partitions_out(&topic.partitions),
            configs: configs_out(&topic.configs),
        }
    }
}

impl From<TopicCreatedV1> for TopicCreated {
    fn from(topic: TopicCreatedV1) -> Self {
        Self {
            id: TopicId(topic.id),
            name: topic.name,
            partitions: partitions_in(topic.partitions),
            configs: configs_in(topic.configs),
        }
    }
}

impl PartitionsAddedV1 {
    pub(crate) fn new(topic: TopicId, partitions: &[Partition]) -> Self {
        Self {
            topic: topic.0,
            partitions: partitions_out(partitions),
        }
    }

    pub(crate) fn into_parts(self) -> (TopicId, Vec<Partition>) {
        (TopicId(self.topic), partitions_in(self.partitions))
    }
}

impl From<&ConfigsChanged> for ConfigsChangedV1 {
    fn from(changed: &ConfigsChanged) -> Self {
        let (scope, topic, node) = match &changed.scope {
            ConfigScope::Topic(topic) => (1, topic.0, 0),
            ConfigScope::Brokers => (2, [0; 16], 0),
            ConfigScope::Broker(node) => (3, [0; 16], node.0),
            ConfigScope::Group(_) => unreachable!("a group has a kind of record of its own"),
        };
        Self {
            scope,
            topic,
            node,
            changes: changes_out(&changed.changes),
        }
    }
}

impl TryFrom<ConfigsChangedV1> for ConfigsChanged {
    type Error = Error;

    fn try_from(changed: ConfigsChangedV1) -> Result<Self, Error> {
        let scope = match changed.scope {
            1 => ConfigScope::Topic(TopicId(changed.topic)),
            2 => ConfigScope::Brokers,
            3 => ConfigScope::Broker(NodeId(changed.node)),
            other => {
                let why = format!("a change of configurations of an unknown scope {other}");
                return Err(Error::new(Kind::Malformed, why));
            }
        };
        Ok(Self {
            scope,
            changes: changes_in(changed.changes),
        })
    }
}

impl From<SnapshotV1> for Snapshot {
    fn from(image: SnapshotV1) -> Self {
        Self {
            cluster: image.cluster.map(ClusterId),
            members_most: u32::try_from(image.nodes.len()).unwrap_or(u32::MAX),
            nodes: image.nodes.into_iter().map(Node::from).collect(),
            voters: Vec::new(),
            learners: Vec::new(),
            admitted: Vec::new(),
            topics: image.topics.into_iter().map(TopicCreated::from).collect(),
            brokers: configs_in(image.brokers),
            broker: image.broker.into_iter().map(Into::into).collect_tree(),
            groups: BTreeMap::new(),
            pinned: Vec::new(),
            mirrors: Vec::new(),
            pairs: Vec::new(),
            policy: Policy::default(),
            files: Vec::new(),
            cluster_settings: None,
            features: image
                .features
                .into_iter()
                .map(|f| (f.name, f.level))
                .collect_tree(),
            next_group: GroupId(image.next_group),
            next_replica: image.next_replica,
            next_node: 0,
            changes: 0,
            members_epoch: 0,
            next_producer: image.next_producer,
        }
    }
}
