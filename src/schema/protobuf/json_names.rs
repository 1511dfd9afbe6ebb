//! Separates fields that have one name in JSON, as `user_id` and `userId` do. `protoc` allows them
//! in proto2 and Java everywhere, but `prost-reflect` refuses them. They get their own names there.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};
use prost_reflect::{DynamicMessage, ReflectMessage, Value};

use super::names::default_json_name;
use crate::SchemaError;

/// Separates the fields of one parsed message.
pub(super) fn separate_json_names(message: &mut DescriptorProto) {
    let shared = find_shared_names(message);
    for (field, is_shared) in message.field.iter_mut().zip(shared) {
        if is_shared {
            field.json_name = field.name.clone();
        }
    }
}

/// Separates the fields in `bytes`, the encoding of `file`. The result keeps the custom options,
/// which `file` lacks.
pub(super) fn separate_encoded_json_names(
    bytes: Vec<u8>,
    file: &FileDescriptorProto,
) -> Result<Vec<u8>, SchemaError> {
    if !has_shared_names(&file.message_type) {
        return Ok(bytes);
    }

    let mut full =
        DynamicMessage::decode(file.descriptor(), &bytes[..]).map_err(SchemaError::new)?;
    for (message, parsed) in messages_in(&mut full, "message_type").zip(&file.message_type) {
        separate_within(message, parsed);
    }
    Ok(full.encode_to_vec())
}

fn has_shared_names(messages: &[DescriptorProto]) -> bool {
    messages.iter().any(|message| {
        find_shared_names(message).contains(&true) || has_shared_names(&message.nested_type)
    })
}

/// Separates the fields of a message and of all that are nested in it. `prost` has limited the
/// depth.
fn separate_within(message: &mut DynamicMessage, parsed: &DescriptorProto) {
    let fields = messages_in(message, "field").zip(&parsed.field);
    for ((field, parsed_field), is_shared) in fields.zip(find_shared_names(parsed)) {
        if is_shared {
            field.set_field_by_name("json_name", Value::String(parsed_field.name().to_owned()));
        }
    }

    for (nested, parsed) in messages_in(message, "nested_type").zip(&parsed.nested_type) {
        separate_within(nested, parsed);
    }
}

fn messages_in<'a>(
    parent: &'a mut DynamicMessage,
    field_name: &str,
) -> impl Iterator<Item = &'a mut DynamicMessage> {
    let list = parent.get_field_by_name_mut(field_name).and_then(Value::as_list_mut);
    list.into_iter().flatten().filter_map(Value::as_message_mut)
}

/// Returns for each field whether it has its default name in JSON, and shares that with another.
fn find_shared_names(message: &DescriptorProto) -> Vec<bool> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    for field in &message.field {
        let name = field.json_name.clone().unwrap_or_else(|| default_json_name(field.name()));
        *counts.entry(name).or_default() += 1;
    }

    let shared = message.field.iter().map(|field| {
        let default = default_json_name(field.name());
        let has_default = field.json_name.as_ref().is_none_or(|name| *name == default);
        has_default && counts.get(&default).is_some_and(|count| *count > 1)
    });
    shared.collect()
}
