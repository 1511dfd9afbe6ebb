//! Counts the replicas and preferred leaders of each core, as they will be after the moves in
//! progress.

use std::collections::BTreeMap;

use corelog_base::{CoreId, GroupId, NodeId};

use crate::record::PartitionRegistration;

/// Returns the core that owns a Raft group on a node with `cores` cores. The metadata group is on
/// core 0.
///
/// The result depends on the core count. So a node stores its count with an epoch, and after a
/// change it relocates the affected data before it serves.
///
/// # Panics
/// If `cores` is 0.
pub fn core_of(group: GroupId, cores: u16) -> CoreId {
    assert!(cores > 0);
    let core = group.0 % u64::from(cores);
    CoreId(u16::try_from(core).expect("the remainder is less than `cores`"))
}

/// The numbers of replicas and preferred leaders on a core or a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReplicaCounts {
    /// The number of replicas that are preferred leaders.
    pub(crate) leaders: u32,
    /// The number of replicas, including the leaders.
    pub(crate) replicas: u32,
}

/// The replica counts of each core of each registered node, as they will be after the moves in
/// progress.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ClusterLoad(BTreeMap<NodeId, Vec<ReplicaCounts>>);

impl ClusterLoad {
    /// Recounts a node that is new or has a new core count. `partitions` must be all partitions of
    /// the cluster.
    pub(crate) fn recount_node<'a>(
        &mut self,
        node: NodeId,
        cores: u16,
        partitions: impl Iterator<Item = &'a PartitionRegistration>,
    ) {
        let mut core_counts = vec![ReplicaCounts::default(); usize::from(cores)];
        for partition in partitions {
            adjust_node(&mut core_counts, node, partition, |count| *count += 1);
        }
        self.0.insert(node, core_counts);
    }

    /// Adds a partition's target replicas to the counts.
    pub(crate) fn add(&mut self, partition: &PartitionRegistration) {
        self.adjust_partition(partition, |count| *count += 1);
    }

    /// Subtracts a partition's target replicas from the counts.
    pub(crate) fn remove(&mut self, partition: &PartitionRegistration) {
        self.adjust_partition(partition, |count| *count -= 1);
    }

    /// Returns the counts of the core that owns `group` on `node`.
    pub(crate) fn owning_core_counts(&self, node: NodeId, group: GroupId) -> ReplicaCounts {
        let cores = self.core_counts(node);
        let core = cores.get(core_index(group.0, cores.len()));
        core.copied().unwrap_or_default()
    }

    /// Returns the sum of the counts over all cores of a node.
    pub(crate) fn node_counts(&self, node: NodeId) -> ReplicaCounts {
        let mut sum = ReplicaCounts::default();
        for core in self.0.get(&node).into_iter().flatten() {
            sum.leaders += core.leaders;
            sum.replicas += core.replicas;
        }
        sum
    }

    /// Returns the counts of each core of a node. Empty for an unknown node.
    pub(crate) fn core_counts(&self, node: NodeId) -> &[ReplicaCounts] {
        self.0.get(&node).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn remove_node(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    /// Applies `adjust` to each counter that the partition's target replicas contribute to.
    fn adjust_partition(&mut self, partition: &PartitionRegistration, adjust: fn(&mut u32)) {
        for replica in partition.target() {
            if let Some(core_counts) = self.0.get_mut(&replica.node) {
                adjust_node(core_counts, replica.node, partition, adjust);
            }
        }
    }
}

/// Applies `adjust` to the counters of the owning core on `node`, if the partition's target has a
/// replica there.
fn adjust_node(
    core_counts: &mut [ReplicaCounts],
    node: NodeId,
    partition: &PartitionRegistration,
    adjust: fn(&mut u32),
) {
    let position = partition.target().iter().position(|r| r.node == node);
    let core = core_counts.get_mut(core_index(partition.group.0, core_counts.len()));
    if let (Some(position), Some(core)) = (position, core) {
        adjust(&mut core.replicas);
        // The first replica is the preferred leader.
        if position == 0 {
            adjust(&mut core.leaders);
        }
    }
}

/// Returns [`core_of`] as an index, or 0 if `cores` is not a valid core count.
pub(crate) fn core_index(group: u64, cores: usize) -> usize {
    match u16::try_from(cores) {
        Ok(cores) if cores > 0 => usize::from(core_of(GroupId(group), cores).0),
        _ => 0,
    }
}
