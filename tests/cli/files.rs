//! Settings that decide what is kept belong to the cluster, whatever the file of one node says.

use super::formation::{Node, nodes};
use super::until::{json, until_json, until_output, until_success};
use super::*;

const FOR_EVER: &str = "broker.log.retention.ms=-1";
const A_DAY: &str = "broker.log.retention.hours=24";

/// Alone, or as a member of the cluster of `first`.
fn start(node: &mut Node, first: &str, settings: &[&str]) {
    let name = node.name();
    let mut arguments = vec!["--listen-peers", &name];
    if name != first {
        arguments.extend(["--join", first]);
    }
    arguments.extend(settings.iter().flat_map(|setting| ["-s", setting]));

    node.start(&arguments);
    node.is_ready();
}

/// Of the topic `orders`, as a node describes it.
fn retention_ms(described: &Value) -> &str {
    let topic = &described[0];
    let mut configs = topic["configs"].as_array().unwrap().iter();
    let config = configs.find(|config| config["key"] == "retention.ms");
    config.unwrap()["value"].as_str().unwrap()
}

const DESCRIBE: [&str; 3] = ["topic", "describe", "orders"];

#[track_caller]
fn check_retention(node: &Node, expected: &str) {
    assert_eq!(retention_ms(&json(&node.kafka(), &DESCRIBE)), expected);
}

/// Waits until health, which stays good, warns of the settings of these nodes.
#[track_caller]
fn check_warned(node: &Node, expected: &[i64]) {
    until_json(&node.kafka(), &["cluster", "health"], |health| {
        let warnings = health["warnings"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|warning| warning["kind"] == "settings");
        let warned = warnings.filter_map(|warning| warning["node"].as_i64());
        warned.collect::<Vec<_>>() == expected
    });
}

#[test]
fn a_node_that_joins_with_another_retention_deletes_nothing() {
    let (mut nodes, _) = nodes(2);
    let first = nodes[0].name();
    let address = nodes[0].kafka();
    let at_once = "broker.log.retention.check.interval.ms=1";
    start(&mut nodes[0], &first, &[FOR_EVER, at_once]);
    start(&mut nodes[1], &first, &["broker.log.retention.ms=1", at_once]);

    // Each node gets one partition of each topic.
    for (topic, own) in [("orders", "segment.ms=60000"), ("later", "retention.ms=1")] {
        until_success(&address, &["topic", "create", topic, "-p", "2", "-r", "1", "-c", own]);
        for partition in ["0", "1"] {
            let (code, _, why) = run(&address, &["produce", topic, "-p", partition], "v\n");
            assert_eq!(code, 0, "{why}");
        }
    }

    let count = |topic| until_success(&address, &["consume", topic, "-e"]).lines().count();
    // Then both nodes have had a round of retention.
    until_output(&address, &["consume", "later", "-e"], |(code, out, _)| {
        *code == 0 && out.is_empty()
    });
    assert_eq!(count("orders"), 2);
    check_warned(&nodes[0], &[2]);
}

#[test]
fn an_edit_holds_when_a_single_node_is_ready_and_in_a_cluster_once_no_file_differs() {
    let (mut nodes, _) = nodes(2);
    let first = nodes[0].name();
    start(&mut nodes[0], &first, &[A_DAY]);
    until_success(&nodes[0].kafka(), &["topic", "create", "orders"]);

    nodes[0].stop();
    start(&mut nodes[0], &first, &[FOR_EVER]);
    check_retention(&nodes[0], "-1");

    start(&mut nodes[1], &first, &[FOR_EVER]);
    nodes[0].stop();
    start(&mut nodes[0], &first, &[A_DAY]);
    check_warned(&nodes[0], &[1]);
    check_retention(&nodes[0], "-1");

    nodes[1].stop();
    start(&mut nodes[1], &first, &[A_DAY]);
    check_warned(&nodes[0], &[]);
    check_retention(&nodes[0], "86400000");
}

#[test]
fn the_first_reports_record_the_value_that_keeps_more() {
    let (mut nodes, join) = nodes(2);
    for (node, setting) in nodes.iter_mut().zip(["broker.log.retention.hours=876000", FOR_EVER]) {
        node.join_with(&join, &["-s", setting]);
    }
    nodes.iter().for_each(Node::is_ready);
    until_success(&nodes[0].kafka(), &["topic", "create", "orders"]);

    // Until both files are reported, each node describes its own, and deletes nothing by it.
    until_json(&nodes[0].kafka(), &DESCRIBE, |described| retention_ms(described) == "-1");
    check_warned(&nodes[0], &[1]);
}
