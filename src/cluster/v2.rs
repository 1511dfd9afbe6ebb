//! What a cluster of several nodes added to the records on disk. Frozen: a change is a new version
//! beside it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use rkyv::{Archive, Deserialize, Serialize};

use corelog_base::{CollectTree, GroupId, Member, NodeId};

use crate::policy::Policy;
use crate::record::{
    ConfigScope, ConfigsChanged, Endpoint, ListenerAddress, Node, NodeState, Snapshot, TopicCreated,
};
use crate::v1::{
    BrokerConfigsV1, ConfigChangeV1, ConfigV1, Configs, FeatureV1, ReplicaV1, TopicCreatedV1,
    changes_in, changes_out, configs_in, configs_out, members_in, members_out,
};
use crate::{ClusterId, Error, Kind};

#[derive(Archive, Serialize, Deserialize)]
struct EndpointV2 {
    host: String,
    port: u16,
}

#[derive(Archive, Serialize, Deserialize)]
struct ListenerV2 {
    name: String,
    host: String,
    port: u16,
}

/// `state` 1: active; 2: draining; 3: leaving. Versions are inclusive.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct NodeV2 {
    id: i32,
    host: String,
    port: u16,
    listeners: Vec<ListenerV2>,
    cores: u16,
    rack: Option<String>,
    peers: Option<EndpointV2>,
    native: Option<EndpointV2>,
    incarnation: u64,
    version_min: u16,
    version_max: u16,
    state: u8,
}

/// Who decides about the metadata.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct VotersV1 {
    voters: Vec<ReplicaV1>,
}

#[derive(Archive, Serialize, Deserialize)]
struct GroupConfigsV2 {
    group: String,
    configs: Vec<ConfigV1>,
}

/// Configurations of one group of consumers. A change without a value removes it.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct GroupConfiguredV1 {
    group: String,
    changes: Vec<ConfigChangeV1>,
}

#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV2 {
    cluster: Option<[u8; 16]>,
    nodes: Vec<NodeV2>,
    voters: Vec<ReplicaV1>,
    members_most: u32,
    topics: Vec<TopicCreatedV1>,
    brokers: Vec<ConfigV1>,
    broker: Vec<BrokerConfigsV1>,
    groups: Vec<GroupConfigsV2>,
    features: Vec<FeatureV1>,
    next_group: u64,
    next_replica: u64,
    next_producer: i64,
}

impl From<&Endpoint> for EndpointV2 {
    fn from(endpoint: &Endpoint) -> Self {
        Self {
            host: endpoint.host.clone(),
            port: endpoint.port,
        }
    }
}

impl From<EndpointV2> for Endpoint {
    fn from(endpoint: EndpointV2) -> Self {
        Self {
            host: endpoint.host,
            port: endpoint.port,
        }
    }
}

impl From<&Node> for NodeV2 {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id.0,
            host: node.host.clone(),
            port: node.port,
            listeners: node.listeners.iter().map(ListenerV2::from).collect(),
            cores: node.cores,
            rack: node.rack.clone(),
            peers: node.peers.as_ref().map(EndpointV2::from),
            native: node.native.as_ref().map(EndpointV2::from),
            incarnation: node.incarnation,
            version_min: *node.versions.start(),
            version_max: *node.versions.end(),
            state: match node.state {
                NodeState::Active => 1,
                NodeState::Draining => 2,
                NodeState::Leaving => 3,
            },
        }
    }
}

impl TryFrom<NodeV2> for Node {
    type Error = Error;

    fn try_from(node: NodeV2) -> Result<Self, Error> {
        let state = match node.state {
            1 => NodeState::Active,
            2 => NodeState::Draining,
            3 => NodeState::Leaving,
            other => {
                let why = format!("a node in an unknown state {other}");
                return Err(Error::new(Kind::Malformed, why));
            }
        };
        Ok(Self {
            id: NodeId(node.id),
            host: node.host,
            port: node.port,
            listeners: node.listeners.into_iter().map(Into::into).collect(),
            cores: node.cores,
            rack: node.rack,
            peers: node.peers.map(Endpoint::from),
            native: node.native.map(Endpoint::from),
            incarnation: node.incarnation,
            versions: RangeInclusive::new(node.version_min, node.version_max),
            state,
        })
    }
}

impl From<&ListenerAddress> for ListenerV2 {
    fn from(listener: &ListenerAddress) -> Self {
        Self {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        }
    }
}

impl From<ListenerV2> for ListenerAddress {
    fn from(listener: ListenerV2) -> Self {
        Self {
            name: listener.name,
            host: listener.host,
            port: listener.port,
        }
    }
}

impl GroupConfiguredV1 {
    pub(crate) fn new(group: &str, changes: &BTreeMap<String, Option<String>>) -> Self {
        Self {
            group: group.to_owned(),
            changes: changes_out(changes),
        }
    }

    pub(crate) fn into_changed(self) -> ConfigsChanged {
        ConfigsChanged {
            scope: ConfigScope::Group(self.group),
            changes: changes_in(self.changes),
        }
    }
}

impl VotersV1 {
    pub(crate) fn new(voters: &[Member]) -> Self {
        Self {
            voters: members_out(voters),
        }
    }

    pub(crate) fn into_members(self) -> Vec<Member> {
        members_in(self.voters)
    }
}

impl From<&Snapshot> for SnapshotV2 {
    fn from(image: &Snapshot) -> Self {
        let feature = |(name, level): (&String, &u16)| FeatureV1 {
            name: name.clone(),
            level: *level,
        };
        let group = |(group, configs): (&String, &Configs)| GroupConfigsV2 {
            group: group.clone(),
            configs: configs_out(configs),
        };
        Self {
            cluster: image.cluster.map(|id| id.0),
            nodes: image.nodes.iter().map(NodeV2::from).collect(),
            voters: members_out(&image.voters),
            members_most: image.members_most,
            topics: image.topics.iter().map(TopicCreatedV1::from).collect(),
            brokers: configs_out(&image.brokers),
            broker: image.broker.iter().map(BrokerConfigsV1::from).collect(),
            groups: image.groups.iter().map(group).collect(),
            features: image.features.iter().map(feature).collect(),
            next_group: image.next_group.0,
            next_replica: image.next_replica,
            next_producer: image.next_producer,
        }
    }
}

impl TryFrom<SnapshotV2> for Snapshot {
    type Error = Error;

    fn try_from(image: SnapshotV2) -> Result<Self, Error> {
        let nodes = image.nodes.into_iter().map(Node::try_from);
        let group = |g: GroupConfigsV2| (g.group, configs_in(g.configs));
        let features = image.features.into_iter().map(|f| (f.name, f.level));
        Ok(Self {
            cluster: image.cluster.map(ClusterId),
            nodes: nodes.collect::<Result<_, _>>()?,
            voters: members_in(image.voters),
            learners: Vec::new(),
            admitted: Vec::new(),
            members_most: image.members_most,
            topics: image.topics.into_iter().map(TopicCreated::from).collect(),
            brokers: configs_in(image.brokers),
            broker: image.broker.into_iter().map(Into::into).collect_tree(),
            groups: image.groups.into_iter().map(group).collect_tree(),
            pinned: Vec::new(),
            mirrors: Vec::new(),
            pairs: Vec::new(),
            policy: Policy::default(),
            files: Vec::new(),
            cluster_settings: None,
            features: features.collect_tree(),
            next_group: GroupId(image.next_group),
            next_replica: image.next_replica,
            next_node: 0,
            changes: 0,
            members_epoch: 0,
            next_producer: image.next_producer,
        })
    }
}
