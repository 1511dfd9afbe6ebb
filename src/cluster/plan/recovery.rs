//! Plans a forced reconfiguration: a partition that has lost its quorum for good continues with one
//! of its replicas.

use corelog_base::{NodeId, Offset, OffsetNumbering, PartitionIndex, RaftMember, TopicId};

use super::cluster::check_moves_supported;
use super::layout::{PlanOrigin, PlannedLayout, ReplicaRole};
use super::moves::move_record;
use crate::ObservedState;
use crate::record::{
    MetadataRecord, MoveReason, NodeState, OffsetFloor, PartitionMove, PartitionRegistration,
};
use crate::{Error, ErrorKind, MetadataImage};

/// The replica with which a partition continues after it has lost its quorum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SurvivingReplica {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// The replica's node and its id before the recovery.
    pub replica: RaftMember,
    /// The end of the replica's log, and the numbering after it. `None` keeps the offset floor.
    pub log_end: Option<(Offset, OffsetNumbering)>,
}

impl SurvivingReplica {
    /// A placeholder for the replica id, which means that no replica is left and the partition
    /// restarts empty on that node.
    pub const EMPTY_REPLICA_ID: u64 = 0;
}

/// Returns the records that drop all replicas of a partition except the survivor, and then restore
/// the replication factor.
///
/// The survivor gets a new replica id: see
/// [`PartitionRegistration::forced_successor`](crate::PartitionRegistration::forced_successor). New
/// replicas go to other nodes. If there are too few, they wait for the lost nodes to return.
///
/// # Errors
/// `UnknownTopic`, also if there is no such partition or replica. `InvalidRequest` if the partition
/// has a leader and all its nodes, or the cluster is forming.
pub fn plan_force_reconfigure(
    image: &MetadataImage,
    observed: &ObservedState,
    survivor: &SurvivingReplica,
) -> Result<Vec<MetadataRecord>, Error> {
    check_moves_supported(image)?;

    let SurvivingReplica { topic, partition, replica, .. } = *survivor;
    let stored = image.topic(topic).and_then(|t| t.partition(partition));
    let is_empty = replica.id == SurvivingReplica::EMPTY_REPLICA_ID;
    let stored = stored.filter(|p| is_empty || p.members().any(|member| *member == replica));
    let Some(partition) = stored else {
        let message = "the partition has changed: list its remaining replicas again";
        return Err(Error::new(ErrorKind::UnknownTopic, message));
    };

    let is_lost = |node: &NodeId| observed.unreachable.contains(node);
    let is_offline = observed.leaderless.contains(&partition.group);
    let lacks_node = !is_empty && partition.members().any(|member| is_lost(&member.node));
    if !is_offline && !lacks_node || is_lost(&replica.node) {
        let message = "the replicas of this partition are available: it gets a leader by itself";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }

    let nodes = nodes_after_recovery(image, observed, partition, replica.node);
    // An empty replica takes the same steps, so that its term exceeds those of the lost replicas.
    let mut ids = image.next_replica()..;
    let replica = if is_empty {
        RaftMember { id: ids.next().expect("2^64 ids are enough"), ..replica }
    } else {
        replica
    };

    let members = nodes.into_iter().zip(ids);
    let moving = PartitionMove {
        target: members.map(|(node, id)| RaftMember { node, id }).collect(),
        leftover_members: Vec::new(),
        reason: MoveReason::MissingReplicas,
        epoch: 0,
    };
    let shrink = MetadataRecord::MoveCompleted {
        topic,
        partition: partition.index,
        replicas: vec![replica],
    };

    let mut records = Vec::from_iter(offset_floor_record(image, survivor));
    records.extend(image.topic(topic).and_then(|topic| image.guard_ids_after_recovery(topic)));
    records.extend([shrink, move_record(topic, partition, moving)]);
    Ok(records)
}

/// Returns the record that sets the partition's offset floor for a recovery, if that changes.
fn offset_floor_record(
    image: &MetadataImage,
    survivor: &SurvivingReplica,
) -> Option<MetadataRecord> {
    let SurvivingReplica { topic, partition, .. } = *survivor;
    let (end, numbering) = survivor.log_end?;
    let offset = image.topic(topic)?.next_offset_floor(partition, end, numbering);

    if offset == image.offset_floor(topic, partition) {
        return None;
    }
    Some(MetadataRecord::OffsetFloor(OffsetFloor { topic, partition, offset }))
}

/// Returns the partition's target nodes after a recovery, starting with the survivor's.
fn nodes_after_recovery(
    image: &MetadataImage,
    observed: &ObservedState,
    partition: &PartitionRegistration,
    survivor: NodeId,
) -> Vec<NodeId> {
    let layout = PlannedLayout::new(image, observed, PlanOrigin::Request);
    let previous = partition.target().iter().map(|member| member.node);
    let factor = previous.len();

    let mut nodes = vec![survivor];
    while nodes.len() < factor
        && let Ok(node) = layout.best_node(partition, &nodes, ReplicaRole::Follower)
    {
        nodes.push(node);
    }

    // If too few nodes are eligible, fill up with the previous ones, which may return.
    for node in previous {
        let registered = image.node(node);
        let stays = registered.is_some_and(|node| node.state != NodeState::Leaving);
        if nodes.len() < factor && stays && !nodes.contains(&node) {
            nodes.push(node);
        }
    }

    nodes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster, create, id, spec};
    use crate::{plan_maintenance, plan_move_completion};

    fn lost(nodes: &[i32]) -> ObservedState {
        ObservedState {
            unreachable: nodes.iter().copied().map(NodeId).collect(),
            ..ObservedState::default()
        }
    }

    /// Returns a cluster with one partition of three replicas, and its first replica as the
    /// survivor.
    fn three_replicas(nodes: i32) -> (MetadataImage, SurvivingReplica) {
        let mut image = cluster(nodes);
        let mut new_topic = spec("t", 1);
        new_topic.replication = 3;
        let _ = create(&mut image, id(1), &new_topic);

        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let survivor = SurvivingReplica {
            log_end: None,
            topic: id(1),
            partition: partition.index,
            replica: partition.replicas[0],
        };
        (image, survivor)
    }

    #[test]
    fn the_replica_that_is_left_becomes_another_member_and_gets_others() {
        let (mut image, survivor) = three_replicas(5);
        let nodes: Vec<NodeId> = {
            let partition = &image.topic(id(1)).unwrap().partitions()[0];
            partition.replicas.iter().map(|member| member.node).collect()
        };
        let observed = lost(&[nodes[1].0, nodes[2].0]);

        let records = plan_force_reconfigure(&image, &observed, &survivor).unwrap();
        let _ = apply(&mut image, &records);

        let partition = image.topic(id(1)).unwrap().partitions()[0].clone();
        assert_eq!(partition.replicas, [survivor.replica]);
        let heir = *partition.forced_successor(nodes[0]).unwrap();
        assert!(heir.node == nodes[0] && heir.id > survivor.replica.id);

        // There is one replica per node, and none on the lost nodes.
        let members: Vec<NodeId> = partition.members().map(|member| member.node).collect();
        assert_eq!((members.len(), members[0]), (3, nodes[0]));
        assert!(!members.contains(&nodes[1]) && !members.contains(&nodes[2]));
        assert!(image.next_replica() > heir.id);

        // A repeated request fails, because the replica has a new id.
        let again = plan_force_reconfigure(&image, &observed, &survivor).unwrap_err();
        assert!(again.message.contains("has changed"), "{again}");

        let moving = partition.moving.unwrap();
        let topic = survivor.topic;
        let index = survivor.partition;
        let records = plan_move_completion(&image, topic, index, &moving.target, moving.epoch);
        let _ = apply(&mut image, &records);
        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        assert_eq!(
            (&partition.replicas, partition.forced_successor(nodes[0])),
            (&moving.target, None)
        );
    }

    #[test]
    fn replicas_wait_for_lost_nodes_only_where_there_are_no_others() {
        let (mut image, survivor) = three_replicas(3);
        let others = (0..3).filter(|node| *node != survivor.replica.node.0);
        let mut observed = lost(&others.collect::<Vec<_>>());

        let records = plan_force_reconfigure(&image, &observed, &survivor).unwrap();
        let _ = apply(&mut image, &records);
        observed.lost = observed.unreachable.clone();
        assert_eq!(plan_maintenance(&image, &observed), []);

        for node in [3, 4] {
            let _ = image.apply(&MetadataRecord::Node(crate::testing::node(node)));
        }
        for _ in 0..2 {
            let records = plan_maintenance(&image, &observed);
            let _ = apply(&mut image, &records);
        }

        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let mut target: Vec<i32> = partition.target().iter().map(|member| member.node.0).collect();
        target.sort_unstable();
        assert_eq!(target, [survivor.replica.node.0, 3, 4]);

        // The survivor is still part of the target.
        let heir = partition.forced_successor(survivor.replica.node).unwrap();
        assert!(partition.target().contains(heir));
    }

    #[test]
    fn a_partition_without_a_leader_goes_on_although_its_nodes_are_there() {
        for id in [None, Some(SurvivingReplica::EMPTY_REPLICA_ID)] {
            let (mut image, mut survivor) = three_replicas(3);
            let before = image.next_replica();
            survivor.replica.id = id.unwrap_or(survivor.replica.id);
            let partition = |image: &MetadataImage| {
                image.topic(survivor.topic).unwrap().partitions()[0].clone()
            };
            assert!(plan_force_reconfigure(&image, &lost(&[]), &survivor).is_err());

            let observed = ObservedState {
                leaderless: [partition(&image).group].into(),
                ..ObservedState::default()
            };
            let records = plan_force_reconfigure(&image, &observed, &survivor).unwrap();
            let _ = apply(&mut image, &records);

            let partition = partition(&image);
            assert_eq!(partition.replicas[0].id >= before, id.is_some());
            assert!(
                partition.forced_successor(survivor.replica.node).unwrap().id
                    > partition.replicas[0].id
            );
            assert_eq!(partition.members().count(), 3);
        }
    }

    #[test]
    fn nothing_is_given_up_while_all_replicas_are_there() {
        let (image, survivor) = three_replicas(3);
        let error =
            plan_force_reconfigure(&image, &ObservedState::default(), &survivor).unwrap_err();
        assert!(error.message.contains("by itself"), "{error}");
        let error = plan_force_reconfigure(&image, &lost(&[survivor.replica.node.0]), &survivor)
            .unwrap_err();
        assert!(error.message.contains("by itself"), "{error}");
    }
}
