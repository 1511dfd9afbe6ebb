//! Topics that validate schemas with the registry.

use super::super::formation::nodes;
use super::super::until::{until_output, until_success};
use super::*;

const VALUES: &str = "confluent.value.schema.validation=true";
const STRATEGY: &str =
    "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject";

/// Creates a topic of one partition that validates values, once the registry has reported.
fn create_topic(address: &str, name: &str, strategy: &str) {
    let line = format!("topic create {name} -p 1 -c {VALUES} -c {STRATEGY}.{strategy}NameStrategy");
    until_success(address, &words(&line));
}

/// Returns whether a record whose value is `bytes` is accepted. `target` is a topic, with further
/// flags of `produce`. Any other failure panics.
#[track_caller]
fn accepts_value(address: &str, target: &str, bytes: &[u8]) -> bool {
    let line = format!("produce {target} --encoding binary -f %v<end>");
    let (code, _, error) = run_with_bytes(address, &words(&line), &[bytes, b"<end>"].concat());

    assert!(code == 0 || error.contains("INVALID_RECORD"), "{error}");
    code == 0
}

#[track_caller]
fn accepts(address: &str, target: &str, id: i64) -> bool {
    accepts_value(address, target, &corelog_record::join_record(id as i32, b"\0"))
}

#[test]
fn each_strategy_accepts_only_the_versions_of_its_subject() {
    let client = RegistryClient::new();
    let node = client.start_node();
    let address = &node.address;
    create_topic(address, "plain", "Topic");
    create_topic(address, "typed", "Record");
    create_topic(address, "both", "TopicRecord");

    let proto = "syntax = \"proto3\"; package shop; message A { message B { int32 n = 1; } }";
    let proto = json!({ "schemaType": "PROTOBUF", "schema": proto });
    let titled =
        json!({ "schemaType": "JSON", "schema": r#"{"title":"Paid order","type":"object"}"# });
    for (subject, schema, accepted_by) in [
        ("plain-value", record("First", &[]), "plain"),
        ("plain-key", record("Key", &[]), ""),
        (":.other:plain-value", record("Elsewhere", &[]), ""),
        ("shop.Order", record("shop.Order", &[]), "typed"),
        ("shop.Misnamed", record("shop.Other", &[]), ""),
        ("shop.A.B", proto, "typed"),
        ("Paid%20order", titled, "typed"),
        ("both-shop.Refund", record("shop.Refund", &[]), "both"),
        ("both-value", record("shop.ByTopic", &[]), ""),
    ] {
        let (id, _) = client.register(subject, &schema);
        for topic in ["plain", "typed", "both"] {
            assert_eq!(accepts(address, topic, id), topic == accepted_by, "{subject} in {topic}");
        }
    }
    assert!(!accepts_value(address, "plain", b"text"));

    let (deleted, _) = client.register("plain-value", &record("First", &["a"]));
    client.ok("DELETE /subjects/plain-value/versions/2", &Value::Null);
    assert!(!accepts(address, "plain", deleted));

    // An alias may lead into another context, also under a strategy by record.
    let (staged, _) = client.register(":.staging:shop.Cart", &record("shop.Cart", &[]));
    client.ok("PUT /config/shop.Cart", &json!({ "alias": ":.staging:shop.Cart" }));
    assert!(accepts(address, "typed", staged));

    // A GUID may stand in place of an id, and a subject may be an alias.
    create_topic(address, "aliased", "Topic");
    client.ok("PUT /config/aliased-value", &json!({ "alias": "shop.Order" }));
    for (subject, is_accepted) in [("shop.Order", true), ("plain-key", false)] {
        let guid = client.get(&format!("/subjects/{subject}/versions/1"))["guid"].clone();
        let guid = u128::from_str_radix(&guid.as_str().unwrap().replace('-', ""), 16).unwrap();
        let value = [&[1][..], &guid.to_be_bytes()].concat();
        assert_eq!(accepts_value(address, "aliased", &value), is_accepted);
    }
}

#[test]
fn a_node_without_the_registry_knows_each_new_id_at_once() {
    let clients = [(); 2].map(|()| RegistryClient::new());
    let (mut nodes, join) = nodes(3);
    nodes[0].join(&join);
    for (node, client) in nodes[1..].iter_mut().zip(&clients) {
        node.join_with(&join, &["-s", &client.setting()]);
    }
    nodes.iter().for_each(|node| node.is_ready());

    // Each node leads one of the partitions.
    let address = nodes[0].kafka();
    until_success(&address, &words(&format!("topic create t -p 3 -r 1 -c {VALUES}")));
    let mut fields = Vec::new();
    for (name, client) in ["a", "b", "c", "d"].into_iter().zip(clients.iter().cycle()) {
        fields.push(name);
        let (id, _) = client.register("t-value", &record("R", &fields));

        for partition in 0..3 {
            let target = format!("t -p {partition}");
            assert!(accepts(&address, &target, id) && !accepts(&address, &target, 1));
        }
    }
}

#[test]
fn validation_needs_a_node_with_the_registry() {
    let client = RegistryClient::new();
    let mut node = Broker::start();
    assert_eq!(node.run(&words("topic create t"), "").0, 0);
    for line in [format!("topic create new -c {VALUES}"), format!("topic alter t -s {VALUES}")] {
        let (code, _, error) = node.run(&words(&line), "");
        assert!(code != 0 && error.contains("set registry.listen"), "{error}");
    }

    assert!(node.stop());
    node.restart(&["-s", &client.setting()]);
    until_success(&node.address, &words(&format!("topic alter t -s {VALUES}")));

    assert!(node.stop());
    node.restart(&[]);
    let is_reported =
        |(_, report, _): &CommandOutput| report.contains("no node runs the schema registry");
    until_output(&node.address, &words("cluster health"), is_reported);
    until_success(
        &node.address,
        &words("topic alter t -s confluent.value.schema.validation=false"),
    );
    assert_eq!(node.run(&words("produce t"), "text\n").0, 0);
}
