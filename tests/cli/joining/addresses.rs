//! Members that come back at other addresses, or to other members; and starts that must not take part.

use std::fs;
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{consume, produce};
use crate::founding::{Node, cluster, nodes};
use crate::until::until;

/// The data directory goes to a machine with other ports.
fn relocate(node: &mut Node) {
    node.stop();
    let data = node.lose_data();
    *node = Node::new();
    node.put_data(data);
}

fn start_alone(node: &mut Node) {
    let name = node.name();
    node.start(&["--listen-peers", &name]);
}

#[test]
fn one_member_and_then_all_at_once_change_their_addresses() {
    let (mut nodes, _, brokers) = cluster(3);
    until(&brokers, &["topic", "create", "t", "-p", "1", "-r", "3"]);
    produce(&brokers, "t", 10);
    let identities: Vec<_> = nodes.iter().map(Node::identity).collect();
    relocate(&mut nodes[2]);
    start_alone(&mut nodes[2]);
    nodes[0].says("a member has moved");
    nodes[2].is_ready();
    until(&nodes[2].kafka(), &["cluster", "health"]);
    nodes.iter_mut().for_each(relocate);
    // One new name is enough: its node tells of the others.
    let first = nodes[0].name();
    nodes.iter_mut().for_each(|node| node.join(&first));
    nodes.iter().for_each(Node::is_ready);
    until(&nodes[0].kafka(), &["cluster", "health"]);
    // The new names are stored, and two nodes have a quorum under them.
    nodes.iter_mut().for_each(Node::stop);
    nodes[1..].iter_mut().for_each(start_alone);
    nodes[1..].iter().for_each(Node::is_ready);
    produce(&nodes[1].kafka(), "t", 10);
    assert_eq!(consume(&nodes[2].kafka(), "t"), 20);
    assert_eq!(Vec::from_iter(nodes.iter().map(Node::identity)), identities);
}

#[test]
fn a_member_returns_after_all_that_it_knew_were_replaced() {
    let (mut old, _, _) = cluster(3);
    let (mut new, mut absent) = (nodes(3).0, Node::new());
    absent.join(&old[0].name());
    absent.is_ready();
    absent.stop();
    // Two get the ids of members that the absent node remembers.
    for ((old, new), id) in old.iter_mut().zip(&mut new).zip(["5", "1", "2"]) {
        let (member, name) = (old.name(), new.name());
        new.start(&["--join", &member, "--listen-peers", &name, "--node-id", id]);
        new.is_ready();
        let id = old.identity().1.to_string();
        until(&new.kafka(), &["cluster", "remove", &id]);
        assert_eq!(old.ends(), Some(0));
    }
    new[0].kill();
    absent.join(&new[1].name());
    absent.is_ready();
    let broker = absent.kafka();
    until(&broker, &["topic", "create", "t", "-p", "1", "-r", "3"]);
    produce(&broker, "t", 1);
}

#[test]
fn a_second_process_on_a_copy_is_refused_and_both_logs_say_so() {
    let (mut nodes, _, brokers) = cluster(2);
    let mut second = Node::new();
    nodes[1].stop();
    let mut copy = Command::new("cp");
    copy.arg("-a")
        .arg(nodes[1].data().join("."))
        .arg(second.data());
    assert!(copy.status().unwrap().success());
    start_alone(&mut nodes[1]);
    nodes[1].is_ready();
    start_alone(&mut second);
    second.says(&format!("is running already, as {}", nodes[1].name()));
    assert_eq!(second.ends(), Some(1));
    nodes[1].says("on a copy of this data directory, it is refused");
    until(&brokers, &["cluster", "health"]);
}

/// A client that got an answer would take this node for the whole cluster.
#[test]
fn a_member_that_waits_says_where_it_listens_and_lets_no_client_in() {
    let (mut nodes, _, _) = cluster(2);
    nodes.iter_mut().for_each(Node::kill);
    start_alone(&mut nodes[0]);
    let missing = format!("waits for {} (not started)", nodes[1].name());
    let line = nodes[0].says(&missing);
    let listening = format!("listening on {}", nodes[0].name());
    assert!(line.contains(&listening), "{line}");
    // A single node would answer clients after 3 s.
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(5) {
        assert_eq!(crate::run(&nodes[0].kafka(), &["cluster", "info"], "").0, 3);
        assert!(TcpStream::connect(nodes[0].kafka()).is_err());
        corelog_faults::poll_pause();
    }
}

#[test]
fn an_age_that_cannot_be_read_ends_the_start_and_costs_nothing() {
    let (mut nodes, _, _) = cluster(2);
    nodes[1].stop();
    let [age, aside] = ["age", "aside"].map(|name| nodes[1].data().join(name));
    fs::rename(&age, &aside).unwrap();
    fs::create_dir(&age).unwrap();
    start_alone(&mut nodes[1]);
    nodes[1].says("age: Is a directory");
    assert_eq!(nodes[1].ends(), Some(1));
    fs::remove_dir(&age).unwrap();
    fs::rename(&aside, &age).unwrap();
    start_alone(&mut nodes[1]);
    nodes[1].is_ready();
}

#[test]
fn joining_at_the_port_for_clients_ends_with_the_right_one() {
    let (mut nodes, _) = nodes(2);
    start_alone(&mut nodes[0]);
    nodes[0].is_ready();
    let kafka = nodes[0].kafka();
    nodes[1].join(&kafka);
    nodes[1].says("that is a port for Kafka's clients");
    assert_eq!(nodes[1].ends(), Some(1));
}

#[test]
fn a_node_joins_another_one_of_this_machine_that_has_the_same_port() {
    let (mut nodes, _) = nodes(2);
    let [first, second] =
        ["127.0.0.3", "127.0.0.5"].map(|at| nodes[0].name().replace("127.0.0.1", at));
    nodes[0].start(&["--listen-peers", &first]);
    nodes[0].is_ready();
    nodes[1].start(&["--listen-peers", &second, "--join", &first]);
    nodes[1].is_ready();
    assert_eq!(nodes[1].identity(), (nodes[0].identity().0, 2));
}
