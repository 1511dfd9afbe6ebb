//! Several brokers on this host that are one cluster.

use std::process::Command;
use std::time::{Duration, Instant};

use corelog_client::{Client, ClusterHealth, Options};

use crate::network::Network;
use crate::{Bench, Broker, Run, Setup, pause};

/// How long a cluster may take to be whole once all its nodes are there.
const HEALTHY_WITHIN: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A node that may run.
pub(crate) struct Node {
    pub(crate) setup: Setup,
    broker: Option<Broker>,
}

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
}

impl Cluster {
    /// Founds one of as many nodes as the plan says, each with an address of its own,
    /// and up to `cores_max` cores.
    ///
    /// # Errors
    /// If one does not get ready.
    pub(crate) async fn found(
        run: &mut Run,
        cores_max: usize,
        settings: &[(&'static str, String)],
    ) -> Result<Self, String> {
        let mut cluster = Self::plan(run, cores_max, settings)?;
        cluster.start_all()?;
        cluster.ready().await?;
        Ok(cluster)
    }

    /// The same nodes, of which none is started yet.
    ///
    /// # Errors
    /// If their folder cannot be made.
    pub(crate) fn plan(
        run: &mut Run,
        cores_max: usize,
        settings: &[(&'static str, String)],
    ) -> Result<Self, String> {
        let alone = run.setup()?;
        let nodes = (1..=run.plan.nodes)
            .map(|number| {
                let mut setup = alone.clone();
                setup.data = alone.data.join(number.to_string());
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
        std::fs::create_dir_all(&alone.data).map_err(|e| format!("make {:?}: {e}", alone.data))?;
        let mut cluster = Self { nodes };
        let names = cluster.names();
        for node in &mut cluster.nodes {
            node.setup.join = Some(names.clone());
        }
        Ok(cluster)
    }

    /// The address of a node, by its number from 1.
    pub(crate) fn host(run: &Run, number: u8) -> String {
        if run.has_networks {
            Network::host(number)
        } else {
            format!("127.0.0.{}", 1 + number)
        }
    }

    /// The names of its nodes, as `--join` has them.
    pub(crate) fn names(&self) -> String {
        let names: Vec<String> = self.nodes.iter().map(|node| node.setup.name()).collect();
        names.join(",")
    }

    /// Where clients reach its nodes.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.setup.address()).collect()
    }

    /// So many nodes may be away, and the others go on.
    pub(crate) fn spare(&self) -> usize {
        (self.nodes.len() - 1) / 2
    }

    /// Starts those that don't run.
    ///
    /// # Errors
    /// If a process cannot be started.
    pub(crate) fn start_all(&mut self) -> Result<(), String> {
        self.nodes.iter_mut().try_for_each(Node::start)
    }

    /// SIGKILL to all nodes by one call.
    ///
    /// # Panics
    /// If the signals cannot be sent.
    pub(crate) fn kill_all(&mut self, bench: &Bench) {
        bench.fault("kill all nodes");
        let brokers = self.nodes.iter_mut().filter_map(|node| node.broker.take());
        let brokers: Vec<Broker> = brokers.collect();
        let ids = brokers.iter().map(|broker| broker.id().to_string());
        let sent = Command::new("kill").arg("-KILL").args(ids).status();
        assert!(sent.is_ok_and(|s| s.success()), "kill all nodes");
        brokers.into_iter().for_each(Broker::kill);
    }

    /// Waits until each node that runs serves.
    ///
    /// # Errors
    /// If one ends, or takes too long.
    pub(crate) async fn ready(&mut self) -> Result<(), String> {
        for node in &mut self.nodes {
            node.ready().await?;
        }
        Ok(())
    }

    /// Waits until each node says that every partition has its leader and copies.
    ///
    /// # Errors
    /// What lacks if that takes too long, or a node has ended by itself.
    pub(crate) async fn healthy(&mut self) -> Result<Duration, String> {
        let since = Instant::now();
        for node in &mut self.nodes {
            loop {
                let health = health_of(&node.setup).await;
                if health.as_ref().is_ok_and(ClusterHealth::is_healthy) {
                    break;
                }
                let is_running = node.is_running();
                let log = node.setup.log.display();
                if !is_running {
                    return Err(format!("a node has ended; see {log}"));
                }
                if since.elapsed() > HEALTHY_WITHIN {
                    return Err(format!("not healthy; see {log}: {health:?}"));
                }
                pause(LOOK_EVERY).await;
            }
        }
        Ok(since.elapsed())
    }
}

async fn health_of(setup: &Setup) -> Result<ClusterHealth, corelog_client::Error> {
    let options = Options {
        request_timeout: Duration::from_secs(5),
        retry_for: Duration::from_secs(5),
        ..Options::default()
    };
    let client = Client::connect(&[setup.address()], options).await?;
    client.health().await
}

impl Node {
    pub(crate) fn new(setup: Setup) -> Self {
        let broker = None;
        Self { setup, broker }
    }

    /// Starts it, if it does not run.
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

    /// Waits until it serves, if it runs.
    ///
    /// # Errors
    /// If it ends, or takes too long.
    pub(crate) async fn ready(&mut self) -> Result<(), String> {
        match &mut self.broker {
            Some(broker) => broker.ready().await.map(drop),
            None => Ok(()),
        }
    }

    pub(crate) fn kill(&mut self, bench: &Bench) {
        if let Some(broker) = self.broker.take() {
            bench.fault(format!("kill {}", self.setup.host));
            broker.kill();
        }
    }

    /// Asks it to end, and waits until it has.
    ///
    /// # Errors
    /// If it takes too long, or says that something went wrong.
    pub(crate) async fn drain(&mut self, bench: &Bench) -> Result<(), String> {
        match self.broker.take() {
            Some(broker) => {
                bench.fault(format!("stop {}", self.setup.host));
                broker.drain().await
            }
            None => Ok(()),
        }
    }

    pub(crate) fn signal(&self, name: &str, bench: &Bench) {
        bench.fault(format!("{name} to {}", self.setup.host));
        if let Some(broker) = &self.broker {
            broker.signal(name);
        }
    }

    /// Its memory; 0 if it was killed or stopped.
    ///
    /// # Errors
    /// If it has ended by itself.
    pub(crate) fn resident_bytes(&mut self) -> Result<u64, String> {
        if self.broker.is_some() && !self.is_running() {
            return Err(format!(
                "a node has ended; see {}",
                self.setup.log.display()
            ));
        }
        self.broker.as_ref().map_or(Ok(0), Broker::resident_bytes)
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.broker.as_mut().is_some_and(Broker::is_running)
    }
}
