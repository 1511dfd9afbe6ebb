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
