//! Chooses the nodes and cores for new partitions.
//!
//! A Raft group's core is determined by its id. So a new partition gets an id that maps to the
//! least loaded core. Ids that are skipped are never used.
//!
//! A hash of the topic's name and the partition's index chooses among equally loaded cores. Topics
//! with equal partition counts have a key in the same partition, so a fixed order of cores would
//! put all records of a busy key on one core.

use corelog_base::{GroupId, NodeId, Random, crc32c};

use crate::config::Configs;
use crate::disk_space::{DiskFill, DiskProjection};
use crate::load::{ReplicaCounts, core_index};
use crate::placement_rank::PlacementRank;
use crate::record::PartitionRegistration;
use crate::tiering_settings::numeric_value;
use crate::{Error, ErrorKind, MetadataImage, ObservedState};

/// The Raft group id and the nodes that were chosen for a new partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PartitionPlacement {
    pub(crate) group: GroupId,
    /// The nodes of the replicas, with the preferred leader first.
    pub(crate) nodes: Vec<NodeId>,
}

/// Places the new partitions of one topic. Each placement accounts for the earlier ones.
pub(crate) struct PartitionPlacer<'a> {
    image: &'a MetadataImage,
    observed: &'a ObservedState,
    space: DiskProjection<'a>,
    /// The candidate nodes. The methods refer to them by their index in this list.
    candidates: Vec<CandidateNode>,
    /// The lowest Raft group id that is still available.
    next_group: u64,
    /// The hash of the topic's name.
    topic_hash: u32,
    /// The index of the next partition to place.
    next_partition: u64,
    /// The topic's `min.insync.replicas`.
    min_in_sync: usize,
}

/// A node that may get replicas, with its load including the partitions placed so far.
struct CandidateNode {
    node: NodeId,
    /// Whether the node is active and reachable, so that it can be a preferred leader.
    may_lead: bool,
    /// The state of the node's disk with one more replica.
    fill: DiskFill,
    /// The replica counts of each core.
    cores: Vec<ReplicaCounts>,
    /// The number of this topic's partitions that each core leads.
    topic_leaders: Vec<u32>,
}

/// The number of group ids on the leader's core that are compared, to find lightly loaded cores on
/// the followers. If all nodes have the same core count, one id is enough, because all map to the
/// same cores.
const GROUP_IDS_TRIED: u64 = 8;

impl<'a> PartitionPlacer<'a> {
    /// Creates a placer for the topic `name`, which already has the partitions `existing`.
    pub(crate) fn new(
        image: &'a MetadataImage,
        observed: &'a ObservedState,
        name: &str,
        existing: &[PartitionRegistration],
    ) -> Self {
        let mut load = image.load().clone();
        let space = DiskProjection::from_reports(image, observed);

        // Assume that an unregistered node has as many cores as the first registered one.
        for node in image.unregistered_voters() {
            let cores = image.nodes().next().map_or(1, |first| first.cores);
            load.recount_node(node, cores, image.topics().flat_map(|t| t.partitions()));
        }

        let candidate = |node: NodeId| {
            let fill = space.fill_for_empty(node, load.node_counts(node).replicas);
            let core_counts = load.core_counts(node).to_vec();
            let mut topic_leaders = vec![0; core_counts.len()];
            let is_led_by_node =
                |p: &&PartitionRegistration| p.target().first().is_some_and(|r| r.node == node);
            for partition in existing.iter().filter(is_led_by_node) {
                topic_leaders[core_index(partition.group.0, core_counts.len())] += 1;
            }

            CandidateNode {
                node,
                may_lead: !image.is_drained(node) && observed.is_reachable(node),
                fill,
                cores: core_counts,
                topic_leaders,
            }
        };

        let nodes = image.nodes().map(|node| node.id).chain(image.unregistered_voters());
        Self {
            image,
            observed,
            candidates: nodes.map(candidate).collect(),
            space,
            next_group: image.next_group().0,
            topic_hash: crc32c(name.as_bytes()),
            next_partition: existing.len() as u64,
            min_in_sync: 1,
        }
    }

    /// Chooses nodes and cores for `new_count` partitions, which bring the topic to `total`.
    /// `configs` are the topic's.
    ///
    /// Nodes are ranked by [`PlacementRank`]. So a node that is draining, full or unreachable gets
    /// replicas only if there are too few others. A node that is leaving or cordoned gets none.
    ///
    /// Among nodes of equal rank, no core and no node leads more than its share of the topic,
    /// rounded up. So the topic is spread even if one node has hardly any other partitions.
    ///
    /// # Errors
    /// `InvalidReplicationFactor` if there are fewer nodes than replicas, or no node can lead.
    pub(crate) fn place_partitions(
        mut self,
        total: u32,
        new_count: u32,
        replication: usize,
        configs: &Configs,
    ) -> Result<Vec<PartitionPlacement>, Error> {
        let min_in_sync = numeric_value("min.insync.replicas", configs, &self.image.layers());
        self.min_in_sync = usize::try_from(min_in_sync).unwrap_or(1);

        let is_uncordoned = |node: &NodeId| !self.image.is_cordoned(*node);
        let (eligible, cordoned): (Vec<NodeId>, Vec<NodeId>) =
            self.image.placement_candidates().partition(is_uncordoned);
        self.candidates.retain(|candidate| eligible.contains(&candidate.node));

        let available = eligible.len();
        if replication > available {
            let mut message =
                format!("{replication} replicas need as many brokers, and there are {available}");
            if let Some(node) = cordoned.first() {
                message += &format!(": broker {node} is cordoned (cordoned.log.dirs)");
            }
            return Err(Error::new(ErrorKind::InvalidReplicationFactor, message));
        }
        if !self.candidates.iter().any(|candidate| candidate.may_lead) {
            let message =
                "no broker takes partitions: all are draining, leaving, or can't be reached";
            return Err(Error::new(ErrorKind::InvalidReplicationFactor, message));
        }

        let mut core_counts = self.candidates.iter().map(|candidate| candidate.cores.len());
        let first = core_counts.next();
        let ids_to_try =
            if core_counts.all(|count| Some(count) == first) { 1 } else { GROUP_IDS_TRIED };

        let mut placed = Vec::new();
        for _ in 0..new_count {
            let (leader, group) = self.choose_leader(&self.leader_candidates(replication), total);

            // Ids that differ by the leader's core count map to the same core there. Take the one
            // whose cores have the fewest replicas in total.
            let step = self.candidates[leader].cores.len() as u64;
            let ids = (0..ids_to_try).map(|i| group + i * step);
            let (_, group, chosen) = ids
                .map(|group| {
                    let chosen = self.fill_replicas(vec![leader], group, replication);
                    let replicas = |index: &usize| {
                        u64::from(self.candidates[*index].owning_core_counts(group).replicas)
                    };
                    (chosen.iter().map(replicas).sum::<u64>(), group, chosen)
                })
                .min()
                .expect("at least one id is tried");

            placed.push(self.record_placement(group, &chosen));
        }
        Ok(placed)
    }

    /// Places a partition on explicitly assigned nodes, with a group id that maps to the least
    /// loaded core of its leader.
    ///
    /// # Panics
    /// If a node is not registered.
    pub(crate) fn assign(&mut self, nodes: &[NodeId]) -> PartitionPlacement {
        let index_of =
            |node: &NodeId| self.candidates.iter().position(|candidate| candidate.node == *node);
        let chosen: Option<Vec<usize>> = nodes.iter().map(index_of).collect();
        let chosen = chosen.expect("assignments are checked");

        let (_, distance) = self.candidates[chosen[0]]
            .least_loaded_core(self.next_group, self.partition_hash(), u32::MAX)
            .expect("without a limit, every core qualifies");
        self.record_placement(self.next_group + distance, &chosen)
    }

    /// Hashes the topic's name and the index of the next partition.
    fn partition_hash(&self) -> u64 {
        Random::new((u64::from(self.topic_hash) << 32) | self.next_partition).next_u64()
    }

    /// Ranks the candidate at `index` for a partition whose other replicas are on `other_replicas`.
    fn rank(&self, index: usize, other_replicas: &[NodeId]) -> PlacementRank {
        let CandidateNode { node, fill, .. } = self.candidates[index];
        PlacementRank::new(self.image, self.observed, node, fill, other_replicas)
    }

    /// Converts indexes of candidates to node ids.
    fn node_ids(&self, chosen: &[usize]) -> Vec<NodeId> {
        chosen.iter().map(|index| self.candidates[*index].node).collect()
    }

    /// Returns the indexes of the candidates that may lead the next partition.
    ///
    /// Balancing leaders is the lowest goal, so a leader should belong to an optimal set of
    /// replicas. A node qualifies if it could replace a member of one such set without ranking
    /// worse.
    fn leader_candidates(&self, replication: usize) -> Vec<usize> {
        let mut eligible: Vec<usize> =
            (0..self.candidates.len()).filter(|index| self.candidates[*index].may_lead).collect();
        // A node in maintenance would have to lead a partition without other replicas.
        let is_in_service =
            |index: &usize| !self.image.is_in_maintenance(self.candidates[*index].node);
        if replication == 1 && eligible.iter().any(is_in_service) {
            eligible.retain(is_in_service);
        }

        if eligible.iter().all(|index| self.candidates[*index].fill == DiskFill::Balanced) {
            return eligible;
        }

        let best = self.fill_replicas(Vec::new(), self.next_group, replication);
        let fits_as_well = |other: &usize| {
            best.contains(other)
                || best.iter().any(|index| {
                    let mut rest = self.node_ids(&best);
                    rest.retain(|node| *node != self.candidates[*index].node);
                    self.rank(*other, &rest) <= self.rank(*index, &rest)
                })
        };

        let fitting: Vec<usize> = eligible.iter().copied().filter(fits_as_well).collect();
        if fitting.is_empty() { eligible } else { fitting }
    }

    /// Chooses the next leader among `leaders`, for a topic with `total` partitions. Returns its
    /// index, and the lowest available group id on its chosen core.
    fn choose_leader(&self, leaders: &[usize], total: u32) -> (usize, u64) {
        let cores: usize = leaders.iter().map(|index| self.candidates[*index].cores.len()).sum();
        let share = |core_count: usize| (total as usize * core_count).div_ceil(cores);
        let core_share = u32::try_from(share(1)).unwrap_or(u32::MAX);

        let ranked = leaders.iter().filter_map(|index| {
            let candidate = &self.candidates[*index];
            let is_below_share = (candidate.topic_leaders.iter().sum::<u32>() as usize)
                < share(candidate.cores.len());
            let (counts, distance) = candidate
                .least_loaded_core(self.next_group, self.partition_hash(), core_share)
                .filter(|_| is_below_share)?;

            let leads: u64 = candidate.cores.iter().map(|core| u64::from(core.leaders)).sum();
            // The node's mean number of leaders per core, in thousandths.
            let leaders_per_core = leads * 1000 / candidate.cores.len() as u64;
            Some((counts.leaders, leaders_per_core, counts.replicas, distance, *index))
        });

        // The shares are rounded up, so together they cover all partitions.
        let (.., distance, leader) = ranked.min().expect("some core has not had its share");
        (leader, self.next_group + distance)
    }

    /// Extends `chosen` to `replication` candidates by adding the best ranked ones. Ties go to the
    /// node whose owning core has the fewest replicas.
    fn fill_replicas(&self, mut chosen: Vec<usize>, group: u64, replication: usize) -> Vec<usize> {
        while chosen.len() < replication {
            let other_replicas = self.node_ids(&chosen);
            let rank = |index: &usize| {
                let candidate = &self.candidates[*index];
                // The hash spreads the followers of one node's partitions over all others.
                let hash = placement_hash(group, candidate.node);
                (
                    self.rank(*index, &other_replicas),
                    candidate.owning_core_counts(group).replicas,
                    hash,
                    *index,
                )
            };

            let others = (0..self.candidates.len()).filter(|index| !chosen.contains(index));
            let best = others.clone().min_by_key(rank).expect("as many nodes as replicas");

            // A machine that is only away is better than a second replica on another one, as long
            // as the partition takes writes without it.
            let best_rank = self.rank(best, &other_replicas);
            let is_better_later = |index: &usize| {
                let later = self.rank(*index, &other_replicas).once_reachable();
                later < best_rank
                    && later.neighbours_on_machine() < best_rank.neighbours_on_machine()
            };
            let awaited = others.filter(|index| {
                is_better_later(index) && self.may_await(*index, &other_replicas, replication)
            });
            chosen.push(awaited.min_by_key(rank).unwrap_or(best));
        }
        chosen
    }

    /// Returns whether a partition with replicas on `chosen` can spare one for the unreachable
    /// candidate at `index`.
    fn may_await(&self, index: usize, chosen: &[NodeId], replication: usize) -> bool {
        let away_count =
            1 + chosen.iter().filter(|node| !self.observed.is_reachable(**node)).count();
        2 * away_count < replication
            && away_count + self.min_in_sync <= replication
            && !self.observed.lost.contains(&self.candidates[index].node)
    }

    /// Adds a partition to the load of the `chosen` candidates, of which the first leads, and
    /// consumes its group id.
    fn record_placement(&mut self, group: u64, chosen: &[usize]) -> PartitionPlacement {
        for (position, index) in chosen.iter().enumerate() {
            let candidate = &mut self.candidates[*index];
            let core = core_index(group, candidate.cores.len());
            candidate.cores[core].replicas += 1;
            if position == 0 {
                candidate.cores[core].leaders += 1;
                candidate.topic_leaders[core] += 1;
            }

            let replicas = candidate.cores.iter().map(|core| core.replicas).sum();
            candidate.fill = self.space.fill_for_empty(candidate.node, replicas);
        }

        self.next_group = group + 1;
        self.next_partition += 1;
        PartitionPlacement { group: GroupId(group), nodes: self.node_ids(chosen) }
    }
}

impl CandidateNode {
    /// Returns the counts of the core that owns `group`.
    fn owning_core_counts(&self, group: u64) -> ReplicaCounts {
        self.cores[core_index(group, self.cores.len())]
    }

    /// Finds the core with the fewest leaders and then the fewest replicas, among those that lead
    /// fewer than `topic_leaders_max` partitions of this topic. `partition_hash` breaks ties.
    /// Returns its counts, and the distance from `next_group` to the first id that maps to it.
    fn least_loaded_core(
        &self,
        next_group: u64,
        partition_hash: u64,
        topic_leaders_max: u32,
    ) -> Option<(ReplicaCounts, u64)> {
        let core_count = self.cores.len();
        let is_below_share = |core: &usize| self.topic_leaders[*core] < topic_leaders_max;
        let rank = |core: &usize| {
            let counts = self.cores[*core];
            let tie_breaker = Random::new(partition_hash ^ *core as u64).next_u64();
            (counts.leaders, counts.replicas, tie_breaker)
        };
        let core = (0..core_count).filter(is_below_share).min_by_key(rank)?;

        let distance = (core + core_count - core_index(next_group, core_count)) % core_count;
        Some((self.cores[core], distance as u64))
    }
}

/// Hashes a group id and a node id, to break ties deterministically.
pub(crate) fn placement_hash(group: u64, node: NodeId) -> u64 {
    let mut hash = group ^ u64::from(node.0.unsigned_abs()).rotate_left(32);
    // This is the finalizer of SplitMix64.
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
