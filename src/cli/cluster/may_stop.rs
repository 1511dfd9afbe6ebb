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
use crate::values::nodes::format_node_ids;

/// Check whether a node, or several together, can be stopped safely now. Exits with 0 if so, 1 if
/// not, and 3 if no broker was reached.
#[derive(Args)]
pub(super) struct MayStopArgs {
    /// The nodes' ids, such as those of one server: 'corelog cluster info' shows them.
    #[arg(value_name = "NODE", required = true, value_delimiter = ',')]
    ids: Vec<i32>,
    /// Accept that partitions which need all their replicas pause: those with one or two replicas,
    /// or whose min.insync.replicas requires all, or whose majority is on these nodes. Their other
    /// replicas must be in sync.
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
    NoQuorum { in_sync: usize, replicas: usize, stopped: usize },
    /// The remaining in-sync replicas would be a majority, but fewer than `min.insync.replicas`.
    BelowMinIsr { in_sync: usize, replicas: usize, stopped: usize, min_in_sync: usize },
}

impl MayStopArgs {
    /// Prints the verdict with its reasons, and fails if the node must not be stopped.
    pub(super) async fn run(self) -> Result<(), CommandError> {
        let nodes = Vec::from_iter(BTreeSet::from_iter(self.ids.iter().copied().map(NodeId)));
        let client = self.common.connect().await?;
        let obstacles = match client.stop_obstacles(&nodes).await? {
            Some(obstacles) => obstacles,
            None => StopCheckSnapshot::fetch_obstacles(&client, &nodes).await?,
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
                "node": self.ids[0],
                "nodes": self.ids,
                "may_stop": reasons.is_empty(),
                "reasons": reasons,
                "pauses": pauses,
            }))?;
        } else if reasons.is_empty() {
            let pauses: String =
                pauses.iter().map(|pause| format!("  accepted: {pause}\n")).collect();
            let noun = if nodes.len() == 1 { "node" } else { "nodes" };
            print(&format!("yes: {noun} {} may be stopped\n{pauses}", format_node_ids(&nodes)))?;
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
    /// Fetches the cluster's state, and returns the reasons not to stop `nodes`. Fails if one of
    /// them is unknown.
    async fn fetch_obstacles(
        client: &Client,
        nodes: &[NodeId],
    ) -> Result<Vec<StopObstacle>, CommandError> {
        let snapshot = Self::fetch(client, nodes).await?;
        let is_unknown =
            |node: &&NodeId| snapshot.health.nodes.iter().all(|status| status.node != **node);
        if let Some(node) = nodes.iter().find(is_unknown) {
            return Err(CommandError {
                hint: Some("'corelog cluster info' shows the nodes.".to_owned()),
                ..CommandError::usage(format!("the cluster has no node {node}"))
            });
        }

        Ok(snapshot.obstacles(nodes))
    }

    /// Returns the messages of all obstacles.
    #[cfg(test)]
    fn reasons(&self, node: NodeId) -> Vec<String> {
        self.obstacles(&[node]).into_iter().map(|obstacle| obstacle.message).collect()
    }

    /// Fetches the cluster's state, with `min.insync.replicas` of the topics that have a replica on
    /// `nodes`.
    async fn fetch(client: &Client, nodes: &[NodeId]) -> Result<Self, CommandError> {
        let moves = client.list_moves().await?;
        let voters = client.metadata_voters().await?;
        let metadata = client.metadata(TopicFilter::All).await?;
        // Fetched after the metadata, so that a node that went down meanwhile is seen as down.
        let health = client.health().await?;

        let is_on_node =
            |partition: &PartitionMetadata| count_among(&partition.replicas, nodes) > 0;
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

    /// Returns whether `node` would still be reachable after the nodes `stopped` have stopped.
    fn remains_up(&self, node: NodeId, stopped: &[NodeId]) -> bool {
        let mut nodes = self.health.nodes.iter();
        // Apache Kafka doesn't list the nodes that are down.
        !stopped.contains(&node) && nodes.any(|status| status.node == node && status.is_reachable)
    }

    /// Returns the reasons not to stop the nodes, one per kind of impact.
    fn obstacles(&self, nodes: &[NodeId]) -> Vec<StopObstacle> {
        let mut reasons = Vec::from_iter(self.controller_quorum_obstacle(nodes));

        let mut by_impact: BTreeMap<StopImpact, Vec<String>> = BTreeMap::new();
        let mut replicas = BTreeSet::new();
        for (name, topic) in &self.metadata.topics {
            let min_in_sync = self.min_in_sync.get(name).copied().unwrap_or(1);
            for (index, partition) in &topic.partitions {
                let stopped = count_among(&partition.replicas, nodes);
                if stopped == 0 {
                    continue;
                }

                replicas.insert(TopicPartition::new(name.as_str(), *index));
                if let Some(impact) =
                    StopImpact::assess(partition, min_in_sync, stopped, |replica| {
                        self.remains_up(replica, nodes)
                    })
                {
                    by_impact.entry(impact).or_default().push(format!("{name}-{index}"));
                }
            }
        }
        reasons.extend(by_impact.iter().map(|(impact, partitions)| StopObstacle {
            message: impact.describe(partitions),
            is_by_design: impact.is_by_design(),
        }));

        let moving = self.moves.iter().filter(|reassignment| {
            let mut changing = reassignment.adding.iter().chain(&reassignment.removing);
            replicas.contains(&reassignment.partition) || changing.any(|id| nodes.contains(id))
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

    /// Returns an obstacle if the controller quorum would lose its majority without the nodes.
    fn controller_quorum_obstacle(&self, nodes: &[NodeId]) -> Option<StopObstacle> {
        let stopped = count_among(&self.voters, nodes);
        if stopped == 0 {
            return None;
        }

        let remaining = self.voters.iter().filter(|voter| self.remains_up(**voter, nodes)).count();
        let total = self.voters.len();

        (remaining <= total / 2).then(|| {
            let message = format!(
                "the controller quorum would be lost: {remaining} of {total} voters would be available"
            );
            let is_by_design = remaining + stopped == total;
            StopObstacle {
                message,
                is_by_design,
            }
        })
    }
}

impl StopImpact {
    /// Returns how the partition would be harmed if only the nodes that pass `remains_up` were
    /// left. `min_in_sync` is its `min.insync.replicas`, and `stopped` counts its replicas that
    /// would stop.
    fn assess(
        partition: &PartitionMetadata,
        min_in_sync: usize,
        stopped: usize,
        remains_up: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        let replicas = partition.replicas.len();
        let in_sync = partition.in_sync.iter().filter(|replica| remains_up(**replica)).count();

        // The broker caps `min.insync.replicas` at the number of replicas.
        let min_in_sync = min_in_sync.min(replicas);
        match in_sync {
            _ if replicas == 1 => Some(Self::OnlyReplica),
            _ if partition.leader.is_none() => Some(Self::NoLeader),
            _ if in_sync <= replicas / 2 => Some(Self::NoQuorum { in_sync, replicas, stopped }),
            _ if in_sync < min_in_sync => {
                Some(Self::BelowMinIsr { in_sync, replicas, stopped, min_in_sync })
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
            Self::NoQuorum { in_sync, replicas, stopped }
            | Self::BelowMinIsr { in_sync, replicas, stopped, .. } => in_sync + stopped == replicas,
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
            Self::NoQuorum { in_sync, replicas, .. } => format!(
                "{names} would lose the quorum: {in_sync} of {replicas} replicas would be in sync"
            ),
            Self::BelowMinIsr { in_sync, min_in_sync, .. } => format!(
                "{names} would refuse acks=all: the ISR would have {in_sync}, and \
                 min.insync.replicas is {min_in_sync}"
            ),
        }
    }
}

/// Returns how many of a group's `replicas` are on `nodes`.
fn count_among(replicas: &[NodeId], nodes: &[NodeId]) -> usize {
    replicas.iter().filter(|replica| nodes.contains(replica)).count()
}

#[cfg(test)]
#[path = "may_stop_test.rs"]
mod tests;
