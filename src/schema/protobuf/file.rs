//! One file in either spelling, parsed as far as that is possible without its imports.

use std::collections::BTreeMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};

use super::dialect::{Dialect, EDITION_FIELD, SYNTAX_FIELD};
use super::json_names::separate_encoded_json_names;
use super::message_order::{CompilerOrders, order_messages_as_in_text};
use super::source::parse_source;
use super::tokens::split_tokens;
use super::validate::{is_named, validate_file};
use super::wire::{find_varint, remove_fields};
use crate::SchemaError;

/// The fields of a descriptor that list its name and its imports.
pub(super) const HEADER_FIELDS: [u32; 4] = [1, 3, 10, 11];
/// The field of a descriptor with its comments and line numbers.
pub(super) const SOURCE_INFO_FIELD: u32 = 9;

/// How deeply an option's name, and likewise its value, may be nested.
const OPTION_DEPTH_MAX: usize = 32;
/// The options that change which schemas are valid, or how records are encoded.
const ESSENTIAL_OPTIONS: [&str; 4] = ["allow_alias", "features", "map_entry", "packed"];

/// Returns whether a text is a file descriptor in base64. It parses nothing, so a node may call it.
pub fn is_serialized_descriptor(text: &str) -> bool {
    let text = text.trim_ascii();
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=\r\n".contains(&byte);

    // Any declaration has a semicolon or a brace, and a comment begins with a slash.
    !text.is_empty() && !text.starts_with('/') && text.bytes().all(is_base64)
}

/// How a file imports another. Of two imports of one file, the greater counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Weak,
    Plain,
    Public,
}

/// A file whose type names and options are not resolved yet.
///
/// Its descriptor is kept encoded, because the structs of `prost-types` drop custom options.
pub(super) struct ParsedFile {
    /// The name in a serialized descriptor. Source has none.
    pub(super) name: Option<String>,
    pub(super) dialect: Dialect,
    pub(super) imports: BTreeMap<String, ImportKind>,
    /// The descriptor without its [`HEADER_FIELDS`], and without a hidden syntax. Of the options in
    /// source, it has only the [`ESSENTIAL_OPTIONS`].
    pub(super) body: Vec<u8>,
    /// The descriptor of source with all its options, if there are others.
    pub(super) with_options: Option<FileDescriptorProto>,
    /// Whether `body` means more than `prost-reflect` sees in it.
    pub(super) has_features: bool,
    pub(super) compiler_orders: CompilerOrders,
}

impl ParsedFile {
    /// Parses `.proto` source, or a descriptor in base64.
    pub(super) fn parse(text: &str) -> Result<Self, SchemaError> {
        if !is_serialized_descriptor(text) {
            return Self::from_source(text);
        }

        let digits = text.replace(['=', '\r', '\n'], "");
        let bytes = BASE64_STANDARD_NO_PAD.decode(digits.trim_ascii()).map_err(|_| not_a_file())?;
        Self::from_descriptor(&bytes)
    }

    /// Parses an encoded `FileDescriptorProto`.
    pub(super) fn from_descriptor(bytes: &[u8]) -> Result<Self, SchemaError> {
        let mut file = FileDescriptorProto::decode(bytes).map_err(|_| not_a_file())?;
        let dialect = Dialect::of(&file, find_varint(bytes, EDITION_FIELD))?;
        if validate_file(&mut file)?.iter().any(|(_, options)| !options.is_empty()) {
            return Err(SchemaError::new(
                "the descriptor has uninterpreted options: register the .proto source instead",
            ));
        }

        let mut removed = [&HEADER_FIELDS[..], &[SOURCE_INFO_FIELD, EDITION_FIELD]].concat();
        removed.extend(dialect.is_hidden().then_some(SYNTAX_FIELD));
        let body = separate_encoded_json_names(remove_fields(bytes, &removed)?, &file)?;
        Ok(Self {
            imports: list_imports(&file),
            name: file.name,
            dialect,
            body,
            with_options: None,
            has_features: dialect.is_hidden(),
            compiler_orders: CompilerOrders::new(),
        })
    }

    fn from_source(text: &str) -> Result<Self, SchemaError> {
        let mut file = parse_source(text)?;
        let dialect = Dialect::of(&file, None)?;
        if dialect.is_hidden() {
            file.syntax = None;
        }

        let mut has_features = dialect.is_hidden();
        let mut has_other_options = false;
        for option in validate_file(&mut file)?.into_iter().flat_map(|(_, options)| options) {
            check_depth(option)?;
            has_features |= is_named(option, "features");
            has_other_options |= !is_essential(option);
        }
        let compiler_orders = order_messages_as_in_text(&mut file);

        let with_options = has_other_options.then(|| file.clone());
        for (_, options) in validate_file(&mut file)? {
            options.retain(is_essential);
        }
        let (imports, body) = (list_imports(&file), encode_body(&file)?);
        Ok(Self { name: None, dialect, imports, body, with_options, has_features, compiler_orders })
    }
}

/// Encodes a descriptor without its [`HEADER_FIELDS`].
pub(super) fn encode_body(file: &FileDescriptorProto) -> Result<Vec<u8>, SchemaError> {
    remove_fields(&file.encode_to_vec(), &HEADER_FIELDS)
}

/// Returns whether an unresolved option is one of the [`ESSENTIAL_OPTIONS`].
pub(super) fn is_essential(option: &UninterpretedOption) -> bool {
    ESSENTIAL_OPTIONS.iter().any(|name| is_named(option, name))
}

fn list_imports(file: &FileDescriptorProto) -> BTreeMap<String, ImportKind> {
    let mut imports = BTreeMap::new();
    for (index, name) in (0..).zip(&file.dependency) {
        let kind = if file.public_dependency.contains(&index) {
            ImportKind::Public
        } else if file.weak_dependency.contains(&index) {
            ImportKind::Weak
        } else {
            ImportKind::Plain
        };
        let known = imports.entry(name.clone()).or_insert(kind);
        *known = kind.max(*known);
    }
    imports
}

/// Refuses an option that would overflow the stack.
fn check_depth(option: &UninterpretedOption) -> Result<(), SchemaError> {
    if option.name.len().max(nesting_depth(option.aggregate_value())) > OPTION_DEPTH_MAX {
        return Err(SchemaError(format!(
            "an option is nested more than {OPTION_DEPTH_MAX} levels deep"
        )));
    }
    Ok(())
}

/// Returns how deeply the messages in an option's value are nested.
fn nesting_depth(value: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    for (_, token) in split_tokens(value) {
        match token {
            "{" | "<" => depth += 1,
            "}" | ">" => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}

fn not_a_file() -> SchemaError {
    SchemaError::new("the text is neither .proto source nor a file descriptor in base64")
}
