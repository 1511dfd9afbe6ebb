//! The controller's live observations: which nodes are reachable, which replicas are in sync, and
//! how full the disks are. They are not stored, so a new controller collects them again.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, GroupId, NodeId};

/// The live state of the cluster as the controller observes it. The default is a healthy cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObservedState {
    /// Nodes that cannot be reached at the moment.
    pub unreachable: BTreeSet<NodeId>,
    /// The nodes that have been unreachable for so long that other nodes take over their work.
    pub lost: BTreeSet<NodeId>,
    /// The nodes whose votes the controller quorum may still need, regardless of its current
    /// target.
    pub needed_voters: BTreeSet<NodeId>,
    /// The epochs of moves that take so long that further moves may start. Some of them may never
    /// complete.
    pub slow_moves: BTreeSet<u32>,
    /// The Raft groups that have no leader which the controller can reach.
    pub leaderless: BTreeSet<GroupId>,
    /// Replicas that their leaders have reported as out of sync.
    pub out_of_sync: BTreeSet<(GroupId, NodeId)>,
    /// The latest disk report of each node.
    pub disks: BTreeMap<NodeId, DiskUsage>,
    /// Whether nodes report their disks, as they do once the cluster has formed. The planner then
    /// waits for a missing report. Otherwise it plans by replica counts alone.
    pub expects_disk_reports: bool,
}

/// A node's report of its disk capacity and the sizes of its replicas.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskUsage {
    /// The size of all reported replicas plus the free space.
    capacity_bytes: u64,
    /// The total size of the complete replicas.
    complete_bytes: u64,
    replicas: BTreeMap<GroupId, ReplicaSize>,
}

/// The size of one replica on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaSize {
    pub group: GroupId,
    pub bytes: u64,
    /// Whether the replica has its full size. One that is being rebuilt or is out of sync will grow
    /// to the size of the others.
    pub is_complete: bool,
}

impl ObservedState {
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        !self.unreachable.contains(&node)
    }

    /// Returns whether the replica of `group` on `node` is reachable and in sync, so that it can
    /// acknowledge records.
    pub(crate) fn is_in_sync(&self, group: GroupId, node: NodeId) -> bool {
        self.is_reachable(node) && !self.out_of_sync.contains(&(group, node))
    }

    /// Returns whether a majority of `nodes` is reachable.
    pub(crate) fn reaches_majority(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().filter(|node| self.is_reachable(**node)).count() > nodes.len() / 2
    }

    /// Returns whether the node's disk report has arrived, or none is expected.
    pub(crate) fn is_measured(&self, node: NodeId) -> bool {
        !self.expects_disk_reports || self.disks.contains_key(&node)
    }
}

impl DiskUsage {
    /// Creates a report. `free_bytes` is the space available for records, excluding the reserve. A
    /// replica that is not listed is assumed to be as large as the other replicas of its partition.
    pub fn new(free_bytes: u64, replicas: &[ReplicaSize]) -> Self {
        let add_size = |sum: u64, replica: &ReplicaSize| sum.saturating_add(replica.bytes);
        let complete = replicas.iter().filter(|replica| replica.is_complete);
        Self {
            capacity_bytes: replicas.iter().fold(free_bytes, add_size),
            complete_bytes: complete.fold(0, add_size),
            replicas: replicas.iter().map(|size| (size.group, *size)).collect_tree(),
        }
    }

    /// Returns the space that replicas use or may still use. It excludes journals and the files of
    /// other programs.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes
    }

    /// Returns the total size of the complete replicas.
    pub(crate) fn complete_bytes(&self) -> u64 {
        self.complete_bytes
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<ReplicaSize> {
        self.replicas.get(&group).copied()
    }
}
