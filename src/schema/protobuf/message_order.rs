//! The order of nested messages, by whose indexes a record names its message.
//!
//! A compiler declares a message for the entries of each `map<>`, at the place of the field.
//! Confluent's clients for Java count only the messages that a text spells out. So a text means:
//!
//! | text | `Created` has the index |
//! |---|---|
//! | `map<…> tags = 1; message Created {}` | 0 |
//! | `message TagsEntry { option map_entry = true; … } message Created {}` | 1 |
//! | the descriptor that a compiler makes of the first text | 1 |

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::source_code_info::Location;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};

use super::tokens::split_tokens;

/// The field of a file's descriptor with its messages.
const MESSAGES_FIELD: i32 = 4;
/// The field of a message's descriptor with its nested messages.
const NESTED_MESSAGES_FIELD: i32 = 3;

/// The names of nested messages in a compiler's order, by the full name of their parent. Only a
/// parent whose text means another order is listed.
pub(super) type CompilerOrders = HashMap<String, Vec<String>>;

/// Returns source in which each spelled-out entry of a map is last in its message.
///
/// With `normalize.schemas`, Java's serializer sends the entries and doesn't count them. Readers do
/// count them, so both agree only on this text. It needs no parser, so a node may call this.
pub fn move_map_entries_last(text: &str) -> String {
    let mut output = String::new();
    let mut open_blocks: Vec<OpenBlock> = Vec::new();
    let mut copied_bytes = 0;
    let mut statement_end = 0;
    let mut entry_count = 0;
    let mut recent_tokens = [""; 4];

    for (position, token) in split_tokens(text) {
        output.push_str(&text[copied_bytes..position + token.len()]);
        copied_bytes = position + token.len();
        recent_tokens = [recent_tokens[1], recent_tokens[2], recent_tokens[3], token];

        if token == "{" {
            open_blocks.push(OpenBlock { start: statement_end, entry_count, ..Default::default() });
        } else if recent_tokens == ["option", "map_entry", "=", "true"]
            && let Some(block) = open_blocks.last_mut()
        {
            block.is_entry = true;
        } else if token == "}"
            && let Some(block) = open_blocks.pop()
        {
            output.insert_str(statement_end, &block.entries);

            // An entry within an entry is invalid. The outer one stays, so no byte moves twice.
            if block.is_entry
                && block.entry_count == entry_count
                && let Some(parent) = open_blocks.last_mut()
            {
                parent.entries.extend(output.drain(block.start..));
                entry_count += 1;
            }
        }
        if matches!(token, "{" | "}" | ";") {
            statement_end = output.len();
        }
    }

    if open_blocks.is_empty() { output + &text[copied_bytes..] } else { text.to_owned() }
}

/// A pair of braces whose end is still to come.
#[derive(Default)]
struct OpenBlock {
    /// The position of its statement in the output.
    start: usize,
    /// The number of entries that were moved before it began.
    entry_count: usize,
    is_entry: bool,
    /// The source of the entries that belong at its end.
    entries: String,
}

/// Gives the messages of parsed source the indexes that its text means.
pub(super) fn order_messages_as_in_text(file: &mut FileDescriptorProto) -> CompilerOrders {
    let scope = file.package.as_ref().map(|package| format!("{package}.")).unwrap_or_default();
    let locations = file.source_code_info.as_mut().map(|info| &mut info.location[..]);
    let mut orderer = Orderer { locations: locations.unwrap_or_default(), orders: HashMap::new() };

    orderer.order_within(&mut file.message_type, &scope, &[MESSAGES_FIELD]);
    orderer.orders
}

struct Orderer<'a> {
    /// The lines of all declarations, for errors. They name a message by its indexes.
    locations: &'a mut [Location],
    orders: CompilerOrders,
}

impl Orderer<'_> {
    /// Orders all that is nested in `messages`. `path` leads to their list in the descriptor.
    fn order_within(&mut self, messages: &mut [DescriptorProto], scope: &str, path: &[i32]) {
        for (index, message) in (0..).zip(messages) {
            let full_name = format!("{scope}{}", message.name());
            let nested_path = [path, &[index, NESTED_MESSAGES_FIELD]].concat();

            if let Some(last) = find_last_spelled_out(message)
                && message.nested_type[..last].iter().any(is_implicit_entry)
            {
                let names = message.nested_type.iter().map(|nested| nested.name().to_owned());
                self.orders.insert(full_name.clone(), names.collect());
                self.move_entries_last(&mut message.nested_type[..=last], &nested_path);
            }
            self.order_within(&mut message.nested_type, &format!("{full_name}."), &nested_path);
        }
    }

    fn move_entries_last(&mut self, messages: &mut [DescriptorProto], path: &[i32]) {
        let mut old_indexes: Vec<_> = (0..).zip(messages.iter().map(is_implicit_entry)).collect();
        old_indexes.sort_by_key(|(_, is_entry)| *is_entry);
        messages.sort_by_key(is_implicit_entry);

        let new_indexes: HashMap<i32, i32> = old_indexes.iter().map(|old| old.0).zip(0..).collect();
        for location in self.locations.iter_mut().filter(|place| place.path.starts_with(path)) {
            if let Some(index) = location.path.get_mut(path.len()) {
                *index = new_indexes.get(index).copied().unwrap_or(*index);
            }
        }
    }
}

/// Returns the index of the last nested message that neither a map nor a group declares.
fn find_last_spelled_out(message: &DescriptorProto) -> Option<usize> {
    let fields = message.field.iter().chain(&message.extension);
    let groups = fields.filter(|field| field.r#type() == Type::Group);
    let groups: HashSet<_> = groups.map(|field| field.type_name()).collect();

    let mut nested = message.nested_type.iter();
    nested.rposition(|nested| !is_implicit_entry(nested) && !groups.contains(nested.name()))
}

/// Returns whether the parser has made this message for a map. An option in the source is still
/// unresolved.
fn is_implicit_entry(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(|options| options.map_entry())
}
