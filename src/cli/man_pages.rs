//! `corelog man-pages`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::common::{Failure, run};

/// Write the help of each command as a page for man(1).
#[derive(Args)]
#[command(after_help = "For example: corelog man-pages /usr/local/share/man/man1")]
pub(crate) struct ManPages {
    /// The folder for the pages. It is made if it is missing.
    dir: PathBuf,
}

impl ManPages {
    pub(crate) fn run(self, command: clap::Command) -> ExitCode {
        let written = std::fs::create_dir_all(&self.dir)
            .and_then(|()| clap_mangen::generate_to(command, &self.dir))
            .map_err(|e| Failure::refused(format!("write to {}: {e}", self.dir.display())));
        run(async move { written })
    }
}
