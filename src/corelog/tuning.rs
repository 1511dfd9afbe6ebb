//! `corelog tune`: parses the arguments, reads the broker's settings, and prints the results. The
//! crate `corelog-tune` does the work.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{
    CommandError, FileOwner, HostLatency, OutputFormat, measure_host_latencies, print, print_json,
    run_command,
};
use corelog_config::{CoreChoice, SettingsLoader};
use corelog_tune::{
    CoresSetting, Error, ErrorKind, Host, SettingFilter, TuningTarget, apply, inspect_host, undo,
};
use serde_json::{Value, json};

use crate::serve::invalid_settings;
use crate::tuning_report::{self as report, TUNE_UNIT};

/// The settings file that the package installs.
const PACKAGE_CONFIG: &str = "/etc/corelog/corelog.toml";
/// The directory in which the package's systemd unit starts the broker.
pub(crate) const PACKAGE_WORKING_DIR: &str = "/var/lib/corelog";

/// Compare this host with what a dedicated one should set, and change it. Without a command: check.
#[derive(Args)]
pub(crate) struct TuneArgs {
    #[command(subcommand)]
    command: Option<TuneCommand>,
    /// The broker's settings, for its data directory and cores. Without it:
    /// /etc/corelog/corelog.toml, if that exists.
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
    format: OutputFormat,
}

/// The subcommands of `corelog tune`.
#[derive(Subcommand)]
enum TuneCommand {
    /// List the settings that deviate. Changes nothing and needs no root; exit code 1 if a setting
    /// deviates.
    Check {
        #[command(flatten)]
        only: SettingIds,
        /// List every setting, with its status and its id.
        #[arg(long)]
        all: bool,
    },
    /// Save the present values, and set the proposed ones until the next reboot. Lists what is left
    /// to do by hand.
    Apply(SettingIds),
    /// Restore the values from before the first apply since the host has booted.
    Undo(SettingIds),
    /// Show why each setting is proposed, what it risks, and whether it survives a reboot.
    Explain {
        /// Ids of settings, or parts of ids such as io_uring. Without it: all.
        #[arg(value_name = "ID", value_delimiter = ',')]
        ids: Vec<String>,
    },
}

/// The host settings to which a subcommand is limited.
#[derive(Args)]
struct SettingIds {
    /// Ids of settings. Without it: all.
    #[arg(value_name = "ID", value_delimiter = ',')]
    ids: Vec<String>,
}

/// The results of `--measure`. Both lists are empty without that flag.
#[derive(Default)]
struct MeasuredLatencies {
    /// The latencies before any change to the host.
    before: Vec<HostLatency>,
    /// The latencies after `apply` or `undo`. Empty for the other subcommands.
    after: Vec<HostLatency>,
}

impl TuneArgs {
    /// Runs the subcommand, or `check` if there is none.
    pub(crate) fn run(self) -> ExitCode {
        run_command(async {
            let host = Host::open(&self.root).map_err(to_failure)?;
            let selected = |chosen: Result<SettingFilter, Error>| {
                chosen.and_then(|selection| selection.without(&self.skip)).map_err(to_failure)
            };
            let only = |ids: &SettingIds| selected(SettingFilter::only(&ids.ids));

            match &self.command {
                None => self.check(&host, &selected(SettingFilter::only(&[]))?),
                Some(TuneCommand::Check { only: ids, .. }) => self.check(&host, &only(ids)?),
                Some(TuneCommand::Apply(ids)) => self.apply(&host, &only(ids)?),
                Some(TuneCommand::Undo(ids)) => self.undo(&host, &only(ids)?),
                Some(TuneCommand::Explain { ids }) => {
                    self.explain(&host, &selected(SettingFilter::matching(ids))?)
                }
            }
        })
    }

    /// Prints how the host's settings compare with the proposed ones, and fails if one deviates.
    fn check(&self, host: &Host, selection: &SettingFilter) -> Result<(), CommandError> {
        let broker = self.broker_settings(host)?;
        let surveyed = inspect_host(host, &broker, selection);
        let measured =
            MeasuredLatencies { before: self.measure_latencies(host)?, after: Vec::new() };

        let text = match self.command {
            Some(TuneCommand::Check { all: true, .. }) => {
                report::all_settings_text(&surveyed.findings)
            }
            _ => report::deviations_text(&surveyed.findings),
        };
        let text = text + &report::data_location_text(&broker, &surveyed);
        self.print(text, report::survey_json(&broker, &surveyed), &measured)?;

        report::check_no_deviations(&surveyed.findings, host.check_may_change().err())
    }

    /// Prints the purpose and the risk of each selected setting.
    fn explain(&self, host: &Host, selection: &SettingFilter) -> Result<(), CommandError> {
        if self.measure {
            return Err(CommandError::usage("--measure goes with check, apply or undo"));
        }

        let broker = self.broker_settings(host)?;
        let surveyed = inspect_host(host, &broker, selection);
        let json = report::survey_json(&broker, &surveyed);
        self.print(
            report::explanations_text(&surveyed.findings),
            json,
            &MeasuredLatencies::default(),
        )
    }

    /// Sets the proposed values on the host, and prints the changes.
    fn apply(&self, host: &Host, selection: &SettingFilter) -> Result<(), CommandError> {
        host.check_may_change().map_err(to_failure)?;
        let broker = self.broker_settings(host)?;

        let before = self.measure_latencies(host)?;
        let applied = apply(host, &broker, selection).map_err(to_failure)?;
        let (measured, measure_result) = self.measure_after_change(host, before);

        let text = report::applied_text(&applied, host.is_unit_enabled(TUNE_UNIT));
        self.print(text, report::applied_json(&applied), &measured)?;
        report::check_no_failures(&applied.outcomes).and(measure_result)
    }

    /// Restores the saved values, and prints the changes. It reads the broker's settings only for
    /// `--measure`, so that an error in them can't block the undo.
    fn undo(&self, host: &Host, selection: &SettingFilter) -> Result<(), CommandError> {
        host.check_may_change().map_err(to_failure)?;
        let before = self.measure_latencies(host)?;
        let undone = undo(host, selection).map_err(to_failure)?;
        let (measured, measure_result) = self.measure_after_change(host, before);
        let text = report::undone_text(&undone, host.is_unit_enabled(TUNE_UNIT));
        self.print(text, report::undone_json(&undone), &measured)?;
        report::check_no_failures(&undone.outcomes).and(measure_result)
    }

    /// Measures the latencies after a change to the host. A failure is returned separately, so that
    /// the caller can print the changes first.
    fn measure_after_change(
        &self,
        host: &Host,
        before: Vec<HostLatency>,
    ) -> (MeasuredLatencies, Result<(), CommandError>) {
        let (after, result) = match self.measure_latencies(host) {
            Ok(after) => (after, Ok(())),
            Err(failure) => {
                let code = corelog_cli::EXIT_PARTIAL;
                (Vec::new(), Err(CommandError { code, ..failure }))
            }
        };
        (MeasuredLatencies { before, after }, result)
    }

    /// Measures latencies on the broker's disk and CPUs. Returns none without `--measure`.
    fn measure_latencies(&self, host: &Host) -> Result<Vec<HostLatency>, CommandError> {
        if !self.measure {
            return Ok(Vec::new());
        }

        let broker = self.broker_settings(host)?;
        let cpus = inspect_host(host, &broker, &SettingFilter::default()).cpus;
        let data = host.path(&broker.data_dir);
        // The data directory may not exist yet.
        let dir = data.ancestors().find(|dir| dir.is_dir());

        measure_host_latencies(dir.unwrap_or(&data), &cpus).map_err(|error| CommandError {
            hint: Some("--measure writes 64 MiB to the data directory, with direct I/O.".into()),
            ..CommandError::refused(error)
        })
    }

    /// Prints `text` or `json`, as `--format` selects, together with the measured latencies.
    fn print(
        &self,
        text: String,
        mut json: Value,
        measured: &MeasuredLatencies,
    ) -> Result<(), CommandError> {
        let MeasuredLatencies { before, after } = measured;
        if self.format == OutputFormat::Text {
            return print(&(text + &report::latencies_text(before, after)));
        }

        if self.measure {
            json["latency"] = json!({ "before": before, "after": after });
        }
        print_json(&json)
    }

    /// Returns the broker's data directory and cores, from the same sources that `serve` uses.
    fn broker_settings(&self, host: &Host) -> Result<TuningTarget, CommandError> {
        let package_config = host.path(PACKAGE_CONFIG);
        let owner = FileOwner::for_file(self.config.as_ref().unwrap_or(&package_config));
        owner.run_as(|| self.read_broker_settings(package_config))
    }

    /// Reads the data directory and cores from the file, the environment and the flags. The file is
    /// `package_config` unless `--config` names another.
    fn read_broker_settings(&self, package_config: PathBuf) -> Result<TuningTarget, CommandError> {
        let uses_package_config = match std::fs::File::open(&package_config) {
            Ok(_) => true,
            // A user who may not read the file can name the data directory instead.
            Err(error) => error.kind() != std::io::ErrorKind::NotFound && self.data.is_none(),
        };
        let file = self.config.as_ref().or(uses_package_config.then_some(&package_config));

        let mut sources = SettingsLoader::default();
        if let Some(file) = file {
            sources.load_file(file);
        }
        let text = |text: OsString| text.to_string_lossy().into_owned();
        sources.load_env(std::env::vars_os().map(|(name, value)| (text(name), text(value))));
        for (name, value) in [("data", &self.data), ("cores", &self.cores)] {
            if let Some(value) = value {
                sources.load_flag(&format!("--{name}"), name, value);
            }
        }

        let settings = sources.finish_unchecked().map_err(|errors| CommandError {
            hint: (file == Some(&package_config) && std::fs::File::open(&package_config).is_err())
                .then(|| "Use sudo, or name the data directory with --data.".into()),
            ..invalid_settings(&errors)
        })?;

        let is_overridden = self.data.is_some()
            || std::env::var_os("CORELOG_DATA").is_some_and(|path| !path.is_empty());
        // A relative path in the package's file starts at the service's working directory.
        let data = if file == Some(&package_config) && !is_overridden {
            Path::new(PACKAGE_WORKING_DIR).join(&settings.data_dir)
        } else {
            std::path::absolute(&settings.data_dir).map_err(CommandError::usage)?
        };

        let cores = match settings.cores {
            CoreChoice::All => CoresSetting::All,
            CoreChoice::Count(count) => CoresSetting::Count(count.into()),
            CoreChoice::Cpus(cpus) => CoresSetting::Cpus(cpus),
        };

        Ok(TuningTarget { data_dir: data, cores })
    }
}

/// Converts a tuning error to a command failure with the matching exit code.
fn to_failure(error: Error) -> CommandError {
    match error.kind {
        ErrorKind::Usage => CommandError::usage(error),
        ErrorKind::Forbidden | ErrorKind::Storage => CommandError::refused(error),
    }
}
