//! `corelog log`: a stopped node's files.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use corelog_cli::{Failure, Format, counted, print, print_json, run_command};
use corelog_log::{Finding, Salvaged};
use corelog_node::{Remains, log_tools};
use serde_json::json;

/// Look into the data directory of a stopped node.
#[derive(Args)]
pub(crate) struct Log {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check every journal, map and segment, and name each corrupt range. Changes nothing; exit
    /// code 1 if there is one.
    Verify(Verify),
    /// Print one line per journal frame and per segment.
    Dump(Dump),
    /// Copy every intact batch to plain Kafka segments, and name the offsets that are lost.
    Salvage(Salvage),
    /// Let one node go on alone, once the controller quorum of its cluster is gone for good. Without --lost, only list what it
    /// has. Changes nothing then.
    Recover(Recover),
    /// Let this directory take its place in the cluster again at its next start, after the node has run on another one,
    /// such as an empty mount point. Its replicas keep their records, and count as having lost their state.
    Reclaim(Reclaim),
    /// Tell a node that another cluster, which lists the node's name, was given up. That cluster never stops its writes
    /// again. The node may be running.
    Dismiss(Dismiss),
}

#[derive(Args)]
struct Verify {
    /// The data directory.
    dir: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct Dump {
    /// The data directory.
    dir: PathBuf,
}

#[derive(Args)]
struct Salvage {
    /// The data directory. Only read.
    dir: PathBuf,
    /// A folder for the salvaged segments: OUT/TOPIC_ID-PARTITION/BASE_OFFSET.log. Must not exist.
    out: PathBuf,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct Recover {
    /// The data directory.
    dir: PathBuf,
    /// All other nodes of the cluster, by their ids. What only they have is lost.
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost: Option<Vec<i32>>,
    /// How results are printed.
    #[arg(long, value_enum, default_value = "text")]
    format: Format,
}

#[derive(Args)]
struct Reclaim {
    /// The data directory.
    dir: PathBuf,
}

#[derive(Args)]
struct Dismiss {
    /// The data directory.
    dir: PathBuf,
    /// The id of the other cluster, as 'corelog cluster health' names it.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster: String,
}

impl Log {
    pub(crate) fn run(self) -> ExitCode {
        run_command(async {
            match self.command {
                Command::Verify(verify) => verify.run(),
                Command::Dump(dump) => dump.run(),
                Command::Salvage(salvage) => salvage.run(),
                Command::Recover(recover) => recover.run(),
                Command::Reclaim(reclaim) => reclaim.run(),
                Command::Dismiss(dismiss) => dismiss.run(),
            }
        })
    }
}

/// A running node's files change under the reader's hands.
fn check_stopped(dir: &Path) -> Result<(), Failure> {
    if !dir.join("journal").is_dir() {
        return Err(Failure::usage(format!(
            "{} is no data directory: it has no folder 'journal'",
            dir.display()
        )));
    }
    if let Ok(lock) = File::open(dir.join("LOCK"))
        && lock.try_lock_shared().is_err()
    {
        return Err(Failure::usage(format!(
            "{} is in use: stop the node first",
            dir.display()
        )));
    }
    Ok(())
}

impl Verify {
    fn run(self) -> Result<(), Failure> {
        check_stopped(&self.dir)?;
        let findings = log_tools::verify(&self.dir).map_err(Failure::refused)?;
        match self.format {
            Format::Json => {
                let values: Vec<_> = findings.iter().map(finding_json).collect();
                print_json(&json!(values))?;
            }
            Format::Text if findings.is_empty() => print("no corruption found\n")?,
            Format::Text => {
                let lines: Vec<String> = findings.iter().map(finding_line).collect();
                print(&(lines.join("\n") + "\n"))?;
            }
        }
        if findings.is_empty() {
            return Ok(());
        }
        Err(Failure::refused(counted(findings.len(), "finding")))
    }
}

impl Salvage {
    fn run(self) -> Result<(), Failure> {
        check_stopped(&self.dir)?;
        if self.out.exists() {
            return Err(Failure::usage(format!(
                "{} exists: name a folder that does not",
                self.out.display()
            )));
        }
        let saved = log_tools::salvage(&self.dir, &self.out).map_err(Failure::refused)?;
        match self.format {
            Format::Json => {
                let values: Vec<_> = saved.iter().map(salvaged_json).collect();
                print_json(&json!(values))
            }
            Format::Text => {
                let lines: Vec<String> = saved.iter().map(salvaged_line).collect();
                print(&(lines.join("\n") + "\n"))
            }
        }
    }
}

impl Recover {
    fn run(self) -> Result<(), Failure> {
        check_stopped(&self.dir)?;
        let remains = log_tools::recover(&self.dir, self.lost);
        let remains = remains.map_err(Failure::refused)?;
        match self.format {
            Format::Json => print_json(&remains_json(&remains)),
            Format::Text => print(&remains_text(&remains)),
        }
    }
}

impl Reclaim {
    fn run(self) -> Result<(), Failure> {
        check_stopped(&self.dir)?;
        let (node, cluster) = log_tools::reclaim(&self.dir).map_err(Failure::refused)?;
        print(&format!(
            "At its next start, this directory takes the place of node {node} in cluster {cluster}; all other members \
             must run then. They repair its replicas. 'corelog cluster recover' shows the partitions that only it has.\n"
        ))
    }
}

impl Dismiss {
    fn run(self) -> Result<(), Failure> {
        log_tools::dismiss(&self.dir, self.cluster.clone()).map_err(Failure::refused)?;
        print(&format!(
            "Cluster {} is dismissed on this node. 'corelog cluster health' names the nodes that still need this.\n",
            self.cluster
        ))
    }
}

fn remains_text(remains: &Remains) -> String {
    let node = remains.node;
    let named = |(id, name): &(_, String)| format!("{id} ({name})");
    let others: Vec<String> = remains.others.iter().map(named).collect();
    let mut text = format!(
        "node {node} of cluster {}; the others are {}\n",
        remains.cluster,
        if others.is_empty() {
            "not known to this backup".into()
        } else {
            others.join(", ")
        }
    );
    for left in &remains.partitions {
        let others: Vec<String> = left.others.iter().map(ToString::to_string).collect();
        text += &format!("{}:{}  ", left.topic, left.partition);
        text += &match &left.offsets {
            Some(offsets) => format!("offsets {} to {} are here", offsets.start, offsets.end),
            None => "NO REPLICA IS HERE".to_owned(),
        };
        text += match (left.is_corrupt, &left.offsets) {
            (false, _) => "",
            (true, Some(_)) => ", SOME ARE CORRUPT",
            (true, None) => ", IT MAY BE LOST WITH A CORRUPT JOURNAL",
        };
        if !others.is_empty() {
            text += &format!("; other replicas: nodes {}", others.join(", "));
        }
        text += "\n";
    }
    text + &match &remains.alone {
        Some(cluster) => format!(
            "node {node} has these records alone now, as cluster {cluster}. Start it as always, and let new machines \
             join it\n"
        ),
        None => format!(
            "Nothing was changed. If the other nodes are gone for good, --lost {} lets this one go on alone. What only \
             they have is lost then, also records that were acknowledged\n",
            ids(remains).join(",")
        ),
    }
}

fn ids(remains: &Remains) -> Vec<String> {
    if remains.others.is_empty() {
        return vec!["IDS_OF_THE_OTHER_NODES".into()];
    }
    let others = remains.others.iter();
    others.map(|(id, _)| id.to_string()).collect()
}

fn remains_json(remains: &Remains) -> serde_json::Value {
    let others = remains.others.iter();
    let partitions = remains.partitions.iter().map(|left| {
        json!({
            "topic": left.topic,
            "partition": left.partition.0,
            "offsets": left.offsets.as_ref().map(|o| [o.start.0, o.end.0]),
            "damaged": left.is_corrupt,
            "others": left.others.iter().map(|node| node.0).collect::<Vec<_>>(),
        })
    });
    json!({
        "node": remains.node.0,
        "cluster": remains.cluster,
        "others": others.map(|(id, name)| json!({ "node": id.0, "name": name })).collect::<Vec<_>>(),
        "partitions": partitions.collect::<Vec<_>>(),
        "recovered_as": remains.alone,
    })
}

fn salvaged_line(saved: &Salvaged) -> String {
    let mut line = format!(
        "{}: {} batches, {} bytes, offsets {}..{}",
        saved.name, saved.batches, saved.bytes, saved.offsets.start, saved.offsets.end
    );
    for lost in &saved.lost {
        line += &format!(", lost {}..{}", lost.start, lost.end);
    }
    if saved.may_lack_end {
        line += ", later offsets may be lost with the journal";
    }
    line
}

fn salvaged_json(saved: &Salvaged) -> serde_json::Value {
    let lost = saved.lost.iter().map(|r| json!([r.start.0, r.end.0]));
    json!({
        "topic_id": saved.topic.to_string(),
        "partition": saved.partition.0,
        "batches": saved.batches,
        "bytes": saved.bytes,
        "offsets": [saved.offsets.start.0, saved.offsets.end.0],
        "lost": lost.collect::<Vec<_>>(),
        "may_lack_end": saved.may_lack_end,
        "files": saved.files,
    })
}

fn finding_line(finding: &Finding) -> String {
    let mut line = finding.path.display().to_string();
    if !finding.bytes.is_empty() {
        line += &format!(" bytes {}..{}", finding.bytes.start, finding.bytes.end);
    }
    if let Some(offsets) = &finding.offsets {
        line += &format!(" offsets {}..{}", offsets.start, offsets.end);
    }
    line + ": " + &finding.what
}

fn finding_json(finding: &Finding) -> serde_json::Value {
    json!({
        "path": finding.path.display().to_string(),
        "bytes": [finding.bytes.start, finding.bytes.end],
        "group": finding.group.map(|g| g.0),
        "offsets": finding.offsets.as_ref().map(|o| [o.start.0, o.end.0]),
        "what": finding.what,
    })
}

impl Dump {
    fn run(self) -> Result<(), Failure> {
        check_stopped(&self.dir)?;
        let lines = log_tools::dump(&self.dir).map_err(Failure::refused)?;
        print(&lines.iter().map(|l| format!("{l}\n")).collect::<String>())
    }
}
