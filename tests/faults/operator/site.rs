//! The cluster that the operator works on: its machines, its topics, and commands against it.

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
/// A topic with one replica per partition and no history. Retention and lost disks may destroy its
/// records.
pub(super) const UNCHECKED/*>UNCHECKED_TOPIC*/: &str = "unchecked";
pub(super) const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(300);
/// How long a failing command is retried. A node that has just started may not count as reachable
/// yet.
const ACCEPTED_WITHIN/*>COMMAND_RETRY_TIMEOUT*/: Duration = Duration::from_secs(120);
/// The time limit for one run of a command, as an argument of `timeout`.
const COMMAND_SECONDS_MAX: &str = "60";
const PARTITIONS/*>PARTITIONS_PER_TOPIC*/: i32 = 3;

/// The retention or cleanup policy in the `broker` section of a node's configuration file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum File/*>ConfigFile*/ {
    KeepsForever,
    KeepsForAMonth,
    /// Sets neither a retention nor a cleanup policy.
    Empty,
    /// A mistaken retention of one second, which the cluster must not apply.
    KeepsForASecond,
    /// A mistaken `compact` policy, which the cluster must not apply.
    Compacts,
}

/// A member of the operator's cluster, with its configuration file.
pub(super) struct Member/*>OperatedNode*/ {
    pub(super) node: Node,
    pub(super) file/*>config*/: File,
    /// Whether the node may refuse to start because a step has tampered with its data directory.
    /// The operator then empties the directory.
    pub(super) may_refuse/*>may_refuse_start*/: bool,
}

/// The cluster that the random operator works on.
pub(crate) struct Site/*>OperatedCluster*/ {
    pub(super) members: Vec<Member>,
    /// The topics whose histories are checked. The first history also records the operator's
    /// actions.
    pub(crate) topics: Vec<Bench>,
    /// The number of replicas of each checked topic, once its reassignments have finished.
    pub(super) replicas/*>replication_factor*/: usize,
    /// The setup from which each new node's setup is derived.
    template: Setup,
}

impl File {
    /// Returns the setting as a line of TOML.
    fn text/*>toml_line*/(self) -> &'static str {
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

    /// Returns the path of the node's backup, which exists only if a step has made one.
    pub(super) fn backup/*>backup_dir*/(&self) -> PathBuf {
        self.setup().data.with_extension("backup")
    }

    /// Writes the configuration file, which the node reads at its next start.
    pub(super) fn write_file/*>write_config*/(&mut self, config: File) -> Result<(), String> {
        self.file = config;
        let path = self.setup().data.with_extension("toml");
        let check_interval = "\"log.retention.check.interval.ms\" = 1000";
        let text = format!("[broker]\n{check_interval}\n{}\n", config.text());
        fs::write(&path, text).map_err(|e| format!("{}: {e}", path.display()))
    }

    /// Reads the node id from `node.json` in the data directory.
    pub(super) fn id/*>read_node_id*/(&self) -> Result<String, String> {
        let path = self.setup().data.join("node.json");
        let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let stored: Value = serde_json::from_str(&text).map_err(|e| format!("{text}: {e}"))?;
        Ok(stored["node_id"].to_string())
    }

    /// Stops the node with SIGTERM if it is ready, and kills it if it is still starting.
    pub(super) async fn stop(&mut self, history: &Bench) -> Result<(), String> {
        if is_ready(self.setup()).await && self.node.is_running() {
            return self.node.drain(history).await;
        }
        self.node.kill(history);
        Ok(())
    }
}

impl Site {
    /// Starts the nodes that form a cluster. It has no topics yet.
    pub(crate) fn form(run: &mut Run, node_count: u8) -> Result<Self, String> {
        let mut template = run.setup()?;
        let created = fs::create_dir_all(&template.data);
        created.map_err(|e| format!("{}: {e}", template.data.display()))?;
        template.settings = vec![
            ("log.journal_file_bytes", "1MiB".to_owned()),
            ("log.disk_reserve_bytes", "16MiB".to_owned()),
        ];
        let mut cluster = Self {
            members: Vec::new(),
            topics: Vec::new(),
            replicas: node_count.into(),
            template,
        };
        for _ in 0..node_count {
            cluster.add_machine(run, File::KeepsForever)?;
        }
        let names: Vec<String> = cluster.setups().map(Setup::name).collect();
        for member in &mut cluster.members {
            member.node.setup.join = Some(names.join(","));
        }
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Creates the first checked topic and the unchecked topic.
    pub(crate) async fn create_topics(&mut self, run: &mut Run) -> Result<(), String> {
        self.create_checked(run, "").await?;
        let create = format!("topic create {UNCHECKED} --partitions {PARTITIONS} --replicas 1");
        self.command(&format!("{create} --if-not-exists")).await?;
        Ok(())
    }

    /// Creates a topic with a history. Its segments roll quickly, so that there are files to
    /// delete.
    pub(super) async fn create_checked/*>create_checked_topic*/(&mut self, run: &mut Run, extra_flags: &str) -> Result<(), String> {
        let addresses = (1..=NODES_MAX).map(|n| format!("{}:{}", Cluster::host(run, n), run.plan.port));
        let topic = run.bench_of(addresses.collect(), PARTITIONS)?;
        let name = topic.topic.clone();
        let replicas = self.replicas;
        self.topics.push(topic);
        let create = format!("topic create {name} --partitions {PARTITIONS} --replicas {replicas}");
        let create = format!("{create} --if-not-exists -c segment.ms=3000 {extra_flags}");
        self.command(&create).await.map(drop)
    }

    /// Returns the id of the unchecked topic, which is also the name of its directory.
    pub(super) fn unchecked_id/*>unchecked_topic_id*/(&self) -> Result<String, String> {
        let listing = self.try_command(&format!("topic list {UNCHECKED} --format json"))?;
        let topics: Value = serde_json::from_str(&listing).map_err(|e| format!("{listing}: {e}"))?;
        let id = topics[0]["id"].as_str().map(str::to_owned);
        id.ok_or_else(|| format!("topic {UNCHECKED} is gone"))
    }

    /// Writes a record to each partition of the unchecked topic. The topic must be available even
    /// if it has lost records.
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
            let delivery = producer.send(record).await.map_err(failed)?;
            delivery.await.map_err(failed)?;
        }
        Ok(())
    }

    /// Appends a member with an empty data directory and a free address, without starting it.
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

    /// Kills a node, and removes its data directory and its backup. Its next start names all
    /// members in `--join`.
    pub(super) fn empty_directory/*>wipe_node*/(&mut self, index: usize) -> Result<(), String> {
        let history = self.notes();
        let names: Vec<String> = self.setups().map(Setup::name).collect();
        let member = &mut self.members[index];
        member.node.kill(&history);
        history.fault(format!("empty the directory of {}", member.setup().host));
        member.node.setup.join = Some(names.join(","));
        member.may_refuse = false;
        remove(&member.backup())?;
        remove(&member.setup().data)
    }

    pub(super) fn setups(&self) -> impl Iterator<Item = &Setup> {
        self.members.iter().map(Member::setup)
    }

    pub(crate) fn nodes/*>node_count*/(&self) -> usize {
        self.members.len()
    }

    /// Returns the first checked topic, whose history records the operator's actions.
    pub(crate) fn notes/*>operator_history*/(&self) -> Bench {
        self.topics[0].clone()
    }

    /// Starts the nodes that were stopped.
    pub(super) fn start_all(&mut self) -> Result<(), String> {
        self.members.iter_mut().try_for_each(|m| m.node.start())
    }

    /// Runs `corelog` once, with a time limit.
    pub(super) fn corelog/*>run_corelog*/<S: AsRef<OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<Output, String> {
        let mut command = Command::new("timeout");
        command.arg(COMMAND_SECONDS_MAX).arg(&self.template.binary);
        let output = command.args(arguments).output();
        output.map_err(|e| format!("run corelog: {e}"))
    }

    /// Runs a command against the cluster once, and returns its standard output. `line` is split at
    /// whitespace.
    pub(super) fn try_command(&self, line: &str) -> Result<String, String> {
        let addresses: Vec<String> = self.setups().map(Setup::address).collect();
        let addresses = addresses.join(",");
        let output = self.corelog(line.split_whitespace().chain(["-b", &addresses]))?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(stdout);
        }
        let error = String::from_utf8_lossy(&output.stderr);
        Err(format!("corelog {line}: {}: {stdout}{error}", output.status))
    }

    /// Records a command in the history, and retries it until it succeeds or the time is up.
    pub(super) async fn command/*>run_until_success*/(&self, line: &str) -> Result<String, String> {
        self.notes().fault(format!("corelog {line}"));
        let started = Instant::now();
        loop {
            match self.try_command(line) {
                Err(_) if started.elapsed() < ACCEPTED_WITHIN => pause(LOOK_EVERY).await,
                result => return result,
            }
        }
    }
}
