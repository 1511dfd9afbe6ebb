//! Each parameter and setting of Confluent has its effect, or is refused.

use super::*;

const NONE: &Value = &Value::Null;

#[test]
fn lists_follow_their_parameters() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    for subject in ["live", "retired", ":.eu:live", ":.us:other"] {
        client.register(subject, &record("R", &[]));
    }
    let (id, _) = client.register("live", &record("R", &["a"]));
    client.ok("DELETE /subjects/retired", NONE);
    client.ok("DELETE /subjects/live/versions/1", NONE);

    for (path, expected) in [
        ("/subjects", json!([":.eu:live", ":.us:other", "live"])),
        ("/subjects?deletedOnly=true&deleted=true", json!(["retired"])),
        ("/subjects?subjectPrefix=", json!(["live"])),
        ("/subjects?subjectPrefix=:*:li", json!([":.eu:live", "live"])),
        ("/contexts/.eu/subjects", json!([":.eu:live"])),
        ("/contexts/./subjects", json!(["live"])),
        ("/subjects/live/versions?deletedOnly=true", json!([1])),
        ("/subjects/live/versions?deletedAsNegative=true", json!([-1, 2])),
        ("/contexts?contextPrefix=.e", json!([".eu"])),
        ("/contexts?offset=2", json!([".us"])),
    ] {
        assert_eq!(client.get(path), expected, "{path}");
    }
    let count = |path| client.get(path).as_array().unwrap().len();
    assert_eq!((count("/schemas"), count("/schemas?subjectPrefix=:*:")), (1, 3));

    let found = client.get(&format!("/schemas/ids/{id}?fetchMaxId=true"));
    assert_eq!(json!([found["subject"], found["version"], found["maxId"]]), json!(["live", 2, id]));
    let ids = client.get(&format!("/schemas/guids/{}/ids", found["guid"].as_str().unwrap()));
    assert_eq!(ids, json!([{ "context": ".", "id": id }]));
    assert!(client.get("/v1/metadata/id")["scope"]["clusters"]["kafka-cluster"].is_string());
}

#[test]
fn bodies_may_have_other_spellings_and_missing_features_are_refused() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    client.register(":.eu:part", &with(record("Part", &[]), json!({ "schemaType": "avro" })));
    let mut whole = referrer("part");
    whole["references"][0]["version"] = "1".into();
    client.register(":.eu:whole", &whole);
    let qualified = client.get("/subjects/:.eu:whole/versions/1?referenceFormat=qualified");
    assert_eq!(qualified["references"][0]["subject"], ":.eu:part");

    client.register("s", &record("R", &[]));
    let check = "POST /compatibility/subjects/s/versions/latest";
    let invalid = json!({ "schema": "\"nothing\"" });
    client.fails(check, &invalid, 42201);
    assert_eq!(client.ok(&format!("{check}?verbose=true"), &invalid)["is_compatible"], false);
    client.fails("POST /subjects/s/versions", &record("Other", &[]), 409);
    assert_eq!(
        client.ok("POST /subjects/s/versions?force=true", &record("Other", &[]))["version"],
        2
    );

    let propagating = with(record("R", &[]), json!({ "propagateSchemaTags": true }));
    for (request, body, code) in [
        ("GET /subjects/s/versions/1?findTags=PII", NONE, 400),
        ("GET /subjects/s/versions/1?format=logical", NONE, 400),
        ("GET /schemas?resourceType=topic", NONE, 400),
        ("GET /subjects?limit=some", NONE, 400),
        ("POST /subjects/t/versions", &propagating, 400),
        ("POST /subjects/:.__GLOBAL:t/versions", &record("R", &[]), 42208),
        ("PUT /config", &json!({ "validateFields": true }), 42203),
        ("PUT /config", &json!({ "compatibilityPolicy": "LENIENT" }), 42203),
        ("PUT /config", &json!({ "defaultMetadata": { "properties": [] } }), 42203),
        ("PUT /config/:.eu:part", &json!({ "alias": "whole" }), 42206),
        ("DELETE /contexts/.eu", NONE, 42211),
    ] {
        client.fails(request, body, code);
    }
}

#[test]
fn each_field_of_a_setting_comes_from_the_narrowest_scope() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let level = |scope| {
        client.get(&format!("/config/{scope}?defaultToGlobal=true"))["compatibilityLevel"].clone()
    };
    client.ok("PUT /config", &json!({ "compatibility": "FORWARD" }));
    assert_eq!(level(":.eu:s"), "FORWARD");
    client.ok("PUT /config/:.__GLOBAL:", &json!({ "compatibility": "FULL" }));
    assert_eq!([level("s"), level(":.eu:s")], ["FORWARD", "FULL"]);

    client.ok("PUT /config/s", &json!({ "normalize": true }));
    let both = client.ok("PUT /config/s", &json!({ "compatibility": "NONE" }));
    assert_eq!(both, json!({ "compatibility": "NONE", "normalize": true }));
    client.ok("PUT /config/s", &json!({ "compatibility": null }));
    assert_eq!(
        client.get("/config/s"),
        json!({ "compatibilityLevel": "FORWARD", "normalize": true })
    );

    for scope in ["s", ":.eu:", ":.eu:s"] {
        client.ok(&format!("PUT /mode/{scope}"), &json!({ "mode": "READONLY" }));
    }
    client.ok("DELETE /mode/:.eu:?recursive=true", NONE);
    client.fails("GET /mode/:.eu:s", NONE, 40409);
    assert_eq!(client.get("/mode/s")["mode"], "READONLY");
}

#[test]
fn an_alias_stands_for_its_subject() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let (id, _) = client.register("s", &record("R", &[]));
    client.ok("PUT /config/other", &json!({ "alias": "s" }));

    client.fails("POST /subjects/other/versions", &record("Other", &[]), 409);
    assert_eq!(client.register("other", &record("R", &["a"])), (id + 1, 2));
    assert_eq!(client.get("/subjects/other/versions/2")["subject"], "s");
    let listed = client.get("/schemas?subjectPrefix=other&aliases=true");
    assert_eq!(listed[1]["aliases"], json!(["other"]));
    assert_eq!(client.get("/subjects"), json!(["s"]));
}

#[test]
fn no_new_version_references_an_alias() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    client.register("old", &record("Old", &[]));
    client.register("new", &record("New", &[]));
    client.ok("PUT /config/old", &json!({ "alias": "new" }));

    let references = json!([{ "name": "Old", "subject": "old", "version": 1 }]);
    let body = json!({ "schema": r#"["null","Old"]"#, "references": references });
    client.fails("POST /subjects/user/versions", &body, 42201);
}

#[test]
fn a_burst_of_one_schema_in_another_spelling_is_served() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let body = record("R", &["a"]);
    let (id, _) = client.register("s", &body);
    let respelled = json!({ "schema": format!(" {}", body["schema"].as_str().unwrap()) });

    const TASK_COUNT: usize = 200;
    let start = std::sync::Barrier::new(TASK_COUNT);
    std::thread::scope(|scope| {
        for _ in 0..TASK_COUNT {
            scope.spawn(|| {
                start.wait();
                let (_, response) = client.send_once("POST /subjects/s/versions", &respelled);
                assert_eq!(response["id"], id, "{response}");
            });
        }
    });
}
