//! What one core knows of other nodes, and of replicas that are out of sync, wherever they are.
//!
//! A partition's leader knows which replicas keep up; it tells all nodes when that changes. Replicas that
//! keep up take no room here.

use std::collections::BTreeMap;

use corelog_base::{ColdSort, GroupId, Monotonic, NodeId, PartitionIndex, TimestampMs};
use corelog_cluster::{Image, MoveReason, Moving, Node, Partition, Topic, is_internal};

use crate::api::Leadership;
use crate::status::findings::METADATA_NAME;

/// So many partitions are named in a report. The rest is counted.
const NAMED_MAX: usize = 1_000;

/// A replica of a partition that lacks committed records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Behind {
    pub node: NodeId,
    pub since: TimestampMs,
    /// It has lost records that it had acknowledged, and it does not have them again yet.
    pub has_forgotten: bool,
}

/// The replicas that are out of sync, of partitions where that has changed.
pub(crate) type IsrNews = Vec<(GroupId, Vec<Behind>)>;

/// Whether another node can be reached from this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Reached {
    pub(crate) is_reachable: bool,
    pub(crate) since: TimestampMs,
    /// The same by a clock that nobody sets.
    pub(crate) at: Monotonic,
}

#[derive(Clone, Default)]
pub(crate) struct ClusterStatus {
    behind: BTreeMap<GroupId, Vec<Behind>>,
    nodes: BTreeMap<NodeId, Reached>,
}

/// How the cluster is, as one node sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterHealth {
    pub nodes: Vec<NodeHealth>,
    pub partitions: u32,
    /// Partitions that nobody leads.
    pub leaderless: u32,
    /// Partitions with a replica that is out of sync or cannot be reached, or with fewer than are to acknowledge records.
    pub under_replicated: u32,
    /// The first of the partitions that lack something.
    pub lacking: Vec<Lacking>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeHealth {
    pub node: Node,
    pub is_reachable: bool,
    /// Since when that is so; none if it has always been.
    pub since: Option<TimestampMs>,
    /// How many partitions it leads.
    pub leads: u32,
    /// How many replicas it has.
    pub holds: u32,
}

/// A partition that lacks a leader or a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lacking {
    pub topic: String,
    pub partition: PartitionIndex,
    pub leader: Option<NodeId>,
    pub copies: u32,
    pub behind: Vec<Behind>,
}

impl ClusterStatus {
    /// A leader says which replicas are out of sync. True if that is news.
    pub(crate) fn hear(&mut self, group: GroupId, behind: &[Behind]) -> bool {
        let same = |one: &Behind, other: &Behind| {
            (one.node, one.has_forgotten) == (other.node, other.has_forgotten)
        };
        let known = self.behind(group).to_vec();
        if known.len() == behind.len() && known.iter().zip(behind).all(|(k, b)| same(k, b)) {
            return false;
        }
        // A replica that was behind already has been so since then.
        let behind = behind.iter().map(|behind| {
            let since = known.iter().find(|known| known.node == behind.node);
            Behind {
                since: since.map_or(behind.since, |known| known.since.min(behind.since)),
                ..*behind
            }
        });
        let behind: Vec<Behind> = behind.collect();
        if behind.is_empty() {
            self.behind.remove(&group)
        } else {
            self.behind.insert(group, behind)
        };
        true
    }

    /// These nodes have left the cluster, and these groups were deleted: nobody says any more that they are well.
    pub(crate) fn forget(&mut self, nodes: &[NodeId], groups: &[GroupId]) {
        for node in nodes {
            self.nodes.remove(node);
        }
        for group in groups {
            self.behind.remove(group);
        }
    }

    pub(crate) fn behind(&self, group: GroupId) -> &[Behind] {
        self.behind.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The replicas that are out of sync, by the partitions that have some.
    pub(crate) fn all_behind(&self) -> impl Iterator<Item = (GroupId, &[Behind])> {
        let all = self.behind.iter();
        all.map(|(group, behind)| (*group, behind.as_slice()))
    }

    pub(crate) fn reach(&mut self, node: NodeId, reached: Reached) {
        let known = self.nodes.get(&node);
        if known.is_none_or(|known| known.is_reachable != reached.is_reachable) {
            self.nodes.insert(node, reached);
        }
    }

    /// Since when a node cannot be reached. A node that was never heard of may be there.
    pub(crate) fn lost_since(&self, node: NodeId) -> Option<TimestampMs> {
        let known = self.nodes.get(&node);
        known.filter(|known| !known.is_reachable).map(|k| k.since)
    }

    /// Who leads a partition with these replicas. Nobody does if the leader or the majority of the replicas cannot be
    /// reached, even if the leader has not noticed that yet.
    pub(crate) fn led_by(&self, leadership: Leadership, copies: &[NodeId]) -> Option<NodeId> {
        let is_there = |node: &&NodeId| self.lost_since(**node).is_none();
        let there = copies.iter().filter(is_there).count();
        let leader = leadership.leader.as_ref().filter(is_there);
        leader.copied().filter(|_| 2 * there > copies.len())
    }

    /// The nodes that cannot be reached, and since when.
    pub(crate) fn lost(&self) -> impl Iterator<Item = (NodeId, Monotonic)> {
        let lost = self.nodes.iter().filter(|(_, known)| !known.is_reachable);
        lost.map(|(node, known)| (*node, known.at))
    }

    /// Every replica keeps up, and every node can be reached.
    pub(crate) fn misses_nothing(&self) -> bool {
        self.behind.is_empty() && self.nodes.values().all(|node| node.is_reachable)
    }

    /// The replicas of a partition that lack records or cannot be reached, each once.
    pub(crate) fn missing(&self, group: GroupId, copies: &[NodeId]) -> Vec<Behind> {
        let mut missing = self.behind(group).to_vec();
        for node in copies {
            if let Some(since) = self.lost_since(*node)
                && missing.iter().all(|behind| behind.node != *node)
            {
                missing.push(Behind {
                    node: *node,
                    since,
                    has_forgotten: false,
                });
            }
        }
        missing.retain(|behind| copies.contains(&behind.node));
        missing
    }

    /// Replicas that the partition has lost, or has started without, have no vote yet. Where somebody has raised its
    /// replication factor, that only counts while the voters are no majority or below `min.insync.replicas`.
    pub(crate) fn has_few_votes(&self, topic: &Topic, partition: &Partition) -> bool {
        let all = partition.target();
        let is_new = |behind: &&Behind| {
            all.iter().any(|member| member.node == behind.node)
                && partition.replicas.iter().all(|r| r.node != behind.node)
        };
        let new = self.behind(partition.group).iter().filter(is_new).count();
        let least = topic.settings().min_insync_replicas as usize;
        let least = least.min(all.len()).max(all.len() / 2 + 1);
        let are_missing = |moving: &Moving| moving.reason == MoveReason::Replicas;
        new > 0 && (partition.moving.as_deref().is_some_and(are_missing) || all.len() - new < least)
    }

    pub(crate) fn report(
        &self,
        image: &Image,
        leadership: impl Fn(GroupId) -> Leadership,
    ) -> ClusterHealth {
        let mut health = ClusterHealth::default();
        let mut leads = BTreeMap::new();
        let mut holds = BTreeMap::new();
        let mut topics: Vec<&Topic> = image.topics().collect();
        // Users look for their own topics, and only the first partitions are named.
        topics.cold_sort_by_key(|topic| (is_internal(&topic.name), &topic.name));
        for topic in topics {
            for partition in topic.partitions() {
                health.partitions += 1;
                let copies: Vec<NodeId> = partition.replicas.iter().map(|r| r.node).collect();
                for node in &copies {
                    *holds.entry(*node).or_insert(0) += 1;
                }
                let leader = self.led_by(leadership(partition.group), &copies);
                match leader {
                    Some(node) => *leads.entry(node).or_insert(0) += 1,
                    None => health.leaderless += 1,
                }
                let behind = self.missing(partition.group, &copies);
                let lacks_copies = !behind.is_empty() || self.has_few_votes(topic, partition);
                health.under_replicated += u32::from(lacks_copies);
                let lacks = leader.is_none() || lacks_copies;
                if lacks && health.lacking.len() < NAMED_MAX {
                    health.lacking.push(Lacking {
                        topic: topic.name.clone(),
                        partition: partition.index,
                        leader,
                        copies: u32::try_from(copies.len()).unwrap_or(u32::MAX),
                        behind,
                    });
                }
            }
        }
        // What it decides on waits for its replicas, too.
        let copies: Vec<NodeId> = image.voters().iter().map(|voter| voter.node).collect();
        let mut behind = self.behind(GroupId::METADATA).to_vec();
        behind.retain(|behind| copies.contains(&behind.node));
        if !behind.is_empty() {
            // The metadata is none of the partitions. But clients take a count of 0 as healthy.
            health.under_replicated = health.under_replicated.max(1);
            health.lacking.push(Lacking {
                topic: METADATA_NAME.to_owned(),
                partition: PartitionIndex(0),
                leader: leadership(GroupId::METADATA).leader,
                copies: u32::try_from(copies.len()).unwrap_or(u32::MAX),
                behind,
            });
        }
        let nodes = image.nodes().map(|node| {
            let known = self.nodes.get(&node.id);
            NodeHealth {
                node: node.clone(),
                is_reachable: known.is_none_or(|known| known.is_reachable),
                since: known.map(|known| known.since),
                leads: leads.get(&node.id).copied().unwrap_or(0),
                holds: holds.get(&node.id).copied().unwrap_or(0),
            }
        });
        health.nodes = nodes.collect();
        health
    }
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
