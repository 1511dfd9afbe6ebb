use super::schema_test::parse;

fn reasons(writer: &str, reader: &str) -> Vec<String> {
    parse(reader, &[]).reasons_against_reading(&parse(writer, &[]))
}

/// Checks pairs of the writer's and the reader's body of a message, each with the only reason that
/// is expected. An empty reason means compatible.
fn check(syntax: &str, cases: &[(&str, &str, &str)]) {
    let file = |body| {
        format!(
            "syntax = '{syntax}'; package p; message M {{ {body} }}
            message A {{}} message B {{}} enum E {{ ZERO = 0; }}"
        )
    };
    for (writer, reader, expected) in cases {
        assert_eq!(
            reasons(&file(writer), &file(reader)).join("\n"),
            *expected,
            "{writer} | {reader}"
        );
    }
}

#[test]
fn scalars_are_interchangeable_only_within_their_encoding() {
    let groups: [&[&str]; 9] = [
        &["int32", "int64", "uint32", "uint64", "bool", "E"],
        &["sint32", "sint64"],
        &["fixed32", "sfixed32"],
        &["fixed64", "sfixed64"],
        &["string", "bytes"],
        &["float"],
        &["double"],
        &["A"],
        &["B"],
    ];
    let mut schemas = Vec::new();
    for (group, types) in groups.iter().enumerate() {
        for name in *types {
            let others = "message A {} message B {} enum E { ZERO = 0; }";
            let text = format!("message M {{ optional {name} x = 1; }} {others}");
            schemas.push((group, name, parse(&text, &[])));
        }
    }

    for (writer_group, written, writer) in &schemas {
        for (reader_group, read, reader) in &schemas {
            let is_compatible = reader.reasons_against_reading(writer).is_empty();
            assert_eq!(is_compatible, writer_group == reader_group, "{written} as {read}");
        }
    }
}

#[test]
fn fields_are_matched_by_number() {
    check(
        "proto3",
        &[
            ("int32 x = 1;", "int32 renamed = 1; string added = 2;", ""),
            ("int32 x = 1;", "string x = 2;", ""),
            ("map<string, int32> x = 1;", "map<string, int64> renamed = 1;", ""),
            ("map<string, int32> x = 1; enum Gone { G = 0; }", "", ""),
            (
                "A x = 1;",
                "B x = 1;",
                "field x = 1 of message p.M has the type .p.A for the writer, but .p.B for the reader",
            ),
            (
                "map<int32, A> x = 1;",
                "map<string, A> x = 1;",
                "field x = 1 of message p.M has the type map<int32, .p.A> for the writer, \
                 but map<string, .p.A> for the reader",
            ),
            ("message N {}", "", "message p.M.N is missing from the reader's schema"),
            ("", "message N {}", ""),
        ],
    );
}

#[test]
fn labels_matter_for_numbers_and_for_required_fields() {
    let reason = |why| format!("field x = 1 of message p.M {why}");
    let needed = reason("is required for the reader, but the writer may omit it");
    let dropped = reason("is required for the writer, but the reader lacks it");
    let repeated = reason("is repeated for the writer, but optional for the reader");
    let group = reason("has the type group .p.M.X for the writer, but .p.M.X for the reader");
    check(
        "proto2",
        &[
            ("", "required int32 x = 1;", &needed),
            ("optional string x = 1;", "required string x = 1;", &needed),
            ("required int32 x = 1;", "", &dropped),
            ("required int32 x = 1;", "required int64 x = 1;", ""),
            ("repeated int32 x = 1;", "optional int32 x = 1;", &repeated),
            ("repeated string x = 1;", "optional string x = 1;", ""),
            ("optional group X = 1 {}", "message X {} optional X x = 1;", &group),
        ],
    );
    check(
        "proto3",
        &[
            ("repeated E x = 1;", "optional E x = 1;", &repeated),
            ("int32 x = 1;", "optional int32 x = 1;", ""),
            ("int32 x = 1;", "repeated int32 x = 1;", ""),
            ("optional int32 x = 1;", "", ""),
        ],
    );
}

#[test]
fn a_packed_number_must_stay_repeated() {
    let packed = "field x = 1 of message p.M is packed for the writer, but not repeated for the \
                  reader, which would lose all its values: give it a new number";
    check(
        "proto3",
        &[
            ("repeated int32 x = 1;", "int32 x = 1;", packed),
            ("repeated E x = 1;", "oneof o { E x = 1; }", packed),
            ("repeated double x = 1;", "repeated double x = 1 [packed = false];", ""),
            ("repeated int32 x = 1 [packed = false];", "int32 x = 1;", ""),
            ("repeated string x = 1;", "string x = 1;", ""),
        ],
    );
    let in_oneof = "oneof o { bool x = 1; }";
    check("proto2", &[("repeated bool x = 1 [packed = true];", in_oneof, packed)]);
}

#[test]
fn a_oneof_may_not_lose_or_merge_fields() {
    let both = "oneof o { int32 x = 1; int32 y = 2; }";
    let merged = "field y = 2 of message p.M shares the reader's oneof o with field x, \
                  but the writer can set both";
    let removed = "field y = 2 of message p.M is missing from the reader's oneof o";
    check(
        "proto3",
        &[
            ("int32 x = 1;", both, ""),
            ("oneof old { int32 x = 1; int32 y = 2; }", both, ""),
            (both, "int32 x = 1; int32 y = 2;", ""),
            ("int32 x = 1; int32 y = 2;", both, merged),
            ("oneof o { int32 x = 1; } optional int32 y = 2;", both, merged),
            (both, "oneof o { int32 x = 1; }", removed),
            (both, "oneof o { int32 x = 1; } int32 y = 2;", ""),
            (both, "oneof o { int32 x = 1; } oneof p { int32 y = 2; }", ""),
            ("oneof old { int32 x = 1; int32 y = 2; }", "oneof o { int32 x = 1; }", removed),
            (
                "oneof old { int32 x = 1; int32 y = 2; }",
                "oneof o { int32 x = 1; } int32 y = 2;",
                "",
            ),
            (both, "optional int32 x = 1; optional int32 y = 2;", ""),
        ],
    );
}

#[test]
fn another_package_is_the_only_reason() {
    assert_eq!(
        reasons("package a; message M {}", "package b; message M {}"),
        ["the package is \"a\" for the writer, but \"b\" for the reader"]
    );
}

#[test]
fn imported_messages_count_if_fields_use_them() {
    let text = "import 'i'; message M { map<int32, Used> used = 1; }";
    let old = "message Used { optional Used next = 1; optional int32 x = 2; } message Unused {}";
    let new = "message Used { optional Used next = 1; optional float x = 2; }";
    assert_eq!(
        parse(text, &[("i", new)]).reasons_against_reading(&parse(text, &[("i", old)])),
        ["field x = 2 of message Used has the type int32 for the writer, but float for the reader"]
    );
}

#[test]
fn an_imported_message_may_move_to_another_package() {
    let schema = |package, kind| {
        let imported = format!("package {package}; message Money {{ optional {kind} x = 1; }}");
        let text = format!("import 'i'; message M {{ optional {package}.Money m = 1; }}");
        parse(&text, &[("i", &imported)])
    };
    let writer = schema("v1", "int32");
    assert_eq!(schema("v2", "int64").reasons_against_reading(&writer), [""; 0]);
    assert_eq!(schema("v2", "float").reasons_against_reading(&writer).len(), 1);
}

#[test]
fn a_file_that_only_imports_another_is_compared_as_that() {
    let (old, new) = ("package a; message A { optional int32 x = 1; }", "package a; message B {}");
    let wrapper = |imported| parse("import public 'i';", &[("i", imported)]);
    assert_eq!(wrapper(old).reasons_against_reading(&parse(old, &[])), [""; 0]);
    assert_eq!(
        wrapper(new).reasons_against_reading(&wrapper(old)),
        ["message a.A is missing from the reader's schema"]
    );
}

#[test]
fn the_number_of_reasons_is_bounded() {
    let file = |name: &str| {
        let fields: String = (1..100).map(|n| format!("optional {name} f{n} = {n};")).collect();
        format!("message M {{ {fields} }} message Only{name} {{}}")
    };
    assert_eq!(reasons(&file("int32"), &file("string")).len(), 20);
}
