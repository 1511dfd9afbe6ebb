//! What the controller tells the planner beside the metadata: reachability, the ISR, disks, and moves that take long.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CollectTree, Monotonic, NodeId};
use corelog_cluster::{DiskUsage, Image, Observed};

/// A move that takes longer doesn't keep others waiting.
const MOVES_WITHIN: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Observer {
    observed: Observed,
    /// When this controller first saw a move, by its epoch.
    moves: BTreeMap<u32, Monotonic>,
}

impl Observer {
    pub(super) fn observed(&self) -> &Observed {
        &self.observed
    }

    /// Takes what the shard knows once per second. The disks stay as their nodes have reported them.
    pub(super) fn update(&mut self, now: Monotonic, planned: &Image, known: Observed) {
        let moving = planned.moves().map(|(_, _, moving)| moving.epoch);
        let seen = moving.map(|epoch| (epoch, self.moves.get(&epoch).copied().unwrap_or(now)));
        self.moves = seen.collect_tree();
        let all = self.moves.iter();
        let slow = all.filter(|(_, seen)| now.since(**seen) >= MOVES_WITHIN);
        self.observed = Observed {
            slow_moves: slow.map(|(epoch, _)| *epoch).collect_tree(),
            disks: std::mem::take(&mut self.observed.disks),
            ..known
        };
    }

    /// Requests don't wait for the next update: a node that has just got ready is a target at once.
    pub(crate) fn hear_reach(&mut self, node: NodeId, is_reachable: bool) {
        if is_reachable {
            self.observed.unreachable.remove(&node);
            self.observed.lost.remove(&node);
        } else {
            self.observed.unreachable.insert(node);
        }
    }

    pub(crate) fn hear_disk(&mut self, node: NodeId, usage: DiskUsage) {
        self.observed.disks.insert(node, usage);
    }

    /// Drops the reports of nodes that have left, or all of them once they go to another controller.
    pub(super) fn retain_disks(&mut self, counts: impl Fn(NodeId) -> bool) {
        self.observed.disks.retain(|node, _| counts(*node));
    }
}
