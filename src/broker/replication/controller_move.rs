//! The controller moves away from a cut link.
//!
//! A node that can't reach the controller gets no metadata and no permit to delete. So retention and compaction stop on
//! that node, and on all replicas of the partitions that it leads. If another voter reaches that node, the controller
//! hands the metadata over to that voter.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{CollectTree, Member, Monotonic, NodeId};

use crate::status::witness::Testimony;

/// A node that has just started may reach one node a moment before another. That is no cut link.
const CUT_FOR: Duration = Duration::from_secs(2);
/// Between two tries of one node. With several cut links no voter may reach all nodes, and they take turns.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct ControllerMove {
    /// When the controller is to move, if a better one is still there by then.
    due: Option<Monotonic>,
}

impl ControllerMove {
    /// Called after each round of witnesses, with no `voters` unless this node is the controller. Gives the voter that is
    /// to take over now: one that reaches all nodes that are up and that this node can't reach.
    pub(crate) fn look(
        &mut self,
        now: Monotonic,
        voters: &[Member],
        answers: &[(NodeId, Testimony)],
    ) -> Option<Member> {
        let up: BTreeSet<&NodeId> = answers
            .iter()
            .flat_map(|(_, told)| &told.reached)
            .collect_tree();
        let reaches_all = |told: &Testimony| up.iter().all(|node| told.reached.contains(node));
        let mut able = answers
            .iter()
            .filter(|(_, told)| !up.is_empty() && reaches_all(told));
        let Some(better) =
            able.find_map(|(node, _)| voters.iter().find(|voter| voter.node == *node))
        else {
            self.due.take_if(|due| *due <= now + CUT_FOR);
            return None;
        };
        let is_due = *self.due.get_or_insert(now + CUT_FOR) <= now;
        if is_due {
            self.due = Some(now + PAUSE);
        }
        is_due.then_some(*better)
    }
}
