//! `corelog config`: checks and explains a broker's settings without starting the broker.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{
    CommandError, FileOwner, OutputFormat, format_table, print, print_json, run_command,
};
use corelog_config::{SettingFlags, explain};
use corelog_node::{check_configuration, check_jaas_passwords, check_secret_files, check_start};
use serde_json::json;

use crate::serve::{env_variables, invalid_settings};

/// Check and explain the settings of a broker, without starting it.
#[derive(Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

/// The subcommands of `corelog config`.
#[derive(Subcommand)]
enum ConfigCommand {
    /// Check whether a broker would start on this machine with a file, and list the settings that
    /// have no effect. Reads the environment and flags too, as serve does. Run it before an
    /// upgrade: it names the files and passwords that need a change.
    Check(CheckArgs),
    /// List every setting with its value and where that comes from.
    Explain(ExplainArgs),
}

/// The arguments of `corelog config check`.
#[derive(Args)]
struct CheckArgs {
    #[command(flatten)]
    file: FileArgs,
    #[command(flatten)]
    flags: SettingFlags,
}

/// The arguments of `corelog config explain`.
#[derive(Args)]
struct ExplainArgs {
    #[command(flatten)]
    file: FileArgs,
    #[command(flatten)]
    flags: SettingFlags,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// The two ways to name the settings file.
#[derive(Args)]
struct FileArgs {
    /// The settings file: TOML, or Kafka's format if the name ends with .properties.
    #[arg(env = "CORELOG_CONFIG")]
    file: Option<PathBuf>,
    /// The same, as serve takes it.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl FileArgs {
    fn path(&self) -> Option<&Path> {
        self.config.as_deref().or(self.file.as_deref())
    }
}

impl ConfigArgs {
    /// Runs the subcommand. Root runs it as the user who owns the settings file.
    pub(crate) fn run(self) -> ExitCode {
        let (ConfigCommand::Check(CheckArgs { file, .. })
        | ConfigCommand::Explain(ExplainArgs { file, .. })) = &self.command;
        let owner = file.path().map(FileOwner::for_file).unwrap_or_default();
        owner.run_as(|| Ok(self.run_as_owner())).unwrap_or_else(|failure| failure.report())
    }

    /// Runs the subcommand after the switch to the owner of the settings file.
    fn run_as_owner(self) -> ExitCode {
        run_command(async {
            match self.command {
                ConfigCommand::Check(check) => check.run().await,
                ConfigCommand::Explain(explain) => explain.run().await,
            }
        })
    }
}

impl CheckArgs {
    /// Prints the warnings about the settings, or fails if a broker would not start with them.
    async fn run(self) -> Result<(), CommandError> {
        let sources = self.flags.load_sources(self.file.path(), &env_variables());
        let explain_command = match self.file.path() {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };

        let loaded = sources.valid_settings();
        let file_errors = check_secret_files(&loaded);
        let start = match sources.finish(&explain_command) {
            Ok((settings, notices)) if file_errors.is_empty() => {
                check_start(&settings).await.map(|host_lines| [notices, host_lines].concat())
            }
            finished => Err([finished.err().unwrap_or_default(), file_errors].concat()),
        };
        let mut lines = match (start, check_jaas_passwords(&loaded)) {
            (Ok(lines), Ok(warnings)) => [lines, warnings].concat(),
            (start, passwords) => {
                let errors = [start, passwords].map(|result| result.err().unwrap_or_default());
                return Err(invalid_settings(&errors.concat()));
            }
        };

        let verdict = if lines.iter().any(|line| line.starts_with("warning:")) {
            "a node starts with these settings, but see the warnings above"
        } else {
            "the settings are good"
        };
        lines.push(verdict.into());
        print(&(lines.join("\n") + "\n"))
    }
}

impl ExplainArgs {
    /// Prints each setting with its value and source, then fails if the settings are invalid.
    async fn run(self) -> Result<(), CommandError> {
        let mut sources = self.flags.load_sources(self.file.path(), &env_variables());
        let rows = explain(&mut sources);

        if self.format == OutputFormat::Json {
            let rows = rows.iter().map(|row| {
                json!({
                    "name": row.name,
                    "value": row.value,
                    "from": row.origin,
                    "without_effect": row.ignored_reason,
                    "note": row.default_note,
                })
            });
            print_json(&json!(rows.collect::<Vec<_>>()))?;
        } else {
            let cells = rows.into_iter().map(|row| {
                let note = row.ignored_reason.map(|reason| format!("; without effect: {reason}"));
                let from = row.origin + &note.unwrap_or_default();
                vec![row.name, row.value.or(row.default_note).unwrap_or_default(), from]
            });
            print(&format_table(&["SETTING", "VALUE", "FROM"], &cells.collect::<Vec<_>>()))?;
        }

        // Report errors last, because the list shows where each invalid value comes from.
        let (settings, _) = sources.finish("").map_err(|errors| invalid_settings(&errors))?;
        check_configuration(&settings).await.map_err(|errors| invalid_settings(&errors))
    }
}
