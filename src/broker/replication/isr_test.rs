//! Tests which replicas count as out of sync.

use corelog_base::{LeaderEpoch, NodeId};
use corelog_cluster::{Node, Record};
use corelog_consensus::Spec;

use super::*;
use crate::Broker;
use crate::api::Leadership;
use crate::core::testing::{check, grows};
use crate::metadata::Fresh;

/// A partition that starts without some of its nodes has fewer voters until they join.
#[test]
fn copies_that_were_asked_for_by_name_are_missed_until_they_vote/*>assigned_replicas_are_out_of_sync_until_they_vote*/() {
    check(3, |harness| async move {
        let (_, Spec { group, .. }) = harness.create_lone("t");
        let node = |id| Node {
            id: NodeId(id),
            cores: 1,
            ..Node::default()
        };
        let nodes = [2, 3].map(|id| Record::Node(node(id)));
        harness.hear([Fresh::Records([&nodes[..], &[grows()]].concat())]);
        harness.here.rt.sleep(Duration::from_secs(3)).await;
        let behind = harness.here.view(|view| view.status.behind(group).to_vec());
        let nodes: Vec<NodeId> = behind.iter().map(|behind| behind.node).collect();
        assert_eq!(nodes, [NodeId(2), NodeId(3)]);
    });
}

/// The leader may reach replicas that this node doesn't.
#[test]
fn a_leader_has_time_to_notice_that_it_has_lost_its_majority() {
    check(3, |harness| async move {
        let keys = harness.learn(&[2, 2]);
        let broker = Broker(harness.here.clone());
        let started_at = harness.here.rt.now();
        let deadline = started_at + Duration::from_secs(3);
        assert!(broker.stays_led(keys[0], deadline).await);
        assert!(harness.here.rt.now() >= deadline);
        // The deadline has already passed for the second partition.
        assert!(broker.stays_led(keys[1], deadline).await);
        let resigned = Leadership {
            leader: None,
            epoch: LeaderEpoch(1),
        };
        harness.here.shard.with(|shard| {
            let group = shard.view().group_of(keys[1]).unwrap();
            shard.leaders_mut().set(group, resigned);
        });
        assert!(!broker.stays_led(keys[1], deadline).await);
    });
}
