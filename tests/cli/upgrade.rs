//! An old cluster is raised to the level of the previous release, and keeps that until somebody
//! finalizes the next one.

use super::failover::until_healthy;
use super::formation::{Node, stopped_at_level};
use super::until::{json, until_json, until_output, until_success};
use super::*;

/// The feature level of the previous release.
const LEVEL_BEFORE: i64 = corelog_cluster::FEATURE_LEVEL_MIN as i64;
const SHOW: [&str; 2] = ["cluster", "upgrade"];
const FINALIZE: [&str; 3] = ["cluster", "upgrade", "finalize"];

/// What tells a version whether it may start on the node's data.
fn level_on_disk(node: &Node) -> Value {
    let member = fs::read_to_string(node.data().join("member.json")).unwrap();
    serde_json::from_str::<Value>(&member).unwrap()["level"].clone()
}

/// Each node comes to this level, and writes it down.
#[track_caller]
fn check_level(nodes: &[Node], level: &Value) {
    for node in nodes {
        until_json(&node.kafka(), &SHOW, |told| {
            told["level"] == *level && level_on_disk(node) == *level
        });
    }
}

#[test]
fn the_level_rises_once_it_is_finalized_with_all_nodes_there() {
    let (mut nodes, join) = stopped_at_level(3, 3);
    nodes.iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    let first = nodes[0].kafka();

    until_success(&first, &["topic", "alter", "orders", "--replicas", "3"]);
    until_success(&first, &["cluster", "may-stop", "3"]);
    until_json(&first, &SHOW, |told| {
        told["forbids"].is_null() && nodes.iter().all(|node| node.voters() == 3)
    });
    check_level(&nodes, &LEVEL_BEFORE.into());

    let next = json(&first, &SHOW)["next"].clone();
    assert!(next.as_i64() > Some(LEVEL_BEFORE), "{next}");
    let told = until_success(&first, &SHOW);
    assert!(told.contains("Each node can still go back"), "{told}");

    // A node that is away may come back with the version before.
    nodes[2].kill();
    let away = format!("node {} can't be reached", nodes[2].identity().1);
    until_output(&first, &SHOW, |(_, told, _)| told.contains(&away));

    let listed = json(&first, &SHOW)["nodes"].clone();
    let all = listed.as_array().unwrap();
    let silent: Vec<i64> = all
        .iter()
        .filter(|node| node["version"].is_null())
        .filter_map(|node| node["id"].as_i64())
        .collect();
    assert_eq!((all.len(), silent), (3, vec![nodes[2].identity().1]), "{listed}");

    let (code, _, error) =
        until_output(&first, &FINALIZE, |(code, _, error)| *code == 0 || error.contains(&away));
    assert_eq!(code, 1, "{error}");

    nodes[2].join(&join);
    nodes[2].is_ready();
    check_level(&nodes, &LEVEL_BEFORE.into());

    let said = until_success(&first, &FINALIZE);
    assert_eq!(said, format!("the cluster has feature level {next}\n"));
    check_level(&nodes, &next);

    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(|node| node.join(&join));
    nodes.iter().for_each(Node::is_ready);
    check_level(&nodes, &next);

    let told = until_success(&first, &SHOW);
    assert!(told.contains("the highest that its nodes support"), "{told}");
    until_healthy(&first);

    let read = until_success(&nodes[2].kafka(), &["consume", "orders", "-e"]);
    assert_eq!(read, "a\nb\nc\n");
    nodes.iter_mut().for_each(Node::stop);
}

#[test]
fn a_node_without_a_port_for_peers_stores_its_level() {
    let mut node = Node::new();
    // With logins and without a certificate, a node opens no such port.
    node.start(&["--protocol", "SASL_PLAINTEXT", "-s", "sasl.mechanisms=SCRAM-SHA-256"]);
    node.is_ready();

    let deadline = Instant::now() + super::until::WAIT_MAX;
    while level_on_disk(&node).as_i64() <= Some(LEVEL_BEFORE) {
        assert!(Instant::now() < deadline, "{}", level_on_disk(&node));
        poll_pause();
    }
}
