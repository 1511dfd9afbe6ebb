//! `corelog cluster drain`, `undrain` and `remove`: set a node's desired state, and watch its
//! replicas move.

use std::time::Duration;

use clap::Args;
use corelog_base::NodeId;
use corelog_client::{Client, Error, NodeWish};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::common::{Common, Failure, print, say};
use super::leaving::{Look, Stage};
use super::moves::Progress;
use super::terminal::counted;

/// The pause between two polls of `--watch`.
const LOOK_EVERY/*>POLL_INTERVAL*/: Duration = Duration::from_secs(2);
/// How long a poll may take before the brokers are reported as unresponsive.
const SILENCE_MAX/*>POLL_TIMEOUT*/: Duration = Duration::from_secs(10);

/// Move a node's replicas to other nodes. It stays a member, and gets replicas again after `undrain`.
#[derive(Args)]
pub(super) struct Drain/*>DrainArgs*/ {
    #[command(flatten)]
    node: Node,
    /// Wait until the node has no partitions left, and print the progress.
    #[arg(short, long)]
    watch: bool,
}

/// Cancel the drain or the removal of a node, so that it gets replicas again.
#[derive(Args)]
pub(super) struct Undrain/*>UndrainArgs*/ {
    #[command(flatten)]
    node: Node,
}

/// Move a node's replicas to other nodes, and then remove it from the cluster. Its process can be stopped once it
/// has left.
#[derive(Args)]
pub(super) struct Remove/*>RemoveNodeArgs*/ {
    #[command(flatten)]
    node: Node,
    /// Wait until the node has left the cluster, and print the progress.
    #[arg(short, long)]
    watch: bool,
}

/// The arguments that `cluster drain`, `undrain` and `remove` share.
#[derive(Args)]
struct Node/*>TargetNodeArgs*/ {
    /// The node's id: 'corelog cluster info' shows it.
    #[arg(value_name = "NODE")]
    id: i32,
    #[command(flatten)]
    common: Common,
}

impl Drain {
    pub(super) async fn run(self) -> Result<(), Failure> {
        self.node.ask(NodeWish::Drained, self.watch).await
    }
}

impl Undrain {
    /// Makes the node active again, and prints a confirmation.
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.node.common.client().await?;
        client
            .set_node(NodeId(self.node.id), NodeWish::Active)
            .await?;
        let id = self.node.id;
        self.node.say(
            &format!("node {id} accepts partitions again"),
            json!({ "state": "active" }),
        )
    }
}

impl Remove {
    pub(super) async fn run(self) -> Result<(), Failure> {
        self.node.ask(NodeWish::Removed, self.watch).await
    }
}

/// Polls a node that is being drained or removed, and prints its progress.
struct Watch/*>DrainWatcher*/<'a> {
    node: &'a Node,
    wish/*>desired_state*/: NodeWish,
    client: Client,
    /// The highest number of partitions seen on the node, which is shown as the total.
    most/*>partitions_max*/: u32,
    /// The lowest number of partitions seen on the node.
    least/*>partitions_min*/: u32,
    progress: Progress,
    /// The number of consecutive polls in which no partition was moving off the node.
    quiet/*>idle_polls*/: u32,
    /// The status line that was printed last, so that it is not repeated.
    said/*>last_status*/: String,
    /// The error that was printed last. Empty after a successful poll.
    noted/*>last_error*/: String,
}

impl Watch<'_> {
    /// Polls until the node has reached the desired state. Retriable errors and timeouts are
    /// printed, and polling continues.
    async fn follow/*>run*/(mut self) -> Result<(), Failure> {
        loop {
            let poll_start = Instant::now();
            match timeout(SILENCE_MAX, self.look()).await {
                Ok(Ok((stage, estimate))) => {
                    self.noted.clear();
                    if self.tell(stage, &estimate)? {
                        return Ok(());
                    }
                }
                Ok(Err(error)) if !error.is_retriable() => return Err(error.into()),
                Ok(Err(error)) => self.note(&error.to_string()),
                Err(_) => match self.client.trouble().since(poll_start) {
                    Some(error) => self.note(&error.to_string()),
                    None => self.note("no broker responds"),
                },
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Returns the current stage of the drain, with a text about its speed while partitions are
    /// moving.
    async fn look/*>poll*/(&mut self) -> Result<(Stage, String), Error> {
        let id = NodeId(self.node.id);
        let snapshot = Look::at(&self.client, id).await?;
        let stage = snapshot.stage(id, self.quiet, self.least);
        if let Stage::Moves(remaining) | Stage::Waits(remaining, _) = stage {
            self.least = self.least.min(remaining);
        }
        self.quiet = if snapshot.is_leaving(id) {
            0
        } else {
            self.quiet + 1
        };
        let estimate = match stage {
            Stage::Moves(_) => self
                .progress
                .look(&self.client, Some(id))
                .await?
                .to_string(),
            _ => String::new(),
        };
        Ok((stage, estimate))
    }

    /// Prints the stage if it has changed. Returns whether the drain or removal is complete.
    ///
    /// # Errors
    /// If the node was undrained meanwhile, or printing fails.
    fn tell/*>report_stage*/(&mut self, stage: Stage, estimate: &str) -> Result<bool, Failure> {
        let node = self.node.id;
        let cancel = format!("cancel with `corelog cluster undrain {node}`");
        let (text, details) = match stage {
            Stage::Gone => {
                let text = format!("node {node} has left the cluster");
                self.node.say(&text, json!({ "state": "removed" }))?;
                return Ok(true);
            }
            Stage::Empty(_) if self.wish == NodeWish::Drained => {
                let text = format!("node {node} has no partitions any more");
                self.node.say(&text, json!({ "partitions": 0 }))?;
                return Ok(true);
            }
            Stage::Undrained => {
                return Err(Failure::refused(format!(
                    "node {node} accepts partitions again: somebody has undrained it"
                )));
            }
            Stage::Empty(None) => (
                format!("node {node} has no partitions any more, and is about to leave"),
                json!({ "partitions": 0 }),
            ),
            Stage::Empty(Some(reason)) => (
                format!(
                    "node {node} has no partitions any more, and waits until it may leave: {reason}"
                ),
                json!({ "partitions": 0, "waits": reason }),
            ),
            Stage::Moves(remaining) => {
                self.most = self.most.max(remaining);
                let total = counted(self.most as usize, "partition");
                (
                    format!("node {node}: {remaining} of {total} left, {estimate}; {cancel}"),
                    json!({ "partitions": remaining, "progress": estimate }),
                )
            }
            Stage::Waits(remaining, reason) => (
                format!(
                    "node {node}: {} left; {reason}; {cancel}",
                    counted(remaining as usize, "partition")
                ),
                json!({ "partitions": remaining, "waits": reason }),
            ),
        };
        if text != self.said {
            self.node.say(&text, details)?;
            self.said = text;
        }
        Ok(false)
    }

    /// Prints why a poll failed, unless the previous one failed for the same reason.
    fn note/*>report_poll_error*/(&mut self, reason: &str) {
        if self.noted != reason {
            say(&format!("corelog: cannot get the progress, retrying: {reason}"));
            reason.clone_into(&mut self.noted);
        }
    }
}

impl Node {
    /// Requests the drain or removal of the node. Then either watches it to the end, or prints how
    /// many partitions must move.
    async fn ask/*>request_state*/(self, desired_state: NodeWish, should_watch: bool) -> Result<(), Failure> {
        let node = NodeId(self.id);
        let client = self.common.client().await?;
        client.set_node(node, desired_state).await?;
        if should_watch {
            let watcher = Watch {
                node: &self,
                wish: desired_state,
                client,
                most: 0,
                least: u32::MAX,
                progress: Progress::default(),
                quiet: 0,
                said: String::new(),
                noted: String::new(),
            };
            return watcher.follow().await;
        }
        let health = client.health().await?;
        let mut nodes = health.nodes.iter();
        let replica_count = nodes.find(|status| status.node == node).map(|n| n.holds);
        let replica_count = replica_count.unwrap_or(0);
        let hint = match replica_count {
            0 => "",
            _ => ": 'corelog cluster moves' shows the progress",
        };
        let text = format!(
            "node {node} is moving {} to other nodes{hint}",
            counted(replica_count as usize, "partition")
        );
        self.say(&text, json!({ "partitions": replica_count }))
    }

    /// Prints `text`, or with `--format json` one line with `details` and the node's id.
    fn say/*>print_status*/(&self, text: &str, mut details: serde_json::Value) -> Result<(), Failure> {
        if !self.common.is_json() {
            return print(&format!("{text}\n"));
        }
        details["node"] = json!(self.id);
        print(&format!("{details}\n"))
    }
}
