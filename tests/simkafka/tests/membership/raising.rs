//! Clusters of earlier releases start with this version. A planted cap imitates those releases.

use std::path::PathBuf;
use std::time::Duration;

use corelog_base::OffsetNumbering;
use corelog_cluster::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN, MetadataImage};
use corelog_simkafka::{OperatorCommand, planted};

use crate::world::{Node, World};

/// The highest feature level of a release before the previous one.
const OLD: u16 = FEATURE_LEVEL_MIN - 1;
const PREVIOUS: u16 = FEATURE_LEVEL_MIN;
const CURRENT: u16 = FEATURE_LEVEL_MAX;
const RECORDS: usize = 5;
/// The number of moments at which a raise is interrupted.
const KILL_POINTS: u64 = 16;

/// Forms a cluster of the release with this highest feature level, and writes to `orders`.
fn cluster_of<const N: usize>(world: &World, release: u16) -> ([Node; N], String) {
    planted::cap_feature_level(release);
    let (nodes, join) = world.cluster::<N>();
    nodes[0].create("orders", 1, N as i16);
    nodes[0].produce("orders", 0, RECORDS);
    nodes.iter().for_each(|node| node.until(|| (stored_level(node) == release).then_some(())));
    (nodes, join)
}

/// Starts nodes with the release that has this highest feature level.
fn start<'a>(nodes: impl IntoIterator<Item = &'a Node>, release: u16, join: &str) {
    planted::cap_feature_level(release);
    nodes.into_iter().for_each(|node| node.join(join));
}

fn stored_level(node: &Node) -> u16 {
    node.read_json("member.json").unwrap()["level"].as_u64().unwrap() as u16
}

fn level(node: &Node) -> u16 {
    node.brokers()[0].image(MetadataImage::feature_level)
}

/// Returns the path and the contents of each file on the node's disk.
fn files(node: &Node) -> Vec<(Option<Vec<u8>>, PathBuf)> {
    node.host
        .disk(|disk| disk.files().into_iter().map(|(path, _)| (disk.peek(&path), path)).collect())
}

/// Checks that the node serves all records at this feature level.
#[track_caller]
fn check_serves(node: &Node, expected_level: u16) {
    node.is_ready();
    assert_eq!((level(node), stored_level(node)), (expected_level, expected_level));
    assert_eq!(node.consume("orders", 0), RECORDS as i64);
}

/// Runs at most `steps_max` steps of the simulator, and returns how many it took until all nodes
/// served. No replica may run below the raised level.
fn step_until_serving(world: &World, nodes: &[Node], steps_max: u64) -> u64 {
    for step in 0..steps_max {
        if nodes.iter().all(|node| node.is_serving()) {
            return step;
        }

        world.sim.step();
        for broker in nodes.iter().flat_map(|node| node.brokers()) {
            let is_raised = broker.image(MetadataImage::feature_level) >= PREVIOUS;
            assert!(is_raised || broker.stats().replica_count == 0);
        }
    }
    steps_max
}

/// Interrupts the raise at evenly spaced steps: by a kill of one node, or a power loss of all.
fn check_kills<const N: usize>() {
    let world = World::new();
    let (nodes, join) = cluster_of::<N>(&world, OLD);
    nodes.iter().for_each(|node| node.kill());
    let disks = nodes.each_ref().map(Node::backup);

    start(&nodes, CURRENT, &join);
    let steps = step_until_serving(&world, &nodes, u64::MAX);

    for point in 1..=KILL_POINTS {
        nodes.iter().zip(&disks).for_each(|(node, disk)| drop(node.put_data(disk)));
        start(&nodes, CURRENT, &join);
        step_until_serving(&world, &nodes, steps * point / KILL_POINTS);

        if point % 2 == 0 {
            nodes.iter().for_each(|node| node.lose_power());
        } else {
            nodes[point as usize % N].kill();
        }
        start(nodes.iter().filter(|node| !node.is_running()), CURRENT, &join);
        step_until_serving(&world, &nodes, 10 * steps);
        nodes.iter().for_each(|node| check_serves(node, PREVIOUS));
    }
}

#[test]
fn a_raise_of_three_nodes_survives_a_kill_at_each_point() {
    check_kills::<3>();
}

#[test]
fn a_raise_of_a_single_node_survives_a_kill_at_each_point() {
    check_kills::<1>();
}

#[test]
fn a_minority_waits_unchanged_and_a_majority_raises() {
    let world = World::new();
    let ([a, b, c], join) = cluster_of(&world, OLD);
    [&a, &b, &c].iter().for_each(|node| node.kill());
    let before = files(&a);

    start([&a], CURRENT, &join);
    a.is_unready("once a majority of the controller quorum runs this version");
    world.sim.run_for(Duration::from_secs(30));
    assert!(a.connect().is_none() && files(&a) == before);

    start([&b], CURRENT, &join);
    [&a, &b].iter().for_each(|node| check_serves(node, PREVIOUS));

    // The last node can't take part with the old release.
    start([&c], OLD, &join);
    c.says("no version of the protocol in common");
    assert!(!c.is_serving());

    c.kill();
    start([&c], CURRENT, &join);
    check_serves(&c, PREVIOUS);
    a.command(|| OperatorCommand::Finalize(CURRENT));
    assert_eq!(level(&a), CURRENT);
}

#[test]
fn a_mistaken_rolling_upgrade_changes_nothing() {
    // The previous release counts as older until it is finalized.
    for release in [OLD, PREVIOUS] {
        let world = World::new();
        let (nodes, join) = cluster_of::<3>(&world, OLD);
        nodes.iter().for_each(|node| node.kill());
        start(&nodes, release, &join);
        nodes.iter().for_each(Node::is_ready);

        let rolled = &nodes[0];
        rolled.stop();
        let before = files(rolled);
        start([rolled], CURRENT, &join);
        rolled.exits(1, "Stop all nodes, and then start them with this version");
        assert!(files(rolled) == before);

        start([rolled], release, &join);
        check_serves(rolled, OLD);
    }
}

#[test]
fn a_majority_raises_nothing_while_an_older_node_answers() {
    let world = World::new();
    let ([a, b, c], join) = cluster_of(&world, OLD);
    [&a, &b, &c].iter().for_each(|node| node.kill());
    let before = files(&a);

    start([&b], OLD, &join);
    b.is_unready("waits for");

    start([&a, &c], CURRENT, &join);
    [&a, &c].iter().for_each(|node| node.exits(1, "nothing was changed"));
    assert!(files(&a) == before);
}

#[test]
fn a_raised_cluster_goes_back_to_the_previous_release_and_rolls_from_there() {
    let world = World::new();
    let (nodes, join) = cluster_of::<3>(&world, OLD);
    nodes.iter().for_each(|node| node.kill());
    start(&nodes, CURRENT, &join);
    nodes.iter().for_each(Node::is_ready);

    for release in [PREVIOUS, CURRENT] {
        for node in &nodes {
            node.stop();
            start([node], release, &join);
            check_serves(node, PREVIOUS);
        }
    }
}

#[test]
fn a_new_node_never_serves_in_a_cluster_that_is_not_raised() {
    let world = World::new();
    let ([old], join) = cluster_of(&world, OLD);
    let new = world.node();
    start([&new], CURRENT, &join);
    new.is_unready("too old to admit this node");
    new.kill();

    // The previous release doesn't show its cluster's level, so the node finds it in the metadata.
    old.stop();
    start([&old], PREVIOUS, &join);
    old.is_ready();
    start([&new], CURRENT, &join);
    new.exits(1, "the controller runs an older version");
}

#[test]
fn a_node_of_an_older_release_is_told_why_it_cannot_join() {
    let world = World::new();
    let ([_member], join) = cluster_of(&world, CURRENT);
    let old = world.node();
    start([&old], OLD, &join);
    old.is_unready("runs an older version of corelog, which doesn't support it");
    assert_eq!(old.identity(), None);
}

#[test]
fn a_recovery_raises_the_level_and_finalizes_nothing() {
    let world = World::new();
    let ([a, b, c], _) = cluster_of(&world, OLD);
    a.consume("orders", 0);
    [&a, &b, &c].iter().for_each(|node| node.stop());

    planted::cap_feature_level(CURRENT);
    let recovery = a.recover(Some(vec![2, 3]), OffsetNumbering::Keep);
    a.wait_for(recovery).unwrap().unwrap();
    assert_eq!(stored_level(&a), PREVIOUS);

    a.start_alone();
    check_serves(&a, PREVIOUS);
}
