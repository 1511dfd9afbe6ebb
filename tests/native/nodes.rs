//! Three nodes with native listeners, and what tests do to them.

use std::process::Command;
use std::time::{Duration, Instant};

use corelog_faults::{Process, Secured, Serve};
use corelog_native::{Client, NewTopic, NodeId};
use tempfile::TempDir;

use crate::{BINARY, TOPIC};

/// Ample on a busy machine; nothing waits for it to pass.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Nodes {
    /// In the order of their ids, which are 1 to 3.
    nodes: Vec<Node>,
    secured: Option<Secured>,
    settings: &'static [&'static str],
}

/// Its ports are Kafka's, HTTP's, two for peers and two native ones.
struct Node {
    /// It ends before its directory is removed.
    process: Option<Process>,
    port: u16,
    dir: TempDir,
}

impl Nodes {
    pub(crate) fn start() -> Self {
        Self::start_with(None)
    }

    pub(crate) fn start_with(secured: Option<Secured>) -> Self {
        Self::start_with_settings(secured, &[])
    }

    /// Each setting is a value of `--set`.
    pub(crate) fn start_with_settings(
        secured: Option<Secured>,
        settings: &'static [&'static str],
    ) -> Self {
        let node = |_| Node {
            process: None,
            port: corelog_faults::free_ports(),
            dir: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(),
        };
        let nodes = (0..3).map(node).collect();
        let mut all = Self {
            nodes,
            secured,
            settings,
        };
        (0..3).for_each(|at| all.spawn(at, |serve| serve));
        (0..3).for_each(|at| assert!(all.process(at).is_started()));
        all
    }

    /// The second node has two cores and the others one, so a partition's core depends on its leader.
    fn spawn(&mut self, at: usize, change: impl FnOnce(Serve) -> Serve) {
        let peers = |node: &Node| format!("127.0.0.1:{}", node.port + 2);
        let join: Vec<String> = self.nodes.iter().map(peers).collect();
        let node = &self.nodes[at];
        let mut serve = Serve::new(BINARY)
            .at("127.0.0.1", node.port)
            .native(&self.native(at))
            .cores(1 + at % 2)
            .data(node.dir.path())
            .args(["--node-id", &id(at).to_string()])
            .args(["--join", &join.join(","), "--listen-peers", &peers(node)])
            .args(self.settings.iter().flat_map(|&setting| ["--set", setting]))
            .args(["--set", "log.journal_file_bytes=16MiB"]);
        if let Some(secured) = &self.secured {
            serve = serve.secured(secured, at);
        }
        self.nodes[at].process = Some(change(serve).spawn().unwrap());
    }

    pub(crate) fn restart(&mut self, at: usize) {
        self.restart_with(at, |serve| serve);
    }

    pub(crate) fn restart_with(&mut self, at: usize, change: impl FnOnce(Serve) -> Serve) {
        self.spawn(at, change);
        assert!(self.process(at).is_started());
    }

    pub(crate) fn process(&mut self, at: usize) -> &mut Process {
        self.nodes[at].process.as_mut().unwrap()
    }

    /// By SIGKILL.
    pub(crate) fn kill(&mut self, at: usize) {
        self.nodes[at].process = None;
    }

    /// Of core 0.
    pub(crate) fn native(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.nodes[at].port + 4)
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub(crate) fn until(&self, arguments: &[&str]) -> Vec<u8> {
        let kafka = |node: &Node| format!("127.0.0.1:{}", node.port);
        let brokers: Vec<String> = self.nodes.iter().map(kafka).collect();
        let mut command = Command::new(BINARY);
        command.args(arguments).args(["-b", &brokers.join(",")]);
        if let Some(secured) = &self.secured {
            command.env("CORELOG_SECURITY__DIR", secured.dir());
        }
        let until = Instant::now() + WAIT_MAX;
        loop {
            let output = command.output().unwrap();
            if output.status.success() {
                return output.stdout;
            }
            assert!(Instant::now() < until, "{arguments:?}: {output:?}");
        }
    }

    /// Waits until the other nodes have all that this one has.
    #[track_caller]
    pub(crate) fn until_it_may_stop(&self, at: usize) {
        self.until(&["cluster", "may-stop", &id(at).to_string()]);
    }
}

pub(crate) fn id(at: usize) -> NodeId {
    NodeId(i32::try_from(at).unwrap() + 1)
}

/// Waits for what must come.
pub(crate) async fn soon<T>(what: &str, comes: impl Future<Output = T>) -> T {
    let came = tokio::time::timeout(WAIT_MAX, comes).await;
    came.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    soon(what, async {
        while !is_so().await {
            corelog_faults::pause(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// The leader of each partition of the topic; none while one is missing.
pub(crate) async fn leaders(client: &Client) -> Vec<NodeId> {
    let topic = client.topic(TOPIC).await.unwrap();
    let leaders: Option<Vec<NodeId>> = topic.partitions.iter().map(|p| p.leader).collect();
    leaders.unwrap_or_default()
}

/// Creates the topic, and waits until all three nodes lead some of it.
pub(crate) async fn create(client: &Client, partitions: i32, replicas: i16) {
    let topic = NewTopic::new().partitions(partitions).replicas(replicas);
    client.create_topic(TOPIC, topic).await.unwrap();
    until("leaders on all nodes", async || {
        let leaders = leaders(client).await;
        (0..3).all(|at| leaders.contains(&id(at)))
    })
    .await;
}
