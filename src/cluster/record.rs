//! The records of the metadata log, and the feature levels.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use corelog_base::{
    GroupId, MirrorTarget, NodeId, Offset, PairChange, PartitionIndex, RaftMember, TopicId,
};

use crate::policy::{PolicyChange, SecurityPolicy};
use crate::{ClusterId, TierChange, TierMetadata};

/// A record of the metadata log: one change, or a complete snapshot. It is applied by
/// [`MetadataImage::apply`](crate::MetadataImage::apply).
#[derive(Clone, PartialEq, Debug)]
pub enum MetadataRecord {
    /// Sets the cluster id. This is the first record, and is written once.
    Cluster(ClusterId),
    /// Registers a node, or updates its addresses, core count or state.
    Node(NodeRegistration),
    /// Sets the target voters of the controller quorum. The current voters are in the Raft log of
    /// the metadata group.
    Voters(Vec<RaftMember>),
    /// Sets the target non-voting replicas of the metadata group.
    Learners(Vec<RaftMember>),
    /// Allows a node to join. The node is a learner of the metadata group, and has not registered
    /// yet.
    NodeAdmitted(AdmittedNode),
    /// Removes a node. Its id is never reused.
    NodeRemoved(NodeId),
    TopicCreated(TopicCreated),
    /// Adds partitions to a topic. Their indexes follow the existing ones.
    PartitionsAdded {
        topic: TopicId,
        partitions: Vec<PartitionRegistration>,
    },
    TopicDeleted(TopicId),
    /// Starts the reassignment of a partition, or changes the target of one in progress.
    MoveStarted {
        topic: TopicId,
        partition: PartitionIndex,
        moving: PartitionMove,
    },
    /// Completes a reassignment. The partition's Raft group now has exactly these replicas.
    MoveCompleted {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<RaftMember>,
    },
    ConfigsChanged(ConfigsChanged),
    /// Updates the cluster-wide settings that a node has reported from its configuration file.
    NodeConfigFile(NodeConfigFile),
    /// Replaces all recorded cluster-wide settings, by broker config name. They override the nodes'
    /// files.
    ClusterSettings(BTreeMap<String, String>),
    /// Excludes a topic from balancing after an explicit assignment, or includes it again. Needs
    /// feature level 5.
    TopicPinned {
        topic: TopicId,
        is_pinned: bool,
    },
    /// Marks all producer ids below `next` as allocated.
    ProducerIds {
        next: i64,
    },
    /// Finalizes a feature at this level.
    Feature {
        name: String,
        level: u16,
    },
    /// Replaces the whole image.
    Snapshot(Box<MetadataSnapshot>),
    /// Changes a user, an ACL, a quota or a security entry.
    Policy(PolicyChange),
    /// Sets the mirroring role that a topic's partitions must take.
    Mirror(TopicId, MirrorTarget),
    /// Changes the metadata about mirroring between two clusters. Of a settings update, only the
    /// topic name and the source's settings are used. A separate record changes the topic's own
    /// configs.
    Pair(PairChange),
    /// Changes the metadata of tiered storage.
    Tier(TierChange),
    /// Sets the offset floor of a recovered partition.
    OffsetFloor(OffsetFloor),
}

/// The lowest offset that a recovered partition may give to a new record. An open transaction that
/// began below it may have lost its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetFloor {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    pub offset: Offset,
}

/// The name of the feature whose level determines which records and peer messages the cluster may
/// use.
pub const LEVEL_FEATURE: &str = "corelog.version";

/// The highest feature level that this version supports. What a cluster writes depends on the level
/// that it has reached: see [`MetadataImage::feature_level`](crate::MetadataImage::feature_level).
///
/// Level 1 supported only single nodes. From level 3 on, nodes join and leave, and partitions move.
/// Level 4 is the first that an operator has to finalize. Level 5 came with version 0.2.0.
pub const FEATURE_LEVEL_MAX: u16 = 10;

/// The feature level from which nodes follow the safe defaults that version 0.6 can't read or
/// enforce.
pub const LEVEL_OF_SAFE_DEFAULTS: u16 = 10;

/// The feature level from which a follower requests the commits that it needs before the next
/// append or heartbeat. Version 0.6 relies on its leader to send all of them.
pub const LEVEL_OF_DEFERRED_COMMITS: u16 = 10;

/// The feature level from which small Raft messages share frames, and a follower's responses return
/// on the connection of the appends. Version 0.6 reads neither.
pub const LEVEL_OF_RAFT_BUNDLES: u16 = 10;

/// The feature level from which topics can validate schemas, and all registries apply the settings
/// and know the GUIDs that version 0.6 lacks.
pub const LEVEL_OF_FULL_REGISTRY: u16 = 10;

/// The feature level from which all nodes report their machines, so that replicas can move apart.
/// A controller of version 0.6 would move them together again.
pub const LEVEL_OF_MACHINES: u16 = 10;

/// The feature level from which a node can be in maintenance. Version 0.6 would return its
/// leaderships.
pub const LEVEL_OF_MAINTENANCE: u16 = 10;

/// The oldest feature level at which this version serves: that of the previous release. The
/// controller raises a cluster below it, so no code needs a gate on this level or a lower one.
pub const FEATURE_LEVEL_MIN: u16 = 9;

/// The feature levels at which this version serves. Two nodes connect only if they share one.
pub const SUPPORTED_FEATURE_LEVELS: RangeInclusive<u16> = FEATURE_LEVEL_MIN..=FEATURE_LEVEL_MAX;

/// A broker as it is registered in the metadata: its addresses, capabilities and state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeRegistration {
    pub id: NodeId,
    /// The host that the node advertises to Kafka clients.
    pub host: String,
    pub port: u16,
    /// The advertised address of each Kafka listener. Empty if there is only one listener. Older
    /// records omit the first one.
    pub listeners: Vec<ListenerAddress>,
    /// The number of cores that the node runs.
    pub cores: u16,
    pub rack: Option<String>,
    /// The address at which other nodes reach core 0, or `None` if the node doesn't listen for
    /// peers.
    pub peers: Option<NodeEndpoint>,
    /// The address at which native clients reach core 0, or `None` if the native protocol is off.
    pub native: Option<NodeEndpoint>,
    /// The random number that identifies the node's data directory. It is 0 in records that predate
    /// incarnations.
    pub incarnation: u64,
    /// The feature levels that the node supports.
    pub supported_levels: RangeInclusive<u16>,
    pub state: NodeState,
}

impl Default for NodeRegistration {
    /// Returns an active node with this version's feature levels. All other fields are
    /// placeholders.
    fn default() -> Self {
        Self {
            id: NodeId(0),
            host: String::new(),
            port: 0,
            listeners: Vec::new(),
            cores: 0,
            rack: None,
            peers: None,
            native: None,
            incarnation: 0,
            supported_levels: SUPPORTED_FEATURE_LEVELS,
            state: NodeState::Active,
        }
    }
}

/// The advertised address of a named Kafka listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerAddress {
    /// The listener name, in upper case.
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A node's host, and the port of its core 0. Core `i` listens on `port + i`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeEndpoint {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for NodeEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for NodeEndpoint {
    type Err = ();

    /// Parses `HOST:PORT`. An IPv6 address may be in brackets.
    fn from_str(text: &str) -> Result<Self, ()> {
        let (host, port) = text.rsplit_once(':').ok_or(())?;
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        Ok(Self { host: bare.unwrap_or(host).to_owned(), port: port.parse().map_err(drop)? })
    }
}

/// The administrative state of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    Active,
    /// The node's replicas move to other nodes, as far as there are enough of them.
    Draining,
    /// The node is being drained, and is removed from the cluster once it has no replicas.
    Leaving,
}

/// A node that may join and has not registered yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AdmittedNode {
    pub node: NodeId,
    /// The `HOST:PORT` at which other nodes reach the node.
    pub name: String,
    /// The random number that identifies the node's data directory.
    pub incarnation: u64,
}

/// The metadata of a partition: its Raft group, its replicas, and its move in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRegistration {
    pub index: PartitionIndex,
    /// The id of the partition's Raft group.
    pub group: GroupId,
    /// The current replicas, with the preferred leader first.
    pub replicas: Vec<RaftMember>,
    /// The move in progress, if any.
    pub moving: Option<Box<PartitionMove>>,
}

impl AdmittedNode {
    /// Returns the registration that peers use until the node registers itself. It has one core,
    /// because the node receives the metadata on core 0 before that.
    pub fn provisional_registration(&self) -> NodeRegistration {
        NodeRegistration {
            id: self.node,
            cores: 1,
            peers: self.name.parse().ok(),
            incarnation: self.incarnation,
            ..NodeRegistration::default()
        }
    }
}

impl PartitionRegistration {
    /// Returns the replicas after the move in progress, or the current ones if there is no move.
    /// The preferred leader is first.
    pub fn target(&self) -> &[RaftMember] {
        self.moving.as_ref().map_or(&self.replicas, |moving| &moving.target)
    }

    /// Returns the nodes of the current replicas.
    pub fn replica_nodes(&self) -> Vec<NodeId> {
        self.replicas.iter().map(|member| member.node).collect()
    }

    /// Returns the nodes of [`PartitionRegistration::target`], with the preferred leader first.
    pub fn target_nodes(&self) -> Vec<NodeId> {
        self.target().iter().map(|member| member.node).collect()
    }

    /// Returns whether one of the current replicas is on `node`.
    pub fn has_replica_on(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|member| member.node == node)
    }

    /// Returns all replicas that may be members of the Raft group, including those of a move in
    /// progress. There is at most one per node.
    pub fn members(&self) -> impl Iterator<Item = &RaftMember> {
        let stays = |replica: &&RaftMember| self.forced_successor(replica.node).is_none();
        self.replicas.iter().filter(stays).chain(self.added_members())
    }

    /// Returns the new identity of the replica on `node` during a forced reconfiguration. After the
    /// quorum is lost for good, the surviving replica continues alone under a new replica id.
    pub fn forced_successor(&self, node: NodeId) -> Option<&RaftMember> {
        let is_on_node = |member: &&RaftMember| member.node == node;
        self.replicas.iter().find(is_on_node)?;
        self.added_members().find(is_on_node)
    }

    /// Returns the number of replicas that a recovered partition is getting back, until their move
    /// completes. `min.insync.replicas` counts them, although they don't vote yet.
    pub fn recovery_factor(&self) -> Option<usize> {
        let moving = self.moving.as_ref()?;
        let mut nodes = self.replicas.iter().map(|member| member.node);
        nodes.any(|node| self.forced_successor(node).is_some()).then_some(moving.target.len())
    }

    /// Returns the members of the move in progress that are not among the current replicas.
    fn added_members(&self) -> impl Iterator<Item = &RaftMember> {
        let moving = self.moving.iter();
        let members =
            moving.flat_map(|moving| moving.target.iter().chain(&moving.leftover_members));
        members.filter(|member| !self.replicas.contains(member))
    }
}

/// A reassignment of a partition's replicas that is in progress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionMove {
    /// The replicas after the move, with the preferred leader first.
    pub target: Vec<RaftMember>,
    /// The replicas that are neither current nor in `target`, but may be members of the Raft group
    /// until its leader reports otherwise.
    pub leftover_members: Vec<RaftMember>,
    pub reason: MoveReason,
    /// A number that orders the moves of all partitions: later moves have higher epochs. The
    /// planner leaves it 0, and it is assigned when the record is applied.
    pub epoch: u32,
}

/// The reason why a partition is reassigned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveReason {
    /// A client has requested these nodes or this replication factor.
    Requested,
    /// A node is being drained.
    Drain,
    /// The partition gets replicas that it has lost, or that it was created without.
    MissingReplicas,
    /// The planner balances replicas over racks, disks or nodes.
    Balance,
}

/// A topic with its partitions and configs, in the record that creates it or in a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicCreated {
    pub id: TopicId,
    pub name: String,
    /// The partitions, with consecutive indexes from 0.
    pub partitions: Vec<PartitionRegistration>,
    pub configs: BTreeMap<String, String>,
}

/// The resource to which a config change applies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigScope {
    Topic(TopicId),
    /// The default for all brokers. In Kafka, this is the BROKER resource with an empty name.
    AllBrokers,
    Broker(NodeId),
    /// A consumer group, by its id. The group need not exist.
    Group(String),
}

/// A record that sets or removes configs of one resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigsChanged {
    pub scope: ConfigScope,
    /// The new values by config name. `None` removes a config, so that the inherited value applies
    /// again.
    pub changes: BTreeMap<String, Option<String>>,
}

/// The cluster-wide settings in a node's configuration file, as the node has reported them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeConfigFile {
    pub node: NodeId,
    /// The incarnation of the node's data directory at the time of the report.
    pub incarnation: u64,
    /// The values, by broker config name.
    pub values: BTreeMap<String, String>,
    /// The settings that were edited in this file and are not in effect yet, because another node's
    /// file has a different value.
    pub pending_edits: BTreeSet<String>,
}

/// The whole image as one record, which allows the metadata log before it to be deleted.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct MetadataSnapshot {
    pub cluster_id: Option<ClusterId>,
    pub nodes: Vec<NodeRegistration>,
    /// The target voters of the controller quorum.
    pub voters: Vec<RaftMember>,
    /// The target non-voting replicas of the metadata group.
    pub learners: Vec<RaftMember>,
    pub admitted: Vec<AdmittedNode>,
    /// The largest number of nodes that the cluster has ever had.
    pub peak_node_count: u32,
    pub topics: Vec<TopicCreated>,
    /// The topics that are excluded from balancing, because their replicas were assigned
    /// explicitly.
    pub pinned: Vec<TopicId>,
    /// The target role of each topic that takes part in mirroring.
    pub mirrors: Vec<(TopicId, MirrorTarget)>,
    /// The changes that rebuild the mirror patterns, exclusions and source settings.
    pub pairs: Vec<PairChange>,
    pub tier: TierMetadata,
    pub offset_floors: Vec<OffsetFloor>,
    /// The dynamic configs for all brokers.
    pub broker_defaults: BTreeMap<String, String>,
    /// The dynamic configs of individual brokers.
    pub broker_configs: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// The configs of consumer groups, by group id.
    pub group_configs: BTreeMap<String, BTreeMap<String, String>>,
    pub config_files: Vec<NodeConfigFile>,
    /// The recorded cluster-wide settings, or `None` until all members have reported their files.
    pub cluster_settings: Option<BTreeMap<String, String>>,
    pub features: BTreeMap<String, u16>,
    pub next_group: GroupId,
    pub next_replica: u64,
    /// The next unused node id. It is 0 in older snapshots, and is then derived from the nodes.
    pub next_node: i32,
    /// The number of membership changes started so far, in partitions and in the metadata group.
    pub reconfiguration_count: u32,
    /// The epoch of the latest change to `voters` or `learners`.
    pub members_epoch: u32,
    /// The first producer id that has not been allocated.
    pub next_producer: i64,
    /// The users, ACLs, quotas and security entries.
    pub policy: SecurityPolicy,
}
