//! `corelog cluster drain`, `undrain` and `remove`.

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

/// Between two lines of `--watch`.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Brokers that take longer are said to be silent.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Move a node's replicas to other nodes. It stays a member, and gets replicas again after `undrain`.
#[derive(Args)]
pub(super) struct Drain {
    #[command(flatten)]
    node: Node,
    /// Go on until the node has no partitions any more, and print how far it is.
    #[arg(short, long)]
    watch: bool,
}

/// Cancel the drain or the removal of a node, so that it gets replicas again.
#[derive(Args)]
pub(super) struct Undrain {
    #[command(flatten)]
    node: Node,
}

/// Move a node's replicas to other nodes, and then remove it from the cluster. Its process can be stopped once it
/// has left.
#[derive(Args)]
pub(super) struct Remove {
    #[command(flatten)]
    node: Node,
    /// Go on until the node has left, and print how far it is.
    #[arg(short, long)]
    watch: bool,
}

#[derive(Args)]
struct Node {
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
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.node.common.client().await?;
        client
            .set_node(NodeId(self.node.id), NodeWish::Active)
            .await?;
        let id = self.node.id;
        self.node.say(
            &format!("node {id} takes partitions again"),
            json!({ "state": "active" }),
        )
    }
}

impl Remove {
    pub(super) async fn run(self) -> Result<(), Failure> {
        self.node.ask(NodeWish::Removed, self.watch).await
    }
}

/// What is said of a node again and again.
struct Watch<'a> {
    node: &'a Node,
    wish: NodeWish,
    client: Client,
    /// The most and the fewest partitions that it was seen to have.
    most: u32,
    least: u32,
    progress: Progress,
    /// So many looks in a row, nothing left the node.
    quiet: u32,
    /// What was said last, and why brokers didn't answer.
    said: String,
    noted: String,
}

impl Watch<'_> {
    /// Looks until the wish has come true. Brokers that don't answer are a note, and are asked again.
    async fn follow(mut self) -> Result<(), Failure> {
        loop {
            let since = Instant::now();
            match timeout(SILENCE_MAX, self.look()).await {
                Ok(Ok((stage, how))) => {
                    self.noted.clear();
                    if self.tell(stage, &how)? {
                        return Ok(());
                    }
                }
                Ok(Err(error)) if !error.is_retriable() => return Err(error.into()),
                Ok(Err(error)) => self.note(&error.to_string()),
                Err(_) => match self.client.trouble().since(since) {
                    Some(error) => self.note(&error.to_string()),
                    None => self.note("no broker answers"),
                },
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// How far the node is, and how fast it goes.
    async fn look(&mut self) -> Result<(Stage, String), Error> {
        let id = NodeId(self.node.id);
        let look = Look::at(&self.client, id).await?;
        let stage = look.stage(id, self.quiet, self.least);
        if let Stage::Moves(left) | Stage::Waits(left, _) = stage {
            self.least = self.least.min(left);
        }
        self.quiet = if look.is_leaving(id) {
            0
        } else {
            self.quiet + 1
        };
        let how = match stage {
            Stage::Moves(_) => self
                .progress
                .look(&self.client, Some(id))
                .await?
                .to_string(),
            _ => String::new(),
        };
        Ok((stage, how))
    }

    /// True if there is nothing more to wait for.
    fn tell(&mut self, stage: Stage, how: &str) -> Result<bool, Failure> {
        let node = self.node.id;
        let cancel = format!("cancel with `corelog cluster undrain {node}`");
        let (text, about) = match stage {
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
                    "node {node} takes partitions again: somebody has undrained it"
                )));
            }
            Stage::Empty(None) => (
                format!("node {node} has no partitions any more, and is about to leave"),
                json!({ "partitions": 0 }),
            ),
            Stage::Empty(Some(why)) => (
                format!(
                    "node {node} has no partitions any more, and waits until it may leave: {why}"
                ),
                json!({ "partitions": 0, "waits": why }),
            ),
            Stage::Moves(left) => {
                self.most = self.most.max(left);
                let all = counted(self.most as usize, "partition");
                (
                    format!("node {node}: {left} of {all} left, {how}; {cancel}"),
                    json!({ "partitions": left, "progress": how }),
                )
            }
            Stage::Waits(left, why) => (
                format!(
                    "node {node}: {} left; {why}; {cancel}",
                    counted(left as usize, "partition")
                ),
                json!({ "partitions": left, "waits": why }),
            ),
        };
        if text != self.said {
            self.node.say(&text, about)?;
            self.said = text;
        }
        Ok(false)
    }

    fn note(&mut self, why: &str) {
        if self.noted != why {
            say(&format!("corelog: the watch goes on: {why}"));
            why.clone_into(&mut self.noted);
        }
    }
}

impl Node {
    async fn ask(self, wish: NodeWish, watches: bool) -> Result<(), Failure> {
        let node = NodeId(self.id);
        let client = self.common.client().await?;
        client.set_node(node, wish).await?;
        if watches {
            let watch = Watch {
                node: &self,
                wish,
                client,
                most: 0,
                least: u32::MAX,
                progress: Progress::default(),
                quiet: 0,
                said: String::new(),
                noted: String::new(),
            };
            return watch.follow().await;
        }
        let health = client.health().await?;
        let mut nodes = health.nodes.iter();
        let holds = nodes.find(|known| known.node == node).map(|n| n.holds);
        let holds = holds.unwrap_or(0);
        let more = match holds {
            0 => "",
            _ => ": 'corelog cluster moves' shows how far it is",
        };
        let text = format!(
            "node {node} gives {} away{more}",
            counted(holds as usize, "partition")
        );
        self.say(&text, json!({ "partitions": holds }))
    }

    fn say(&self, text: &str, mut about: serde_json::Value) -> Result<(), Failure> {
        if !self.common.is_json() {
            return print(&format!("{text}\n"));
        }
        about["node"] = json!(self.id);
        print(&format!("{about}\n"))
    }
}
