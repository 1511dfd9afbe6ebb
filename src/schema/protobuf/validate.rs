//! The checks of a descriptor that `prost-reflect` leaves to a compiler.
//!
//! A client can send any descriptor. Without these checks, a name could add declarations to the
//! printed source, and a malformed map would make `prost-reflect` panic.

use std::collections::HashSet;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    UninterpretedOption,
};

use super::tokens::is_in_word;
use crate::SchemaError;

/// The longest name of a package or a declaration.
const NAME_BYTES_MAX: usize = 512;

/// The unresolved options of each declaration that has options, after its full name. That name
/// begins with a dot, unless it is empty.
type OptionLists<'a> = Vec<(String, &'a mut Vec<UninterpretedOption>)>;

/// Checks the name of a declaration, and adds its options to a list. The structs of `prost-types`
/// share no trait, so this is a macro.
macro_rules! visit {
    ($declaration:expr, $scope:expr, $lists:expr) => {
        check_name($declaration.name())?;
        let owner = format!("{}.{}", $scope, $declaration.name());
        let options = $declaration.options.as_mut();
        $lists.extend(options.map(|all| (owner, &mut all.uninterpreted_option)));
    };
}

/// Checks every declaration of a file, and returns the unresolved options of all of them.
pub(super) fn validate_file(
    file: &mut FileDescriptorProto,
) -> Result<OptionLists<'_>, SchemaError> {
    let mut scope = String::new();
    if !file.package().is_empty() {
        check_package(file.package())?;
        scope = format!(".{}", file.package());
    }

    let mut lists = Vec::new();
    lists.extend(file.options.as_mut().map(|all| (scope.clone(), &mut all.uninterpreted_option)));
    validate_fields(&mut file.extension, &scope, &file.message_type, &mut lists)?;
    validate_enums(&mut file.enum_type, &scope, &mut lists)?;
    for message in &mut file.message_type {
        validate_message(message, &scope, &mut lists)?;
    }
    for service in &mut file.service {
        let inner_scope = format!("{scope}.{}", service.name());
        visit!(service, scope, lists);
        for method in &mut service.method {
            visit!(method, inner_scope, lists);
        }
    }
    Ok(lists)
}

/// Returns whether an unresolved option sets the standard option `name`.
pub(super) fn is_named(option: &UninterpretedOption, name: &str) -> bool {
    matches!(&option.name[..], [part] if !part.is_extension && part.name_part == name)
}

/// Checks a message and all that it declares. Both parsers have limited the depth.
fn validate_message<'a>(
    message: &'a mut DescriptorProto,
    outer_scope: &str,
    lists: &mut OptionLists<'a>,
) -> Result<(), SchemaError> {
    check_name(message.name())?;
    let scope = format!("{outer_scope}.{}", message.name());
    if is_map_entry(message) && !has_key_and_value(message) {
        return Err(SchemaError(format!("message {scope} is not a valid map entry")));
    }
    if !are_oneofs_consecutive(message) {
        return Err(SchemaError(format!("the fields of a oneof in {scope} are not consecutive")));
    }

    visit!(message, outer_scope, lists);
    validate_fields(&mut message.field, &scope, &message.nested_type, lists)?;
    validate_fields(&mut message.extension, &scope, &message.nested_type, lists)?;
    validate_enums(&mut message.enum_type, &scope, lists)?;
    for oneof in &mut message.oneof_decl {
        visit!(oneof, scope, lists);
    }
    for range in &mut message.extension_range {
        let owner = format!("{scope}.{}", range.start());
        lists.extend(range.options.as_mut().map(|all| (owner, &mut all.uninterpreted_option)));
    }
    message.nested_type.iter_mut().try_for_each(|nested| validate_message(nested, &scope, lists))
}

fn validate_fields<'a>(
    fields: &'a mut [FieldDescriptorProto],
    scope: &str,
    messages_in_scope: &[DescriptorProto],
    lists: &mut OptionLists<'a>,
) -> Result<(), SchemaError> {
    for field in fields {
        check_name(field.name())?;
        if let Some(fault) = find_field_fault(field, scope, messages_in_scope) {
            return Err(SchemaError(format!("field {scope}.{} {fault}", field.name())));
        }
        visit!(field, scope, lists);
    }
    Ok(())
}

fn validate_enums<'a>(
    enums: &'a mut [EnumDescriptorProto],
    scope: &str,
    lists: &mut OptionLists<'a>,
) -> Result<(), SchemaError> {
    for enumeration in enums {
        visit!(enumeration, scope, lists);
        for value in &mut enumeration.value {
            visit!(value, scope, lists);
        }
    }
    Ok(())
}

fn find_field_fault(
    field: &FieldDescriptorProto,
    scope: &str,
    messages_in_scope: &[DescriptorProto],
) -> Option<&'static str> {
    if field.oneof_index.is_some() && field.label() != Label::Optional {
        return Some("is in a oneof, so it can't be repeated or required");
    }
    if field.default_value.is_some() && field.label() == Label::Repeated {
        return Some("is repeated, so it can't have a default");
    }
    if field.r#type() == Type::Bytes && !field.default_value().is_ascii() {
        return Some("has a default with unescaped bytes");
    }
    if field.r#type() != Type::Group {
        return None;
    }

    let type_name = field.type_name();
    let name = type_name.strip_prefix(&format!("{scope}.")).unwrap_or(type_name);
    let is_declared = messages_in_scope.iter().any(|message| message.name() == name);
    if !is_declared || name.to_ascii_lowercase() != field.name() {
        return Some("is a group, so its type must be declared beside it, with the same name");
    }
    None
}

/// Returns whether a message is marked as the entry of a map. Java's serializer spells maps so.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let Some(options) = &message.options else { return false };
    let is_mark = |option| is_named(option, "map_entry") && option.identifier_value() == "true";
    options.map_entry() || options.uninterpreted_option.iter().any(is_mark)
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    (key.number(), value.number()) == (1, 2)
        && entry.field.iter().all(|field| field.label() == Label::Optional)
        && key.type_name().is_empty()
        && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
}

fn are_oneofs_consecutive(message: &DescriptorProto) -> bool {
    let mut seen = HashSet::new();
    let runs = message.field.chunk_by(|left, right| left.oneof_index == right.oneof_index);
    runs.filter_map(|run| run.first()?.oneof_index).all(|oneof| seen.insert(oneof))
}

/// Checks a package. Java lets its parts have hyphens, and begin with digits.
fn check_package(package: &str) -> Result<(), SchemaError> {
    check_length(package)?;
    if !package.chars().all(is_in_word) || package.split('.').any(str::is_empty) {
        return Err(SchemaError(format!("{package:?} is not a valid name")));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), SchemaError> {
    check_length(name)?;
    let is_identifier = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_identifier {
        return Err(SchemaError(format!("{name:?} is not a valid name")));
    }
    Ok(())
}

fn check_length(name: &str) -> Result<(), SchemaError> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SchemaError(format!("a name is longer than {NAME_BYTES_MAX} bytes")));
    }
    Ok(())
}
