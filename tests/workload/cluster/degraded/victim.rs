//! The faults that last for a whole run, and the node that has one.

use std::cell::Cell;

use crate::cluster::nemesis::Fault;
use crate::cluster::node::ClusterNode;

/// The faults that a node may have for a whole run. Seeds take them in turn, so any ten consecutive
/// seeds cover all of them.
pub const LASTING_FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::SlowDisk(100, 2000),
    // In KiB per second. This is less than the producers write.
    Fault::SlowNetwork(64, 192),
    Fault::Stutter,
    Fault::FullDisk(0, 1),
    Fault::LinkCut,
    Fault::LinkCutOneWay,
    Fault::CutOffOneWay,
    Fault::CutOff,
];

/// The node that has the run's lasting fault.
pub(super) struct Victim {
    pub node: ClusterNode,
    pub fault: Fault,
    /// Whether the fault has begun and not yet ended.
    pub is_faulty: Cell<bool>,
}

impl Victim {
    /// Returns whether `node` is the victim and has the fault now.
    pub(super) fn is_faulty_node(&self, node: &ClusterNode) -> bool {
        node.id == self.node.id && self.is_faulty.get()
    }

    /// Returns whether `node` is the victim and has a slow disk now.
    pub(super) fn has_slow_disk(&self, node: &ClusterNode) -> bool {
        self.is_faulty_node(node) && matches!(self.fault, Fault::SlowDisk(..))
    }

    /// Returns whether `node` is the victim and has a slow or full disk now.
    pub(super) fn has_bad_disk(&self, node: &ClusterNode) -> bool {
        self.is_faulty_node(node) && matches!(self.fault, Fault::SlowDisk(..) | Fault::FullDisk(..))
    }
}
