//! `corelog serve`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use corelog_cli::Failure;
use corelog_node::{Flags, KEYS, Names, Settings, sandbox_hint, serve, wait_for_names};

/// A look-up may fail between two that succeed. So settings with host names are refused only so many times in a row.
const REFUSALS_MAX: u32 = 3;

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
        .map(|key| format!("  {:<25}  {}", key.name, key.help));
    format!("Settings:\n{}", lines.collect::<Vec<_>>().join("\n"))
}

impl Serve {
    pub(crate) fn run(&self) -> ExitCode {
        let served = self.settings().and_then(|settings| {
            serve(&settings).map_err(|end| Failure {
                code: end.exit_code(),
                ..Failure::refused(&end)
            })
        });
        match served {
            Ok(()) => ExitCode::SUCCESS,
            Err(failure) => {
                let hint = sandbox_hint(&failure.message);
                Failure { hint, ..failure }.tell()
            }
        }
    }

    fn settings(&self) -> Result<Settings, Failure> {
        let explain = match &self.config {
            Some(path) => format!("corelog config explain {}", path.display()),
            None => "corelog config explain".into(),
        };
        let (settings, lines) = self.read(&explain)?;
        // Nobody may listen, and the broker starts all the same.
        let mut out = io::stdout().lock();
        let _ = lines.iter().try_for_each(|line| writeln!(out, "{line}"));
        Ok(settings)
    }

    /// Reads the settings, and again if a name on which to listen was late.
    fn read(&self, explain: &str) -> Result<(Settings, Vec<String>), Failure> {
        // A pipe would be empty the second time.
        let is_pipe = self.config.as_ref().is_some_and(|path| !path.is_file());
        let mut refusals = 0;
        loop {
            let mut sources = self.flags.sources(self.config.as_deref(), &variables());
            let names = sources.listen_names();
            let read = sources.finish(explain).map_err(|wrong| refused(&wrong));
            if names.is_empty() {
                return read;
            }
            refusals += 1;
            match wait_for_names(&names).map_err(Failure::refused)? {
                Names::AtOnce if read.is_ok() || is_pipe || refusals == REFUSALS_MAX => {
                    return read;
                }
                Names::AtOnce => {}
                Names::Late if is_pipe => {
                    return Err(Failure::refused(
                        "the names resolve now, and --config can't be read twice: start again",
                    ));
                }
                Names::Late => refusals = 0,
            }
        }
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
