//! A node that waits says for what, and health names the command that ends the wait.

use std::time::Duration;

use corelog_base::{CoreId, NodeId};
use corelog_simkafka::{DesiredNodeState, Finding, OperatorCommand, Terminal};

use crate::world::{Node, World};

/// Waits until health has a problem or a warning of this kind.
#[track_caller]
pub(crate) fn finding(node: &Node, kind: &str) -> Finding {
    node.until(|| {
        let health = node.run(async |client| client.health().await);
        let mut all = health.problems.into_iter().chain(health.warnings);
        all.find(|found| found.kind == kind)
    })
}

#[test]
fn restored_voters_are_no_quorum_although_they_are_reached() {
    let world = World::new();
    let ([a, b, c], join) = world.cluster();
    let backups = [&a, &b].map(|node| {
        node.stop();
        let old = node.backup();
        node.join(&join);
        node.is_ready();
        (node, old)
    });
    world.sim.run_for(Duration::from_secs(12));

    for (node, old) in &backups {
        node.put_data(old);
        node.join(&join);
    }
    world.sim.run_for(Duration::from_secs(5));

    let why = finding(&c, "controller_quorum_lost").message;
    assert!(why.contains("lost its state on 1, 2") && why.contains("corelog log recover"), "{why}");

    // Now no node serves.
    c.kill();
    c.join(&join);
    for node in [&a, &b, &c] {
        node.is_unready("corelog log recover");
    }
    c.says("corelog log recover");
}

#[test]
fn health_names_the_command_for_a_blank_node_that_waits_for_a_dead_one() {
    let world = World::new();
    let ([a, _, _, dead, blank], join) = world.cluster();

    dead.kill();
    blank.lose_data();
    blank.join(&join);
    blank.is_unready("`corelog cluster remove 5`");
    let command = finding(&a, "replacement_waits").command;
    assert_eq!(command.as_deref(), Some("corelog cluster remove 5"));

    a.remove(5);
    blank.is_ready();
    dead.join(&join);
    a.is_healthy();
}

/// The topic has three replicas. The removal counts the five that it is to get.
#[test]
fn a_blank_node_that_waits_for_a_dead_one_is_removed_during_a_move_to_all_nodes() {
    let world = World::new();
    let ([a, _, _, dead, blank], join) = world.cluster();
    let move_to = |nodes: &[i32]| {
        let nodes = Vec::from_iter(nodes.iter().copied().map(NodeId));
        a.command(|| OperatorCommand::Reassign("orders", 0, Some(nodes.clone())));
    };

    a.create("orders", 1, 3);
    a.produce("orders", 0, 100);
    move_to(&[1, 2, 5]);
    a.until(|| a.run(async |client| client.list_moves().await).is_empty().then_some(()));

    dead.kill();
    blank.lose_data();
    blank.join(&join);
    move_to(&[1, 2, 5, 3, 4]);
    let command = finding(&a, "replacement_waits").command;
    assert_eq!(command.as_deref(), Some("corelog cluster remove 5"));

    let terminal = Terminal::new(&world.sim.add_host().runtime(CoreId(0)), a.address());
    let removing = terminal.run(OperatorCommand::SetNode(NodeId(5), DesiredNodeState::Removed));
    let why = a.wait_for(removing).unwrap().unwrap_err();
    let advice = "`corelog cluster drain 5`, then `corelog topic alter --replicas 4 orders`";
    assert!(why.contains(advice), "{why}");

    a.command(|| OperatorCommand::SetNode(NodeId(5), DesiredNodeState::Drained));
    let topics = a.wait_for(terminal.topics_with_more_replicas(4)).unwrap().unwrap();
    assert_eq!(topics, ["orders"]);
    a.command(|| OperatorCommand::SetReplicas(topics.clone(), 4));

    a.remove(5);
    blank.is_ready();
    a.produce("orders", 0, 1);
    assert_eq!(a.consume("orders", 0), 101);

    dead.join(&join);
    a.is_healthy();
}

#[test]
fn a_node_joins_although_the_first_member_is_cut_off() {
    let world = World::new();
    let ([a, b, c], _) = world.cluster();
    let new = world.node();

    for other in [&b, &c] {
        let one = a.host.index();
        let other = other.host.index();
        world.sim.links(|links| {
            links.cut(one, other);
            links.cut(other, one);
        });
    }

    new.join(&a.name());
    new.is_ready();
}

/// Node 3 goes to another machine, as a pod does. Its name leads to its old address, then nowhere,
/// then to the new one.
fn check_late_name(bring_data: impl Fn(&Node, &Node)) {
    let world = World::new();
    let ([a, _, old], join) = world.cluster();
    let new = world.node();
    let identity = old.identity();
    let host = old.name().replace(":9292", "");

    old.stop();
    bring_data(&old, &new);
    // No address is given on which it could listen meanwhile.
    let line = format!(
        "serve --data /data --cores 1 --insecure --security-dir off --listen-native off -s audit.file=off \
         -s log.journal_file_bytes=4MiB --join {join}"
    );
    new.spawn(corelog_simkafka::SimNode::parse_settings(line.split_whitespace()));
    new.says("its own name");

    world.sim.name_server(|names| names.addresses.remove(&host));
    world.sim.run_for(Duration::from_secs(5));
    new.is_unready("its own name");

    let addresses = vec![new.host.address()];
    world.sim.name_server(|names| names.addresses.insert(host, addresses));
    new.is_ready();
    assert_eq!(new.identity(), identity);
    a.is_healthy();
}

#[test]
fn a_member_waits_for_its_own_name() {
    check_late_name(|old, new| drop(new.put_data(&old.backup())));
}

#[test]
fn a_member_without_its_data_waits_for_its_own_name() {
    check_late_name(|_, _| {});
}
