//! What other nodes say about the nodes that this one can't reach. `view/routing.rs` makes and uses it.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{GroupId, NodeId};

use crate::api::Leadership;

/// A witness's answer about the nodes that the asker can't reach.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Testimony {
    /// Those of them that the witness reaches.
    pub(crate) reached: Vec<NodeId>,
    /// The groups that these lead.
    pub(crate) led: Vec<LedThere>,
    /// The offset after the last entry of the witness's own metadata log.
    pub(crate) metadata_end: i64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LedThere {
    pub(crate) group: GroupId,
    pub(crate) leadership: Leadership,
    pub(crate) out_of_sync: Vec<NodeId>,
}

/// What all witnesses have said in the last round. Each round replaces it, so nothing in it outlives a node by more than
/// a round.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Witnessed {
    reached: BTreeSet<NodeId>,
    led: BTreeMap<GroupId, LedThere>,
}

impl Witnessed {
    /// Where witnesses differ, the newer epoch counts.
    pub(crate) fn add(&mut self, testimony: Testimony) {
        self.reached.extend(testimony.reached);
        for led in testimony.led {
            let known = self.led.get(&led.group);
            if known.is_none_or(|known| known.leadership.epoch < led.leadership.epoch) {
                self.led.insert(led.group, led);
            }
        }
    }

    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.reached.contains(&node)
    }

    pub(crate) fn led(&self, group: GroupId) -> Option<&LedThere> {
        self.led.get(&group)
    }
}
