//! A resolved schema, and its conversions between source and descriptor.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::FileDescriptor;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;

use super::builtin::META_FILE;
use super::compatibility::find_incompatibilities;
use super::compile::Compiler;
use super::dialect::Dialect;
use super::file::{
    HEADER_FIELDS, ImportKind, ParsedFile, SOURCE_INFO_FIELD, is_serialized_descriptor,
};
use super::print::{PrintStyle, PrintedFile, print_file};
use super::source_options::{FileWithOptions, resolve_options};
use super::wire::remove_fields;
use crate::{SchemaError, SchemaSource, Strictness};

/// The name in the descriptor of a schema that was registered as source. Clients replace it.
const DEFAULT_FILE_NAME: &str = "default";

/// A Protobuf file whose names and options are resolved.
pub struct ProtobufSchema {
    file: FileDescriptor,
    /// The file by which records are read: see [`Compiler::compile_for_records`].
    records: FileDescriptor,
    name: Option<String>,
    dialect: Dialect,
    imports: BTreeMap<String, ImportKind>,
    missing_imports: BTreeSet<String>,
    /// A description of the options in source that `file` lacks.
    unresolved_options: String,
    is_descriptor: bool,
}

impl ProtobufSchema {
    pub(crate) fn parse(
        source: &SchemaSource,
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        if strictness == Strictness::New && source.text.trim().is_empty() {
            return Err(SchemaError::new("the schema is empty"));
        }
        let parsed = ParsedFile::parse(&source.text)?;
        let mut compiler = Compiler::new(&parsed, &source.imports)?;

        // Options are resolved only after their declarations have passed all checks.
        let plain = compiler.compile(&parsed.body)?;
        let records = compiler.compile_for_records(&parsed, &plain)?;
        let FileWithOptions { file, unresolved } = match &parsed.with_options {
            Some(full) => resolve_options(&mut compiler, &plain, full, strictness)?,
            None => FileWithOptions { file: plain.clone(), unresolved: String::new() },
        };

        let mut imports = parsed.imports;
        let has_meta = |one: &FileDescriptor| one.parent_pool().get_file_by_name(META_FILE);
        if has_meta(&file).is_some() && has_meta(&plain).is_none() {
            imports.insert(META_FILE.to_owned(), ImportKind::Plain);
        }

        Ok(Self {
            file,
            records,
            name: parsed.name,
            dialect: parsed.dialect,
            imports,
            missing_imports: compiler.into_missing_imports(),
            unresolved_options: unresolved,
            is_descriptor: is_serialized_descriptor(&source.text),
        })
    }

    /// Returns the printed declarations, followed by the options that have no declaration.
    pub(crate) fn normal_form(&self) -> Vec<u8> {
        let printed = self.print(PrintStyle::Normal);
        let unresolved = self.unresolved_options.as_bytes();
        [printed.source.as_bytes(), b"\0", &printed.unknown_options, unresolved].concat()
    }

    /// Returns the normal form of the text that Confluent's registry stores for a descriptor.
    pub(crate) fn reduced_form(&self) -> Option<Vec<u8>> {
        self.is_descriptor.then(|| (self.print(PrintStyle::Reduced).source + "\0").into_bytes())
    }

    /// Returns the full name of each message in the file, including the nested ones.
    pub(crate) fn message_names(&self) -> Vec<String> {
        let mut unvisited = Vec::from_iter(self.file.messages());
        let mut names = Vec::new();
        while let Some(message) = unvisited.pop() {
            names.push(message.full_name().to_owned());
            unvisited.extend(message.child_messages());
        }
        names
    }

    pub(crate) fn reasons_against_reading(&self, writer: &Self) -> Vec<String> {
        find_incompatibilities(&self.records, &writer.records)
    }

    fn print(&self, style: PrintStyle) -> PrintedFile {
        print_file(&self.file, self.dialect, &self.imports, style)
    }
}

/// Returns the `.proto` text of a schema that was registered as a descriptor.
///
/// # Errors
/// If the schema is invalid.
pub fn print_descriptor(source: &SchemaSource) -> Result<String, SchemaError> {
    Ok(ProtobufSchema::parse(source, Strictness::Stored)?.print(PrintStyle::Source).source)
}

/// Returns the schema's file descriptor in base64, for `format=serialized`. It names each import
/// once unless that is missing, and has full type names.
///
/// # Errors
/// If the schema is invalid.
pub fn serialize_descriptor(source: &SchemaSource) -> Result<String, SchemaError> {
    let mut schema = ProtobufSchema::parse(source, Strictness::Stored)?;
    schema.imports.retain(|name, _| !schema.missing_imports.contains(name));

    let indexes_of = |wanted| {
        let kinds = (0..).zip(schema.imports.values());
        kinds.filter(|(_, kind)| **kind == wanted).map(|(index, _)| index).collect()
    };
    let header = FileDescriptorProto {
        name: Some(schema.name.as_deref().unwrap_or(DEFAULT_FILE_NAME).to_owned()),
        dependency: schema.imports.keys().cloned().collect(),
        public_dependency: indexes_of(ImportKind::Public),
        weak_dependency: indexes_of(ImportKind::Weak),
        ..FileDescriptorProto::default()
    };

    let replaced = [&HEADER_FIELDS[..], &[SOURCE_INFO_FIELD]].concat();
    let body = remove_fields(&schema.file.encode_to_vec(), &replaced)?;
    let syntax = schema.dialect.encode_hidden_syntax();
    Ok(BASE64_STANDARD.encode([header.encode_to_vec(), body, syntax].concat()))
}
