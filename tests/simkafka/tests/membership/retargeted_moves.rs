//! A move gets another target after its Raft group has reached the first one.

use std::time::Duration;

use corelog_base::{NodeId, PartitionIndex};
use corelog_client::TopicFilter;
use corelog_simkafka::OperatorCommand;

use crate::world::{Node, World};

/// Heals all links, and then cuts the one between two nodes.
fn cut_only(world: &World, one: &Node, other: &Node) {
    world.sim.links(|links| {
        links.heal();
        links.cut(one.host.index(), other.host.index());
        links.cut(other.host.index(), one.host.index());
    });
}

/// The metadata lists the old replica until the move ends. While it counted as in sync, the leader
/// sent the consumers of its rack there, and they got no records.
#[test]
fn a_replica_that_has_left_its_group_is_out_of_sync_while_the_move_waits() {
    let world = World::new();
    let (mut nodes, join) = world.cluster::<5>();
    let controller_id = nodes[0].controller_id();
    nodes.sort_by_key(|node| node.id() != controller_id);
    let [controller, old, new, third, dead] = nodes;

    let move_to = |nodes: &[&Node]| {
        let nodes = Vec::from_iter(nodes.iter().map(|node| NodeId(node.id())));
        controller.command(|| OperatorCommand::Reassign("orders", 0, Some(nodes.clone())));
    };
    let moves = || controller.run(async |client| client.list_moves().await);
    controller.create("orders", 1, 1);
    move_to(&[&old]);
    controller.until(|| moves().is_empty().then_some(()));
    controller.produce("orders", 0, 10);

    // The new replica learns of the move, and then takes over without being able to report that.
    cut_only(&world, &old, &new);
    move_to(&[&new]);
    world.sim.run_for(Duration::from_secs(2));
    cut_only(&world, &new, &controller);
    third.until(|| (third.leader("orders", 0) == Some(new.id())).then_some(()));
    world.sim.run_for(Duration::from_secs(2));
    assert_eq!(moves().len(), 1);

    dead.kill();
    move_to(&[&new, &third, &dead]);
    world.sim.links(|links| links.heal());
    world.sim.run_for(Duration::from_secs(15));

    let metadata = new.run(async |client| client.metadata(TopicFilter::All).await);
    let partition = &metadata.topics["orders"].partitions[&PartitionIndex(0)];
    assert_eq!(moves().len(), 1);
    assert!(!partition.in_sync.contains(&NodeId(old.id())), "{:?}", partition.in_sync);
    new.produce("orders", 0, 10);

    dead.join(&join);
    controller.until(|| moves().is_empty().then_some(()));
    controller.is_healthy();
    assert_eq!(controller.consume("orders", 0), 20);
}
