//! Tests how the reports of witnesses affect routing while a link is cut.

use corelog_base::{CoreId, GroupId, LeaderEpoch};
use corelog_cluster::{MetadataRecord, NodeRegistration};

use super::super::inbox;
use super::super::testing::{CoreFixture, NODE, check, member};
use super::*;
use crate::Broker;
use crate::api::{Leadership, PartitionKey};
use crate::remote::Frame;
use crate::status::witness::WitnessedGroup;

const TWO: NodeId = NodeId(2);
const THREE: NodeId = NodeId(3);

/// Registers nodes 1, 2 and 3 as the controller quorum. Node 2 leads the returned partition, and
/// node 1 has no replica of it.
fn set_up_cluster(bench: &CoreFixture) -> (Broker, PartitionKey) {
    let node = |id| NodeRegistration { id: NodeId(id), cores: 1, ..NodeRegistration::default() };

    let mut records: Vec<MetadataRecord> =
        (1..=3).map(|id| MetadataRecord::Node(node(id))).collect();
    records.push(MetadataRecord::Voters((1..=3).map(member).collect()));

    for record in records {
        let _ = bench.core.shard.with(|shard| shard.image_mut().apply(&record));
    }
    (Broker(bench.core.clone()), bench.add_topic_led_by(&[2])[0])
}

/// Lets node 3 report for three seconds that node 2 leads the groups `led`. With `None`, it reports
/// that it cannot reach node 2 either.
async fn act_as_witness(bench: &CoreFixture, led: Option<&[GroupId]>) {
    let remote_leadership = |group: &GroupId| WitnessedGroup {
        group: *group,
        leadership: led_by_two(),
        out_of_sync: Vec::new(),
    };
    let report = WitnessReport {
        reachable_nodes: led.map(|_| TWO).into_iter().collect(),
        led_groups: led.unwrap_or_default().iter().map(remote_leadership).collect(),
        metadata_end: 0,
    };

    for _ in 0..30 {
        bench.core.rt.sleep(Duration::from_millis(100)).await;
        for (node, frame) in bench.take_sent() {
            if let (THREE, Frame::Request { slot, request, .. }) = (node, frame)
                && let PeerRequest::Witness(lost) = request
            {
                assert!(lost.contains(&TWO));
                let response = PeerResponse::Witness(report.clone());
                let frame = Frame::Response { slot, response }.encode();
                inbox::handle_peer_frame(&bench.core, THREE, frame.concat().into());
            }
        }
    }
}

fn led_by_two() -> Leadership {
    Leadership { leader: Some(TWO), epoch: LeaderEpoch(1) }
}

#[test]
fn a_leader_behind_a_cut_link_is_named_for_as_long_as_a_witness_reaches_it() {
    check(3, |bench| async move {
        let (broker, key) = set_up_cluster(&bench);
        let group = bench.core.view(|view| view.group_of(key)).unwrap();

        broker.set_peer_reachable(TWO, false);
        act_as_witness(&bench, Some(&[group])).await;
        let route = broker.route(key);
        assert_eq!(route.leadership, led_by_two());
        assert!(route.offline.is_empty() && !route.out_of_sync.contains(&TWO));
        assert!(broker.is_node_up(TWO) && !broker.can_reach(TWO) && !broker.is_cut_off());

        // Node 2 has resigned.
        act_as_witness(&bench, Some(&[])).await;
        assert_eq!(broker.route(key).leadership.leader, None);

        // Node 2 has died.
        act_as_witness(&bench, None).await;
        let route = broker.route(key);
        assert_eq!((route.leadership.leader, route.offline), (None, vec![TWO]));
        assert!(!broker.is_node_up(TWO) && !broker.is_cut_off());
    });
}

#[test]
fn a_node_is_cut_off_without_the_controller_or_its_quorum() {
    check(3, |bench| async move {
        let (broker, key) = set_up_cluster(&bench);
        let group = bench.core.view(|view| view.group_of(key)).unwrap();
        assert_eq!((broker.admin_node(), broker.is_cut_off()), (NODE, false));

        broker.set_peer_reachable(TWO, false);
        act_as_witness(&bench, Some(&[group, GroupId::METADATA])).await;
        assert_eq!((broker.admin_node(), broker.is_cut_off()), (TWO, true));

        broker.set_peer_reachable(THREE, false);
        act_as_witness(&bench, Some(&[group])).await;
        assert_eq!((broker.admin_node(), broker.is_cut_off()), (NODE, true));
        assert_eq!(broker.route(key).leadership.leader, None);
    });
}

#[test]
fn a_witness_reports_only_on_nodes_that_it_reaches() {
    check(3, |bench| async move {
        let (broker, _) = set_up_cluster(&bench);
        let query = || {
            let frame = Frame::Request {
                reply_core: CoreId(0),
                slot: 7,
                request: PeerRequest::Witness(vec![TWO]),
            };
            inbox::handle_peer_frame(&bench.core, THREE, frame.encode().concat().into());
            match bench.take_sent().pop() {
                Some((
                    THREE,
                    Frame::Response { slot: 7, response: PeerResponse::Witness(report) },
                )) => report,
                other => panic!("{other:?}"),
            }
        };

        let report = query();
        let led: Vec<_> = report.led_groups.iter().map(|group| group.leadership).collect();
        assert_eq!((report.reachable_nodes, led), (vec![TWO], vec![led_by_two()]));

        broker.set_peer_reachable(TWO, false);
        let report = query();
        assert!(report.reachable_nodes.is_empty() && report.led_groups.is_empty());
    });
}
