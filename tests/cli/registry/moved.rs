//! A topic `_schemas` that Confluent's registry or version 0.6 has written.

use super::super::formation::stopped_at_level;
use super::super::until::{poll_until, until_success};
use super::*;

const NONE: &Value = &Value::Null;
const TEXT: &str = r#""int""#;
/// The GUIDs of [`TEXT`]: alone, and with the property `owner=shop`.
const PLAIN_GUID: &str = "ef524ea1-b91e-7317-3d93-8ade36c1db32";
const OWNED_GUID: &str = "0e520e15-b079-b9cd-b293-106b59e3f86e";

fn version_line(subject: &str, id: i32, body: Value) -> String {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 });
    format!("{key}|{}\n", with(body, json!({ "subject": subject, "version": 1, "id": id })))
}

fn config_line(subject: &str, fields: Value) -> String {
    format!("{}|{fields}\n", json!({ "keytype": "CONFIG", "subject": subject, "magic": 0 }))
}

fn owned() -> Value {
    json!({ "schema": TEXT, "metadata": { "properties": { "owner": "shop" } } })
}

fn produce(address: &str, lines: &[String]) -> bool {
    run(address, &["produce", "_schemas", "-f", "%k|%v\\n"], &lines.concat()).0 == 0
}

fn create_topic(address: &str, lines: &[String]) {
    until_success(address, &words("topic create _schemas -p 1 -c cleanup.policy=compact"));
    assert!(produce(address, lines));
}

/// Starts a node whose topic has these records.
fn start_moved(client: &RegistryClient, lines: &[String]) -> Broker {
    let mut node = Broker::start();
    create_topic(&node.address, lines);
    assert!(node.stop());
    node.restart(&["-s", &client.setting()]);
    node
}

#[test]
fn a_subject_finds_its_id_in_another_context() {
    let client = RegistryClient::new();
    let lines = [
        version_line("stock", 1, record("Stock", &[])),
        version_line(":.eu:payments", 1, record("Payment", &[])),
        version_line(":.eu:refunds", 5, record("Refund", &[])),
        version_line(":.eu:stock", 2, record("OtherStock", &[])),
        version_line("part", 4, record("Part", &["shelf"])),
        version_line(":.eu:part", 3, record("Part", &["cents"])),
        version_line(":.eu:whole-value", 4, referrer("part")),
        version_line(":*:stock", 1, record("OddStock", &[])),
        config_line("bills", json!({ "alias": ":.eu:payments" })),
    ];
    let node = start_moved(&client, &lines);

    // The command also fetches the references in that context.
    node.run(&["topic", "create", "whole"], "");
    assert_eq!(run_with_bytes(&node.address, &["produce", "whole"], b"\0\0\0\0\x04\x0e\n").0, 0);
    let decode = format!("consume whole -e --decode --registry {} -f %v", client.address);
    assert_eq!(node.run(&words(&decode), "").1, r#"{"p":{"cents":7}}"#);

    for (subject, name) in [
        ("payments", "Payment"),
        ("bills", "Payment"),
        ("stock", "Stock"),
        ("", "Stock"),
        ("x", "Stock"),
    ] {
        let schema = client.get(&format!("/schemas/ids/1/schema?subject={subject}"));
        assert_eq!(schema["name"], name, "{subject}");
    }
    assert_eq!(client.get("/schemas/ids/1/subjects?subject=payments"), json!([":.eu:payments"]));

    // A producer would write the id 1, which a consumer without a subject resolves to `Stock`.
    client.fails("GET /subjects/payments/versions/latest", &Value::Null, 40401);
    let refusal = client.fails("POST /subjects/payments", &record("Payment", &[]), 40401);
    assert!(refusal.contains("the id 1 names another schema"), "{refusal}");
    assert_eq!(client.get("/subjects/refunds/versions/latest")["subject"], ":.eu:refunds");
    assert_eq!(client.ok("POST /subjects/refunds", &record("Refund", &[]))["id"], 5);
    client.fails("POST /subjects/stock", &record("OtherStock", &[]), 40403);

    // Confluent finds only contexts that have a record.
    client.register(":.new:s", &record("R", &[]));
    let has_both = |keys: &String| {
        let key = |name| {
            format!(r#"{{"keytype":"CONTEXT","tenant":"default","context":"{name}","magic":0}}"#)
        };
        keys.contains(&key(".new")) && keys.contains(&key(".eu"))
    };
    let keys = || node.run(&["consume", "_schemas", "-e", "-f", "%k\\n"], "").1;
    poll_until("the contexts have records", Duration::from_secs(60), keys, has_both);
}

#[test]
fn what_cannot_be_applied_refuses_only_new_versions() {
    let client = RegistryClient::new();
    let known = record("R", &[]);
    let lines = [
        version_line("checked", 1, known.clone()),
        config_line("checked", json!({ "validateFields": true })),
        version_line("defaulted", 1, known.clone()),
        config_line("defaulted", json!({ "defaultRuleSet": { "domainRules": 1 } })),
        version_line("malformed", 2, with(known.clone(), json!({ "metadata": { "tags": 1 } }))),
        config_line("lenient", json!({ "compatibilityPolicy": "LENIENT" })),
    ];
    let _node = start_moved(&client, &lines);

    let new = record("R", &["a"]);
    for (subject, cause) in
        [("checked", "validateFields"), ("defaulted", "defaultRuleSet"), ("malformed", "metadata")]
    {
        let refusal = client.fails(&format!("POST /subjects/{subject}/versions"), &new, 42205);
        assert!(refusal.contains(cause), "{refusal}");
        assert_eq!(client.register(subject, &known).1, 1);
        assert_eq!(client.ok(&format!("POST /subjects/{subject}"), &known)["version"], 1);
    }

    client.register("lenient", &new);
    client.register("malformed", &with(new.clone(), json!({ "metadata": {} })));
    client.ok("PUT /config/checked", &json!({ "validateFields": false }));
    client.register("checked", &new);
}

#[test]
fn associations_are_read() {
    let client = RegistryClient::new();
    let association = json!({
        "subject": "s", "resourceName": "orders", "resourceNamespace": "cluster", "resourceId": "7",
        "resourceType": "topic", "associationType": "value", "lifecycle": "WEAK",
    });
    let key = json!({ "keytype": "ASSOC", "resourceName": "orders", "subject": "s", "magic": 0 });
    let _node = start_moved(&client, &[format!("{key}|{association}\n")]);

    for path in ["resources/-/orders?associationType=value", "resources/7", "subjects/s"] {
        assert_eq!(client.get(&format!("/associations/{path}")), json!([association]));
    }
    for path in ["resources/-/orders?associationType=key", "resources/other/orders"] {
        assert_eq!(client.get(&format!("/associations/{path}")), json!([]));
    }
}

#[test]
fn another_registry_keeps_its_topic_until_the_first_change() {
    let client = RegistryClient::new();
    let node = start_moved(&client, &[version_line("a", 1, record("A", &[]))]);
    assert_eq!(client.get("/subjects"), json!(["a"]));

    // The upkeep has several turns meanwhile.
    let (started, mut id) = (Instant::now(), 1);
    while started.elapsed() < Duration::from_secs(3) {
        id += 1;
        assert!(produce(&node.address, &[version_line(&format!("s{id}"), id, record("A", &[]))]));
        client.get(&format!("/schemas/ids/{id}"));
    }

    client.register("b", &record("B", &[]));
    assert!(!produce(&node.address, &[version_line("c", 1, record("A", &[]))]));
}

#[test]
fn what_version_0_6_lacks_waits_for_the_finalized_upgrade() {
    let client = RegistryClient::new();
    let (mut nodes, join) = stopped_at_level(1, 9);
    let node = &mut nodes[0];
    node.join(&join);
    node.is_ready();
    create_topic(&node.kafka(), &[version_line("s", 1, owned())]);
    node.stop();
    node.join_with(&join, &["-s", &client.setting()]);
    node.is_ready();

    let guid = || client.get("/schemas/ids/1")["guid"].clone();
    let check_both_resolve = || {
        for guid in [PLAIN_GUID, OWNED_GUID] {
            assert_eq!(client.get(&format!("/schemas/guids/{guid}"))["id"], 1);
        }
    };
    let settings = [
        ("PUT /config/other", json!({ "alias": "s" })),
        ("PUT /config/other", json!({ "defaultMetadata": {} })),
        ("PUT /mode/:.__GLOBAL:", json!({ "mode": "READWRITE" })),
    ];
    assert_eq!(guid(), PLAIN_GUID);
    check_both_resolve();
    for (request, body) in &settings {
        assert!(client.fails(request, body, 42205).contains("upgrade finalize"));
    }

    until_success(&node.kafka(), &words("cluster upgrade finalize"));
    poll_until("the GUID", Duration::from_secs(60), guid, |guid| *guid == OWNED_GUID);
    for (request, body) in &settings {
        client.ok(request, body);
    }

    // Neither the text without a contract nor a soft deletion takes a GUID away.
    client.register("plain", &json!({ "schema": TEXT }));
    client.ok("DELETE /subjects/s/versions/1", NONE);
    check_both_resolve();
}
