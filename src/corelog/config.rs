//! `corelog config`: checks and explains a broker's settings without starting the broker.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{Failure, Format, Owner, print, print_json, run_command, table};
use corelog_node::{Flags, Sources, check_start, explain};
use serde_json::json;

use crate::serve::{refused, variables};

/// Check and explain the settings of a broker, without starting it.
#[derive(Args)]
pub(crate) struct Config/*>ConfigArgs*/ {
    #[command(subcommand)]
    command: Command,
}

/// The subcommands of `corelog config`.
#[derive(Subcommand)]
enum Command/*>ConfigCommand*/ {
    /// Check whether a broker would start on this machine with a file, and list the settings that
    /// have no effect. Reads the environment and flags too, as serve does.
    Check(Check),
    /// List every setting with its value and where that comes from.
    Explain(Explain),
}

/// The arguments of `corelog config check`.
#[derive(Args)]
struct Check/*>CheckArgs*/ {
    /// The settings file: TOML, or a Kafka server.properties.
    #[arg(env = "CORELOG_CONFIG")]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

/// The arguments of `corelog config explain`.
#[derive(Args)]
struct Explain/*>ExplainArgs*/ {
    /// The settings file: TOML, or a Kafka server.properties.
    #[arg(env = "CORELOG_CONFIG")]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

impl Config {
    /// Runs the subcommand. Root runs it as the user who owns the settings file.
    pub(crate) fn run(self) -> ExitCode {
        let (Command::Check(Check { file, .. }) | Command::Explain(Explain { file, .. })) =
            &self.command;
        let owner = file.as_deref().map(Owner::of_file).unwrap_or_default();
        owner
            .act(|| Ok(self.run_as_owner()))
            .unwrap_or_else(|failure| failure.tell())
    }

    /// Runs the subcommand after the switch to the owner of the settings file.
    fn run_as_owner(self) -> ExitCode {
        run_command(async {
            match self.command {
                Command::Check(check) => check.run().await,
                Command::Explain(explain) => explain.run().await,
            }
        })
    }
}

impl Check {
    /// Prints the warnings about the settings, or fails if a broker would not start with them.
    async fn run(self) -> Result<(), Failure> {
        let sources = self.flags.sources(self.file.as_deref(), &variables());
        let explain_command = match &self.file {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };
        let mut lines = check(sources, &explain_command).await?;
        let verdict = if lines.iter().any(|line| line.starts_with("warning:")) {
            "a node starts with these settings, but see the warnings above"
        } else {
            "the settings are good"
        };
        lines.push(verdict.into());
        print(&(lines.join("\n") + "\n"))
    }
}

impl Explain {
    /// Prints each setting with its value and source, then fails if the settings are invalid.
    async fn run(self) -> Result<(), Failure> {
        let mut sources = self.flags.sources(self.file.as_deref(), &variables());
        let rows = explain(&mut sources);
        if self.format == Format::Json {
            let rows = rows.iter().map(|row| {
                json!({
                    "name": row.name,
                    "value": row.value,
                    "from": row.from,
                    "without_effect": row.idle,
                    "note": row.note,
                })
            });
            print_json(&json!(rows.collect::<Vec<_>>()))?;
        } else {
            let cells = rows.into_iter().map(|row| {
                let note = row.idle.map(|reason| format!("; without effect: {reason}"));
                let from = row.from + &note.unwrap_or_default();
                vec![row.name, row.value.or(row.note).unwrap_or_default(), from]
            });
            print(&table(
                &["SETTING", "VALUE", "FROM"],
                &cells.collect::<Vec<_>>(),
            ))?;
        }
        // Report errors last, because the list shows where each invalid value comes from.
        check(sources, "").await.map(drop)
    }
}

/// Validates the settings, and returns the notes and warnings that a start would print.
/// `explain_command` is the command that these lines recommend for details.
async fn check/*>check_settings*/(sources: Sources, explain_command: &str) -> Result<Vec<String>, Failure> {
    let (settings, lines) = sources.finish(explain_command).map_err(|errors| refused(&errors))?;
    check_start(&settings)
        .await
        .map_err(|errors| refused(&errors))?;
    Ok(lines)
}
