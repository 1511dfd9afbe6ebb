//! Tests which replicas count as out of sync.

use corelog_base::LeaderEpoch;
use corelog_cluster::{MetadataRecord, NodeRegistration};
use corelog_consensus::GroupSpec;

use super::*;
use crate::Broker;
use crate::api::Leadership;
use crate::core::testing::{check, grow_to_three_replicas};
use crate::metadata::UpdateContent;

/// A partition that starts without some of its nodes has fewer voters until they join.
#[test]
fn assigned_replicas_are_out_of_sync_until_they_vote() {
    check(3, |harness| async move {
        let (_, GroupSpec { group, .. }) = harness.create_single_replica("t");
        let node =
            |id| NodeRegistration { id: NodeId(id), cores: 1, ..NodeRegistration::default() };
        let nodes = [2, 3].map(|id| MetadataRecord::Node(node(id)));

        harness.publish_metadata([UpdateContent::Records(
            [&nodes[..], &[grow_to_three_replicas()]].concat(),
        )]);
        harness.core.rt.sleep(Duration::from_secs(3)).await;

        let behind = harness.core.view(|view| view.status.out_of_sync(group).to_vec());
        let nodes: Vec<NodeId> = behind.iter().map(|replica| replica.node).collect();
        assert_eq!(nodes, [NodeId(2), NodeId(3)]);
    });
}

/// The leader may reach replicas that this node doesn't.
#[test]
fn a_leader_has_time_to_notice_that_it_has_lost_its_majority() {
    check(3, |harness| async move {
        let keys = harness.add_topic_led_by(&[2, 2]);
        let broker = Broker(harness.core.clone());
        let started_at = harness.core.rt.now();
        let deadline = started_at + Duration::from_secs(3);

        assert!(broker.keeps_leader_until(keys[0], deadline).await);
        assert!(harness.core.rt.now() >= deadline);

        // The deadline has already passed for the second partition.
        assert!(broker.keeps_leader_until(keys[1], deadline).await);

        let resigned = Leadership { leader: None, epoch: LeaderEpoch(1) };
        harness.core.shard.with(|shard| {
            let group = shard.view().group_of(keys[1]).unwrap();
            shard.leaders_mut().set(group, resigned);
        });
        assert!(!broker.keeps_leader_until(keys[1], deadline).await);
    });
}
