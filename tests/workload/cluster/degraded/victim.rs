//! What can be wrong with one node for a long time.

use std::cell::Cell;

use crate::cluster::nemesis::Fault;
use crate::cluster::node::Node;

/// Seeds take these in turn, so any ten in a row have all of them.
pub const LASTING_FAULTS: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::SlowDisk(100, 2000),
    // Less than producers write.
    Fault::SlowNetwork(64, 192),
    Fault::Stutter,
    Fault::FullDisk(0, 1),
    Fault::LinkCut,
    Fault::LinkCutOneWay,
    Fault::CutOffOneWay,
    Fault::CutOff,
];

/// A fault, and the node that has it.
pub(super) struct Victim {
    pub node: Node,
    pub fault: Fault,
    pub is_faulty: Cell<bool>,
}

impl Victim {
    /// Whether this node has the fault now.
    pub(super) fn is(&self, node: &Node) -> bool {
        node.id == self.node.id && self.is_faulty.get()
    }

    pub(super) fn has_bad_disk(&self, node: &Node) -> bool {
        self.is(node) && matches!(self.fault, Fault::SlowDisk(..) | Fault::FullDisk(..))
    }
}
