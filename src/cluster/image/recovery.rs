//! Rewrites the metadata for a single surviving node, after all other nodes are lost.

use corelog_base::{GroupId, RaftMember};

use super::MetadataImage;
use crate::ClusterId;
use crate::config::is_cluster_wide;
use crate::record::{
    FEATURE_LEVEL_MIN, LEVEL_FEATURE, MetadataRecord, MetadataSnapshot, NodeState, OffsetFloor,
};
use crate::tiering_settings::{
    DELETION_REQUESTED, REMOTE_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, is_flag_set,
};

/// The number of producer ids that a recovery skips, because the lost nodes may have allocated ids
/// that the survivor has no record of. Their producers may then continue after a sequence gap. To
/// exceed it, the lost nodes would have needed a thousand blocks, or 50 days of the clock.
const PRODUCER_IDS_SKIPPED: i64 = 1000 << 32;

impl MetadataImage {
    /// Returns a snapshot with the same topics and configs, for a new cluster whose only member is
    /// `survivor`.
    ///
    /// Each partition gets one replica, on the survivor. `replica_of` returns the id of an existing
    /// local replica. Without one, a new id is assigned. `epoch` must be at least the highest epoch
    /// of a target that a member of any group has followed. `offset_floors` replace the stored
    /// ones.
    pub fn single_node_snapshot(
        &self,
        cluster: ClusterId,
        survivor: RaftMember,
        epoch: u32,
        offset_floors: Vec<OffsetFloor>,
        replica_of: impl Fn(GroupId) -> Option<u64>,
    ) -> MetadataRecord {
        let mut snapshot = self.to_snapshot();
        snapshot.cluster_id = Some(cluster);
        snapshot.nodes.retain(|node| node.id == survivor.node);
        // Cancel any drain, because no other node is left to take the partitions.
        snapshot.nodes.iter_mut().for_each(|node| node.state = NodeState::Active);
        snapshot.broker_configs.retain(|node, _| *node == survivor.node);
        snapshot.config_files.retain(|file| file.node == survivor.node);

        if snapshot.cluster_settings.is_some() && !self.has_always_been_single_node() {
            // Per-broker values of cluster-wide settings were ignored so far. Drop them, or they
            // would take effect on a single node.
            for configs in snapshot.broker_configs.values_mut() {
                configs.retain(|name, _| !is_cluster_wide(name));
            }
        }

        protect_objects(&mut snapshot);
        snapshot.offset_floors = offset_floors;
        if let Some(change) = self.guard_ids_after_lost_metadata() {
            snapshot.policy.apply(&change);
        }

        snapshot.admitted.clear();
        snapshot.voters = vec![survivor];
        snapshot.learners = Vec::new();
        // This resets the default replication factor to 1.
        snapshot.peak_node_count = 1;

        snapshot.features.insert(LEVEL_FEATURE.into(), self.feature_level().max(FEATURE_LEVEL_MIN));
        snapshot.reconfiguration_count = snapshot.reconfiguration_count.max(epoch) + 1;
        snapshot.members_epoch = snapshot.reconfiguration_count;

        snapshot.next_producer += PRODUCER_IDS_SKIPPED;
        snapshot.next_replica = snapshot.next_replica.max(survivor.id + 1);

        for partition in snapshot.topics.iter_mut().flat_map(|t| &mut t.partitions) {
            let id = replica_of(partition.group).unwrap_or(snapshot.next_replica);
            snapshot.next_replica = snapshot.next_replica.max(id + 1);
            partition.replicas = vec![RaftMember { node: survivor.node, id }];
            partition.moving = None;
        }

        MetadataRecord::Snapshot(Box::new(snapshot))
    }
}

/// Keeps a recovered cluster from deleting objects in the bucket on the basis of old metadata.
fn protect_objects(snapshot: &mut MetadataSnapshot) {
    // The other nodes may still run, so only `corelog tier claim` makes this cluster the owner.
    snapshot.tier.owner_tokens.clear();
    for topic in &mut snapshot.topics {
        // The survivor may have missed the record that enabled tiering.
        if !is_flag_set(&topic.configs, REMOTE_STORAGE_ENABLE) {
            topic.configs.remove(REMOTE_DELETE_ON_DISABLE);
            topic.configs.remove(DELETION_REQUESTED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{apply, cluster, create, id, node, spec, voter};
    use crate::{MoveReason, NodeRegistration, PartitionMove, TopicSpec};
    use corelog_base::NodeId;

    #[test]
    fn the_last_node_has_all_topics_and_nobody_beside_it() {
        let mut image = cluster(3);
        let _ = create(&mut image, id(1), &TopicSpec { replication: 3, ..spec("orders", 2) });

        let partition = &image.topic(id(1)).unwrap().partitions()[0];
        let group = partition.group;
        let index = partition.index;
        let target = partition.replicas[..1].to_vec();
        let moving = MetadataRecord::MoveStarted {
            topic: id(1),
            partition: index,
            moving: PartitionMove {
                target,
                leftover_members: Vec::new(),
                reason: MoveReason::Requested,
                epoch: 0,
            },
        };
        let _ = apply(&mut image, &[moving]);

        let survivor = voter(1);
        let other = ClusterId([6; 16]);
        let leaving = NodeRegistration { state: NodeState::Leaving, ..node(1) };
        let _ = apply(&mut image, &[MetadataRecord::Node(leaving)]);

        // The survivor's log has an older replica id than the metadata lists for this partition.
        let record = image.single_node_snapshot(other, survivor, 70, Vec::new(), |queried| {
            (queried == group).then_some(90)
        });
        let mut alone = image.clone();
        let _ = alone.apply(&record);

        assert_eq!(alone.cluster_id(), Some(other));
        assert_eq!((alone.voters(), alone.learners()), (&[survivor][..], &[][..]));
        let nodes: Vec<_> = alone.nodes().map(|node| (node.id, node.state)).collect();
        assert_eq!(nodes, [(survivor.node, NodeState::Active)]);

        let topic = alone.topic_named("orders").unwrap();
        let replicas = topic.partitions().iter().map(|p| p.replicas.clone());
        let member = |id| vec![RaftMember { node: survivor.node, id }];
        assert_eq!(replicas.collect::<Vec<_>>(), [member(90), member(91)]);
        assert_eq!((alone.moves().count(), alone.members_epoch()), (0, 71));

        // Ids that the lost nodes may have assigned are not reused.
        assert!(alone.next_replica() > 91 && alone.next_producer() > image.next_producer());
        assert!(alone.next_node() > NodeId(2));
        assert_eq!(alone.replicas_max(), 1);
    }
}
