//! The subcommands of `corelog mirror`, between two simulated clusters.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use corelog_client::{Client, Options};
use corelog_mirror::switch::{Failback, Failover, Plan, Promotion};
use corelog_mirror::{Difference, DifferenceKind, RunOptions, Selection, Sides, Status};
use corelog_rt::{Runtime, Shared};

use crate::Task;
use crate::client_process::ClientProcess;
use crate::sockets::Dialer;

/// The value of `--timeout`.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(12);

type Fallible<T> = Result<T, Box<dyn Error>>;

/// The arguments that all subcommands share. Each call is a process, which a drop kills.
#[derive(Clone)]
pub struct MirrorCommands {
    pub source: Vec<SocketAddr>,
    pub destination: Vec<SocketAddr>,
    pub patterns: Vec<String>,
    pub follow_deletes: bool,
}

/// A subcommand that changes which cluster takes the writes, or turns the way back on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Switch {
    Promote,
    PromoteReverse,
    Failback,
    Failover,
}

/// What switches have printed, also those that were killed or failed later.
#[derive(Clone, Default, Debug)]
pub struct SwitchOutput {
    pub differences: Vec<Difference>,
    pub lines: Vec<String>,
}

impl MirrorCommands {
    /// `mirror run`.
    pub fn run(&self, rt: &Runtime) -> Task<Result<(), String>> {
        self.process(rt, async |commands, dialer| {
            let options = RunOptions {
                topics: Selection::parse(&commands.patterns)?,
                acls: false,
                follow_deletes: commands.follow_deletes,
                rate: None,
                replicas: None,
            };
            Ok(corelog_mirror::run(commands.sides(&dialer).await?, options).await?)
        })
    }

    /// `mirror status`.
    pub fn status(&self, rt: &Runtime) -> Task<Result<Status, String>> {
        self.process(rt, async |commands, dialer| {
            Ok(corelog_mirror::status(&commands.destination(&dialer).await?, None).await?)
        })
    }

    /// Plans and runs a switch, with these values of `--accept`.
    pub fn switch(
        &self,
        rt: &Runtime,
        switch: Switch,
        accept: Vec<DifferenceKind>,
        output: Shared<SwitchOutput>,
    ) -> Task<Result<(), String>> {
        self.process(rt, async move |commands, dialer| {
            let print = |plan: Plan| {
                output.with(|output| {
                    output.differences.extend(plan.differences.clone());
                    output
                        .lines
                        .extend(plan.lines.iter().map(ToString::to_string));
                });
                plan
            };
            let patterns = &commands.patterns;
            let lines = match switch {
                Switch::Promote | Switch::PromoteReverse => {
                    let command = Promotion {
                        sides: commands.sides(&dialer).await?,
                        reverse: switch == Switch::PromoteReverse,
                        no_fence: false,
                        principal: None,
                        timeout: SWITCH_TIMEOUT,
                        accept,
                    };
                    command.run(print(command.plan(patterns).await?)).await?
                }
                Switch::Failback => {
                    let command = Failback {
                        sides: commands.sides(&dialer).await?,
                        new_offsets: false,
                        timeout: SWITCH_TIMEOUT,
                        accept,
                    };
                    command.run(print(command.plan(patterns).await?)).await?
                }
                Switch::Failover => {
                    let command = Failover {
                        destination: commands.destination(&dialer).await?,
                    };
                    command.run(print(command.plan(patterns).await?)).await?
                }
            };
            output.with(|output| output.lines.extend(lines.iter().map(ToString::to_string)));
            Ok(())
        })
    }

    fn process<T: 'static>(
        &self,
        rt: &Runtime,
        main: impl AsyncFnOnce(Self, Dialer) -> Fallible<T> + 'static,
    ) -> Task<Result<T, String>> {
        let (process, dialer) = ClientProcess::new(rt);
        let mut main = Box::pin(main(self.clone(), dialer));
        Box::pin(async move {
            // A local variable is dropped before `main`, so the sockets close in their own order.
            let mut process = process;
            process
                .run(main.as_mut())
                .await
                .map_err(|error| error.to_string())
        })
    }

    async fn destination(&self, dialer: &Dialer) -> Fallible<Client> {
        Ok(dialer.client(&self.destination, Options::default()).await?)
    }

    async fn sides(&self, dialer: &Dialer) -> Fallible<Sides> {
        let destination = self.destination(dialer).await?;
        let source = dialer.client(&self.source, Options::default()).await?;
        Ok(Sides::of(source, destination).await?)
    }
}
