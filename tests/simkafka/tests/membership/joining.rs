//! Nodes that join a cluster, and leave it.

use std::time::Duration;

use futures_lite::future::{block_on, poll_once};

use crate::world::{Node, World};

#[test]
fn a_fourth_machine_joins_and_goes_back() {
    let world = World::new();
    let ([a, b, _], join) = world.cluster();
    let fourth = world.node();

    fourth.join(&a.name());
    fourth.says("joined the cluster");
    fourth.is_ready();
    let identity = fourth.identity();
    assert_eq!(identity, Some((a.identity().unwrap().0, 4)));

    a.create("wide", 1, 4);
    fourth.produce("wide", 0, 10);
    assert_eq!(b.consume("wide", 0), 10);

    // The same command does nothing new, also while the node that it names is down.
    a.kill();
    fourth.kill();
    fourth.join(&a.name());
    fourth.is_ready();
    assert_eq!(fourth.identity(), identity);

    a.join(&join);
    a.is_ready();

    fourth.lose_data();
    fourth.join(&a.name());
    fourth.says("is a member again");
    fourth.is_ready();
    assert_eq!(fourth.identity(), identity);
}

/// It is killed after the cluster has let it in: before it has heard of that, and before it has
/// written all of it.
#[test]
fn an_entrance_that_is_killed_goes_on_and_gives_one_id() {
    let world = World::new();
    let [a] = world.grown();
    let b = world.node();

    for node in [&a, &b] {
        b.join(&a.name());
        while node.read_json("member.json").unwrap()["learners"].is_null() {
            world.sim.step();
        }
        b.kill();
        assert_eq!(b.identity(), None);
    }

    b.join(&a.name());
    b.is_ready();
    assert_eq!(b.id(), 2);
}

#[test]
fn a_blank_node_says_for_whom_it_waits() {
    let world = World::new();
    let ([a, b], _) = world.nodes();
    b.join(&a.name());
    let waits = format!("waits for {} (not started)", a.name());
    b.says(&waits);
    b.is_unready(&waits);

    a.start_alone();
    b.says("joined the cluster");
    b.is_ready();
}

#[test]
fn a_node_that_cannot_be_reached_is_told() {
    let world = World::new();
    let [a] = world.grown();
    let b = world.node();
    b.start(&format!("--join {} {}", a.name(), b.flags_as("nowhere:1")));
    b.says("it cannot reach nowhere:1");

    b.kill();
    b.join(&format!("{} --node-id 1", a.name()));
    b.says("has a node 1 already");
    assert_eq!(b.identity(), None);
}

#[test]
fn joining_at_the_port_for_clients_ends_with_the_right_one() {
    let world = World::new();
    let [a] = world.grown();
    let b = world.node();
    b.join(&a.address().to_string());
    b.exits(1, "that is a port for Kafka's clients");
}

/// A restart replays the metadata, which names both owners of the id. Their incarnations are
/// random, so seeds differ.
#[test]
fn a_node_with_the_id_of_a_removed_one_is_heard_after_a_restart() {
    for seed in 0..6 {
        let world = World::with_seed(seed);
        let [a, b, _, d] = world.grown();
        a.remove(4);
        d.exits(0, "node 4 was removed");

        d.lose_data();
        d.join(&format!("{} --node-id 4", a.name()));
        d.is_ready();
        a.create("wide", 4, 4);
        b.is_healthy();

        b.kill();
        b.start("");
        b.is_ready();
        b.is_healthy();
    }
}

#[test]
fn a_removed_node_is_told_so_although_another_has_its_id() {
    let world = World::new();
    let [a, b] = world.grown();
    let c = world.node();

    b.kill();
    a.remove(2);
    c.join(&format!("{} --node-id 2", a.name()));
    c.is_ready();

    b.start("");
    b.exits(2, "node 2 was removed");
}

#[test]
fn a_node_that_is_removed_just_before_it_registers_stays_stopped() {
    let world = World::new();
    let [a] = world.grown();
    let b = world.node();
    b.join(&a.name());

    let has_metadata = || block_on(poll_once(b.brokers().first()?.ready()));
    while has_metadata().is_none() {
        world.sim.step();
    }

    // The registration arrives while the removal waits for its commit.
    a.host.disk(|disk| disk.faults.slowness = 1000);
    b.host.pause(Duration::from_millis(50));
    a.remove(2);
    b.exits(2, "node 2 was removed");
}

/// The member that restarts can't tell yet that the node has never registered. Meanwhile the other
/// member has passed on the node's request to be admitted again.
#[test]
fn a_node_that_loses_its_disk_while_it_joins_is_admitted_when_the_quorum_returns() {
    for away_seconds in 10..18 {
        let world = World::new();
        let ([a, b], join) = world.cluster();
        let new = world.node();
        new.join(&join);

        let has_admitted =
            |node: &Node| !node.read_json("member.json").unwrap()["learners"].is_null();
        while !has_admitted(&a) && !has_admitted(&b) {
            world.sim.step();
        }
        new.lose_data();
        a.until(|| (has_admitted(&a) && has_admitted(&b)).then_some(()));

        a.kill();
        new.join(&join);
        world.sim.run_for(Duration::from_secs(away_seconds));
        if away_seconds % 2 == 1 {
            b.kill();
            b.join(&join);
        }

        a.join(&join);
        new.is_ready();
        a.create("wide", 1, 3);
        new.is_healthy();
    }
}
