//! corelog: an event broker for dedicated Linux servers, and its command line.

// They panic where nobody listens any more, and that ends the process.
#![deny(clippy::print_stdout, clippy::print_stderr)]

use std::process::ExitCode;

use clap::Subcommand;
use corelog_cli::Local;

mod config;
mod join_tokens;
mod migration;
mod offline;
mod security;
mod serve;
mod tuning;
mod tuning_report;

/// Each core frees most of what it allocates itself: one heap per thread, without locks.
#[global_allocator]
static ALLOCATOR: corelog_rt::Allocator = corelog_rt::Allocator;

/// What is done on the node itself.
#[derive(Subcommand)]
enum OnTheNode {
    /// Run a broker.
    Serve(Box<serve::Serve>),
    Config(Box<config::Config>),
    Log(offline::Log),
    Security(security::Security),
    Tune(tuning::Tune),
}

impl Local for OnTheNode {
    fn run(self) -> ExitCode {
        match self {
            Self::Serve(serve) => serve.run(),
            Self::Config(config) => config.run(),
            Self::Log(log) => log.run(),
            Self::Security(security) => security.run(),
            Self::Tune(tune) => tune.run(),
        }
    }
}

fn main() -> ExitCode {
    corelog_cli::run::<OnTheNode>()
}
