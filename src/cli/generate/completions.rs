//! `corelog completions`: generates completion scripts for shells.

use std::process::ExitCode;

use clap::Args;
use clap_complete::{Shell, generate};

use crate::output::print::print;
use crate::process::runtime::run;

/// Print a completion script for a shell.
#[derive(Args)]
#[command(after_help = "For example: corelog completions bash > /etc/bash_completion.d/corelog")]
pub(crate) struct CompletionsArgs {
    #[arg(value_enum)]
    shell: Shell,
}

impl CompletionsArgs {
    pub(crate) fn run(self, mut command: clap::Command) -> ExitCode {
        let mut script = Vec::new();
        generate(self.shell, &mut command, "corelog", &mut script);
        run(async move { print(&String::from_utf8_lossy(&script)) })
    }
}
