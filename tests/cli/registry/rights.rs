//! Logins and ACLs.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::super::secure_node::SecureNode;
use super::*;

const NONE: &Value = &Value::Null;

/// Creates a user with these flags of `acl allow`, and returns its client once they apply.
fn user(
    node: &SecureNode,
    anonymous: &RegistryClient,
    name: &str,
    acls: &[&str],
) -> RegistryClient {
    let password = node.create_user(name);
    let mut client = anonymous.clone();
    let login = BASE64_STANDARD.encode(format!("{name}:{password}"));
    client.headers.push(format!("Authorization: Basic {login}"));

    for flags in acls.iter().chain(&["--operation describe --topic last"]) {
        node.run_ok(&format!("acl allow {name} {flags} -b {}", node.address));
    }
    let status = || client.send("GET /subjects/last/versions", NONE).0;
    until::poll_until(name, Duration::from_secs(60), status, |status| *status == 404);
    client
}

#[test]
fn a_subject_has_the_acls_of_its_topic() {
    let anonymous = RegistryClient::new();
    let node = SecureNode::start(&["-s", &anonymous.setting()]);
    let owner = user(&node, &anonymous, "owner", &["--operation all --topic *"]);
    let writer = user(&node, &anonymous, "writer", &["--operation write --topic orders"]);
    let reader = user(&node, &anonymous, "reader", &["--operation read --topic orders"]);
    anonymous.fails("GET /subjects", NONE, 401);

    let order = record("Order", &[]);
    let (id, _) = owner.register("secret-value", &record("Part", &[]));
    assert_eq!(writer.register("orders-value", &order), (id + 1, 1));
    assert_eq!(reader.register("orders-value", &order), (id + 1, 1));
    assert_eq!(owner.register("orders-key", &referrer("secret-value")), (id + 2, 1));
    owner.register("hidden", &order);

    assert_eq!(reader.get("/subjects"), json!(["orders-key", "orders-value"]));
    assert_eq!(reader.get("/schemas").as_array().unwrap().len(), 2);
    assert_eq!(reader.get(&format!("/schemas/ids/{}/subjects", id + 1)), json!(["orders-value"]));
    let refusal = |subject| reader.fails(&format!("GET /subjects/{subject}/versions"), NONE, 40301);
    assert_eq!(refusal("secret-value"), refusal("secret-key"));
    assert!(!reader.fails(&format!("GET /schemas/ids/{id}"), NONE, 40301).contains("secret"));

    let inlined = json!({ "schema": r#"{"type":"record","name":"Whole","fields":[{"name":"p","type":"int"}]}"# });
    let verdict =
        reader.ok("POST /compatibility/subjects/orders-key/versions?verbose=true", &inlined);
    assert!(
        verdict["is_compatible"] == false && !verdict.to_string().contains("Part"),
        "{verdict}"
    );

    let level = json!({ "compatibility": "NONE" });
    for (client, request, body) in [
        (&reader, "POST /subjects/orders-value/versions", &record("Order", &["a"])),
        (&reader, format!("GET /schemas/ids/{}?format=resolved", id + 2).as_str(), NONE),
        (&writer, "POST /subjects/orders/versions", &referrer("secret-value")),
        (&writer, "POST /compatibility/subjects/orders/versions", &referrer("missing")),
        (&writer, "POST /subjects/:.other:orders-value/versions", &order),
        (&writer, "POST /subjects/orders-value/versions?force=true", &record("Other", &[])),
        (&writer, "DELETE /subjects/orders-value", NONE),
        (&owner, "DELETE /contexts/.other", NONE),
        (&writer, "PUT /config/orders-value", &level),
        (&owner, "PUT /config", &level),
        (&owner, "PUT /config/:.other:", &level),
        (&owner, "PUT /mode/new", &json!({ "mode": "IMPORT" })),
        (&owner, "POST /subjects/new/versions", &with(order.clone(), json!({ "id": 9 }))),
    ] {
        client.fails(request, body, 40301);
    }

    // An alias gives no access to its target, and only a user who may change both can set it.
    let alias = json!({ "alias": "secret-value" });
    let keeper = user(&node, &anonymous, "keeper", &["--operation all --topic orders"]);
    keeper.fails("PUT /config/orders", &alias, 40301);
    owner.ok("PUT /config/orders", &alias);
    reader.fails("GET /subjects/orders/versions/1", NONE, 40301);

    owner.ok("PUT /config/orders-value", &level);
    let is_audited = |files: &String| files.contains("audit");
    let files = || node.files_containing("schema registry");
    until::poll_until("the audit log", Duration::from_secs(60), files, is_audited);
}

#[test]
fn versions_can_be_reserved_and_any_subject_can_be_granted() {
    let anonymous = RegistryClient::new();
    let node = SecureNode::start(&["-s", &anonymous.setting()]);
    let app = user(&node, &anonymous, "app", &["--write orders,shop/money.proto,:.eu:orders"]);
    let ci = user(
        &node,
        &anonymous,
        "ci",
        &["--operation alter --subject orders-value --subject a,b*'c"],
    );
    for subject in ["orders-value", "shop%2Fmoney.proto", ":.eu:orders-key"] {
        app.register(subject, &record("Order", &[]));
    }

    node.run_ok(&format!("cluster config set registry.new.version.acl=alter -b {}", node.address));
    let status = || ci.send("POST /subjects/a,b*'c/versions", &record("Odd", &[])).0;
    until::poll_until("the setting", Duration::from_secs(60), status, |status| *status == 200);

    let changed = record("Order", &["a"]);
    let refusal = app.fails("POST /subjects/orders-value/versions", &changed, 40301);
    assert!(refusal.contains("Alter on the topic orders"), "{refusal}");
    assert_eq!(ci.register("orders-value", &changed), app.register("orders-value", &changed));
}

#[test]
fn the_audit_log_says_what_happened_to_which_version() {
    let anonymous = RegistryClient::new();
    let node = SecureNode::start(&["-s", &anonymous.setting()]);
    let ops = user(&node, &anonymous, "ops", &["--admin"]);

    let (id, _) = ops.register("s", &record("R", &[]));
    ops.register("s", &record("R", &[]));
    ops.fails("POST /subjects/s/versions", &record("Other", &[]), 409);
    ops.ok("PUT /config/t", &json!({ "compatibility": "NONE" }));
    ops.ok("DELETE /subjects/s/versions/1", NONE);
    ops.ok("DELETE /subjects/s/versions/1?permanent=true", NONE);

    let expected = [
        format!("added version 1 of subject s, with the id {id}"),
        r#"set the config of subject t to {"compatibilityLevel":"NONE"}"#.to_owned(),
        format!("soft-deleted version 1 of subject s, with the id {id}"),
        "permanently deleted version 1 of subject s".to_owned(),
    ];
    let changes = || {
        let log = fs::read_to_string(node.path("data/audit.log")).unwrap_or_default();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let done =
            lines.filter(|line| line["principal"] == "User:ops" && line["outcome"] == "done");
        Vec::from_iter(done.map(|line| line["change"].as_str().unwrap().to_owned()))
    };
    until::poll_until("the audit log", Duration::from_secs(60), changes, |changes| {
        *changes == expected
    });
}
