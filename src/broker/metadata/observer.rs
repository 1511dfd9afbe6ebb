//! Collects the planner's inputs that are not in the metadata: reachability, the ISR, disk usage
//! and slow moves.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CollectTree, Monotonic, NodeId};
use corelog_cluster::{DiskUsage, MetadataImage, ObservedState};

/// The time after which a move counts as slow, and no longer keeps other moves waiting.
const SLOW_MOVE_THRESHOLD: Duration = Duration::from_secs(600);

/// Tracks reachability, the ISR, disk usage and slow moves for the controller's planner.
#[derive(Default)]
pub(crate) struct ClusterObserver {
    observed: ObservedState,
    /// The time at which this controller first saw each ongoing move, by the move's epoch.
    moves_first_seen: BTreeMap<u32, Monotonic>,
}

impl ClusterObserver {
    pub(super) fn observed(&self) -> &ObservedState {
        &self.observed
    }

    /// Replaces the observations with `latest`, and works out which moves are slow. The disk usage
    /// that nodes have reported is kept. Called once per second.
    pub(super) fn update(
        &mut self,
        now: Monotonic,
        planned: &MetadataImage,
        latest: ObservedState,
    ) {
        let previous = std::mem::take(&mut self.moves_first_seen);
        for (_, _, moving) in planned.moves() {
            let first_seen = previous.get(&moving.epoch).copied().unwrap_or(now);
            self.moves_first_seen.insert(moving.epoch, first_seen);
        }

        let slow = self
            .moves_first_seen
            .iter()
            .filter(|(_, seen_at)| now.since(**seen_at) >= SLOW_MOVE_THRESHOLD);
        self.observed = ObservedState {
            slow_moves: slow.map(|(epoch, _)| *epoch).collect_tree(),
            disks: std::mem::take(&mut self.observed.disks),
            ..latest
        };
    }

    /// Records a node's reachability without waiting for the next periodic update, so that a node
    /// that has just become ready can get replicas at once.
    pub(crate) fn set_reachable(&mut self, node: NodeId, is_reachable: bool) {
        if is_reachable {
            self.observed.unreachable.remove(&node);
            self.observed.lost.remove(&node);
        } else {
            self.observed.unreachable.insert(node);
        }
    }

    pub(crate) fn set_disk_usage(&mut self, node: NodeId, usage: DiskUsage) {
        self.observed.disks.insert(node, usage);
    }

    /// Keeps only the disk reports of the nodes for which `keep` is true. A report is stale once
    /// its node has left, or reports to another controller.
    pub(super) fn retain_disks(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.observed.disks.retain(|node, _| keep(*node));
    }
}
