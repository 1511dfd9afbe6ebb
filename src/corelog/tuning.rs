//! `corelog tune`: its arguments, the broker's settings, and what it prints. The crate `corelog-tune` does the work.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{Failure, Format, Latency, Owner, latencies, print, print_json, run_command};
use corelog_node::{CoreChoice, Sources};
use corelog_tune::{Broker, Cores, Error, Host, Kind, Selection, apply, survey, undo};
use serde_json::{Value, json};

use crate::serve::refused;
use crate::tuning_report::{self as report, UNIT};

/// The package's settings, and the folder in which its unit starts the broker.
const PACKAGE_CONFIG: &str = "/etc/corelog/corelog.toml";
pub(crate) const PACKAGE_FOLDER: &str = "/var/lib/corelog";

/// Compare this host with what a dedicated one should set, and change it. Without a command: check.
#[derive(Args)]
pub(crate) struct Tune {
    #[command(subcommand)]
    command: Option<Command>,
    /// The broker's settings, for its data directory and cores. Without it: /etc/corelog/corelog.toml, if that exists.
    #[arg(long, global = true, value_name = "FILE", env = "CORELOG_CONFIG")]
    config: Option<PathBuf>,
    /// The broker's data directory, if the settings don't have it.
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<String>,
    /// The broker's cores, if the settings don't have them.
    #[arg(long, global = true, value_name = "LIST|N")]
    cores: Option<String>,
    /// Leave out these settings, by the ids that `check --all` lists.
    #[arg(long, global = true, value_name = "ID,…", value_delimiter = ',')]
    skip: Vec<String>,
    /// Take sys, proc, etc and var from this folder: a made-up host, to try the command on.
    #[arg(long, global = true, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// Also measure latency for some seconds: before and after apply or undo, and once with check.
    #[arg(long, global = true)]
    measure: bool,
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value = "text")]
    format: Format,
}

#[derive(Subcommand)]
enum Command {
    /// List the settings that deviate. Changes nothing and needs no root; exit code 1 if a setting deviates.
    Check {
        #[command(flatten)]
        only: Only,
        /// List every setting, with its status and its id.
        #[arg(long)]
        all: bool,
    },
    /// Save the present values, and set the proposed ones until the next reboot. Lists what is left to do by hand.
    Apply(Only),
    /// Bring back the values from before the first apply since the host has booted.
    Undo(Only),
    /// Say of each setting why it is proposed, what it risks, and whether it survives a reboot.
    Explain {
        /// Ids of settings, or parts of ids such as io_uring. Without it: all.
        #[arg(value_name = "ID")]
        ids: Vec<String>,
    },
}

#[derive(Args)]
struct Only {
    /// Ids of settings. Without it: all.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
}

/// What `--measure` has found. Both are empty without it, and `after` is where nothing was changed.
#[derive(Default)]
struct Measured {
    before: Vec<Latency>,
    after: Vec<Latency>,
}

impl Tune {
    pub(crate) fn run(self) -> ExitCode {
        run_command(async {
            let host = Host::at(&self.root).map_err(failure)?;
            let selected = |chosen: Result<Selection, Error>| {
                chosen.and_then(|s| s.without(&self.skip)).map_err(failure)
            };
            let only = |only: &Only| selected(Selection::only(&only.ids));
            match &self.command {
                None => self.check(&host, &selected(Selection::only(&[]))?),
                Some(Command::Check { only: ids, .. }) => self.check(&host, &only(ids)?),
                Some(Command::Apply(ids)) => self.apply(&host, &only(ids)?),
                Some(Command::Undo(ids)) => self.undo(&host, &only(ids)?),
                Some(Command::Explain { ids }) => {
                    self.explain(&host, &selected(Selection::matching(ids))?)
                }
            }
        })
    }

    fn check(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        let broker = self.broker(host)?;
        let found = survey(host, &broker, selection);
        let measured = Measured {
            before: self.latencies(host)?,
            after: Vec::new(),
        };
        let text = match self.command {
            Some(Command::Check { all: true, .. }) => report::all_settings(&found.findings),
            _ => report::deviations(&found.findings),
        };
        let text = text + &report::place(&broker, &found);
        self.print(text, report::survey_json(&broker, &found), &measured)?;
        report::verdict(&found.findings, host.check_may_change().err())
    }

    fn explain(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        if self.measure {
            return Err(Failure::usage("--measure goes with check, apply or undo"));
        }
        let broker = self.broker(host)?;
        let found = survey(host, &broker, selection);
        let json = report::survey_json(&broker, &found);
        self.print(
            report::explanations(&found.findings),
            json,
            &Measured::default(),
        )
    }

    fn apply(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        host.check_may_change().map_err(failure)?;
        let broker = self.broker(host)?;
        let before = self.latencies(host)?;
        let applied = apply(host, &broker, selection).map_err(failure)?;
        let (measured, has_measured) = self.measure_again(host, before);
        let text = report::applied(&applied, host.is_enabled(UNIT));
        self.print(text, report::applied_json(&applied), &measured)?;
        report::failures(&applied.outcomes).and(has_measured)
    }

    /// Reads the broker's settings only to measure: a fault in them must not stand in the way.
    fn undo(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        host.check_may_change().map_err(failure)?;
        let before = self.latencies(host)?;
        let undone = undo(host, selection).map_err(failure)?;
        let (measured, has_measured) = self.measure_again(host, before);
        let text = report::undone(&undone, host.is_enabled(UNIT));
        self.print(text, report::undone_json(&undone), &measured)?;
        report::failures(&undone.outcomes).and(has_measured)
    }

    /// The host is changed by now, so a failure is told only after the changes.
    fn measure_again(&self, host: &Host, before: Vec<Latency>) -> (Measured, Result<(), Failure>) {
        let (after, result) = match self.latencies(host) {
            Ok(after) => (after, Ok(())),
            Err(failure) => {
                let code = corelog_cli::EXIT_PARTIAL;
                (Vec::new(), Err(Failure { code, ..failure }))
            }
        };
        (Measured { before, after }, result)
    }

    /// Empty without `--measure`.
    fn latencies(&self, host: &Host) -> Result<Vec<Latency>, Failure> {
        if !self.measure {
            return Ok(Vec::new());
        }
        let broker = self.broker(host)?;
        let cpus = survey(host, &broker, &Selection::default()).cpus;
        let data = host.path(&broker.data);
        let folder = data.ancestors().find(|folder| folder.is_dir());
        latencies(folder.unwrap_or(&data), &cpus).map_err(|error| Failure {
            hint: Some("--measure writes 64 MiB to the data directory, with direct I/O.".into()),
            ..Failure::refused(error)
        })
    }

    fn print(&self, text: String, mut json: Value, measured: &Measured) -> Result<(), Failure> {
        let Measured { before, after } = measured;
        if self.format == Format::Text {
            return print(&(text + &report::latencies(before, after)));
        }
        if self.measure {
            json["latency"] = json!({ "before": before, "after": after });
        }
        print_json(&json)
    }

    /// The data directory and the cores, from the same sources as `serve` takes them.
    fn broker(&self, host: &Host) -> Result<Broker, Failure> {
        let packaged = host.path(PACKAGE_CONFIG);
        let owner = Owner::of_file(self.config.as_ref().unwrap_or(&packaged));
        owner.act(|| self.read_broker(packaged))
    }

    fn read_broker(&self, packaged: PathBuf) -> Result<Broker, Failure> {
        let is_there = match std::fs::File::open(&packaged) {
            Ok(_) => true,
            // A user who may not read it can name the data directory instead.
            Err(error) => error.kind() != std::io::ErrorKind::NotFound && self.data.is_none(),
        };
        let file = self.config.as_ref().or(is_there.then_some(&packaged));
        let mut sources = Sources::default();
        if let Some(file) = file {
            sources.file(file);
        }
        let text = |text: OsString| text.to_string_lossy().into_owned();
        sources.variables(std::env::vars_os().map(|(name, value)| (text(name), text(value))));
        for (name, value) in [("data", &self.data), ("cores", &self.cores)] {
            if let Some(value) = value {
                sources.flag(&format!("--{name}"), name, value);
            }
        }
        let settings = sources.unchecked().map_err(|wrong| Failure {
            hint: (file == Some(&packaged) && std::fs::File::open(&packaged).is_err())
                .then(|| "Use sudo, or name the data directory with --data.".into()),
            ..refused(&wrong)
        })?;
        let is_typed = self.data.is_some() || std::env::var_os("CORELOG_DATA").is_some();
        let data = if file == Some(&packaged) && !is_typed {
            Path::new(PACKAGE_FOLDER).join(&settings.data)
        } else {
            std::path::absolute(&settings.data).map_err(Failure::usage)?
        };
        let cores = match settings.cores {
            CoreChoice::All => Cores::All,
            CoreChoice::Count(count) => Cores::Count(count.into()),
            CoreChoice::Cpus(cpus) => Cores::Cpus(cpus),
        };
        Ok(Broker { data, cores })
    }
}

fn failure(error: Error) -> Failure {
    match error.kind {
        Kind::Usage => Failure::usage(error),
        Kind::Forbidden | Kind::Storage => Failure::refused(error),
    }
}
