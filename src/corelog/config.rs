//! `corelog config`: what a broker would make of its settings.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{Failure, Format, Owner, print, print_json, run_command, table};
use corelog_node::{Flags, Sources, check_start, explain};
use serde_json::json;

use crate::serve::{refused, variables};

/// Check and explain the settings of a broker, without starting it.
#[derive(Args)]
pub(crate) struct Config {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Say whether a broker would start on this machine with a file, and which of its settings have no effect. Reads the
    /// environment and flags too, as serve does.
    Check(Check),
    /// List every setting with its value and where that comes from.
    Explain(Explain),
}

#[derive(Args)]
struct Check {
    /// In TOML, or a server.properties of Kafka's.
    #[arg(env = "CORELOG_CONFIG")]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

#[derive(Args)]
struct Explain {
    /// In TOML, or a server.properties of Kafka's.
    #[arg(env = "CORELOG_CONFIG")]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

impl Config {
    pub(crate) fn run(self) -> ExitCode {
        let (Command::Check(Check { file, .. }) | Command::Explain(Explain { file, .. })) =
            &self.command;
        let owner = file.as_deref().map(Owner::of_file).unwrap_or_default();
        owner
            .act(|| Ok(self.run_as_owner()))
            .unwrap_or_else(|failure| failure.tell())
    }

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
    async fn run(self) -> Result<(), Failure> {
        let sources = self.flags.sources(self.file.as_deref(), &variables());
        let command = match &self.file {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };
        let mut lines = check(sources, &command).await?;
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
                let note = row.idle.map(|why| format!("; without effect: {why}"));
                let from = row.from + &note.unwrap_or_default();
                vec![row.name, row.value.or(row.note).unwrap_or_default(), from]
            });
            print(&table(
                &["SETTING", "VALUE", "FROM"],
                &cells.collect::<Vec<_>>(),
            ))?;
        }
        // What is wrong is told last: the list says where each value stands.
        check(sources, "").await.map(drop)
    }
}

/// The lines that a start would print, or why it would be refused. `explain` is the command that tells more.
async fn check(sources: Sources, explain: &str) -> Result<Vec<String>, Failure> {
    let (settings, lines) = sources.finish(explain).map_err(|wrong| refused(&wrong))?;
    check_start(&settings)
        .await
        .map_err(|wrong| refused(&wrong))?;
    Ok(lines)
}
