//! What a core or a node says about itself: for the cluster's health, and for the planner.

use corelog_base::{CoreId, GroupId, LeaderEpoch, NodeId};
use corelog_cluster::ReplicaSize;

use crate::status::cluster::Behind;
use crate::status::findings::Summary;

/// The state of a core at the moment of the question, or of all cores of a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Report {
    pub(crate) findings: Vec<Summary>,
    /// The groups that are led here.
    pub(crate) led: Vec<Led>,
    /// The groups whose replicas here can't vote or take records.
    pub(crate) unfit: Vec<GroupId>,
    /// None of the replicas here can be counted on: the node is starting or its disk is full, or a core is silent.
    pub(crate) is_unfit: bool,
    /// The links that a probe has found broken.
    pub(crate) broken: Vec<Link>,
}

/// A group as its leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Led {
    pub(crate) group: GroupId,
    pub(crate) epoch: LeaderEpoch,
    /// By `replica.lag.time.max.ms`.
    pub(crate) out_of_sync: Vec<Behind>,
    /// The voters that haven't kept up in the last seconds. Producers would wait for them if a quorum needed them.
    pub(crate) lagging: Vec<NodeId>,
    /// Its voters are not yet those that the metadata names.
    pub(crate) is_changing: bool,
}

/// The way from a core of the reporting node to a core of another node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Link {
    pub(crate) from: CoreId,
    pub(crate) node: NodeId,
    pub(crate) core: CoreId,
}

/// A node's disk, for the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DiskReport {
    /// Without the reserve.
    pub(crate) free_bytes: u64,
    pub(crate) replicas: Vec<ReplicaSize>,
}

impl Report {
    /// Adds what another core of the same node says.
    pub(crate) fn absorb(&mut self, other: Self) {
        self.findings.extend(other.findings);
        self.led.extend(other.led);
        self.unfit.extend(other.unfit);
        self.is_unfit |= other.is_unfit;
        self.broken.extend(other.broken);
    }
}
