//! `corelog schema import`, which adds the document of `export.rs` to a registry, with its ids.
//!
//! Each step may be repeated. The subjects leave the mode IMPORT last, so after a failure they
//! accept no new version until the import has been completed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use serde_json::{Map, Value, json};

use super::export::{check_not_alias, fetch_own_setting};
use super::flags::SchemaCommonArgs;
use super::register::read_input_file;
use super::settings::unset_setting;
use crate::output::error::CommandError;
use crate::output::terminal::{escape_line, pluralize};
use crate::registry::client::{DeleteOutcome, RegistryClient, encode_subject};
use crate::registry::schemas::{StoredSchema, SubjectVersion, as_i32, qualify_subject};

/// The size from which a file is refused: four times what corelog's registry stores.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// The fields of an exported version that a registration takes.
const REGISTERED_FIELDS: [&str; 8] =
    ["id", "guid", "version", "schemaType", "schema", "references", "metadata", "ruleSet"];

/// The arguments of `corelog schema import`.
#[derive(Args)]
pub(super) struct ImportArgs {
    /// The output of 'corelog schema export', or - for standard input.
    file: PathBuf,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

/// The content of an export.
struct RegistryExport<'a> {
    config: &'a Value,
    /// The own settings of subjects and contexts.
    settings: &'a Map<String, Value>,
    /// All versions, each after those that it references.
    versions: Vec<ExportedVersion<'a>>,
}

/// One version in an export.
struct ExportedVersion<'a> {
    subject: &'a str,
    number: i32,
    id: i32,
    /// The subject and the number of each version that it references.
    references: Vec<(String, i32)>,
    fields: &'a Value,
}

impl ImportArgs {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let invalid = |reason: String| {
            CommandError::usage(escape_line(&format!(
                "{} is not the whole output of 'corelog schema export': {reason}",
                self.file.display()
            )))
        };
        let document: Value = serde_json::from_str(&read_input_file(&self.file, FILE_BYTES_MAX)?)
            .map_err(|error| invalid(error.to_string()))?;
        let export = RegistryExport::parse(&document).map_err(invalid)?;

        let mut registry = self.common.client().await?;
        export.import_into(&mut registry).await.map_err(|error| CommandError {
            hint: Some(format!(
                "{}Repeat the import once that is resolved. Until then, its subjects may stay in the \
                 mode IMPORT: 'corelog schema mode --subject SUBJECT --unset' ends that.",
                error.hint.as_ref().map_or(String::new(), |hint| format!("{hint} "))
            )),
            ..error
        })?;

        let (version_count, subject_count) = (export.versions.len(), export.subjects().len());
        self.common.print_outcome(
            &json!({ "versions": version_count, "subjects": subject_count }),
            &format!(
                "Imported {} of {}",
                pluralize(version_count, "version"),
                pluralize(subject_count, "subject")
            ),
        )
    }
}

impl<'a> RegistryExport<'a> {
    fn parse(document: &'a Value) -> Result<Self, String> {
        let listed = document["versions"].as_array().ok_or("it has no list \"versions\"")?;
        let settings = document["subjects"].as_object().ok_or("it has no object \"subjects\"")?;

        let versions = (1..).zip(listed).map(|(position, fields)| {
            ExportedVersion::parse(fields)
                .ok_or_else(|| format!("entry {position} of \"versions\" is malformed"))
        });
        let versions = sort_by_references(versions.collect::<Result<_, _>>()?);
        Ok(Self { config: &document["config"], settings, versions })
    }

    fn subjects(&self) -> BTreeSet<&'a str> {
        self.versions.iter().map(|version| version.subject).collect()
    }

    async fn import_into(&self, registry: &mut RegistryClient) -> Result<(), CommandError> {
        for subject in self.subjects() {
            check_not_alias(subject, &fetch_own_setting(registry, "config", subject).await?)?;
        }

        // The mode that each scope has at the end: the exported one, or else its present one.
        let mut final_modes = BTreeMap::new();
        for subject in self.subjects() {
            let present = fetch_own_setting(registry, "mode", subject).await?;
            let present = present["mode"].as_str().filter(|mode| *mode != "IMPORT");
            final_modes.insert(subject, present.map(str::to_owned));
            put_mode(registry, subject, "IMPORT").await?;
        }

        for version in &self.versions {
            version.register(registry).await.map_err(|error| version.describe_failure(error))?;
        }
        // A version can be deleted only after those that reference it.
        for version in self.versions.iter().rev().filter(|v| v.fields["deleted"] == true) {
            version.delete(registry).await.map_err(|error| version.describe_failure(error))?;
        }

        put_config(registry, "", self.config).await?;
        for (scope, settings) in self.settings {
            put_config(registry, scope, &settings["config"]).await?;
            if let Some(mode) = settings["mode"].as_str() {
                final_modes.insert(scope, Some(mode.to_owned()));
            }
        }

        for (scope, mode) in final_modes {
            match mode {
                Some(mode) => put_mode(registry, scope, &mode).await?,
                None => {
                    unset_setting(registry, &format!("/mode/{}", encode_subject(scope))).await?
                }
            }
        }
        Ok(())
    }
}

impl<'a> ExportedVersion<'a> {
    fn parse(fields: &'a Value) -> Option<Self> {
        let schema = StoredSchema::from_json(fields).ok()?;
        let subject = fields["subject"].as_str().filter(|subject| !subject.is_empty())?;
        let references = schema.references.into_iter().filter_map(|reference| {
            let SubjectVersion { subject: target, version } = reference.target;
            Some((qualify_subject(&target, subject), version?))
        });

        Some(Self {
            subject,
            number: schema.version.filter(|number| *number > 0)?,
            id: schema.id.filter(|id| *id > 0)?,
            references: references.collect(),
            fields,
        })
    }

    async fn register(&self, registry: &mut RegistryClient) -> Result<(), CommandError> {
        let fields = REGISTERED_FIELDS.map(|name| Some((name, self.fields.get(name)?.clone())));
        let request = Value::from_iter(fields.into_iter().flatten());
        let path = format!("/subjects/{}/versions", encode_subject(self.subject));

        let response = registry.request("POST", &path, Some(&request)).await?;
        if as_i32(&response["id"]) != Some(self.id) {
            let message = format!("the registry has the id {} for its schema", response["id"]);
            return Err(CommandError::refused(message));
        }
        Ok(())
    }

    /// Soft-deletes this version.
    async fn delete(&self, registry: &RegistryClient) -> Result<(), CommandError> {
        let own = SubjectVersion { subject: self.subject.to_owned(), version: Some(self.number) };
        match registry.delete(&own.path()).await? {
            DeleteOutcome::Confirmed(_) => Ok(()),
            DeleteOutcome::Unknown(failure) => Err(failure),
        }
    }

    fn describe_failure(&self, error: CommandError) -> CommandError {
        let Self { subject, number, id, .. } = self;
        let message = format!("version {number} of {subject}, with the id {id}: {}", error.message);
        CommandError { message: escape_line(&message), ..error }
    }
}

/// Orders versions so that each follows those that it references. It is left to the registry to
/// refuse a reference that is missing or circular.
fn sort_by_references(mut pending: Vec<ExportedVersion<'_>>) -> Vec<ExportedVersion<'_>> {
    let mut sorted = Vec::new();
    loop {
        let keys = BTreeSet::from_iter(pending.iter().map(|v| (v.subject.to_owned(), v.number)));
        let is_ready = |version: &mut ExportedVersion<'_>| {
            !version.references.iter().any(|r| keys.contains(r))
        };
        let ready = Vec::from_iter(pending.extract_if(.., is_ready));

        if ready.is_empty() {
            sorted.extend(pending);
            return sorted;
        }
        sorted.extend(ready);
    }
}

async fn put_mode(
    registry: &mut RegistryClient,
    scope: &str,
    mode: &str,
) -> Result<(), CommandError> {
    let path = format!("/mode/{}?force=true", encode_subject(scope));
    registry.request("PUT", &path, Some(&json!({ "mode": mode }))).await?;
    Ok(())
}

/// Sets what a GET of a config has returned, unless that is null. An empty scope is the registry.
async fn put_config(
    registry: &mut RegistryClient,
    scope: &str,
    config: &Value,
) -> Result<(), CommandError> {
    let Some(mut fields) = config.as_object().cloned() else {
        return Ok(());
    };
    if let Some(level) = fields.remove("compatibilityLevel") {
        fields.insert("compatibility".into(), level);
    }

    let path = format!("/config/{}", encode_subject(scope));
    let response = registry.request("PUT", path.trim_end_matches('/'), Some(&fields.into())).await;
    response.map(drop).map_err(|error| {
        let scope = if scope.is_empty() { "the registry" } else { scope };
        let message = format!("the settings of {scope}: {}", error.failure.message);
        CommandError { message: escape_line(&message), ..error.failure }
    })
}
