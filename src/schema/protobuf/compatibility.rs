//! Decides whether one schema can read the records of another.
//!
//! Messages are matched by name, and fields by number. The rules are those that users of
//! Confluent's registry know, so they also refuse some changes that the encoding would allow.
//! Beyond them, they refuse the changes after which a reader fails, or loses a field.

use std::collections::{HashMap, HashSet, VecDeque};

use prost_reflect::{
    FieldDescriptor, FileDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

use super::names::type_name;

/// The number of reasons after which the comparison stops.
const REASON_COUNT_MAX: usize = 20;

/// Returns why `reader` can't read all records of `writer`.
pub(super) fn find_incompatibilities(
    reader: &FileDescriptor,
    writer: &FileDescriptor,
) -> Vec<String> {
    if reader.package_name() != writer.package_name() {
        return vec![format!(
            "the package is {:?} for the writer, but {:?} for the reader",
            writer.package_name(),
            reader.package_name()
        )];
    }

    let mut comparison = Comparison::default();
    writer.messages().for_each(|message| comparison.enqueue_namesake(message));
    while comparison.reasons.len() < REASON_COUNT_MAX
        && let Some((name, written)) = comparison.pending.pop_front()
    {
        let Some(read) = reader.parent_pool().get_message_by_name(&name) else {
            comparison.reasons.push(format!("message {name} is missing from the reader's schema"));
            continue;
        };
        comparison.compare_messages(&read, &written);

        // Of an imported file, only the messages that fields use can occur in records.
        if written.parent_file() == *writer {
            let nested = written.child_messages().filter(|nested| !nested.is_map_entry());
            nested.for_each(|nested| comparison.enqueue_namesake(nested));
        }
    }

    comparison.reasons.truncate(REASON_COUNT_MAX);
    comparison.reasons
}

#[derive(Default)]
struct Comparison {
    /// The writer's messages that are still to be compared, each after the name of its reader.
    pending: VecDeque<(String, MessageDescriptor)>,
    /// The names of all pairs that were ever pending.
    seen: HashSet<(String, String)>,
    reasons: Vec<String>,
}

impl Comparison {
    fn enqueue(&mut self, reader_name: String, written: MessageDescriptor) {
        if self.seen.insert((reader_name.clone(), written.full_name().to_owned())) {
            self.pending.push_back((reader_name, written));
        }
    }

    fn enqueue_namesake(&mut self, written: MessageDescriptor) {
        self.enqueue(written.full_name().to_owned(), written);
    }

    fn compare_messages(&mut self, reader: &MessageDescriptor, writer: &MessageDescriptor) {
        let reader_oneofs = match_oneofs(reader, writer);
        for written in writer.fields() {
            let read = reader.get_field(written.number());
            match &read {
                Some(read) => self.compare_fields(read, &written),
                None if written.is_required() => {
                    self.refuse(&written, "is required for the writer, but the reader lacks it");
                }
                None => {}
            }

            if read.is_none()
                && let Some(oneof) = written.containing_oneof()
                && let Some(expected) = reader_oneofs.get(oneof.name())
            {
                let why = format!("is missing from the reader's oneof {}", expected.name());
                self.refuse(&written, &why);
            }
        }

        for read in reader.fields().filter(FieldDescriptor::is_required) {
            if !writer.get_field(read.number()).is_some_and(|written| written.is_required()) {
                self.refuse(&read, "is required for the reader, but the writer may omit it");
            }
        }
        reader.oneofs().for_each(|oneof| self.check_oneof_is_exclusive(&oneof, writer));
    }

    fn compare_fields(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) {
        if !self.match_types(reader, writer) {
            let (read, written) = (describe_type(reader), describe_type(writer));
            let why = format!("has the type {written} for the writer, but {read} for the reader");
            return self.refuse(reader, &why);
        }

        // Only numbers can be packed, so only their encoding depends on the label. A newly
        // required field has a reason of its own.
        let is_numeric = !matches!(reader.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
        if is_numeric
            && !reader.is_required()
            && let (Some(read), Some(written)) = (explicit_label(reader), explicit_label(writer))
            && read != written
        {
            self.refuse(reader, &format!("is {written} for the writer, but {read} for the reader"));
        } else if is_numeric && is_packed(writer) && !reader.is_list() {
            let why = "is packed for the writer, but not repeated for the reader, which would lose \
                       all its values: give it a new number";
            self.refuse(reader, why);
        }
    }

    /// Returns whether the types of two fields are interchangeable. Messages of the same name are,
    /// even in different packages, and their fields are compared later.
    fn match_types(&mut self, reader: &FieldDescriptor, writer: &FieldDescriptor) -> bool {
        match (reader.kind(), writer.kind()) {
            // The name of an entry changes with the name of its field, so it doesn't count.
            (Kind::Message(read), Kind::Message(written)) if reader.is_map() && writer.is_map() => {
                let mut parts = read.fields().zip(written.fields());
                parts.all(|(read, written)| self.match_types(&read, &written))
            }
            (Kind::Message(read), Kind::Message(written)) => {
                let is_same = name_in_package(&read) == name_in_package(&written);
                if is_same {
                    self.enqueue(read.full_name().to_owned(), written);
                }
                is_same && reader.is_group() == writer.is_group()
            }
            (read, written) => widest_equivalent(read) == widest_equivalent(written),
        }
    }

    /// Refuses a oneof of the reader with two fields that the writer can set together.
    fn check_oneof_is_exclusive(&mut self, oneof: &OneofDescriptor, writer: &MessageDescriptor) {
        let mut written = oneof.fields().filter_map(|field| writer.get_field(field.number()));
        let Some(first) = written.next() else { return };

        let shared = first.containing_oneof();
        for field in written.filter(|field| shared.is_none() || field.containing_oneof() != shared)
        {
            let why = format!(
                "shares the reader's oneof {} with field {}, but the writer can set both",
                oneof.name(),
                first.name()
            );
            self.refuse(&field, &why);
        }
    }

    fn refuse(&mut self, field: &FieldDescriptor, why: &str) {
        if self.reasons.len() < REASON_COUNT_MAX {
            let message = field.parent_message().full_name();
            let (name, number) = (field.name(), field.number());
            self.reasons.push(format!("field {name} = {number} of message {message} {why}"));
        }
    }
}

/// Returns the reader's oneofs by the names that they have for the writer. A renamed oneof is
/// recognized by its fields.
fn match_oneofs(
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
) -> HashMap<String, OneofDescriptor> {
    let is_declared = |oneof: &OneofDescriptor| !oneof.is_synthetic();
    let declared = reader.oneofs().filter(is_declared);
    let mut matches: HashMap<_, _> = declared.map(|read| (read.name().to_owned(), read)).collect();

    for written in writer.oneofs().filter(is_declared) {
        let read_fields = written.fields().filter_map(|field| reader.get_field(field.number()));
        if let Some(read) =
            read_fields.filter_map(|field| field.containing_oneof()).find(is_declared)
        {
            matches.entry(written.name().to_owned()).or_insert(read);
        }
    }
    matches
}

fn name_in_package(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

/// Returns the type that stands for all types with the encoding of `kind`.
fn widest_equivalent(kind: Kind) -> Kind {
    match kind {
        Kind::Bool | Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other,
    }
}

/// Returns whether a numeric field is a packed list. For source, `prost-reflect` decides that
/// before it has resolved the option.
fn is_packed(field: &FieldDescriptor) -> bool {
    let option = field.field_descriptor_proto().options.as_ref().and_then(|options| options.packed);
    field.is_list() && option.unwrap_or(field.is_packed())
}

/// Returns the label that a field has in source. A plain field of proto3 or of a oneof has none.
fn explicit_label(field: &FieldDescriptor) -> Option<&'static str> {
    if field.is_list() {
        return Some("repeated");
    }
    if field.is_required() {
        return Some("required");
    }

    let is_optional = match field.containing_oneof() {
        Some(oneof) => oneof.is_synthetic(),
        None => field.parent_file().syntax() == Syntax::Proto2,
    };
    is_optional.then_some("optional")
}

fn describe_type(field: &FieldDescriptor) -> String {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            let types: Vec<_> = entry.fields().map(|part| type_name(&part.kind())).collect();
            format!("map<{}>", types.join(", "))
        }
        kind if field.is_group() => format!("group {}", type_name(&kind)),
        kind => type_name(&kind),
    }
}
