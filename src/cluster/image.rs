//! The metadata image: the state that results from applying all records so far.

mod change;
mod configs;
mod cordons;
mod dead_letters;
mod describe;
mod doubts/*>config_warnings*/;
mod enforcement;
mod files/*>cluster_settings*/;
mod members;
mod pairs;
mod policy;
mod recovery;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corelog_base::{
    GroupId, Member, MirrorTarget, NodeId, PartitionIndex, SourceSettings, TopicId,
};

pub use self::change::Change;
use self::configs::keep_durable;
pub use self::describe::{ConfigSynonym, DescribedConfig};
pub use self::enforcement::{ACL_SCOPE_FEATURE, AclScope, AclStance};
use self::pairs::Pairs;
use crate::config::{Configs, Layers, Local};
use crate::load::Load;
use crate::names::collision_key;
use crate::policy::Policy;
use crate::record::{
    Admitted, LEVEL_FEATURE, Moving, Node, NodeFile, Partition, Record, TopicCreated,
};
use crate::{BrokerSettings, ClusterId, GroupSettings, TopicSettings};

/// The metadata of one topic: its partitions, its configs, and the effective settings that follow
/// from them.
#[derive(Clone, PartialEq, Debug)]
pub struct Topic/*>TopicImage*/ {
    pub id: TopicId,
    pub name: String,
    partitions: Vec<Partition>,
    /// The configs that are set on the topic itself.
    configs: Configs,
    settings: TopicSettings,
    /// Whether the replicas were assigned explicitly, which excludes the topic from balancing.
    is_pinned: bool,
    /// The target role in mirroring, or `None` if the topic has never had one.
    mirror: Option<MirrorTarget>,
    /// The settings of the source topic, as the mirror process last stored them.
    source_settings: SourceSettings,
}

impl Topic {
    /// Returns the partitions, ordered by index.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    #[inline]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    /// Returns the number of partitions, from 1 to [`crate::PARTITIONS_PER_TOPIC_MAX`].
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("plans bound the partitions of a topic")
    }

    /// Returns the number of replicas of the first partition, or its target number during a move.
    pub fn replication/*>replication_factor*/(&self) -> usize {
        self.partitions.first().map_or(0, |p| p.target().len())
    }

    /// Returns the configs that are set on the topic itself, without inherited values.
    pub fn configs(&self) -> &BTreeMap<String, String> {
        &self.configs
    }

    pub fn settings(&self) -> &TopicSettings {
        &self.settings
    }

    /// Returns the topic's target role in mirroring, or `None` if it has never had one.
    pub fn mirror(&self) -> Option<&MirrorTarget> {
        self.mirror.as_ref()
    }

    /// Returns whether the replicas were assigned explicitly, which excludes the topic from
    /// balancing.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Returns whether the planner may move the topic's replicas to balance racks, disks and nodes.
    pub fn is_balanced/*>allows_balancing*/(&self) -> bool {
        self.settings.balances && !self.is_pinned
    }
}

/// All cluster metadata as of one position in the metadata log. A clone shares the topics with the
/// original.
#[derive(Clone, PartialEq, Debug)]
pub struct Image/*>MetadataImage*/ {
    /// The local node's static configuration. It is not replicated.
    local: Arc<Local>,
    cluster/*>cluster_id*/: Option<ClusterId>,
    nodes: BTreeMap<NodeId, Node>,
    /// The target voters of the controller quorum.
    voters: Vec<Member>,
    /// The target non-voting replicas of the metadata group.
    learners: Vec<Member>,
    /// The nodes that may join and have not registered yet.
    admitted: BTreeMap<NodeId, Admitted>,
    /// The largest number of nodes that the cluster has ever had.
    members_most/*>peak_node_count*/: u32,
    /// The replica and leader counts per core, derived from `nodes` and `topics`.
    load: Load,
    /// The partitions with a move in progress, derived from `topics`.
    moving: BTreeSet<(TopicId, PartitionIndex)>,
    topics: BTreeMap<TopicId, Arc<Topic>>,
    names/*>topic_ids_by_name*/: BTreeMap<Arc<str>, TopicId>,
    /// The topics by their names with `.` replaced by `_`. These keys must be unique too.
    collisions/*>topic_ids_by_collision_key*/: BTreeMap<String, TopicId>,
    /// The dynamic configs for all brokers.
    brokers/*>broker_defaults*/: Configs,
    /// The dynamic configs of individual brokers.
    broker/*>broker_configs*/: BTreeMap<NodeId, Configs>,
    /// The configs of consumer groups, by group id.
    groups/*>group_configs*/: BTreeMap<String, Configs>,
    /// The cluster-wide settings in each node's configuration file, as the node has reported them.
    files/*>config_files*/: BTreeMap<NodeId, NodeFile>,
    /// The recorded cluster-wide settings, which replace those in the nodes' files.
    cluster_settings: Option<Configs>,
    /// The effective settings of the local broker.
    settings: BrokerSettings,
    /// The finalized level of each feature.
    features: BTreeMap<String, u16>,
    /// The lowest Raft group id that a new partition may get.
    next_group: GroupId,
    /// The next unused replica id.
    next_replica: u64,
    /// The next unused node id.
    next_node: i32,
    /// The number of membership changes started so far, in partitions and in the metadata group.
    /// Each takes its epoch from this counter.
    changes/*>reconfiguration_count*/: u32,
    /// The epoch of the latest change to `voters` or `learners`.
    members_epoch: u32,
    /// The first producer id that has not been allocated.
    next_producer: i64,
    partition_count: u64,
    /// The users, ACLs, quotas and security entries.
    policy: Policy,
    pairs: Arc<Pairs>,
}

impl Default for Image {
    fn default() -> Self {
        Self::new(Arc::new(Local::default()))
    }
}

impl Image {
    /// Creates an empty image, to which no record has been applied.
    pub fn new(local: Arc<Local>) -> Self {
        let mut image = Self {
            local,
            cluster: None,
            nodes: BTreeMap::new(),
            voters: Vec::new(),
            learners: Vec::new(),
            admitted: BTreeMap::new(),
            members_most: 0,
            load: Load::default(),
            moving: BTreeSet::new(),
            topics: BTreeMap::new(),
            names: BTreeMap::new(),
            collisions: BTreeMap::new(),
            brokers: Configs::new(),
            broker: BTreeMap::new(),
            groups: BTreeMap::new(),
            files: BTreeMap::new(),
            cluster_settings: None,
            settings: BrokerSettings::resolve(&Layers::default()),
            features: BTreeMap::new(),
            // Group 0 is the metadata group, and 0 is not a valid replica id.
            next_group: GroupId(1),
            next_replica: 1,
            next_node: 1,
            changes: 0,
            members_epoch: 0,
            next_producer: 0,
            partition_count: 0,
            policy: Policy::default(),
            pairs: Arc::default(),
        };
        image.settings = BrokerSettings::resolve(&image.layers());
        image
    }

    /// Returns the cluster id, or `None` before the first record.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns the registered nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    #[inline]
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Returns the target voters of the controller quorum. Empty until they are recorded.
    pub fn voters(&self) -> &[Member] {
        &self.voters
    }

    /// Returns the target non-voting replicas of the metadata group.
    pub fn learners(&self) -> &[Member] {
        &self.learners
    }

    /// Returns the epoch of the metadata group's target membership. It is 0 for the initial
    /// members, and grows with each change.
    pub fn members_epoch(&self) -> u32 {
        self.members_epoch
    }

    /// Returns the number of membership changes started so far, in partitions and in the metadata
    /// group.
    pub fn changes/*>reconfiguration_count*/(&self) -> u32 {
        self.changes
    }

    /// Returns the nodes that may join and have not registered yet.
    pub fn admitted(&self) -> impl Iterator<Item = &Admitted> {
        self.admitted.values()
    }

    /// Returns the cluster's feature level, which determines the records and peer messages in use.
    /// Every node supports it.
    #[inline]
    pub fn level/*>feature_level*/(&self) -> u16 {
        self.features.get(LEVEL_FEATURE).copied().unwrap_or(1)
    }

    /// Returns each move in progress, with its topic and partition.
    pub fn moves(&self) -> impl Iterator<Item = (&Topic, &Partition, &Moving)> {
        self.moving.iter().filter_map(|(topic, partition)| {
            let topic = self.topic(*topic)?;
            let partition = topic.partition(*partition)?;
            Some((topic, partition, partition.moving.as_deref()?))
        })
    }

    /// Returns the highest possible replication factor for a new partition: the number of nodes
    /// that are not leaving, including initial members that have not registered yet.
    pub fn replicas_max(&self) -> usize {
        self.hosts().count()
    }

    /// Returns the replica and leader counts of each core.
    pub(crate) fn load(&self) -> &Load {
        &self.load
    }

    /// Returns all topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.names.values().filter_map(|id| self.topic(*id))
    }

    #[inline]
    pub fn topic(&self, id: TopicId) -> Option<&Topic> {
        self.topics.get(&id).map(|topic| &**topic)
    }

    #[inline]
    pub fn topic_named(&self, name: &str) -> Option<&Topic> {
        self.names.get(name).and_then(|id| self.topic(*id))
    }

    /// Returns the topic whose name equals `name` if `.` and `_` count as the same character.
    pub(crate) fn colliding/*>colliding_topic*/(&self, name: &str) -> Option<&Topic> {
        let id = self.collisions.get(&collision_key(name))?;
        self.topic(*id)
    }

    /// Returns the total number of partitions in all topics.
    pub fn partition_count(&self) -> u64 {
        self.partition_count
    }

    /// Returns the effective settings of a topic, or the defaults if the topic doesn't exist.
    pub fn settings/*>topic_settings*/(&self, topic: TopicId) -> TopicSettings {
        match self.topic(topic) {
            Some(topic) => topic.settings.clone(),
            None => TopicSettings::resolve(&Configs::new(), &self.layers()),
        }
    }

    /// Returns the effective settings of the local broker.
    pub fn broker_settings(&self) -> &BrokerSettings {
        &self.settings
    }

    /// Returns the local node's id and static configuration.
    pub fn local(&self) -> &Local {
        &self.local
    }

    /// Returns the dynamic configs that are set for all brokers.
    pub fn brokers_configs/*>broker_defaults*/(&self) -> &BTreeMap<String, String> {
        &self.brokers
    }

    /// Returns the dynamic configs that are set for one broker, if any.
    pub fn broker_configs(&self, node: NodeId) -> Option<&BTreeMap<String, String>> {
        self.broker.get(&node)
    }

    /// Returns the configs that are set on a consumer group, if any.
    pub fn group_configs(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        self.groups.get(group)
    }

    /// Returns the ids of the groups on which configs are set.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// Returns the effective settings of a group, or `None` if it has no configs and uses the
    /// defaults.
    pub fn own_group_settings/*>custom_group_settings*/(&self, group: &str) -> Option<GroupSettings> {
        let configs = self.groups.get(group)?;
        Some(GroupSettings::resolve(configs, &self.layers()))
    }

    /// Returns the effective settings of a group.
    pub fn group_settings(&self, group: &str) -> GroupSettings {
        let custom = self.own_group_settings(group);
        custom.unwrap_or(self.settings.each_group)
    }

    /// Returns the finalized level of each feature.
    pub fn features(&self) -> &BTreeMap<String, u16> {
        &self.features
    }

    /// Returns the lowest Raft group id that a new partition may get. Lower ids are never used
    /// again.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// Returns the next replica id. No replica has ever had this id or a higher one.
    pub fn next_replica(&self) -> u64 {
        self.next_replica
    }

    /// Returns the next node id. No node has ever had this id or a higher one.
    pub(crate) fn next_node(&self) -> NodeId {
        NodeId(self.next_node)
    }

    /// Returns the first producer id that has not been allocated. Lower ids are in use, or may
    /// still be handed out.
    pub fn next_producer(&self) -> i64 {
        self.next_producer
    }

    /// Returns the config layers of the local broker.
    pub(crate) fn layers(&self) -> Layers<'_> {
        Layers {
            broker: self.broker.get(&self.local.node()),
            brokers: Some(&self.brokers),
            local: Some(&self.local),
            cluster: self.cluster_settings.as_ref(),
            members_most: self.members_most,
        }
    }

    /// Applies a committed record, and returns what it has changed.
    ///
    /// # Panics
    /// If the record contradicts the image, for example by an unknown topic or a gap between
    /// partitions. That is a bug, because each record is planned against the image that it changes.
    pub fn apply(&mut self, record: &Record) -> Change {
        match record {
            Record::Cluster(id) => {
                assert!(
                    self.cluster.is_none_or(|current| current == *id),
                    "the cluster id never changes"
                );
                self.cluster = Some(*id);
                Change::Nothing
            }
            Record::Node(node) => {
                self.register(node);
                Change::Nothing
            }
            Record::Voters(voters) => self.choose_voters(voters),
            Record::Learners(learners) => self.choose_learners(learners),
            Record::Admitted(admitted) => self.admit(admitted),
            Record::NodeRemoved(node) => self.forget(*node),
            Record::TopicCreated(created) => {
                self.insert(created);
                Change::TopicCreated { topic: created.id }
            }
            Record::PartitionsAdded { topic, partitions } => {
                self.add_partitions(*topic, partitions);
                Change::PartitionsAdded { topic: *topic }
            }
            Record::TopicDeleted(topic) => self.remove(*topic),
            Record::Moving {
                topic,
                partition,
                moving,
            } => self.begin_move(*topic, *partition, moving),
            Record::Moved {
                topic,
                partition,
                replicas,
            } => self.end_move(*topic, *partition, replicas),
            Record::ConfigsChanged(changed) => self.configure(changed),
            Record::TopicPinned { topic, is_pinned } => self.pin(*topic, *is_pinned),
            Record::Mirror(topic, target) => self.set_mirror(*topic, target),
            Record::Pair(change) => self.change_pair(change),
            Record::NodeFile(file) => self.note_file(file),
            Record::ClusterSettings(values) => self.record_settings(values),
            Record::ProducerIds { next } => {
                assert!(
                    *next >= self.next_producer,
                    "producer ids are never given twice"
                );
                self.next_producer = *next;
                Change::Nothing
            }
            Record::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
                Change::Nothing
            }
            Record::Policy(change) => {
                self.policy.apply(change);
                Change::Nothing
            }
            Record::Snapshot(snapshot) => {
                self.restore(snapshot);
                Change::Everything
            }
        }
    }

    /// Adds a new topic, and updates the indexes and counters.
    fn insert/*>insert_topic*/(&mut self, created: &TopicCreated) {
        self.count(created.id, 0, &created.partitions);
        let mut configs = created.configs.clone();
        keep_durable(&created.name, &mut configs);
        let topic = Topic {
            id: created.id,
            name: created.name.clone(),
            partitions: created.partitions.clone(),
            settings: TopicSettings::resolve(&configs, &self.layers()),
            configs,
            is_pinned: false,
            mirror: None,
            source_settings: SourceSettings::new(),
        };
        let previous = self.names.insert(created.name.as_str().into(), created.id);
        assert!(previous.is_none(), "a name belongs to one topic");
        self.collisions
            .insert(collision_key(&created.name), created.id);
        let previous = self.topics.insert(created.id, Arc::new(topic));
        assert!(previous.is_none(), "an id is never reused");
    }

    /// Appends partitions to an existing topic.
    fn add_partitions(&mut self, id: TopicId, partitions: &[Partition]) {
        let first_index = self.topic(id).map(Topic::partition_count);
        let first_index = first_index.expect("partitions are added to a topic");
        self.count(id, first_index, partitions);
        let topic = self.topics.get_mut(&id).expect("the topic exists");
        Arc::make_mut(topic)
            .partitions
            .extend_from_slice(partitions);
    }

    /// Updates the load, the id counters and the set of moves for new partitions. Their indexes
    /// must be consecutive, starting at `first_index`.
    fn count/*>account_for_partitions*/(&mut self, topic: TopicId, first_index: u32, partitions: &[Partition]) {
        for (partition, index) in partitions.iter().zip(first_index..) {
            assert_eq!(i64::from(partition.index.0), i64::from(index), "no gaps");
            self.load.add(partition);
            let after = GroupId(partition.group.0 + 1);
            self.next_group = self.next_group.max(after);
            for replica in partition.members() {
                self.next_replica = self.next_replica.max(replica.id + 1);
            }
            if partition.moving.is_some() {
                self.moving.insert((topic, partition.index));
            }
        }
        self.partition_count += partitions.len() as u64;
    }

    /// Removes a topic, and updates the indexes and counters.
    fn remove/*>remove_topic*/(&mut self, id: TopicId) -> Change {
        let topic = self
            .topics
            .remove(&id)
            .expect("only an existing topic is deleted");
        self.names.remove(topic.name.as_str());
        self.collisions.remove(&collision_key(&topic.name));
        self.partition_count -= topic.partitions.len() as u64;
        for partition in &topic.partitions {
            self.load.remove(partition);
            self.moving.remove(&(id, partition.index));
        }
        Change::TopicDeleted {
            topic: id,
            groups: topic
                .partitions
                .iter()
                .map(|p| (p.index, p.group))
                .collect(),
        }
    }
}

#[cfg(test)]
#[path = "image_test.rs"]
mod tests;
