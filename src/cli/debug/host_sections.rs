//! Collects the sections about the machine on which the command runs, and about its node.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use super::bundle::{Bundle, within};
use super::redaction::redact_text;
use super::sources::{fetch_metrics, read_file_tail, read_program};
use crate::output::error::CommandError;
use crate::output::terminal::escape_line;
use crate::settings::listing::HIDDEN;
use crate::values::quantity::parse_size;

/// The settings file of the service.
const DEFAULT_CONFIG: &str = "/etc/corelog/corelog.toml";
/// The default of a node's `http.listen`.
const DEFAULT_HTTP: &str = "127.0.0.1:9644";
/// The most bytes that are read from a file of the host, or from a check.
const FACT_BYTES_MAX: usize = 1 << 20;

/// The files that describe the host. The environment, command lines and mount options are left out,
/// because they may have secrets.
const HOST_FILES: [&str; 11] = [
    "/etc/os-release",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/pressure/cpu",
    "/proc/pressure/io",
    "/proc/pressure/memory",
    "/proc/sys/kernel/hostname",
    "/proc/uptime",
    "/proc/version",
    "/sys/devices/system/cpu/online",
];

/// The JSON that a subcommand has printed, and its errors if it has failed.
type CheckOutput = (Value, Option<String>);

/// The flags that locate the node on this machine.
#[derive(Args)]
pub(super) struct HostArgs {
    /// The settings file of the node on this machine. Default: /etc/corelog/corelog.toml.
    #[arg(long, value_name = "FILE", env = "CORELOG_CONFIG")]
    config: Option<PathBuf>,
    /// Addresses that serve /metrics without TLS or a login. Default: metrics.listen or http.listen
    /// of the node on this machine.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    http: Vec<String>,
    /// The file with the node's log. Default: systemd's journal of the unit corelog.
    #[arg(long, value_name = "FILE", alias = "log-file", conflicts_with_all = ["logs_since", "logs_until"])]
    logs_file: Option<PathBuf>,
    /// Take the journal from this time on, as journalctl reads it.
    #[arg(long, value_name = "TIME", default_value = "yesterday", allow_hyphen_values = true)]
    logs_since: String,
    /// Take the journal up to this time, as journalctl reads it.
    #[arg(long, value_name = "TIME", default_value = "now", allow_hyphen_values = true)]
    logs_until: String,
    /// Take the newest log lines up to this size.
    #[arg(long, value_name = "SIZE", default_value = "4MiB", value_parser = parse_size)]
    logs_size_limit: usize,
}

impl HostArgs {
    /// Fails if a file that the user has named doesn't exist.
    pub(super) fn check_files(&self) -> Result<(), CommandError> {
        for path in self.config.iter().chain(&self.logs_file) {
            if let Ok(false) = path.try_exists() {
                let message = format!("there is no file {}: check the path", path.display());
                return Err(CommandError::usage(escape_line(&message)));
            }
        }
        Ok(())
    }

    /// Collects all sections of this machine. Each step takes at most `limit`.
    pub(super) async fn collect(&self, limit: Duration) -> Bundle {
        let (host, log, settings, tuning) = tokio::join!(
            read_host_facts(limit),
            self.read_log(limit),
            self.read_node_settings(limit),
            self.run_check(&["tune", "check", "--all"], limit),
        );

        let mut bundle = Bundle::default();
        let mut tuning = tuning.map(|(report, _)| report);
        if let Some((rows, refusal)) = bundle.ok_or_record("local_settings", settings) {
            if refusal.is_some() {
                tuning = Err(CommandError::refused(
                    "it depends on the node's settings, which are refused",
                ));
            }
            add_settings(&mut bundle, rows, refusal);
        }

        let addresses = self.metrics_addresses(bundle.section("local_settings"));
        let mut metrics = serde_json::Map::new();
        for address in bundle.ok_or_record("metrics", addresses).unwrap_or_default() {
            let text = within(limit, fetch_metrics(&address)).await;
            if let Some(text) = bundle.ok_or_record(&format!("metrics of {address}"), text) {
                metrics
                    .insert(address, text.lines().filter(|line| !line.starts_with('#')).collect());
            }
        }
        if !metrics.is_empty() {
            bundle.add("metrics", Ok(metrics.into()));
        }

        bundle.add("host", Ok(host));
        bundle.add("log", log);
        bundle.add("tuning", tuning);
        bundle
    }

    /// Compares the cluster of this machine's node with the one that the bundle describes. If they
    /// differ, withdraws the local sections that no flag has requested.
    pub(super) fn check_membership(&self, bundle: &mut Bundle) {
        let local_id = find_cluster_id(bundle.section("metrics"));
        let reason = match (local_id, bundle.section("nodes")["cluster_id"].as_str()) {
            (Some(local), Some(described)) if local == described => return,
            // The flag may name nodes on other machines.
            (Some(other), Some(_)) if !self.http.is_empty() => {
                let reason = format!("--http names a node of another cluster, {other}");
                return bundle.add_missing("cluster of the local node", &reason);
            }
            (Some(local), Some(_)) => {
                format!("the node on this machine belongs to another cluster, {local}")
            }
            _ => {
                let reason = "it is not known whether the local sections belong to the same cluster as the others";
                return bundle.add_missing("cluster of the local node", reason);
            }
        };

        bundle.withdraw("metrics", &reason);
        if self.logs_file.is_none() {
            bundle.withdraw("log", &reason);
        }
        if self.config.is_none() {
            bundle.withdraw("local_settings", &reason);
            bundle.withdraw("tuning", &reason);
        }
    }

    /// Returns the settings file of this machine's node, if there is one.
    fn config_file(&self) -> Option<&Path> {
        let default = Some(Path::new(DEFAULT_CONFIG)).filter(|path| path.exists());
        self.config.as_deref().or(default)
    }

    /// Returns `--http`, or else the address at which this machine's node serves its metrics.
    fn metrics_addresses(&self, settings: &Value) -> Result<Vec<String>, CommandError> {
        if !self.http.is_empty() {
            return Ok(self.http.clone());
        }
        // A node may run without a file.
        if self.config_file().is_none() {
            return Ok(vec![DEFAULT_HTTP.to_owned()]);
        }

        let address_of = |name: &str| {
            let row = settings.as_array()?.iter().find(|row| row["name"] == name)?;
            row["value"].as_str().filter(|address| *address != "off")
        };
        match address_of("metrics.listen").or(address_of("http.listen")) {
            Some(address) => Ok(vec![address.to_owned()]),
            None => Err(CommandError::refused(
                "the node's settings have no address for them: name one with --http",
            )),
        }
    }

    /// Returns the rows of `config explain`, which hides the secrets that corelog knows. Also
    /// returns the errors if a node would refuse these settings.
    async fn read_node_settings(&self, limit: Duration) -> Result<CheckOutput, CommandError> {
        if self.config_file().is_none() {
            return Err(CommandError::refused(format!(
                "cannot find {DEFAULT_CONFIG}: name the node's file with --config"
            )));
        }

        let (mut rows, refusal) = self.run_check(&["config", "explain"], limit).await?;
        for row in rows.as_array_mut().into_iter().flatten() {
            // An ignored setting is meant for another program, and may be any kind of secret. An
            // unknown name may even be a part of a secret that has several lines.
            let Some(reason) = row["without_effect"].as_str() else {
                continue;
            };
            if reason.starts_with("unknown") {
                row["name"] = json!(HIDDEN);
            }
            row["value"] = json!(HIDDEN);
        }
        Ok((rows, refusal))
    }

    /// Runs a subcommand of this program on the node's settings, and returns its JSON. This crate
    /// can't call it, because it doesn't depend on the broker.
    async fn run_check(
        &self,
        words: &[&str],
        limit: Duration,
    ) -> Result<CheckOutput, CommandError> {
        let mut command = Command::new(std::env::current_exe().map_err(CommandError::refused)?);
        command.args(words).args(["--format", "json"]);
        if let Some(file) = self.config_file() {
            // `config explain` would list the defaults for a file that it can't read.
            if let Err(error) = std::fs::File::open(file) {
                return Err(CommandError::refused(format!(
                    "cannot read {}: {error}",
                    file.display()
                )));
            }
            command.env("CORELOG_CONFIG", file);
        }

        let output = read_program(command, FACT_BYTES_MAX, limit).await?;
        match serde_json::from_str(&output.text) {
            Ok(report) => Ok((report, output.failure)),
            Err(_) => Err(CommandError::refused(format!(
                "the command '{}' failed: {}",
                words.join(" "),
                output.failure.unwrap_or_default()
            ))),
        }
    }

    /// Returns the newest lines of `--logs-file`, or else of the journal.
    async fn read_log(&self, limit: Duration) -> Result<Value, CommandError> {
        let text = match &self.logs_file {
            Some(path) => within(limit, read_file_tail(path, self.logs_size_limit)).await?,
            None => self.read_journal(limit).await?,
        };

        // A segment's name also ends with `.log`.
        if text.trim_start_matches('\0').contains('\0') || self.is_log_a_segment() {
            return Err(CommandError::refused(
                "the file is not text, and may have records: give --logs-file the node's standard error",
            ));
        }
        Ok(redact_text(text.trim_start_matches('\0')).lines().collect())
    }

    /// Returns whether `--logs-file` is named after an offset, as a segment is.
    fn is_log_a_segment(&self) -> bool {
        const OFFSET_DIGITS: usize = 20;

        let name = self.logs_file.as_deref().and_then(Path::file_name);
        let name = name.unwrap_or_default().to_string_lossy();
        name.chars().take_while(char::is_ascii_digit).count() >= OFFSET_DIGITS
    }

    /// Returns the service's lines in systemd's journal, or fails if there are none.
    async fn read_journal(&self, limit: Duration) -> Result<String, CommandError> {
        let mut command = Command::new("journalctl");
        command.args(["--unit=corelog", "--quiet", "--no-pager", "--output=short-iso-precise"]);
        command.arg(format!("--since={}", self.logs_since));
        command.arg(format!("--until={}", self.logs_until));

        let reason = match read_program(command, self.logs_size_limit, limit).await {
            Ok(output) if !output.text.is_empty() => return Ok(output.text),
            Ok(_) => format!("journalctl shows this user no lines since {}", self.logs_since),
            Err(failure) => failure.message,
        };
        Err(CommandError::refused(format!(
            "{reason}: run this on a node as root, or name the log with --logs-file"
        )))
    }
}

/// Adds the node's settings. After a `refusal`, the defaults are left out, because they may stand
/// for values that could not be read.
fn add_settings(bundle: &mut Bundle, mut rows: Value, refusal: Option<String>) {
    let Some(refusal) = refusal else {
        return bundle.add("local_settings", Ok(rows));
    };

    let errors = refusal.lines().map(|line| line.trim_start_matches("corelog: "));
    let reason = format!("a node refuses these settings: {}", Vec::from_iter(errors).join("\n"));
    let mut given = rows.as_array_mut().map(std::mem::take).unwrap_or_default();
    given.retain(|row| row["from"] != "default");

    if given.is_empty() {
        return bundle.add_missing("local_settings", reason);
    }
    bundle.add_missing("some local_settings", reason);
    bundle.add("local_settings", Ok(given.into()));
}

/// Returns the cluster id in the first node's metrics.
fn find_cluster_id(metrics: &Value) -> Option<String> {
    let lines = metrics.as_object()?.values().next()?.as_array()?;
    let mut lines = lines.iter().filter_map(Value::as_str);
    let series = lines.find(|line| line.starts_with("corelog_cluster_info{"))?;

    let (_, rest) = series.split_once("cluster_id=\"")?;
    Some(rest.split_once('"')?.0.to_owned())
}

/// Returns the lines of each of [`HOST_FILES`], the CPU model and the free space of the disks. A
/// fact that this host lacks has the reason in its place.
async fn read_host_facts(limit: Duration) -> Value {
    let to_json = |text: Result<String, CommandError>| match text {
        Ok(text) => text.lines().collect(),
        Err(failure) => json!({"not_collected": failure.message}),
    };

    let mut facts = json!({"architecture": std::env::consts::ARCH});
    for path in HOST_FILES {
        facts[path] = to_json(within(limit, read_file_tail(Path::new(path), FACT_BYTES_MAX)).await);
    }

    let mut disks = Command::new("df");
    disks.arg("-PTkl");
    for (name, command) in [("df", disks), ("lscpu", Command::new("lscpu"))] {
        let output = read_program(command, FACT_BYTES_MAX, limit).await;
        facts[name] = to_json(output.map(|output| output.text));
    }
    facts
}
