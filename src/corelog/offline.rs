//! `corelog log`: inspects and recovers the data directory of a stopped node.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{
    CommandError, OutputFormat, RecoveryFlags, RecoverySideEffects, format_restore_advice,
    pluralize, print, print_json, run_command,
};
use corelog_log::{SalvagedLog, VerifyFinding};
use corelog_node::{RecoveryReport, log_tools};
use serde_json::json;

/// Inspect or recover the data directory of a stopped node.
#[derive(Args)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    command: LogCommand,
}

/// The subcommands of `corelog log`.
#[derive(Subcommand)]
enum LogCommand {
    /// Check every journal, map and segment, and name each corrupt range. Changes nothing; exit
    /// code 1 if there is one.
    Verify(VerifyArgs),
    /// Print one line per journal frame and per segment.
    Dump(DumpArgs),
    /// Copy every intact batch to plain Kafka segments, and name the offsets that are lost. Exit
    /// code 4 if some are, or may be.
    Salvage(SalvageArgs),
    /// Let one node continue alone after its cluster has lost the controller quorum permanently.
    /// Without --lost, only list what the node has, and change nothing.
    Recover(RecoverArgs),
    /// Let this directory rejoin the cluster at its next start, after the node has run on another
    /// directory, such as an empty mount point. Its replicas keep their records, and count as
    /// having lost their state.
    Reclaim(ReclaimArgs),
    /// Mark another cluster, which lists this node's name, as abandoned. That cluster never stops
    /// the node's writes again. The node may be running.
    Dismiss(DismissArgs),
}

/// The arguments of `corelog log verify`.
#[derive(Args)]
struct VerifyArgs {
    /// The data directory.
    dir: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// The arguments of `corelog log dump`.
#[derive(Args)]
struct DumpArgs {
    /// The data directory.
    dir: PathBuf,
}

/// The arguments of `corelog log salvage`.
#[derive(Args)]
struct SalvageArgs {
    /// The data directory. It is not changed.
    dir: PathBuf,
    /// A directory for the salvaged segments: OUT/TOPIC_ID-PARTITION/BASE_OFFSET.log. Must not
    /// exist.
    out: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// The arguments of `corelog log recover`.
#[derive(Args)]
struct RecoverArgs {
    /// The data directory.
    dir: PathBuf,
    /// The ids of all other nodes of the cluster. Records that only they have are lost.
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost: Option<Vec<i32>>,
    /// Go on although some partitions are only in the data directories of other nodes on this
    /// machine. They start empty or incomplete, and those directories stay as they are.
    #[arg(long)]
    only_this_directory: bool,
    #[command(flatten)]
    flags: RecoveryFlags,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
}

/// The arguments of `corelog log reclaim`.
#[derive(Args)]
struct ReclaimArgs {
    /// The data directory.
    dir: PathBuf,
}

/// The arguments of `corelog log dismiss`.
#[derive(Args)]
struct DismissArgs {
    /// The data directory.
    dir: PathBuf,
    /// The id of the other cluster, as 'corelog cluster health' names it.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster: String,
}

impl LogArgs {
    /// Runs the subcommand, and returns the exit code of the process.
    pub(crate) fn run(self) -> ExitCode {
        run_command(async {
            match self.command {
                LogCommand::Verify(verify) => verify.run(),
                LogCommand::Dump(dump) => dump.run(),
                LogCommand::Salvage(salvage) => salvage.run(),
                LogCommand::Recover(recover) => recover.run(),
                LogCommand::Reclaim(reclaim) => reclaim.run(),
                LogCommand::Dismiss(dismiss) => dismiss.run(),
            }
        })
    }
}

/// Fails unless `dir` is a data directory that no node has locked. A running node would change the
/// files while they are read.
fn check_stopped(dir: &Path) -> Result<(), CommandError> {
    if !dir.join("journal").is_dir() {
        return Err(CommandError::usage(format!(
            "{} is not a data directory: it has no subdirectory 'journal'",
            dir.display()
        )));
    }

    if let Ok(lock) = File::open(dir.join("LOCK"))
        && lock.try_lock_shared().is_err()
    {
        return Err(CommandError::usage(format!(
            "{} is in use: stop the node first",
            dir.display()
        )));
    }
    Ok(())
}

impl VerifyArgs {
    /// Prints each corrupt range, and fails if there is one.
    fn run(self) -> Result<(), CommandError> {
        check_stopped(&self.dir)?;

        let findings = log_tools::verify(&self.dir).map_err(CommandError::refused)?;
        match self.format {
            OutputFormat::Json => {
                let values: Vec<_> = findings.iter().map(finding_json).collect();
                print_json(&json!(values))?;
            }
            OutputFormat::Text if findings.is_empty() => print("no corruption found\n")?,
            OutputFormat::Text => {
                let lines: Vec<String> = findings.iter().map(finding_line).collect();
                print(&(lines.join("\n") + "\n"))?;
            }
        }

        if findings.is_empty() {
            return Ok(());
        }
        Err(CommandError::refused(pluralize(findings.len(), "finding")))
    }
}

impl SalvageArgs {
    /// Copies the intact batches to the output directory, and prints a summary per partition.
    /// Fails if a log is incomplete.
    fn run(self) -> Result<(), CommandError> {
        check_stopped(&self.dir)?;
        if self.out.exists() {
            return Err(CommandError::usage(format!(
                "{} exists: name a directory that does not exist yet",
                self.out.display()
            )));
        }

        let salvaged = log_tools::salvage(&self.dir, &self.out).map_err(CommandError::refused)?;
        let printed = match self.format {
            OutputFormat::Json => {
                let values: Vec<_> = salvaged.iter().map(salvaged_json).collect();
                print_json(&json!(values))
            }
            OutputFormat::Text => {
                let lines: Vec<String> = salvaged.iter().map(salvaged_line).collect();
                print(&(lines.join("\n") + "\n"))
            }
        };

        let incomplete = salvaged.iter().filter(|log| !log.lost.is_empty() || log.may_lack_end);
        match incomplete.count() {
            0 => printed,
            count => Err(CommandError {
                code: corelog_cli::EXIT_PARTIAL,
                message: format!("records are missing from {}", pluralize(count, "salvaged log")),
                hint: Some(
                    "All intact batches were copied. Other replicas may have the rest.".into(),
                ),
            }),
        }
    }
}

impl RecoverArgs {
    /// Prints the node's replicas. With `--lost`, also makes the node a cluster of its own.
    fn run(self) -> Result<(), CommandError> {
        check_stopped(&self.dir)?;

        let mut consent = self.flags.consent(self.lost);
        consent.leaves_other_directories = self.only_this_directory;
        let report = log_tools::recover(&self.dir, consent);
        let report = report.map_err(CommandError::refused)?;

        match self.format {
            OutputFormat::Json => print_json(&recovery_json(&report)),
            OutputFormat::Text => print(&recovery_text(&report)),
        }
    }
}

impl ReclaimArgs {
    /// Marks the data directory to rejoin its cluster at the next start.
    fn run(self) -> Result<(), CommandError> {
        check_stopped(&self.dir)?;
        let (node, cluster) = log_tools::reclaim(&self.dir).map_err(CommandError::refused)?;
        print(&format!(
            "At its next start, this directory takes the place of node {node} in cluster {cluster}; all other members \
             must run then. They repair its replicas. 'corelog cluster recover' shows the partitions that only it has.\n"
        ))
    }
}

impl DismissArgs {
    /// Records in the data directory that the other cluster is abandoned.
    fn run(self) -> Result<(), CommandError> {
        log_tools::dismiss(&self.dir, self.cluster.clone()).map_err(CommandError::refused)?;
        print(&format!(
            "Cluster {} is dismissed on this node. 'corelog cluster health' names the nodes that still need this.\n",
            self.cluster
        ))
    }
}

/// Formats the output of `log recover`: one line per partition, then the next step.
fn recovery_text(report: &RecoveryReport) -> String {
    let node = report.node;
    let describe = |(id, name): &(_, String)| format!("{id} ({name})");
    let others: Vec<String> = report.other_members.iter().map(describe).collect();
    let mut text = format!(
        "node {node} of cluster {}; the others are {}\n",
        report.cluster,
        if others.is_empty() { "not recorded in this backup".into() } else { others.join(", ") }
    );

    for partition in &report.partitions {
        let others: Vec<String> = partition.other_nodes.iter().map(ToString::to_string).collect();
        text += &format!("{}:{}  ", partition.topic, partition.partition);
        text += &match &partition.offsets {
            Some(offsets) => format!("offsets {} to {} are here", offsets.start, offsets.end),
            None => "NO REPLICA IS HERE".to_owned(),
        };
        text += match (partition.is_corrupt, &partition.offsets) {
            (false, _) => "",
            (true, Some(_)) => ", SOME ARE CORRUPT",
            (true, None) => {
                ", IT MAY BE LOST WITH A CORRUPT JOURNAL; 'corelog log salvage' reads what is left"
            }
        };

        if !others.is_empty() {
            text += &format!("; other replicas: nodes {}", others.join(", "));
        }
        if partition.is_only_in_other_directory() {
            text += &format!(
                "; ON THIS MACHINE, ONLY THE DIRECTORY OF NODE {} HAS IT",
                partition.neighbours[0]
            );
        }
        if let Some(offset) = partition.continues_at {
            // Only the recovery itself draws the jump's random part.
            let bound = if report.new_cluster.is_some() { "" } else { " or above" };
            text += &format!("; new records start at offset {offset}{bound}");
        }
        text += "\n";
    }

    let tiered = report.partitions.iter().filter(|partition| partition.is_tiered);
    let tiered_topics = tiered.map(|partition| partition.topic.as_str()).collect();
    text += &side_effects(report).format();
    text += &format_restore_advice(report.tier_location.as_ref(), &tiered_topics);

    text + &match &report.new_cluster {
        Some(cluster) => format!(
            "node {node} has these records alone now, as cluster {cluster}. Start it as always, and let new machines \
             join it\n"
        ),
        None => format!(
            "Nothing was changed. If the other nodes are gone for good, --lost {}{}{} lets this one continue alone. Records that only \
             they have are then lost, even acknowledged ones\n",
            other_node_ids(report).join(","),
            side_effects(report).needed_flag(),
            if report.partitions.iter().any(|partition| partition.is_only_in_other_directory()) {
                " --only-this-directory"
            } else {
                ""
            }
        ),
    }
}

/// Returns what the recovery does to other features.
fn side_effects(report: &RecoveryReport) -> RecoverySideEffects<'_> {
    let mut effects = RecoverySideEffects::default();
    for partition in &report.partitions {
        let jumps = partition.continues_at.is_some();
        effects.has_jump |= jumps;
        if jumps && partition.is_mirrored_in_reverse {
            effects.mirrored_in_reverse.insert(&partition.topic);
        }
        if partition.starts_empty_despite_bucket() {
            effects.starting_empty.insert(&partition.topic);
        }
    }
    effects
}

/// Returns the ids to suggest for `--lost`, or a placeholder if the other nodes are unknown.
fn other_node_ids(report: &RecoveryReport) -> Vec<String> {
    if report.other_members.is_empty() {
        return vec!["IDS_OF_THE_OTHER_NODES".into()];
    }
    report.other_members.iter().map(|(id, _)| id.to_string()).collect()
}

/// Formats the output of `log recover` as JSON.
fn recovery_json(report: &RecoveryReport) -> serde_json::Value {
    let others = report.other_members.iter();
    let partitions = report.partitions.iter().map(|partition| {
        json!({
            "topic": partition.topic,
            "partition": partition.partition.0,
            "offsets": partition.offsets.as_ref().map(|range| [range.start.0, range.end.0]),
            "continues_at": partition.continues_at.map(|offset| offset.0),
            "damaged": partition.is_corrupt,
            "only_in_other_directory": partition.is_only_in_other_directory(),
            "tiered": partition.is_tiered,
            "starts_empty_despite_bucket": partition.starts_empty_despite_bucket(),
            "mirrored_in_reverse": partition.is_mirrored_in_reverse,
            "others": partition.other_nodes.iter().map(|node| node.0).collect::<Vec<_>>(),
        })
    });

    json!({
        "node": report.node.0,
        "cluster": report.cluster,
        "others": others.map(|(id, name)| json!({ "node": id.0, "name": name })).collect::<Vec<_>>(),
        "partitions": partitions.collect::<Vec<_>>(),
        "recovered_as": report.new_cluster,
    })
}

/// Formats what was salvaged of one partition, and which offsets are lost.
fn salvaged_line(salvaged: &SalvagedLog) -> String {
    let mut line = format!(
        "{}: {} batches, {} bytes, offsets {}..{}",
        salvaged.name,
        salvaged.batches,
        salvaged.bytes,
        salvaged.offsets.start,
        salvaged.offsets.end
    );
    for lost in &salvaged.lost {
        line += &format!(", lost {}..{}", lost.start, lost.end);
    }
    if salvaged.may_lack_end {
        line += ", later offsets may be lost";
    }
    line
}

/// Formats what was salvaged of one partition as JSON.
fn salvaged_json(salvaged: &SalvagedLog) -> serde_json::Value {
    let lost = salvaged.lost.iter().map(|range| json!([range.start.0, range.end.0]));
    json!({
        "topic_id": salvaged.topic.to_string(),
        "partition": salvaged.partition.0,
        "batches": salvaged.batches,
        "bytes": salvaged.bytes,
        "offsets": [salvaged.offsets.start.0, salvaged.offsets.end.0],
        "lost": lost.collect::<Vec<_>>(),
        "may_lack_end": salvaged.may_lack_end,
        "files": salvaged.files,
    })
}

/// Formats a corrupt range as one line: file, bytes, offsets and description.
fn finding_line(finding: &VerifyFinding) -> String {
    let mut line = finding.path.display().to_string();
    if !finding.bytes.is_empty() {
        line += &format!(" bytes {}..{}", finding.bytes.start, finding.bytes.end);
    }
    if let Some(offsets) = &finding.offsets {
        line += &format!(" offsets {}..{}", offsets.start, offsets.end);
    }
    line + ": " + &finding.message
}

/// Formats a corrupt range as JSON.
fn finding_json(finding: &VerifyFinding) -> serde_json::Value {
    json!({
        "path": finding.path.display().to_string(),
        "bytes": [finding.bytes.start, finding.bytes.end],
        "group": finding.group.map(|group| group.0),
        "offsets": finding.offsets.as_ref().map(|range| [range.start.0, range.end.0]),
        "what": finding.message,
    })
}

impl DumpArgs {
    /// Prints one line per journal frame and per segment.
    fn run(self) -> Result<(), CommandError> {
        check_stopped(&self.dir)?;
        let lines = log_tools::dump(&self.dir).map_err(CommandError::refused)?;
        print(&lines.iter().map(|line| format!("{line}\n")).collect::<String>())
    }
}
