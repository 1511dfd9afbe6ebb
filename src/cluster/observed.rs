//! What the controller knows beside the metadata: which nodes it reaches, which replicas are in sync, and how full the
//! disks are. None of it is stored, so the next controller finds it out again.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, GroupId, NodeId};

/// The state of the cluster as the controller sees it now. The default is a cluster where all is well.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Observed {
    /// Nodes that cannot be reached at the moment.
    pub unreachable: BTreeSet<NodeId>,
    /// Those of them that have been away for so long that other nodes take over their work.
    pub lost: BTreeSet<NodeId>,
    /// The controller quorum may still need the votes of these nodes, whatever its target is by now.
    pub needed_voters: BTreeSet<NodeId>,
    /// The epochs of moves that take so long that another move starts beside them. Some may never end.
    pub slow_moves: BTreeSet<u32>,
    /// Groups without a leader that the controller can reach.
    pub leaderless: BTreeSet<GroupId>,
    /// Replicas that their leaders have reported as out of sync.
    pub out_of_sync: BTreeSet<(GroupId, NodeId)>,
    /// The latest report of each node.
    pub disks: BTreeMap<NodeId, DiskUsage>,
    /// All nodes report their disks, so the planner waits for a report that is missing. Otherwise it goes by counts alone.
    pub awaits_disks: bool,
}

/// One node's disk at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DiskUsage {
    capacity_bytes: u64,
    /// The sum of the complete replicas.
    complete_bytes: u64,
    replicas: BTreeMap<GroupId, ReplicaSize>,
}

/// The size of one replica on its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaSize {
    pub group: GroupId,
    pub bytes: u64,
    /// False while the replica is being built or is out of sync: it will grow to the size of the others.
    pub is_complete: bool,
}

impl Observed {
    pub(crate) fn is_reachable(&self, node: NodeId) -> bool {
        !self.unreachable.contains(&node)
    }

    /// Whether a node's present replica of a group can acknowledge records now.
    pub(crate) fn is_in_sync(&self, group: GroupId, node: NodeId) -> bool {
        self.is_reachable(node) && !self.out_of_sync.contains(&(group, node))
    }

    /// Whether a majority of these nodes can be reached.
    pub(crate) fn reaches_majority(&self, nodes: &[NodeId]) -> bool {
        let reachable = nodes.iter().filter(|node| self.is_reachable(**node));
        reachable.count() > nodes.len() / 2
    }

    /// Whether the planner knows as much about a node's disk as it will ever know.
    pub(crate) fn is_measured(&self, node: NodeId) -> bool {
        !self.awaits_disks || self.disks.contains_key(&node)
    }
}

impl DiskUsage {
    /// `free_bytes` is what records may still take, without the reserve. A replica that is not named counts as large as
    /// the other replicas of its partition.
    pub fn new(free_bytes: u64, replicas: &[ReplicaSize]) -> Self {
        let sum = |sum: u64, replica: &ReplicaSize| sum.saturating_add(replica.bytes);
        let complete = replicas.iter().filter(|replica| replica.is_complete);
        Self {
            capacity_bytes: replicas.iter().fold(free_bytes, sum),
            complete_bytes: complete.fold(0, sum),
            replicas: replicas
                .iter()
                .map(|size| (size.group, *size))
                .collect_tree(),
        }
    }

    /// What replicas have and may still take. Journals and the files of other programs are no part of it.
    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.capacity_bytes
    }

    pub(crate) fn complete_bytes(&self) -> u64 {
        self.complete_bytes
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<ReplicaSize> {
        self.replicas.get(&group).copied()
    }
}
