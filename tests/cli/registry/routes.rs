//! What each route means.

use super::*;

const NONE: &Value = &Value::Null;

#[test]
fn schemas_are_registered_found_and_compared() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let first = record("R", &["a"]);
    assert_eq!(client.get("/subjects"), json!([]));
    let (id, version) = client.register("a%2Fb", &first);
    assert_eq!(version, 1);
    assert_eq!(client.register("other", &first), (id, 1));

    let respelled = r#"{ "fields": [{"type": {"type": "int"}, "name": "a", "default": 0}], "name": "R", "type": "record" }"#;
    let respelled = json!({ "schema": respelled, "references": null, "schemaType": "AVRO" });
    assert_eq!(client.register("a%2Fb", &respelled), (id, 1));
    let stored = r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":0}]}"#;
    assert_eq!(client.ok("POST /subjects/a%2Fb?deleted=False", &respelled)["schema"], stored);

    let guid = client.get(&format!("/schemas/ids/{id}?subject="))["guid"].clone();
    assert_eq!(client.get(&format!("/schemas/guids/{}", guid.as_str().unwrap()))["schema"], stored);
    assert_eq!(client.get(&format!("/schemas/ids/{id}/subjects")), json!(["a/b", "other"]));
    assert_eq!(client.register("third", &respelled), (id, 1));
    assert_eq!(client.get("/subjects?offset=1&limit=1"), json!(["other"]));
    assert_eq!(client.get("/subjects/other/versions/-1/schema")["name"], "R");

    let stricter = json!({ "schema": r#"{"type":"record","name":"R","fields":[{"name":"paid","type":"int"}]}"# });
    assert!(client.fails("POST /subjects/other/versions", &stricter, 409).contains("paid"));
    let verdict =
        client.ok("POST /compatibility/subjects/other/versions/latest?verbose=true", &stricter);
    assert!(verdict["is_compatible"] == false && verdict["messages"].to_string().contains("paid"));
    assert_eq!(
        client.ok("POST /compatibility/subjects/new/versions/latest", &stricter)["is_compatible"],
        true
    );

    for (request, body, code) in [
        ("GET /subjects/new/versions", NONE, 40401),
        ("GET /subjects/other/versions/2", NONE, 40402),
        ("GET /schemas/ids/3", NONE, 40403),
        ("POST /subjects/other", &stricter, 40403),
        ("GET /config/other", NONE, 40408),
        ("GET /mode/other", NONE, 40409),
        ("POST /subjects/other/versions", &json!({ "schema": "{" }), 42201),
        ("POST /subjects/other/versions", &referrer("missing"), 42201),
        ("GET /subjects/other/versions/0", NONE, 42202),
        ("PUT /config", &json!({ "compatibility": "SOME" }), 42203),
        ("PUT /config", &json!({ "compatibility": "FULL", "other": "x" }), 42203),
        ("PUT /mode", &json!({ "mode": "OFF" }), 42204),
        ("POST /subjects/a%00/versions", &first, 42208),
        ("GET /nothing", NONE, 404),
    ] {
        client.fails(request, body, code);
    }
}

#[test]
fn each_level_compares_with_its_versions_in_its_directions() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let primitive = |name: &str| json!({ "schema": json!(name).to_string() });
    client.ok("PUT /config", &json!({ "compatibility": "none" }));
    for name in ["double", "int"] {
        client.register("s", &primitive(name));
    }

    // A long reads an int, and a double reads a long.
    let annotated_int = json!({ "schema": r#"{"type":"int","note":"x"}"# });
    for (level, of_long, of_int) in [
        ("BACKWARD", true, true),
        ("BACKWARD_TRANSITIVE", false, false),
        ("FORWARD", false, true),
        ("FORWARD_TRANSITIVE", false, true),
        ("FULL", false, true),
        ("FULL_TRANSITIVE", false, false),
        ("NONE", true, true),
    ] {
        client.ok("PUT /config/s", &json!({ "compatibility": level }));
        assert_eq!(client.get("/config/s"), json!({ "compatibilityLevel": level }));
        let check = |body| {
            client.ok("POST /compatibility/subjects/s/versions", body)["is_compatible"] == true
        };
        assert_eq!(
            (check(&primitive("long")), check(&annotated_int)),
            (of_long, of_int),
            "{level}"
        );
    }

    client.ok("DELETE /config/s", NONE);
    client.ok("DELETE /config", NONE);
    assert_eq!(client.get("/config/s?defaultToGlobal=true")["compatibilityLevel"], "BACKWARD");
}

#[test]
fn deletions_respect_references_and_free_no_id() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let id = client.register("part", &record("Part", &[])).0 + 1;
    assert_eq!(client.register("whole", &referrer("part")), (id, 1));
    assert_eq!(client.get("/subjects/part/versions/1/referencedby"), json!([id]));
    assert_eq!(
        client.get(&format!("/schemas/ids/{id}/schema?format=resolved"))["fields"][0]["type"]["name"],
        "Part"
    );
    client.fails("DELETE /subjects/part", NONE, 42206);
    let mut long_name = referrer("part");
    long_name["references"][0]["name"] = "n".repeat(2000).into();
    assert!(client.fails("POST /subjects/long/versions", &long_name, 42201).contains("at most"));

    client.fails("DELETE /subjects/whole?permanent=true", NONE, 40405);
    client.fails("DELETE /subjects/whole/versions/1?permanent=true", NONE, 40407);
    assert_eq!(client.ok("DELETE /subjects/whole/versions/latest", NONE), 1);
    client.fails("DELETE /subjects/whole/versions/1", NONE, 40406);
    client.fails("DELETE /subjects/whole", NONE, 40404);
    assert_eq!(client.get(&format!("/schemas/ids/{id}"))["references"][0]["subject"], "part");
    assert_eq!(client.register("whole", &referrer("part")), (id, 2));

    // The soft-deleted referrer's id still resolves, so its reference must stay.
    client.ok("DELETE /subjects/whole", NONE);
    client.ok("DELETE /subjects/part", NONE);
    client.fails("DELETE /subjects/part?permanent=true", NONE, 42206);
    assert_eq!(client.ok("DELETE /subjects/whole?permanent=true", NONE), json!([1, 2]));
    client.fails(&format!("GET /schemas/ids/{id}"), NONE, 40403);
    assert_eq!(client.register("whole", &record("Other", &[])), (id + 1, 1));
}

#[test]
fn an_import_never_gives_an_id_a_second_schema() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let imported = |name, id: i64, version: i32| {
        with(record(name, &[]), json!({ "id": id, "version": version }))
    };
    let (gone, _) = client.register("gone", &record("Gone", &[]));
    client.fails("POST /subjects/s/versions", &imported("A", 50, 3), 42205);
    client.fails("PUT /mode", &json!({ "mode": "IMPORT" }), 42205);
    client.purge("gone");
    client.ok("PUT /mode", &json!({ "mode": "IMPORT" }));

    for _ in 0..2 {
        assert_eq!(client.register("s", &imported("A", 50, 3)), (50, 3));
    }
    for refused in
        [imported("B", 50, 4), imported("B", 51, 3), imported("B", gone, 4), record("B", &[])]
    {
        client.fails("POST /subjects/s/versions", &refused, 42205);
    }
    assert_eq!(client.register("gone", &imported("Gone", gone, 1)), (gone, 1));

    assert_eq!(client.register(":.other:s", &imported("B", 50, 1)), (50, 1));
    assert_eq!(client.get("/contexts"), json!([".", ".other"]));
    assert_eq!(client.get("/schemas/ids/50/schema")["name"], "A");
    assert_eq!(client.get("/schemas/ids/50/schema?subject=:.other:")["name"], "B");
    assert_eq!(client.get("/contexts/.other/schemas/ids/50/schema")["name"], "B");

    client.ok("PUT /mode", &json!({ "mode": "READONLY" }));
    assert_eq!(client.register("s", &record("A", &[])), (50, 3));
    client.fails("POST /subjects/t/versions", &record("C", &[]), 42205);
    client.fails("DELETE /subjects/s", NONE, 42205);
    client.ok("DELETE /mode", NONE);
    assert_eq!(client.register("t", &record("C", &[])), (gone + 1, 1));
}

#[test]
fn a_contract_is_inherited_and_a_guid_names_one_schema() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let rules = json!({ "domainRules": [{ "name": "encrypt", "type": "ENCRYPT" }] });
    let (id, _) = client.register("s", &with(record("R", &[]), json!({ "ruleSet": rules })));

    let second = record("R", &["a"]);
    let defaults = json!({ "kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": false });
    let stored = json!({ "domainRules": [with(rules["domainRules"][0].clone(), defaults)] });
    assert_eq!(client.ok("POST /subjects/s/versions", &second)["ruleSet"], stored);
    assert_eq!(client.register("s", &second), (id + 1, 2));
    assert_eq!(client.register("plain", &second), (id + 2, 1));

    let text = json!({ "schema": r#"{"type":"string","title":"T"}"# });
    client.register("avro", &text);
    client.register("json", &with(text, json!({ "schemaType": "JSON" })));
    for version in client.get("/schemas").as_array().unwrap() {
        let found = client.get(&format!("/schemas/guids/{}", version["guid"].as_str().unwrap()));
        assert_eq!(found["id"], version["id"]);
    }
}

#[test]
fn the_same_text_with_other_references_is_another_schema() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let guid_with_part = |context: &str, fields: &[&str]| {
        client.register(&format!("{context}part"), &record("Part", fields));
        client.ok(&format!("POST /subjects/{context}whole/versions"), &referrer("part"))["guid"]
            .clone()
    };
    let first = guid_with_part("", &["a"]);
    let id = client.get("/subjects/whole/versions/1")["id"].clone();
    assert_ne!(guid_with_part(":.other:", &["b"]), first);

    for subject in ["whole", "part"] {
        client.purge(subject);
    }
    assert_ne!(guid_with_part("", &["c"]), first);
    client.ok("PUT /mode/again", &json!({ "mode": "IMPORT" }));
    client.fails(
        "POST /subjects/again/versions",
        &with(referrer("part"), json!({ "id": id })),
        42205,
    );
}

#[test]
fn an_empty_contract_is_none_and_a_huge_one_is_refused() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let with_metadata = |metadata| with(record("R", &[]), json!({ "metadata": metadata }));
    let empty = client.ok("POST /subjects/a/versions", &with_metadata(json!({ "tags": {} })));
    let none = client.ok("POST /subjects/b/versions", &record("R", &[]));
    assert_eq!((&empty["id"], &empty["guid"]), (&none["id"], &none["guid"]));

    client.fails("POST /subjects/c/versions", &with_metadata(json!(vec![0; 10_001])), 42209);
}

#[test]
fn responses_are_counted_by_status() {
    let (client, metrics) = (RegistryClient::new(), free_address());
    let _node =
        Broker::start_with(&["-s", &client.setting(), "-s", &format!("metrics.listen={metrics}")]);
    client.register("s", &record("R", &[]));
    for _ in 0..3 {
        client.fails("POST /subjects/s/versions", &record("Other", &[]), 409);
    }

    super::super::metrics::scrape_until(&metrics, |text| {
        let mut counts =
            text.lines().filter(|line| line.starts_with("corelog_registry_requests_total"));
        counts.any(|line| line.ends_with(r#"status="409"} 3"#))
    });
}
