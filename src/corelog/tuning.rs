//! `corelog tune`: parses the arguments, reads the broker's settings, and prints the results. The
//! crate `corelog-tune` does the work.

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

/// The settings file that the package installs.
const PACKAGE_CONFIG: &str = "/etc/corelog/corelog.toml";
/// The directory in which the package's systemd unit starts the broker.
pub(crate) const PACKAGE_FOLDER/*>PACKAGE_WORKING_DIR*/: &str = "/var/lib/corelog";

/// Compare this host with what a dedicated one should set, and change it. Without a command: check.
#[derive(Args)]
pub(crate) struct Tune/*>TuneArgs*/ {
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
    /// Take sys, proc, etc and var from this directory, to try the command on a mock host.
    #[arg(long, global = true, value_name = "DIR", default_value = "/")]
    root: PathBuf,
    /// Also measure latency for some seconds: before and after apply or undo, and once with check.
    #[arg(long, global = true)]
    measure: bool,
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value = "text")]
    format: Format,
}

/// The subcommands of `corelog tune`.
#[derive(Subcommand)]
enum Command/*>TuneCommand*/ {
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
    /// Restore the values from before the first apply since the host has booted.
    Undo(Only),
    /// Show why each setting is proposed, what it risks, and whether it survives a reboot.
    Explain {
        /// Ids of settings, or parts of ids such as io_uring. Without it: all.
        #[arg(value_name = "ID")]
        ids: Vec<String>,
    },
}

/// The host settings to which a subcommand is limited.
#[derive(Args)]
struct Only/*>SettingIds*/ {
    /// Ids of settings. Without it: all.
    #[arg(value_name = "ID")]
    ids: Vec<String>,
}

/// The results of `--measure`. Both lists are empty without that flag.
#[derive(Default)]
struct Measured/*>MeasuredLatencies*/ {
    /// The latencies before any change to the host.
    before: Vec<Latency>,
    /// The latencies after `apply` or `undo`. Empty for the other subcommands.
    after: Vec<Latency>,
}

impl Tune {
    /// Runs the subcommand, or `check` if there is none.
    pub(crate) fn run(self) -> ExitCode {
        run_command(async {
            let host = Host::at(&self.root).map_err(failure)?;
            let selected = |chosen: Result<Selection, Error>| {
                chosen.and_then(|selection| selection.without(&self.skip)).map_err(failure)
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

    /// Prints how the host's settings compare with the proposed ones, and fails if one deviates.
    fn check(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        let broker = self.broker(host)?;
        let surveyed = survey(host, &broker, selection);
        let measured = Measured {
            before: self.latencies(host)?,
            after: Vec::new(),
        };
        let text = match self.command {
            Some(Command::Check { all: true, .. }) => report::all_settings(&surveyed.findings),
            _ => report::deviations(&surveyed.findings),
        };
        let text = text + &report::place(&broker, &surveyed);
        self.print(text, report::survey_json(&broker, &surveyed), &measured)?;
        report::verdict(&surveyed.findings, host.check_may_change().err())
    }

    /// Prints the purpose and the risk of each selected setting.
    fn explain(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        if self.measure {
            return Err(Failure::usage("--measure goes with check, apply or undo"));
        }
        let broker = self.broker(host)?;
        let surveyed = survey(host, &broker, selection);
        let json = report::survey_json(&broker, &surveyed);
        self.print(
            report::explanations(&surveyed.findings),
            json,
            &Measured::default(),
        )
    }

    /// Sets the proposed values on the host, and prints the changes.
    fn apply(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        host.check_may_change().map_err(failure)?;
        let broker = self.broker(host)?;
        let before = self.latencies(host)?;
        let applied = apply(host, &broker, selection).map_err(failure)?;
        let (measured, measure_result) = self.measure_again(host, before);
        let text = report::applied(&applied, host.is_enabled(UNIT));
        self.print(text, report::applied_json(&applied), &measured)?;
        report::failures(&applied.outcomes).and(measure_result)
    }

    /// Restores the saved values, and prints the changes. It reads the broker's settings only for
    /// `--measure`, so that an error in them can't block the undo.
    fn undo(&self, host: &Host, selection: &Selection) -> Result<(), Failure> {
        host.check_may_change().map_err(failure)?;
        let before = self.latencies(host)?;
        let undone = undo(host, selection).map_err(failure)?;
        let (measured, measure_result) = self.measure_again(host, before);
        let text = report::undone(&undone, host.is_enabled(UNIT));
        self.print(text, report::undone_json(&undone), &measured)?;
        report::failures(&undone.outcomes).and(measure_result)
    }

    /// Measures the latencies after a change to the host. A failure is returned separately, so that
    /// the caller can print the changes first.
    fn measure_again/*>measure_after_change*/(&self, host: &Host, before: Vec<Latency>) -> (Measured, Result<(), Failure>) {
        let (after, result) = match self.latencies(host) {
            Ok(after) => (after, Ok(())),
            Err(failure) => {
                let code = corelog_cli::EXIT_PARTIAL;
                (Vec::new(), Err(Failure { code, ..failure }))
            }
        };
        (Measured { before, after }, result)
    }

    /// Measures latencies on the broker's disk and CPUs. Returns none without `--measure`.
    fn latencies/*>measure_latencies*/(&self, host: &Host) -> Result<Vec<Latency>, Failure> {
        if !self.measure {
            return Ok(Vec::new());
        }
        let broker = self.broker(host)?;
        let cpus = survey(host, &broker, &Selection::default()).cpus;
        let data = host.path(&broker.data);
        // The data directory may not exist yet.
        let dir = data.ancestors().find(|dir| dir.is_dir());
        latencies(dir.unwrap_or(&data), &cpus).map_err(|error| Failure {
            hint: Some("--measure writes 64 MiB to the data directory, with direct I/O.".into()),
            ..Failure::refused(error)
        })
    }

    /// Prints `text` or `json`, as `--format` selects, together with the measured latencies.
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

    /// Returns the broker's data directory and cores, from the same sources that `serve` uses.
    fn broker/*>broker_settings*/(&self, host: &Host) -> Result<Broker, Failure> {
        let package_config = host.path(PACKAGE_CONFIG);
        let owner = Owner::of_file(self.config.as_ref().unwrap_or(&package_config));
        owner.act(|| self.read_broker(package_config))
    }

    /// Reads the data directory and cores from the file, the environment and the flags. The file is
    /// `package_config` unless `--config` names another.
    fn read_broker/*>read_broker_settings*/(&self, package_config: PathBuf) -> Result<Broker, Failure> {
        let uses_package_config = match std::fs::File::open(&package_config) {
            Ok(_) => true,
            // A user who may not read the file can name the data directory instead.
            Err(error) => error.kind() != std::io::ErrorKind::NotFound && self.data.is_none(),
        };
        let file = self.config.as_ref().or(uses_package_config.then_some(&package_config));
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
        let settings = sources.unchecked().map_err(|errors| Failure {
            hint: (file == Some(&package_config) && std::fs::File::open(&package_config).is_err())
                .then(|| "Use sudo, or name the data directory with --data.".into()),
            ..refused(&errors)
        })?;
        let is_overridden = self.data.is_some() || std::env::var_os("CORELOG_DATA").is_some();
        // A relative path in the package's file starts at the service's working directory.
        let data = if file == Some(&package_config) && !is_overridden {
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

/// Converts a tuning error to a command failure with the matching exit code.
fn failure/*>to_failure*/(error: Error) -> Failure {
    match error.kind {
        Kind::Usage => Failure::usage(error),
        Kind::Forbidden | Kind::Storage => Failure::refused(error),
    }
}
