//! What the log says when this node loses other nodes or the controller quorum, and when they are back.

use std::collections::BTreeSet;
use std::time::Duration;

use corelog_base::{CollectTree, NodeId};

use crate::view::View;

/// A connection that is opened again at once is no outage, and neither are nodes that start or stop one after the other.
const LOST_AFTER: Duration = Duration::from_secs(3);

/// What the log has said.
#[derive(Default)]
pub(crate) struct Outages {
    lost: BTreeSet<NodeId>,
    is_quorum_lost: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Lost(NodeId),
    /// It is reached again, or is no member any more.
    Ended(NodeId),
    QuorumLost,
    QuorumBack,
}

impl Outages {
    pub(crate) fn log_changes(&mut self, view: &View<'_>) {
        let lost = view.status.lost().filter(|(node, since)| {
            view.image.node(*node).is_some() && view.now().since(*since) >= LOST_AFTER
        });
        let voters: Vec<NodeId> = view.image.voters().iter().map(|v| v.node).collect();
        for change in self.changes(lost.map(|(node, _)| node).collect_tree(), &voters) {
            self.log(change, &voters, view);
        }
    }

    fn changes(&mut self, lost: BTreeSet<NodeId>, voters: &[NodeId]) -> Vec<Change> {
        let new = lost.difference(&self.lost).copied().map(Change::Lost);
        let ended = self.lost.difference(&lost).copied().map(Change::Ended);
        let mut changes: Vec<Change> = ended.chain(new).collect();
        let missing = voters.iter().filter(|node| lost.contains(node)).count();
        let is_quorum_lost = missing > 0 && 2 * missing >= voters.len();
        match (self.is_quorum_lost, is_quorum_lost) {
            (false, true) => changes.push(Change::QuorumLost),
            (true, false) => changes.push(Change::QuorumBack),
            _ => {}
        }
        *self = Self {
            lost,
            is_quorum_lost,
        };
        changes
    }

    fn log(&self, change: Change, voters: &[NodeId], view: &View<'_>) {
        match change {
            Change::Lost(node) => {
                let known = view.image.node(node).and_then(|node| node.peers.as_ref());
                let address = known.map(ToString::to_string).unwrap_or_default();
                let health = view.cluster_health();
                tracing::warn!(
                    under_replicated = health.under_replicated,
                    offline = health.leaderless,
                    "node {node} at {address} is unreachable: start it, or check the network between the two"
                );
            }
            Change::Ended(node) if view.image.node(node).is_some() => {
                tracing::info!("node {node} is reached again");
            }
            Change::Ended(_) => {}
            Change::QuorumLost => {
                let missing = voters.iter().filter(|node| self.lost.contains(node));
                let missing: Vec<String> = missing.map(|node| format!("node {node}")).collect();
                tracing::error!(
                    offline = view.cluster_health().leaderless,
                    "the controller quorum is lost: of {} voters, this node can't reach {}. Topics and settings can't \
                     change, and partitions without a quorum take no writes. Start these nodes, or check the network",
                    voters.len(),
                    missing.join(", ")
                );
            }
            Change::QuorumBack => tracing::info!("the controller quorum is reached again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Ended, Lost, QuorumBack, QuorumLost};
    use super::*;

    #[test]
    fn each_loss_and_each_return_is_told_once() {
        let mut outages = Outages::default();
        let mut check = |lost: &[i32], expected: &[Change]| {
            let lost = lost.iter().copied().map(NodeId).collect();
            assert_eq!(outages.changes(lost, &[1, 2, 3].map(NodeId)), expected);
        };
        check(&[], &[]);
        // Node 4 has no vote.
        check(&[2, 4], &[Lost(NodeId(2)), Lost(NodeId(4))]);
        check(&[2, 4], &[]);
        check(&[2, 3, 4], &[Lost(NodeId(3)), QuorumLost]);
        check(&[2, 3], &[Ended(NodeId(4))]);
        check(&[3], &[Ended(NodeId(2)), QuorumBack]);
    }
}
