//! How far a node is that gives its partitions away, and what it waits for.

use std::collections::BTreeSet;

use corelog_base::NodeId;
use corelog_client::{Client, ClusterHealth, Error, Metadata, PartitionMove, TopicFilter};

use super::health::first_named;
use super::moves::waits_for;

/// After so many looks without a change, it is no accident that nothing moves: the controller looks once a second.
const QUIET_LOOKS: u32 = 3;

/// What is known of the cluster at a moment.
pub(super) struct Look {
    health: ClusterHealth,
    moves: Vec<PartitionMove>,
    /// Of the topics only while nothing leaves the node.
    metadata: Metadata,
}

/// How far the node is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    /// It is no member of the cluster.
    Gone,
    /// It has no partitions any more. What it waits for until it can leave the cluster, if that is known.
    Empty(Option<String>),
    /// So many partitions are left, and some are on their way.
    Moves(u32),
    /// So many are left, and none can leave now. Why, in words.
    Waits(u32, String),
    /// It gets partitions: somebody wants it to take its share again.
    Undrained,
}

impl Look {
    pub(super) async fn at(client: &Client, node: NodeId) -> Result<Self, Error> {
        let moves = client.moves().await?;
        let metadata = if moves.iter().any(|one| one.removing.contains(&node)) {
            Metadata::default()
        } else {
            client.metadata(TopicFilter::All).await?
        };
        Ok(Self {
            moves,
            metadata,
            // Last: a node that has left since is known to be gone.
            health: client.health().await?,
        })
    }

    /// Whether partitions are on their way from the node to others.
    pub(super) fn is_leaving(&self, node: NodeId) -> bool {
        self.moves.iter().any(|one| one.removing.contains(&node))
    }

    /// `quiet` counts the looks before this one at which nothing left the node. `least` is the fewest partitions that it
    /// had so far.
    pub(super) fn stage(&self, node: NodeId, quiet: u32, least: u32) -> Stage {
        let mut nodes = self.health.nodes.iter();
        let Some(known) = nodes.find(|known| known.node == node) else {
            return Stage::Gone;
        };
        let leaves = self.moves.iter().filter(|one| one.removing.contains(&node));
        let leaves: Vec<&PartitionMove> = leaves.collect();
        // Before the controller has heard of the drain, others may have been on their way to the node.
        let takes = |one: &PartitionMove| {
            let is_own = matches!(one.reason.as_deref(), Some("balance" | "drain"));
            is_own && one.adding.contains(&node)
        };
        let is_quiet = quiet >= QUIET_LOOKS;
        // The broker that answers may not have heard of the drain yet, so its word counts only after quiet looks.
        let is_active = self.health.active.contains(&node);
        if is_quiet && leaves.is_empty() && (is_active || self.moves.iter().any(takes)) {
            return Stage::Undrained;
        }
        if known.holds == 0 {
            return Stage::Empty(self.silent(node));
        }
        let waits = leaves.iter().map(|one| {
            let why = waits_for(one, &self.health)?;
            let topic = &one.partition.topic;
            let index = one.partition.partition;
            Some(format!("{topic}-{} {why}", index.0))
        });
        let waits: Option<Vec<String>> = waits.collect();
        if leaves.is_empty() {
            match self.held_up(node) {
                Some(why) => Stage::Waits(known.holds, why),
                // Only where there are too few others, a drained node gets partitions.
                None if quiet > 0 && known.holds > least => Stage::Undrained,
                None if is_quiet => Stage::Waits(known.holds, AMBIGUOUS.to_owned()),
                None => Stage::Moves(known.holds),
            }
        } else {
            match waits {
                Some(waits) => Stage::Waits(known.holds, first_named(&waits, 0)),
                None => Stage::Moves(known.holds),
            }
        }
    }

    /// Other nodes that can't be reached.
    fn silent(&self, node: NodeId) -> Option<String> {
        let others = self.health.nodes.iter();
        let silent = others.filter(|other| other.node != node && !other.is_reachable);
        let silent: Vec<String> = silent.map(|other| other.node.to_string()).collect();
        (!silent.is_empty()).then(|| format!("node {} can't be reached", silent.join(" and ")))
    }

    /// Why no partition of the node can go anywhere, if that can be seen.
    fn held_up(&self, node: NodeId) -> Option<String> {
        let there = self.health.nodes.iter().filter(|other| other.is_reachable);
        let there: BTreeSet<NodeId> = there.map(|other| other.node).collect();
        let mut offline = Vec::new();
        let mut everywhere = Vec::new();
        for (topic, found) in &self.metadata.topics {
            let held = found.partitions.iter();
            for (index, partition) in held.filter(|(_, p)| p.replicas.contains(&node)) {
                let name = format!("{topic}-{}", index.0);
                let replicas = partition.replicas.iter();
                let reachable = replicas.filter(|replica| there.contains(replica)).count();
                if partition.leader.is_none() || 2 * reachable <= partition.replicas.len() {
                    offline.push(name);
                } else if there.iter().all(|other| partition.replicas.contains(other)) {
                    everywhere.push(name);
                } else {
                    return None;
                }
            }
        }
        let mut why = Vec::new();
        if !offline.is_empty() {
            why.push(format!(
                "offline: {}; start the nodes that can't be reached, or see `corelog cluster recover`",
                first_named(&offline, 0)
            ));
        }
        if !everywhere.is_empty() {
            why.push(format!(
                "all other nodes that can be reached have replicas of {}: add a node, or lower the replication factor",
                first_named(&everywhere, 0)
            ));
        }
        (!why.is_empty()).then(|| why.join("; "))
    }
}

/// Brokers of earlier versions don't tell which nodes are drained.
const AMBIGUOUS: &str =
    "no other node takes them: all others are drained, or somebody has undrained this one";

#[cfg(test)]
#[path = "leaving_test.rs"]
mod tests;
