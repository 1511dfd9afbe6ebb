//! Prints options and constants as `.proto` source, in one spelling.

use prost_reflect::{DynamicMessage, ExtensionDescriptor, FieldDescriptor, Kind, Value};

use super::print::PrintStyle;

/// Protobuf's own options and features that Confluent's registry drops from a descriptor, and that
/// don't change how a record is read.
const DROPPED_OPTIONS: [&str; 7] = [
    "default_symbol_visibility",
    "deprecated_legacy_json_field_conflicts",
    "enforce_naming_style",
    "lazy",
    "php_generic_services",
    "unverified_lazy",
    "weak",
];

/// The enum of the feature `utf8_validation`.
const UTF8_VALIDATION_ENUM: &str = "google.protobuf.FeatureSet.Utf8Validation";
/// The number of its value `NONE`. `prost-reflect` has the number from before the edition 2023.
const NO_UTF8_VALIDATION: i32 = 3;

/// The printer of the options in one file.
pub(super) struct OptionPrinter {
    style: PrintStyle,
    /// Whether a part of the file's package hides the package `confluent`.
    hides_confluent: bool,
    /// The number of messages printed so far. It tells apart the places of unknown options.
    message_count: u64,
    /// The options that nothing declares, each after its place. Only a descriptor can have them.
    pub(super) unknown: Vec<u8>,
}

impl OptionPrinter {
    pub(super) fn new(package: &str, style: PrintStyle) -> Self {
        let hides_confluent = package.split('.').any(|part| part == "confluent");
        Self { style, hides_confluent, message_count: 0, unknown: Vec::new() }
    }

    /// Returns `name = value` for each option of a declaration, ordered by their numbers.
    pub(super) fn print_options(&mut self, options: &DynamicMessage) -> Vec<String> {
        self.keep_unknown(options);
        let mut entries = Vec::new();
        for (field, value) in self.printed_fields(options) {
            entries.push((field.name().to_owned(), field.kind(), value));
        }
        for (extension, value) in self.printed_extensions(options) {
            entries.push((self.option_name(&extension), extension.kind(), value));
        }

        let mut assignments = Vec::new();
        for (name, kind, value) in entries {
            let elements = self.print_elements(value, &kind);
            assignments.extend(elements.iter().map(|element| format!("{name} = {element}")));
        }
        assignments
    }

    /// Returns a value in Protobuf's text format. `prost` has limited its depth.
    pub(super) fn print_value(&mut self, value: &Value, kind: &Kind) -> String {
        match value {
            Value::Bool(value) => value.to_string(),
            Value::I32(value) => value.to_string(),
            Value::I64(value) => value.to_string(),
            Value::U32(value) => value.to_string(),
            Value::U64(value) => value.to_string(),
            // Protobuf spells Rust's `NaN` as `nan`.
            Value::F32(value) => format!("{value:?}").to_lowercase(),
            Value::F64(value) => format!("{value:?}").to_lowercase(),
            Value::String(text) => quote(text),
            Value::Bytes(bytes) => {
                format!("\"{}\"", bytes.iter().copied().map(escape).collect::<String>())
            }
            Value::EnumNumber(NO_UTF8_VALIDATION)
                if kind.as_enum().is_some_and(|one| one.full_name() == UTF8_VALIDATION_ENUM) =>
            {
                "NONE".to_owned()
            }
            Value::EnumNumber(number) => kind
                .as_enum()
                .and_then(|enumeration| enumeration.get_value(*number))
                .map_or_else(|| number.to_string(), |value| value.name().to_owned()),
            Value::Message(message) => self.print_message(message),
            Value::List(_) | Value::Map(_) => {
                format!("[{}]", self.print_elements(value, kind).join(", "))
            }
        }
    }

    /// Returns the elements of a list, the sorted entries of a map, or else the value alone.
    fn print_elements(&mut self, value: &Value, kind: &Kind) -> Vec<String> {
        match (value, kind) {
            (Value::List(list), _) => list.iter().map(|one| self.print_value(one, kind)).collect(),
            (Value::Map(map), Kind::Message(entry)) => {
                let value_kind = entry.map_entry_value_field().kind();
                let mut entries: Vec<_> = map.iter().collect();
                entries.sort_by_key(|entry| entry.0);

                let mut elements = Vec::new();
                for (key, value) in entries {
                    let key = self.print_value(&key.clone().into(), kind);
                    let value = self.print_value(value, &value_kind);
                    elements.push(format!("{{ key: {key}, value: {value} }}"));
                }
                elements
            }
            _ => vec![self.print_value(value, kind)],
        }
    }

    fn print_message(&mut self, message: &DynamicMessage) -> String {
        self.keep_unknown(message);
        let mut entries = Vec::new();
        for (field, value) in self.printed_fields(message) {
            let kind = field.kind();
            let name = match &kind {
                Kind::Message(group) if field.is_group() => group.name(),
                _ => field.name(),
            };
            entries.push(format!("{name}: {}", self.print_value(value, &kind)));
        }
        for (extension, value) in self.printed_extensions(message) {
            let value = self.print_value(value, &extension.kind());
            entries.push(format!("[{}]: {value}", extension.full_name()));
        }

        if entries.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", entries.join(", ")) }
    }

    fn printed_fields<'m>(&self, message: &'m DynamicMessage) -> Vec<(FieldDescriptor, &'m Value)> {
        let is_printed = |field: &FieldDescriptor| {
            self.style != PrintStyle::Reduced || !DROPPED_OPTIONS.contains(&field.name())
        };
        message.fields().filter(|(field, _)| is_printed(field)).collect()
    }

    fn printed_extensions<'m>(
        &self,
        message: &'m DynamicMessage,
    ) -> Vec<(ExtensionDescriptor, &'m Value)> {
        let is_printed = |extension: &ExtensionDescriptor, value: &Value| {
            let is_empty = value.as_message().is_some_and(|meta| meta.fields().next().is_none());
            self.style != PrintStyle::Reduced
                || (extension.package_name() == "confluent" && !is_empty)
        };
        message.extensions().filter(|(extension, value)| is_printed(extension, value)).collect()
    }

    /// Returns a custom option's name. A leading dot keeps inner scopes from hiding it. Confluent's
    /// own options get none where possible, because its clients find them by their usual spelling.
    fn option_name(&self, extension: &ExtensionDescriptor) -> String {
        let is_plain = extension.package_name() == "confluent" && !self.hides_confluent;
        format!("({}{})", if is_plain { "" } else { "." }, extension.full_name())
    }

    fn keep_unknown(&mut self, message: &DynamicMessage) {
        self.message_count += 1;
        for field in message.unknown_fields() {
            self.unknown.extend(self.message_count.to_be_bytes());
            field.encode(&mut self.unknown);
        }
    }
}

/// Returns a text as a string literal. Characters beyond ASCII stay, because some parsers read an
/// escaped byte as a character.
pub(super) fn quote(text: &str) -> String {
    let escaped = text.chars().map(|character| match u8::try_from(character) {
        Ok(byte) if byte.is_ascii() => escape(byte),
        _ => character.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

fn escape(byte: u8) -> String {
    match byte {
        b'"' | b'\\' => format!("\\{}", char::from(byte)),
        b'\n' => "\\n".to_owned(),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03o}"),
    }
}
