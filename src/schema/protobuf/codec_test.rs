use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::encode_varint;
use prost_reflect::{DynamicMessage, SerializeOptions};
use serde_json::{Value as Json, json};

use super::ProtobufCodec;
use super::compile::Compiler;
use super::file::ParsedFile;
use super::schema_test::source;
use crate::DecodeLimits;

const LIMITS: DecodeLimits =
    DecodeLimits { depth_max: 64, items_max: 10_000, output_bytes_max: 1 << 20 };
const UNLIMITED: DecodeLimits =
    DecodeLimits { depth_max: usize::MAX, items_max: usize::MAX, output_bytes_max: usize::MAX };

const ALL_TYPES: &str = "syntax = 'proto3'; package p;
    import 'google/protobuf/any.proto'; import 'google/protobuf/struct.proto';
    import 'google/protobuf/timestamp.proto'; import 'google/protobuf/duration.proto';
    import 'google/protobuf/wrappers.proto'; import 'google/protobuf/field_mask.proto';
    message All {
        All next = 1; google.protobuf.Any any = 2; google.protobuf.Value value = 3;
        repeated All children = 4; repeated sint32 numbers = 5; map<int64, Small> by_id = 6;
        oneof choice { string text = 7; Small small = 8; }
        optional bool flag = 9; bytes raw = 10; Color color = 11; Scalars scalars = 12;
        google.protobuf.Timestamp time = 13; google.protobuf.Duration span = 14;
        google.protobuf.UInt64Value count = 15; google.protobuf.FieldMask mask = 16;
    }
    message Small { int32 user_id = 1; string name = 2; }
    message Scalars { int32 a = 1; int64 b = 2; uint32 c = 3; uint64 d = 4; sint32 e = 5;
        sint64 f = 6; fixed32 g = 7; fixed64 h = 8; sfixed32 i = 9; sfixed64 j = 10;
        repeated float k = 11; repeated double l = 12; }
    enum Color { RED = 0; BLUE = 1; }";

const GROUPS: &str = "message M {
        optional M next = 1; repeated group G = 2 { optional M inner = 1; required int32 id = 2; }
        optional int32 unset = 3 [default = 7]; extensions 10 to 20;
    }
    extend M { repeated int32 more = 10; }";

pub(super) fn codec(text: &str) -> ProtobufCodec {
    ProtobufCodec::new(&source(text, &[])).unwrap()
}

fn encode(codec: &ProtobufCodec, json: &Json) -> Vec<u8> {
    codec.encode(json.to_string().as_bytes(), None).unwrap()
}

pub(super) fn decode(codec: &ProtobufCodec, payload: &[u8]) -> Json {
    serde_json::from_str(&codec.decode(payload, LIMITS).unwrap()).unwrap()
}

/// Returns the encoding of a field with a length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    encode_varint(content.len() as u64, &mut bytes);
    [&bytes, content].concat()
}

/// Returns the payload for the encoding of a file's first message.
fn payload(message: &[u8]) -> Vec<u8> {
    [&[0], message].concat()
}

fn sample() -> Json {
    json!({
        "any": {"@type": "x/p.Small", "user_id": 1, "name": ""},
        "value": {"a": [1.5, null, "x", true, {}]},
        "children": [], "numbers": [-1, 0, 300], "small": {"user_id": 0, "name": "é\n\""},
        "by_id": {"-5": {"user_id": 2, "name": "b"}}, "flag": false, "raw": "/wA=", "color": "BLUE",
        "scalars": {"a": -1, "b": "-9223372036854775808", "c": 4294967295_u32,
            "d": "18446744073709551615", "e": -2147483648, "f": "-3", "g": 7, "h": "8", "i": -9,
            "j": "-10", "k": [0.1, "NaN"], "l": [1e300, "-Infinity"]},
        "time": "2024-02-29T12:00:00.500Z", "span": "-0.250s", "count": "0", "mask": "a.userId,b",
    })
}

#[test]
fn every_type_survives_encoding_and_decoding() {
    let all_types = codec(ALL_TYPES);
    assert_eq!(decode(&all_types, &encode(&all_types, &sample())), sample());

    let groups = codec(GROUPS);
    let json = json!({"g": [{"id": 1, "inner": {"g": [{"id": 2}]}}, {"id": 3}], "[more]": [4, 5]});
    assert_eq!(decode(&groups, &encode(&groups, &json)), json);
}

#[test]
fn defaults_are_shown_and_both_spellings_are_accepted() {
    let codec = codec(ALL_TYPES);
    for json in [r#"{"userId": 150}"#, r#"{"user_id": "150"}"#] {
        let payload = codec.encode(json.as_bytes(), Some("Small")).unwrap();
        assert_eq!(payload, [2, 2, 0x08, 0x96, 0x01]);
        assert_eq!(codec.decode(&payload, LIMITS).unwrap(), r#"{"user_id":150,"name":""}"#);
    }
}

#[test]
fn a_message_is_selected_by_name_and_recorded_by_its_indexes() {
    let codec = codec(
        "package p; message A { map<int32, int32> m = 1; message N { optional int32 a = 1; } }
        message B { message N { message Deep {} } }",
    );
    let cases: [(_, &[u8]); 5] = [
        ("A", &[0]),
        (".p.B", &[2, 2]),
        ("p.A.N", &[4, 0, 0]),
        ("B.N", &[4, 2, 0]),
        ("Deep", &[6, 2, 0, 0]),
    ];
    for (name, indexes) in cases {
        assert_eq!(codec.encode(b"{}", Some(name)).unwrap(), indexes, "{name}");
    }
    assert_eq!(codec.message_name(&[0, 8, 1]), None);
    assert_eq!(codec.message_name(&[2, 0]), None);
    assert_eq!(codec.message_name(&[2, 4]), None);
    for (_, indexes) in &cases[1..] {
        let name = codec.message_name(indexes).unwrap();
        assert_eq!(codec.encode(b"{}", Some(&name)).unwrap(), *indexes, "{name}");
    }
    assert_eq!(codec.message_name(&[4, 0, 0, 8, 1]).unwrap(), "p.A.N");

    assert_eq!(decode(&codec, &[4, 0, 0, 8, 1]), json!({"a": 1}));
    assert_eq!(decode(&codec, &[4, 0, 2, 8, 1]), json!({"a": 1}));
    assert_eq!(decode(&codec, &[2, 0]), json!({"m": {}}));

    let error = |name| codec.encode(b"{}", Some(name)).unwrap_err().0;
    assert_eq!(error("N"), "\"N\" is ambiguous; choose one of p.A.N, p.B.N");
    assert_eq!(
        error("C"),
        "the schema has no message \"C\"; it has p.A, p.A.N, p.B, p.B.N, p.B.N.Deep"
    );
    for payload in [&[][..], &[1], &[2, 4], &[2, 1], &[4, 0], &[0xfe, 0xff, 0xff, 0xff, 0x0f, 0]] {
        assert!(codec.decode(payload, LIMITS).unwrap_err().0.contains("indexes"), "{payload:?}");
    }
}

#[test]
fn a_file_that_only_imports_another_has_its_messages() {
    let imports = [("a.proto", "package a; message A {} message B { optional int32 x = 1; }")];
    let codec = ProtobufCodec::new(&source("import public 'a.proto';", &imports)).unwrap();
    assert_eq!(codec.encode(br#"{"x": 1}"#, Some("B")).unwrap(), [2, 2, 8, 1]);
    assert_eq!(decode(&codec, &[2, 2, 8, 1]), json!({"x": 1}));
}

#[test]
fn an_error_in_json_names_the_field() {
    let cases = [
        (ALL_TYPES, r#"{"nope": 1}"#, "field nope: unrecognized field name"),
        (ALL_TYPES, r#"{"next": {"small": {"name": 1}}}"#, "field next.small.name: invalid type"),
        (ALL_TYPES, r#"{"children": [{}, {"color": "X"}]}"#, "field children[1].color: unrec"),
        (ALL_TYPES, r#"{"byId": {"1": {"userId": 1e10}}}"#, "field byId[\"1\"].userId: "),
        (ALL_TYPES, r#"{"time": "noon"}"#, "field time: "),
        (ALL_TYPES, r#"{"text": "", "small": {}}"#, "message p.All: multiple fields"),
        (ALL_TYPES, "[]", "message p.All: invalid type"),
        (ALL_TYPES, "{} {}", "the record can't be read as JSON"),
        (ALL_TYPES, &"{\"next\":".repeat(10_000), "the record can't be read as JSON: recursion"),
        (GROUPS, r#"{"next": {"g": [{}]}}"#, "the required field M.G.id is missing"),
        ("enum E { A = 0; }", "{}", "the schema declares no message"),
    ];
    for (schema, json, expected) in cases {
        let error = codec(schema).encode(json.as_bytes(), None).unwrap_err().0;
        assert!(error.starts_with(expected), "{error} lacks {expected}");
    }

    let deepest = format!("{}{{\"raw\":1}}{}", "{\"next\":".repeat(126), "}".repeat(126));
    assert!(codec(ALL_TYPES).encode(deepest.as_bytes(), None).unwrap_err().0.contains("next.raw"));
}

#[test]
fn a_value_that_would_be_changed_or_dropped_is_refused() {
    let codec = codec(ALL_TYPES);
    for (json, expected) in [
        (r#"{"scalars": {"d": 18446744073709551616}}"#, "field scalars.d: expected an integer"),
        (r#"{"scalars": {"b": -9223372036854775809}}"#, "field scalars.b: expected an integer"),
        (r#"{"count": 9007199254740993.0}"#, "field count: expected an integer"),
        (r#"{"any": {"@type": "x/p.Scalars", "b": 1e17}}"#, "field any.b: expected an integer"),
        (r#"{"scalars": {"k": [1, "1e39"]}}"#, "field scalars.k[1]: the number is out of range"),
        (r#"{"scalars": {"l": ["-1e309"]}}"#, "field scalars.l[0]: the number is out of range"),
        (r#"{"small": {"user_id": 1, "userId": 2}}"#, "field small.user_id: it occurs twice"),
        (r#"{"by_id": {"1": {}, "01": {}}}"#, "field by_id[\"1\"]: it occurs twice"),
        (r#"{"raw": "", "raw": ""}"#, "the record can't be read as JSON: the key `raw` occurs"),
    ] {
        let error = codec.encode(json.as_bytes(), None).expect_err(json).0;
        assert!(error.starts_with(expected), "{error} lacks {expected}");
    }
}

#[test]
fn a_record_that_differs_from_its_schema_is_refused() {
    let cases: [(&[u8], _); 5] = [
        (&[0x3a, 5, b'a'], "the bytes are truncated"),
        (&[0], "the bytes are truncated"),
        (&[0x38, 1], "field p.All.text doesn't hold a valid string"),
        (&[0x3a, 1, 0xff], "field p.All.text doesn't hold a valid string"),
        (&[0x08, 1], "found a number instead of a message p.All"),
    ];
    let codec = codec(ALL_TYPES);
    for (message, expected) in cases {
        let error = codec.decode(&payload(message), LIMITS).unwrap_err().0;
        assert!(error.starts_with(expected), "{error} lacks {expected}");
    }
}

#[test]
fn what_the_mapping_cannot_express_is_still_shown() {
    let any = field(2, &[field(1, b"x/Unknown"), field(2, b"abc")].concat());
    let time = field(13, &[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
    let json = decode(&codec(ALL_TYPES), &payload(&[any, time].concat()));
    assert_eq!(json["any"], json!({"@type": "x/Unknown", "value": "YWJj"}));
    assert_eq!(json["time"], json!({"seconds": "4398046511103", "nanos": 0}));
}

#[test]
fn the_limits_are_exact() {
    let codec = codec(GROUPS);
    let text = r#"{"next":{"g":[{"id":1}]},"g":[]}"#;
    let payload = codec.encode(text.as_bytes(), None).unwrap();
    let exact = DecodeLimits { depth_max: 4, items_max: 6, output_bytes_max: text.len() };
    assert_eq!(codec.decode(&payload, exact).unwrap(), text);

    let error = |limits| codec.decode(&payload, limits).unwrap_err().0;
    assert!(error(DecodeLimits { depth_max: 3, ..exact }).contains("more than 3 levels"));
    assert!(error(DecodeLimits { items_max: 5, ..exact }).contains("more than 5 values"));
    assert!(error(DecodeLimits { output_bytes_max: 31, ..exact }).contains("longer than 31 bytes"));
}

#[test]
fn no_nesting_overflows_the_stack() {
    let nest = |wrap: fn(&[u8]) -> Vec<u8>| (0..3000).fold(Vec::new(), |inner, _| wrap(&inner));
    let any = |inner: &[u8]| [field(1, b"/google.protobuf.Any"), field(2, inner)].concat();
    // The type and the content of each `Any` arrive in two parts, which a parser must merge.
    let split_any =
        |inner: &[u8]| [field(2, &field(1, b"/p.All")), field(2, &field(2, inner))].concat();
    let endless_wrapper = "package google.protobuf; message Struct { optional Struct self = 1; }";

    let cases = [
        (ALL_TYPES, nest(|inner| field(1, inner))),
        (ALL_TYPES, field(2, &nest(any))),
        (ALL_TYPES, nest(split_any)),
        (ALL_TYPES, field(3, &nest(|inner| field(6, &field(1, inner))))),
        (GROUPS, nest(|inner| [&[0x13][..], &field(1, inner), &[0x14]].concat())),
        (endless_wrapper, Vec::new()),
    ];
    for (schema, message) in cases {
        let error = codec(schema).decode(&payload(&message), UNLIMITED).unwrap_err().0;
        assert_eq!(error, "the record is nested more than 100 levels deep");
    }

    let unknown_groups = [[0x7b].repeat(100_000), [0x7c].repeat(100_000)].concat();
    assert_eq!(decode(&codec(GROUPS), &payload(&unknown_groups)), json!({"g": []}));
}

#[test]
fn a_large_record_stops_at_a_limit() {
    let cases = [
        (field(5, &[1; 100_000]), "more than 10000 values"),
        (field(4, &[]).repeat(5000), "more than 10000 values"),
        (field(6, &[]).repeat(100_000), "more than 10000 values"),
        (field(7, &vec![1; 200_000]), "longer than 1048576 bytes"),
        (field(10, &vec![1; 2 << 20]), "longer than 1048576 bytes"),
    ];
    let codec = codec(ALL_TYPES);
    for (message, expected) in cases {
        let error = codec.decode(&payload(&message), LIMITS).unwrap_err().0;
        assert!(error.contains(expected), "{error} lacks {expected}");
    }
}

/// Changes random bytes of a record, and appends a second one so that fields are merged. Whenever
/// `prost-reflect` can show the result, the decoder must show the same.
#[test]
fn the_decoder_agrees_with_an_independent_one() {
    let codec = codec(ALL_TYPES);
    let parsed = ParsedFile::parse(ALL_TYPES).unwrap();
    let file = Compiler::new(&parsed, &[]).unwrap().compile(&parsed.body).unwrap();
    let options = SerializeOptions::new().skip_default_fields(false).use_proto_field_name(true);
    let second = json!({"text": "t", "numbers": [1], "scalars": {"a": 2}, "by_id": {"-5": {}}});
    let original = [&encode(&codec, &sample())[1..], &encode(&codec, &second)[1..]].concat();

    let mut state = 1_u64;
    let mut compared_count = 0;
    for round in 0..3000 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let mut message = original.clone();
        message[(state >> 40) as usize % original.len()] = (state >> 32) as u8;
        let ours = codec.decode(&payload(&message), LIMITS);

        // `prost-reflect` doesn't check the wire type of a map, so `prost` checks the framing.
        if <()>::decode(&message[..]).is_err() {
            assert!(ours.is_err(), "round {round}");
            continue;
        }
        let Ok(decoded) = DynamicMessage::decode(file.messages().next().unwrap(), &message[..])
        else {
            continue;
        };
        let mut theirs = serde_json::Serializer::new(Vec::new());
        if decoded.serialize_with_options(&mut theirs, &options).is_ok() {
            let theirs: Json = serde_json::from_slice(&theirs.into_inner()).unwrap();
            let ours: Json = serde_json::from_str(&ours.unwrap()).unwrap();
            assert_eq!(ours, theirs, "round {round}");
            compared_count += 1;
        }
    }
    assert!(compared_count > 500, "{compared_count}");
}
