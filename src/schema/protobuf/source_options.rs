//! Resolves the options in source.
//!
//! Confluent's registry accepts options that nothing declares, and its converter for Connect never
//! imports the file that declares its own. No option but the essential ones changes a record.

use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, ExtensionDescriptor, FileDescriptor, Kind};

use super::builtin::META_FILE;
use super::compile::Compiler;
use super::file::{encode_body, is_essential};
use super::tokens::split_tokens;
use super::validate::validate_file;
use crate::{SchemaError, Strictness};

/// A file with the options that could be resolved.
pub(super) struct FileWithOptions {
    pub(super) file: FileDescriptor,
    /// A description of the other options, which doesn't depend on spacing or the order of fields.
    pub(super) unresolved: String,
}

/// The options that an attempt resolves, if they are declared.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    All,
    /// Protobuf's and Confluent's. Clients find the fields that they must encrypt by the latter.
    WellKnown,
    Essential,
}

/// Compiles `source` with its options. `plain` is the same file with only the essential ones.
///
/// # Errors
/// If a new schema gives a declared option a value that doesn't fit it.
pub(super) fn resolve_options(
    compiler: &mut Compiler,
    plain: &FileDescriptor,
    source: &FileDescriptorProto,
    strictness: Strictness,
) -> Result<FileWithOptions, SchemaError> {
    let mut resolver = OptionResolver { compiler, plain, standard: DescriptorPool::global() };
    match resolver.compile(source, Attempt::All) {
        Err(_) if strictness == Strictness::Stored => resolver
            .compile(source, Attempt::WellKnown)
            .or_else(|_| resolver.compile(source, Attempt::Essential)),
        result => result,
    }
}

struct OptionResolver<'a, 'b> {
    compiler: &'a mut Compiler<'b>,
    plain: &'a FileDescriptor,
    standard: DescriptorPool,
}

impl OptionResolver<'_, '_> {
    fn compile(
        &mut self,
        source: &FileDescriptorProto,
        attempt: Attempt,
    ) -> Result<FileWithOptions, SchemaError> {
        let mut source = source.clone();
        let mut unresolved = Vec::new();
        for (owner, options) in validate_file(&mut source)? {
            for mut option in std::mem::take(options) {
                if self.declare(&mut option, &owner, attempt)? {
                    options.push(option);
                } else {
                    let name = format!("{owner} {:?}", option.name);
                    unresolved.push((name, describe_value(option)));
                }
            }
        }

        // The values of a repeated option keep their order.
        unresolved.sort_by(|left, right| left.0.cmp(&right.0));
        let unresolved = unresolved.into_iter().flat_map(|(name, value)| [name, value]).collect();
        Ok(FileWithOptions { file: self.compiler.compile(&encode_body(&source)?)?, unresolved })
    }

    /// Returns whether the attempt resolves an option of the declaration `owner`. If so, the option
    /// gets its full name, and the file that declares it becomes visible.
    fn declare(
        &mut self,
        option: &mut UninterpretedOption,
        owner: &str,
        attempt: Attempt,
    ) -> Result<bool, SchemaError> {
        if attempt == Attempt::Essential {
            return Ok(is_essential(option));
        }
        let Some(first) = option.name.first_mut() else { return Ok(false) };
        if !first.is_extension {
            return Ok(self.is_standard(&first.name_part));
        }

        let Some(extension) = self.find_extension(&first.name_part, owner)? else {
            return Ok(false);
        };
        if attempt == Attempt::WellKnown && extension.package_name() != "confluent" {
            return Ok(false);
        }
        if extension.parent_file() != *self.plain {
            self.compiler.import(extension.parent_file().name())?;
        }
        first.name_part = format!(".{}", extension.full_name());
        interpret_special_float(option, &extension);
        if let Some(value) = &mut option.aggregate_value {
            *value = self.qualify_extensions(value, owner)?;
        }
        Ok(true)
    }

    /// Returns an option's value with the full name in each `[extension]`. `prost-reflect` knows
    /// no scopes there.
    fn qualify_extensions(&mut self, value: &str, owner: &str) -> Result<String, SchemaError> {
        let mut output = String::new();
        let mut copied_bytes = 0;
        let mut name_start = None;
        let mut previous_token = "";

        for (position, token) in split_tokens(value) {
            if token == "[" {
                // After a colon, the bracket begins a list.
                name_start = (previous_token != ":").then_some(position + 1);
            } else if token == "]"
                && let Some(start) = name_start.take()
                && let name = value[start..position].replace(char::is_whitespace, "")
                && self.plain.parent_pool().get_extension_by_name(&name).is_none()
                && let Some(extension) = self.find_extension(&name, owner)?
            {
                output.extend([&value[copied_bytes..start], extension.full_name()]);
                copied_bytes = position;
            }
            previous_token = token;
        }
        Ok(output + &value[copied_bytes..])
    }

    /// Returns whether Protobuf has an option of this name, for any kind of declaration.
    fn is_standard(&self, name: &str) -> bool {
        let mut lists = self.standard.all_messages().filter(|one| one.name().ends_with("Options"));
        lists.any(|options| options.get_field_by_name(name).is_some())
    }

    /// Looks for a name from the scope of `owner` outwards. Unlike a compiler, Java goes on if only
    /// the name's first part matches. So it finds `confluent.field_meta` in `io.confluent`.
    fn find_extension(
        &mut self,
        name: &str,
        owner: &str,
    ) -> Result<Option<ExtensionDescriptor>, SchemaError> {
        let scope = if name.starts_with('.') { ".".to_owned() } else { format!("{owner}.") };
        let name = name.trim_start_matches('.');
        let pool = self.plain.parent_pool();

        let mut scopes = scope.rmatch_indices('.').map(|(end, _)| &scope[1..=end]);
        let found = scopes.find_map(|scope| pool.get_extension_by_name(&format!("{scope}{name}")));
        if found.is_some() || !name.starts_with("confluent.") {
            return Ok(found);
        }

        let meta = self.compiler.import(META_FILE)?;
        Ok(meta.and_then(|meta| meta.parent_pool().get_extension_by_name(name)))
    }
}

/// Gives an option of a floating-point type the number that `inf` or `nan` stands for, also in
/// Java's spelling. For another type, such a word may be the value of an enum.
fn interpret_special_float(option: &mut UninterpretedOption, extension: &ExtensionDescriptor) {
    let Ok(number) = option.identifier_value().parse::<f64>() else { return };

    let kind = option.name.iter().skip(1).try_fold(extension.kind(), |kind, part| {
        Some(kind.as_message()?.get_field_by_name(&part.name_part)?.kind())
    });
    if matches!(kind, Some(Kind::Float | Kind::Double)) {
        option.identifier_value = None;
        option.double_value = Some(number);
    }
}

/// Returns an option's value without the punctuation that is optional in it.
fn describe_value(mut option: UninterpretedOption) -> String {
    option.name.clear();
    option.aggregate_value = option.aggregate_value.take().map(|value| {
        let tokens = split_tokens(&value).map(|(_, token)| token);
        tokens.filter(|token| !matches!(*token, "," | ";" | ":")).collect::<Vec<_>>().join(" ")
    });
    format!("{option:?}")
}
