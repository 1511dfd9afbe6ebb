//! What one node makes of the metadata when all others are lost.

use corelog_base::{GroupId, Member};

use super::Image;
use crate::ClusterId;
use crate::config::is_shared;
use crate::record::{LEVEL, LEVEL_FEATURE, NodeState, Record};

/// The lost nodes may have given out producer ids of which this one has not heard: more than a million would take
/// them a thousand blocks.
const PRODUCER_IDS_UNHEARD: i64 = 1_000_000;

impl Image {
    /// The same topics and configurations, as one record, in a cluster that has another id and this member only.
    /// Each partition has one replica, which is here: the one whose log `replica_of` knows, or a new one.
    /// No member of any group followed a target with an epoch above `epoch`.
    pub fn alone(
        &self,
        cluster: ClusterId,
        me: Member,
        epoch: u32,
        replica_of: impl Fn(GroupId) -> Option<u64>,
    ) -> Record {
        let mut all = self.all();
        all.cluster = Some(cluster);
        all.nodes.retain(|node| node.id == me.node);
        // Nobody is left who could take its partitions.
        all.nodes
            .iter_mut()
            .for_each(|node| node.state = NodeState::Active);
        all.broker.retain(|node, _| *node == me.node);
        all.files.retain(|file| file.node == me.node);
        if all.cluster_settings.is_some() && !self.is_single() {
            // These values have not counted, and would for a single node.
            for configs in all.broker.values_mut() {
                configs.retain(|name, _| !is_shared(name));
            }
        }
        all.admitted.clear();
        (all.voters, all.learners) = (vec![me], Vec::new());
        // New topics get as many replicas as there are nodes.
        all.members_most = 1;
        all.features.insert(LEVEL_FEATURE.into(), LEVEL);
        all.changes = all.changes.max(epoch) + 1;
        all.members_epoch = all.changes;
        all.next_producer += PRODUCER_IDS_UNHEARD;
        all.next_replica = all.next_replica.max(me.id + 1);
        for partition in all.topics.iter_mut().flat_map(|t| &mut t.partitions) {
            let id = replica_of(partition.group).unwrap_or(all.next_replica);
            all.next_replica = all.next_replica.max(id + 1);
            partition.replicas = vec![Member { node: me.node, id }];
            partition.moving = None;
        }
        Record::Snapshot(Box::new(all))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster, create, id, node, spec, voter};
    use crate::{MoveReason, Moving, Node, TopicSpec};
    use corelog_base::NodeId;

    #[test]
    fn the_last_node_has_all_topics_and_nobody_beside_it() {
        let mut image = cluster(3);
        let _ = create(
            &mut image,
            id(1),
            &TopicSpec {
                replication: 3,
                ..spec("orders", 2)
            },
        );
        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let group = partition.group;
        let index = partition.index;
        let target = partition.replicas[..1].to_vec();
        let moving = Record::Moving {
            topic: id(1),
            partition: index,
            moving: Moving {
                target,
                others: Vec::new(),
                reason: MoveReason::Asked,
                epoch: 0,
            },
        };
        let _ = apply(&mut image, &[moving]);
        let me = voter(1);
        let other = ClusterId([6; 16]);
        let leaving = Node {
            state: NodeState::Leaving,
            ..node(1)
        };
        let _ = apply(&mut image, &[Record::Node(leaving)]);
        // It had this replica before the partition was there with another id.
        let record = image.alone(other, me, 70, |asked| (asked == group).then_some(90));
        let mut alone = image.clone();
        let _ = alone.apply(&record);
        assert_eq!(alone.cluster_id(), Some(other));
        assert_eq!((alone.voters(), alone.learners()), (&[me][..], &[][..]));
        let nodes: Vec<_> = alone.nodes().map(|node| (node.id, node.state)).collect();
        assert_eq!(nodes, [(me.node, NodeState::Active)]);
        let topic = alone.topic_named("orders").unwrap();
        let replicas = topic.partitions().iter().map(|p| p.replicas.clone());
        let member = |id| vec![Member { node: me.node, id }];
        assert_eq!(replicas.collect::<Vec<_>>(), [member(90), member(91)]);
        assert_eq!((alone.moves().count(), alone.members_epoch()), (0, 71));
        // What others may have been given is given to nobody else.
        assert!(alone.next_replica() > 91 && alone.next_producer() > image.next_producer());
        assert!(alone.next_node() > NodeId(2));
        assert_eq!(alone.replicas_max(), 1);
    }
}
