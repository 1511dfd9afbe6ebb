//! Members that are started from an older data directory.

use crate::world::{Node, World};

const OUTDATED: &str = "the data directory is older than what the other nodes have heard";

/// Three nodes, whose only partition has 100 records.
fn three(world: &World) -> ([Node; 3], String) {
    let (nodes, join) = world.cluster();
    nodes[0].create("orders", 1, 3);
    nodes[0].produce("orders", 0, 100);
    nodes[0].is_healthy();
    (nodes, join)
}

#[test]
fn a_restored_node_makes_no_quorum_with_one_that_lags() {
    let world = World::new();
    let ([restored, lagging, whole], join) = three(&world);
    restored.stop();
    let old = restored.backup();
    restored.join(&join);
    restored.is_ready();
    whole.is_healthy();
    lagging.stop();
    whole.produce("orders", 0, 100);
    whole.stop();
    restored.put_data(&old);
    lagging.join(&join);
    // A restart doesn't make it forget that.
    for _ in 0..2 {
        restored.kill();
        restored.join(&join);
        restored.says(OUTDATED);
    }
    restored.says(&format!("waits for {}", whole.name()));
    assert!(restored.unready().is_some() && lagging.unready().is_some());
    whole.join(&join);
    restored.is_ready();
    whole.is_healthy();
    assert_eq!(whole.consume("orders", 0), 200);
    // It is repaired, and counts again.
    whole.kill();
    restored.stop();
    restored.join(&join);
    restored.is_ready();
    restored.produce("orders", 0, 100);
    assert_eq!(restored.consume("orders", 0), 300);
}

#[test]
fn a_node_that_is_found_outdated_while_it_runs_starts_again() {
    let world = World::new();
    let ([a, b, witness], join) = world.cluster();
    b.stop();
    a.stop();
    let old = a.backup();
    a.join(&join);
    a.is_ready();
    a.stop();
    witness.stop();
    a.put_data(&old);
    b.join(&join);
    a.join(&join);
    a.is_ready();
    witness.join(&join);
    a.says("it starts again");
    a.says(OUTDATED);
}

#[test]
fn a_cluster_that_is_restored_as_a_whole_goes_on() {
    let world = World::new();
    let (nodes, join) = three(&world);
    nodes.iter().for_each(Node::stop);
    let backups = nodes.each_ref().map(Node::backup);
    nodes.iter().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    nodes[0].produce("orders", 0, 100);
    for (node, old) in nodes.iter().zip(&backups) {
        node.put_data(old);
        node.join(&join);
    }
    nodes.iter().for_each(Node::is_ready);
    nodes[0].is_healthy();
    assert_eq!(nodes[0].consume("orders", 0), 100);
}
