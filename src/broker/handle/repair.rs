//! Whether the replicas that have lost their state will get their records back from other nodes.

use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_rt::Runtime;

use crate::Broker;
use crate::core::peers;
use crate::remote::{Answer, Question};

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

impl<R: Runtime> Broker<R> {
    /// Whether a replica on this core has lost its state, and another node is to repair it. A partition that waits for
    /// an operator doesn't count. That takes the word of the other nodes: one that is silent may be restarting.
    pub async fn awaits_repair(&self) -> bool {
        let Some(leaderless) = self.leaderless_without_state() else {
            return true;
        };
        for (group, voters) in leaderless {
            let mut lost = 0;
            for node in &voters {
                lost += usize::from(self.has_lost_state(*node, group).await);
            }
            if recovers_by_itself(voters.len(), lost) {
                return true;
            }
        }
        false
    }

    /// The groups whose replicas here have lost their state, each with the nodes of its voters. None if one of them
    /// has a leader, or is the metadata's.
    fn leaderless_without_state(&self) -> Option<Vec<(GroupId, Vec<NodeId>)>> {
        self.0.view(|view| {
            let mut leaderless = Vec::new();
            for group in view.conditions.recovering() {
                let leader = view.leadership(group).leader;
                if group == GroupId::METADATA || leader.is_some_and(|node| node != self.node()) {
                    return None;
                }
                let partition = view.replicas.get(&group).and_then(|replica| {
                    let key = replica.assigned.key;
                    view.image.topic(key.topic)?.partition(key.partition)
                });
                let voters = partition.map(|p| p.replicas.iter().map(|r| r.node).collect());
                leaderless.extend(voters.map(|voters| (group, voters)));
            }
            Some(leaderless)
        })
    }

    async fn has_lost_state(&self, node: NodeId, group: GroupId) -> bool {
        if node == self.node() {
            return true;
        }
        let (core, question) = (
            peers::core_there(&self.0, node, group),
            Question::Remains(group),
        );
        match peers::ask_node(&self.0, node, core, question, ANSWER_MAX).await {
            Ok(Answer::Remains(Ok(replica))) => replica.is_none_or(|replica| !replica.is_whole),
            _ => false,
        }
    }
}

/// Whether a group gets a leader without an operator, if `lost` of its voters have lost their state. One of two voters
/// goes on alone.
fn recovers_by_itself(voters: usize, lost: usize) -> bool {
    2 * lost < voters || (voters, lost) == (2, 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_needs_a_quorum_with_state_or_one_of_two_voters() {
        for (voters, lost_max) in [(1, 0), (2, 1), (3, 1), (4, 1), (5, 2)] {
            assert!(recovers_by_itself(voters, lost_max));
            assert!(!recovers_by_itself(voters, lost_max + 1));
        }
    }
}
