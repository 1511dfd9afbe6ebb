use prost_reflect::prost_types::DescriptorProto;

use super::codec_test::codec;
use super::schema_test::{decode, edit, normal_form, refusal, serialize, source};
use super::{move_map_entries_last, print_descriptor};

const SOURCE: &str = "syntax = 'proto3'; package shop; message Event {
    map<string, string> tags = 1;
    message Created { string created = 1; } message Deleted { string deleted = 1; } }";

/// The text that Java's serializer sends for the classes of [`SOURCE`].
const SPELLED_OUT: &str = "syntax = 'proto3'; package shop; message Event {
    repeated .shop.Event.TagsEntry tags = 1;
    message TagsEntry { option map_entry = true; string key = 1; string value = 2; }
    message Created { string created = 1; } message Deleted { string deleted = 1; } }";

/// Returns the names of the messages in a text's first message, as `format=serialized` lists them.
fn nested_names(text: &str) -> Vec<String> {
    let nested = decode(&serialize(text)).message_type.remove(0).nested_type;
    nested.iter().map(DescriptorProto::name).map(str::to_owned).collect()
}

fn print(descriptor: &str) -> String {
    print_descriptor(&source(descriptor, &[])).unwrap()
}

#[test]
fn only_an_entry_that_is_spelled_out_is_counted() {
    assert_eq!(nested_names(SOURCE), ["Created", "Deleted", "TagsEntry"]);
    assert_eq!(nested_names(SPELLED_OUT), ["TagsEntry", "Created", "Deleted"]);

    let descriptor = serialize(SPELLED_OUT);
    let printed = print(&descriptor);
    for (text, index) in [(SOURCE, 0), (SPELLED_OUT, 1), (&*descriptor, 1), (&*printed, 1)] {
        let codec = codec(text);
        assert_eq!(codec.encode(b"{}", Some("Created")).unwrap(), [4, 0, 2 * index], "{text}");
        assert_eq!(codec.message_name(&[4, 0, 2 * index + 2]).unwrap(), "shop.Event.Deleted");
    }
}

#[test]
fn texts_are_equal_only_if_their_messages_have_equal_indexes() {
    assert_ne!(normal_form(SOURCE), normal_form(SPELLED_OUT));
    assert_eq!(normal_form(&serialize(SPELLED_OUT)), normal_form(SPELLED_OUT));
    assert_eq!(normal_form(&print(&serialize(SPELLED_OUT))), normal_form(SPELLED_OUT));
    assert_eq!(normal_form(&print(&serialize(SOURCE))), normal_form(SOURCE));

    let map_last = "message M { message N {} map<int32, int32> m = 1; }";
    let map_first = "message M { map<int32, int32> m = 1; message N {} }";
    assert_eq!(normal_form(map_last), normal_form(map_first));
}

#[test]
fn the_index_of_an_entry_is_read_as_a_compiler_counts() {
    assert_eq!(codec(SOURCE).message_name(&[4, 0, 4]).unwrap(), "shop.Event.Deleted");
    assert_eq!(codec(SPELLED_OUT).message_name(&[4, 0, 0]), None);
}

#[test]
fn a_group_keeps_its_index_in_print() {
    let text = "message M { map<int32, int32> m = 1; optional group G = 2 {} message N {} }";
    assert_eq!(nested_names(text), ["G", "N", "MEntry"]);
    assert_eq!(nested_names(&print(&serialize(text))), ["G", "N", "MEntry"]);

    let compiled = edit(text, |file| file.message_type[0].nested_type.rotate_right(1));
    assert_eq!(nested_names(&print(&compiled)), ["MEntry", "G", "N"]);
}

#[test]
fn an_error_in_a_moved_message_has_its_line() {
    let text = "message M {\n map<int32, int32> m = 1;\n message N {\n optional X x = 1; } }";
    assert_eq!(refusal(text, &[]), "line 4: name 'X' is not defined");
}

#[test]
fn a_text_whose_entries_are_last_means_what_its_source_does() {
    let moved = move_map_entries_last(SPELLED_OUT);
    assert_eq!(normal_form(&moved), normal_form(SOURCE));

    let entry = " message E { option map_entry = true; }";
    let other = " /* } */ message N { option (o) = { a: '}\\'' }; } // {\n int32 x = 1;";
    let moved_here = move_map_entries_last(&format!("message M {{{entry}{other} }}\n"));
    assert_eq!(moved_here, format!("message M {{{other}{entry} }}\n"));

    let unclosed = format!("message M {{{entry}{other}");
    for unchanged in [&*moved, SOURCE, &serialize(SPELLED_OUT), entry, &unclosed, "}é'\\"] {
        assert_eq!(move_map_entries_last(unchanged), unchanged);
    }
}
