//! The reports of other nodes, the *witnesses*, about nodes that this one can't reach.
//! `view/routing.rs` builds and uses them.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{GroupId, NodeId};

use crate::api::Leadership;

/// One node's view of the nodes that the requester can't reach.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Testimony/*>WitnessReport*/ {
    /// Those of the requested nodes that the witness can reach.
    pub(crate) reached/*>reachable_nodes*/: Vec<NodeId>,
    /// The groups that the reachable nodes lead.
    pub(crate) led/*>led_groups*/: Vec<LedThere>,
    /// The offset after the last entry of the witness's own metadata log.
    pub(crate) metadata_end: i64,
}

/// The leader and out-of-sync replicas of a group, as reported by a node that can reach its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LedThere/*>WitnessedGroup*/ {
    pub(crate) group: GroupId,
    pub(crate) leadership: Leadership,
    pub(crate) out_of_sync: Vec<NodeId>,
}

/// The combined reports of other nodes about the nodes that this one can't reach. Each round of
/// requests replaces it, so it is stale by one round at most.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Witnessed/*>MergedWitnessReports*/ {
    /// The nodes that at least one witness can reach.
    reached/*>reachable_nodes*/: BTreeSet<NodeId>,
    /// The groups that the reachable nodes lead.
    led/*>led_groups*/: BTreeMap<GroupId, LedThere>,
}

impl Witnessed {
    /// Merges one witness's report. If witnesses disagree about a group, the newer epoch wins.
    pub(crate) fn add(&mut self, report: Testimony) {
        self.reached.extend(report.reached);
        for witnessed in report.led {
            let existing = self.led.get(&witnessed.group);
            if existing.is_none_or(|existing| existing.leadership.epoch < witnessed.leadership.epoch) {
                self.led.insert(witnessed.group, witnessed);
            }
        }
    }

    /// Returns whether any witness can reach `node`.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.reached.contains(&node)
    }

    /// Returns the leader and out-of-sync replicas that the witnesses reported for a group.
    pub(crate) fn led/*>group*/(&self, group: GroupId) -> Option<&LedThere> {
        self.led.get(&group)
    }
}
