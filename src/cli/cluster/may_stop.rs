//! `corelog cluster may-stop`: checks whether a node can be stopped safely.
//!
//! The broker gives the verdict. Apache Kafka gives none, so there this command derives it from the
//! metadata of one broker.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use corelog_base::NodeId;
use corelog_client::{
    Client, ClusterHealth, Metadata, PartitionMetadata, PartitionMove, StopObstacle, TopicFilter,
    TopicPartition,
};
use serde_json::json;

use super::findings::{THROTTLE_WARNING, print_warnings_of};
use crate::connection::flags::CommonArgs;
use crate::output::error::{CommandError, EXIT_REFUSED};
use crate::output::print::{print, print_json};
use crate::output::terminal::abbreviate_list;

/// Check whether a node can be stopped safely now. Exits with 0 if so, 1 if not, and 3 if no broker
/// was reached.
#[derive(Args)]
pub(super) struct MayStopArgs {
    /// The node's id: 'corelog cluster info' shows it.
    #[arg(value_name = "NODE")]
    id: i32,
    /// Accept that partitions which need all their replicas pause: those with one or two replicas,
    /// or whose min.insync.replicas requires all. Their other replicas must be in sync.
    #[arg(long)]
    accept_pause: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// The cluster state from which `may-stop` derives its verdict if the brokers give none.
struct StopCheckSnapshot {
    health: ClusterHealth,
    metadata: Metadata,
    moves: Vec<PartitionMove>,
    /// The members of the controller quorum.
    voters: Vec<NodeId>,
    /// Each topic's `min.insync.replicas`.
    min_in_sync: BTreeMap<String, usize>,
}

/// The way in which stopping a node would harm a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum StopImpact {
    /// The node has the partition's only replica.
    OnlyReplica,
    /// The partition is offline, so its ISR is unknown. The node may be needed to elect a leader.
    NoLeader,
    /// The remaining in-sync replicas would not be a majority.
    NoQuorum { in_sync: usize, replicas: usize },
    /// The remaining in-sync replicas would be a majority, but fewer than `min.insync.replicas`.
    BelowMinIsr { in_sync: usize, replicas: usize, min_in_sync: usize },
}

impl MayStopArgs {
    /// Prints the verdict with its reasons, and fails if the node must not be stopped.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let node = NodeId(self.id);
        let client = self.common.connect().await?;
        let obstacles = match client.stop_obstacles(node).await? {
            Some(obstacles) => obstacles,
            None => StopCheckSnapshot::fetch_obstacles(&client, node).await?,
        };

        let could_accept = obstacles.iter().all(|obstacle| obstacle.is_by_design);
        let mut reasons = Vec::new();
        let mut pauses = Vec::new();
        for obstacle in obstacles {
            if obstacle.is_by_design && self.accept_pause {
                pauses.push(obstacle.message)
            } else {
                reasons.push(obstacle.message)
            }
        }

        if self.common.is_json() {
            print_json(&json!({
                "node": node.0,
                "may_stop": reasons.is_empty(),
                "reasons": reasons,
                "pauses": pauses,
            }))?;
        } else if reasons.is_empty() {
            let pauses: String =
                pauses.iter().map(|pause| format!("  accepted: {pause}\n")).collect();
            print(&format!("yes: node {node} may be stopped\n{pauses}"))?;
        } else {
            let hint = if could_accept {
                "Waiting doesn't change that. Add replicas, or run this with --accept-pause.\n"
            } else {
                ""
            };
            print(&format!("no\n  {}\n{hint}", reasons.join("\n  ")))?;

            // The verdict stands without its cause.
            if !could_accept && let Ok(health) = client.health().await {
                print_warnings_of(&health, &[THROTTLE_WARNING]);
            }
        }

        if reasons.is_empty() {
            Ok(())
        } else {
            // The reasons were printed above.
            Err(CommandError { code: EXIT_REFUSED, message: String::new(), hint: None })
        }
    }
}

impl StopCheckSnapshot {
    /// Fetches the cluster's state, and returns the reasons not to stop `node`. Fails if there is
    /// no such node.
    async fn fetch_obstacles(
        client: &Client,
        node: NodeId,
    ) -> Result<Vec<StopObstacle>, CommandError> {
        let snapshot = Self::fetch(client, node).await?;
        if snapshot.health.nodes.iter().all(|status| status.node != node) {
            return Err(CommandError {
                hint: Some("'corelog cluster info' shows the nodes.".to_owned()),
                ..CommandError::usage(format!("the cluster has no node {node}"))
            });
        }

        Ok(snapshot.obstacles(node))
    }

    /// Returns the messages of all obstacles.
    #[cfg(test)]
    fn reasons(&self, node: NodeId) -> Vec<String> {
        self.obstacles(node).into_iter().map(|obstacle| obstacle.message).collect()
    }

    /// Fetches the cluster's state, with `min.insync.replicas` of the topics that have a replica on
    /// `node`.
    async fn fetch(client: &Client, node: NodeId) -> Result<Self, CommandError> {
        let moves = client.list_moves().await?;
        let voters = client.metadata_voters().await?;
        let metadata = client.metadata(TopicFilter::All).await?;
        // Fetched after the metadata, so that a node that went down meanwhile is seen as down.
        let health = client.health().await?;

        let is_on_node = |partition: &PartitionMetadata| partition.replicas.contains(&node);
        let topics: Vec<&str> = metadata
            .topics
            .iter()
            .filter(|(_, topic)| topic.partitions.values().any(is_on_node))
            .map(|(name, _)| name.as_str())
            .collect();
        let settings = client.topics_setting(&topics, "min.insync.replicas").await?;
        let settings = settings.into_iter();

        Ok(Self {
            min_in_sync: settings
                .map(|(topic, min_in_sync)| (topic, min_in_sync.parse().unwrap_or(1)))
                .collect(),
            health,
            metadata,
            moves,
            voters,
        })
    }

    /// Returns whether `node` would still be reachable after `stopped` has stopped.
    fn remains_up(&self, node: NodeId, stopped: NodeId) -> bool {
        let mut nodes = self.health.nodes.iter();
        // Apache Kafka doesn't list the nodes that are down.
        node != stopped && nodes.any(|status| status.node == node && status.is_reachable)
    }

    /// Returns the reasons not to stop the node, one per kind of impact.
    fn obstacles(&self, node: NodeId) -> Vec<StopObstacle> {
        let mut reasons = Vec::from_iter(self.controller_quorum_obstacle(node));

        let mut by_impact: BTreeMap<StopImpact, Vec<String>> = BTreeMap::new();
        let mut replicas = BTreeSet::new();
        for (name, topic) in &self.metadata.topics {
            let min_in_sync = self.min_in_sync.get(name).copied().unwrap_or(1);
            for (index, partition) in &topic.partitions {
                if !partition.replicas.contains(&node) {
                    continue;
                }

                replicas.insert(TopicPartition::new(name.as_str(), *index));
                if let Some(impact) = StopImpact::assess(partition, min_in_sync, |replica| {
                    self.remains_up(replica, node)
                }) {
                    by_impact.entry(impact).or_default().push(format!("{name}-{index}"));
                }
            }
        }
        reasons.extend(by_impact.iter().map(|(impact, partitions)| StopObstacle {
            message: impact.describe(partitions),
            is_by_design: impact.is_by_design(),
        }));

        let moving = self.moves.iter().filter(|reassignment| {
            let mut nodes = reassignment.adding.iter().chain(&reassignment.removing);
            replicas.contains(&reassignment.partition) || nodes.any(|id| *id == node)
        });
        let moving = moving.map(|reassignment| {
            format!("{}-{}", reassignment.partition.topic, reassignment.partition.partition)
        });
        let moving: Vec<String> = moving.collect();
        if !moving.is_empty() {
            let names = abbreviate_list(&moving, 0);
            let message = format!("still being reassigned: {names}");
            reasons.push(StopObstacle { message, is_by_design: false });
        }

        reasons
    }

    /// Returns an obstacle if the controller quorum would lose its majority without the node.
    fn controller_quorum_obstacle(&self, node: NodeId) -> Option<StopObstacle> {
        if !self.voters.contains(&node) {
            return None;
        }

        let remaining = self.voters.iter().filter(|voter| self.remains_up(**voter, node)).count();
        let total = self.voters.len();

        (remaining <= total / 2).then(|| {
            let message = format!(
                "the controller quorum would be lost: {remaining} of {total} voters would be available"
            );
            let is_by_design = remaining + 1 == total;
            StopObstacle {
                message,
                is_by_design,
            }
        })
    }
}

impl StopImpact {
    /// Returns how the partition would be harmed if only the nodes that pass `remains_up` were
    /// left. `min_in_sync` is its `min.insync.replicas`.
    fn assess(
        partition: &PartitionMetadata,
        min_in_sync: usize,
        remains_up: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        let replicas = partition.replicas.len();
        let in_sync = partition.in_sync.iter().filter(|replica| remains_up(**replica)).count();

        // The broker caps `min.insync.replicas` at the number of replicas.
        let min_in_sync = min_in_sync.min(replicas);
        match in_sync {
            _ if replicas == 1 => Some(Self::OnlyReplica),
            _ if partition.leader.is_none() => Some(Self::NoLeader),
            _ if in_sync <= replicas / 2 => Some(Self::NoQuorum { in_sync, replicas }),
            _ if in_sync < min_in_sync => {
                Some(Self::BelowMinIsr { in_sync, replicas, min_in_sync })
            }
            _ => None,
        }
    }

    /// Returns whether the impact remains with all other replicas in sync, so that waiting doesn't
    /// help.
    fn is_by_design(&self) -> bool {
        match *self {
            Self::OnlyReplica => true,
            Self::NoLeader => false,
            Self::NoQuorum { in_sync, replicas } | Self::BelowMinIsr { in_sync, replicas, .. } => {
                in_sync + 1 == replicas
            }
        }
    }

    /// Formats the message about this impact on `partitions`.
    fn describe(&self, partitions: &[String]) -> String {
        let names = abbreviate_list(partitions, 0);
        match self {
            Self::OnlyReplica => format!("the node has the only replica of {names}"),
            Self::NoLeader => format!(
                "offline: {names}; try again once there is a leader, or see 'corelog cluster recover'"
            ),
            Self::NoQuorum { in_sync, replicas } => format!(
                "{names} would lose the quorum: {in_sync} of {replicas} replicas would be in sync"
            ),
            Self::BelowMinIsr { in_sync, min_in_sync, .. } => format!(
                "{names} would refuse acks=all: the ISR would have {in_sync}, and \
                 min.insync.replicas is {min_in_sync}"
            ),
        }
    }
}

#[cfg(test)]
#[path = "may_stop_test.rs"]
mod tests;
