//! A partition whose quorum is lost for good goes on with one of its replicas.

use corelog_base::{Member, NodeId, PartitionIndex, TopicId};

use super::cluster::check_level;
use super::layout::{Layout, Origin, Role};
use super::moves::record;
use crate::Observed;
use crate::record::{LEVEL_OF_SURVIVORS, MoveReason, Moving, Node, NodeState, Partition, Record};
use crate::{Error, Image, Kind};

/// The replica that a partition goes on with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Survivor {
    pub topic: TopicId,
    pub partition: PartitionIndex,
    /// As it is now.
    pub replica: Member,
}

impl Survivor {
    /// In the place of a replica's id: no replica is left, and the partition starts empty on that node.
    pub const EMPTY: u64 = 0;
}

/// The records that give up all replicas of a partition but one. That one gets another id: see
/// [`Partition::heir`](crate::Partition::heir). From it, as many replicas are made as there were: on other nodes, and
/// if these are too few, on lost ones, once they are there again.
///
/// # Errors
/// `UnknownTopic`, also where there is no such partition or replica; `InvalidRequest` if the partition has a leader and all its nodes, or some node
/// runs an older version.
pub fn plan_force_reconfigure(
    image: &Image,
    observed: &Observed,
    asked: &Survivor,
) -> Result<Vec<Record>, Error> {
    check_level(image)?;
    let is_old = |node: &&Node| *node.versions.end() < LEVEL_OF_SURVIVORS;
    let mut there = image
        .nodes()
        .filter(|node| !observed.unreachable.contains(&node.id));
    if let Some(node) = there.find(is_old) {
        let why = format!(
            "node {} runs an older version of corelog, which would delete the replica that is left: start the newer version \
             there first",
            node.id
        );
        return Err(Error::new(Kind::InvalidRequest, why));
    }
    let Survivor {
        topic,
        partition,
        replica,
    } = *asked;
    let found = image.topic(topic).and_then(|t| t.partition(partition));
    let is_empty = replica.id == Survivor::EMPTY;
    let found = found.filter(|p| is_empty || p.members().any(|member| *member == replica));
    let Some(partition) = found else {
        let why = "the partition has changed: look at what is left of it again";
        return Err(Error::new(Kind::UnknownTopic, why));
    };
    let is_lost = |node: &NodeId| observed.unreachable.contains(node);
    let is_offline = observed.leaderless.contains(&partition.group);
    let lacks_node = !is_empty && partition.members().any(|member| is_lost(&member.node));
    if !is_offline && !lacks_node || is_lost(&replica.node) {
        let why = "the replicas of this partition are there: it gets a leader by itself";
        return Err(Error::new(Kind::InvalidRequest, why));
    }
    let nodes = nodes_after(image, observed, partition, replica.node);
    // An empty replica goes the same way, so that its term is above those of the lost ones.
    let mut ids = image.next_replica()..;
    let replica = if is_empty {
        Member {
            id: ids.next().expect("ids don't end"),
            ..replica
        }
    } else {
        replica
    };
    let members = nodes.into_iter().zip(ids);
    let moving = Moving {
        target: members.map(|(node, id)| Member { node, id }).collect(),
        others: Vec::new(),
        reason: MoveReason::Replicas,
        epoch: 0,
    };
    let alone = Record::Moved {
        topic,
        partition: partition.index,
        replicas: vec![replica],
    };
    Ok(vec![alone, record(topic, partition, moving)])
}

/// The nodes that a partition has its replicas on after a recovery, the survivor's first.
fn nodes_after(
    image: &Image,
    observed: &Observed,
    partition: &Partition,
    first: NodeId,
) -> Vec<NodeId> {
    let layout = Layout::new(image, observed, Origin::Request);
    let before = partition.target().iter().map(|member| member.node);
    let factor = before.len();
    let mut nodes = vec![first];
    while nodes.len() < factor
        && let Ok(node) = layout.best(partition, &nodes, Role::Follower)
    {
        nodes.push(node);
    }
    for node in before {
        let known = image.node(node);
        let stays = known.is_some_and(|node| node.state != NodeState::Leaving);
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
    use crate::{plan_moved, plan_steps};

    fn lost(nodes: &[i32]) -> Observed {
        Observed {
            unreachable: nodes.iter().copied().map(NodeId).collect(),
            ..Observed::default()
        }
    }

    /// A topic with three replicas, of which the first one is asked for.
    fn three(nodes: i32) -> (Image, Survivor) {
        let mut image = cluster(nodes);
        let mut wanted = spec("t", 1);
        wanted.replication = 3;
        let _ = create(&mut image, id(1), &wanted);
        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let survivor = Survivor {
            topic: id(1),
            partition: partition.index,
            replica: partition.replicas[0],
        };
        (image, survivor)
    }

    #[test]
    fn the_replica_that_is_left_becomes_another_member_and_gets_others() {
        let (mut image, asked) = three(5);
        let there: Vec<NodeId> = {
            let partition = &image.topic(id(1)).unwrap().partitions()[0];
            partition
                .replicas
                .iter()
                .map(|member| member.node)
                .collect()
        };
        let observed = lost(&[there[1].0, there[2].0]);
        let records = plan_force_reconfigure(&image, &observed, &asked).unwrap();
        let _ = apply(&mut image, &records);
        let partition = image.topic(id(1)).unwrap().partitions()[0].clone();
        assert_eq!(partition.replicas, [asked.replica]);
        let heir = *partition.heir(there[0]).unwrap();
        assert!(heir.node == there[0] && heir.id > asked.replica.id);
        // One of a node, and none of those that are lost.
        let members: Vec<NodeId> = partition.members().map(|member| member.node).collect();
        assert_eq!((members.len(), members[0]), (3, there[0]));
        assert!(!members.contains(&there[1]) && !members.contains(&there[2]));
        assert!(image.next_replica() > heir.id);
        // Asked again, the replica is another one.
        let again = plan_force_reconfigure(&image, &observed, &asked).unwrap_err();
        assert!(again.message.contains("has changed"), "{again}");

        let moving = partition.moving.unwrap();
        let topic = asked.topic;
        let index = asked.partition;
        let records = plan_moved(&image, topic, index, &moving.target, moving.epoch);
        let _ = apply(&mut image, &records);
        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        assert_eq!(
            (&partition.replicas, partition.heir(there[0])),
            (&moving.target, None)
        );
    }

    #[test]
    fn replicas_wait_for_lost_nodes_only_where_there_are_no_others() {
        let (mut image, asked) = three(3);
        let others = (0..3).filter(|node| *node != asked.replica.node.0);
        let mut observed = lost(&others.collect::<Vec<_>>());
        let records = plan_force_reconfigure(&image, &observed, &asked).unwrap();
        let _ = apply(&mut image, &records);
        observed.lost = observed.unreachable.clone();
        assert_eq!(plan_steps(&image, &observed), []);
        for node in [3, 4] {
            let _ = image.apply(&Record::Node(crate::testing::node(node)));
        }
        for _ in 0..2 {
            let records = plan_steps(&image, &observed);
            let _ = apply(&mut image, &records);
        }
        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let wished = partition.target().iter().map(|member| member.node.0);
        let mut wished: Vec<i32> = wished.collect();
        wished.sort_unstable();
        assert_eq!(wished, [asked.replica.node.0, 3, 4]);
        // It is the same member that goes on.
        let heir = partition.heir(asked.replica.node).unwrap();
        assert!(partition.target().contains(heir));
    }

    #[test]
    fn a_node_with_an_older_version_would_delete_what_is_left() {
        let (mut image, asked) = three(3);
        let others: Vec<i32> = (0..3)
            .filter(|node| *node != asked.replica.node.0)
            .collect();
        let old = crate::Node {
            versions: 2..=3,
            ..crate::testing::node(others[0])
        };
        let _ = image.apply(&Record::Node(old));
        let refused = plan_force_reconfigure(&image, &lost(&others[1..]), &asked).unwrap_err();
        assert!(refused.message.contains("older version"), "{refused}");
        // One that is lost does no harm.
        assert!(plan_force_reconfigure(&image, &lost(&others), &asked).is_ok());
    }

    #[test]
    fn a_partition_without_a_leader_goes_on_although_its_nodes_are_there() {
        for id in [None, Some(Survivor::EMPTY)] {
            let (mut image, mut asked) = three(3);
            let before = image.next_replica();
            asked.replica.id = id.unwrap_or(asked.replica.id);
            let partition =
                |image: &Image| image.topic(asked.topic).unwrap().partitions()[0].clone();
            assert!(plan_force_reconfigure(&image, &lost(&[]), &asked).is_err());
            let observed = Observed {
                leaderless: [partition(&image).group].into(),
                ..Observed::default()
            };
            let records = plan_force_reconfigure(&image, &observed, &asked).unwrap();
            let _ = apply(&mut image, &records);
            let partition = partition(&image);
            assert_eq!(partition.replicas[0].id >= before, id.is_some());
            assert!(partition.heir(asked.replica.node).unwrap().id > partition.replicas[0].id);
            assert_eq!(partition.members().count(), 3);
        }
    }

    #[test]
    fn nothing_is_given_up_while_all_replicas_are_there() {
        let (image, asked) = three(3);
        let refused = plan_force_reconfigure(&image, &Observed::default(), &asked).unwrap_err();
        assert!(refused.message.contains("by itself"), "{refused}");
        let refused =
            plan_force_reconfigure(&image, &lost(&[asked.replica.node.0]), &asked).unwrap_err();
        assert!(refused.message.contains("by itself"), "{refused}");
    }
}
