use corelog_base::{LeaderEpoch, NodeId};
use corelog_cluster::{Node, Record};
use corelog_consensus::Spec;

use super::*;
use crate::Broker;
use crate::api::Leadership;
use crate::core::testing::{check, grows};
use crate::metadata::Fresh;

/// A partition that begins without some of its nodes is acknowledged by fewer until they are there.
#[test]
fn copies_that_were_asked_for_by_name_are_missed_until_they_vote() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_lone("t");
        let node = |id| Node {
            id: NodeId(id),
            cores: 1,
            ..Node::default()
        };
        let nodes = [2, 3].map(|id| Record::Node(node(id)));
        bench.hear([Fresh::Records([&nodes[..], &[grows()]].concat())]);
        bench.here.rt.sleep(Duration::from_secs(3)).await;
        let behind = bench.here.view(|view| view.status.behind(group).to_vec());
        let nodes: Vec<NodeId> = behind.iter().map(|behind| behind.node).collect();
        assert_eq!(nodes, [NodeId(2), NodeId(3)]);
    });
}

/// The leader may reach replicas that this node doesn't.
#[test]
fn a_leader_has_time_to_notice_that_it_has_lost_its_majority() {
    check(3, |bench| async move {
        let keys = bench.learn(&[2, 2]);
        let broker = Broker(bench.here.clone());
        let begun = bench.here.rt.now();
        let until = begun + Duration::from_secs(3);
        assert!(broker.stays_led(keys[0], until).await);
        assert!(bench.here.rt.now() >= until);
        // Another one has been waited for already.
        assert!(broker.stays_led(keys[1], until).await);
        let resigned = Leadership {
            leader: None,
            epoch: LeaderEpoch(1),
        };
        bench.here.shard.with(|shard| {
            let group = shard.view().group_of(keys[1]).unwrap();
            shard.leaders_mut().set(group, resigned);
        });
        assert!(!broker.stays_led(keys[1], until).await);
    });
}
