//! What the log of the metadata group consists of.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use corelog_base::{GroupId, Member, MirrorTarget, NodeId, PairChange, PartitionIndex, TopicId};

use crate::ClusterId;
use crate::policy::{Policy, PolicyChange};

/// One change of the metadata, or all of it. Applied by [`Image::apply`](crate::Image::apply).
#[derive(Clone, PartialEq, Debug)]
pub enum Record {
    /// The cluster's id. Written once, first.
    Cluster(ClusterId),
    /// A node has joined, or its addresses or cores have changed.
    Node(Node),
    /// The target of the controller quorum. The log of the metadata's group has its present voters.
    Voters(Vec<Member>),
    /// All other replicas of the metadata's group: they have no vote.
    Learners(Vec<Member>),
    /// A node may join. It is a learner of the metadata's group, and has not registered yet.
    Admitted(Admitted),
    /// A node has left. Its id is not given again.
    NodeRemoved(NodeId),
    TopicCreated(TopicCreated),
    /// New partitions of a topic; their indexes follow those that it has.
    PartitionsAdded {
        topic: TopicId,
        partitions: Vec<Partition>,
    },
    TopicDeleted(TopicId),
    /// A partition's replicas shall be others, or a move has another target now.
    Moving {
        topic: TopicId,
        partition: PartitionIndex,
        moving: Moving,
    },
    /// A partition's group has these replicas and no others: what moved it is over.
    Moved {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<Member>,
    },
    ConfigsChanged(ConfigsChanged),
    /// A node's file says something else than was known.
    NodeFile(NodeFile),
    /// All values that take the place of the nodes' files, by the names of broker configurations.
    ClusterSettings(BTreeMap<String, String>),
    /// Somebody has named nodes for a topic's partitions, or lets the planner move them again. From level 5 on.
    TopicPinned {
        topic: TopicId,
        is_pinned: bool,
    },
    /// Every producer id below has been given out.
    ProducerIds {
        next: i64,
    },
    /// A feature of the cluster is finalised at this level.
    Feature {
        name: String,
        level: u16,
    },
    /// The whole image; what was before does not count.
    Snapshot(Box<Snapshot>),
    /// A user, an ACL or a quota changes. From level 5 on.
    Policy(PolicyChange),
    /// The role that a topic's partitions shall take. From level 6 on.
    Mirror(TopicId, MirrorTarget),
    /// A fact about a pair of clusters changes. From level 7 on. Of an update of settings, only the
    /// topic and the source's settings count: the topic's own are in a record beside it.
    Pair(PairChange),
}

/// The feature whose level says which records and peer messages the cluster may use.
pub const LEVEL_FEATURE: &str = "corelog.version";

/// The highest level of records and of messages between nodes that this program knows. What a cluster
/// writes follows from the level that it has reached: see [`Image::level`](crate::Image::level).
///
/// Level 1 had clusters of one node only. From level 3 on, nodes join and leave, and partitions move. Level 4 is the
/// first that a cluster only reaches when somebody finalizes it. Level 5 came with version 0.2.0.
pub const LEVEL: u16 = 7;

/// From this level on, nodes join and leave, and partitions move.
pub(crate) const LEVEL_OF_MOVES: u16 = 3;

/// From this level on, programs know that a partition can go on with one of its replicas.
pub(crate) const LEVEL_OF_SURVIVORS: u16 = 4;

/// From this level on, all nodes keep the rules of `docs/reliability.md` that need records or messages of their own.
pub const LEVEL_OF_SAFETY_RULES: u16 = 5;

/// From this level on, join tokens are counted and revoked, and the authority can be replaced while nodes run.
pub const LEVEL_OF_JOIN_TOKENS: u16 = 6;

/// From this level on, the figures that a node sends for the status may exceed 256 KiB.
pub const LEVEL_OF_LONG_REPORTS: u16 = 6;

/// From this level on, nodes ask each other about single topics and groups for the status page.
pub const LEVEL_OF_LOOKUPS: u16 = 6;

/// From this level on, a cluster has users, ACLs and quotas.
pub(crate) const LEVEL_OF_POLICY: u16 = 5;

/// From this level on, the controller authorizes the changes that other nodes pass on, and records that ACLs are enforced.
pub const LEVEL_OF_ENFORCEMENT: u16 = 6;

/// From this level on, topics may mirror those of another cluster.
pub(crate) const LEVEL_OF_MIRRORS: u16 = 6;

/// From this level on, a cluster stores what a switch between clusters needs: the authors of offsets,
/// the progress of mirrors in both directions, and the topics of each pair of clusters.
pub const LEVEL_OF_MIRROR_FACTS: u16 = 7;

/// The levels in which this program can take part in a cluster of several nodes. A cluster is formed at the lowest
/// one.
pub const LEVELS: RangeInclusive<u16> = 2..=LEVEL;

/// A broker as clients and other nodes see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    pub id: NodeId,
    /// Where clients connect: what the node advertises.
    pub host: String,
    pub port: u16,
    /// What clients of each listener are told; none where there is one listener. Older records leave out the first.
    pub listeners: Vec<ListenerAddress>,
    /// How many cores serve on it.
    pub cores: u16,
    pub rack: Option<String>,
    /// Where other nodes reach its core 0. None if it listens for nobody.
    pub peers: Option<Endpoint>,
    /// Where clients of the native protocol reach its core 0. None if that is off.
    pub native: Option<Endpoint>,
    /// The random number of its data directory. 0 if the record is older than these numbers.
    pub incarnation: u64,
    /// The levels that it can take part in.
    pub versions: RangeInclusive<u16>,
    pub state: NodeState,
}

impl Default for Node {
    /// Of this program's version, and nothing else that means anything.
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
            versions: LEVELS,
            state: NodeState::Active,
        }
    }
}

/// Where clients of a named listener connect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerAddress {
    /// In capitals.
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A host name or address, and the port of core 0. Core `i` listens at `port + i`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Endpoint {
    type Err = ();

    /// As it is displayed.
    fn from_str(text: &str) -> Result<Self, ()> {
        let (host, port) = text.rsplit_once(':').ok_or(())?;
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
        Ok(Self {
            host: bare.unwrap_or(host).to_owned(),
            port: port.parse().map_err(drop)?,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    Active,
    /// Its partitions go to other nodes, as far as there are enough.
    Draining,
    /// It is drained too, and leaves the cluster once it has no partitions.
    Leaving,
}

/// A node that may join and has not registered yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Admitted {
    pub node: NodeId,
    /// Where other nodes reach it: `HOST:PORT`.
    pub name: String,
    /// The random number of its data directory.
    pub incarnation: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    pub index: PartitionIndex,
    pub group: GroupId,
    /// The preferred leader first.
    pub replicas: Vec<Member>,
    /// None while its members stay as they are.
    pub moving: Option<Box<Moving>>,
}

impl Admitted {
    /// As others know it until it registers. It gets the metadata before that, on its first core.
    pub fn node(&self) -> Node {
        Node {
            id: self.node,
            cores: 1,
            peers: self.name.parse().ok(),
            incarnation: self.incarnation,
            ..Node::default()
        }
    }
}

impl Partition {
    /// The replicas that it shall have once nothing moves any more, the preferred leader first.
    pub fn target(&self) -> &[Member] {
        self.moving
            .as_ref()
            .map_or(&self.replicas, |moving| &moving.target)
    }

    /// The nodes of its present replicas.
    pub fn replica_nodes(&self) -> Vec<NodeId> {
        self.replicas.iter().map(|member| member.node).collect()
    }

    /// The nodes that it is on once nothing moves any more, the preferred leader first.
    pub fn target_nodes(&self) -> Vec<NodeId> {
        self.target().iter().map(|member| member.node).collect()
    }

    /// Whether one of its present replicas is on a node.
    pub fn has_replica_on(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|member| member.node == node)
    }

    /// All that may be members of its group: one of a node at most.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let stays = |replica: &&Member| self.heir(replica.node).is_none();
        self.replicas.iter().filter(stays).chain(self.newcomers())
    }

    /// The member that a node's present replica becomes, because it goes on alone: the quorum of its group is lost
    /// for good.
    pub fn heir(&self, node: NodeId) -> Option<&Member> {
        let is_here = |member: &&Member| member.node == node;
        self.replicas.iter().find(is_here)?;
        self.newcomers().find(is_here)
    }

    fn newcomers(&self) -> impl Iterator<Item = &Member> {
        let moving = self.moving.iter();
        let all = moving.flat_map(|moving| moving.target.iter().chain(&moving.others));
        all.filter(|member| !self.replicas.contains(member))
    }
}

/// A partition's members are changing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Moving {
    /// What its replicas shall be, the preferred leader first.
    pub target: Vec<Member>,
    /// Others that may be members of the group until its leader says otherwise. None of `target` and none of
    /// the partition's replicas is here.
    pub others: Vec<Member>,
    pub reason: MoveReason,
    /// Later moves, of any partition, have greater ones. Given when the record is applied: whoever plans a move
    /// leaves it 0.
    pub epoch: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MoveReason {
    /// Somebody has asked for these nodes, or this number of replicas.
    Asked,
    /// A node gives its partitions away.
    Drain,
    /// The partition gets the replicas that it should have: it has lost them, or began without them.
    Replicas,
    /// The planner spreads replicas: over racks, disks or nodes.
    Balance,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicCreated {
    pub id: TopicId,
    pub name: String,
    /// In order of their indexes, from 0 without a gap.
    pub partitions: Vec<Partition>,
    pub configs: BTreeMap<String, String>,
}

/// Whose configurations.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ConfigScope {
    Topic(TopicId),
    /// Every broker: Kafka's resource BROKER with an empty name.
    Brokers,
    Broker(NodeId),
    /// A group of consumers, by its id. It need not exist.
    Group(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigsChanged {
    pub scope: ConfigScope,
    /// None removes the configuration: the next layer below counts again.
    pub changes: BTreeMap<String, Option<String>>,
}

/// What the configuration file of a node says about the settings that belong to the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeFile {
    pub node: NodeId,
    /// Of the data directory with which the node has reported it.
    pub incarnation: u64,
    /// By the names of broker configurations.
    pub values: BTreeMap<String, String>,
    /// The settings that were edited in this file, and for which another file names another value.
    pub proposes: BTreeSet<String>,
}

/// The image as one record, so that the log before it can go.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Snapshot {
    pub cluster: Option<ClusterId>,
    pub nodes: Vec<Node>,
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    pub admitted: Vec<Admitted>,
    /// The most members that the cluster ever had.
    pub members_most: u32,
    pub topics: Vec<TopicCreated>,
    /// The topics that are pinned.
    pub pinned: Vec<TopicId>,
    pub mirrors: Vec<(TopicId, MirrorTarget)>,
    /// The changes that make the facts about pairs of clusters.
    pub pairs: Vec<PairChange>,
    pub brokers: BTreeMap<String, String>,
    pub broker: BTreeMap<NodeId, BTreeMap<String, String>>,
    /// By the ids of groups.
    pub groups: BTreeMap<String, BTreeMap<String, String>>,
    pub files: Vec<NodeFile>,
    /// None until all members have reported their files.
    pub cluster_settings: Option<BTreeMap<String, String>>,
    pub features: BTreeMap<String, u16>,
    pub next_group: GroupId,
    pub next_replica: u64,
    /// 0 in older snapshots: then it follows from the nodes.
    pub next_node: i32,
    /// How often members were to change.
    pub changes: u32,
    /// Since which of these times the metadata's group has its present voters and learners.
    pub members_epoch: u32,
    pub next_producer: i64,
    pub policy: Policy,
}
