//! A cluster of broker processes on this host.

use std::process::Command;
use std::time::{Duration, Instant};

use corelog_client::{Client, ClusterHealth, Options};

use crate::network::Network;
use crate::{Bench, Broker, Run, Setup, pause};

/// How long a cluster may take to become healthy once all its nodes run.
const HEALTHY_WITHIN/*>HEALTHY_TIMEOUT*/: Duration = Duration::from_secs(90);
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_millis(20);

/// A member of a test cluster, which may be running or stopped.
pub(crate) struct Node/*>ClusterNode*/ {
    pub(crate) setup: Setup,
    /// The node's process. `None` before its start, and after the test has killed or stopped it.
    broker: Option<Broker>,
}

/// The broker processes on this host that form one cluster.
pub(crate) struct Cluster/*>TestCluster*/ {
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    /// Starts a new cluster with the planned number of nodes, and waits until they are ready. Each
    /// node has its own address, and a random number of cores up to `cores_max`.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub(crate) async fn found/*>form*/(
        run: &mut Run,
        cores_max: usize,
        settings: &[(&'static str, String)],
    ) -> Result<Self, String> {
        let mut cluster = Self::plan(run, cores_max, settings)?;
        cluster.start_all()?;
        cluster.ready().await?;
        Ok(cluster)
    }

    /// Configures the nodes as [`Cluster::found`] does, but starts none of them.
    ///
    /// # Errors
    /// If the parent of their data directories cannot be created.
    pub(crate) fn plan/*>configure*/(
        run: &mut Run,
        cores_max: usize,
        settings: &[(&'static str, String)],
    ) -> Result<Self, String> {
        let template = run.setup()?;
        let nodes = (1..=run.plan.nodes)
            .map(|number| {
                let mut setup = template.clone();
                setup.data = template.data.join(number.to_string());
                setup.host = Self::host(run, number);
                if run.has_networks {
                    setup.namespace = Some(Network::name(number));
                }
                setup.log = run.plan.dir.join(format!("broker-{number}.log"));
                setup.settings = settings.to_vec();
                setup.cores = 1 + u16::try_from(run.index(cores_max)).unwrap_or(0);
                Node::new(setup)
            })
            .collect();
        std::fs::create_dir_all(&template.data).map_err(|e| format!("create {:?}: {e}", template.data))?;
        let mut cluster = Self { nodes };
        let names = cluster.names();
        for node in &mut cluster.nodes {
            node.setup.join = Some(names.clone());
        }
        Ok(cluster)
    }

    /// Returns the IP address of a node. Node numbers start at 1.
    pub(crate) fn host(run: &Run, number: u8) -> String {
        if run.has_networks {
            Network::host(number)
        } else {
            format!("127.0.0.{}", 1 + number)
        }
    }

    /// Returns the peer addresses of all nodes as a value for `--join`.
    pub(crate) fn names/*>join_list*/(&self) -> String {
        let names: Vec<String> = self.nodes.iter().map(|node| node.setup.name()).collect();
        names.join(",")
    }

    pub(crate) fn addresses/*>kafka_addresses*/(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.setup.address()).collect()
    }

    /// Returns how many nodes may be down while the others still have a quorum.
    pub(crate) fn spare/*>tolerated_failures*/(&self) -> usize {
        (self.nodes.len() - 1) / 2
    }

    /// Starts the stopped nodes without waiting until they are ready.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub(crate) fn start_all(&mut self) -> Result<(), String> {
        self.nodes.iter_mut().try_for_each(Node::start)
    }

    /// Sends SIGKILL to all nodes with one `kill` command, and waits until they have exited.
    ///
    /// # Panics
    /// If the signals cannot be sent.
    pub(crate) fn kill_all(&mut self, topic: &Bench) {
        topic.fault("kill all nodes");
        let brokers = self.nodes.iter_mut().filter_map(|node| node.broker.take());
        let brokers: Vec<Broker> = brokers.collect();
        let pids = brokers.iter().map(|broker| broker.id().to_string());
        let sent = Command::new("kill").arg("-KILL").args(pids).status();
        assert!(sent.is_ok_and(|s| s.success()), "kill all nodes");
        brokers.into_iter().for_each(Broker::kill);
    }

    /// Waits until each started node is ready.
    ///
    /// # Errors
    /// If a node exits, or the wait times out.
    pub(crate) async fn ready/*>wait_ready*/(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            node.ready().await?;
        }
        Ok(())
    }

    /// Waits until each node reports that every partition has a leader and all its replicas.
    /// Returns how long that took.
    ///
    /// # Errors
    /// If a node has exited, or the wait times out. A timeout includes the last health report.
    pub(crate) async fn healthy/*>wait_healthy*/(&mut self) -> Result<Duration, String> {
        let started = Instant::now();
        for node in &mut self.nodes {
            loop {
                let health = health_of(&node.setup).await;
                if health.as_ref().is_ok_and(ClusterHealth::is_healthy) {
                    break;
                }
                let is_running = node.is_running();
                let log = node.setup.log.display();
                if !is_running {
                    return Err(format!("a node has exited; see {log}"));
                }
                if started.elapsed() > HEALTHY_WITHIN {
                    return Err(format!("not healthy; see {log}: {health:?}"));
                }
                pause(LOOK_EVERY).await;
            }
        }
        Ok(started.elapsed())
    }
}

/// Requests the cluster's health over a new client that bootstraps from this node.
async fn health_of/*>request_health*/(setup: &Setup) -> Result<ClusterHealth, corelog_client::Error> {
    let options = Options {
        request_timeout: Duration::from_secs(5),
        retry_for: Duration::from_secs(5),
        ..Options::default()
    };
    let client = Client::connect(&[setup.address()], options).await?;
    client.health().await
}

impl Node {
    /// Creates a node without starting it.
    pub(crate) fn new(setup: Setup) -> Self {
        let broker = None;
        Self { setup, broker }
    }

    /// Spawns the node's process, unless the node already has one.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub(crate) fn start(&mut self) -> Result<(), String> {
        if self.broker.is_none() {
            let started = self.setup.start();
            self.broker = Some(started.map_err(|e| format!("start a node: {e}"))?);
        }
        Ok(())
    }

    /// Waits until the node is ready. Returns at once if it was not started.
    ///
    /// # Errors
    /// If the process exits, or the wait times out.
    pub(crate) async fn ready/*>wait_ready*/(&mut self) -> Result<(), String> {
        match &mut self.broker {
            Some(broker) => broker.ready().await.map(drop),
            None => Ok(()),
        }
    }

    /// Kills the node's process, if any, and records the fault in the topic's history.
    pub(crate) fn kill(&mut self, topic: &Bench) {
        if let Some(broker) = self.broker.take() {
            topic.fault(format!("kill {}", self.setup.host));
            broker.kill();
        }
    }

    /// Stops the node with SIGTERM, and waits for its exit. Records the stop in the topic's
    /// history.
    ///
    /// # Errors
    /// If the wait times out, or the exit code is not 0.
    pub(crate) async fn drain(&mut self, topic: &Bench) -> Result<(), String> {
        match self.broker.take() {
            Some(broker) => {
                topic.fault(format!("stop {}", self.setup.host));
                broker.drain().await
            }
            None => Ok(()),
        }
    }

    /// Sends a signal such as `STOP` to the node, and records it in the topic's history.
    pub(crate) fn signal(&self, name: &str, topic: &Bench) {
        topic.fault(format!("{name} to {}", self.setup.host));
        if let Some(broker) = &self.broker {
            broker.signal(name);
        }
    }

    /// Returns the node's resident set size, or 0 if the test has killed or stopped it.
    ///
    /// # Errors
    /// If the process has exited by itself.
    pub(crate) fn resident_bytes(&mut self) -> Result<u64, String> {
        if self.broker.is_some() && !self.is_running() {
            return Err(format!(
                "a node has exited; see {}",
                self.setup.log.display()
            ));
        }
        self.broker.as_ref().map_or(Ok(0), Broker::resident_bytes)
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.broker.as_mut().is_some_and(Broker::is_running)
    }
}
