//! `corelog schema list`, `show` and `delete`.

use std::io::{self, Write};

use clap::{Args, value_parser};
use corelog_record::SchemaKey;
use serde_json::{Value, json};

use super::flags::{SchemaCommonArgs, parse_subject};
use crate::output::error::CommandError;
use crate::output::print::{print, print_json, warn_not_previewed};
use crate::output::terminal::{OutputDevice, format_fields, format_table};
use crate::registry::client::{
    DeleteOutcome, NO_SUCH_SUBJECT, NOT_SOFT_DELETED, RegistryClient, RegistryError,
    encode_subject, error_for_code, malformed_response,
};
use crate::registry::schemas::{SchemaReference, StoredSchema, SubjectVersion, as_i32};

/// The arguments of `corelog schema list`.
#[derive(Args)]
pub(super) struct ListSubjectsArgs {
    /// The subject whose versions are listed.
    #[arg(value_parser = parse_subject)]
    subject: Option<String>,
    /// Also list what is soft-deleted.
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

/// The arguments of `corelog schema show`.
#[derive(Args)]
pub(super) struct ShowSchemaArgs {
    /// The subject, such as orders-value. With --id, it only selects the id's context.
    #[arg(required_unless_present = "id", value_parser = parse_subject)]
    subject: Option<String>,
    /// The version, which may be soft-deleted. Default: the latest.
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// The id by which records name the schema.
    #[arg(long, value_name = "N", conflicts_with = "version", value_parser = value_parser!(i32).range(0..))]
    id: Option<i32>,
    /// Print only the schema's text. A pipe or a file gets it exactly as it is stored.
    #[arg(long, conflicts_with = "format")]
    text: bool,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

/// The arguments of `corelog schema delete`.
#[derive(Args)]
pub(super) struct DeleteSubjectArgs {
    /// The subject.
    #[arg(value_parser = parse_subject)]
    subject: String,
    /// Only this version. Default: all.
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Remove what was deleted before. Records that name these schemas may become unreadable.
    #[arg(long)]
    permanent: bool,
    /// Only show what would be deleted.
    #[arg(long, alias = "dry-run")]
    dry: bool,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

impl ListSubjectsArgs {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let mut registry = self.common.client().await?;
        match &self.subject {
            Some(subject) => self.print_versions(&mut registry, subject).await,
            None => self.print_subjects(&mut registry).await,
        }
    }

    async fn print_subjects(&self, registry: &mut RegistryClient) -> Result<(), CommandError> {
        let response = registry.get(&format!("/subjects?deleted={}", self.deleted)).await?;
        let subjects = response.as_array().ok_or_else(|| malformed_response("list"))?;
        let mut subjects = Vec::from_iter(subjects.iter().filter_map(Value::as_str));
        subjects.sort_unstable();

        if self.common.is_json() {
            return print_json(
                &subjects.iter().map(|subject| json!({ "subject": subject })).collect(),
            );
        }
        let rows = Vec::from_iter(subjects.into_iter().map(|subject| vec![subject.to_owned()]));
        print(&format_table(&["SUBJECT"], &rows))
    }

    async fn print_versions(
        &self,
        registry: &mut RegistryClient,
        subject: &str,
    ) -> Result<(), CommandError> {
        let versions = SubjectVersions::fetch(registry, subject).await?;
        let mut rows = Vec::new();
        let mut objects = Vec::new();
        for &version in if self.deleted { &versions.all } else { &versions.live } {
            let wanted = SubjectVersion { subject: subject.to_owned(), version: Some(version) };
            let schema = registry.fetch_version(&wanted).await?;
            let id = schema.id.ok_or_else(|| malformed_response("id"))?;
            let type_name = schema.schema_type.name();
            let is_deleted = !versions.live.contains(&version);

            let state = if is_deleted { "deleted" } else { "live" };
            rows.push(vec![version.to_string(), id.to_string(), type_name.into(), state.into()]);
            objects.push(json!({
                "subject": subject,
                "version": version,
                "id": id,
                "type": type_name,
                "deleted": is_deleted,
            }));
        }

        if self.common.is_json() {
            return print_json(&objects.into());
        }
        print(&format_table(&["VERSION", "ID", "TYPE", "STATE"], &rows))
    }
}

impl ShowSchemaArgs {
    pub(super) async fn run(mut self) -> Result<(), CommandError> {
        let mut registry = self.common.client().await?;
        let schema = match self.id {
            Some(id) => {
                let context = self.subject.take();
                let schema = registry.fetch_by_key(SchemaKey::Id(id), context.as_deref()).await?;
                StoredSchema { version: None, ..schema }
            }
            None => {
                let subject = self.subject.clone().unwrap_or_default();
                registry.fetch_version(&SubjectVersion { subject, version: self.version }).await?
            }
        };

        if self.common.is_json() {
            return print_json(&json!({
                "subject": self.subject,
                "version": schema.version,
                "id": schema.id,
                "type": schema.schema_type.name(),
                "references": Vec::from_iter(schema.references.iter().map(SchemaReference::to_json)),
                "schema": schema.text,
            }));
        }
        if self.text && OutputDevice::of_stdout() == OutputDevice::PipeOrFile {
            let mut stdout = io::stdout().lock();
            stdout.write_all(schema.text.as_bytes())?;
            return Ok(stdout.flush()?);
        }

        if !self.text {
            print(&(self.format_details(&schema) + "\n"))?;
        }
        print(&(schema.text.trim_end().replace("\r\n", "\n") + "\n"))
    }

    /// Formats what is known of a schema besides its text.
    fn format_details(&self, schema: &StoredSchema) -> String {
        let mut fields = Vec::new();
        fields.extend(self.subject.clone().map(|subject| ("subject", subject)));
        fields.extend(schema.version.map(|version| ("version", version.to_string())));
        fields.extend(schema.id.map(|id| ("id", id.to_string())));
        fields.push(("type", schema.schema_type.name().to_owned()));

        for SchemaReference { name, target } in &schema.references {
            let version = target.version.map_or("latest".to_owned(), |number| number.to_string());
            fields.push(("reference", format!("{name}={}:{version}", target.subject)));
        }
        format_fields(&fields)
    }
}

impl DeleteSubjectArgs {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let mut registry = self.common.client().await?;
        let versions = if self.dry {
            self.preview(&mut registry).await?
        } else {
            self.delete(&mut registry).await?
        };

        let verb = match (self.dry, self.permanent) {
            (false, false) => "Deleted",
            (false, true) => "Permanently deleted",
            (true, false) => "Would delete",
            (true, true) => "Would permanently delete",
        };
        let noun = if versions.len() == 1 { "version" } else { "versions" };
        let numbers = Vec::from_iter(versions.iter().map(i32::to_string)).join(", ");
        let outcome = json!({
            "subject": self.subject,
            "versions": versions,
            "permanent": self.permanent,
            "dry": self.dry,
        });
        self.common.print_outcome(&outcome, &format!("{verb} {noun} {numbers} of {}", self.subject))
    }

    /// Deletes the selected versions, and returns their numbers.
    async fn delete(&self, registry: &mut RegistryClient) -> Result<Vec<i32>, CommandError> {
        let subject = encode_subject(&self.subject);
        let version = self.version.map(|number| format!("/versions/{number}")).unwrap_or_default();
        let path = format!("/subjects/{subject}{version}?permanent={}", self.permanent);

        let before = self.fetch_selected(registry).await?;
        match (registry.delete(&path).await?, self.version) {
            (DeleteOutcome::Confirmed(response), None) => parse_versions(&response),
            (DeleteOutcome::Confirmed(response), Some(version)) => {
                if as_i32(&response) != Some(version) {
                    return Err(malformed_response("version"));
                }
                Ok(vec![version])
            }
            (DeleteOutcome::Unknown(failure), _) => {
                self.find_deleted(registry, &before).await.ok_or(failure)
            }
        }
    }

    /// Returns the versions that were deleted since `before`. Returns `None` unless the registry
    /// shows that the whole deletion has taken effect.
    async fn find_deleted(
        &self,
        registry: &mut RegistryClient,
        before: &SubjectVersions,
    ) -> Option<Vec<i32>> {
        let after = match self.fetch_selected(registry).await {
            Err(error) if error.code == Some(NO_SUCH_SUBJECT) => SubjectVersions::default(),
            after => after.ok()?,
        };
        let (targets, remaining) =
            if self.permanent { (&before.all, &after.all) } else { (&before.live, &after.live) };
        if targets.is_empty() || targets.iter().any(|version| remaining.contains(version)) {
            return None;
        }

        // The deletion also covers a version that was registered just before it.
        let added = after.all.iter().filter(|version| !before.all.contains(version));
        let added = added.filter(|version| !remaining.contains(version));
        Some(targets.iter().chain(added).copied().collect())
    }

    /// Fetches the subject's versions, or only that of `--version`.
    async fn fetch_selected(
        &self,
        registry: &mut RegistryClient,
    ) -> Result<SubjectVersions, RegistryError> {
        let mut selected = SubjectVersions::fetch(registry, &self.subject).await?;
        for versions in [&mut selected.all, &mut selected.live] {
            versions.retain(|version| self.version.is_none_or(|wanted| wanted == *version));
        }
        Ok(selected)
    }

    /// Returns the versions that [`Self::delete`] would delete.
    async fn preview(&self, registry: &mut RegistryClient) -> Result<Vec<i32>, CommandError> {
        let SubjectVersions { all, live } = self.fetch_selected(registry).await?;
        if self.permanent && !live.is_empty() {
            return Err(error_for_code(NOT_SOFT_DELETED, "it was not soft-deleted"));
        }
        let selected = if self.permanent { all } else { live };
        if selected.is_empty() {
            return Err(CommandError::refused(
                "there is no such version, or it is already deleted",
            ));
        }

        warn_not_previewed("the ACLs, the mode, and whether other schemas reference these");
        Ok(selected)
    }
}

/// The numbers of a subject's versions.
#[derive(Default)]
pub(super) struct SubjectVersions {
    pub(super) all: Vec<i32>,
    /// The versions that are not soft-deleted.
    pub(super) live: Vec<i32>,
}

impl SubjectVersions {
    pub(super) async fn fetch(
        registry: &mut RegistryClient,
        subject: &str,
    ) -> Result<Self, RegistryError> {
        let path = format!("/subjects/{}/versions", encode_subject(subject));
        let all = parse_versions(&registry.get(&format!("{path}?deleted=true")).await?)?;
        let live = match registry.get(&path).await {
            Err(error) if error.code == Some(NO_SUCH_SUBJECT) => Vec::new(),
            response => parse_versions(&response?)?,
        };
        Ok(Self { all, live })
    }
}

fn parse_versions(response: &Value) -> Result<Vec<i32>, CommandError> {
    let versions = response.as_array().and_then(|list| list.iter().map(as_i32).collect());
    versions.ok_or_else(|| malformed_response("list of versions"))
}
