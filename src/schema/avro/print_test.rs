//! The texts that new versions get. Confluent's registry 8.4.2 gives the same ones.

use crate::{Import, Job, JobOutput, SchemaError, SchemaSource, SchemaType, Strictness};

fn stored_text(text: &str, imports: &[&str]) -> Result<String, SchemaError> {
    let imports = imports.iter().map(|&text| Import { name: "import".into(), text: text.into() });
    let source = SchemaSource {
        schema_type: SchemaType::Avro,
        text: text.into(),
        imports: imports.collect(),
    };
    match Job::Normalize(source, Strictness::New).run()? {
        JobOutput::Normalized { canonical_text, .. } => {
            Ok(canonical_text.unwrap_or_else(|| text.into()))
        }
        _ => panic!("the output is of another job"),
    }
}

#[test]
fn a_new_version_gets_the_spelling_of_java() {
    for (written, expected) in [
        (r#"{"type": "string", "doc": "dropped"}"#, r#""string""#),
        (
            r#"{"scale": 0, "type": "bytes", "logicalType": "decimal", "precision": 4}"#,
            r#"{"type":"bytes","scale":0,"logicalType":"decimal","precision":4}"#,
        ),
        (
            r#"{"aliases": ["shop.Z", "old.A", "Z"], "z": {"b": 1e1, "a": 1}, "default": "B",
                "symbols": ["B", "A"], "doc": "", "name": "shop.State", "type": "enum"}"#,
            concat!(
                r#"{"type":"enum","name":"State","namespace":"shop","doc":"","symbols":["B","A"],"#,
                r#""default":"B","z":{"b":10.0,"a":1},"aliases":["Z","old.A"]}"#,
            ),
        ),
        (
            r#"{"name": "R", "type": "error", "fields": [{"x": 1, "aliases": ["z", "b"],
                "order": "IGNORE", "default": "2", "doc": "d", "type": "double", "name": "a"}]}"#,
            concat!(
                r#"{"type":"error","name":"R","fields":[{"name":"a","type":"double","doc":"d","#,
                r#""default":2.0,"order":"ignore","aliases":["z","b"],"x":1}]}"#,
            ),
        ),
        (
            r#"{"type": "record", "name": "a.R", "fields": [{"name": "early", "type": "a.F"},
                {"name": "late", "type": {"size": 1, "type": "fixed", "name": "a.F"}}]}"#,
            concat!(
                r#"{"type":"record","name":"R","namespace":"a","fields":[{"name":"early","type":"#,
                r#"{"type":"fixed","name":"F","size":1}},{"name":"late","type":"F"}]}"#,
            ),
        ),
    ] {
        assert_eq!(stored_text(written, &[]).unwrap(), expected);
        assert_eq!(stored_text(expected, &[]).unwrap(), expected);
    }
}

#[test]
fn only_the_outermost_type_of_a_reference_stays_a_name() {
    let currency = r#"{"type":"fixed","name":"Code","namespace":"bank","size":3}"#;
    let money = format!(
        r#"{{"type":"record","name":"Money","fields":[{{"name":"c","type":{currency}}}]}}"#
    );
    let stored = stored_text(r#"["Money", "bank.Code"]"#, &[&money]).unwrap();
    assert_eq!(stored, format!(r#"["Money",{currency}]"#));
}

#[test]
fn a_text_stays_if_its_spelling_would_be_too_long() {
    let large =
        format!(r#"[{{"type":"fixed","name":"F","size":1,"doc":"{}"}}]"#, "d".repeat(600_000));
    assert_eq!(stored_text(r#"[ "F" ]"#, &[&large]).unwrap(), r#"[ "F" ]"#);
}

#[test]
fn comments_are_allowed_outside_strings() {
    let written =
        "/* A \"licence\". */ { // größe\r\n\"type\": /**/ \"int\", \"x\": \"\\\"// /* \" }";
    assert_eq!(stored_text(written, &[]).unwrap(), r#"{"type":"int","x":"\"// /* "}"#);

    for malformed in ["/*\n*/ \"int\" /* open", "// one\n/ \"int\"", "\n/*/ \"int\"", "\n[1/**/2]"]
    {
        let error = stored_text(malformed, &[]).unwrap_err().0;
        assert!(error.contains("can't be read as JSON") && error.contains("line 2"), "{error}");
    }
}
