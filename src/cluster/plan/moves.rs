//! Partitions get other replicas.

use corelog_base::{Member, NodeId, PartitionIndex, TopicId};

use super::cluster::check_level;
use super::pins::pin;
use super::topics::check_assignments;
use crate::record::{MoveReason, Moving, Partition, Record};
use crate::{Error, Image, Kind, Observed, Topic, is_internal};

/// Where somebody wants a partition's replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The preferred leader first. None cancels what moves the partition.
    pub nodes: Option<Vec<NodeId>>,
}

/// What stands against cancelling this move: the cluster would plan it again at once.
fn comes_again(image: &Image, topic: &Topic, moving: &Moving, there: &[NodeId]) -> Option<String> {
    if let Some(node) = there.iter().find(|node| image.is_drained(**node)) {
        return Some(format!(
            "broker {node} is being drained: `corelog cluster undrain {node}` lets its replicas stay"
        ));
    }
    let is_due = moving.reason == MoveReason::Replicas && is_internal(&topic.name);
    is_due.then(|| {
        "the cluster gives internal topics the replicas that their replication factor asks for, so it would start this move again"
            .to_owned()
    })
}

/// The records that move a partition's replicas to other nodes, or back to where they are. That pins the
/// topic. `keeps_count` refuses another number of replicas.
///
/// # Errors
/// `UnknownTopic`, also where the topic has no such partition; `NothingMoves`,
/// `InvalidReplicaAssignment`, `InvalidReplicationFactor`, `InvalidRequest` while some node runs an older version.
pub fn plan_reassign(
    image: &Image,
    observed: &Observed,
    asked: &Reassignment,
    keeps_count: bool,
) -> Result<Vec<Record>, Error> {
    let name = &asked.topic;
    let topic = named(image, name)?;
    let Some(partition) = topic.partition(asked.partition) else {
        let why = format!("topic {name} has no partition {}", asked.partition.0);
        return Err(Error::new(Kind::UnknownTopic, why));
    };
    let there: Vec<NodeId> = partition.replica_nodes();
    let nodes = match (&asked.nodes, &partition.moving) {
        (Some(nodes), _) => nodes,
        (None, Some(moving)) => match comes_again(image, topic, moving, &there) {
            None => &there,
            Some(why) => return Err(Error::new(Kind::InvalidReplicaAssignment, why)),
        },
        (None, None) => {
            let why = "no reassignment of this partition is under way";
            return Err(Error::new(Kind::NothingMoves, why));
        }
    };
    if asked.nodes.is_some() {
        check_assignments(image, std::slice::from_ref(nodes), nodes.len())?;
        image.check_cordons(
            nodes
                .iter()
                .filter(|node| !partition.target_nodes().contains(node) && !there.contains(node)),
        )?;
    }
    let drained = |node: &&NodeId| image.is_drained(**node) && !there.contains(node);
    if let Some(node) = nodes.iter().find(drained) {
        let why = format!("broker {node} is being drained, so it takes no new replicas");
        return Err(Error::new(Kind::InvalidReplicaAssignment, why));
    }
    if keeps_count && nodes.len() != there.len() {
        let have = there.len();
        let want = nodes.len();
        let why = format!("the partition has {have} replicas, and {want} are asked for");
        return Err(Error::new(Kind::InvalidReplicationFactor, why));
    }
    let silent = nodes
        .iter()
        .find(|node| observed.unreachable.contains(node));
    if let Some(node) =
        silent.filter(|_| asked.nodes.is_some() && !observed.reaches_majority(nodes))
    {
        let why =
            format!("broker {node} can't be reached, and the others would be no quorum without it");
        return Err(Error::new(Kind::InvalidReplicaAssignment, why));
    }
    let mut ids = image.next_replica();
    let moving = toward(partition, nodes, MoveReason::Asked, &mut ids);
    let record = moving.map(|moving| record(topic.id, partition, moving));
    if record.is_some() {
        check_level(image)?;
    }
    let is_balanced = |moving: &Moving| moving.reason == MoveReason::Balance;
    let is_named = asked.nodes.is_some() || partition.moving.as_deref().is_some_and(is_balanced);
    let pinned = pin(image, topic).filter(|_| is_named);
    Ok(record.into_iter().chain(pinned).collect())
}

pub(super) fn named<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, Error> {
    let topic = image.topic_named(name);
    topic.ok_or_else(|| Error::new(Kind::UnknownTopic, format!("there is no topic {name}")))
}

pub(super) fn record(topic: TopicId, partition: &Partition, moving: Moving) -> Record {
    Record::Moving {
        topic,
        partition: partition.index,
        moving,
    }
}

/// What brings a partition to these nodes; None if that is so already, or under way. A node that may have a
/// replica keeps it: two of one group would be one too many. `next_id` is the next id of a replica that nobody has
/// had.
pub(super) fn toward(
    partition: &Partition,
    nodes: &[NodeId],
    reason: MoveReason,
    next_id: &mut u64,
) -> Option<Moving> {
    if partition.target_nodes() == nodes {
        return None;
    }
    let mut member = |node: &NodeId| {
        let known = partition.members().find(|member| member.node == *node);
        known.copied().unwrap_or_else(|| {
            let id = *next_id;
            *next_id += 1;
            Member { node: *node, id }
        })
    };
    let target: Vec<Member> = nodes.iter().map(&mut member).collect();
    let others = partition.members();
    let others = others.filter(|m| !target.contains(m) && !partition.replicas.contains(m));
    Some(Moving {
        others: others.copied().collect(),
        target,
        reason,
        epoch: 0,
    })
}

/// The record that ends a partition's move, once its group has these members and no others. None if they are not
/// what the cluster wants now: the report is late, or repeated. `epoch` is of the move that the group has followed.
pub fn plan_moved(
    image: &Image,
    topic: TopicId,
    partition: PartitionIndex,
    replicas: &[Member],
    epoch: u32,
) -> Vec<Record> {
    let found = image.topic(topic).and_then(|t| t.partition(partition));
    let Some(moving) = found.and_then(|partition| partition.moving.as_ref()) else {
        return Vec::new();
    };
    let is_there = |member: &Member| replicas.contains(member);
    if moving.epoch != epoch
        || moving.target.len() != replicas.len()
        || !moving.target.iter().all(is_there)
    {
        return Vec::new();
    }
    vec![Record::Moved {
        topic,
        partition,
        replicas: moving.target.clone(),
    }]
}

#[cfg(test)]
#[path = "moves_test.rs"]
mod tests;
