//! The metadata as it stands: all records so far, applied.

mod change;
mod configs;
mod cordons;
mod dead_letters;
mod describe;
mod doubts;
mod enforcement;
mod files;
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

/// A topic, its partitions, and its settings resolved through all layers of configuration.
#[derive(Clone, PartialEq, Debug)]
pub struct Topic {
    pub id: TopicId,
    pub name: String,
    partitions: Vec<Partition>,
    configs: Configs,
    settings: TopicSettings,
    is_pinned: bool,
    mirror: Option<MirrorTarget>,
    source_settings: SourceSettings,
}

impl Topic {
    /// In order of their indexes.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    #[inline]
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    /// Never 0 and at most [`crate::PARTITIONS_PER_TOPIC_MAX`].
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("plans bound the partitions of a topic")
    }

    /// How many replicas the first partition has, or gets if that is under way.
    pub fn replication(&self) -> usize {
        self.partitions.first().map_or(0, |p| p.target().len())
    }

    /// What was set on the topic itself.
    pub fn configs(&self) -> &BTreeMap<String, String> {
        &self.configs
    }

    pub fn settings(&self) -> &TopicSettings {
        &self.settings
    }

    /// None for an ordinary topic, which never had a role.
    pub fn mirror(&self) -> Option<&MirrorTarget> {
        self.mirror.as_ref()
    }

    /// Whether somebody has named nodes for its partitions.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Whether the planner moves its replicas for racks, disks and even shares.
    pub fn is_balanced(&self) -> bool {
        self.settings.balances && !self.is_pinned
    }
}

/// The cluster's metadata. Every core has its own; a clone shares the topics.
#[derive(Clone, PartialEq, Debug)]
pub struct Image {
    /// What this node's own configuration says; no part of the metadata.
    local: Arc<Local>,
    cluster: Option<ClusterId>,
    nodes: BTreeMap<NodeId, Node>,
    voters: Vec<Member>,
    learners: Vec<Member>,
    admitted: BTreeMap<NodeId, Admitted>,
    members_most: u32,
    /// Follows from nodes and topics.
    load: Load,
    /// Follows from topics: the partitions whose members are changing.
    moving: BTreeSet<(TopicId, PartitionIndex)>,
    topics: BTreeMap<TopicId, Arc<Topic>>,
    names: BTreeMap<Arc<str>, TopicId>,
    /// Names with '.' as '_', which must be different too.
    collisions: BTreeMap<String, TopicId>,
    brokers: Configs,
    broker: BTreeMap<NodeId, Configs>,
    /// Of groups of consumers, by their ids.
    groups: BTreeMap<String, Configs>,
    files: BTreeMap<NodeId, NodeFile>,
    cluster_settings: Option<Configs>,
    settings: BrokerSettings,
    features: BTreeMap<String, u16>,
    next_group: GroupId,
    next_replica: u64,
    next_node: i32,
    changes: u32,
    members_epoch: u32,
    next_producer: i64,
    partition_count: u64,
    policy: Policy,
    pairs: Arc<Pairs>,
}

impl Default for Image {
    fn default() -> Self {
        Self::new(Arc::new(Local::default()))
    }
}

impl Image {
    /// Without any record yet.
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
            // 0 is the metadata's own group, and no replica's id.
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

    /// None until the cluster's first record.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// By id.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    #[inline]
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// The replicas of the metadata's group, as the cluster wants them. Empty before they were said.
    pub fn voters(&self) -> &[Member] {
        &self.voters
    }

    /// All other replicas of the metadata's group, as the cluster wants them.
    pub fn learners(&self) -> &[Member] {
        &self.learners
    }

    /// Greater whenever the metadata's group is to have other members. 0 as long as they are the initial ones.
    pub fn members_epoch(&self) -> u32 {
        self.members_epoch
    }

    /// How often members of partitions or of the metadata's group were to change.
    pub fn changes(&self) -> u32 {
        self.changes
    }

    /// Nodes that may join and have not registered yet.
    pub fn admitted(&self) -> impl Iterator<Item = &Admitted> {
        self.admitted.values()
    }

    /// The level of records and of messages between nodes that the cluster has reached: every node knows
    /// it.
    #[inline]
    pub fn level(&self) -> u16 {
        self.features.get(LEVEL_FEATURE).copied().unwrap_or(1)
    }

    /// Partitions whose members are changing, with what changes.
    pub fn moves(&self) -> impl Iterator<Item = (&Topic, &Partition, &Moving)> {
        self.moving.iter().filter_map(|(topic, partition)| {
            let topic = self.topic(*topic)?;
            let partition = topic.partition(*partition)?;
            Some((topic, partition, partition.moving.as_deref()?))
        })
    }

    /// How many replicas a new partition may have: as many as there are nodes for it, with initial members that have
    /// not registered yet.
    pub fn replicas_max(&self) -> usize {
        self.hosts().count()
    }

    /// How many partitions each core leads and holds.
    pub(crate) fn load(&self) -> &Load {
        &self.load
    }

    /// By name.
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

    /// Another topic whose name differs only in '.' and '_'.
    pub(crate) fn colliding(&self, name: &str) -> Option<&Topic> {
        let id = self.collisions.get(&collision_key(name))?;
        self.topic(*id)
    }

    /// Of all topics.
    pub fn partition_count(&self) -> u64 {
        self.partition_count
    }

    /// A topic's settings; those of a topic without configurations if there is none.
    pub fn settings(&self, topic: TopicId) -> TopicSettings {
        match self.topic(topic) {
            Some(topic) => topic.settings.clone(),
            None => TopicSettings::resolve(&Configs::new(), &self.layers()),
        }
    }

    pub fn broker_settings(&self) -> &BrokerSettings {
        &self.settings
    }

    pub fn local(&self) -> &Local {
        &self.local
    }

    /// Set for every broker of the cluster.
    pub fn brokers_configs(&self) -> &BTreeMap<String, String> {
        &self.brokers
    }

    /// Set for one broker.
    pub fn broker_configs(&self, node: NodeId) -> Option<&BTreeMap<String, String>> {
        self.broker.get(&node)
    }

    /// Set for one group of consumers.
    pub fn group_configs(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        self.groups.get(group)
    }

    /// Groups that have configurations, by their ids.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// What a group obeys. None if nothing is set for it: then it obeys what all do.
    pub fn own_group_settings(&self, group: &str) -> Option<GroupSettings> {
        let configs = self.groups.get(group)?;
        Some(GroupSettings::resolve(configs, &self.layers()))
    }

    /// What a group obeys.
    pub fn group_settings(&self, group: &str) -> GroupSettings {
        let own = self.own_group_settings(group);
        own.unwrap_or(self.settings.each_group)
    }

    /// Finalised features and their levels.
    pub fn features(&self) -> &BTreeMap<String, u16> {
        &self.features
    }

    /// Every group below was given out; ids are never reused.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// No replica ever had this id, or one above it.
    pub fn next_replica(&self) -> u64 {
        self.next_replica
    }

    /// No node ever had this id, or one above it.
    pub(crate) fn next_node(&self) -> NodeId {
        NodeId(self.next_node)
    }

    /// Every producer id below was given out, or may still be.
    pub fn next_producer(&self) -> i64 {
        self.next_producer
    }

    pub(crate) fn layers(&self) -> Layers<'_> {
        Layers {
            broker: self.broker.get(&self.local.node()),
            brokers: Some(&self.brokers),
            local: Some(&self.local),
            cluster: self.cluster_settings.as_ref(),
            members_most: self.members_most,
        }
    }

    /// Applies a committed record.
    ///
    /// # Panics
    /// If the record contradicts the image (a topic that is not there, partitions with a gap):
    /// records are planned against the very image that they change, so that is a bug.
    pub fn apply(&mut self, record: &Record) -> Change {
        match record {
            Record::Cluster(id) => {
                assert!(
                    self.cluster.is_none_or(|known| known == *id),
                    "one id for ever"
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

    fn insert(&mut self, created: &TopicCreated) {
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
        let taken = self.names.insert(created.name.as_str().into(), created.id);
        assert!(taken.is_none(), "a name belongs to one topic");
        self.collisions
            .insert(collision_key(&created.name), created.id);
        let taken = self.topics.insert(created.id, Arc::new(topic));
        assert!(taken.is_none(), "an id is never reused");
    }

    fn add_partitions(&mut self, id: TopicId, partitions: &[Partition]) {
        let first = self.topic(id).map(Topic::partition_count);
        let first = first.expect("partitions are added to a topic");
        self.count(id, first, partitions);
        let topic = self.topics.get_mut(&id).expect("it was there");
        Arc::make_mut(topic)
            .partitions
            .extend_from_slice(partitions);
    }

    /// Takes new partitions into account: their indexes follow each other from `first` on.
    fn count(&mut self, topic: TopicId, first: u32, partitions: &[Partition]) {
        for (partition, index) in partitions.iter().zip(first..) {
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

    fn remove(&mut self, id: TopicId) -> Change {
        let topic = self
            .topics
            .remove(&id)
            .expect("a topic that is there is deleted");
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
