use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::codec_test::codec;
use super::dialect::{Dialect, EDITION_FIELD};
use super::print_descriptor;
use super::schema_test::{decode, normal_form, parse, refusal, serialize, source};
use super::wire::find_varint;

/// The number of the edition 2023 in descriptors.
const EDITION_2023: u64 = 1000;

/// Returns the descriptor of an edition with the declarations of a text in proto2.
fn edition(text: &str) -> String {
    let body = BASE64_STANDARD.decode(serialize(text)).unwrap();
    BASE64_STANDARD.encode([body, Dialect::Edition(EDITION_2023).encode_hidden_syntax()].concat())
}

#[test]
fn an_edition_is_printed_as_proto2_and_serialized_as_itself() {
    let text = "syntax = \"proto2\";\noption features = { field_presence: IMPLICIT };\n\n\
                message Order {\n  optional string item = 1;\n}\n";
    let descriptor = edition(text);
    assert_eq!(print_descriptor(&source(&descriptor, &[])).unwrap(), text);
    assert_eq!(normal_form(&descriptor), normal_form(text));

    let serialized = serialize(&descriptor);
    assert_eq!(decode(&serialized).syntax(), "editions");
    let bytes = BASE64_STANDARD.decode(serialized).unwrap();
    assert_eq!(find_varint(&bytes, EDITION_FIELD), Some(EDITION_2023));
}

#[test]
fn features_decide_the_encoding() {
    let text = "option features = { message_encoding: DELIMITED }; message M {
        optional M group_like = 1;
        optional M plain = 2 [features = { message_encoding: LENGTH_PREFIXED }];
        map<int32, M> by_id = 3;
        repeated int32 packed = 4;
        repeated int32 expanded = 5 [features = { repeated_field_encoding: EXPANDED }]; }";
    let cases: [(&str, &[u8]); 5] = [
        (r#"{"group_like": {}}"#, &[0, 11, 12]),
        (r#"{"plain": {}}"#, &[0, 18, 0]),
        (r#"{"by_id": {"7": {}}}"#, &[0, 26, 4, 8, 7, 18, 0]),
        (r#"{"packed": [7, 8]}"#, &[0, 34, 2, 7, 8]),
        (r#"{"expanded": [7, 8]}"#, &[0, 40, 7, 40, 8]),
    ];
    let edition = codec(&edition(text));
    for (json, payload) in cases {
        assert_eq!(edition.encode(json.as_bytes(), None).unwrap(), payload, "{json}");
    }

    // The command line gets the printed text.
    assert_eq!(codec(text).encode(cases[0].0.as_bytes(), None).unwrap(), cases[0].1);
}

#[test]
fn features_count_for_compatibility() {
    let message = |field| format!("message M {{ {field}; }}");
    let required = "optional int32 x = 1 [features = { field_presence: LEGACY_REQUIRED }]";
    let delimited = "optional M x = 1 [features = { message_encoding: DELIMITED }]";
    let cases = [
        ("required int32 x = 1", required, true),
        ("optional int32 x = 1", required, false),
        ("optional M x = 1", delimited, false),
    ];
    for (written, read, is_compatible) in cases {
        let (old, new) = (message(written), edition(&message(read)));
        let reasons = parse(&new, &[]).reasons_against_reading(&parse(&old, &[]));
        assert_eq!(reasons.is_empty(), is_compatible, "{written} | {read}");

        let importer = |file| parse("import 'i'; message N { optional M m = 1; }", &[("i", file)]);
        assert_eq!(importer(&new).reasons_against_reading(&importer(&old)), reasons);
    }
}

#[test]
fn an_edition_may_turn_off_the_validation_of_utf8() {
    // The file's options, with the features in their field 50, and in those the field 4 set to 3.
    let options = vec![0x42, 5, 0x92, 0x03, 2, 0x20, 3];
    let syntax = Dialect::Edition(EDITION_2023).encode_hidden_syntax();
    let descriptor = BASE64_STANDARD.encode([options, syntax].concat());

    let text = "syntax = \"proto2\";\noption features = { utf8_validation: NONE };\n";
    assert_eq!(print_descriptor(&source(&descriptor, &[])).unwrap(), text);
    assert_eq!(normal_form(&descriptor), normal_form(text));
}

#[test]
fn a_language_may_declare_features_of_its_own() {
    let text = |number| {
        format!(
            "import 'google/protobuf/descriptor.proto'; message Features {{}}
            extend google.protobuf.FeatureSet {{ optional Features own = {number}; }}"
        )
    };
    for number in [1000, 1002, 9995, 10_000] {
        assert_eq!(normal_form(&serialize(&text(number))), normal_form(&text(number)));
    }
    assert!(refusal(&text(998), &[]).contains("as an extension number"));
}
