//! Plans the creation and deletion of topics.

use std::collections::BTreeSet;

use corelog_base::{ColdSort, CollectTree, NodeId, PartitionIndex, RaftMember, TopicId};

use super::configs::{check_contradictions, check_enforceable, parse_topic_config};
use super::moves::move_record;
use super::pairs::exclude_deleted_topic;
use super::tier_configs::prepare_new_tiering;
use crate::ObservedState;
use crate::config::{BALANCE_ENABLE, ConfigSource, DEAD_LETTER_ENABLE, broker_definition};
use crate::placement::{PartitionPlacement, PartitionPlacer};
use crate::record::{
    MetadataRecord, MoveReason, PartitionMove, PartitionRegistration, TopicCreated,
};
use crate::topic_names::{SCHEMAS_TOPIC, TRANSACTION_STATE, check_topic_name, is_internal};
use crate::{Error, ErrorKind, MetadataImage, TopicImage};

/// The most partitions that one topic may have.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 50_000;
/// The most partitions that the cluster may have. Each costs memory on every core that tracks it.
pub const PARTITIONS_MAX: u64 = 500_000;

/// The parameters of a topic to create, as in CreateTopics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicSpec {
    pub name: String,
    /// The number of partitions, or -1 for the default. Must be -1 with `assignments`.
    pub partitions: i32,
    /// The replication factor, or -1 for the default. Must be -1 with `assignments`.
    pub replication: i16,
    /// The replica nodes of each partition. If empty, the cluster chooses them.
    pub assignments: Vec<(PartitionIndex, Vec<NodeId>)>,
    /// The topic's configuration as the client sent it. A key without a value is refused.
    pub configs: Vec<(String, Option<String>)>,
}

impl TopicSpec {
    /// Returns the parameters for a topic of which only the name is given.
    ///
    /// Those of an internal topic are filled in here, because the controller may run a release that
    /// treats it as an ordinary topic.
    pub fn with_defaults(image: &MetadataImage, name: &str) -> Self {
        if name == SCHEMAS_TOPIC && image.has_registry() {
            return Self::for_schemas(image);
        }

        let spec =
            Self { name: name.to_owned(), partitions: -1, replication: -1, ..Self::default() };
        spec.with_internal_defaults(image)
    }

    /// Makes an internal topic compacted, and fills in its own defaults. Returns other topics
    /// unchanged.
    fn with_internal_defaults(mut self, image: &MetadataImage) -> Self {
        if !is_internal(&self.name) {
            return self;
        }

        let settings = image.broker_settings();
        if self.assignments.is_empty() && self.partitions == -1 {
            let count = match self.name.as_str() {
                TRANSACTION_STATE => settings.transactions.state_partitions,
                _ => settings.groups.offsets_partitions,
            };
            self.partitions = i32::try_from(count).unwrap_or(1);
        }
        if self.assignments.is_empty() && self.replication == -1 {
            self.replication =
                i16::try_from(image.internal_topic_replication(&self.name)).unwrap_or(1);
        }

        self.configs.retain(|(name, _)| name != "cleanup.policy");
        for (name, value) in [
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            // 100 MiB.
            ("segment.bytes", "104857600"),
        ] {
            if self.configs.iter().all(|(given, _)| given != name) {
                self.configs.push((name.to_owned(), Some(value.to_owned())));
            }
        }

        self
    }

    /// Returns the parameters of the schema registry's topic.
    pub fn for_schemas(image: &MetadataImage) -> Self {
        let configs = [
            ("cleanup.policy", "compact"),
            ("durability", "disk"),
            // A batch may have a schema of 1 MiB with its escapes, and may be mirrored.
            ("max.message.bytes", "8388608"),
            ("segment.bytes", "104857600"),
        ];
        Self {
            name: SCHEMAS_TOPIC.to_owned(),
            partitions: 1,
            replication: image.replicas_max().min(3) as i16,
            assignments: Vec::new(),
            configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        }
    }

    /// Returns the parameters with which Kafka automatically creates a dead-letter topic.
    pub fn for_dead_letters(name: &str) -> Self {
        let configs = [(DEAD_LETTER_ENABLE, "true"), ("message.timestamp.type", "CreateTime")];
        Self {
            name: name.to_owned(),
            partitions: -1,
            replication: -1,
            assignments: Vec::new(),
            configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        }
    }
}

/// Returns the items that occur more than once. Kafka refuses every occurrence of such an item in a
/// request.
pub fn find_duplicates<T: Ord + Copy>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).collect_tree()
}

/// Returns the records that create a topic. `id` must be a new random id.
///
/// # Errors
/// `InvalidTopic`, `TopicExists`, `InvalidPartitions`, `InvalidReplicationFactor`,
/// `InvalidReplicaAssignment`, `InvalidConfig`, `InvalidRequest`, `PolicyViolation`.
pub fn plan_create_topic(
    image: &MetadataImage,
    observed: &ObservedState,
    spec: &TopicSpec,
    id: TopicId,
) -> Result<Vec<MetadataRecord>, Error> {
    assert!(image.topic(id).is_none(), "the topic id is already in use");
    check_topic_name(&spec.name)?;

    let spec = &spec.clone().with_internal_defaults(image);
    let name = &spec.name;
    if image.topic_named(name).is_some() {
        let message = format!("topic {name} exists already");
        return Err(Error::new(ErrorKind::TopicExists, message));
    }
    if let Some(other) = image.colliding_topic(name) {
        let message = format!("topic {name} collides with the existing topic {}", other.name);
        return Err(Error::new(ErrorKind::InvalidTopic, message));
    }

    let replicas = if spec.assignments.is_empty() {
        place_automatically(image, observed, spec)?
    } else {
        place_as_assigned(image, observed, spec)?
    };
    let count = u32::try_from(replicas.len()).unwrap_or(u32::MAX);
    check_partition_limits(image, name, 0, count)?;

    let mut configs = std::collections::BTreeMap::new();
    for (name, value) in &spec.configs {
        let (definition, value) = parse_topic_config(name, value.as_deref())?;
        check_enforceable(image, definition.name, &value)?;
        if configs.insert(definition.name.to_string(), value).is_some() {
            let message = format!("configuration {name} is given twice");
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    }
    prepare_new_tiering(image, name, &mut configs)?;
    check_contradictions(image.layers().topic_contradictions(&configs), &configs)?;

    // Explicit assignments pin the topic, unless the request sets the balancing itself.
    let is_pinned = !spec.assignments.is_empty() && !configs.contains_key(BALANCE_ENABLE);
    let pin = is_pinned.then_some(MetadataRecord::TopicPinned { topic: id, is_pinned });

    let (partitions, moves) =
        build_partitions(image, observed, id, 0, replicas, initial_move_reason(&spec.assignments));
    let created =
        MetadataRecord::TopicCreated(TopicCreated { id, name: name.clone(), partitions, configs });
    Ok([created].into_iter().chain(pin).chain(moves).collect())
}

/// Checks that a topic with `current` partitions can get `added` more within the limits of a topic
/// and of the cluster.
pub(super) fn check_partition_limits(
    image: &MetadataImage,
    name: &str,
    current: u32,
    added: u32,
) -> Result<(), Error> {
    if current.saturating_add(added) > PARTITIONS_PER_TOPIC_MAX {
        let message = format!("topic {name} would exceed {PARTITIONS_PER_TOPIC_MAX} partitions");
        return Err(Error::new(ErrorKind::InvalidPartitions, message));
    }
    if image.partition_count() + u64::from(added) > PARTITIONS_MAX {
        let message = format!("the cluster would exceed {PARTITIONS_MAX} partitions");
        return Err(Error::new(ErrorKind::PolicyViolation, message));
    }

    Ok(())
}

/// Turns placements into new partitions, numbered from `first_index`. Also returns the moves that
/// add their unreachable replicas later.
///
/// A Raft group needs a majority to start. So a partition without a reachable majority starts with
/// only its reachable nodes.
pub(super) fn build_partitions(
    image: &MetadataImage,
    observed: &ObservedState,
    topic: TopicId,
    first_index: u32,
    placed: Vec<PartitionPlacement>,
    reason: MoveReason,
) -> (Vec<PartitionRegistration>, Vec<MetadataRecord>) {
    let mut ids = image.next_replica()..;
    let mut member =
        |node: NodeId| RaftMember { node, id: ids.next().expect("2^64 ids are enough") };

    let mut moves = Vec::new();
    let partitions = placed.into_iter().zip(first_index..).map(|(placement, index)| {
        let mut partition = PartitionRegistration {
            index: PartitionIndex(i32::try_from(index).expect("counts are bounded")),
            group: placement.group,
            replicas: placement.nodes.iter().copied().map(&mut member).collect(),
            moving: None,
        };
        if !observed.reaches_majority(&placement.nodes) && !image.is_forming() {
            let moving = PartitionMove {
                target: partition.replicas.clone(),
                leftover_members: Vec::new(),
                reason,
                epoch: 0,
            };
            moves.push(move_record(topic, &partition, moving));
            partition.replicas.retain(|m| !observed.unreachable.contains(&m.node));
        }
        partition
    });

    (partitions.collect(), moves)
}

/// Returns the reason for the moves that complete new partitions. With explicit assignments, such a
/// move waits for its nodes however long they are down.
pub(super) fn initial_move_reason<T>(assignments: &[T]) -> MoveReason {
    if assignments.is_empty() { MoveReason::MissingReplicas } else { MoveReason::Requested }
}

/// Returns the replication factor for a topic that specifies none.
///
/// The built-in default is capped at the number of nodes, because the cluster may have shrunk. A
/// configured value applies as it is.
fn default_replication(image: &MetadataImage) -> usize {
    let definition = broker_definition("default.replication.factor").expect("the key is defined");
    let mut values = image.layers().broker_values(definition);
    let is_built_in = values.next().is_none_or(|(source, _)| source == ConfigSource::Default);

    let default = usize::from(image.broker_settings().replication_default);
    if is_built_in { default.min(image.replicas_max()).max(1) } else { default }
}

/// Chooses nodes and cores for the partitions of a new topic without assignments.
fn place_automatically(
    image: &MetadataImage,
    observed: &ObservedState,
    spec: &TopicSpec,
) -> Result<Vec<PartitionPlacement>, Error> {
    let count = match spec.partitions {
        -1 => image.broker_settings().partitions_default,
        count => u32::try_from(count).unwrap_or(0),
    };
    if count == 0 {
        let message = "the number of partitions must be positive, or -1 for the default";
        return Err(Error::new(ErrorKind::InvalidPartitions, message));
    }
    check_partition_limits(image, &spec.name, 0, count)?;

    let replication = match spec.replication {
        -1 => default_replication(image),
        count => usize::try_from(count).unwrap_or(0),
    };
    if replication == 0 {
        let message = "the replication factor must be positive, or -1 for the default";
        return Err(Error::new(ErrorKind::InvalidReplicationFactor, message));
    }

    // The caller refuses an invalid config afterwards, because Kafka reports it last.
    let parsed =
        spec.configs.iter().flat_map(|(name, value)| parse_topic_config(name, value.as_deref()));
    let configs = parsed.map(|(definition, value)| (definition.name.to_owned(), value)).collect();

    let placer = PartitionPlacer::new(image, observed, &spec.name, &[]);
    placer.place_partitions(count, count, replication, &configs)
}

/// Validates a new topic's explicit assignments, and chooses a core for each partition.
fn place_as_assigned(
    image: &MetadataImage,
    observed: &ObservedState,
    spec: &TopicSpec,
) -> Result<Vec<PartitionPlacement>, Error> {
    if spec.partitions != -1 || spec.replication != -1 {
        let message =
            "with assignments, the number of partitions and the replication factor must be -1";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }

    let mut assignments = spec.assignments.clone();
    assignments.cold_sort_by_key(|(index, _)| *index);
    for ((index, _), expected) in assignments.iter().zip(0..) {
        if index.0 != expected {
            let message = "assignments must name each partition once, from 0 on without a gap";
            return Err(Error::new(ErrorKind::InvalidReplicaAssignment, message));
        }
    }

    let replicas: Vec<Vec<NodeId>> = assignments.into_iter().map(|(_, nodes)| nodes).collect();
    let replication = replicas.first().map_or(0, Vec::len);
    check_assignments(image, &replicas, replication)?;
    image.check_cordons(replicas.iter().flatten())?;
    check_reachable(observed, &replicas)?;

    let mut placer = PartitionPlacer::new(image, observed, &spec.name, &[]);
    Ok(replicas.iter().map(|nodes| placer.assign(nodes)).collect())
}

/// Checks that each partition has `replication` replicas on distinct, registered nodes.
pub(super) fn check_assignments(
    image: &MetadataImage,
    replicas: &[Vec<NodeId>],
    replication: usize,
) -> Result<(), Error> {
    let refuse = |message: String| Err(Error::new(ErrorKind::InvalidReplicaAssignment, message));
    for nodes in replicas {
        if nodes.is_empty() {
            return refuse("an assignment has no replicas".into());
        }
        if nodes.len() != replication {
            let actual = nodes.len();
            return refuse(format!("{replication} replicas are expected, not {actual}"));
        }

        let mut seen = BTreeSet::new();
        for node in nodes {
            if image.node(*node).is_none() {
                return refuse(format!("broker {node} is not registered"));
            }
            if !seen.insert(*node) {
                return refuse(format!("broker {node} is assigned twice to one partition"));
            }
        }
    }

    Ok(())
}

/// Checks that each new partition has at least one reachable node to start on.
pub(super) fn check_reachable(
    observed: &ObservedState,
    replicas: &[Vec<NodeId>],
) -> Result<(), Error> {
    let is_lost =
        |nodes: &&Vec<NodeId>| nodes.iter().all(|node| observed.unreachable.contains(node));
    match replicas.iter().find(is_lost) {
        None => Ok(()),
        Some(nodes) => {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let message = format!("broker {} can't be reached", nodes.join(" and "));
            Err(Error::new(ErrorKind::InvalidReplicaAssignment, message))
        }
    }
}

/// Returns the records that delete a topic.
///
/// # Errors
/// `UnknownTopicId`, `DeletionDisabled`.
pub fn plan_delete_topic(image: &MetadataImage, id: TopicId) -> Result<Vec<MetadataRecord>, Error> {
    if !image.broker_settings().delete_topics {
        let message = "deleting topics is switched off (delete.topic.enable)";
        return Err(Error::new(ErrorKind::DeletionDisabled, message));
    }

    let topic = require_topic_by_id(image, id)?;
    if image.is_owned_by_registry(topic) {
        let message =
            "this topic holds the schema registry: turn registry.listen off on all nodes first";
        return Err(Error::new(ErrorKind::PolicyViolation, message));
    }

    let mut records = vec![MetadataRecord::TopicDeleted(id)];
    records.extend(exclude_deleted_topic(image, topic));
    records.extend(image.guard_ids_after_unknown_loss(topic));
    Ok(records)
}

/// Returns the topic with this id, or an `UnknownTopicId` error.
pub(super) fn require_topic_by_id(
    image: &MetadataImage,
    id: TopicId,
) -> Result<&TopicImage, Error> {
    let unknown = || Error::new(ErrorKind::UnknownTopicId, format!("no topic has the id {id}"));
    image.topic(id).ok_or_else(unknown)
}
