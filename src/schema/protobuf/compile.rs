//! Resolves the names in a file against its imports.

use std::collections::{BTreeSet, HashMap};

use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::builtin::{META_FILE, builtin_source, encode_standard_file};
use super::dialect::apply_features;
use super::file::{ImportKind, ParsedFile, encode_body};
use crate::{Import, SchemaError};

/// The longest chain of files that import each other.
const IMPORT_DEPTH_MAX: usize = 100;
/// The name of the schema's own file in the pool. No import can have it.
const ROOT_NAME: &str = "";

/// The loaded imports of one file, direct and indirect.
pub(super) struct Compiler<'a> {
    references: HashMap<&'a str, &'a str>,
    pool: DescriptorPool,
    /// The files whose imports are being loaded, outermost first.
    importers: Vec<String>,
    /// For each loaded file, the files that an importer sees: itself, and its public imports.
    exports: HashMap<String, BTreeSet<String>>,
    /// The files that the schema's own file sees.
    visible: BTreeSet<String>,
    /// The imported files that are neither referenced nor built in. Confluent's registry accepts
    /// them while no type needs them, so users leave out the files that only declare options.
    missing: BTreeSet<String>,
}

impl<'a> Compiler<'a> {
    /// Loads all that `file` imports, from `references` and the built-in files.
    pub(super) fn new(file: &ParsedFile, references: &'a [Import]) -> Result<Self, SchemaError> {
        let mut compiler = Self {
            references: references.iter().map(|import| (&*import.name, &*import.text)).collect(),
            pool: DescriptorPool::new(),
            importers: vec![ROOT_NAME.to_owned()],
            exports: HashMap::new(),
            visible: BTreeSet::new(),
            missing: BTreeSet::new(),
        };
        compiler.visible = compiler.load_all(file.imports.keys())?;
        Ok(compiler)
    }

    /// Resolves a body of the file whose imports were loaded. The result lists all visible files
    /// as plain imports.
    pub(super) fn compile(&self, body: &[u8]) -> Result<FileDescriptor, SchemaError> {
        let file = add_file(&mut self.pool.clone(), ROOT_NAME, &self.visible, body);
        let file = file.map_err(|error| self.mention_missing(error))?;
        check_extension_numbers(file.parent_pool())?;
        Ok(file)
    }

    /// Returns the file whose messages the records of `file` are, with its features applied.
    /// `plain` is its compiled body.
    pub(super) fn compile_for_records(
        &self,
        file: &ParsedFile,
        plain: &FileDescriptor,
    ) -> Result<FileDescriptor, SchemaError> {
        // In Java, a file that does nothing but import another publicly stands for that one.
        let imports: Vec<_> = file.imports.iter().filter(|import| import.0 != META_FILE).collect();
        if let [(name, ImportKind::Public)] = imports[..]
            && plain.messages().len() + plain.enums().len() == 0
            && let Some(imported) = self.pool.get_file_by_name(name)
        {
            return Ok(imported);
        }

        if !file.has_features {
            return Ok(plain.clone());
        }
        self.compile(&encode_body(&apply_features(plain, file.dialect))?)
    }

    /// Makes a file visible as if it were imported, and returns it unless it is missing.
    pub(super) fn import(&mut self, name: &str) -> Result<Option<FileDescriptor>, SchemaError> {
        let exports = self.load_all([name.to_owned()].iter())?;
        self.visible.extend(exports);
        Ok(self.pool.get_file_by_name(name))
    }

    pub(super) fn into_missing_imports(self) -> BTreeSet<String> {
        self.missing
    }

    /// Adds the likely cause to the error of a name that can't be resolved.
    fn mention_missing(&self, error: SchemaError) -> SchemaError {
        let Some(name) = self.missing.first() else { return error };
        SchemaError(format!(
            "{error}; import {name:?}: no reference has this name: register the file, and add a \
             reference to it"
        ))
    }

    /// Loads files, and returns the files that their importer sees.
    ///
    /// `prost-reflect` follows only the first of a chain of public imports, so that is done here.
    fn load_all<'n>(
        &mut self,
        names: impl Iterator<Item = &'n String>,
    ) -> Result<BTreeSet<String>, SchemaError> {
        let mut visible = BTreeSet::new();
        for name in names {
            if !self.exports.contains_key(name) {
                self.load(name)?;
            }
            visible.extend(self.exports.get(name).into_iter().flatten().cloned());
        }
        Ok(visible)
    }

    fn load(&mut self, name: &str) -> Result<(), SchemaError> {
        if self.importers.iter().any(|importer| importer == name) {
            return Err(SchemaError(format!("the file {name:?} imports itself")));
        }
        if self.importers.len() > IMPORT_DEPTH_MAX {
            return Err(SchemaError(format!(
                "imports are nested more than {IMPORT_DEPTH_MAX} deep"
            )));
        }
        let in_import = |error| SchemaError(format!("import {name:?}: {error}"));
        let Some(file) = self.parse_import(name).transpose().map_err(in_import)? else {
            self.missing.insert(name.to_owned());
            return Ok(());
        };

        self.importers.push(name.to_owned());
        let visible = self.load_all(file.imports.keys())?;
        self.importers.pop();
        let added = self.add_import(name, &visible, &file);
        added.map_err(|error| in_import(self.mention_missing(error)))?;

        let public = file.imports.iter().filter(|import| *import.1 == ImportKind::Public);
        let mut exports = self.load_all(public.map(|import| import.0))?;
        exports.insert(name.to_owned());
        self.exports.insert(name.to_owned(), exports);
        Ok(())
    }

    fn add_import(
        &mut self,
        name: &str,
        visible: &BTreeSet<String>,
        file: &ParsedFile,
    ) -> Result<(), SchemaError> {
        if !file.has_features {
            return add_file(&mut self.pool, name, visible, &file.body).map(drop);
        }

        let plain = add_file(&mut self.pool.clone(), name, visible, &file.body)?;
        let body = encode_body(&apply_features(&plain, file.dialect))?;
        add_file(&mut self.pool, name, visible, &body).map(drop)
    }

    /// Finds and parses a file. A reference can't replace Protobuf's own files, because options
    /// and the JSON mapping depend on them.
    fn parse_import(&self, name: &str) -> Option<Result<ParsedFile, SchemaError>> {
        if let Some(standard) = DescriptorPool::global().get_file_by_name(name) {
            return Some(ParsedFile::from_descriptor(&encode_standard_file(&standard)));
        }
        if let Some(text) = self.references.get(name) {
            return Some(ParsedFile::parse(text));
        }
        builtin_source(name).map(|text| ParsedFile::parse(&text))
    }
}

fn add_file(
    pool: &mut DescriptorPool,
    name: &str,
    imports: &BTreeSet<String>,
    body: &[u8],
) -> Result<FileDescriptor, SchemaError> {
    let header = FileDescriptorProto {
        name: Some(name.to_owned()),
        dependency: imports.iter().cloned().collect(),
        ..FileDescriptorProto::default()
    };
    let descriptor = [&header.encode_to_vec(), body].concat();

    if let Err(error) = pool.decode_file_descriptor_proto(&descriptor[..]) {
        let line = error.line().map(|index| format!("line {}: ", index + 1));
        let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
        let (line, cause) = (line.unwrap_or_default(), cause.unwrap_or_default());
        return Err(SchemaError(format!("{line}{error}{cause}")));
    }
    pool.get_file_by_name(name).ok_or_else(|| SchemaError::new("the descriptor has another name"))
}

/// Refuses two extensions of a message with one number. `prost-reflect` would confuse their types.
fn check_extension_numbers(pool: &DescriptorPool) -> Result<(), SchemaError> {
    let mut seen = HashMap::new();
    for extension in pool.all_extensions() {
        let key = (extension.containing_message().full_name().to_owned(), extension.number());
        if let Some(other) = seen.insert(key, extension.clone()) {
            return Err(SchemaError(format!(
                "the extensions {} and {} have the same number",
                other.full_name(),
                extension.full_name()
            )));
        }
    }
    Ok(())
}
