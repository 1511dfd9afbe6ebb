//! Prints a resolved file as `.proto` source, or as its normal form.
//!
//! Records name their message by its index, so both keep the index of each message that can be a
//! record. The module `message_order` says how clients count.

use std::collections::{BTreeMap, HashSet, VecDeque};

use prost_reflect::prost_types::FieldDescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{
    DescriptorPool, DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor,
    FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, ServiceDescriptor, Value,
};

use super::builtin::META_FILE;
use super::dialect::Dialect;
use super::file::ImportKind;
use super::names::{default_json_name, map_entry_name, type_name};
use super::options::{OptionPrinter, quote};
use super::wire::find_message;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;
/// The field of a message's descriptor with its ranges for extensions.
const EXTENSION_RANGE_FIELD: i32 = 5;
/// The field of such a range with its options.
const RANGE_OPTIONS_FIELD: i32 = 3;

/// What a file is printed for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PrintStyle {
    /// Source for clients, in the order of the descriptor.
    Source,
    /// A text that is equal for all spellings of a file. It is sorted, and no parser reads it.
    Normal,
    /// The normal form without the options that Confluent's registry drops from a descriptor.
    Reduced,
}

/// A file as source.
pub(super) struct PrintedFile {
    pub(super) source: String,
    /// The encoded options that the source lacks, because nothing declares their names.
    pub(super) unknown_options: Vec<u8>,
}

pub(super) fn print_file(
    file: &FileDescriptor,
    dialect: Dialect,
    imports: &BTreeMap<String, ImportKind>,
    style: PrintStyle,
) -> PrintedFile {
    let options = OptionPrinter::new(file.package_name(), style);
    let (encoded, source) = (file.encode_to_vec(), String::new());
    let is_sorted = style != PrintStyle::Source;
    let mut printer = Printer { file, dialect, is_sorted, encoded, options, source, depth: 0 };

    printer.print_header(imports);
    let extensions = file.extensions().map(Field::from_extension).collect();
    printer.print_scope(Vec::new(), extensions, file.messages().collect());
    file.enums().for_each(|enumeration| printer.print_enum(&enumeration));
    file.services().for_each(|service| printer.print_service(&service));

    PrintedFile { source: printer.source, unknown_options: printer.options.unknown }
}

/// A field or an extension.
struct Field {
    proto: FieldDescriptorProto,
    kind: Kind,
    default: Value,
    options: DynamicMessage,
    block: Option<Block>,
    /// The map's entry or the group's message, if the field declares it.
    implicit_message: Option<MessageDescriptor>,
}

/// The braces around some fields.
#[derive(Clone, PartialEq)]
enum Block {
    Oneof(OneofDescriptor),
    Extend(MessageDescriptor),
}

enum Declaration {
    Field(Box<Field>),
    Message(MessageDescriptor),
}

impl Field {
    fn from_field(field: FieldDescriptor) -> Self {
        let implicit_message = match field.kind() {
            Kind::Message(group) if field.is_group() => Some(group),
            Kind::Message(entry)
                if field.is_map()
                    && entry.parent_message().as_ref() == Some(field.parent_message())
                    && entry.name() == map_entry_name(field.name()) =>
            {
                Some(entry)
            }
            _ => None,
        };
        Self {
            proto: field.field_descriptor_proto().clone(),
            kind: field.kind(),
            default: field.default_value(),
            options: field.options(),
            block: field.containing_oneof().filter(|oneof| !oneof.is_synthetic()).map(Block::Oneof),
            implicit_message,
        }
    }

    fn from_extension(extension: ExtensionDescriptor) -> Self {
        let implicit_message = match extension.kind() {
            Kind::Message(group) if extension.is_group() => Some(group),
            _ => None,
        };
        Self {
            proto: extension.field_descriptor_proto().clone(),
            kind: extension.kind(),
            default: extension.default_value(),
            options: extension.options(),
            block: Some(Block::Extend(extension.containing_message())),
            implicit_message,
        }
    }

    fn is_group(&self) -> bool {
        self.proto.r#type() == Type::Group
    }

    fn implicit_index(&self) -> Option<i32> {
        self.implicit_message.as_ref().and_then(index_of)
    }
}

fn index_of(message: &MessageDescriptor) -> Option<i32> {
    message.path().last().copied()
}

/// Merges the declarations of one scope, so that all clients give each message its index again.
fn order_declarations(
    fields: Vec<Field>,
    extensions: Vec<Field>,
    messages: Vec<MessageDescriptor>,
) -> Vec<Declaration> {
    let groups = fields.iter().chain(&extensions).filter(|field| field.is_group());
    let groups: HashSet<_> = groups.map(Field::implicit_index).collect();
    let spelled_out = messages.iter().filter(|message| !message.is_map_entry()).map(index_of);
    let last_spelled_out = spelled_out.filter(|index| !groups.contains(index)).max().flatten();

    // A field is placed at the index of the last message that it or an earlier field declares.
    let mut placed = Vec::new();
    let mut implicit_indexes = HashSet::new();
    for list in [fields, extensions] {
        let groups = list.iter().filter(|field| field.is_group());
        let mut later_groups: VecDeque<_> = groups.map(Field::implicit_index).collect();
        let mut place = None;
        for mut field in list {
            let index = field.implicit_index();
            if field.is_group() {
                later_groups.pop_front();
                place = place.max(index);
                implicit_indexes.insert(index);
            } else if index > place.max(last_spelled_out) {
                // The entry must not take a later group past the messages before it.
                place = later_groups.front().map_or(index, |group| index.min(*group)).max(place);
                implicit_indexes.insert(index);
            } else {
                // An entry that must be counted, or is out of order, is a message of its own.
                field.implicit_message = None;
            }
            placed.push((place, Declaration::Field(Box::new(field))));
        }
    }

    let explicit = messages.into_iter().map(|message| (index_of(&message), message));
    let explicit = explicit.filter(|(index, _)| !implicit_indexes.contains(index));
    placed.extend(explicit.map(|(index, message)| (index, Declaration::Message(message))));
    placed.sort_by_key(|(place, _)| *place);
    placed.into_iter().map(|(_, declaration)| declaration).collect()
}

/// Sorts the declarations of one scope for the normal form. The order of fields changes no record,
/// and Confluent's registry and clients print them in orders of their own.
fn sort_declarations(
    mut fields: Vec<Field>,
    extensions: Vec<Field>,
    mut messages: Vec<MessageDescriptor>,
) -> Vec<Declaration> {
    fields.extend(extensions);
    fields.sort_by_cached_key(|field| {
        let block = field.block.as_ref().map(|block| match block {
            Block::Oneof(oneof) => oneof.full_name().to_owned(),
            Block::Extend(message) => message.full_name().to_owned(),
        });
        (block, field.proto.number())
    });

    let implicit_indexes: HashSet<_> = fields.iter().map(Field::implicit_index).collect();
    messages.retain(|message| !implicit_indexes.contains(&index_of(message)));
    let fields = fields.into_iter().map(|field| Declaration::Field(Box::new(field)));
    fields.chain(messages.into_iter().map(Declaration::Message)).collect()
}

struct Printer<'a> {
    file: &'a FileDescriptor,
    dialect: Dialect,
    /// Whether it prints a normal form.
    is_sorted: bool,
    /// The file's descriptor. `prost-reflect` offers no other way to the options of ranges.
    encoded: Vec<u8>,
    options: OptionPrinter,
    source: String,
    /// The number of open braces.
    depth: usize,
}

impl Printer<'_> {
    fn print_header(&mut self, imports: &BTreeMap<String, ImportKind>) {
        let syntax = if self.dialect.is_proto3() { "proto3" } else { "proto2" };
        self.line(&format!("syntax = \"{syntax}\";"));
        if !self.file.package_name().is_empty() {
            self.line(&format!("package {};", self.file.package_name()));
        }

        for (name, kind) in imports {
            let modifier = match kind {
                // Java leaves these two out.
                ImportKind::Weak if self.is_sorted => continue,
                ImportKind::Plain if self.is_sorted && name == META_FILE => continue,
                ImportKind::Weak => "weak ",
                ImportKind::Plain => "",
                ImportKind::Public => "public ",
            };
            self.line(&format!("import {modifier}{};", quote(name)));
        }
        self.print_option_statements(&self.file.options());
    }

    fn print_scope(
        &mut self,
        fields: Vec<Field>,
        extensions: Vec<Field>,
        messages: Vec<MessageDescriptor>,
    ) {
        let arrange = if self.is_sorted { sort_declarations } else { order_declarations };
        let mut open_block = None;
        for declaration in arrange(fields, extensions, messages) {
            let block = match &declaration {
                Declaration::Field(field) => field.block.clone(),
                Declaration::Message(_) => None,
            };
            if block != open_block {
                open_block.iter().for_each(|_| self.close());
                block.iter().for_each(|block| self.open_block(block));
                open_block = block;
            }

            match declaration {
                Declaration::Field(field) => self.print_field(&field),
                Declaration::Message(message) => {
                    self.print_message(&format!("message {}", message.name()), &message);
                }
            }
        }
        if open_block.is_some() {
            self.close();
        }
    }

    fn open_block(&mut self, block: &Block) {
        match block {
            Block::Extend(message) => self.open(&format!("extend .{}", message.full_name())),
            Block::Oneof(oneof) => {
                self.open(&format!("oneof {}", oneof.name()));
                self.print_option_statements(&oneof.options());
            }
        }
    }

    /// Prints a message or a group. `heading` is the text before its brace.
    fn print_message(&mut self, heading: &str, message: &MessageDescriptor) {
        let proto = message.descriptor_proto();
        self.open(heading);
        if self.is_sorted {
            self.line(&format!("// {:?}", index_of(message)));
        }
        self.print_option_statements(&message.options());

        let reserved = proto.reserved_range.iter();
        let reserved = reserved.map(|range| print_field_range(range.start(), range.end()));
        self.print_reserved(reserved.collect(), &proto.reserved_name);
        let mut ranges: Vec<_> = (0..).zip(&proto.extension_range).collect();
        if self.is_sorted {
            ranges.sort_by_key(|(_, range)| range.start());
        }
        for (index, range) in ranges {
            let options = self.find_range_options(message, index);
            let options = options.map(|options| self.options.print_options(&options));
            let options = bracket(&options.unwrap_or_default());
            let mut range = print_field_range(range.start(), range.end());
            if !options.is_empty() && !range.contains("to") {
                // Some parsers accept no options after a single number.
                range = format!("{range} to {range}");
            }
            self.line(&format!("extensions {range}{options};"));
        }

        let fields = proto.field.iter().filter_map(|field| message.get_field_by_name(field.name()));
        let fields = fields.map(Field::from_field).collect();
        let extensions = message.child_extensions().map(Field::from_extension).collect();
        self.print_scope(fields, extensions, message.child_messages().collect());
        message.child_enums().for_each(|enumeration| self.print_enum(&enumeration));
        self.close();
    }

    fn find_range_options(
        &self,
        message: &MessageDescriptor,
        index: i32,
    ) -> Option<DynamicMessage> {
        let range = message.descriptor_proto().extension_range.get(usize::try_from(index).ok()?)?;
        range.options.as_ref()?;

        let path = [message.path(), &[EXTENSION_RANGE_FIELD, index, RANGE_OPTIONS_FIELD, 0]];
        let name = "google.protobuf.ExtensionRangeOptions";
        let descriptor = self.file.parent_pool().get_message_by_name(name);
        let descriptor = descriptor.or_else(|| DescriptorPool::global().get_message_by_name(name));
        DynamicMessage::decode(descriptor?, find_message(&self.encoded, &path.concat())?).ok()
    }

    fn print_field(&mut self, field: &Field) {
        let proto = &field.proto;
        let mut options = Vec::new();
        if proto.default_value.is_some() {
            options.push(format!(
                "default = {}",
                self.options.print_value(&field.default, &field.kind)
            ));
        }
        if proto.extendee.is_none() && proto.json_name() != default_json_name(proto.name()) {
            options.push(format!("json_name = {}", quote(proto.json_name())));
        }
        options.extend(self.options.print_options(&field.options));

        let label = match proto.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if matches!(field.block, Some(Block::Oneof(_))) => "",
            Label::Optional if !self.dialect.is_proto3() => "optional ",
            Label::Optional if proto.proto3_optional() => "optional ",
            Label::Optional => "",
        };
        let name = proto.name();
        let number = format!("{}{}", proto.number(), bracket(&options));

        match &field.implicit_message {
            Some(group) if field.is_group() => {
                self.print_message(&format!("{label}group {} = {number}", group.name()), group);
            }
            Some(entry) => {
                let types: Vec<_> = entry.fields().map(|part| type_name(&part.kind())).collect();
                self.line(&format!("map<{}> {name} = {number};", types.join(", ")));
            }
            None => self.line(&format!("{label}{} {name} = {number};", type_name(&field.kind))),
        }
    }

    fn print_enum(&mut self, enumeration: &EnumDescriptor) {
        let proto = enumeration.enum_descriptor_proto();
        self.open(&format!("enum {}", enumeration.name()));
        self.print_option_statements(&enumeration.options());

        let reserved = proto.reserved_range.iter();
        let reserved = reserved.map(|range| print_range(range.start(), range.end(), i32::MAX));
        self.print_reserved(reserved.collect(), &proto.reserved_name);

        // The first value is the default, and the first name of a number is the one in JSON.
        let mut values: Vec<_> = proto.value.iter().collect();
        if self.is_sorted
            && let Some((_, others)) = values.split_first_mut()
        {
            others.sort_by_key(|value| value.number());
        }
        for value in values.iter().filter_map(|value| enumeration.get_value_by_name(value.name())) {
            let options = bracket(&self.options.print_options(&value.options()));
            self.line(&format!("{} = {}{options};", value.name(), value.number()));
        }
        self.close();
    }

    fn print_service(&mut self, service: &ServiceDescriptor) {
        let stream = |is_stream| if is_stream { "stream " } else { "" };
        self.open(&format!("service {}", service.name()));
        self.print_option_statements(&service.options());

        for method in service.methods() {
            self.open(&format!(
                "rpc {}({}.{}) returns ({}.{})",
                method.name(),
                stream(method.is_client_streaming()),
                method.input().full_name(),
                stream(method.is_server_streaming()),
                method.output().full_name(),
            ));
            self.print_option_statements(&method.options());
            self.close();
        }
        self.close();
    }

    fn print_reserved(&mut self, ranges: Vec<String>, names: &[String]) {
        for mut list in [ranges, names.iter().map(|name| quote(name)).collect()] {
            if self.is_sorted {
                list.sort();
            }
            if !list.is_empty() {
                self.line(&format!("reserved {};", list.join(", ")));
            }
        }
    }

    fn print_option_statements(&mut self, options: &DynamicMessage) {
        for option in self.options.print_options(options) {
            self.line(&format!("option {option};"));
        }
    }

    fn open(&mut self, heading: &str) {
        if self.depth == 0 {
            self.source.push('\n');
        }
        self.line(&format!("{heading} {{"));
        self.depth += 1;
    }

    fn close(&mut self) {
        self.depth -= 1;
        self.line("}");
    }

    fn line(&mut self, text: &str) {
        self.source.extend([&"  ".repeat(self.depth), text, "\n"]);
    }
}

/// Returns the options of a field or a similar declaration in brackets, or nothing.
fn bracket(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

/// Returns the source of a range of field numbers, whose `end` is exclusive.
fn print_field_range(start: i32, end: i32) -> String {
    print_range(start, end.saturating_sub(1), FIELD_NUMBER_MAX)
}

fn print_range(first: i32, last: i32, number_max: i32) -> String {
    if first == last {
        first.to_string()
    } else if last >= number_max {
        format!("{first} to max")
    } else {
        format!("{first} to {last}")
    }
}
