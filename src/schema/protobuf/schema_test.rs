use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldOptions, FileDescriptorProto};

use super::builtin::{BUILTIN_FILES, builtin_source};
use super::{ProtobufSchema, is_serialized_descriptor, print_descriptor, serialize_descriptor};
use crate::{Import, SchemaSource, SchemaType, Strictness};

/// A file with every kind of declaration, in the printer's spelling.
const PROTO2: &str = r#"syntax = "proto2";
package shop;
import "google/protobuf/descriptor.proto";
import weak "google/protobuf/empty.proto";
import public "google/type/date.proto";
option java_package = "com.shop";
option optimize_for = CODE_SIZE;

extend .google.protobuf.FieldOptions {
  optional .shop.Rule rule = 50000;
  repeated sint32 marks = 50001;
}

extend .google.protobuf.ExtensionRangeOptions {
  optional string owner = 50000;
}

extend .google.protobuf.OneofOptions {
  optional bool needed = 50000;
}

message Rule {
  extensions 10 to 19 [(.shop.owner) = "é \"x\"\n"];
  extensions 20 to 20 [(.shop.owner) = "y"];
  extensions 100 to max;
  map<string, double> limits = 1;
  repeated .shop.Rule any_of = 2;
  optional group Note = 3 {
    optional bytes text = 1 [default = "\000\377a"];
  }
}

message Order {
  option deprecated = true;
  reserved 20, 30 to 39, 1000 to max;
  reserved "old", "older";
  required int64 id = 1 [default = -5, json_name = "ID", (.shop.marks) = -1, (.shop.marks) = 2];
  extend .shop.Rule {
    optional bool strict = 10;
  }
  message Line {
  }
  map<int32, .shop.Order.Line> lines = 9;
  oneof payment {
    option (.shop.needed) = true;
    string card = 3 [(.shop.rule) = { any_of: [{}, { Note: { text: "<" } }] }];
    group Cash = 2 {
      optional float amount = 1 [default = -inf];
    }
  }
  optional .shop.Order.State state = 4 [default = DONE];
  repeated uint32 counts = 5 [packed = true];
  optional double rate = 6 [default = 1e-7, (.shop.rule) = { [shop.Order.strict]: true }];
  optional bool gift = 7 [(.shop.rule) = { limits: [{ key: "a", value: 1.5 }, { key: "b", value: nan }] }];
  extend .shop.Rule {
    repeated group Extra = 11 {
    }
  }
  enum State {
    option allow_alias = true;
    reserved -3 to -1, 9 to max;
    reserved "LOST";
    OPEN = 1;
    DONE = 0 [deprecated = true];
    FINISHED = 0;
  }
}

service Orders {
  option deprecated = true;
  rpc Watch(stream .shop.Order) returns (stream .google.protobuf.Empty) {
    option idempotency_level = IDEMPOTENT;
  }
}
"#;

const PROTO3: &str = r#"syntax = "proto3";
package shop;
import "confluent/meta.proto";

message User {
  optional string name = 2 [(confluent.field_meta) = { doc: "who", tags: ["PII"] }];
  oneof contact {
    string mail = 1;
  }
  repeated int32 scores = 3 [packed = false];
  message Address {
  }
  map<string, string> labels = 4;
}
"#;

pub(super) fn source(text: &str, imports: &[(&str, &str)]) -> SchemaSource {
    let import =
        |(name, text): &(&str, &str)| Import { name: (*name).into(), text: (*text).into() };
    let imports = imports.iter().map(import).collect();
    SchemaSource { schema_type: SchemaType::Protobuf, text: text.to_owned(), imports }
}

pub(super) fn parse(text: &str, imports: &[(&str, &str)]) -> ProtobufSchema {
    ProtobufSchema::parse(&source(text, imports), Strictness::New)
        .unwrap_or_else(|error| panic!("{error}\n{text}"))
}

pub(super) fn normal_form(text: &str) -> String {
    String::from_utf8_lossy(&parse(text, &[]).normal_form()).into_owned()
}

pub(super) fn refusal(text: &str, imports: &[(&str, &str)]) -> String {
    let result = ProtobufSchema::parse(&source(text, imports), Strictness::New);
    result.err().unwrap_or_else(|| panic!("accepted: {text}")).0
}

pub(super) fn serialize(text: &str) -> String {
    serialize_descriptor(&source(text, &[])).unwrap()
}

pub(super) fn decode(serialized: &str) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64_STANDARD.decode(serialized).unwrap()[..]).unwrap()
}

/// Returns all of a text's descriptor but its name. Source can't express an empty list of options.
fn describe(text: &str) -> String {
    let file = FileDescriptorProto { name: None, ..decode(&serialize(text)) };
    format!("{file:?}").replace(&format!("{:?}", Some(FieldOptions::default())), "None")
}

/// Returns the descriptor of a text in base64, after a change.
pub(super) fn edit(text: &str, change: impl FnOnce(&mut FileDescriptorProto)) -> String {
    let mut file = decode(&serialize(text));
    change(&mut file);
    BASE64_STANDARD.encode(file.encode_to_vec())
}

#[test]
fn a_descriptor_is_printed_with_all_its_declarations() {
    for text in [PROTO2, PROTO3] {
        let serialized = serialize(text);
        assert_eq!(print_descriptor(&source(&serialized, &[])).unwrap(), text);
        assert_eq!(normal_form(&serialized), normal_form(text));
    }
}

#[test]
fn the_built_in_files_survive_printing() {
    let standard = DescriptorPool::global();
    let standard = standard.files().map(|file| BASE64_STANDARD.encode(file.encode_to_vec()));
    let ours = BUILTIN_FILES.iter().map(|file| serialize(&builtin_source(file.0).unwrap()));

    let all: Vec<_> = standard.chain(ours).collect();
    assert_eq!(all.len(), 33);
    for serialized in all {
        let printed = print_descriptor(&source(&serialized, &[])).unwrap();
        assert_eq!(normal_form(&printed), normal_form(&serialized));

        // The normal form comes from the printer too, so it wouldn't show an omission.
        assert!(describe(&printed) == describe(&serialized), "{printed}");
    }
}

#[test]
fn spellings_of_one_schema_have_one_normal_form() {
    let plain = "syntax = 'proto3'; package a.b; import 'google/type/date.proto';
        message M { M next_one = 1; map<string, int32> m = 2; google.type.Date d = 3; }";
    let verbose = "\u{feff}// A comment.\n syntax = \"proto3\"; package a.b;
        import 'google/type/date.proto'; import 'google/type/date.proto';
        message M {
            .a.b.M next_one = 0x1 [json_name = 'nextOne']; /* Java's spelling of a map: */
            repeated MEntry m = 2; .google.type.Date d = 3;
            message MEntry { option map_entry = true; string key = 1; int32 value = 2; }
        }";
    let descriptor = edit(plain, |file| {
        file.name = Some("google/type/date.proto".into());
        file.source_code_info = Some(Default::default());
        file.message_type[0].options = Some(Default::default());
        file.message_type[0].field[0].json_name = None;
        file.message_type[0].field[0].type_name = Some("M".into());
    });
    let wrapped = format!("{}\n{}\n", &descriptor[..9], &descriptor[9..]);

    for text in [verbose, &descriptor, &wrapped] {
        assert_eq!(normal_form(text), normal_form(plain));
    }
}

#[test]
fn options_and_order_change_the_normal_form() {
    let bodies = [
        "message A { int32 x = 1; int32 y = 2; } message B {}",
        "message A { int32 x = 2; int32 y = 1; } message B {}",
        "message A { oneof o { int32 x = 1; } int32 y = 2; } message B {}",
        "enum E { option allow_alias = true; Z = 0; A = 1; B = 1; }",
        "enum E { option allow_alias = true; Z = 0; B = 1; A = 1; }",
        "message B {} message A { int32 x = 1; int32 y = 2; }",
        "message A { optional int32 x = 1; int32 y = 2; } message B {}",
        "message A { int32 x = 1 [deprecated = true]; int32 y = 2; } message B {}",
        "message A { int32 x = 1 [json_name = 'X']; int32 y = 2; } message B {}",
        "message A { message M {} message N {} }",
        "message A { message N {} message M {} }",
    ];
    let forms = bodies.map(|body| normal_form(&format!("syntax = 'proto3'; {body}")));
    assert_eq!(std::collections::HashSet::from(forms).len(), bodies.len());

    // These files have only the option 1000, which nothing declares, with the values 1 and 2.
    let [one, two] = [1, 2].map(|value| BASE64_STANDARD.encode([0x42, 3, 0xc0, 0x3e, value]));
    assert_ne!(normal_form(&one), normal_form(&two));

    // The first value is the default.
    assert_ne!(normal_form("enum E { A = 1; B = 2; }"), normal_form("enum E { B = 2; A = 1; }"));
}

#[test]
fn the_order_of_fields_is_not_in_the_normal_form() {
    let written = "import weak 'google/type/date.proto'; message M {
        oneof way { string iban = 2; string card = 1; } optional int64 cents = 4;
        oneof other { string note = 5; } optional int64 id = 3;
        reserved 'b', 'a'; reserved 9, 7; extensions 30, 20; enum E { Z = 0; B = 2; A = 1; } }
        extend M { optional int32 late = 30; } extend M { optional int32 early = 20; }";
    let sorted = "message M { reserved 7; reserved 9; reserved 'a'; reserved 'b';
        optional int64 id = 3; optional int64 cents = 4;
        oneof other { string note = 5; } oneof way { string card = 1; string iban = 2; }
        extensions 20; extensions 30; enum E { Z = 0; A = 1; B = 2; } }
        extend .M { optional int32 early = 20; optional int32 late = 30; }";
    assert_eq!(normal_form(written), normal_form(sorted));
}

#[test]
fn a_descriptor_also_equals_its_text_without_custom_options() {
    let text = |options| {
        format!(
            "import 'google/protobuf/descriptor.proto'; import 'confluent/meta.proto';
            extend google.protobuf.FieldOptions {{ optional bool pii = 50000; }}
            message M {{ optional M m = 1 [deprecated = true{options}]; }}"
        )
    };
    let reduced = |options| parse(&serialize(&text(options)), &[]).reduced_form().unwrap();
    let full = |options| parse(&text(options), &[]).normal_form();

    for dropped in [", (pii) = true", ", lazy = true", ", (confluent.field_meta) = {}"] {
        assert_eq!(reduced(dropped), full(""));
        assert_ne!(full(dropped), full(""));
        assert_eq!(parse(&text(dropped), &[]).reduced_form(), None);
    }
    let tagged = ", (confluent.field_meta).tags = 'PII'";
    assert_eq!(reduced(tagged), full(tagged));
}

#[test]
fn map_entries_out_of_order_keep_their_indexes() {
    let text = "message M { map<int32, int32> a = 1; map<int32, int32> b = 2; }";
    let swapped = edit(text, |file| file.message_type[0].nested_type.reverse());

    let printed = print_descriptor(&source(&swapped, &[])).unwrap();
    let nested = decode(&serialize(&printed)).message_type.remove(0).nested_type;
    assert_eq!(nested.iter().map(DescriptorProto::name).collect::<Vec<_>>(), ["BEntry", "AEntry"]);
    assert_eq!(normal_form(&printed), normal_form(&swapped));
}

#[test]
fn imports_come_from_references_in_either_spelling() {
    let leaf = edit("package x; message Leaf {}", |file| file.name = Some("other.proto".into()));
    let imports = [
        ("c.proto", &*leaf),
        ("b.proto", "import public 'c.proto';"),
        ("a.proto", "import public 'b.proto';"),
        ("google/protobuf/any.proto", "not even a schema"),
        ("google/type/date.proto", "package google.type; message Newer {}"),
    ];
    let text = "import 'google/type/date.proto'; import 'a.proto'; import public 'a.proto';
        import 'google/protobuf/any.proto';
        message M { optional x.Leaf l = 1; optional google.type.Newer n = 2; }";

    let file = decode(&serialize_descriptor(&source(text, &imports)).unwrap());
    assert_eq!(file.dependency, ["a.proto", "google/protobuf/any.proto", "google/type/date.proto"]);
    assert_eq!((file.name(), &file.public_dependency), ("default", &vec![0]));
    let field = &file.message_type[0].field[0];
    assert_eq!((field.r#type(), field.type_name()), (Type::Message, ".x.Leaf"));
    assert_eq!(file.source_code_info, None);
}

#[test]
fn a_missing_or_endless_import_is_refused() {
    // The file exists in the working directory of the test.
    let error = refusal("import 'Cargo.toml'; message M { optional N n = 1; }", &[]);
    assert!(error.starts_with("line 1: name 'N' is not defined; import \"Cargo.toml\": no ref"));

    let cycle = [("a", "import public 'b';"), ("b", "import public 'a';")];
    assert_eq!(refusal("import 'a';", &cycle), "the file \"a\" imports itself");

    let chain: Vec<_> =
        (0..500).map(|n| (format!("{n}"), format!("import '{}';", n + 1))).collect();
    let chain: Vec<_> = chain.iter().map(|(name, text)| (&**name, &**text)).collect();
    assert_eq!(refusal("import '0';", &chain), "imports are nested more than 100 deep");
}

#[test]
fn invalid_source_is_refused_with_its_line() {
    let options = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
        extend google.protobuf.FileOptions { optional R r = 5000; }";
    let cases = [
        (" ".to_owned(), "the schema is empty"),
        ("hello".into(), "neither .proto source nor"),
        ("message M {\n optional int32 x = ; }".into(), "line 2: expected"),
        ("message M {\n\n optional N x = 1; }".into(), "line 3: name 'N' is not defined"),
        ("// New.\nedition = '2023'; message M {}".into(), "editions are not supported"),
        ("message M { option map_entry = true; }".into(), "not a valid map entry"),
        ("message M {".repeat(10_000), "nested messages"),
        (format!("package {};", "a".repeat(600)), "longer than 512 bytes"),
        (format!("{options} option (r) = {{ s: 1 }};"), "field 's' not found"),
        (format!("{options} option (r){} = {{}};", ".r".repeat(10_000)), "more than 32 levels"),
        (format!("{options} option (r) = {{ {} }};", "r <".repeat(10_000)), "more than 32 levels"),
        (
            format!("{options} extend google.protobuf.FileOptions {{ optional bool b = 5000; }}"),
            "the extensions r and b have the same number",
        ),
    ];
    for (text, expected) in cases {
        let error = refusal(&text, &[]);
        assert!(error.contains(expected), "{error} lacks {expected}");
    }
}

#[test]
fn a_descriptor_that_no_compiler_makes_is_refused() {
    type Change = fn(&mut FileDescriptorProto);
    let text = "message M { map<int32, int32> m = 1; optional group G = 2 {}
        oneof o { int32 a = 3; int32 b = 4; } }";
    let cases: [(Change, &str); 8] = [
        (|file| file.syntax = Some("editions".into()), "or name its edition"),
        (|file| file.syntax = Some("proto4".into()), "must be proto2 or proto3"),
        (|file| file.message_type[0].name = Some("M {} message N".into()), "not a valid name"),
        (|file| file.message_type[0].nested_type[0].field.clear(), "not a valid map entry"),
        (|file| file.message_type[0].nested_type[0].field[0].set_type(Type::Float), "map entry"),
        (|file| file.message_type[0].field[1].type_name = Some(".M".into()), "is a group"),
        (|file| file.message_type[0].field[2].set_label(Label::Repeated), "is in a oneof"),
        (|file| file.message_type[0].field.swap(1, 2), "not consecutive"),
    ];
    for (change, expected) in cases {
        let error = refusal(&edit(text, change), &[]);
        assert!(error.contains(expected), "{error} lacks {expected}");
    }
}

#[test]
fn confluents_options_are_found_in_a_package_that_hides_them() {
    let text = PROTO3.replace("package shop", "package io.confluent.shop");
    let printed = print_descriptor(&source(&serialize(&text), &[])).unwrap();
    assert_eq!(printed, text.replace("(confluent.", "(.confluent."));
}

#[test]
fn source_is_never_taken_for_a_descriptor() {
    for text in ["", " ", "//abc", "message M{}", "syntax='proto3';", PROTO3] {
        assert!(!is_serialized_descriptor(text), "{text}");
    }
    assert!(is_serialized_descriptor(&serialize(PROTO2)));
}
