//! `corelog serve`: loads the settings, and runs a broker.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use corelog_cli::CommandError;
use corelog_config::{NodeSettings, SETTING_KEYS, SettingFlags};
use corelog_host::listen_names::{NamesResolved, wait_for_names};
use corelog_host::sandbox::sandbox_hint;
use corelog_node::serve;

/// How many times in a row invalid settings with host names are read before the start fails. A DNS
/// lookup may fail between two that succeed.
const READ_ATTEMPTS_MAX: u32 = 3;

/// Run a broker. Settings come from defaults, then --config FILE, then the environment
/// (CORELOG_KAFKA__LISTEN is kafka.listen), then flags; a later one wins.
#[derive(Args)]
#[command(after_help = settings_help())]
pub(crate) struct ServeArgs {
    /// Settings in TOML (the keys below, and Kafka's broker configurations in the section broker),
    /// or Kafka's format if the name ends with .properties.
    #[arg(long, value_name = "FILE", env = "CORELOG_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: SettingFlags,
}

/// Formats the table of settings for the end of `--help`.
fn settings_help() -> String {
    let lines = SETTING_KEYS.iter().map(|key| format!("  {:<25}  {}", key.name, key.help));
    format!("Settings:\n{}", lines.collect::<Vec<_>>().join("\n"))
}

impl ServeArgs {
    /// Runs the broker until it stops, and returns the exit code of the process.
    pub(crate) fn run(&self) -> ExitCode {
        let served = self.load_settings().and_then(|settings| {
            serve(&settings).map_err(|end| CommandError {
                code: end.exit_code(),
                ..CommandError::refused(&end)
            })
        });

        match served {
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) => {
                let hint = sandbox_hint(&failure.message);
                CommandError { hint, ..failure }.report()
            }
        }
    }

    /// Reads the settings, and prints the notes and warnings about them.
    fn load_settings(&self) -> Result<NodeSettings, CommandError> {
        let explain_command = match &self.config {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };
        let (settings, lines) = self.read_settings(&explain_command)?;

        // The broker starts even if stdout is closed.
        let mut out = io::stdout().lock();
        let _ = lines.iter().try_for_each(|line| writeln!(out, "{line}"));
        Ok(settings)
    }

    /// Returns the settings with their notes and warnings. Waits until the host names of the
    /// listeners resolve, and reads the settings again if it had to wait.
    fn read_settings(
        &self,
        explain_command: &str,
    ) -> Result<(NodeSettings, Vec<String>), CommandError> {
        // A pipe would be empty the second time.
        let is_pipe = self.config.as_ref().is_some_and(|path| !path.is_file());
        let mut attempts = 0;

        loop {
            let mut sources = self.flags.load_sources(self.config.as_deref(), &env_variables());
            let names = sources.listen_names();
            let result =
                sources.finish(explain_command).map_err(|errors| invalid_settings(&errors));
            if names.is_empty() {
                return result;
            }

            attempts += 1;
            match wait_for_names(&names).map_err(CommandError::refused)? {
                NamesResolved::Immediately
                    if result.is_ok() || is_pipe || attempts == READ_ATTEMPTS_MAX =>
                {
                    return result;
                }
                NamesResolved::Immediately => {}
                NamesResolved::AfterWaiting if is_pipe => {
                    return Err(CommandError::refused(
                        "the names resolve now, and --config can't be read twice: start again",
                    ));
                }
                NamesResolved::AfterWaiting => attempts = 0,
            }
        }
    }
}

/// Returns all environment variables. Another program's variable may hold bytes that are not UTF-8;
/// they become U+FFFD.
pub(crate) fn env_variables() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value))).collect()
}

/// Builds a usage failure with one line per error.
pub(crate) fn invalid_settings(errors: &[String]) -> CommandError {
    CommandError::usage(errors.join("\ncorelog: "))
}
