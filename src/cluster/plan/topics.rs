//! Topics come and go.

use std::collections::BTreeSet;

use corelog_base::{ColdSort, CollectTree, Member, NodeId, PartitionIndex, TopicId};

use super::configs::{refuse, topic_config};
use super::moves::record;
use super::pairs::exclude_deleted;
use super::pins::has_pins;
use crate::Observed;
use crate::config::{BALANCE, ConfigSource, TAKES_DEAD_LETTERS, broker_definition};
use crate::names::{TRANSACTION_STATE, check_topic_name, is_internal};
use crate::placement::{Placed, Placer};
use crate::record::{LEVEL_OF_MOVES, MoveReason, Moving, Partition, Record, TopicCreated};
use crate::{Error, Image, Kind, Topic};

/// Of one topic.
pub const PARTITIONS_PER_TOPIC_MAX: u32 = 50_000;
/// Of the cluster: a group costs memory on every core that knows of it.
pub const PARTITIONS_MAX: u64 = 500_000;

/// A topic that is to be created.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TopicSpec {
    pub name: String,
    /// -1 takes the default, and is needed where `assignments` are given.
    pub partitions: i32,
    /// -1 takes the default, and is needed where `assignments` are given.
    pub replication: i16,
    /// The nodes of each partition's replicas, by index; empty lets the cluster place them.
    pub assignments: Vec<(PartitionIndex, Vec<NodeId>)>,
    /// As sent: a name without a value is refused.
    pub configs: Vec<(String, Option<String>)>,
}

impl TopicSpec {
    /// A topic of which only the name is given. That of an internal topic is complete, because the controller may run a
    /// version that takes it for any other.
    pub fn by_default(image: &Image, name: &str) -> Self {
        let named = Self {
            name: name.to_owned(),
            partitions: -1,
            replication: -1,
            ..Self::default()
        };
        named.completed(image)
    }

    /// An internal topic is compacted, and has defaults of its own for all that is left open.
    fn completed(mut self, image: &Image) -> Self {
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
            self.replication = i16::try_from(image.internal_replication(&self.name)).unwrap_or(1);
        }
        self.configs.retain(|(name, _)| name != "cleanup.policy");
        for (name, value) in [
            ("cleanup.policy", "compact"),
            ("compression.type", "producer"),
            ("segment.bytes", "104857600"),
        ] {
            if self.configs.iter().all(|(given, _)| given != name) {
                self.configs.push((name.to_owned(), Some(value.to_owned())));
            }
        }
        self
    }

    /// A dead-letter topic, as Kafka creates it by itself.
    pub fn for_dead_letters(name: &str) -> Self {
        let configs = [
            (TAKES_DEAD_LETTERS, "true"),
            ("message.timestamp.type", "CreateTime"),
        ];
        Self {
            name: name.to_owned(),
            partitions: -1,
            replication: -1,
            assignments: Vec::new(),
            configs: configs
                .map(|(name, value)| (name.to_owned(), Some(value.to_owned())))
                .into(),
        }
    }
}

/// What occurs more than once: Kafka refuses all of it in one request.
pub fn repeated<T: Ord + Copy>(all: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    all.filter(|one| !seen.insert(*one)).collect_tree()
}

/// The records that create a topic under a fresh random id.
///
/// # Errors
/// `InvalidTopic`, `TopicExists`, `InvalidPartitions`, `InvalidReplicationFactor`,
/// `InvalidReplicaAssignment`, `InvalidConfig`, `InvalidRequest`, `PolicyViolation`.
pub fn plan_create_topic(
    image: &Image,
    observed: &Observed,
    spec: &TopicSpec,
    id: TopicId,
) -> Result<Vec<Record>, Error> {
    assert!(image.topic(id).is_none(), "ids are fresh");
    check_topic_name(&spec.name)?;
    let spec = &spec.clone().completed(image);
    let name = &spec.name;
    if image.topic_named(name).is_some() {
        let why = format!("topic {name} exists already");
        return Err(Error::new(Kind::TopicExists, why));
    }
    if let Some(other) = image.colliding(name) {
        let why = format!(
            "topic {name} collides with the existing topic {}",
            other.name
        );
        return Err(Error::new(Kind::InvalidTopic, why));
    }
    let replicas = if spec.assignments.is_empty() {
        placed(image, observed, spec)?
    } else {
        assigned(image, observed, spec)?
    };
    let count = u32::try_from(replicas.len()).unwrap_or(u32::MAX);
    check_count(image, name, 0, count)?;
    let mut configs = std::collections::BTreeMap::new();
    for (name, value) in &spec.configs {
        let (definition, value) = topic_config(name, value.as_deref())?;
        if configs.insert(definition.name.to_string(), value).is_some() {
            let why = format!("configuration {name} is given twice");
            return Err(Error::new(Kind::InvalidRequest, why));
        }
    }
    refuse(image.layers().topic_contradictions(&configs), &configs)?;
    let is_pinned = !spec.assignments.is_empty() && !configs.contains_key(BALANCE);
    if is_pinned && !has_pins(image) {
        configs.insert(BALANCE.to_owned(), "false".to_owned());
    }
    let pin = Record::TopicPinned {
        topic: id,
        is_pinned,
    };
    let pin = (is_pinned && has_pins(image)).then_some(pin);
    let (partitions, later) = begin(
        image,
        observed,
        (id, 0),
        replicas,
        why_there(&spec.assignments),
    );
    let created = Record::TopicCreated(TopicCreated {
        id,
        name: name.clone(),
        partitions,
        configs,
    });
    Ok([created].into_iter().chain(pin).chain(later).collect())
}

/// Within the bounds of a topic and of the cluster.
pub(super) fn check_count(image: &Image, name: &str, have: u32, more: u32) -> Result<(), Error> {
    if have.saturating_add(more) > PARTITIONS_PER_TOPIC_MAX {
        let why = format!("topic {name} would exceed {PARTITIONS_PER_TOPIC_MAX} partitions");
        return Err(Error::new(Kind::InvalidPartitions, why));
    }
    if image.partition_count() + u64::from(more) > PARTITIONS_MAX {
        let why = format!("the cluster would exceed {PARTITIONS_MAX} partitions");
        return Err(Error::new(Kind::PolicyViolation, why));
    }
    Ok(())
}

/// New partitions as they begin, and the records that give them more members afterwards. A group needs a majority to
/// begin, so those that can't be reached are no members yet where the others would be none. `first` is the index of the
/// first one.
pub(super) fn begin(
    image: &Image,
    observed: &Observed,
    (topic, first): (TopicId, u32),
    placed: Vec<Placed>,
    reason: MoveReason,
) -> (Vec<Partition>, Vec<Record>) {
    let mut ids = image.next_replica()..;
    let mut member = |node: NodeId| Member {
        node,
        id: ids.next().expect("2^64 ids are enough"),
    };
    let mut later = Vec::new();
    let placed = placed.into_iter().zip(first..);
    let partitions = placed.map(|(placed, index)| {
        let mut partition = Partition {
            index: PartitionIndex(i32::try_from(index).expect("counts are bounded")),
            group: placed.group,
            replicas: placed.nodes.iter().copied().map(&mut member).collect(),
            moving: None,
        };
        if !observed.reaches_majority(&placed.nodes) && image.level() >= LEVEL_OF_MOVES {
            let moving = Moving {
                target: partition.replicas.clone(),
                others: Vec::new(),
                reason,
                epoch: 0,
            };
            later.push(record(topic, &partition, moving));
            partition
                .replicas
                .retain(|m| !observed.unreachable.contains(&m.node));
        }
        partition
    });
    (partitions.collect(), later)
}

/// Nodes that somebody has named are waited for, however long they are away.
pub(super) fn why_there<T>(assignments: &[T]) -> MoveReason {
    if assignments.is_empty() {
        MoveReason::Replicas
    } else {
        MoveReason::Asked
    }
}

/// The built-in default asks for no more replicas than there are nodes, because the cluster may have shrunk. What somebody
/// has set counts as it is.
fn default_replication(image: &Image) -> usize {
    let definition = broker_definition("default.replication.factor").expect("a name of the table");
    let mut values = image.layers().broker_values(definition);
    let is_built_in = values
        .next()
        .is_none_or(|(source, _)| source == ConfigSource::Default);
    let default = usize::from(image.broker_settings().replication_default);
    if is_built_in {
        default.min(image.replicas_max()).max(1)
    } else {
        default
    }
}

fn placed(image: &Image, observed: &Observed, spec: &TopicSpec) -> Result<Vec<Placed>, Error> {
    let count = match spec.partitions {
        -1 => image.broker_settings().partitions_default,
        count => u32::try_from(count).unwrap_or(0),
    };
    if count == 0 {
        let why = "the number of partitions must be positive, or -1 for the default";
        return Err(Error::new(Kind::InvalidPartitions, why));
    }
    check_count(image, &spec.name, 0, count)?;
    let replication = match spec.replication {
        -1 => default_replication(image),
        count => usize::try_from(count).unwrap_or(0),
    };
    if replication == 0 {
        let why = "the replication factor must be positive, or -1 for the default";
        return Err(Error::new(Kind::InvalidReplicationFactor, why));
    }
    Placer::new(image, observed, &[]).spread(count, count, replication)
}

fn assigned(image: &Image, observed: &Observed, spec: &TopicSpec) -> Result<Vec<Placed>, Error> {
    if spec.partitions != -1 || spec.replication != -1 {
        let why = "with assignments, the number of partitions and the replication factor are -1";
        return Err(Error::new(Kind::InvalidRequest, why));
    }
    let mut assignments = spec.assignments.clone();
    assignments.cold_sort_by_key(|(index, _)| *index);
    for ((index, _), expected) in assignments.iter().zip(0..) {
        if index.0 != expected {
            let why = "assignments must name each partition once, from 0 on without a gap";
            return Err(Error::new(Kind::InvalidReplicaAssignment, why));
        }
    }
    let replicas: Vec<Vec<NodeId>> = assignments.into_iter().map(|(_, nodes)| nodes).collect();
    let replication = replicas.first().map_or(0, Vec::len);
    check_assignments(image, &replicas, replication)?;
    image.check_cordons(replicas.iter().flatten())?;
    check_reachable(observed, &replicas)?;
    let mut placer = Placer::new(image, observed, &[]);
    Ok(replicas.iter().map(|nodes| placer.assign(nodes)).collect())
}

/// Every partition has `replication` distinct replicas on nodes that exist.
pub(super) fn check_assignments(
    image: &Image,
    replicas: &[Vec<NodeId>],
    replication: usize,
) -> Result<(), Error> {
    let refuse = |why: String| Err(Error::new(Kind::InvalidReplicaAssignment, why));
    for nodes in replicas {
        if nodes.is_empty() {
            return refuse("an assignment has no replicas".into());
        }
        if nodes.len() != replication {
            let have = nodes.len();
            return refuse(format!("{replication} replicas are expected, not {have}"));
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

/// Each new partition has a node that can begin with it.
pub(super) fn check_reachable(observed: &Observed, replicas: &[Vec<NodeId>]) -> Result<(), Error> {
    let is_lost =
        |nodes: &&Vec<NodeId>| nodes.iter().all(|node| observed.unreachable.contains(node));
    match replicas.iter().find(is_lost) {
        None => Ok(()),
        Some(nodes) => {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let why = format!("broker {} can't be reached", nodes.join(" and "));
            Err(Error::new(Kind::InvalidReplicaAssignment, why))
        }
    }
}

/// The records that delete a topic.
///
/// # Errors
/// `UnknownTopicId`, `DeletionDisabled`.
pub fn plan_delete_topic(image: &Image, id: TopicId) -> Result<Vec<Record>, Error> {
    if !image.broker_settings().delete_topics {
        let why = "deleting topics is switched off (delete.topic.enable)";
        return Err(Error::new(Kind::DeletionDisabled, why));
    }
    let mut records = vec![Record::TopicDeleted(id)];
    records.extend(exclude_deleted(image, topic_of(image, id)?));
    Ok(records)
}

pub(super) fn topic_of(image: &Image, id: TopicId) -> Result<&Topic, Error> {
    let unknown = || Error::new(Kind::UnknownTopicId, format!("no topic has the id {id}"));
    image.topic(id).ok_or_else(unknown)
}
