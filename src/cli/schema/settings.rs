//! `corelog schema compatibility` and `mode`: the settings of a registry or of one subject.

use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::json;

use super::flags::{SchemaCommonArgs, parse_subject};
use crate::output::error::CommandError;
use crate::registry::client::{
    DeleteOutcome, NO_SUCH_SUBJECT, RegistryClient, RegistryError, encode_subject,
    malformed_response,
};

const LEVELS: [&str; 7] = [
    "backward",
    "backward_transitive",
    "forward",
    "forward_transitive",
    "full",
    "full_transitive",
    "none",
];
const MODES: [&str; 3] = ["readwrite", "readonly", "import"];

/// The names of one setting in the REST interface.
struct RegistrySetting {
    /// The name in the output, and in the body of a change.
    name: &'static str,
    path: &'static str,
    /// The key of the value in the response to a read.
    response_key: &'static str,
}

const COMPATIBILITY: RegistrySetting =
    RegistrySetting { name: "compatibility", path: "/config", response_key: "compatibilityLevel" };
const MODE: RegistrySetting = RegistrySetting { name: "mode", path: "/mode", response_key: "mode" };

/// The arguments of `corelog schema compatibility`.
#[derive(Args)]
pub(super) struct CompatibilityArgs {
    /// The new level. With backward, a new schema must read the latest one's records; forward is
    /// the reverse, and full is both. The transitive levels compare with all versions.
    #[arg(ignore_case = true, conflicts_with = "unset", value_parser = PossibleValuesParser::new(LEVELS))]
    level: Option<String>,
    #[command(flatten)]
    scope: SettingScopeArgs,
}

/// The arguments of `corelog schema mode`.
#[derive(Args)]
pub(super) struct ModeArgs {
    /// The new mode.
    #[arg(ignore_case = true, conflicts_with = "unset", value_parser = PossibleValuesParser::new(MODES))]
    mode: Option<String>,
    /// Begin an import although there are schemas already.
    #[arg(long, requires = "mode")]
    force: bool,
    #[command(flatten)]
    scope: SettingScopeArgs,
}

/// The flags that select a subject's setting in place of the global one.
#[derive(Args)]
struct SettingScopeArgs {
    /// Only this subject. Default: the global setting, for all subjects without their own.
    #[arg(long, value_parser = parse_subject)]
    subject: Option<String>,
    /// Remove the subject's own setting, so that the global one applies.
    #[arg(long, requires = "subject")]
    unset: bool,
    #[command(flatten)]
    common: SchemaCommonArgs,
}

impl CompatibilityArgs {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        self.scope.show_or_change(&COMPATIBILITY, self.level, "").await
    }
}

impl ModeArgs {
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let query = if self.force { "?force=true" } else { "" };
        self.scope.show_or_change(&MODE, self.mode, query).await
    }
}

impl SettingScopeArgs {
    /// Makes the change, if there is one, and prints the value that applies. `query` ends the URL
    /// that sets `new_value`.
    async fn show_or_change(
        &self,
        setting: &RegistrySetting,
        new_value: Option<String>,
        query: &str,
    ) -> Result<(), CommandError> {
        let mut registry = self.common.client().await?;
        let RegistrySetting { name, path, response_key } = *setting;
        let (path, scope) = match &self.subject {
            Some(subject) => (format!("{path}/{}", encode_subject(subject)), subject.as_str()),
            None => (path.to_owned(), "the registry"),
        };
        let outcome = |value: &str| json!({ "subject": self.subject, name: value });

        if let Some(value) = new_value.map(|value| value.to_ascii_uppercase()) {
            let change = json!({ name: value });
            let response =
                registry.request("PUT", &format!("{path}{query}"), Some(&change)).await?;
            if response[name] != change[name] {
                return Err(malformed_response(name));
            }

            let line = format!("Set the {name} of {scope} to {value}");
            return self.common.print_outcome(&outcome(&value), &line);
        }
        if self.unset {
            unset_setting(&mut registry, &path).await?;
        }

        let response = registry.get(&format!("{path}?defaultToGlobal=true")).await?;
        let value = response[response_key].as_str().ok_or_else(|| malformed_response(name))?;
        let line = if self.unset {
            format!("Unset the {name} of {scope}: the global {value} applies")
        } else {
            value.to_owned()
        };
        self.common.print_outcome(&outcome(value), &line)
    }
}

/// Removes the subject's own setting at `path`, if it has one.
pub(super) async fn unset_setting(
    registry: &mut RegistryClient,
    path: &str,
) -> Result<(), CommandError> {
    let own_path = format!("{path}?defaultToGlobal=false");
    match registry.get(&own_path).await {
        Err(error) if is_unset(&error) => return Ok(()),
        response => drop(response?),
    }

    match registry.delete(path).await {
        Ok(DeleteOutcome::Confirmed(_)) => Ok(()),
        Ok(DeleteOutcome::Unknown(failure)) => match registry.get(&own_path).await {
            Err(error) if is_unset(&error) => Ok(()),
            _ => Err(failure),
        },
        Err(error) if is_unset(&error) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether the error reports a subject without its own level (40408) or mode (40409).
pub(super) fn is_unset(error: &RegistryError) -> bool {
    matches!(error.code, Some(NO_SUCH_SUBJECT | 40408 | 40409))
}
