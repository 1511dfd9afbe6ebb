//! Parses `.proto` source, also in the forms that Java accepts and `protox` doesn't.
//!
//! Connect's converter makes a package of a table's name, and a field of each column's name. It
//! uses no compiler, so `shop-db.public.2024_orders` and `id` beside `ID` reach the registry.

use std::collections::HashSet;

use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use super::json_names::separate_json_names;
use super::option_values::{respell_constants, split_lists};
use super::tokens::{is_in_word, split_tokens};
use crate::SchemaError;

/// The longest source whose errors all have line numbers. To keep them, `prost-reflect` needs time
/// that grows with the square of the length.
const LOCATED_SOURCE_BYTES_MAX: usize = 64 * 1024;
/// The name that the parser sees instead of a package that it would refuse.
const PACKAGE_PLACEHOLDER: &str = "__package__";

/// Returns the descriptor of a text. Its type names and options are not resolved.
pub(super) fn parse_source(text: &str) -> Result<FileDescriptorProto, SchemaError> {
    let text = text.trim_start_matches('\u{feff}');
    let package = find_irregular_package(text);
    let respelled = respell_constants(&split_lists(&respell(text, package))?);
    let parsed = protox::file::File::from_source("", &respelled);
    let mut file = FileDescriptorProto::from(parsed.map_err(describe_syntax_error)?);
    if text.len() > LOCATED_SOURCE_BYTES_MAX {
        file.source_code_info = None;
    }

    if let Some(package) = package {
        restore_package(&mut file, package);
    }
    for_each_message(&mut file.message_type, &mut |message| {
        separate_json_names(message);
        separate_synthetic_oneofs(message);
    });
    Ok(file)
}

/// Returns the file's package if a part of it has a hyphen, or begins with a digit.
fn find_irregular_package(text: &str) -> Option<&str> {
    let is_irregular =
        |part: &str| part.contains('-') || part.starts_with(|first: char| first.is_ascii_digit());

    let tokens = || split_tokens(text).map(|(_, token)| token);
    let mut pairs = tokens().zip(tokens().skip(1));
    let (_, name) =
        pairs.find(|(first, name)| *first == "package" && name.starts_with(is_in_word))?;
    name.split('.').any(is_irregular).then_some(name)
}

/// Returns a text with the same lines that `protox` accepts.
fn respell(text: &str, irregular_package: Option<&str>) -> String {
    let mut output = String::new();
    let mut copied_bytes = 0;
    let mut first_of_statement = None;
    let mut recent_tokens = [""; 2];

    for (position, token) in split_tokens(text) {
        output.push_str(&text[copied_bytes..position]);
        copied_bytes = position + token.len();
        let keyword = *first_of_statement.get_or_insert(token);

        // `protox` accepts options after a range of extensions, but not after a single number.
        if let ("extensions", ["extensions" | ",", number], "[") = (keyword, recent_tokens, token)
            && number.starts_with(|first: char| first.is_ascii_digit())
        {
            output.push_str(&format!(" to {number} "));
        }
        match irregular_package {
            Some(package) if is_in_package(token, package, keyword) => {
                output.push_str(&token.replacen(package, PACKAGE_PLACEHOLDER, 1));
            }
            _ => output.push_str(token),
        }

        recent_tokens = [recent_tokens[1], token];
        if matches!(token, "{" | "}" | ";") {
            first_of_statement = None;
        }
    }
    output + &text[copied_bytes..]
}

/// Returns whether a token of the statement that begins with `keyword` is the package or a full
/// name in it.
fn is_in_package(token: &str, package: &str, keyword: &str) -> bool {
    let rest = token.trim_start_matches('.').strip_prefix(package);
    rest.is_some_and(|rest| rest.starts_with('.') || (rest.is_empty() && keyword == "package"))
}

fn restore_package(file: &mut FileDescriptorProto, package: &str) {
    let restore = |name: &mut Option<String>| {
        *name = name.as_ref().map(|name| name.replacen(PACKAGE_PLACEHOLDER, package, 1));
    };
    let restore_field = |field: &mut FieldDescriptorProto| {
        restore(&mut field.type_name);
        restore(&mut field.extendee);
    };

    restore(&mut file.package);
    file.extension.iter_mut().for_each(restore_field);
    for_each_message(&mut file.message_type, &mut |message| {
        message.field.iter_mut().chain(&mut message.extension).for_each(restore_field);
    });
    for method in file.service.iter_mut().flat_map(|service| &mut service.method) {
        restore(&mut method.input_type);
        restore(&mut method.output_type);
    }
}

/// Renames the oneof that the parser makes for `optional id` if a field is named `_id`, as `protoc`
/// does.
fn separate_synthetic_oneofs(message: &mut DescriptorProto) {
    let mut taken: HashSet<_> = message.field.iter().map(|field| field.name().to_owned()).collect();
    for field in message.field.iter().filter(|field| field.proto3_optional()) {
        let index = usize::try_from(field.oneof_index()).ok();
        let oneof = index.and_then(|index| message.oneof_decl.get_mut(index));
        let Some(name) = oneof.and_then(|oneof| oneof.name.as_mut()) else { continue };
        while !taken.insert(name.clone()) {
            name.insert(0, 'X');
        }
    }
}

/// Visits messages and all that are nested in them. The parser has limited the depth.
fn for_each_message(
    messages: &mut [DescriptorProto],
    visit: &mut impl FnMut(&mut DescriptorProto),
) {
    for message in messages {
        visit(message);
        for_each_message(&mut message.nested_type, visit);
    }
}

fn describe_syntax_error(error: protox::Error) -> SchemaError {
    let message = error.to_string();
    if message.contains("'package'") && message.ends_with("found 'edition'") {
        return SchemaError::new(
            "Protobuf editions are not supported as source: register the file's descriptor in \
             base64, or use syntax = \"proto3\" or \"proto2\"",
        );
    }

    // Only the debug form has the position: `FILE:LINE:COLUMN: MESSAGE`, where FILE is empty.
    match format!("{error:?}").split(':').nth(1).map(str::parse::<usize>) {
        Some(Ok(line)) => SchemaError(format!("line {line}: {message}")),
        _ => SchemaError(message),
    }
}
