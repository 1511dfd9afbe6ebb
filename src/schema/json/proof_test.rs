use serde_json::{Value, json};

use super::linker::LinkedSchema;
use super::proof::Proof;
use super::schema_test::{COMPATIBLE, closed, parse, reasons};
use super::subschema::Subschema;

const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
const DRAFT_7: &str = "http://json-schema.org/draft-07/schema#";
const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

fn is_proven(reader: &LinkedSchema, writer: &LinkedSchema) -> bool {
    Proof::default().covers(Subschema::root_of(reader), Subschema::root_of(writer))
}

fn link(schema: &Value) -> LinkedSchema {
    LinkedSchema::new(schema, &[], "schema")
}

/// Returns a schema with the property `a`, and with others that `jsonschema` can't compare.
fn beside_complex_parts(property: &Value) -> Value {
    let mut schema = closed(json!({
        "a": property,
        "id": {"type": "integer", "minimum": 0, "maximum": u64::MAX},
        "opaque": {"dependencies": {}, "unevaluatedProperties": false},
        "next": {"$ref": "#"},
    }));
    schema["$schema"] = DRAFT_2020.into();
    schema
}

fn event(kind: usize, amount_type: &str) -> Value {
    let mut event =
        closed(json!({"kind": {"const": format!("k{kind}")}, "n": {"type": amount_type}}));
    event["required"] = json!(["kind"]);
    event
}

#[test]
fn a_widening_passes_beside_any_unchanged_part_and_its_reverse_does_not() {
    let text = json!({"type": "string"});
    let extensible = |properties| json!({"properties": properties, "patternProperties": {"^x-": true}, "additionalProperties": false});
    let sealed =
        |properties| json!({"allOf": [{"properties": properties}], "unevaluatedProperties": false});
    for (old, new) in [
        (closed(json!({})), closed(json!({"note": text}))),
        (extensible(json!({})), extensible(json!({"note": text}))),
        (sealed(json!({"n": {"type": "integer"}})), sealed(json!({"n": {"type": "number"}}))),
        (closed(json!({"note": text})), json!({"type": "object"})),
        (json!({"enum": ["new"]}), json!({"enum": ["new", "paid"], "examples": ["new"]})),
        (json!({"const": "new"}), text.clone()),
        (json!({"required": ["x", "y"]}), json!({"required": ["y"]})),
        (json!({"maximum": u64::MAX - 1}), json!({"maximum": u64::MAX})),
        (json!({"type": "string", "maxLength": 5}), json!({"type": ["string", "null"]})),
        (text.clone(), json!({"oneOf": [{"type": "null"}, text]})),
        (json!({"anyOf": [text]}), json!({"anyOf": [{"type": "null"}, text]})),
        (json!({"items": {"type": "integer"}}), json!({"items": {"type": "number"}})),
        (json!({"not": {"enum": [1, 2]}}), json!({"not": {"enum": [1]}})),
        (
            json!({"if": text, "then": {"minLength": 2}}),
            json!({"if": text, "then": {"minLength": 1}}),
        ),
        (
            json!({"oneOf": [event(0, "integer"), event(1, "integer")]}),
            json!({"oneOf": [event(2, "null"), event(0, "number"), event(1, "integer")]}),
        ),
    ] {
        let (old, new) = (beside_complex_parts(&old), beside_complex_parts(&new));
        assert_eq!(reasons(&new, &old), COMPATIBLE, "{new}");
        assert!(!is_proven(&link(&old), &link(&new)), "{new}");
    }
}

#[test]
fn a_wide_one_of_can_gain_a_branch() {
    let events =
        |count| json!({"oneOf": Vec::from_iter((0..count).map(|kind| event(kind, "string")))});
    assert!(is_proven(&link(&events(1201)), &link(&events(1200))));
    assert!(!is_proven(&link(&events(1200)), &link(&events(1201))));
}

#[test]
fn the_bounds_of_a_u64_hide_no_incompatibility() {
    let with_bound = |state_type, maximum: u64| {
        closed(
            json!({"id": {"type": "integer", "maximum": maximum}, "state": {"type": state_type}}),
        )
    };
    let found = reasons(&with_bound("null", u64::MAX), &with_bound("string", u64::MAX));
    assert!(found.len() == 1 && found[0].starts_with("field `state`: the writer"), "{found:?}");

    let [reader, writer] =
        [1 << 63, u64::MAX].map(|maximum| parse(&with_bound("null", maximum), &[]));
    let error = reader.reasons_against_reading(&writer).unwrap_err().0;
    assert!(error.contains("decided: field `id`: the reader's `maximum`"), "{error}");
}

/// Returns schemas with each keyword, for a draft.
fn sample_schemas(draft: &str) -> Vec<Value> {
    let mut schemas = json!([
        {}, {"type": "object"}, {"type": "array"}, {"type": ["integer", "null"]}, {"const": 1},
        {"enum": [1.0]}, {"enum": [1, "x"]}, {"minimum": 1}, {"minimum": 2}, {"maximum": 1},
        {"minLength": 2}, {"pattern": "^x$"}, {"required": ["a"]}, {"maxProperties": 1},
        {"dependencies": {"a": ["b"]}}, {"dependentRequired": {"a": ["b"]}}, {"uniqueItems": true},
        {"additionalProperties": false}, {"properties": {"a": {}}, "additionalProperties": false},
        {"patternProperties": {"^a": {}}, "additionalProperties": false},
        {"unevaluatedProperties": false}, {"unevaluatedItems": false},
        {"minimum": 1, "exclusiveMinimum": if draft == DRAFT_4 { json!(true) } else { json!(1) }},
    ]);
    let schemas = schemas.as_array_mut().unwrap();

    let parts =
        [json!({}), json!({"type": "integer"}), json!({"type": "number"}), json!({"const": "x"})];
    for part in &parts {
        let with_a = json!({"type": "object", "required": ["a"], "properties": {"a": part}});
        let tuple = if draft == DRAFT_2020 { "prefixItems" } else { "items" };
        let composed = json!([
            part, with_a, {"not": part}, {"items": part}, {tuple: [part]}, {"contains": part},
            {"propertyNames": part}, {"additionalProperties": part}, {"patternProperties": {"^a": part}},
            {"dependencies": {"b": with_a}}, {"if": part, "then": {"minimum": 2}},
            {"if": parts[1], "else": part}, {"allOf": [part, {"minimum": 1}]},
            {"anyOf": [part, {"type": "null"}]}, {"oneOf": [part]}, {"oneOf": [part, parts[1]]},
            {"oneOf": [with_a, {"type": "object", "required": ["a"], "properties": {"a": parts[3]}}]},
            {"anyOf": [with_a, {}], "unevaluatedProperties": false},
            {tuple: [part], "unevaluatedItems": false},
            {"$ref": "#/definitions/A", "minimum": 2, "definitions": {"A": part}},
            {"properties": {"a": {"$ref": "#"}, "b": part}},
            {"oneOf": [part, {"type": "object", "additionalProperties": {"$ref": "#"}}]},
        ]);
        schemas.extend_from_slice(composed.as_array().unwrap());
    }

    for schema in schemas.iter_mut() {
        schema["$schema"] = draft.into();
    }
    schemas.clone()
}

#[test]
fn a_proven_reader_validates_every_record_of_the_writer() {
    let scalars = json!([null, 0, 1, 1.0, 1.5, 2, "x", "yy", {}, []]);
    let nested = scalars.as_array().unwrap().iter().map(|v| {
        json!([v, [v], [1, v], {"a": v}, {"b": v}, {"x": v}, {"a": v, "b": 1}, {"a": {"b": v}}])
    });
    let records: Vec<Value> = nested.flat_map(|list| list.as_array().unwrap().clone()).collect();

    for draft in [DRAFT_4, DRAFT_7, DRAFT_2020] {
        let samples = sample_schemas(draft).into_iter().map(|schema| {
            let validator = link(&schema).build_validator().unwrap();
            let accepted: Vec<_> =
                records.iter().map(|record| validator.is_valid(record)).collect();
            assert!(is_proven(&link(&schema), &link(&schema)), "{schema}");
            (link(&schema), accepted)
        });
        let samples: Vec<_> = samples.collect();

        let mut proven_count = 0;
        for (reader, read) in &samples {
            for (writer, written) in samples.iter().filter(|(writer, _)| is_proven(reader, writer))
            {
                let lost = (0..records.len()).find(|&index| written[index] && !read[index]);
                let lost = lost.map(|index| &records[index]);
                assert_eq!(lost, None, "{} reads {}", reader.root(), writer.root());
                proven_count += 1;
            }
        }
        assert!(proven_count > 1000, "{proven_count}");
    }
}

#[test]
fn a_claim_that_rested_on_a_false_one_is_examined_again() {
    // The first branch assumes that `A` is unchanged, and proves `B` with that before it fails.
    let schema = |amount_type, entry: Value| {
        json!({"anyOf": entry, "definitions": {
            "A": {"properties": {"b": {"$ref": "#/definitions/B"}, "n": {"type": amount_type}}},
            "B": {"properties": {"a": {"$ref": "#/definitions/A"}}},
        }})
    };
    let with =
        |name: &str| json!({"properties": {name: {"$ref": format!("#/definitions/{name}")}}});
    let writer = schema("number", json!([{"allOf": [with("A"), with("B")]}]));
    assert!(!is_proven(&link(&schema("integer", json!([with("A"), with("B")]))), &link(&writer)));
}
