//! Which spellings of a Protobuf schema share a version.

use super::*;

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

#[test]
fn a_text_with_other_indexes_gets_another_id() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let text = |tags| protobuf(&format!("message Event {{ {tags} message Created {{}} }}"));
    let source = text("map<string, string> tags = 1;");
    let from_java = text(
        "repeated .Event.TagsEntry tags = 1; message TagsEntry { option map_entry = true;
            optional string key = 1; optional string value = 2; }",
    );

    // With `normalize.schemas`, Java doesn't count the entry that it sends.
    let (id, _) = client.register("events", &source);
    client.fails("POST /subjects/events", &from_java, 40403);
    assert_eq!(client.ok("POST /subjects/events?normalize=true", &from_java)["id"], id);
    assert_eq!(client.register("events", &from_java), (id + 1, 2));

    client.ok("POST /subjects/normalized/versions?normalize=true", &from_java);
    assert_eq!(client.ok("POST /subjects/normalized", &source)["version"], 1);
}

#[test]
fn a_descriptor_finds_its_text_with_or_else_without_its_options() {
    let client = RegistryClient::new();
    let _node = client.start_node();
    let text = |options| {
        protobuf(&format!(
            "import 'google/protobuf/descriptor.proto';
            extend google.protobuf.FieldOptions {{ optional bool pii = 50000; }}
            message User {{ optional string mail = 1 {options}; }}"
        ))
    };
    let (with, without) = (text("[(pii) = true]"), text(""));

    let (id_with, _) = client.register("users", &with);
    let descriptor = client.get("/subjects/users/versions/1?format=serialized");
    let descriptor = protobuf(descriptor["schema"].as_str().unwrap());
    let (id_without, _) = client.register("users", &without);
    assert_eq!(client.register("users", &descriptor), (id_with, 1));

    client.register("moved", &without);
    assert_eq!(client.ok("POST /subjects/moved", &descriptor)["id"], id_without);
    assert_eq!(client.register("moved", &descriptor), (id_without, 1));
    assert_eq!(client.register("moved", &with), (id_with, 2));
}
