//! The on-disk records that were added for clusters of several nodes. The format is frozen: a
//! change needs a new version.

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

/// The on-disk form of an [`Endpoint`].
#[derive(Archive, Serialize, Deserialize)]
struct EndpointV2 {
    host: String,
    port: u16,
}

/// The on-disk form of a [`ListenerAddress`].
#[derive(Archive, Serialize, Deserialize)]
struct ListenerV2 {
    name: String,
    host: String,
    port: u16,
}

/// The on-disk form of a [`Node`].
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
    /// The lowest feature level that the node supports.
    version_min: u16,
    /// The highest feature level that the node supports.
    version_max: u16,
    /// The [`NodeState`]: 1 is active, 2 is draining, and 3 is leaving.
    state: u8,
}

/// The on-disk record with the target voters of the metadata group. The record for its learners has
/// the same form.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct VotersV1 {
    voters: Vec<ReplicaV1>,
}

/// The configs of one consumer group, in an on-disk snapshot.
#[derive(Archive, Serialize, Deserialize)]
struct GroupConfigsV2 {
    group: String,
    configs: Vec<ConfigV1>,
}

/// The on-disk form of [`ConfigsChanged`] for a consumer group. A change without a value removes
/// the config.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct GroupConfiguredV1 {
    group: String,
    changes: Vec<ConfigChangeV1>,
}

/// The on-disk form of a [`Snapshot`] up to feature level 2. All later versions embed it.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct SnapshotV2 {
    cluster: Option<[u8; 16]>,
    nodes: Vec<NodeV2>,
    voters: Vec<ReplicaV1>,
    members_most/*>peak_node_count*/: u32,
    topics: Vec<TopicCreatedV1>,
    /// The dynamic configs for all brokers.
    brokers/*>broker_defaults*/: Vec<ConfigV1>,
    broker/*>broker_configs*/: Vec<BrokerConfigsV1>,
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
                let message = format!("a node has the unknown state {other}");
                return Err(Error::new(Kind::Malformed, message));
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

    pub(crate) fn into_changed/*>into_configs_changed*/(self) -> ConfigsChanged {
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
    fn from(snapshot: &Snapshot) -> Self {
        let feature = |(name, level): (&String, &u16)| FeatureV1 {
            name: name.clone(),
            level: *level,
        };
        let group = |(group, configs): (&String, &Configs)| GroupConfigsV2 {
            group: group.clone(),
            configs: configs_out(configs),
        };
        Self {
            cluster: snapshot.cluster.map(|id| id.0),
            nodes: snapshot.nodes.iter().map(NodeV2::from).collect(),
            voters: members_out(&snapshot.voters),
            members_most: snapshot.members_most,
            topics: snapshot.topics.iter().map(TopicCreatedV1::from).collect(),
            brokers: configs_out(&snapshot.brokers),
            broker: snapshot.broker.iter().map(|(node, configs)| BrokerConfigsV1::new(*node, configs)).collect(),
            groups: snapshot.groups.iter().map(group).collect(),
            features: snapshot.features.iter().map(feature).collect(),
            next_group: snapshot.next_group.0,
            next_replica: snapshot.next_replica,
            next_producer: snapshot.next_producer,
        }
    }
}

impl TryFrom<SnapshotV2> for Snapshot {
    type Error = Error;

    fn try_from(stored: SnapshotV2) -> Result<Self, Error> {
        let nodes = stored.nodes.into_iter().map(Node::try_from);
        let group = |g: GroupConfigsV2| (g.group, configs_in(g.configs));
        let features = stored.features.into_iter().map(|f| (f.name, f.level));
        Ok(Self {
            cluster: stored.cluster.map(ClusterId),
            nodes: nodes.collect::<Result<_, _>>()?,
            voters: members_in(stored.voters),
            learners: Vec::new(),
            admitted: Vec::new(),
            members_most: stored.members_most,
            topics: stored.topics.into_iter().map(TopicCreated::from).collect(),
            brokers: configs_in(stored.brokers),
            broker: stored.broker.into_iter().map(Into::into).collect_tree(),
            groups: stored.groups.into_iter().map(group).collect_tree(),
            pinned: Vec::new(),
            mirrors: Vec::new(),
            pairs: Vec::new(),
            policy: Policy::default(),
            files: Vec::new(),
            cluster_settings: None,
            features: features.collect_tree(),
            next_group: GroupId(stored.next_group),
            next_replica: stored.next_replica,
            next_node: 0,
            changes: 0,
            members_epoch: 0,
            next_producer: stored.next_producer,
        })
    }
}
