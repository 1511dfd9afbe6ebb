use serde_json::{Value, json};

use super::AvroSchema;
use crate::{
    Import, Job, JobOutput, SchemaError, SchemaSource, SchemaType, Strictness, TextFormat,
};

pub(super) fn source(schema: &Value, imports: &[Value]) -> SchemaSource {
    let to_import = |json: &Value| Import { name: "import".to_owned(), text: json.to_string() };
    let imports = imports.iter().map(to_import).collect();
    SchemaSource { schema_type: SchemaType::Avro, text: schema.to_string(), imports }
}

pub(super) fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn parse(schema: &Value, imports: &[Value]) -> Result<AvroSchema, SchemaError> {
    AvroSchema::parse(&source(schema, imports), Strictness::New)
}

fn normal_form(schema: &Value, imports: &[Value]) -> String {
    String::from_utf8(parse(schema, imports).unwrap().normal_form()).unwrap()
}

pub(super) fn reasons(reader: &Value, writer: &Value) -> Vec<String> {
    parse(reader, &[]).unwrap().reasons_against_reading(&parse(writer, &[]).unwrap()).unwrap()
}

fn with_field(field_type: Value) -> Value {
    record("R", json!([{"name": "a", "type": field_type}]))
}

/// Returns a record whose types form a chain. Each link uses the one before it twice.
fn chain(length: usize, leaf: &str) -> Value {
    let links = (0..length).map(|index| {
        let inner = if index == 0 { leaf.to_owned() } else { format!("T{}", index - 1) };
        record(
            &format!("T{index}"),
            json!([{"name": "a", "type": inner}, {"name": "b", "type": inner}]),
        )
    });
    let last = format!("T{}", length - 1);
    record(
        "R",
        json!([{"name": "last", "type": last}, {"name": "all", "type": Vec::from_iter(links)}]),
    )
}

#[test]
fn spellings_of_one_schema_have_one_normal_form() {
    let money = json!({"type": "fixed", "name": "shop.Money", "size": 8, "aliases": ["shop.Cash"]});
    let order = |first: &Value| {
        record(
            "shop.Order",
            json!([
                {"name": "price", "type": first},
                {"name": "tax", "type": "shop.Money"},
                {"name": "rate", "type": "double", "default": 1, "x": {"a": 1, "b": 2}},
            ]),
        )
    };
    let expected = normal_form(&order(&money), &[]);

    let imports = std::slice::from_ref(&money);
    assert_eq!(normal_form(&order(&json!("Money")), imports), expected);
    assert_eq!(normal_form(&order(&money), imports), expected);

    let text = r#"{"namespace": "shop", "name": "Order", "aliases": [], "type": "record", "fields": [
        {"name": "price", "type": {"type": "Money"}, "order": "ascending", "doc": null},
        {"name": "tax", "type": {"type": "fixed", "name": "Money", "size": 8, "aliases": ["Cash"]}},
        {"x": {"b": 2, "a": 1}, "name": "rate", "type": {"type": "double"}, "default": 1.0}]}"#;
    let respelled = SchemaSource { text: text.to_owned(), ..source(&money, &[]) };
    let respelled = AvroSchema::parse(&respelled, Strictness::New).unwrap();
    assert_eq!(respelled.normal_form(), expected.as_bytes());
}

#[test]
fn the_normal_form_keeps_all_that_has_a_meaning() {
    let fields = [
        json!([{"name": "a", "type": "long"}]),
        json!([{"name": "a", "type": "long", "default": null}]),
        json!([{"name": "a", "type": "long", "default": 1}]),
        json!([{"name": "a", "type": "long", "doc": "text"}]),
        json!([{"name": "a", "type": "long", "aliases": ["b"]}]),
        json!([{"name": "a", "type": "long", "order": "ignore"}]),
        json!([{"name": "a", "type": "long", "tags": ["PII"]}]),
        json!([{"name": "a", "type": {"type": "long", "logicalType": "timestamp-millis"}}]),
        json!([{"name": "a", "type": ["long", "null"]}]),
        json!([{"name": "a", "type": ["null", "long"]}]),
        json!([{"name": "a", "type": "long"}, {"name": "b", "type": "long"}]),
        json!([{"name": "b", "type": "long"}, {"name": "a", "type": "long"}]),
    ];
    let forms = fields.iter().map(|fields| normal_form(&record("R", fields.clone()), &[]));
    assert_eq!(forms.collect::<std::collections::HashSet<_>>().len(), fields.len());
}

#[test]
fn only_a_new_schema_needs_valid_names_and_defaults() {
    let fixed = |size| json!({"type": "fixed", "name": "F", "size": size});
    for (schema, expected) in [
        (record("a-b", json!([])), "the name `a-b` is invalid"),
        (record("R", json!([{"name": "1a", "type": "int"}])), "field `1a`: the name `1a`"),
        (with_field(json!(["int", "int"])), "field `a`: the union contains `int` twice"),
        (with_field(json!({"type": ["int"]})), "field `a`: `type` must be a name"),
        (
            record("R", json!([{"name": "a", "type": ["null", "int"], "default": "x"}])),
            "field `R.a`: the default \"x\" is not of the type [null, int]",
        ),
        (
            json!({"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}),
            "the default `B` is not a symbol",
        ),
        (json!([fixed(1), with_field(fixed(2))]), "the fixed F has two different definitions"),
    ] {
        let error = parse(&schema, &[]).err().expect(expected).0;
        assert!(error.starts_with(expected), "{error}");
        assert!(AvroSchema::parse(&source(&schema, &[]), Strictness::Stored).is_ok(), "{schema}");
        assert!(parse(&json!("int"), &[schema]).is_ok());
    }
}

#[test]
fn a_new_schema_may_have_what_clients_send() {
    let fields = json!([
        {"name": "größe", "type": "string", "default": null, "connect.index": 1},
        {"name": "b", "type": ["string", "null"], "default": null},
        {"name": "c", "type": ["null", "string"], "default": "x"},
        {"name": "d", "type": "double", "default": "NaN", "aliases": ["old-name"]},
        {"name": "e", "type": {"type": "bytes", "logicalType": "decimal", "precision": "bad"}},
        {"name": "f", "type": "Global"},
    ]);
    let imports = [record("Global", json!([]))];
    assert_eq!(parse(&record("my-server.1.Value", fields), &imports).err(), None);
}

#[test]
fn a_malformed_schema_is_always_refused() {
    let deep = (0..200).fold(json!("int"), |items, _| json!({"type": "array", "items": items}));
    for (schema, expected) in [
        (with_field(json!("Money")), "the type `Money` is unknown"),
        (with_field(json!([["int"]])), "field `a`: a union can't contain another union"),
        (with_field(json!({"type": "array"})), "field `a`: `items` is missing"),
        (json!({"type": "fixed", "name": "F", "size": -1}), "`size` must be"),
        (json!(7), "7 is not a type"),
        (deep, "the schema can't be read as JSON: recursion limit"),
    ] {
        let error = AvroSchema::parse(&source(&schema, &[]), Strictness::Stored).err().unwrap().0;
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn a_reason_names_the_path_and_the_cause() {
    let order = |line_fields: Value, symbols: Value| {
        let lines = json!({"type": "array", "items": record("Line", line_fields)});
        let state = json!({"type": "enum", "name": "State", "symbols": symbols});
        record(
            "Order",
            json!([{"name": "lines", "type": ["null", lines]}, {"name": "state", "type": state}]),
        )
    };
    let writer =
        json!([{"name": "count", "type": "long"}, {"name": "note", "type": ["null", "int"]}]);
    let reader = json!([
        {"name": "count", "type": "int"},
        {"name": "note", "type": ["long"]},
        {"name": "price", "type": "int"},
    ]);
    assert_eq!(
        reasons(&order(reader, json!(["NEW"])), &order(writer, json!(["NEW", "PAID"]))),
        [
            "field `lines[].count`: the reader's int can't read the writer's long",
            "field `lines[].note`: the reader's union [long] lacks the writer's null",
            "field `lines[].price`: the writer lacks this field, and the reader has no default for it",
            "field `state`: the reader's enum State has no default, and lacks the symbols PAID",
        ]
    );
}

#[test]
fn shared_and_chained_types_take_bounded_time_and_stack() {
    // There are 2 to the power of 200 paths to the leaves.
    assert_eq!(reasons(&chain(200, "long"), &chain(200, "int")), [""; 0]);
    let found = reasons(&chain(200, "int"), &chain(200, "long"));
    assert_eq!(found.len(), 2);
    assert!(found[0].starts_with("field `last.a.a.") && found[0].len() < 300, "{found:?}");

    let long_chain = chain(1500, "int");
    assert!(normal_form(&long_chain, &[]).contains("T1499"));
    let parsed = parse(&long_chain, &[]).unwrap();
    let error = parsed.reasons_against_reading(&parsed).unwrap_err().0;
    assert!(error.ends_with("nested too deeply to be compared"), "{error}");
}

#[test]
fn the_number_of_reasons_is_bounded() {
    let fields = (0..100).map(|index| json!({"name": format!("f{index}"), "type": "int"}));
    assert_eq!(reasons(&record("R", fields.collect()), &record("R", json!([]))).len(), 20);
}

fn resolve(schema: &Value, imports: &[Value]) -> Result<Value, SchemaError> {
    let output = Job::Render(source(schema, imports), TextFormat::Resolved).run()?;
    let JobOutput::Text(text) = output else { panic!("the output is no text") };
    Ok(serde_json::from_str(&text).unwrap())
}

#[test]
fn a_reference_is_inlined_at_its_first_use() {
    let money = json!({"type": "fixed", "name": "Money", "namespace": "bank", "size": 8, "x": [1],
        "logicalType": "decimal", "precision": 9, "scale": 0, "doc": "d", "aliases": ["old.Cash"]});
    let order = |first: &Value| {
        json!({"type": "record", "name": "Order", "namespace": "shop", "fields": [
            {"name": "price", "type": ["null", first], "default": null, "order": "ignore"},
            {"name": "tax", "type": "bank.Money", "aliases": ["vat"], "doc": "d", "tags": ["PII"]},
        ]})
    };
    let resolved = resolve(&order(&json!("bank.Money")), std::slice::from_ref(&money)).unwrap();
    assert_eq!(resolved, order(&money));
    apache_avro::Schema::parse(resolved).unwrap();
}

#[test]
fn a_resolved_schema_needs_no_imports_and_keeps_its_normal_form() {
    let imports = [
        json!({"type": "enum", "name": "E", "symbols": ["A"], "default": "A"}),
        json!({"type": "fixed", "name": "a.E", "size": 1, "aliases": [".Old", "Older"]}),
        json!({"type": "error", "name": "b.Fault", "fields": [{"name": "e", "type": "E"}]}),
        record("Node", json!([{"name": "next", "type": ["null", "Node", "b.Fault"]}])),
    ];
    let map = json!({"type": "map", "values": {"type": "array", "items": "Node", "x": 1}});
    let date = json!({"type": "int", "logicalType": "date"});
    let branches = json!([map, date, "a.E", ".E", "Node", "b.Fault", "a.R"]);
    let in_namespace = record("a.R", json!([{"name": "a", "type": branches}]));

    for schema in [json!("int"), json!("Node"), in_namespace, chain(20, "E")] {
        let resolved = resolve(&schema, &imports).unwrap();
        assert_eq!(normal_form(&resolved, &[]), normal_form(&schema, &imports), "{resolved}");
    }

    let error = resolve(&chain(1500, "int"), &[]).unwrap_err().0;
    assert!(error.starts_with("the schema with its references inlined can't be read"), "{error}");
}
