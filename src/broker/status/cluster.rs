//! Tracks which nodes are reachable and which replicas are out of sync, across the cluster.
//!
//! A partition's leader announces each change of its ISR to all nodes. Only out-of-sync replicas
//! are stored, so healthy partitions use no memory here.

use std::collections::BTreeMap;

use corelog_base::{ColdSort, GroupId, Monotonic, NodeId, PartitionIndex, TimestampMs};
use corelog_cluster::{Image, MoveReason, Moving, Node, Partition, Topic, is_internal};

use crate::api::Leadership;
use crate::status::findings::METADATA_NAME;

/// The maximum number of unhealthy partitions listed in a report. The rest are only counted.
const NAMED_MAX/*>LISTED_PARTITIONS_MAX*/: usize = 1_000;

/// A replica of a partition that lacks committed records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Behind/*>OutOfSyncReplica*/ {
    pub node: NodeId,
    /// The time since which the replica has been out of sync.
    pub since: TimestampMs,
    /// Whether the replica has lost records that it had acknowledged, and has not recovered them
    /// yet.
    pub has_forgotten/*>has_lost_state*/: bool,
}

/// The out-of-sync replicas of each Raft group whose ISR has changed.
pub(crate) type IsrNews/*>IsrUpdates*/ = Vec<(GroupId, Vec<Behind>)>;

/// Whether another node is reachable from this one, and since when.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Reached/*>NodeReachability*/ {
    pub(crate) is_reachable: bool,
    /// The wall-clock time at which the reachability last changed.
    pub(crate) since: TimestampMs,
    /// The monotonic time at which the reachability last changed.
    pub(crate) at/*>since_monotonic*/: Monotonic,
}

/// One core's cache of the cluster's out-of-sync replicas and of the reachability of other nodes.
#[derive(Clone, Default)]
pub(crate) struct ClusterStatus {
    /// The out-of-sync replicas of each group that has any.
    behind/*>out_of_sync*/: BTreeMap<GroupId, Vec<Behind>>,
    nodes: BTreeMap<NodeId, Reached>,
}

/// The health of all nodes and partitions, as seen from one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterHealth {
    pub nodes: Vec<NodeHealth>,
    pub partitions/*>partition_count*/: u32,
    /// The number of partitions without a leader.
    pub leaderless: u32,
    /// The number of partitions with an out-of-sync or unreachable replica, or with too few voters.
    pub under_replicated: u32,
    /// The offline or under-replicated partitions, up to a limit, with users' topics first.
    pub lacking/*>unhealthy_partitions*/: Vec<Lacking>,
}

/// The reachability of one node, and its numbers of leaders and replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeHealth {
    pub node: Node,
    pub is_reachable: bool,
    /// When the reachability last changed, or `None` if it never has.
    pub since: Option<TimestampMs>,
    /// The number of partitions that the node leads.
    pub leads/*>leader_count*/: u32,
    /// The number of replicas on the node.
    pub holds/*>replica_count*/: u32,
}

/// A partition that is offline or under-replicated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lacking/*>UnhealthyPartition*/ {
    pub topic: String,
    pub partition: PartitionIndex,
    pub leader: Option<NodeId>,
    pub copies/*>replica_count*/: u32,
    /// The replicas that are out of sync or unreachable.
    pub behind/*>out_of_sync*/: Vec<Behind>,
}

impl ClusterStatus {
    /// Stores the out-of-sync replicas that a group's leader has announced. Returns whether they
    /// changed.
    pub(crate) fn hear/*>set_out_of_sync*/(&mut self, group: GroupId, announced: &[Behind]) -> bool {
                let is_same = |(old, new): (&Behind, &Behind)| {
                    old.node == new.node && old.has_forgotten == new.has_forgotten
                };
                let previous = self.behind(group).to_vec();
                if previous.len() == announced.len() && previous.iter().zip(announced).all(is_same) {
                    return false;
                }
                // A replica that was already out of sync keeps the earlier of the two times.
                let replicas = announced.iter().map(|new| {
                    let old = previous.iter().find(|old| old.node == new.node);
                    Behind {
                        since: old.map_or(new.since, |old| old.since.min(new.since)),
                        ..*new
                    }
                });
                let replicas: Vec<Behind> = replicas.collect();
                if replicas.is_empty() {
                    self.behind.remove(&group);
                } else {
                    self.behind.insert(group, replicas);
                }
        true
    }

    /// Drops the entries of removed nodes and deleted groups, which no later update would clear.
    pub(crate) fn forget(&mut self, nodes: &[NodeId], groups: &[GroupId]) {
        for node in nodes {
            self.nodes.remove(node);
        }
        for group in groups {
            self.behind.remove(group);
        }
    }

    /// Returns the replicas of a group that its leader has announced as out of sync.
    pub(crate) fn behind/*>out_of_sync*/(&self, group: GroupId) -> &[Behind] {
        self.behind.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Returns each group that has out-of-sync replicas, together with those replicas.
    pub(crate) fn all_behind/*>all_out_of_sync*/(&self) -> impl Iterator<Item = (GroupId, &[Behind])> {
        let groups = self.behind.iter();
        groups.map(|(group, replicas)| (*group, replicas.as_slice()))
    }

    /// Stores a node's reachability. A repeated report keeps the time of the first.
    pub(crate) fn reach/*>set_reachability*/(&mut self, node: NodeId, reachability: Reached) {
        let previous = self.nodes.get(&node);
        if previous.is_none_or(|previous| previous.is_reachable != reachability.is_reachable) {
            self.nodes.insert(node, reachability);
        }
    }

    /// Returns the time since which a node has been unreachable. Returns `None` if it is reachable
    /// or has no status yet.
    pub(crate) fn lost_since/*>unreachable_since*/(&self, node: NodeId) -> Option<TimestampMs> {
        let status = self.nodes.get(&node);
        status.filter(|status| !status.is_reachable).map(|status| status.since)
    }

    /// Returns a partition's leader if both it and a majority of the replicas are reachable. A
    /// leader that has lost its majority may not have noticed that yet.
    pub(crate) fn led_by/*>effective_leader*/(&self, leadership: Leadership, replica_nodes: &[NodeId]) -> Option<NodeId> {
        let is_reachable = |node: &&NodeId| self.lost_since(**node).is_none();
        let reachable_count = replica_nodes.iter().filter(is_reachable).count();
        let leader = leadership.leader.as_ref().filter(is_reachable);
        leader.copied().filter(|_| 2 * reachable_count > replica_nodes.len())
    }

    /// Returns each unreachable node, with the time at which it became unreachable.
    pub(crate) fn lost/*>unreachable_nodes*/(&self) -> impl Iterator<Item = (NodeId, Monotonic)> {
        let lost = self.nodes.iter().filter(|(_, status)| !status.is_reachable);
        lost.map(|(node, status)| (*node, status.at))
    }

    /// Returns whether every replica is in sync and every node is reachable.
    pub(crate) fn misses_nothing/*>is_all_in_sync*/(&self) -> bool {
        self.behind.is_empty() && self.nodes.values().all(|node| node.is_reachable)
    }

    /// Returns those of a partition's replicas that are out of sync or unreachable, each once.
    pub(crate) fn missing/*>missing_replicas*/(&self, group: GroupId, replica_nodes: &[NodeId]) -> Vec<Behind> {
        let mut missing = self.behind(group).to_vec();
        for node in replica_nodes {
            if let Some(since) = self.lost_since(*node)
                && missing.iter().all(|replica| replica.node != *node)
            {
                missing.push(Behind {
                    node: *node,
                    since,
                    has_forgotten: false,
                });
            }
        }
        missing.retain(|replica| replica_nodes.contains(&replica.node));
        missing
    }

    /// Returns whether a partition counts as under-replicated because its new replicas can't vote
    /// yet.
    ///
    /// That is always so if they replace replicas that it has lost or was created without. After a
    /// raised replication factor, it is so only while the voters are no majority of the target or
    /// fewer than `min.insync.replicas`.
    pub(crate) fn has_few_votes/*>has_too_few_voters*/(&self, topic: &Topic, partition: &Partition) -> bool {
        let target = partition.target();
        let is_new = |lagging: &&Behind| {
            target.iter().any(|member| member.node == lagging.node)
                && partition.replicas.iter().all(|replica| replica.node != lagging.node)
        };
        let new_count = self.behind(partition.group).iter().filter(is_new).count();
        let voters_min = topic.settings().min_insync_replicas as usize;
        let voters_min = voters_min.min(target.len()).max(target.len() / 2 + 1);
        let restores_replicas = |moving: &Moving| moving.reason == MoveReason::Replicas;
        new_count > 0 && (partition.moving.as_deref().is_some_and(restores_replicas) || target.len() - new_count < voters_min)
    }

    /// Computes the health of all nodes and partitions in `image`. `leadership` looks up a group's
    /// leader.
    pub(crate) fn report/*>cluster_health*/(
        &self,
        image: &Image,
        leadership: impl Fn(GroupId) -> Leadership,
    ) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        let mut leader_counts = BTreeMap::new();
        let mut replica_counts = BTreeMap::new();
        let mut topics: Vec<&Topic> = image.topics().collect();
        // The list of partitions is limited, so put the users' topics first.
        topics.cold_sort_by_key(|topic| (is_internal(&topic.name), &topic.name));
        for topic in topics {
            for partition in topic.partitions() {
                health.partitions += 1;
                let replica_nodes: Vec<NodeId> = partition.replicas.iter().map(|replica| replica.node).collect();
                for node in &replica_nodes {
                    *replica_counts.entry(*node).or_insert(0) += 1;
                }
                let leader = self.led_by(leadership(partition.group), &replica_nodes);
                match leader {
                    Some(node) => *leader_counts.entry(node).or_insert(0) += 1,
                    None => health.leaderless += 1,
                }
                let out_of_sync = self.missing(partition.group, &replica_nodes);
                let is_under_replicated = !out_of_sync.is_empty() || self.has_few_votes(topic, partition);
                health.under_replicated += u32::from(is_under_replicated);
                let is_unhealthy = leader.is_none() || is_under_replicated;
                if is_unhealthy && health.lacking.len() < NAMED_MAX {
                    health.lacking.push(Lacking {
                        topic: topic.name.clone(),
                        partition: partition.index,
                        leader,
                        copies: u32::try_from(replica_nodes.len()).unwrap_or(u32::MAX),
                        behind: out_of_sync,
                    });
                }
            }
        }
        // Report the controller quorum too, because metadata changes depend on its replicas.
        let replica_nodes: Vec<NodeId> = image.voters().iter().map(|voter| voter.node).collect();
        let mut out_of_sync = self.behind(GroupId::METADATA).to_vec();
        out_of_sync.retain(|replica| replica_nodes.contains(&replica.node));
        if !out_of_sync.is_empty() {
            // The metadata is not counted as a partition, but clients treat a count of 0 as
            // healthy.
            health.under_replicated = health.under_replicated.max(1);
            health.lacking.push(Lacking {
                topic: METADATA_NAME.to_owned(),
                partition: PartitionIndex(0),
                leader: leadership(GroupId::METADATA).leader,
                copies: u32::try_from(replica_nodes.len()).unwrap_or(u32::MAX),
                behind: out_of_sync,
            });
        }
        let nodes = image.nodes().map(|node| {
            let status = self.nodes.get(&node.id);
            NodeHealth {
                node: node.clone(),
                is_reachable: status.is_none_or(|status| status.is_reachable),
                since: status.map(|status| status.since),
                leads: leader_counts.get(&node.id).copied().unwrap_or(0),
                holds: replica_counts.get(&node.id).copied().unwrap_or(0),
            }
        });
        health.nodes = nodes.collect();
        health
    }
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
