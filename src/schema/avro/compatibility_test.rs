//! The changes that Java's check passes, and after which a reader misreads or fails.

use serde_json::{Value, json};

use super::schema_test::{reasons, record};

fn logical(plain: &str, name: &str) -> Value {
    json!({"type": plain, "logicalType": name})
}

fn decimal(precision: u32, scale: u32) -> Value {
    json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
}

fn debezium(name: &str) -> Value {
    json!({"type": "long", "connect.name": format!("io.debezium.time.{name}")})
}

#[test]
fn a_value_must_keep_its_meaning() {
    let (millis, micros) =
        (logical("long", "timestamp-millis"), logical("long", "timestamp-micros"));
    let fixed = |scale| json!({"type": "fixed", "name": "F", "size": 8, "logicalType": "decimal", "precision": 9, "scale": scale});
    assert_eq!(
        reasons(&decimal(10, 4), &decimal(10, 2)),
        [
            "the reader's decimal(10, 4) would misread or refuse values of the writer's decimal(10, 2)"
        ]
    );

    for (old, new) in [
        (decimal(10, 2), decimal(9, 2)),
        (decimal(2000, 2), decimal(2000, 4)),
        (fixed(2), fixed(4)),
        (decimal(10, 2), logical("bytes", "big-decimal")),
        (decimal(10, 2), json!("string")),
        (json!("string"), decimal(10, 2)),
        (json!("bytes"), decimal(10, 2)),
        (json!("string"), logical("string", "uuid")),
        (millis.clone(), micros.clone()),
        (millis.clone(), logical("long", "local-timestamp-millis")),
        (logical("int", "date"), millis.clone()),
        (logical("int", "time-millis"), logical("long", "time-micros")),
        (debezium("Timestamp"), debezium("MicroTimestamp")),
        (millis.clone(), json!(["null", "double", micros])),
    ] {
        let found = reasons(&new, &old);
        assert!(found.len() == 1 && found[0].contains("would misread"), "{old} {new}: {found:?}");
    }

    for (old, new) in [
        (decimal(10, 2), decimal(12, 2)),
        (decimal(10, 0), json!({"type": "bytes", "logicalType": "decimal", "precision": 10})),
        (decimal(10, 2), json!("bytes")),
        (decimal(1, 2), decimal(1, 3)),
        (json!("bytes"), json!("string")),
        (json!("int"), millis.clone()),
        (logical("int", "date"), json!("long")),
        (logical("string", "uuid"), json!("bytes")),
        (logical("long", "own-unit"), logical("long", "other-unit")),
        (debezium("Timestamp"), millis.clone()),
        (logical("int", "date"), json!([millis, logical("int", "date")])),
    ] {
        assert_eq!(reasons(&new, &old), [""; 0], "{old} {new}");
    }
}

#[test]
fn a_default_that_a_reader_needs_must_have_its_type() {
    let with_default = |field_type: &Value, default: &Value| {
        record("R", json!([{"name": "a", "type": field_type, "default": default}]))
    };
    let empty = record("R", json!([]));
    assert_eq!(
        reasons(&with_default(&json!("string"), &Value::Null), &empty),
        ["field `a`: the writer lacks this field, and the default null is not of the type string"]
    );

    let inner = record("Inner", json!([{"name": "b", "type": "int", "default": null}]));
    for (field_type, wrong, right) in [
        (json!(["int", "string"]), Value::Null, json!("x")),
        (json!({"type": "enum", "name": "E", "symbols": ["A"]}), json!("B"), json!("A")),
        (json!({"type": "fixed", "name": "F", "size": 2}), json!("a"), json!("a\u{ff}")),
        (json!("bytes"), json!("€"), json!("\u{ff}")),
        (inner, json!({}), json!({"b": 1})),
    ] {
        let reader = with_default(&field_type, &wrong);
        assert_eq!(reasons(&reader, &empty).len(), 1, "{reader}");
        assert_eq!(reasons(&reader, &reader), [""; 0]);
        assert_eq!(reasons(&with_default(&field_type, &right), &empty), [""; 0]);
    }
    assert_eq!(reasons(&with_default(&json!("R"), &json!({})), &empty).len(), 1);
}

#[test]
fn the_branch_that_a_reader_selects_must_fit() {
    let writer = record("v1.Event", json!([]));
    let demanding = |name| record(name, json!([{"name": "a", "type": "int"}]));
    let mut renamed = record("Renamed", json!([]));
    renamed["aliases"] = json!(["v1.Event"]);

    assert_eq!(
        reasons(&json!([record("v2.Event", json!([])), demanding("v1.Event")]), &writer).len(),
        1
    );
    assert_eq!(reasons(&json!([demanding("v2.Event"), writer]), &writer), [""; 0]);
    assert_eq!(reasons(&json!([demanding("v2.Event"), renamed]), &writer), [""; 0]);
}
