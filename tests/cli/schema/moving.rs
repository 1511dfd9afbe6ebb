//! `corelog schema export` and `import`, between the registries of two real nodes.

use super::*;

const MONEY: &str = r#"{"type":"fixed","name":"Money","size":8}"#;

/// Returns a node with references, a context, soft-deleted versions, and settings.
fn filled_node() -> RegistryNode {
    let node = RegistryNode::start();
    node.run_ok("schema compatibility none", "");
    node.register("z/money", MONEY);
    node.register("orders-value", ORDER);
    node.register(":.staging:orders-value", MONEY);
    node.register("gone", r#""long""#);
    node.run_ok("schema compatibility backward_transitive --subject :.__GLOBAL:", "");
    node.run_ok("schema compatibility none --subject orders-value", "");

    let with_price = order_with(r#"{"name":"price","type":"Money"}"#);
    node.run_ok(
        "schema register orders-value - --type avro --reference Money=z/money",
        &with_price,
    );
    for line in [
        "schema delete orders-value --version 1",
        "schema delete gone",
        "schema compatibility full --subject orders-value",
        "schema compatibility forward --subject :.staging:",
        "schema mode readonly --subject z/money",
    ] {
        node.run_ok(line, "");
    }
    node
}

/// Returns an export without the times at which its versions were stored.
fn content(export: &str) -> Value {
    let mut export: Value = serde_json::from_str(export).unwrap();
    for version in export["versions"].as_array_mut().unwrap() {
        version.as_object_mut().unwrap().remove("ts");
    }
    export
}

#[test]
fn an_import_gives_the_same_versions_ids_and_settings_however_often_it_runs() {
    let export = filled_node().run_ok("schema export", "");
    let expected = content(&export);
    assert_eq!(expected["config"]["compatibilityLevel"], "NONE");
    assert_eq!(expected["subjects"][":.staging:"]["config"]["compatibilityLevel"], "FORWARD");
    let shared = &expected["subjects"][":.__GLOBAL:"]["config"];
    assert_eq!(shared["compatibilityLevel"], "BACKWARD_TRANSITIVE");
    assert_eq!(expected["subjects"]["z/money"]["mode"], "READONLY");

    let target = RegistryNode::start();
    for _ in 0..2 {
        let printed = target.run_ok("schema import -", &export);
        assert_eq!(printed, "Imported 5 versions of 4 subjects\n");
        assert_eq!(content(&target.run_ok("schema export", "")), expected);
    }
    assert_eq!(target.json("schema list orders-value")[0]["version"], 2);

    let ids = expected["versions"].as_array().unwrap().iter().map(|v| v["id"].as_i64().unwrap());
    assert!(target.register("gone", r#""int""#) > ids.max().unwrap());
}

#[test]
fn a_cut_file_changes_nothing_and_a_taken_id_keeps_its_schema() {
    let node = RegistryNode::start();
    let id = node.register("a", MONEY);
    let export = node.run_ok("schema export", "");

    for invalid in [&export[..export.len() / 2], "[]", &export.replace("\"id\"", "\"di\"")] {
        node.assert_fails("schema import -", invalid, 2, "not the whole output");
    }
    assert_eq!(node.run_ok("schema export", ""), export);

    let message = format!("version 1 of a, with the id {id}");
    node.assert_fails("schema import -", &export.replace("Money", "Other"), 1, &message);
    assert!(node.run_ok(&format!("schema show --id {id} --text"), "").contains("Money"));
    assert_eq!(node.json("schema mode --subject a")["mode"], "IMPORT");

    node.run_ok("schema import -", &export);
    assert_eq!(content(&node.run_ok("schema export", "")), content(&export));
}

#[test]
fn an_import_keeps_guids_and_no_subject_moves_through_its_alias() {
    let source = RegistryNode::start();
    source.register("old", MONEY);
    let mut export = content(&source.run_ok("schema export", ""));
    export["versions"][0]["guid"] = "00112233-4455-6677-8899-aabbccddeeff".into();

    let target = RegistryNode::start();
    target.run_ok("schema import -", &export.to_string());
    assert_eq!(content(&target.run_ok("schema export", "")), export);

    export["subjects"]["old"] = json!({ "config": { "alias": "new" } });
    target.run_ok("schema import -", &export.to_string());
    target.assert_fails("schema export", "", 1, "old is an alias of new");
    target.assert_fails("schema import -", &export.to_string(), 1, "old is an alias of new");
}
