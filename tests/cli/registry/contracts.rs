//! Metadata and rules, and the settings that shape them. The expected values are Confluent's.

use super::*;

const NONE: &Value = &Value::Null;

fn properties(properties: Value) -> Value {
    json!({ "properties": properties })
}

/// Returns a `ruleSet` whose rules have these names.
fn rules(names: &[&str]) -> Value {
    let rule = |name| json!({ "name": name, "type": "CEL" });
    json!({ "domainRules": Vec::from_iter(names.iter().map(rule)) })
}

fn rule_names(version: &Value) -> Vec<&str> {
    let rules = version["ruleSet"]["domainRules"].as_array().into_iter().flatten();
    rules.map(|rule| rule["name"].as_str().unwrap()).collect()
}

#[test]
fn a_producer_gets_the_version_whose_rules_it_has() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let plain = record("R", &[]);
    let with_rule = with(plain.clone(), json!({ "ruleSet": rules(&["hide"]) }));
    let (id, _) = client.register("s", &plain);
    assert_eq!(client.register("s", &with_rule), (id + 1, 2));

    let respelled = json!({ "schema": format!(" {}", plain["schema"].as_str().unwrap()) });
    for (body, expected) in [(&plain, (id, 1)), (&respelled, (id, 1)), (&with_rule, (id + 1, 2))] {
        assert_eq!(client.register("s", body), expected);
        assert_eq!(client.ok("POST /subjects/s", body)["id"], expected.0);
    }

    // An inherited rule counts only while a new version would inherit it too.
    let wider = record("R", &["a"]);
    assert_eq!(client.register("s", &wider).1, 3);
    assert_eq!(rule_names(&client.ok("POST /subjects/s", &wider)), ["hide"]);
    client.register("s", &with(record("R", &["b"]), json!({ "ruleSet": rules(&["other"]) })));
    client.fails("POST /subjects/s", &wider, 40403);
}

#[test]
fn a_malformed_contract_is_refused() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let rule =
        |fields| json!({ "domainRules": [with(json!({ "name": "r", "type": "T" }), fields)] });

    for (field, value, code) in [
        ("metadata", properties(json!({ "owner": { "team": "shop" } })), 42201),
        ("metadata", properties(json!({ "owner": null })), 42201),
        ("metadata", json!({ "tags": { "a": "PII" } }), 42201),
        ("metadata", json!("owner"), 42201),
        ("ruleSet", rule(json!({ "kind": "condition" })), 42201),
        ("ruleSet", rule(json!({ "name": "1st" })), 42210),
        ("ruleSet", rule(json!({ "type": null })), 42210),
        ("ruleSet", rule(json!({ "mode": "UPGRADE" })), 42210),
        ("ruleSet", rule(json!({ "mode": "WRITE", "onFailure": "DLQ,NONE" })), 42210),
        ("ruleSet", rules(&["twice", "twice"]), 42210),
    ] {
        let body = with(record("R", &[]), json!({ field: value }));
        client.fails("POST /subjects/s/versions", &body, code);
    }
    assert_eq!(client.get("/subjects"), json!([]));
}

#[test]
fn a_guid_covers_the_contract() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let body = json!({
        "schema": r#"{"type":"record","name":"Full","fields":[]}"#,
        "metadata": {
            "tags": { "b.c": ["Z", "A"], "a": [] },
            "properties": { "n": 1, "t": true, "\u{ffff}": "x", "\u{1f600}": "y" },
            "sensitive": ["t", "n"],
        },
        "ruleSet": {
            "migrationRules": [{ "name": "up", "type": "CEL", "mode": "UPDOWN", "onFailure": "A,B" }],
            "domainRules": [{
                "name": "r-1", "doc": "d", "kind": "CONDITION", "mode": "WRITE", "type": "CEL",
                "tags": ["b", "a"], "params": { "y": "2", "x": 1 }, "expr": "true",
                "onSuccess": "NONE", "onFailure": "DLQ", "disabled": true,
            }],
            "encodingRules": [{ "name": "enc", "type": "CEL", "doc": "" }],
            "enableAt": "CLIENT",
        },
    });

    let stored = client.ok("POST /subjects/s/versions", &body);
    assert_eq!(stored["guid"], "5ce211d1-1d06-0a5d-6795-f335f13188d2");
    assert_eq!(stored["metadata"]["properties"]["n"], "1");
    assert_eq!(client.ok("POST /subjects/s", &body)["id"], stored["id"]);

    // An import keeps the GUID that it states.
    let guid = "01234567-89ab-cdef-0123-456789abcdef";
    client.ok("PUT /mode/other", &json!({ "mode": "IMPORT" }));
    client.register("other", &with(record("R", &[]), json!({ "id": 7, "guid": guid })));
    assert_eq!(client.get(&format!("/schemas/guids/{guid}"))["id"], 7);
}

#[test]
fn a_requested_version_is_stated_in_the_metadata() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let at =
        |fields: &[&str], version: i32| with(record("R", fields), json!({ "version": version }));
    let stated = || client.get("/subjects/s/versions/latest")["metadata"]["properties"].clone();
    let (id, _) = client.register("s", &record("R", &[]));
    client.register("s", &record("R", &["a"]));

    for _ in 0..2 {
        assert_eq!(client.register("s", &at(&[], -1)), (id + 2, 3));
    }
    assert_eq!(stated(), json!({ "confluent:version": "3" }));
    assert_eq!(client.register("s", &record("R", &[])), (id, 1));

    for _ in 0..2 {
        assert_eq!(client.register("s", &record("R", &["b"])).1, 4);
    }
    assert_eq!(stated(), json!({ "confluent:version": "4" }));
    client.fails("POST /subjects/s/versions", &at(&["c"], 9), 42201);
    assert_eq!(client.register("s", &at(&["a"], 5)).1, 5);
}

#[test]
fn versions_are_grouped_and_found_by_their_properties() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let of_major =
        |body, major| with(body, json!({ "metadata": properties(json!({ "major": major })) }));
    client.ok("PUT /config/s", &json!({ "compatibilityGroup": "major" }));
    client.register("s", &of_major(record("R", &[]), "1"));

    client.fails("POST /subjects/s/versions", &record("Other", &[]), 409);
    client.register("s", &of_major(record("Other", &[]), "2"));
    client.fails("POST /subjects/s/versions", &of_major(record("Other", &["a"]), "1"), 409);
    client.register("s", &of_major(record("R", &["a"]), "1"));

    // Without a text, the latest one gets the metadata.
    let updated = client.ok("POST /subjects/s/versions", &of_major(json!({}), "3"));
    assert_eq!(updated["schema"], client.get("/subjects/s/versions/3")["schema"]);
    client.fails("POST /subjects/new/versions", &of_major(json!({}), "3"), 42201);

    for (major, version) in [(1, 3), (2, 2), (3, 4)] {
        let path = format!("/subjects/s/metadata?key=major&value={major}");
        assert_eq!(client.get(&path)["version"], version);
    }
    client.fails("GET /subjects/s/metadata?key=major&value=1&key=a&value=b", NONE, 40403);
}

#[test]
fn defaults_lie_below_a_contract_and_overrides_above_it() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let (id, _) = client.register("s", &record("R", &[]));
    let defaults = json!({
        "defaultMetadata": properties(json!({ "a": "default", "b": "default" })),
        "defaultRuleSet": rules(&["one", "two"]),
    });
    client.ok("PUT /config/:.__GLOBAL:", &defaults);
    let overrides = json!({
        "overrideMetadata": properties(json!({ "c": "override" })),
        "overrideRuleSet": rules(&["last"]),
    });
    client.ok("PUT /config/s", &overrides);

    assert_eq!(client.ok("POST /subjects/s", &record("R", &[]))["id"], id);
    for _ in 0..2 {
        assert_eq!(client.register("s", &record("R", &[])), (id + 1, 2));
    }

    let own = json!({
        "metadata": properties(json!({ "a": "own", "c": "own" })),
        "ruleSet": rules(&["last", "one"]),
    });
    let stored = client.ok("POST /subjects/s/versions", &with(record("R", &["a"]), own));
    let merged = json!({ "a": "own", "b": "default", "c": "override" });
    assert_eq!(stored["metadata"], properties(merged));
    assert_eq!(rule_names(&stored), ["two", "one", "last"]);

    let with_type =
        |name| client.get(&format!("/schemas?ruleType={name}")).as_array().unwrap().len();
    assert_eq!((with_type("CEL"), with_type("ENCRYPT")), (2, 0));
}
