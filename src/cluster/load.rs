//! How many replicas each core has, and how many partitions it leads, once the moves under way have ended.

use std::collections::BTreeMap;

use corelog_base::{CoreId, GroupId, NodeId};

use crate::record::Partition;

/// The core of a node with `cores` cores that owns a group. The metadata group is on core 0.
/// With another number of cores the answer changes: the node keeps the number with an epoch, and
/// moves what must move before it serves.
///
/// # Panics
/// If `cores` is 0.
pub fn core_of(group: GroupId, cores: u16) -> CoreId {
    assert!(cores > 0);
    let core = group.0 % u64::from(cores);
    CoreId(u16::try_from(core).expect("less than a u16"))
}

/// What one core has to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tasks {
    /// Partitions whose preferred leader is there.
    pub(crate) leads: u32,
    /// Partitions of which a replica is there, with those that it leads.
    pub(crate) replicas: u32,
}

/// What each core of each registered node has to do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Load(BTreeMap<NodeId, Vec<Tasks>>);

impl Load {
    /// A node has come, or has another number of cores: `partitions` are all that there are.
    pub(crate) fn set<'a>(
        &mut self,
        node: NodeId,
        cores: u16,
        partitions: impl Iterator<Item = &'a Partition>,
    ) {
        let mut tasks = vec![Tasks::default(); usize::from(cores)];
        for partition in partitions {
            count(&mut tasks, node, partition, |count| *count += 1);
        }
        self.0.insert(node, tasks);
    }

    pub(crate) fn add(&mut self, partition: &Partition) {
        self.change(partition, |count| *count += 1);
    }

    pub(crate) fn remove(&mut self, partition: &Partition) {
        self.change(partition, |count| *count -= 1);
    }

    /// What the core of a node that owns a group has to do.
    pub(crate) fn at(&self, node: NodeId, group: GroupId) -> Tasks {
        let cores = self.cores(node);
        let core = cores.get(core_at(group.0, cores.len()));
        core.copied().unwrap_or_default()
    }

    /// What all cores of a node have to do.
    pub(crate) fn of(&self, node: NodeId) -> Tasks {
        let mut sum = Tasks::default();
        for core in self.0.get(&node).into_iter().flatten() {
            sum.leads += core.leads;
            sum.replicas += core.replicas;
        }
        sum
    }

    /// What each core of a node has to do.
    pub(crate) fn cores(&self, node: NodeId) -> &[Tasks] {
        self.0.get(&node).map_or(&[], Vec::as_slice)
    }

    /// The node has left.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    fn change(&mut self, partition: &Partition, by: fn(&mut u32)) {
        for replica in partition.target() {
            if let Some(tasks) = self.0.get_mut(&replica.node) {
                count(tasks, replica.node, partition, by);
            }
        }
    }
}

/// Takes a partition into account on one node, if it has a replica there once nothing moves any more.
fn count(tasks: &mut [Tasks], node: NodeId, partition: &Partition, by: fn(&mut u32)) {
    let place = partition.target().iter().position(|r| r.node == node);
    let core = tasks.get_mut(core_at(partition.group.0, tasks.len()));
    if let (Some(place), Some(core)) = (place, core) {
        by(&mut core.replicas);
        if place == 0 {
            by(&mut core.leads);
        }
    }
}

pub(crate) fn core_at(group: u64, cores: usize) -> usize {
    match u16::try_from(cores) {
        Ok(cores) if cores > 0 => usize::from(core_of(GroupId(group), cores).0),
        _ => 0,
    }
}
