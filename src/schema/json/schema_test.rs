use serde_json::{Value, json};

use super::{JsonCodec, JsonSchema};
use crate::{DecodeLimits, Import, SchemaSource, SchemaType, Strictness};

const LIMITS: DecodeLimits = DecodeLimits { depth_max: 3, items_max: 6, output_bytes_max: 60 };
pub(super) const COMPATIBLE: [&str; 0] = [];

fn source(schema: &Value, imports: &[(&str, Value)]) -> SchemaSource {
    let imports =
        imports.iter().map(|(name, json)| Import { name: (*name).into(), text: json.to_string() });
    SchemaSource {
        schema_type: SchemaType::Json,
        text: schema.to_string(),
        imports: imports.collect(),
    }
}

pub(super) fn parse(schema: &Value, imports: &[(&str, Value)]) -> JsonSchema {
    JsonSchema::parse(&source(schema, imports), Strictness::New).unwrap()
}

pub(super) fn reasons(reader: &Value, writer: &Value) -> Vec<String> {
    parse(reader, &[]).reasons_against_reading(&parse(writer, &[])).unwrap()
}

/// Returns the error of a comparison that must be undecided.
fn doubt(reader: &Value, writer: &Value) -> String {
    parse(reader, &[]).reasons_against_reading(&parse(writer, &[])).unwrap_err().0
}

pub(super) fn closed(properties: Value) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

#[test]
fn only_a_new_schema_must_be_valid_and_complete() {
    for (schema, expected) in [
        (
            json!({"properties": {"a": {"type": "text"}}}),
            "the schema is invalid at `#/properties/a/type`",
        ),
        (json!({"pattern": "("}), "the schema is invalid at `#/pattern`"),
        (json!({"$ref": "#/definitions/missing"}), "the schema is invalid"),
        (json!({"$ref": "other.json"}), "the `$ref` to `other.json` is not among"),
        (json!({"$ref": "http://schemas.invalid/a"}), "the `$ref` to `http://schemas.invalid/a`"),
        (json!({"$ref": "file:///missing.json"}), "the `$ref` to `file:///missing.json`"),
    ] {
        let error = JsonSchema::parse(&source(&schema, &[]), Strictness::New).err().unwrap().0;
        assert!(error.starts_with(expected), "{error}");

        let stored = JsonSchema::parse(&source(&schema, &[]), Strictness::Stored).unwrap();
        assert_eq!(stored.reasons_against_reading(&stored).unwrap(), COMPATIBLE);
    }
}

#[test]
fn the_draft_is_7_unless_a_known_one_is_named() {
    let is_valid = |schema| JsonSchema::parse(&source(&schema, &[]), Strictness::New).is_ok();
    assert!(is_valid(json!({"items": [true]})));
    assert!(is_valid(json!({"$schema": "http://schemas.invalid/own", "items": [true]})));
    assert!(!is_valid(
        json!({"$schema": "http://json-schema.org/draft/2020-12/schema#", "items": [true]})
    ));
    assert!(is_valid(
        json!({"$schema": "http://json-schema.org/draft-04/schema", "minimum": 0, "exclusiveMinimum": true})
    ));
}

#[test]
fn a_ref_finds_its_import_in_every_spelling() {
    let import = json!({
        "$id": "http://own.invalid/money",
        "allOf": [{"$ref": "#/definitions/List<A>"}],
        "definitions": {"List<A>": {"$id": "#amount", "type": "integer"}},
    });
    for (id, name, reference) in [
        ("", "Money", "Money"),
        ("", "my money", "my money#/definitions/List<A>"),
        ("", "money.json", "./money.json#amount"),
        ("", "money.json", "http://own.invalid/money"),
        ("urn:shop:order", "money.json", "money.json"),
        ("http://shop.invalid/a/order", "money.json", "http://shop.invalid/a/money.json"),
        ("http://shop.invalid/a/order", "http://shop.invalid/money.json", "../money.json"),
    ] {
        let schema = json!({"$id": id, "properties": {"default": {"$ref": reference}}});
        let codec = JsonCodec::new(&source(&schema, &[(name, import.clone())])).unwrap();
        assert_eq!(codec.encode(br#"{"default": 1}"#).unwrap(), br#"{"default":1}"#);
        let error = codec.encode(br#"{"default": "x"}"#).unwrap_err().0;
        assert_eq!(error, r#"field `default`: "x" is not of type "integer""#);
    }
}

#[test]
fn two_versions_of_one_import_are_compared() {
    let name = "http://shop.invalid/money";
    let with_money =
        |kind| parse(&closed(json!({"price": {"$ref": name}})), &[(name, json!({"type": kind}))]);
    let (integer, number) = (with_money("integer"), with_money("number"));

    assert_ne!(integer.normal_form(), number.normal_form());
    assert_eq!(number.reasons_against_reading(&integer).unwrap(), COMPATIBLE);
    assert_eq!(
        integer.reasons_against_reading(&number).unwrap(),
        [
            r#"field `price`: the writer allows {"type":"number"}, but the reader allows {"type":"integer"}"#
        ]
    );
}

#[test]
fn the_normal_form_ignores_spacing_and_the_order_of_keys() {
    let schema = json!({"maximum": 10, "type": "number"});
    let text = r#"{ "type": "number", "maximum": 1e1 }"#.to_owned();
    let respelled =
        JsonSchema::parse(&SchemaSource { text, ..source(&schema, &[]) }, Strictness::New);
    assert_eq!(respelled.unwrap().normal_form(), parse(&schema, &[]).normal_form());

    let titled = json!({"maximum": 10, "type": "number", "title": "A"});
    assert_ne!(parse(&titled, &[]).normal_form(), parse(&schema, &[]).normal_form());
}

#[test]
fn a_required_property_needs_a_default() {
    let requiring =
        |property| json!({"type": "object", "properties": {"a": property}, "required": ["a"]});
    assert_eq!(reasons(&requiring(json!({"default": 1})), &closed(json!({}))), COMPATIBLE);
    for property in [json!({}), json!({"type": "string", "default": null})] {
        assert_eq!(
            reasons(&requiring(property), &closed(json!({}))),
            [
                "field `a`: the reader requires it and has no valid default, but the writer may omit it"
            ]
        );
    }
}

#[test]
fn the_canonical_text_keeps_the_order_of_keys_and_the_digits() {
    let text = r#"{ "type": "number", "title": "\u00e9", "maximum": 1.50, "minimum": 1e-7 }"#;
    let source = SchemaSource { text: text.to_owned(), ..source(&json!({}), &[]) };
    assert_eq!(
        JsonSchema::parse(&source, Strictness::New).unwrap().print_canonical(),
        r#"{"type":"number","title":"é","maximum":1.50,"minimum":1E-7}"#
    );
}

#[test]
fn a_compatible_reader_validates_every_record_of_the_writer() {
    let with_default = json!({"properties": {"a": {"default": 1}}, "required": ["a"]});
    let reference = json!({"$ref": "#/definitions/A"});
    let mut schemas = vec![
        json!({"type": "object"}),
        json!({"type": "object", "if": with_default, "else": false}),
        json!({"type": "object", "if": reference, "else": false, "definitions": {"A": with_default}}),
        json!({"type": "object", "not": {"not": with_default}}),
    ];
    for draft in ["draft-04/schema#", "draft-07/schema#", "draft/2020-12/schema"] {
        let draft = format!("http://json-schema.org/{draft}");
        schemas.push(json!({"$schema": draft, "type": "string"}));
        for format in ["email", "date", "date-time", "uuid", "custom"] {
            schemas.push(json!({"$schema": draft, "type": "string", "format": format}));
        }
    }
    let records = json!([{}, {"a": 2}, "abc", "a@b.invalid", "2020-01-01", "2020-01-01T00:00:00Z"]);

    let parsed: Vec<_> = schemas.iter().map(|schema| parse(schema, &[])).collect();
    let validators: Vec<_> = parsed.iter().map(|one| one.build_validator().unwrap()).collect();
    let mut compatible_count = 0;
    for (reader, writer) in (0..schemas.len()).flat_map(|r| (0..schemas.len()).map(move |w| (r, w)))
    {
        if parsed[reader].reasons_against_reading(&parsed[writer]) != Ok(Vec::new()) {
            continue;
        }
        for record in records.as_array().unwrap() {
            let is_lost =
                validators[writer].is_valid(record) && !validators[reader].is_valid(record);
            assert!(!is_lost, "{} refuses {record} of {}", schemas[reader], schemas[writer]);
        }
        compatible_count += 1;
    }
    assert!(compatible_count > 100, "{compatible_count}");
}

#[test]
fn a_new_property_may_be_one_that_the_writer_restricts_without_naming_it() {
    let writer = json!({
        "type": "object",
        "patternProperties": {"^n_": {"type": "integer"}},
        "additionalProperties": {"type": "string"},
    });
    let adding = |name: &str, kind| {
        let mut reader = writer.clone();
        reader["properties"] = json!({name: {"type": kind}});
        reasons(&reader, &writer)
    };

    assert_eq!(adding("note", "string"), COMPATIBLE);
    assert_eq!(adding("n_items", "number"), COMPATIBLE);
    assert!(adding("note", "integer")[0].starts_with("field `note`: the writer allows"));
    assert!(adding("n_items", "string")[0].starts_with("field `n_items`: the writer allows"));
}

#[test]
fn a_refusal_names_the_property_and_the_reason() {
    let lines = |line| closed(json!({"lines": {"type": ["array", "null"], "items": line}}));
    let text = json!({"type": "string"});
    let open = json!({"type": "object"});
    for (reader, writer, expected) in [
        (
            closed(json!({})),
            closed(json!({"a": text})),
            "field `lines[].a`: the writer allows this property",
        ),
        (
            closed(json!({})),
            open.clone(),
            "field `lines[]`: the writer allows additional properties",
        ),
        (json!({"properties": {"a": text}}), open, "field `lines[].a`: the reader only allows"),
        (
            json!({"enum": ["a"]}),
            json!({"enum": ["a", "b"]}),
            r#"field `lines[]`: the writer allows {"enum""#,
        ),
    ] {
        let found = reasons(&lines(reader), &lines(writer));
        assert!(found.len() == 1 && found[0].starts_with(expected), "{found:?}");
    }

    let tree = |kind| closed(json!({"next": {"$ref": "#"}, "value": {"type": kind}}));
    assert_eq!(reasons(&tree("number"), &tree("integer")), COMPATIBLE);
    let found = reasons(&tree("integer"), &tree("number"));
    assert!(found.iter().any(|reason| reason.starts_with("field `value`: ")), "{found:?}");
}

#[test]
fn a_new_branch_must_not_overlap_an_old_one() {
    let event = |name| json!({"type": "object", "required": [name]});
    let writer = json!({"oneOf": [event("paid")]});
    let found = reasons(&json!({"oneOf": [event("paid"), event("sent")]}), &writer);
    assert!(found[0].starts_with("a record may match several branches"), "{found:?}");
    assert_eq!(reasons(&json!({"anyOf": [event("paid"), event("sent")]}), &writer), COMPATIBLE);
}

#[test]
fn a_pattern_may_have_the_lax_spellings_of_java() {
    let codec = JsonCodec::new(&source(&json!({"pattern": r"^[\w-.]+\@\d-\\-\_$"}), &[])).unwrap();
    assert_eq!(codec.encode(br#""a-b.c@1-\\-_""#).err(), None);
    assert!(codec.encode(br#""a,b@1-\\-_""#).is_err());
}

#[test]
fn an_undecided_comparison_is_refused_as_such() {
    let with_pattern = |pattern| closed(json!({"a": {"type": "string", "pattern": pattern}}));
    assert_eq!(
        doubt(&with_pattern("^(.+)\\1$"), &with_pattern("^(.)\\1$")),
        "compatibility could not be decided: field `a`: the reader's `pattern` may refuse a value \
         of the writer"
    );

    let opaque = |title| {
        let draft = "https://json-schema.org/draft/2020-12/schema";
        json!({"$schema": draft, "title": title, "dependencies": {}, "unevaluatedProperties": false})
    };
    assert_eq!(reasons(&opaque("new"), &opaque("old")), COMPATIBLE);
    let found = doubt(&opaque("new"), &json!({}));
    assert!(found.starts_with("compatibility could not be decided"), "{found:?}");
}

#[test]
fn decoding_keeps_the_spelling_and_holds_the_limits() {
    let codec = JsonCodec::new(&source(&json!({}), &[])).unwrap();
    let decode = |text: &str| codec.decode(text.as_bytes(), LIMITS).unwrap_or_else(|error| error.0);

    let spaced = "{ \"z\": 1.50,\n \"a\": [ 1e400, [ ], \"\\\" [,\u{9b}\\\\\" ] }";
    assert_eq!(decode(spaced), r#"{"z":1.50,"a":[1e400,[],"\" [,\u009b\\"]}"#);
    assert_eq!(decode("[[[[]]]]"), "the record is nested more than 3 deep");
    assert_eq!(decode("[1,2,3,4,5,6]"), "the record has more than 6 values");
    assert_eq!(decode(&"1".repeat(61)), "the record's JSON exceeds 60 bytes");
    for invalid in ["", "1 2", "{\"a\"}", "\"\n\""] {
        assert!(decode(invalid).starts_with("the record can't be read as JSON"), "{invalid}");
    }
}

#[test]
fn an_encoding_error_names_the_field() {
    let schema = closed(json!({"lines": {"items": {"required": ["price"]}}}));
    let error = JsonCodec::new(&source(&schema, &[])).unwrap().encode(br#"{"lines": [{}]}"#);
    assert_eq!(error.unwrap_err().0, r#"field `lines[0]`: "price" is a required property"#);
}

#[test]
fn a_record_with_a_repeated_key_is_refused() {
    let codec = JsonCodec::new(&source(&json!({}), &[])).unwrap();
    let error = codec.encode(br#"[{"a": {"n": "x", "n": 1}}]"#).unwrap_err().0;
    assert!(error.contains("the key `n` occurs twice"), "{error}");
    assert_eq!(codec.encode(br#"[{"n": {"n": 1.5}}, {"n": [null, true, -1, ""]}]"#).err(), None);
}
