//! Plans the start, cancellation and completion of partition reassignments (*moves*).

use corelog_base::{NodeId, PartitionIndex, RaftMember, TopicId};

use super::cluster::check_moves_supported;
use super::pins::plan_pin;
use super::topics::check_assignments;
use crate::record::{MetadataRecord, MoveReason, PartitionMove, PartitionRegistration};
use crate::{Error, ErrorKind, MetadataImage, ObservedState, TopicImage, is_internal};

/// A client's request to move the replicas of one partition, or to cancel its move.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    pub topic: String,
    pub partition: PartitionIndex,
    /// The target nodes, with the preferred leader first. `None` cancels the move in progress.
    pub nodes: Option<Vec<NodeId>>,
}

/// Returns an error message if cancelling this move is pointless, because the planner would start
/// it again at once.
fn cancellation_refusal(
    image: &MetadataImage,
    topic: &TopicImage,
    moving: &PartitionMove,
    current: &[NodeId],
) -> Option<String> {
    if let Some(node) = current.iter().find(|node| image.is_drained(**node)) {
        return Some(format!(
            "broker {node} is being drained: `corelog cluster undrain {node}` lets its replicas stay"
        ));
    }
    let is_due = moving.reason == MoveReason::MissingReplicas && is_internal(&topic.name);
    is_due.then(|| {
        "the cluster gives internal topics the replicas that their replication factor requires, so it would start this move again"
            .to_owned()
    })
}

/// Returns the records that start or cancel a partition's reassignment.
///
/// Naming nodes, or cancelling a balancing move, also pins the topic. With `keep_factor`, a change
/// of the replication factor is refused.
///
/// # Errors
/// `UnknownTopic`, also where the topic has no such partition; `NoReassignmentInProgress`,
/// `InvalidReplicaAssignment`, `InvalidReplicationFactor`, `InvalidRequest` while the cluster is
/// forming.
pub fn plan_reassign(
    image: &MetadataImage,
    observed: &ObservedState,
    request: &Reassignment,
    keep_factor: bool,
) -> Result<Vec<MetadataRecord>, Error> {
    let name = &request.topic;
    let topic = require_topic(image, name)?;
    let Some(partition) = topic.partition(request.partition) else {
        let message = format!("topic {name} has no partition {}", request.partition.0);
        return Err(Error::new(ErrorKind::UnknownTopic, message));
    };

    let current: Vec<NodeId> = partition.replica_nodes();
    // A cancellation is a move back to the current replicas.
    let nodes = match (&request.nodes, &partition.moving) {
        (Some(nodes), _) => nodes,
        (None, Some(moving)) => match cancellation_refusal(image, topic, moving, &current) {
            None => &current,
            Some(message) => return Err(Error::new(ErrorKind::InvalidReplicaAssignment, message)),
        },
        (None, None) => {
            let message = "no reassignment of this partition is under way";
            return Err(Error::new(ErrorKind::NoReassignmentInProgress, message));
        }
    };

    if request.nodes.is_some() {
        check_assignments(image, std::slice::from_ref(nodes), nodes.len())?;
        image.check_cordons(
            nodes
                .iter()
                .filter(|node| !partition.target_nodes().contains(node) && !current.contains(node)),
        )?;
    }
    check_not_drained(image, nodes, &current)?;

    if keep_factor && nodes.len() != current.len() {
        let current_count = current.len();
        let requested_count = nodes.len();
        let message = format!(
            "the partition has {current_count} replicas, and {requested_count} are requested"
        );
        return Err(Error::new(ErrorKind::InvalidReplicationFactor, message));
    }

    let unreachable = nodes.iter().find(|node| observed.unreachable.contains(node));
    if let Some(node) =
        unreachable.filter(|_| request.nodes.is_some() && !observed.reaches_majority(nodes))
    {
        let message =
            format!("broker {node} can't be reached, and the others would be no quorum without it");
        return Err(Error::new(ErrorKind::InvalidReplicaAssignment, message));
    }

    let mut next_id = image.next_replica();
    let moving = build_move(partition, nodes, MoveReason::Requested, &mut next_id);
    let record = moving.map(|moving| move_record(topic.id, partition, moving));
    if record.is_some() {
        check_moves_supported(image)?;
    }

    // Without a pin, the planner could undo the assignment, or repeat the cancelled move.
    let is_balancing = |moving: &PartitionMove| moving.reason == MoveReason::Balance;
    let should_pin =
        request.nodes.is_some() || partition.moving.as_deref().is_some_and(is_balancing);
    let pinned = plan_pin(topic).filter(|_| should_pin);

    Ok(record.into_iter().chain(pinned).collect())
}

/// Checks that no node of `target` is being drained, unless it is among the `current` replicas.
fn check_not_drained(
    image: &MetadataImage,
    target: &[NodeId],
    current: &[NodeId],
) -> Result<(), Error> {
    let is_refused = |node: &&NodeId| image.is_drained(**node) && !current.contains(node);
    if let Some(node) = target.iter().find(is_refused) {
        let message = format!("broker {node} is being drained, so it takes no new replicas");
        return Err(Error::new(ErrorKind::InvalidReplicaAssignment, message));
    }
    Ok(())
}

/// Returns the topic with this name, or an `UnknownTopic` error.
pub(super) fn require_topic<'a>(
    image: &'a MetadataImage,
    name: &str,
) -> Result<&'a TopicImage, Error> {
    let topic = image.topic_named(name);
    topic.ok_or_else(|| Error::new(ErrorKind::UnknownTopic, format!("there is no topic {name}")))
}

/// Returns the metadata record that starts or redirects the partition's move.
pub(super) fn move_record(
    topic: TopicId,
    partition: &PartitionRegistration,
    moving: PartitionMove,
) -> MetadataRecord {
    MetadataRecord::MoveStarted { topic, partition: partition.index, moving }
}

/// Returns the move that brings the partition to `nodes`, or `None` if that is already its target.
///
/// A node that may already have a replica keeps its replica id, because a node can't have two
/// replicas of one group. New replicas take their ids from `next_id`.
pub(super) fn build_move(
    partition: &PartitionRegistration,
    nodes: &[NodeId],
    reason: MoveReason,
    next_id: &mut u64,
) -> Option<PartitionMove> {
    if partition.target_nodes() == nodes {
        return None;
    }

    let mut member = |node: &NodeId| {
        let existing = partition.members().find(|member| member.node == *node);
        existing.copied().unwrap_or_else(|| {
            let id = *next_id;
            *next_id += 1;
            RaftMember { node: *node, id }
        })
    };
    let target: Vec<RaftMember> = nodes.iter().map(&mut member).collect();

    // Remember the replicas of earlier targets, which may have become members already.
    let others = partition.members();
    let others = others.filter(|m| !target.contains(m) && !partition.replicas.contains(m));

    Some(PartitionMove { leftover_members: others.copied().collect(), target, reason, epoch: 0 })
}

/// Returns the record that completes a move, after the partition's leader has reported that its
/// group has exactly these `replicas`.
///
/// `epoch` is that of the move which the group has followed. A late or repeated report, which
/// doesn't match the current move, yields no record.
pub fn plan_move_completion(
    image: &MetadataImage,
    topic: TopicId,
    partition: PartitionIndex,
    replicas: &[RaftMember],
    epoch: u32,
) -> Vec<MetadataRecord> {
    let stored = image.topic(topic).and_then(|t| t.partition(partition));
    let Some(moving) = stored.and_then(|partition| partition.moving.as_ref()) else {
        return Vec::new();
    };

    let is_reported = |member: &RaftMember| replicas.contains(member);
    if moving.epoch != epoch
        || moving.target.len() != replicas.len()
        || !moving.target.iter().all(is_reported)
    {
        return Vec::new();
    }

    vec![MetadataRecord::MoveCompleted { topic, partition, replicas: moving.target.clone() }]
}

#[cfg(test)]
#[path = "moves_test.rs"]
mod tests;
