//! Derives from the cluster's state how far the drain of a node is, and what blocks it.

use std::collections::BTreeSet;

use corelog_base::NodeId;
use corelog_client::{Client, ClusterHealth, Error, Metadata, PartitionMove, TopicFilter};

use super::findings::{DRAIN_WARNINGS, THROTTLE_WARNING, warnings_of};
use super::moves::move_blocker;
use crate::output::terminal::abbreviate_list;

/// The number of polls without a move after which a drain counts as stalled. The controller checks
/// for moves once per second, so it would have started one by then.
const IDLE_POLLS_MIN: u32 = 3;

/// The state of the cluster at one poll of a drain.
pub(super) struct DrainSnapshot {
    health: ClusterHealth,
    moves: Vec<PartitionMove>,
    /// The metadata of all topics. Empty while partitions are moving off the node.
    metadata: Metadata,
}

/// The stage that the drain or removal of a node has reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum DrainStage {
    /// The node is no longer a member of the cluster.
    Removed,
    /// The node has no partitions left. Holds what keeps it from leaving the cluster, if that is
    /// known.
    Empty(Option<String>),
    /// This many partitions are left on the node, and some are moving or about to move.
    Moving(u32),
    /// Partitions are left on the node, and none of them can move.
    Blocked { remaining: u32, reason: String },
    /// The drain was cancelled, and the node gets partitions again.
    Undrained,
}

impl DrainSnapshot {
    /// Fetches the reassignments, the health and, if nothing is moving off `node`, the topics.
    pub(super) async fn fetch(client: &Client, node: NodeId) -> Result<Self, Error> {
        let moves = client.list_moves().await?;
        let metadata = if moves.iter().any(|reassignment| reassignment.removing.contains(&node)) {
            Metadata::default()
        } else {
            client.metadata(TopicFilter::All).await?
        };

        Ok(Self {
            moves,
            metadata,
            // Fetched last, so that a node that has left meanwhile is seen as removed.
            health: client.health().await?,
        })
    }

    /// Returns whether partitions are moving from the node to others.
    pub(super) fn has_moves_from(&self, node: NodeId) -> bool {
        self.moves.iter().any(|reassignment| reassignment.removing.contains(&node))
    }

    /// Returns the stage of the node's drain.
    ///
    /// `idle_polls` counts the preceding polls in which nothing was moving off the node.
    /// `partitions_min` is the lowest number of partitions seen on it so far.
    pub(super) fn stage(&self, node: NodeId, idle_polls: u32, partitions_min: u32) -> DrainStage {
        let mut nodes = self.health.nodes.iter();
        let Some(status) = nodes.find(|status| status.node == node) else {
            return DrainStage::Removed;
        };

        let outgoing =
            self.moves.iter().filter(|reassignment| reassignment.removing.contains(&node));
        let outgoing: Vec<&PartitionMove> = outgoing.collect();

        // Moves to the node may have started before the controller learned of the drain.
        let is_incoming = |reassignment: &PartitionMove| {
            let is_automatic = matches!(reassignment.reason.as_deref(), Some("balance" | "drain"));
            is_automatic && reassignment.adding.contains(&node)
        };
        let is_stalled = idle_polls >= IDLE_POLLS_MIN;
        // The responding broker may not have learned of the drain yet. So "active" only counts
        // after several idle polls.
        let is_active = self.health.active_nodes.contains(&node);
        if is_stalled && outgoing.is_empty() && (is_active || self.moves.iter().any(is_incoming)) {
            return DrainStage::Undrained;
        }

        if status.replica_count == 0 {
            return DrainStage::Empty(self.describe_unreachable_peers(node));
        }

        let blockers = outgoing.iter().map(|reassignment| {
            let reason = move_blocker(reassignment, &self.health)?;
            let topic = &reassignment.partition.topic;
            let index = reassignment.partition.partition;
            Some(format!("{topic}-{} {reason}", index.0))
        });
        // This is `None` if at least one move can proceed.
        let blockers: Option<Vec<String>> = blockers.collect();

        if outgoing.is_empty() {
            match self.blocked_reason(node).or_else(|| self.reported_obstacle(idle_polls)) {
                Some(reason) => DrainStage::Blocked { remaining: status.replica_count, reason },
                // A drained node only gains partitions if there are too few other nodes.
                None if idle_polls > 0 && status.replica_count > partitions_min => {
                    DrainStage::Undrained
                }
                None if is_stalled => DrainStage::Blocked {
                    remaining: status.replica_count,
                    reason: UNKNOWN_STALL_REASON.to_owned(),
                },
                None => DrainStage::Moving(status.replica_count),
            }
        } else {
            match blockers {
                Some(blockers) => DrainStage::Blocked {
                    remaining: status.replica_count,
                    reason: abbreviate_list(&blockers, 0),
                },
                None => DrainStage::Moving(status.replica_count),
            }
        }
    }

    /// Returns the first warning about a throttled replica, if there is one.
    pub(super) fn throttle_warning(&self) -> Option<String> {
        warnings_of(&self.health, &[THROTTLE_WARNING]).into_iter().next()
    }

    /// Returns what the controller reports as holding up a drain, such as a cordon. The first poll
    /// reports nothing, because other partitions may be about to move.
    fn reported_obstacle(&self, idle_polls: u32) -> Option<String> {
        let warnings = warnings_of(&self.health, &DRAIN_WARNINGS);
        if idle_polls == 0 || warnings.is_empty() {
            return None;
        }
        Some(warnings.join("; "))
    }

    /// Returns a sentence that names the unreachable nodes other than `node`, if there are any.
    fn describe_unreachable_peers(&self, node: NodeId) -> Option<String> {
        let others = self.health.nodes.iter();
        let unreachable: Vec<String> = others
            .filter(|other| other.node != node && !other.is_reachable)
            .map(|other| other.node.to_string())
            .collect();
        (!unreachable.is_empty())
            .then(|| format!("node {} can't be reached", unreachable.join(" and ")))
    }

    /// Returns why none of the node's partitions can move, or `None` if no obstacle is visible for
    /// one of them.
    fn blocked_reason(&self, node: NodeId) -> Option<String> {
        let reachable_nodes: BTreeSet<NodeId> = self
            .health
            .nodes
            .iter()
            .filter(|other| other.is_reachable)
            .map(|other| other.node)
            .collect();

        let mut offline = Vec::new();
        let mut without_target = Vec::new();
        for (topic, metadata) in &self.metadata.topics {
            let partitions = metadata.partitions.iter();
            for (index, partition) in partitions.filter(|(_, p)| p.replicas.contains(&node)) {
                let name = format!("{topic}-{}", index.0);
                let replicas = partition.replicas.iter();
                let reachable =
                    replicas.filter(|replica| reachable_nodes.contains(replica)).count();

                if partition.leader.is_none() || 2 * reachable <= partition.replicas.len() {
                    offline.push(name);
                } else if reachable_nodes.iter().all(|other| partition.replicas.contains(other)) {
                    without_target.push(name);
                } else {
                    return None;
                }
            }
        }

        let mut reasons = Vec::new();
        if !offline.is_empty() {
            reasons.push(format!(
                "offline: {}; start the nodes that can't be reached, or see `corelog cluster recover`",
                abbreviate_list(&offline, 0)
            ));
        }
        if !without_target.is_empty() {
            reasons.push(format!(
                "all other nodes that can be reached have replicas of {}: add a node, or lower the replication factor",
                abbreviate_list(&without_target, 0)
            ));
        }

        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

/// The reason shown for a drain that stalls without a visible cause.
const UNKNOWN_STALL_REASON: &str = "no other node accepts them: all others are cordoned, drained or full, or somebody has undrained this one";

#[cfg(test)]
#[path = "drain_stage_test.rs"]
mod tests;
