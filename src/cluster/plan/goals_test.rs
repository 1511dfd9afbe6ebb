//! Regression tests: histories after which the planner once missed one of its goals.

use corelog_base::{NodeId, PartitionIndex};

use super::world::{LARGE_DISK_BYTES, ModelCluster};
use crate::testing::{set, spec};
use crate::{
    ConfigResource, MetadataRecord, NewPartitions, NodeState, Reassignment, plan_add_partitions,
    plan_configs, plan_maintenance, plan_reassign,
};

const MB: u64 = 1_000_000;
const BALANCE: &str = "corelog.balance.enable";

fn configure(world: &mut ModelCluster, resource: &ConfigResource, name: &str, value: &str) {
    let records = plan_configs(&world.image, resource, &[set(name, value)], false).unwrap();
    world.apply(&records);
}

fn set_for_brokers(world: &mut ModelCluster, settings: &[(&str, &str)]) {
    let settings = settings.iter().map(|(n, v)| ((*n).into(), (*v).into()));
    world.apply(&[MetadataRecord::ClusterSettings(settings.collect())]);
}

fn factors(world: &ModelCluster, topic: &str) -> Vec<usize> {
    let partitions = world.image.topic_named(topic).unwrap().partitions();
    let mut factors: Vec<usize> = partitions.iter().map(|p| p.replicas.len()).collect();
    factors.dedup();
    factors
}

fn partitions_sharing_a_rack(world: &ModelCluster) -> usize {
    let partitions = world.partitions();
    partitions.filter(|p| world.rack_pairs(&p.target_nodes()) > 0).count()
}

#[test]
fn internal_topics_get_their_configured_factor_once_there_are_nodes() {
    let mut world = ModelCluster::new(&[""]);
    let settings = [
        ("default.replication.factor", "1"),
        ("offsets.topic.replication.factor", "3"),
        ("transaction.state.log.replication.factor", "5"),
    ];
    set_for_brokers(&mut world, &settings);
    for topic in ["__consumer_offsets", "__transaction_state", "orders"] {
        world.add_topic(topic, 30, 1, 0);
    }

    for (offsets, transactions) in [(1, 1), (3, 3), (3, 4), (3, 5), (3, 5)] {
        world.add_node("", LARGE_DISK_BYTES);
        world.run_until_idle();

        assert_eq!(factors(&world, "__consumer_offsets"), [offsets]);
        assert_eq!(factors(&world, "__transaction_state"), [transactions]);
        assert_eq!(factors(&world, "orders"), [1]);
    }
}

#[test]
fn internal_topics_get_three_replicas_where_two_are_configured() {
    let mut world = ModelCluster::new(&[""]);
    let two = [("default.replication.factor", "2"), ("offsets.topic.replication.factor", "2")];
    set_for_brokers(&mut world, &two);
    world.add_topic("__consumer_offsets", 5, 1, 0);

    for factor in [2, 3, 3] {
        world.add_node("", LARGE_DISK_BYTES);
        world.run_until_idle();

        assert_eq!(factors(&world, "__consumer_offsets"), [factor]);
        let new = world.image.internal_topic_replication("__share_group_state");
        assert_eq!(new, factor);
    }
}

#[test]
fn a_small_disk_gets_only_what_fits() {
    let mut world = ModelCluster::new(&[""]);
    world.add_topic("orders", 20, 1, 5 * MB);

    let small = world.add_node("", 30 * MB);
    world.run_until_idle();
    assert_eq!(world.target_bytes(small), 0);

    world.add_topic("new", 40, 1, 0);
    world.run_until_idle();
    let replicas = world.image.load().node_counts(small).replicas;
    assert!(replicas < 15, "{replicas} of 60, which grow");

    let error = world.set_factor("orders", 2).unwrap_err();
    assert!(error.message.contains("disk space"), "{error}");
}

#[test]
fn disks_of_different_sizes_end_equally_full() {
    let mut world = ModelCluster::new(&[""]);
    world.capacities.insert(NodeId(0), 1_000 * MB);
    world.add_topic("orders", 90, 1, 10 * MB);

    world.add_node("", 250 * MB);
    world.add_node("", 750 * MB);
    world.run_until_idle();

    for (node, capacity) in &world.capacities {
        let percent = world.target_bytes(*node) * 100 / capacity;
        assert!((35..=50).contains(&percent), "node {node}: {percent}%");
    }
}

#[test]
fn a_drain_waits_for_space_and_for_the_report_of_a_new_disk() {
    let mut world = ModelCluster::new(&[""]);
    world.add_topic("orders", 20, 1, 5 * MB);
    let small = world.add_node("", 30 * MB);
    world.set_state(NodeId(0), NodeState::Draining).unwrap();

    world.observed.disks.remove(&small);
    assert_eq!(plan_maintenance(&world.image, &world.observed), []);

    world.report_disks();
    world.run_until_idle();
    assert_eq!(world.target_bytes(small), 25 * MB);
    let waiting = crate::drains_without_space(&world.image, &world.observed);
    assert_eq!(waiting, [(NodeId(0), 15)].into());

    world.add_node("", LARGE_DISK_BYTES);
    world.run_until_idle();
    assert_eq!(world.target_bytes(NodeId(0)), 0);
}

#[test]
fn a_drain_names_the_cordon_or_the_drain_that_it_waits_for() {
    let mut world = ModelCluster::new(&["", "", ""]);
    world.add_topic("orders", 1, 3, MB);
    let spare = world.add_node("", LARGE_DISK_BYTES);
    let waiting = |world: &ModelCluster| crate::drains_without_target(&world.image);

    world.set_state(NodeId(0), NodeState::Draining).unwrap();
    assert_eq!(waiting(&world), [].into());

    world.set_state(spare, NodeState::Draining).unwrap();
    assert_eq!(waiting(&world), [(NodeId(0), spare)].into());

    world.set_state(spare, NodeState::Active).unwrap();
    configure(&mut world, &ConfigResource::Broker(spare), "cordoned.log.dirs", "*");
    assert_eq!(waiting(&world), [(NodeId(0), spare)].into());

    let stopped = world.add_node("", LARGE_DISK_BYTES);
    world.observed.unreachable.insert(stopped);
    assert_eq!(waiting(&world), [].into());
}

#[test]
fn a_pin_is_reported_only_while_it_keeps_replicas_from_a_node() {
    let mut world = ModelCluster::new(&[""]);
    world.add_topic("orders", 10, 1, MB);
    let topic = world.image.topic_named("orders").unwrap().id;
    world.apply(&[MetadataRecord::TopicPinned { topic, is_pinned: true }]);
    let held = |world: &ModelCluster| crate::moves_held_by_pins(&world.image, &world.observed);
    assert_eq!(held(&world), []);

    world.add_node("", LARGE_DISK_BYTES);
    world.run_until_idle();
    assert!(!held(&world).is_empty());

    // The setting is a decision of the operator, and needs no warning.
    configure(&mut world, &ConfigResource::Topic("orders".into()), BALANCE, "false");
    assert_eq!(held(&world), []);
}

#[test]
fn a_move_whose_partitions_outgrow_the_target_is_given_up() {
    let mut world = ModelCluster::new(&[""]);
    world.add_topic("orders", 4, 1, MB);
    let small = world.add_node("", 30 * MB);

    world.set_state(NodeId(0), NodeState::Draining).unwrap();
    world.apply(&plan_maintenance(&world.image, &world.observed));
    assert_eq!(world.target_bytes(small), 4 * MB);

    world.bytes.values_mut().for_each(|bytes| *bytes = 10 * MB);
    world.report_disks();
    world.apply(&plan_maintenance(&world.image, &world.observed));
    assert_eq!(world.target_bytes(small), 20 * MB);
}

#[test]
fn racks_are_restored_after_a_drain_and_after_a_restart() {
    let mut world = ModelCluster::new(&["a", "b", "c", "a"]);
    world.add_topic("orders", 60, 3, MB);

    world.set_state(NodeId(1), NodeState::Draining).unwrap();
    world.run_until_idle();
    assert_eq!(partitions_sharing_a_rack(&world), 60);

    world.set_state(NodeId(1), NodeState::Active).unwrap();
    world.observed.unreachable.insert(NodeId(2));
    world.add_topic("new", 6, 3, 0);
    world.observed.unreachable.clear();
    assert_eq!(partitions_sharing_a_rack(&world), 66);
    let is_needless =
        |p: &crate::PartitionRegistration| world.image.shares_rack_needlessly(&p.target_nodes());
    assert!(world.partitions().all(is_needless));

    world.run_until_idle();
    assert_eq!(partitions_sharing_a_rack(&world), 0);
}

const TWO_DRIVES_EACH: [&str; 6] = ["a", "a", "b", "b", "c", "c"];

fn majorities_on_one_machine(world: &ModelCluster) -> usize {
    let groups =
        world.partitions().map(|partition| partition.target_nodes()).chain([world.voters()]);
    groups.filter(|nodes| world.image.machine_with_majority(nodes).is_some()).count()
}

#[test]
fn replicas_and_voters_move_apart_once_the_upgrade_is_finalized() {
    let mut world = ModelCluster::new(&[""; 6]);
    world.add_topic("old", 60, 3, 0);
    let level = |level| MetadataRecord::Feature { name: crate::LEVEL_FEATURE.into(), level };
    world.apply(&[level(crate::LEVEL_OF_MACHINES - 1)]);
    world.set_machines(&["a", "a", "a", "b", "b", "c"]);

    let count = majorities_on_one_machine(&world);
    assert!(count > 20 && world.image.machine_with_majority(&world.voters()).is_some());
    assert_eq!(crate::plan_maintenance(&world.image, &world.observed), []);

    world.apply(&[level(crate::LEVEL_OF_MACHINES)]);
    world.run_until_idle();
    assert_eq!(majorities_on_one_machine(&world), 0);
}

#[test]
fn a_new_partition_waits_for_a_machine_that_is_away_but_not_for_a_lost_one() {
    let mut world = ModelCluster::new(&[""; 6]);
    world.set_machines(&TWO_DRIVES_EACH);
    world.run_until_idle();
    world.add_topic("healthy", 30, 3, 0);

    world.observed.unreachable.extend([NodeId(4), NodeId(5)]);
    world.add_topic("away", 30, 3, 0);
    world.add_topic("pair", 30, 2, 0);
    assert_eq!(majorities_on_one_machine(&world), 0);
    assert!(
        world.partitions().skip(30).all(|p| world.observed.reaches_majority(&p.replica_nodes()))
    );

    world.observed.lost.extend([NodeId(4), NodeId(5)]);
    world.add_topic("lost", 30, 3, 0);
    assert_eq!(majorities_on_one_machine(&world), 30);

    world.observed.unreachable.clear();
    world.observed.lost.clear();
    world.run_until_idle();
    assert_eq!(majorities_on_one_machine(&world), 0);
}

#[test]
fn a_new_partition_that_needs_all_replicas_waits_for_no_machine() {
    let mut world = ModelCluster::new(&[""; 6]);
    world.set_machines(&TWO_DRIVES_EACH);
    world.observed.unreachable.extend([NodeId(4), NodeId(5)]);

    let configs = vec![("min.insync.replicas".to_owned(), Some("3".to_owned()))];
    let spec = crate::TopicSpec { replication: 3, configs, ..crate::testing::spec("strict", 30) };
    world.create(&spec).unwrap();
    let mut replicas = world.partitions().flat_map(|partition| partition.replica_nodes());
    assert!(replicas.all(|node| world.observed.is_reachable(node)));
}

#[test]
fn the_machine_of_a_removed_node_is_deleted() {
    let mut world = ModelCluster::new(&[""; 6]);
    world.set_machines(&TWO_DRIVES_EACH);
    world.set_state(NodeId(5), NodeState::Leaving).unwrap();
    world.run_until_idle();

    assert!(world.image.node(NodeId(5)).is_none());
    let has_machine = |node| world.image.machine_report(NodeId(node), None).is_some();
    assert_eq!([4, 5].map(has_machine), [true, false]);
}

#[test]
fn no_only_replica_moves_to_a_node_in_maintenance() {
    let mut world = ModelCluster::new(&[""; 4]);
    let enable = [crate::testing::set(crate::config::MAINTENANCE_ENABLE, "true")];
    let node = crate::ConfigResource::Broker(NodeId(1));
    world.apply(&crate::plan_configs(&world.image, &node, &enable, false).unwrap());

    world.add_topic("single", 40, 1, 0);
    world.run_until_idle();
    world.set_state(NodeId(3), NodeState::Draining).unwrap();
    world.run_until_idle();
    assert!(world.partitions().all(|partition| partition.replica_nodes() != [NodeId(1)]));
}

#[test]
fn nodes_of_one_machine_are_placed_like_those_of_unknown_ones() {
    let placements = [&["laptop"; 4][..], &[]].map(|machines| {
        let mut world = ModelCluster::new(&[""; 4]);
        world.set_machines(machines);
        world.add_topic("t", 40, 3, 0);
        world.run_until_idle();
        (Vec::from_iter(world.partitions().map(|p| p.target_nodes())), world.voters())
    });
    assert_eq!(placements[0], placements[1]);
}

#[test]
fn no_rack_gets_the_majority_of_the_controller_quorum() {
    let mut world = ModelCluster::new(&["a", "b", "c", "a", "a"]);
    assert_eq!(world.voters(), [0, 1, 2].map(NodeId));

    world.add_node("b", LARGE_DISK_BYTES);
    world.run_until_idle();
    assert_eq!(world.voters(), [0, 1, 2, 3, 5].map(NodeId));

    // No choice survives the loss of the larger rack, so five tolerate more.
    assert_eq!(ModelCluster::new(&["a", "a", "a", "b", "b"]).voters().len(), 5);
}

#[test]
fn a_smaller_controller_quorum_keeps_the_living() {
    let mut world = ModelCluster::new(&[""; 5]);
    world.observed.unreachable.insert(NodeId(0));
    world.run_until_idle();
    assert_eq!(world.voters().len(), 5, "it may be a restart");
    world.set_state(NodeId(4), NodeState::Leaving).unwrap();
    world.run_until_idle();
    assert_eq!(world.voters(), [1, 2, 3].map(NodeId));
}

#[test]
fn a_lower_factor_keeps_the_replicas_in_sync() {
    let mut world = ModelCluster::new(&[""; 3]);
    world.add_topic("orders", 6, 3, MB);
    let groups: Vec<_> = world.partitions().map(|p| p.group).collect();
    let lags = |node| groups.iter().map(move |group| (*group, NodeId(node)));

    world.observed.out_of_sync = lags(0).chain(lags(1)).collect();
    let error = world.set_factor("orders", 2).unwrap_err();
    assert!(error.message.contains("no quorum"), "{error}");

    world.observed.out_of_sync = lags(0).collect();
    world.set_factor("orders", 2).unwrap();
    assert_eq!(world.target_bytes(NodeId(0)), 0);
}

#[test]
fn a_pin_is_no_setting_and_ends_with_the_setting() {
    let mut world = ModelCluster::new(&[""; 2]);
    let mut named = spec("named", -1);
    named.assignments = (0..8).map(|p| (PartitionIndex(p), vec![NodeId(0)])).collect();
    world.create(&named).unwrap();
    world.add_topic("moved", 1, 1, 0);
    world.add_topic("grown", 1, 1, 0);

    let moved = Reassignment {
        topic: "moved".into(),
        partition: PartitionIndex(0),
        nodes: Some(vec![NodeId(0)]),
    };
    world.apply(&plan_reassign(&world.image, &world.observed, &moved, true).unwrap());

    let grown =
        NewPartitions { topic: "grown".into(), total: 2, assignments: vec![vec![NodeId(0)]] };
    world.apply(&plan_add_partitions(&world.image, &world.observed, &grown).unwrap());

    world.apply(&[world.image.snapshot()]);
    world.run_until_idle();
    for topic in world.image.topics() {
        assert!(topic.is_pinned() && topic.configs().is_empty(), "{topic:?}");
    }
    assert_eq!(world.image.load().node_counts(NodeId(1)).replicas, 1);

    let named = ConfigResource::Topic("named".into());
    configure(&mut world, &named, "retention.ms", "5");
    assert!(world.image.topic_named("named").unwrap().is_pinned());

    configure(&mut world, &named, BALANCE, "true");
    world.run_until_idle();
    assert!(world.image.load().node_counts(NodeId(1)).replicas > 1);
}

/// Returns a cluster with nodes 0 and 1 in one rack, 2 and 3 in another, and a topic with one
/// replica per rack.
fn two_racks() -> ModelCluster {
    let mut world = ModelCluster::new(&["a", "a", "b", "b"]);
    world.add_topic("t", 12, 2, 0);
    world
}

#[test]
fn an_undrained_node_takes_the_place_of_the_new_replica_in_its_rack() {
    for undrained in [0, 2] {
        let mut world = two_racks();
        world.set_state(NodeId(0), NodeState::Draining).unwrap();
        world.set_state(NodeId(2), NodeState::Draining).unwrap();
        world.apply(&plan_maintenance(&world.image, &world.observed));
        assert!(world.image.moves().count() > 0);

        world.set_state(NodeId(undrained), NodeState::Active).unwrap();
        assert_eq!(partitions_sharing_a_rack(&world), 0);
    }
}

#[test]
fn a_drain_keeps_the_racks() {
    let mut world = two_racks();
    world.set_state(NodeId(0), NodeState::Draining).unwrap();
    world.run_until_idle();
    assert!(world.partitions().all(|p| p.has_replica_on(NodeId(1))));
}
