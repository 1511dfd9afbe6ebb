//! `corelog serve`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use corelog_cli::Failure;
use corelog_node::{Flags, KEYS, Settings, serve};

/// Run a broker. Settings come from defaults, then --config FILE, then the environment
/// (CORELOG_KAFKA__LISTEN is kafka.listen), then flags; a later one wins.
#[derive(Args)]
#[command(after_help = keys())]
pub(crate) struct Serve {
    /// Settings in TOML (the keys below, and Kafka's broker configurations in the section broker), or a
    /// server.properties of Kafka's.
    #[arg(long, value_name = "FILE", env = "CORELOG_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    flags: Flags,
}

/// The table of settings, for the end of the help.
fn keys() -> String {
    let lines = KEYS
        .iter()
        .map(|key| format!("  {:<26} {}", key.name, key.help));
    format!("Settings:\n{}", lines.collect::<Vec<_>>().join("\n"))
}

impl Serve {
    pub(crate) fn run(&self) -> ExitCode {
        let settings = match self.settings() {
            Ok(settings) => settings,
            Err(wrong) => return refused(&wrong).tell(),
        };
        match serve(&settings) {
            Ok(()) => ExitCode::SUCCESS,
            Err(end) => {
                let code = end.exit_code();
                Failure {
                    code,
                    ..Failure::refused(end.words())
                }
                .tell()
            }
        }
    }

    fn settings(&self) -> Result<Settings, Vec<String>> {
        let sources = self.flags.sources(self.config.as_deref(), &variables());
        let explain = match &self.config {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };
        let (settings, lines) = sources.finish(&explain)?;
        // Nobody may listen, and the broker starts all the same.
        let mut out = io::stdout().lock();
        let _ = lines.iter().try_for_each(|line| writeln!(out, "{line}"));
        Ok(settings)
    }
}

/// The environment. Any program's variable may hold bytes that are not UTF-8; they become U+FFFD.
pub(crate) fn variables() -> Vec<(String, String)> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    std::env::vars_os()
        .map(move |(name, value)| (text(name), text(value)))
        .collect()
}

/// A line for each fault.
pub(crate) fn refused(wrong: &[String]) -> Failure {
    Failure::usage(wrong.join("\ncorelog: "))
}
