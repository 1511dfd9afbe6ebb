//! `corelog cluster moves`: shows and cancels partition reassignments, and estimates their
//! progress.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use clap::Args;
use corelog_base::NodeId;
use corelog_client::{Client, ClusterHealth, Error, PartitionMove, TopicPartition};
use serde_json::json;

use crate::connection::flags::CommonArgs;
use crate::output::error::{CommandError, check_failures};
use crate::output::print::{print, print_json};
use crate::output::terminal::format_table;
use crate::values::selection::parse_topic_partition;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The time between two samples of the replicas' sizes. It must be one second, because their
/// difference is used as bytes per second.
const RATE_SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Show the partitions that are being reassigned, each with its reason, and its progress or what it
/// waits for.
#[derive(Args)]
pub(super) struct MovesArgs {
    /// Cancel the reassignment of a partition, such as orders-3 or orders:3; may be repeated.
    #[arg(long, value_name = "TOPIC:PARTITION", value_delimiter = ',', value_parser = parse_topic_partition)]
    cancel: Vec<TopicPartition>,
    #[command(flatten)]
    common: CommonArgs,
}

/// The size in bytes of each replica, by node and partition.
type ReplicaSizes = BTreeMap<(NodeId, TopicPartition), u64>;

impl MovesArgs {
    /// Prints the reassignments with their progress, or cancels those of `--cancel`.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let client = self.common.connect().await?;
        if !self.cancel.is_empty() {
            return self.cancel_moves(&client).await;
        }

        let moves = client.list_moves().await?;
        let mut rows = Vec::new();
        let mut values = Vec::new();
        if !moves.is_empty() {
            let before = fetch_replica_sizes(&client).await?;
            tokio::time::sleep(RATE_SAMPLE_INTERVAL).await;
            let after = fetch_replica_sizes(&client).await?;
            let health = client.health().await?;

            for reassignment in &moves {
                let estimate = MoveEstimate {
                    bytes_left: bytes_remaining(reassignment, &after),
                    bytes_per_second: bytes_copied(reassignment, &after)
                        .saturating_sub(bytes_copied(reassignment, &before)),
                };
                let is_measured = after
                    .keys()
                    .any(|(_, partition)| *partition == reassignment.partition);
                let state = move_blocker(reassignment, &health).unwrap_or_else(|| {
                    if is_measured {
                        estimate.to_string()
                    } else {
                        "no node reports its size".to_owned()
                    }
                });

                let reason = reassignment.reason.clone().unwrap_or_default();
                values.push(json!({
                    "topic": reassignment.partition.topic,
                    "partition": reassignment.partition.partition.0,
                    "to": reassignment.adding.iter().map(|node| node.0).collect::<Vec<_>>(),
                    "from": reassignment.removing.iter().map(|node| node.0).collect::<Vec<_>>(),
                    "reason": reason,
                    "bytes_left": is_measured.then_some(estimate.bytes_left),
                    "bytes_per_second": estimate.bytes_per_second,
                    "state": state,
                }));
                let name = format!(
                    "{}:{}",
                    reassignment.partition.topic, reassignment.partition.partition.0
                );
                rows.push(vec![
                    name,
                    format_node_ids(&reassignment.adding),
                    format_node_ids(&reassignment.removing),
                    reason,
                    state,
                ]);
            }
        }

        match (self.common.is_json(), rows.is_empty()) {
            (true, _) => print_json(&json!(values)),
            (false, true) => print("no partition moves\n"),
            (false, false) => print(&format_table(
                &["PARTITION", "TO", "FROM", "REASON", "STATE"],
                &rows,
            )),
        }
    }

    /// Cancels the reassignments that `--cancel` names, and prints the outcome of each.
    async fn cancel_moves(&self, client: &Client) -> Result<(), CommandError> {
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
        check_failures(lines.len(), &failed, "cancel the reassignment of")
    }
}

/// Returns what blocks a reassignment, if that is visible: an unreachable target node, or a missing
/// leader.
pub(super) fn move_blocker(reassignment: &PartitionMove, health: &ClusterHealth) -> Option<String> {
    let is_unreachable = |node: &&NodeId| {
        let mut nodes = health.nodes.iter();
        nodes.any(|status| status.node == **node && !status.is_reachable)
    };
    if let Some(node) = reassignment.adding.iter().find(is_unreachable) {
        return Some(format!("waits for node {node}, which can't be reached"));
    }

    let is_leaderless = health.unhealthy_partitions.iter().any(|unhealthy| {
        unhealthy.leader.is_none()
            && unhealthy.topic == reassignment.partition.topic
            && unhealthy.partition == reassignment.partition.partition.0
    });
    is_leaderless.then(|| "waits for a leader".to_owned())
}

/// Joins node ids with commas, or returns `-` if there are none.
fn format_node_ids(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    if nodes.is_empty() {
        "-".to_owned()
    } else {
        nodes.join(",")
    }
}

/// Fetches the sizes of all replicas. Leaves out brokers that don't respond.
async fn fetch_replica_sizes(client: &Client) -> Result<ReplicaSizes, Error> {
    let mut sizes = ReplicaSizes::new();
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

/// Returns the total size of the replicas that a reassignment adds.
fn bytes_copied(reassignment: &PartitionMove, sizes: &ReplicaSizes) -> u64 {
    let size = |node: &NodeId| sizes.get(&(*node, reassignment.partition.clone()));
    reassignment.adding.iter().filter_map(size).sum()
}

/// Returns the bytes that the new replicas still lack, compared with the partition's largest
/// replica.
fn bytes_remaining(reassignment: &PartitionMove, sizes: &ReplicaSizes) -> u64 {
    let replicas = sizes
        .iter()
        .filter(|((_, partition), _)| *partition == reassignment.partition);
    let full_size = replicas.map(|(_, bytes)| *bytes).max().unwrap_or(0);

    let size = |node: &NodeId| {
        sizes
            .get(&(*node, reassignment.partition.clone()))
            .copied()
            .unwrap_or(0)
    };
    reassignment
        .adding
        .iter()
        .map(|node| full_size - size(node))
        .sum()
}

/// The bytes that remain to be copied, and the current rate. It is displayed with the expected time
/// to finish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct MoveEstimate {
    bytes_left: u64,
    bytes_per_second: u64,
}

impl fmt::Display for MoveEstimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = |bytes: u64| bytes.div_ceil(MIB);
        match (self.bytes_left, self.bytes_per_second) {
            (left, rate) if left < rate || left == 0 => f.write_str("nearly done"),
            (left, 0) => write!(f, "{} MiB to copy", mib(left)),
            (left, rate) => {
                // A larger unit is used once there are two of it.
                let time = match left / rate {
                    seconds @ 0..120 => format!("{seconds} s"),
                    seconds @ 120..7200 => format!("{} min", seconds / 60),
                    seconds => format!("{} h", seconds / 3600),
                };

                if rate < MIB {
                    write!(f, "{} KiB/s, done in {time}", rate.div_ceil(KIB))
                } else {
                    write!(f, "{} MiB/s, done in {time}", mib(rate))
                }
            }
        }
    }
}

/// Measures how fast data moves off a node. Holds the time and the remaining bytes of the previous
/// sample.
#[derive(Default)]
pub(super) struct DrainRateTracker(Option<(Instant, u64)>);

impl DrainRateTracker {
    /// Estimates the bytes that must still leave `node`, including partitions that don't move yet,
    /// and the rate since the previous call.
    pub(super) async fn sample(
        &mut self,
        client: &Client,
        node: Option<NodeId>,
    ) -> Result<MoveEstimate, Error> {
        let sizes = fetch_replica_sizes(client).await?;
        let moves = client.list_moves().await?;

        let replicas = sizes
            .iter()
            .filter(|((replica_node, _), _)| Some(*replica_node) == node);
        let total_bytes: u64 = replicas.map(|(_, bytes)| *bytes).sum();
        let copied_bytes: u64 = moves
            .iter()
            .map(|reassignment| bytes_copied(reassignment, &sizes))
            .sum();
        let left = total_bytes.saturating_sub(copied_bytes);

        let before = self.0.replace((Instant::now(), left));
        let per_second = before.map_or(0, |(sampled_at, left_before)| {
            let elapsed_ms = u64::try_from(sampled_at.elapsed().as_millis()).unwrap_or(u64::MAX);
            left_before.saturating_sub(left).saturating_mul(1000) / elapsed_ms.max(1)
        });

        Ok(MoveEstimate {
            bytes_left: left,
            bytes_per_second: per_second,
        })
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::PartitionIndex;

    use super::*;

    #[test]
    fn an_estimate_shows_the_remaining_time() {
        let check = |left, per_second, expected| {
            assert_eq!(
                MoveEstimate {
                    bytes_left: left,
                    bytes_per_second: per_second
                }
                .to_string(),
                expected
            );
        };

        check(0, 9, "nearly done");
        check(5 << 20, 0, "5 MiB to copy");
        check(4 << 20, 200 << 10, "200 KiB/s, done in 20 s");
        check(300 << 20, 100 << 20, "100 MiB/s, done in 3 s");
        check(24_000 << 20, 100 << 20, "100 MiB/s, done in 4 min");
    }

    #[test]
    fn remaining_bytes_are_measured_against_the_largest_replica() {
        let partition = TopicPartition::new("t", PartitionIndex(0));
        let reassignment = PartitionMove {
            partition: partition.clone(),
            adding: vec![NodeId(3), NodeId(4)],
            removing: vec![NodeId(1)],
            reason: None,
        };
        let size = |node, bytes| ((NodeId(node), partition.clone()), bytes);
        let sizes = ReplicaSizes::from([size(1, 100), size(2, 90), size(3, 30)]);

        assert_eq!(
            (
                bytes_remaining(&reassignment, &sizes),
                bytes_copied(&reassignment, &sizes)
            ),
            (170, 30)
        );
    }
}
