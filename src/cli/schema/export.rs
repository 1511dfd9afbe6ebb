//! `corelog schema export`, which prints a registry's versions and settings as one JSON document.
//!
//! | key | value |
//! |---|---|
//! | `config` | the global settings, as `GET /config` returns them |
//! | `subjects` | per subject or context: its own `config` and `mode`, if it has them |
//! | `versions` | all versions, as `GET /subjects/S/versions/N` returns them, with `deleted` |

use std::collections::BTreeSet;

use clap::Args;
use corelog_schema::{GLOBAL_CONTEXT, context_of};
use serde_json::{Map, Value, json};

use super::flags::SchemaCommonArgs;
use super::settings::is_unset;
use super::subjects::SubjectVersions;
use crate::output::error::CommandError;
use crate::output::print::{print_json, print_stderr};
use crate::output::terminal::{escape_line, pluralize};
use crate::registry::client::{RegistryClient, RegistryError, encode_subject, malformed_response};
use crate::registry::schemas::SubjectVersion;

/// The arguments of `corelog schema export`.
#[derive(Args)]
pub(super) struct ExportArgs {
    #[command(flatten)]
    common: SchemaCommonArgs,
}

impl ExportArgs {
    /// Prints the document once it is complete, so that a failure leaves no part of one.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let mut registry = self.common.client().await?;
        let subjects = list_subjects(&mut registry).await?;

        let mut settings = Map::new();
        let mut contexts = BTreeSet::from_iter(subjects.iter().map(|name| context_of(name)));
        contexts.remove("");
        for scope in contexts.into_iter().chain(subjects.iter().map(String::as_str)) {
            let config = fetch_own_setting(&mut registry, "config", scope).await?;
            if subjects.contains(scope) {
                check_not_alias(scope, &config)?;
            }

            let mode = fetch_own_setting(&mut registry, "mode", scope).await?;
            if !config.is_null() || !mode.is_null() {
                settings.insert(scope.into(), json!({ "config": config, "mode": mode["mode"] }));
            }
        }

        let mut versions = Vec::new();
        for subject in &subjects {
            versions.extend(fetch_versions(&mut registry, subject).await?);
        }

        // Registries report the default level here even if nothing is set.
        let shared = fetch_own_setting(&mut registry, "config", GLOBAL_CONTEXT).await?;
        if !shared.is_null() && shared != json!({ "compatibilityLevel": "BACKWARD" }) {
            settings.insert(GLOBAL_CONTEXT.into(), json!({ "config": shared, "mode": null }));
        }

        let config = registry.get("/config").await?;
        let version_count = pluralize(versions.len(), "version");
        print_json(&json!({ "config": config, "subjects": settings, "versions": versions }))?;
        print_stderr(&format!(
            "Exported {version_count} of {}",
            pluralize(subjects.len(), "subject")
        ));
        Ok(())
    }
}

/// Returns the own `config` or `mode` of a subject or a context, or else null.
pub(super) async fn fetch_own_setting(
    registry: &mut RegistryClient,
    route: &str,
    scope: &str,
) -> Result<Value, RegistryError> {
    match registry.get(&format!("/{route}/{}?defaultToGlobal=false", encode_subject(scope))).await {
        Err(error) if is_unset(&error) => Ok(Value::Null),
        response => response,
    }
}

/// Fails if the requests for the versions of a subject with this config would reach another one.
pub(super) fn check_not_alias(subject: &str, config: &Value) -> Result<(), CommandError> {
    let Some(target) = config["alias"].as_str().filter(|target| !target.is_empty()) else {
        return Ok(());
    };

    Err(CommandError::refused(escape_line(&format!(
        "{subject} is an alias of {target}, so its own versions can't be reached: remove the alias \
         for the move, and set it again afterwards"
    ))))
}

/// Returns the subjects of all contexts, including the soft-deleted ones.
async fn list_subjects(registry: &mut RegistryClient) -> Result<BTreeSet<String>, CommandError> {
    let mut subjects = BTreeSet::new();
    // Some registries limit the length of a list, and others ignore its offset.
    loop {
        let known_count = subjects.len();
        let page = registry.get(&format!("/subjects?deleted=true&offset={known_count}")).await?;
        let names = page.as_array().ok_or_else(|| malformed_response("list"))?;
        subjects.extend(names.iter().filter_map(Value::as_str).map(str::to_owned));
        if subjects.len() == known_count {
            return Ok(subjects);
        }
    }
}

async fn fetch_versions(
    registry: &mut RegistryClient,
    subject: &str,
) -> Result<Vec<Value>, CommandError> {
    let numbers = SubjectVersions::fetch(registry, subject).await?;

    let mut versions = Vec::new();
    for &number in &numbers.all {
        let wanted = SubjectVersion { subject: subject.to_owned(), version: Some(number) };
        let mut version = registry.get(&format!("{}?deleted=true", wanted.path())).await?;
        if !version.is_object() {
            return Err(malformed_response("version"));
        }

        version["subject"] = subject.into();
        version["deleted"] = (!numbers.live.contains(&number)).into();
        versions.push(version);
    }
    Ok(versions)
}
