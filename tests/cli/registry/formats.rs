//! What the registry makes of the texts of Avro and JSON Schema.

use super::*;

#[test]
fn a_new_version_gets_the_text_and_the_guid_that_confluent_gives() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let avro = json!({ "schema": "/* A licence. */ {\"type\": \"string\"}" });
    let json =
        json!({ "schemaType": "JSON", "schema": "{ \"type\": \"number\", \"maximum\": 1e3 }" });
    for (subject, body, text, guid) in [
        ("avro", &avro, r#""string""#, "095d71cf-1255-6b9d-5e33-0ad575b3df5d"),
        (
            "json",
            &json,
            r#"{"type":"number","maximum":1E+3}"#,
            "4131e471-026e-7961-5530-43f07219b682",
        ),
    ] {
        let registered = client.register(subject, body);
        assert_eq!(client.register(subject, body), registered);
        let stored = client.ok(&format!("POST /subjects/{subject}"), body);
        assert_eq!((&stored["schema"], &stored["guid"]), (&json!(text), &json!(guid)));
    }
}

#[test]
fn an_imported_version_keeps_its_text() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let spaced = json!({ "schema": "{ \"type\": \"string\" }" });
    client.ok("PUT /mode/s", &json!({ "mode": "IMPORT" }));
    client.register("s", &with(spaced.clone(), json!({ "id": 7 })));
    client.ok("DELETE /mode/s", &Value::Null);

    // It also gets its id back after a soft deletion.
    let canonical = json!({ "schema": "\"string\"" });
    assert_eq!(client.register("s", &canonical), (7, 1));
    client.ok("DELETE /subjects/s", &Value::Null);
    assert_eq!(client.register("s", &canonical), (7, 2));
    assert_eq!(client.get("/schemas/ids/7")["schema"], spaced["schema"]);
}

#[test]
fn a_misreading_and_an_undecided_change_need_the_level_none() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let timestamp =
        |unit| json!({ "schema": json!({ "type": "long", "logicalType": unit }).to_string() });
    let pattern = |pattern| json!({ "schemaType": "JSON", "schema": json!({ "pattern": pattern }).to_string() });
    for (subject, old, new, code, cause) in [
        ("avro", timestamp("timestamp-millis"), timestamp("timestamp-micros"), 409, "misread"),
        ("json", pattern("^(.)\\1$"), pattern("^(.+)\\1$"), 42201, "could not be decided"),
    ] {
        client.register(subject, &old);
        let message = client.fails(&format!("POST /subjects/{subject}/versions"), &new, code);
        assert!(message.contains(cause) && message.contains("NONE"), "{message}");

        client.ok(&format!("PUT /config/{subject}"), &json!({ "compatibility": "NONE" }));
        assert_eq!(client.register(subject, &new).1, 2);
    }
}
