//! Whether the replicas that have lost their state will get their records back from other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, Member, NodeId};
use corelog_consensus::{Configuration, StateLoss};

use crate::Broker;
use crate::api::Inspection;
use crate::core::{inspect, peers};
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::repair::leaderless::lost_by;
use crate::replica::condition::Condition;

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Whether a replica on this core has lost its state, and another node is to repair it. A partition that waits for
    /// an operator doesn't count. That takes the word of the other nodes: one that is silent may be restarting.
    pub async fn awaits_repair(&self) -> bool {
        let Some(leaderless) = self.leaderless_without_state() else {
            return true;
        };
        for (group, voters) in leaderless {
            let mut lost = BTreeMap::new();
            for voter in &voters {
                lost.insert(voter.id, self.lost_at(voter.node, group).await);
            }
            let configuration = Configuration {
                voters,
                ..Configuration::default()
            };
            if configuration.can_elect(|voter| lost.get(&voter.id).copied()) {
                return true;
            }
        }
        false
    }

    /// The groups whose replicas here have lost their state, each with its voters. None if one of them
    /// has a leader, or is the metadata's.
    fn leaderless_without_state(&self) -> Option<Vec<(GroupId, Vec<Member>)>> {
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
                let voters = partition.map(|p| p.replicas.clone());
                leaderless.extend(voters.map(|voters| (group, voters)));
            }
            Some(leaderless)
        })
    }

    /// What a node's replica has lost. A node that is silent counts as having lost nothing. So does
    /// a replica that has failed, such as after a failed flush: a restart brings it back.
    async fn lost_at(&self, node: NodeId, group: GroupId) -> StateLoss {
        if node == self.node() {
            return match self.0.view(|view| view.conditions.of(group)) {
                Condition::Recovering(lost) => lost,
                _ => StateLoss::Everything,
            };
        }
        let core = peers::core_there(&self.0, node, group);
        let answer = peers::call_node(
            &self.0,
            node,
            core,
            PeerRequest::RemainingReplica(group),
            ANSWER_MAX,
        );
        let Ok(PeerResponse::RemainingReplica(Ok(remains))) = answer.await else {
            return StateLoss::Nothing;
        };
        if remains.as_ref().is_some_and(|replica| replica.is_whole) {
            return StateLoss::Nothing;
        }
        // A failed replica and a lost one both report no remains. An inspection tells them apart,
        // but version 0.1.0 doesn't support it.
        let has_state = peers::supports_call(&self.0, node, Call::InspectReplica)
            && inspect::ask(&self.0, node, group, Inspection::State)
                .await
                .is_none_or(|told| told.has_state);
        match remains {
            Some(replica) => lost_by(&replica, has_state),
            None if has_state => StateLoss::Nothing,
            None => StateLoss::Everything,
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogIndex, Offset, Term};
    use corelog_cluster::{LEVELS, Node, Record};
    use corelog_rt::Shared;

    use super::*;
    use crate::api::{Inspected, RemainingReplica};
    use crate::core::testing::{check, member};
    use crate::metadata::Fresh;
    use crate::replica::condition::Event;

    /// What another node says to both questions. None is silent.
    fn answer(node: NodeId, lost: Option<StateLoss>, is_second: bool) -> Option<PeerResponse> {
        let copy = RemainingReplica {
            replica: member(node.0),
            last: (Term(1), LogIndex(1)),
            offsets: Offset(0)..Offset(0),
            is_whole: lost? == StateLoss::Nothing,
            configuration: Configuration {
                voters: (1..=3).map(member).collect(),
                ..Configuration::default()
            },
        };
        Some(if is_second {
            PeerResponse::Inspected(Some(Inspected {
                has_state: !lost?.is_state(),
                is_corrupt: false,
                is_read: false,
                holds: false,
            }))
        } else {
            PeerResponse::RemainingReplica(Ok(Some(copy)))
        })
    }

    /// The replica on node 1 has lost its state, and those on nodes 2 and 3 have lost this.
    fn check_awaits(others: [Option<StateLoss>; 2], expected: bool) {
        check(3, move |bench| async move {
            let group = bench.create_replicated("t").1.group;
            let here = &bench.here;
            let node = |id| Node {
                id: NodeId(id),
                cores: 1,
                versions: LEVELS,
                ..Node::default()
            };
            bench.hear([Fresh::Records(
                [2, 3].map(|id| Record::Node(node(id))).into(),
            )]);
            here.shard.with(|shard| {
                shard
                    .conditions_mut()
                    .note(group, Event::Lost(StateLoss::Votes))
            });
            let broker = Broker(here.clone());
            let awaits = Shared::new(None);
            let outcome = awaits.clone();
            here.rt.spawn(async move {
                let awaits = broker.awaits_repair().await;
                outcome.with(|outcome| *outcome = Some(awaits));
            });
            while awaits.with(|awaits| awaits.is_none()) {
                here.rt.sleep(Duration::from_millis(10)).await;
                bench.answer_each(|node, question| {
                    let lost = others[node.0 as usize - 2];
                    match question {
                        PeerRequest::RemainingReplica(_) => answer(node, lost, false),
                        PeerRequest::Inspect(..) => answer(node, lost, true),
                        _ => None,
                    }
                });
            }
            assert_eq!(awaits.with(|awaits| *awaits), Some(expected), "{others:?}");
        });
    }

    #[test]
    fn a_replica_awaits_repair_if_the_others_can_elect_a_leader() {
        let [sound, unflushed, lost] =
            [StateLoss::Nothing, StateLoss::Records, StateLoss::Votes].map(Some);
        check_awaits([sound, sound], true);
        check_awaits([sound, None], true);
        check_awaits([unflushed, unflushed], true);
        check_awaits([sound, lost], false);
        check_awaits([None, lost], false);
    }
}
