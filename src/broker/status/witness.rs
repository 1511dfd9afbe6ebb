//! The reports of other nodes, the *witnesses*, about nodes that this one can't reach.
//! `view/routing.rs` builds and uses them.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{GroupId, NodeId};

use crate::api::Leadership;

/// One node's view of the nodes that the requester can't reach.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WitnessReport {
    /// Those of the requested nodes that the witness can reach.
    pub(crate) reachable_nodes: Vec<NodeId>,
    /// The groups that the reachable nodes lead.
    pub(crate) led_groups: Vec<WitnessedGroup>,
    /// The offset after the last entry of the witness's own metadata log.
    pub(crate) metadata_end: i64,
}

/// The leader and out-of-sync replicas of a group, as reported by a node that can reach its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct WitnessedGroup {
    pub(crate) group: GroupId,
    pub(crate) leadership: Leadership,
    pub(crate) out_of_sync: Vec<NodeId>,
}

/// The combined reports of other nodes about the nodes that this one can't reach. Each round of
/// requests replaces it, so it is stale by one round at most.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct MergedWitnessReports {
    /// The nodes that at least one witness can reach.
    reachable_nodes: BTreeSet<NodeId>,
    /// The groups that the reachable nodes lead.
    led_groups: BTreeMap<GroupId, WitnessedGroup>,
}

impl MergedWitnessReports {
    /// Merges one witness's report. If witnesses disagree about a group, the newer epoch wins.
    pub(crate) fn add(&mut self, report: WitnessReport) {
        self.reachable_nodes.extend(report.reachable_nodes);
        for witnessed in report.led_groups {
            let existing = self.led_groups.get(&witnessed.group);
            if existing
                .is_none_or(|existing| existing.leadership.epoch < witnessed.leadership.epoch)
            {
                self.led_groups.insert(witnessed.group, witnessed);
            }
        }
    }

    /// Returns whether any witness can reach `node`.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.reachable_nodes.contains(&node)
    }

    /// Returns the leader and out-of-sync replicas that the witnesses reported for a group.
    pub(crate) fn group(&self, group: GroupId) -> Option<&WitnessedGroup> {
        self.led_groups.get(&group)
    }
}
