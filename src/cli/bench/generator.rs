//! `corelog bench generator`: generates a share of another command's load.

use clap::Args;
use corelog_bench::AssignedLoad;

use super::invocation::{to_command_error, with_security_fallback};
use super::load::resolve_driver_route;
use crate::connection::credentials::CredentialArgs;
use crate::output::error::CommandError;

/// Generate a share of the load of a benchmark that runs elsewhere. --generator starts this
/// command. It takes orders only on its standard input, and stops when that closes.
#[derive(Args)]
pub(super) struct BenchGeneratorArgs {
    #[command(flatten)]
    credentials: CredentialArgs,
}

impl BenchGeneratorArgs {
    pub(super) fn run(self) -> Result<(), CommandError> {
        let load = AssignedLoad::receive().map_err(|error| to_command_error(&error))?;

        let target = load.target();
        let route =
            resolve_driver_route(target.bootstrap.clone(), target.driver, &self.credentials)?;
        with_security_fallback(&route, |security| load.generate(security))
    }
}
