//! The metadata image: the state that results from applying all records so far.

mod change;
mod cluster_settings;
mod config_warnings;
mod configs;
mod cordons;
mod dead_letters;
mod describe;
mod directory_copies;
mod enforcement;
mod machines;
mod maintenance;
mod members;
mod offset_floors;
mod pairs;
mod policy;
mod recovery;
mod registry;
mod snapshot;
mod tier;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use corelog_base::{
    GroupId, MirrorTarget, NodeId, Offset, PartitionIndex, RaftMember, SourceSettings, TopicId,
};

pub use self::change::MetadataChange;
use self::configs::protect_internal_topic;
pub use self::describe::{ConfigSynonym, DescribedConfig};
pub use self::directory_copies::{CopyCause, DIRECTORY_COPY_FEATURE, DirectoryCopies};
pub use self::enforcement::{ACL_SCOPE_FEATURE, AclScope, NodeAclMode};
pub use self::machines::MachineKey;
pub(crate) use self::machines::is_machine_key;
use self::pairs::MirrorPairs;
pub use self::registry::SchemaIdGuard;
use crate::config::{ConfigLayers, Configs, StaticBrokerConfig};
use crate::load::ClusterLoad;
use crate::policy::{PolicyChange, SecurityPolicy};
use crate::record::{
    AdmittedNode, LEVEL_FEATURE, MetadataRecord, NodeConfigFile, NodeRegistration, PartitionMove,
    PartitionRegistration, TopicCreated,
};
use crate::topic_names::collision_key;
use crate::{BrokerSettings, ClusterId, GroupSettings, TierMetadata, TopicSettings};

/// The metadata of one topic: its partitions, its configs, and the effective settings that follow
/// from them.
#[derive(Clone, PartialEq, Debug)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: String,
    partitions: Vec<PartitionRegistration>,
    /// The configs that are set on the topic itself.
    configs: Configs,
    settings: TopicSettings,
    /// Whether the replicas were assigned explicitly, which excludes the topic from balancing.
    is_pinned: bool,
    /// The target role in mirroring, or `None` if the topic has never had one.
    mirror: Option<MirrorTarget>,
    /// The settings of the source topic, as the mirror process last stored them.
    source_settings: SourceSettings,
    /// The lowest offset for new records in each recovered partition.
    offset_floors: BTreeMap<PartitionIndex, Offset>,
}

impl TopicImage {
    /// Returns the partitions, ordered by index.
    pub fn partitions(&self) -> &[PartitionRegistration] {
        &self.partitions
    }

    #[inline]
    pub fn partition(&self, index: PartitionIndex) -> Option<&PartitionRegistration> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    /// Returns the number of partitions, from 1 to [`crate::PARTITIONS_PER_TOPIC_MAX`].
    pub fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("plans bound the partitions of a topic")
    }

    /// Returns the number of replicas of the first partition, or its target number during a move.
    pub fn replication_factor(&self) -> usize {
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

    /// Returns whether the topic's records are mirrored back to its former source.
    pub fn is_mirrored_in_reverse(&self) -> bool {
        self.mirror.as_ref().is_some_and(|target| target.reverse)
    }

    /// Returns whether the replicas were assigned explicitly, which excludes the topic from
    /// balancing.
    pub fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Returns whether the planner may move the topic's replicas to balance racks, disks and nodes.
    pub fn allows_balancing(&self) -> bool {
        self.settings.balancing_enabled && !self.is_pinned
    }
}

/// All cluster metadata as of one position in the metadata log. A clone shares the topics with the
/// original.
#[derive(Clone, PartialEq, Debug)]
pub struct MetadataImage {
    /// The local node's static configuration. It is not replicated.
    local: Arc<StaticBrokerConfig>,
    cluster_id: Option<ClusterId>,
    nodes: BTreeMap<NodeId, NodeRegistration>,
    /// The target voters of the controller quorum.
    voters: Vec<RaftMember>,
    /// The target non-voting replicas of the metadata group.
    learners: Vec<RaftMember>,
    /// The nodes that may join and have not registered yet.
    admitted: BTreeMap<NodeId, AdmittedNode>,
    /// The largest number of nodes that the cluster has ever had.
    peak_node_count: u32,
    /// The replica and leader counts per core, derived from `nodes` and `topics`.
    load: ClusterLoad,
    /// The partitions with a move in progress, derived from `topics`.
    moving: BTreeSet<(TopicId, PartitionIndex)>,
    topics: BTreeMap<TopicId, Arc<TopicImage>>,
    topic_ids_by_name: BTreeMap<Arc<str>, TopicId>,
    /// The topics by their names with `.` replaced by `_`. These keys must be unique too.
    topic_ids_by_collision_key: BTreeMap<String, TopicId>,
    /// The dynamic configs for all brokers.
    broker_defaults: Configs,
    /// The dynamic configs of individual brokers.
    broker_configs: BTreeMap<NodeId, Configs>,
    /// The configs of consumer groups, by group id.
    group_configs: BTreeMap<String, Configs>,
    /// The cluster-wide settings in each node's configuration file, as the node has reported them.
    config_files: BTreeMap<NodeId, NodeConfigFile>,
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
    reconfiguration_count: u32,
    /// The epoch of the latest change to `voters` or `learners`.
    members_epoch: u32,
    /// The first producer id that has not been allocated.
    next_producer: i64,
    partition_count: u64,
    /// The users, ACLs, quotas and security entries.
    policy: SecurityPolicy,
    /// The name of each node's machine, derived from the security entries in `policy`.
    machines: BTreeMap<NodeId, String>,
    pairs: Arc<MirrorPairs>,
    tier: Arc<TierMetadata>,
}

impl Default for MetadataImage {
    fn default() -> Self {
        Self::new(Arc::new(StaticBrokerConfig::default()))
    }
}

impl MetadataImage {
    /// Creates an empty image, to which no record has been applied.
    pub fn new(local: Arc<StaticBrokerConfig>) -> Self {
        let mut image = Self {
            local,
            cluster_id: None,
            nodes: BTreeMap::new(),
            voters: Vec::new(),
            learners: Vec::new(),
            admitted: BTreeMap::new(),
            peak_node_count: 0,
            load: ClusterLoad::default(),
            moving: BTreeSet::new(),
            topics: BTreeMap::new(),
            topic_ids_by_name: BTreeMap::new(),
            topic_ids_by_collision_key: BTreeMap::new(),
            broker_defaults: Configs::new(),
            broker_configs: BTreeMap::new(),
            group_configs: BTreeMap::new(),
            config_files: BTreeMap::new(),
            cluster_settings: None,
            settings: BrokerSettings::resolve(&ConfigLayers::default()),
            features: BTreeMap::new(),
            // Group 0 is the metadata group, and 0 is not a valid replica id.
            next_group: GroupId(1),
            next_replica: 1,
            next_node: 1,
            reconfiguration_count: 0,
            members_epoch: 0,
            next_producer: 0,
            partition_count: 0,
            policy: SecurityPolicy::default(),
            machines: BTreeMap::new(),
            pairs: Arc::default(),
            tier: Arc::default(),
        };
        image.settings = BrokerSettings::resolve(&image.layers());
        image
    }

    /// Returns the cluster id, or `None` before the first record.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// Returns the registered nodes, ordered by id.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeRegistration> {
        self.nodes.values()
    }

    #[inline]
    pub fn node(&self, id: NodeId) -> Option<&NodeRegistration> {
        self.nodes.get(&id)
    }

    /// Returns the target voters of the controller quorum. Empty until they are recorded.
    pub fn voters(&self) -> &[RaftMember] {
        &self.voters
    }

    /// Returns the target non-voting replicas of the metadata group.
    pub fn learners(&self) -> &[RaftMember] {
        &self.learners
    }

    /// Returns the epoch of the metadata group's target membership. It is 0 for the initial
    /// members, and grows with each change.
    pub fn members_epoch(&self) -> u32 {
        self.members_epoch
    }

    /// Returns the number of membership changes started so far, in partitions and in the metadata
    /// group.
    pub fn reconfiguration_count(&self) -> u32 {
        self.reconfiguration_count
    }

    /// Returns the nodes that may join and have not registered yet.
    pub fn admitted(&self) -> impl Iterator<Item = &AdmittedNode> {
        self.admitted.values()
    }

    /// Returns the cluster's feature level, which determines the records and peer messages in use.
    /// Every node supports it.
    #[inline]
    pub fn feature_level(&self) -> u16 {
        self.features.get(LEVEL_FEATURE).copied().unwrap_or(1)
    }

    /// Returns whether the cluster is new, and one of the nodes that form it has not registered.
    /// Once a cluster has formed, only registered nodes become voters.
    pub fn is_forming(&self) -> bool {
        self.nodes.is_empty() || self.voters().iter().any(|voter| self.node(voter.node).is_none())
    }

    /// Returns whether an earlier release has left the cluster at a feature level at which this
    /// node doesn't serve. No replica starts until the controller has raised it.
    pub fn needs_raise(&self) -> bool {
        self.cluster_id().is_some() && self.feature_level() < *self.local.feature_levels().start()
    }

    /// Returns each move in progress, with its topic and partition.
    pub fn moves(
        &self,
    ) -> impl Iterator<Item = (&TopicImage, &PartitionRegistration, &PartitionMove)> {
        self.moving.iter().filter_map(|(topic, partition)| {
            let topic = self.topic(*topic)?;
            let partition = topic.partition(*partition)?;
            Some((topic, partition, partition.moving.as_deref()?))
        })
    }

    /// Returns the highest possible replication factor for a new partition: the number of nodes
    /// that are not leaving, including initial members that have not registered yet.
    pub fn replicas_max(&self) -> usize {
        self.placement_candidates().count()
    }

    /// Returns the replica and leader counts of each core.
    pub(crate) fn load(&self) -> &ClusterLoad {
        &self.load
    }

    /// Returns all topics, ordered by name.
    pub fn topics(&self) -> impl Iterator<Item = &TopicImage> {
        self.topic_ids_by_name.values().filter_map(|id| self.topic(*id))
    }

    /// Returns the names of the topics that sort after `after`, in order.
    pub fn topic_names_after(&self, after: &str) -> impl Iterator<Item = &str> + use<'_> {
        let range = (Bound::Excluded(after), Bound::Unbounded);
        let entries = self.topic_ids_by_name.range::<str, _>(range);
        entries.map(|(name, _)| &**name)
    }

    #[inline]
    pub fn topic(&self, id: TopicId) -> Option<&TopicImage> {
        self.topics.get(&id).map(|topic| &**topic)
    }

    #[inline]
    pub fn topic_named(&self, name: &str) -> Option<&TopicImage> {
        self.topic_ids_by_name.get(name).and_then(|id| self.topic(*id))
    }

    /// Returns the topic whose name equals `name` if `.` and `_` count as the same character.
    pub(crate) fn colliding_topic(&self, name: &str) -> Option<&TopicImage> {
        let id = self.topic_ids_by_collision_key.get(&collision_key(name))?;
        self.topic(*id)
    }

    /// Returns the total number of partitions in all topics.
    pub fn partition_count(&self) -> u64 {
        self.partition_count
    }

    /// Returns the effective settings of a topic, or the defaults if the topic doesn't exist.
    pub fn topic_settings(&self, topic: TopicId) -> TopicSettings {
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
    pub fn local(&self) -> &StaticBrokerConfig {
        &self.local
    }

    /// Returns the dynamic configs that are set for all brokers.
    pub fn broker_defaults(&self) -> &BTreeMap<String, String> {
        &self.broker_defaults
    }

    /// Returns the dynamic configs that are set for one broker, if any.
    pub fn broker_configs(&self, node: NodeId) -> Option<&BTreeMap<String, String>> {
        self.broker_configs.get(&node)
    }

    /// Returns the configs that are set on a consumer group, if any.
    pub fn group_configs(&self, group: &str) -> Option<&BTreeMap<String, String>> {
        self.group_configs.get(group)
    }

    /// Returns the ids of the groups on which configs are set.
    pub fn configured_groups(&self) -> impl Iterator<Item = &str> {
        self.group_configs.keys().map(String::as_str)
    }

    /// Returns the effective settings of a group, or `None` if it has no configs and uses the
    /// defaults.
    pub fn custom_group_settings(&self, group: &str) -> Option<GroupSettings> {
        let configs = self.group_configs.get(group)?;
        Some(GroupSettings::resolve(configs, &self.layers()))
    }

    /// Returns the effective settings of a group.
    pub fn group_settings(&self, group: &str) -> GroupSettings {
        let custom = self.custom_group_settings(group);
        custom.unwrap_or(self.settings.group_defaults)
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
    pub(crate) fn layers(&self) -> ConfigLayers<'_> {
        ConfigLayers {
            per_broker: self.broker_configs.get(&self.local.node()),
            broker_defaults: Some(&self.broker_defaults),
            local: Some(&self.local),
            cluster: self.cluster_settings.as_ref(),
            peak_node_count: self.peak_node_count,
        }
    }

    /// Applies a committed record, and returns what it has changed.
    ///
    /// # Panics
    /// If the record contradicts the image, for example by an unknown topic or a gap between
    /// partitions. That is a bug, because each record is planned against the image that it changes.
    pub fn apply(&mut self, record: &MetadataRecord) -> MetadataChange {
        match record {
            MetadataRecord::Cluster(id) => {
                assert!(
                    self.cluster_id.is_none_or(|current| current == *id),
                    "the cluster id never changes"
                );
                self.cluster_id = Some(*id);
                MetadataChange::Nothing
            }
            MetadataRecord::Node(node) => {
                self.register_node(node);
                MetadataChange::Nothing
            }
            MetadataRecord::Voters(voters) => self.set_voters(voters),
            MetadataRecord::Learners(learners) => self.set_learners(learners),
            MetadataRecord::NodeAdmitted(admitted) => self.admit(admitted),
            MetadataRecord::NodeRemoved(node) => self.remove_node(*node),
            MetadataRecord::TopicCreated(created) => {
                self.insert_topic(created);
                MetadataChange::TopicCreated { topic: created.id }
            }
            MetadataRecord::PartitionsAdded { topic, partitions } => {
                self.add_partitions(*topic, partitions);
                MetadataChange::PartitionsAdded { topic: *topic }
            }
            MetadataRecord::TopicDeleted(topic) => self.remove_topic(*topic),
            MetadataRecord::MoveStarted { topic, partition, moving } => {
                self.begin_move(*topic, *partition, moving)
            }
            MetadataRecord::MoveCompleted { topic, partition, replicas } => {
                self.end_move(*topic, *partition, replicas)
            }
            MetadataRecord::ConfigsChanged(changed) => self.apply_config_changes(changed),
            MetadataRecord::TopicPinned { topic, is_pinned } => self.set_pinned(*topic, *is_pinned),
            MetadataRecord::Mirror(topic, target) => self.set_mirror(*topic, target),
            MetadataRecord::Pair(change) => self.apply_pair_change(change),
            MetadataRecord::Tier(change) => self.apply_tier_change(change),
            MetadataRecord::OffsetFloor(floor) => self.set_offset_floor(floor),
            MetadataRecord::NodeConfigFile(file) => self.set_config_file(file),
            MetadataRecord::ClusterSettings(values) => self.set_cluster_settings(values),
            MetadataRecord::ProducerIds { next } => {
                assert!(*next >= self.next_producer, "producer ids are never given twice");
                self.next_producer = *next;
                MetadataChange::Nothing
            }
            MetadataRecord::Feature { name, level } => {
                self.features.insert(name.clone(), *level);
                MetadataChange::Nothing
            }
            MetadataRecord::Policy(change) => {
                self.policy.apply(change);
                if matches!(change, PolicyChange::Entry(entry) if is_machine_key(&entry.key)) {
                    self.update_machines();
                }
                MetadataChange::Nothing
            }
            MetadataRecord::Snapshot(snapshot) => {
                self.restore(snapshot);
                MetadataChange::Everything
            }
        }
    }

    /// Adds a new topic, and updates the indexes and counters.
    fn insert_topic(&mut self, created: &TopicCreated) {
        self.account_for_partitions(created.id, 0, &created.partitions);
        let mut configs = created.configs.clone();
        protect_internal_topic(&created.name, &mut configs);
        let topic = TopicImage {
            id: created.id,
            name: created.name.clone(),
            partitions: created.partitions.clone(),
            settings: TopicSettings::resolve(&configs, &self.layers()),
            configs,
            is_pinned: false,
            mirror: None,
            source_settings: SourceSettings::new(),
            offset_floors: BTreeMap::new(),
        };

        self.track_tiered_topic(&topic);
        let previous = self.topic_ids_by_name.insert(created.name.as_str().into(), created.id);
        assert!(previous.is_none(), "a name belongs to one topic");
        self.topic_ids_by_collision_key.insert(collision_key(&created.name), created.id);
        let previous = self.topics.insert(created.id, Arc::new(topic));
        assert!(previous.is_none(), "an id is never reused");
    }

    /// Appends partitions to an existing topic.
    fn add_partitions(&mut self, id: TopicId, partitions: &[PartitionRegistration]) {
        let first_index = self.topic(id).map(TopicImage::partition_count);
        let first_index = first_index.expect("partitions are added to a topic");
        self.account_for_partitions(id, first_index, partitions);
        let topic = self.topics.get_mut(&id).expect("the topic exists");
        Arc::make_mut(topic).partitions.extend_from_slice(partitions);
    }

    /// Updates the load, the id counters and the set of moves for new partitions. Their indexes
    /// must be consecutive, starting at `first_index`.
    fn account_for_partitions(
        &mut self,
        topic: TopicId,
        first_index: u32,
        partitions: &[PartitionRegistration],
    ) {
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
    fn remove_topic(&mut self, id: TopicId) -> MetadataChange {
        let topic = self.topics.remove(&id).expect("only an existing topic is deleted");
        self.topic_ids_by_name.remove(topic.name.as_str());
        self.topic_ids_by_collision_key.remove(&collision_key(&topic.name));
        Arc::make_mut(&mut self.tier).delete_topic(id);

        self.partition_count -= topic.partitions.len() as u64;
        for partition in &topic.partitions {
            self.load.remove(partition);
            self.moving.remove(&(id, partition.index));
        }

        MetadataChange::TopicDeleted {
            topic: id,
            groups: topic.partitions.iter().map(|p| (p.index, p.group)).collect(),
        }
    }
}

#[cfg(test)]
#[path = "image_test.rs"]
mod tests;
