//! The machines of a cluster, its topics, and the command line that leads to them.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use corelog_base::PartitionIndex;
use corelog_client::{NewRecord, Producer, ProducerOptions};
use serde_json::Value;

use crate::cluster::{Cluster, Node};
use crate::metrics::is_ready;
use crate::{Bench, Run, Setup, bytes_of, pause, remove};

pub(super) const NODES_MAX: u8 = 5;
/// A topic with one replica per partition. Its records are not owed: retention and lost disks take them.
pub(super) const UNCHECKED: &str = "unchecked";
pub(super) const LOOK_EVERY: Duration = Duration::from_millis(300);
/// A command is repeated for so long: a node that has just started may not count as reached yet.
const ACCEPTED_WITHIN: Duration = Duration::from_secs(120);
const COMMAND_SECONDS_MAX: &str = "60";
const PARTITIONS: i32 = 3;

/// What the section `broker` of a node's configuration file says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum File {
    KeepsForever,
    KeepsForAMonth,
    Empty,
    /// Mistakes. The cluster must not follow them.
    KeepsForASecond,
    Compacts,
}

pub(super) struct Member {
    pub(super) node: Node,
    pub(super) file: File,
    /// Its directory was harmed, so it may refuse to start. The operator then empties the directory.
    pub(super) may_refuse: bool,
}

pub(crate) struct Site {
    pub(super) members: Vec<Member>,
    /// The topics whose histories are checked. The first one also notes what the operator does.
    pub(crate) topics: Vec<Bench>,
    /// Of each checked topic, once its moves have ended.
    pub(super) replicas: usize,
    template: Setup,
}

impl File {
    fn text(self) -> &'static str {
        match self {
            Self::KeepsForever => "\"log.retention.ms\" = -1",
            Self::KeepsForAMonth => "\"log.retention.ms\" = 2592000000",
            Self::Empty => "",
            Self::KeepsForASecond => "\"log.retention.ms\" = 1000",
            Self::Compacts => "\"log.cleanup.policy\" = \"compact\"",
        }
    }
}

impl Member {
    pub(super) fn setup(&self) -> &Setup {
        &self.node.setup
    }

    /// Where a copy of its directory is, if somebody has made one.
    pub(super) fn backup(&self) -> PathBuf {
        self.setup().data.with_extension("backup")
    }

    /// The node reads it at its next start.
    pub(super) fn write_file(&mut self, file: File) -> Result<(), String> {
        self.file = file;
        let path = self.setup().data.with_extension("toml");
        let often = "\"log.retention.check.interval.ms\" = 1000";
        let text = format!("[broker]\n{often}\n{}\n", file.text());
        fs::write(&path, text).map_err(|e| format!("{}: {e}", path.display()))
    }

    /// The id that its directory names.
    pub(super) fn id(&self) -> Result<String, String> {
        let path = self.setup().data.join("node.json");
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let stored: Value = serde_json::from_str(&text).map_err(|e| format!("{text}: {e}"))?;
        Ok(stored["node_id"].to_string())
    }

    /// By SIGTERM if it serves. A process that is still starting is killed.
    pub(super) async fn stop(&mut self, notes: &Bench) -> Result<(), String> {
        if is_ready(self.setup()).await && self.node.is_running() {
            return self.node.drain(notes).await;
        }
        self.node.kill(notes);
        Ok(())
    }
}

impl Site {
    /// Starts the nodes that form a cluster. It has no topics yet.
    pub(crate) fn form(run: &mut Run, nodes: u8) -> Result<Self, String> {
        let mut template = run.setup()?;
        let made = fs::create_dir_all(&template.data);
        made.map_err(|e| format!("{}: {e}", template.data.display()))?;
        template.settings = vec![
            ("log.journal_file_bytes", "1MiB".to_owned()),
            ("log.disk_reserve_bytes", "16MiB".to_owned()),
        ];
        let mut site = Self {
            members: Vec::new(),
            topics: Vec::new(),
            replicas: nodes.into(),
            template,
        };
        for _ in 0..nodes {
            site.add_machine(run, File::KeepsForever)?;
        }
        let names: Vec<String> = site.setups().map(Setup::name).collect();
        for member in &mut site.members {
            member.node.setup.join = Some(names.join(","));
        }
        site.start_all()?;
        Ok(site)
    }

    pub(crate) async fn create_topics(&mut self, run: &mut Run) -> Result<(), String> {
        self.create_checked(run, "").await?;
        let create = format!("topic create {UNCHECKED} --partitions {PARTITIONS} --replicas 1");
        self.command(&format!("{create} --if-not-exists")).await?;
        Ok(())
    }

    /// A topic with a history. Its segments are short, so that there are files to delete.
    pub(super) async fn create_checked(&mut self, run: &mut Run, more: &str) -> Result<(), String> {
        let ports = (1..=NODES_MAX).map(|n| format!("{}:{}", Cluster::host(run, n), run.plan.port));
        let bench = run.bench_of(ports.collect(), PARTITIONS)?;
        let name = bench.topic.clone();
        let replicas = self.replicas;
        self.topics.push(bench);
        let create = format!("topic create {name} --partitions {PARTITIONS} --replicas {replicas}");
        let create = format!("{create} --if-not-exists -c segment.ms=3000 {more}");
        self.command(&create).await.map(drop)
    }

    /// The name of the unchecked topic's folder.
    pub(super) fn unchecked_id(&self) -> Result<String, String> {
        let listed = self.try_command(&format!("topic list {UNCHECKED} --format json"))?;
        let topics: Value = serde_json::from_str(&listed).map_err(|e| format!("{listed}: {e}"))?;
        let id = topics[0]["id"].as_str().map(str::to_owned);
        id.ok_or_else(|| format!("topic {UNCHECKED} is gone"))
    }

    /// Each partition of the unchecked topic takes a record: it is served, whatever it has lost.
    pub(crate) async fn write_unchecked(&self) -> Result<(), String> {
        let failed = |e: corelog_client::Error| format!("write to {UNCHECKED}: {e}");
        let client = self.notes().client(Duration::from_secs(30)).await;
        let producer = Producer::new(&client.map_err(failed)?, ProducerOptions::default());
        let producer = producer.map_err(failed)?;
        for partition in 0..PARTITIONS {
            let record = NewRecord {
                topic: UNCHECKED.to_owned(),
                partition: Some(PartitionIndex(partition)),
                value: Some(bytes_of(0)),
                ..NewRecord::default()
            };
            let sent = producer.send(record).await.map_err(failed)?;
            sent.await.map_err(failed)?;
        }
        Ok(())
    }

    /// A machine with an empty directory, at a free address. Its node is the last one, and doesn't run yet.
    pub(super) fn add_machine(&mut self, run: &mut Run, file: File) -> Result<(), String> {
        let is_free = |n: &u8| self.setups().all(|s| s.host != Cluster::host(run, *n));
        let number = (1..=NODES_MAX).find(is_free).ok_or("no address is free")?;
        let mut setup = self.template.clone();
        setup.host = Cluster::host(run, number);
        setup.data = self.template.data.join(number.to_string());
        setup.log = run.plan.dir.join(format!("broker-{number}.log"));
        setup.cores = 1 + u16::from(run.random.chance(250));
        let config = setup.data.with_extension("toml").display().to_string();
        let config = ("CORELOG_CONFIG".to_owned(), config);
        setup.environment.push(config);
        let mut member = Member {
            node: Node::new(setup),
            file,
            may_refuse: false,
        };
        remove(&member.setup().data)?;
        remove(&member.backup())?;
        member.write_file(file)?;
        self.members.push(member);
        Ok(())
    }

    /// Kills a node, and gives it an empty directory. It will call all other members.
    pub(super) fn empty_directory(&mut self, at: usize) -> Result<(), String> {
        let notes = self.notes();
        let names: Vec<String> = self.setups().map(Setup::name).collect();
        let member = &mut self.members[at];
        member.node.kill(&notes);
        notes.fault(format!("empty the directory of {}", member.setup().host));
        member.node.setup.join = Some(names.join(","));
        member.may_refuse = false;
        remove(&member.backup())?;
        remove(&member.setup().data)
    }

    pub(super) fn setups(&self) -> impl Iterator<Item = &Setup> {
        self.members.iter().map(Member::setup)
    }

    pub(crate) fn nodes(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn notes(&self) -> Bench {
        self.topics[0].clone()
    }

    /// Starts the nodes that were stopped.
    pub(super) fn start_all(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(|m| m.node.start())
    }

    /// Runs `corelog` once, and ends it if it hangs.
    pub(super) fn corelog<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<Output, String> {
        let mut command = Command::new("timeout");
        command.arg(COMMAND_SECONDS_MAX).arg(&self.template.binary);
        let output = command.args(arguments).output();
        output.map_err(|e| format!("run corelog: {e}"))
    }

    /// Runs a command against the cluster once. Its arguments have no spaces.
    pub(super) fn try_command(&self, line: &str) -> Result<String, String> {
        let addresses: Vec<String> = self.setups().map(Setup::address).collect();
        let addresses = addresses.join(",");
        let ended = self.corelog(line.split_whitespace().chain(["-b", &addresses]))?;
        let said = String::from_utf8_lossy(&ended.stdout).into_owned();
        if ended.status.success() {
            return Ok(said);
        }
        let error = String::from_utf8_lossy(&ended.stderr);
        Err(format!("corelog {line}: {}: {said}{error}", ended.status))
    }

    /// Repeats a command until it succeeds.
    pub(super) async fn command(&self, line: &str) -> Result<String, String> {
        self.notes().fault(format!("corelog {line}"));
        let since = Instant::now();
        loop {
            match self.try_command(line) {
                Err(_) if since.elapsed() < ACCEPTED_WITHIN => pause(LOOK_EVERY).await,
                ended => return ended,
            }
        }
    }
}
