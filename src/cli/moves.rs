//! `corelog cluster moves`: partitions on their way to other nodes, and how fast they go.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use clap::Args;
use corelog_base::NodeId;
use corelog_client::{Client, ClusterHealth, Error, PartitionMove, TopicPartition};
use serde_json::json;

use super::common::{Common, Failure, outcomes, print, print_json, table};
use super::selection::parse_topic_partition;

/// Between the two looks that give a rate.
const LOOK_AFTER: Duration = Duration::from_secs(1);

/// Show the partitions that are being reassigned: why, what each waits for, and how far it is.
#[derive(Args)]
pub(super) struct Moves {
    /// Cancel the reassignment of a partition, such as orders-3 or orders:3; may be repeated.
    #[arg(long, value_name = "TOPIC:PARTITION", value_delimiter = ',', value_parser = parse_topic_partition)]
    cancel: Vec<TopicPartition>,
    #[command(flatten)]
    common: Common,
}

/// Bytes of each replica that is known.
type Sizes = BTreeMap<(NodeId, TopicPartition), u64>;

impl Moves {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let client = self.common.client().await?;
        if !self.cancel.is_empty() {
            return self.cancel(&client).await;
        }
        let moves = client.moves().await?;
        let mut rows = Vec::new();
        let mut values = Vec::new();
        if !moves.is_empty() {
            let before = sizes(&client).await?;
            tokio::time::sleep(LOOK_AFTER).await;
            let now = sizes(&client).await?;
            let health = client.health().await?;
            for one in &moves {
                let estimate = Estimate {
                    left: left(one, &now),
                    per_second: copied(one, &now).saturating_sub(copied(one, &before)),
                };
                let is_measured = now.keys().any(|(_, partition)| *partition == one.partition);
                let state = waits_for(one, &health).unwrap_or_else(|| {
                    if is_measured {
                        estimate.to_string()
                    } else {
                        "no node tells its size".to_owned()
                    }
                });
                let why = one.reason.clone().unwrap_or_default();
                values.push(json!({
                    "topic": one.partition.topic,
                    "partition": one.partition.partition.0,
                    "to": one.adding.iter().map(|node| node.0).collect::<Vec<_>>(),
                    "from": one.removing.iter().map(|node| node.0).collect::<Vec<_>>(),
                    "reason": why,
                    "bytes_left": is_measured.then_some(estimate.left),
                    "bytes_per_second": estimate.per_second,
                    "state": state,
                }));
                let name = format!("{}:{}", one.partition.topic, one.partition.partition.0);
                rows.push(vec![
                    name,
                    list(&one.adding),
                    list(&one.removing),
                    why,
                    state,
                ]);
            }
        }
        match (self.common.is_json(), rows.is_empty()) {
            (true, _) => print_json(&json!(values)),
            (false, true) => print("no partition moves\n"),
            (false, false) => print(&table(
                &["PARTITION", "TO", "FROM", "REASON", "STATE"],
                &rows,
            )),
        }
    }

    async fn cancel(&self, client: &Client) -> Result<(), Failure> {
        let mut lines = Vec::new();
        let mut values = Vec::new();
        let mut failed = Vec::new();
        for partition in &self.cancel {
            let status = match client.cancel_move(partition).await {
                Ok(()) => {
                    lines.push(format!("{partition} stays where it was\n"));
                    "OK".to_owned()
                }
                Err(error) => {
                    let status = error.to_string();
                    failed.push((partition.to_string(), error));
                    status
                }
            };
            let topic = &partition.topic;
            let index = partition.partition.0;
            values.push(json!({"topic": topic, "partition": index, "status": status}));
        }
        if self.common.is_json() {
            print_json(&json!(values))?
        } else {
            print(&lines.concat())?
        }
        outcomes(lines.len(), &failed, "cancel the reassignment of")
    }
}

/// Why a move can't go on at the moment, if that can be seen.
pub(super) fn waits_for(one: &PartitionMove, health: &ClusterHealth) -> Option<String> {
    let lost = |node: &&NodeId| {
        let mut nodes = health.nodes.iter();
        nodes.any(|known| known.node == **node && !known.is_reachable)
    };
    if let Some(node) = one.adding.iter().find(lost) {
        return Some(format!("waits for node {node}, which can't be reached"));
    }
    let is_leaderless = health.lacking.iter().any(|lacking| {
        lacking.leader.is_none()
            && lacking.topic == one.partition.topic
            && lacking.partition == one.partition.partition.0
    });
    is_leaderless.then(|| "waits for a leader".to_owned())
}

fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if nodes.is_empty() {
        "-".to_owned()
    } else {
        nodes.join(",")
    }
}

/// Brokers that don't answer are left out.
async fn sizes(client: &Client) -> Result<Sizes, Error> {
    let mut sizes = Sizes::new();
    let health = client.health().await?;
    for node in health.nodes.iter().filter(|node| node.is_reachable) {
        let dirs = client
            .describe_log_dirs(node.node)
            .await
            .unwrap_or_default();
        for replica in dirs.into_iter().flat_map(|dir| dir.replicas) {
            sizes.insert((node.node, replica.partition), replica.bytes);
        }
    }
    Ok(sizes)
}

/// What the new replicas of a partition have.
fn copied(one: &PartitionMove, sizes: &Sizes) -> u64 {
    let size = |node: &NodeId| sizes.get(&(*node, one.partition.clone()));
    one.adding.iter().filter_map(size).sum()
}

/// What the new replicas of a partition lack.
fn left(one: &PartitionMove, sizes: &Sizes) -> u64 {
    let all = sizes
        .iter()
        .filter(|((_, partition), _)| *partition == one.partition);
    let whole = all.map(|(_, bytes)| *bytes).max().unwrap_or(0);
    let size = |node: &NodeId| {
        sizes
            .get(&(*node, one.partition.clone()))
            .copied()
            .unwrap_or(0)
    };
    one.adding.iter().map(|node| whole - size(node)).sum()
}

/// How far something is, and how fast it goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Estimate {
    left: u64,
    per_second: u64,
}

impl fmt::Display for Estimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20);
        match (self.left, self.per_second) {
            (left, rate) if left < rate || left == 0 => f.write_str("nearly done"),
            (left, 0) => write!(f, "{} MiB to copy", mib(left)),
            (left, rate) => {
                let time = match left / rate {
                    seconds @ 0..120 => format!("{seconds} s"),
                    seconds @ 120..7200 => format!("{} min", seconds / 60),
                    seconds => format!("{} h", seconds / 3600),
                };
                if rate < 1 << 20 {
                    write!(f, "{} KiB/s, done in {time}", rate.div_ceil(1 << 10))
                } else {
                    write!(f, "{} MiB/s, done in {time}", mib(rate))
                }
            }
        }
    }
}

/// The progress of one node's partitions, from look to look.
#[derive(Default)]
pub(super) struct Progress(Option<(Instant, u64)>);

impl Progress {
    /// Of the partitions that leave `node`: also of those that don't move yet.
    pub(super) async fn look(
        &mut self,
        client: &Client,
        node: Option<NodeId>,
    ) -> Result<Estimate, Error> {
        let sizes = sizes(client).await?;
        let moves = client.moves().await?;
        let held = sizes.iter().filter(|((at, _), _)| Some(*at) == node);
        let all: u64 = held.map(|(_, bytes)| *bytes).sum();
        let there: u64 = moves.iter().map(|one| copied(one, &sizes)).sum();
        let left = all.saturating_sub(there);
        let before = self.0.replace((Instant::now(), left));
        let per_second = before.map_or(0, |(at, before)| {
            let milliseconds = u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX);
            before.saturating_sub(left).saturating_mul(1000) / milliseconds.max(1)
        });
        Ok(Estimate { left, per_second })
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::PartitionIndex;

    use super::*;

    #[test]
    fn an_estimate_says_when_it_is_done() {
        let check = |left, per_second, expected| {
            assert_eq!(Estimate { left, per_second }.to_string(), expected);
        };
        check(0, 9, "nearly done");
        check(5 << 20, 0, "5 MiB to copy");
        check(4 << 20, 200 << 10, "200 KiB/s, done in 20 s");
        check(300 << 20, 100 << 20, "100 MiB/s, done in 3 s");
        check(24_000 << 20, 100 << 20, "100 MiB/s, done in 4 min");
    }

    #[test]
    fn what_a_new_replica_lacks_is_what_the_largest_has_more() {
        let partition = TopicPartition::new("t", PartitionIndex(0));
        let one = PartitionMove {
            partition: partition.clone(),
            adding: vec![NodeId(3), NodeId(4)],
            removing: vec![NodeId(1)],
            reason: None,
        };
        let size = |node, bytes| ((NodeId(node), partition.clone()), bytes);
        let sizes = Sizes::from([size(1, 100), size(2, 90), size(3, 30)]);
        assert_eq!((left(&one, &sizes), copied(&one, &sizes)), (170, 30));
    }
}
