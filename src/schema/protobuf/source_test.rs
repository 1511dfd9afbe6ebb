//! Source that no compiler accepts, and that Confluent's registry does.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::codec_test::{codec, decode as decode_record};
use super::schema_test::{decode, edit, normal_form, parse, refusal, serialize, source};
use super::{ProtobufSchema, print_descriptor};
use crate::Strictness;

fn print(text: &str) -> String {
    print_descriptor(&source(&serialize(text), &[])).unwrap()
}

#[test]
fn confluents_options_need_no_import() {
    let text = r#"syntax = "proto3"; package db.shop.items; import "confluent/type/decimal.proto";
        message Value { confluent.type.Decimal price = 1 [(confluent.field_meta) = {
            params: [{ value: "2", key: "scale" }] }]; }"#;
    let imported = text.replace("import", "import 'confluent/meta.proto'; import");

    assert_eq!(normal_form(text), normal_form(&imported));
    assert_ne!(normal_form(text), normal_form(&text.replace("\"2\"", "\"4\"")));
    assert_eq!(serialize(text), serialize(&imported));
    assert!(refusal(&text.replace("params", "parms"), &[]).contains("'parms' not found"));
}

#[test]
fn an_undeclared_option_counts_for_equality_only() {
    let text = |options| format!("message M {{ optional int32 x = 1 {options}; }}");
    let with = text("[(nobody.knows) = { a: 1 b { c: ',' } }, nor_this = 2]");
    let respelled = text("[nor_this = 0x2, (nobody.knows) = {\n a: 1,\n b: { c: \",\" } }]");

    assert_eq!(normal_form(&with), normal_form(&respelled));
    for other in [text(""), with.replace("a: 1", "a: 2"), with.replace("','", "''")] {
        assert_ne!(normal_form(&with), normal_form(&other));
        assert_eq!(parse(&other, &[]).reasons_against_reading(&parse(&with, &[])), [""; 0]);
    }
}

#[test]
fn tags_survive_beside_options_that_cannot_be_resolved() {
    let text = |option| {
        format!(
            "import 'google/protobuf/descriptor.proto'; import 'rules.proto';
            extend google.protobuf.FieldOptions {{ optional bool flag = 5000; }}
            message M {{ optional string x = 1 [(confluent.field_meta).tags = 'PII', {option}]; }}"
        )
    };
    for option in ["(rules.string).min_len = 1", "(flag) = 7"] {
        assert!(print(&text(option)).contains(r#"[(confluent.field_meta) = { tags: ["PII"] }]"#));
    }

    let misspelled = source(&text("deprecated = 7"), &[]);
    assert!(ProtobufSchema::parse(&misspelled, Strictness::Stored).is_ok());
    assert!(ProtobufSchema::parse(&misspelled, Strictness::New).is_err());
}

#[test]
fn an_import_that_no_type_needs_may_be_missing() {
    let text = "import 'rules.proto'; import 'google/type/date.proto'; message M {}";
    assert_ne!(normal_form(text), normal_form("import 'google/type/date.proto'; message M {}"));
    assert_eq!(decode(&serialize(text)).dependency, ["google/type/date.proto"]);
}

#[test]
fn a_package_may_be_the_name_of_any_table() {
    for package in ["shop-db.public.orders", "db.2024_orders", "7"] {
        let text = |name: &str| {
            format!(
                "syntax = 'proto3'; /* package x-y; */ package {package};
                message Value {{ string package = 7 [json_name = '{package}.x']; }}
                message Envelope {{ {name} after = 1; }}
                service S {{ rpc Get({name}) returns ({name}); }}"
            )
        };
        let (short, full) = (text("Value"), text(&format!(".{package}.Value")));

        assert_eq!(normal_form(&short), normal_form(&full));
        assert_eq!(normal_form(&print(&short)), normal_form(&short));
        let file = decode(&serialize(&short));
        assert_eq!(file.package(), package);
        assert_eq!(file.message_type[0].field[0].json_name(), format!("{package}.x"));
    }
    assert!(refusal("package a-b..c;", &[]).contains("not a valid name"));
}

#[test]
fn columns_may_have_similar_names() {
    let text = "syntax = 'proto3'; message Value { optional int32 id = 1; int32 ID = 2;
        int32 _id = 3; int32 user_id = 4; int32 userId = 5; repeated int32 list = 6; }";
    assert_eq!(decode(&serialize(text)).syntax(), "proto3");
    assert_eq!(normal_form(&print(text)), normal_form(text));

    let record = json!({"id": 1, "ID": 2, "_id": 3, "user_id": 4, "userId": 5, "list": [6]});
    let codec = codec(text);
    let payload = codec.encode(record.to_string().as_bytes(), None).unwrap();
    assert_eq!(payload, [0, 8, 1, 16, 2, 24, 3, 32, 4, 40, 5, 50, 1, 6]);
    assert_eq!(decode_record(&codec, &payload), record);
}

#[test]
fn an_enum_of_proto3_may_begin_with_any_number() {
    let text = "syntax = 'proto3'; message M { enum E { LOST = -1; OPEN = 0; } E e = 1; }";
    assert_eq!(decode_record(&codec(text), &[0, 8, 0]), json!({"e": "OPEN"}));
}

#[test]
fn a_single_number_for_extensions_may_have_options() {
    let text =
        |range| format!("message M {{ extensions 1, {range} [verification = UNVERIFIED]; }}");
    assert_eq!(normal_form(&text("5")), normal_form(&text("5 to 5")));

    let list = |field| normal_form(&format!("option (o) = {{ extensions{field} [1] }};"));
    assert_eq!(list(":"), list(""));
}

#[test]
fn a_default_of_bytes_may_lack_its_quotes() {
    let text = |default: &str| {
        format!(
            "enum E {{ none = 0; }} message M {{
            optional bytes a = 1 [(confluent.field_meta) = {{ tags: ['x'] }}, default = {default}];
            oneof o {{ bytes b = 2 [default = {default}]; E bytes = 3 [default = none]; }} }}"
        )
    };
    for word in ["none", "0", "1.5e-3"] {
        assert_eq!(normal_form(&text(word)), normal_form(&text(&format!("'{word}'"))));
    }
    assert_ne!(normal_form(&text("0")), normal_form(&text("00")));
}

#[test]
fn an_option_may_be_infinite_or_not_a_number() {
    let text = |option: &str| {
        format!(
            "import 'google/protobuf/descriptor.proto'; enum E {{ inf = 1; }}
            message Range {{ optional float max = 1; }}
            extend google.protobuf.FieldOptions {{ optional double max = 5000;
                optional Range range = 5001; optional E kind = 5002; }}
            message M {{ optional double x = 1 [{option}]; }}"
        )
    };
    for (value, in_java) in [("inf", "Infinity"), ("-inf", "-Infinity"), ("nan", "NaN")] {
        for name in ["(.max)", "(.range).max"] {
            let [ours, javas] = [value, in_java].map(|value| text(&format!("{name} = {value}")));
            assert_eq!(normal_form(&ours), normal_form(&javas));
            assert_eq!(normal_form(&ours), normal_form(&print(&ours)));
            assert!(print(&ours).contains(&format!(" {value}")), "{}", print(&ours));
        }
    }
    assert!(print(&text("(kind) = inf")).contains("[(.kind) = inf]"));
    assert!(print(&text("default = -inf")).contains("[default = -inf]"));
}

#[test]
fn fields_of_a_descriptor_may_have_one_name_in_json() {
    let text = "message M { message N { optional int32 user_id = 1; optional int32 userId = 2; } }";
    for json_name in [None, Some("userId".to_owned())] {
        let descriptor = edit(text, |file| {
            for field in &mut file.message_type[0].nested_type[0].field {
                field.json_name.clone_from(&json_name);
            }
        });
        assert_eq!(normal_form(&descriptor), normal_form(text));

        // The file's option 1000, which nothing declares, must survive.
        let bytes = BASE64_STANDARD.decode(descriptor).unwrap();
        let with_option = BASE64_STANDARD.encode([&bytes[..], &[0x42, 3, 0xc0, 0x3e, 1]].concat());
        assert_ne!(normal_form(&with_option), normal_form(text));
    }
}

#[test]
fn a_repeated_option_may_be_set_to_a_list() {
    let listed = "option (confluent.file_meta).tags = [\n'a',\n'b,'\n]; message M {
        optional int32 x = 1 [deprecated = true, (confluent.field_meta).tags = ['c', 'd'],
            (confluent.field_meta).params = [{ key: 'k', value: 'v' }, { key: 'l' }]]; }";
    let plain = "option (confluent.file_meta) = { tags: ['a', 'b,'] }; message M {
        optional int32 x = 1 [deprecated = true, (confluent.field_meta) = {
            tags: ['c', 'd'], params: [{ key: 'k', value: 'v' }, { key: 'l' }] }]; }";
    assert_eq!(normal_form(listed), normal_form(plain));
    assert!(refusal(&format!("{listed} oops"), &[]).starts_with("line 6:"));
    assert!(refusal("option java_package = ['a', 'b'];", &[]).contains("already been set"));

    let huge = format!("option {} = [{}1];", "n".repeat(10_000), "1,".repeat(10_000));
    assert!(refusal(&huge, &[]).contains("lists in the options are too long"));
}

#[test]
fn a_value_may_name_an_extension_from_its_own_scope() {
    let text = |name: &str| {
        format!(
            "package shop; import 'google/protobuf/descriptor.proto';
            enum Level {{ strict = 1; }} message Rule {{ repeated Level levels = 1; extensions 9; }}
            extend google.protobuf.MessageOptions {{ optional Rule rule = 5000; }}
            message M {{ extend Rule {{ optional bool strict = 9; }}
                option (rule) = {{ levels: [strict], [{name}]: true }}; }}"
        )
    };
    for name in ["strict", "M.strict"] {
        assert_eq!(normal_form(&text(name)), normal_form(&text("shop.M.strict")));
    }
    assert!(refusal(&text("lax"), &[]).contains("'lax' not found"));
}
