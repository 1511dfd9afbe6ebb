//! Determines whether the replicas that have lost their state will get their records back from
//! other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, NodeId, RaftMember};
use corelog_consensus::{Configuration, StateLoss};

use crate::Broker;
use crate::api::ReplicaInspection;
use crate::core::{inspect, peers};
use crate::remote::{PeerRequest, PeerResponse};
use crate::repair::leaderless::state_loss_of;
use crate::replica::condition::ReplicaCondition;

/// How long to wait for a node to describe its replica. Each node responds from memory.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Returns whether a replica on this core has lost its state and can expect a repair from
    /// another node.
    ///
    /// A partition that needs an operator does not count. Only the responses of the other nodes can
    /// show that, because a silent node may just be restarting.
    pub async fn awaits_repair(&self) -> bool {
        let Some(leaderless) = self.leaderless_recovering_groups() else {
            return true;
        };

        for (group, voters) in leaderless {
            let mut state_losses = BTreeMap::new();
            for voter in &voters {
                state_losses.insert(voter.id, self.query_state_loss(voter.node, group).await);
            }

            let configuration = Configuration { voters, ..Configuration::default() };
            if configuration.can_elect(|voter| state_losses.get(&voter.id).copied()) {
                return true;
            }
        }

        false
    }

    /// Returns the groups whose local replicas have lost their state, each with its voters. Returns
    /// `None` if one of them has a leader on another node, or is the metadata group.
    fn leaderless_recovering_groups(&self) -> Option<Vec<(GroupId, Vec<RaftMember>)>> {
        self.0.view(|view| {
            let mut leaderless = Vec::new();
            for group in view.conditions.recovering() {
                let leader = view.leadership(group).leader;
                if group == GroupId::METADATA || leader.is_some_and(|node| node != self.node()) {
                    return None;
                }

                let Some(replica) = view.replicas.get(&group) else {
                    continue;
                };
                let key = replica.assignment.key;
                if let Some(topic) = view.image.topic(key.topic)
                    && let Some(partition) = topic.partition(key.partition)
                {
                    leaderless.push((group, partition.replicas.clone()));
                }
            }
            Some(leaderless)
        })
    }

    /// Returns how much state the replica of `group` on `node` has lost. A silent node counts as
    /// having lost nothing. So does a failed replica, such as after a failed flush, because a
    /// restart brings it back.
    async fn query_state_loss(&self, node: NodeId, group: GroupId) -> StateLoss {
        if node == self.node() {
            return match self.0.view(|view| view.conditions.get(group)) {
                ReplicaCondition::Recovering(lost) => lost,
                _ => StateLoss::Everything,
            };
        }

        let owner = peers::remote_owner(&self.0, node, group);
        let request = PeerRequest::RemainingReplica(group);
        let call = peers::call_node(&self.0, node, owner, request, RESPONSE_WAIT_MAX);
        let Ok(PeerResponse::RemainingReplica(Ok(remaining))) = call.await else {
            return StateLoss::Nothing;
        };
        if let Some(replica) = &remaining
            && replica.is_complete
        {
            return StateLoss::Nothing;
        }

        // A node reports no remaining replica both for a failed and for a lost one. An inspection
        // distinguishes them.
        let state = inspect::inspect_replica(&self.0, node, group, ReplicaInspection::State).await;
        let has_state = state.is_none_or(|state| state.has_state);

        match remaining {
            Some(replica) => state_loss_of(&replica, has_state),
            None if has_state => StateLoss::Nothing,
            None => StateLoss::Everything,
        }
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{LogIndex, Offset, Term};
    use corelog_cluster::{MetadataRecord, NodeRegistration, SUPPORTED_FEATURE_LEVELS};
    use corelog_rt::Shared;

    use super::*;
    use crate::api::{InspectionResult, RemainingReplica};
    use crate::core::testing::{check, member};
    use crate::metadata::UpdateContent;
    use crate::replica::condition::ConditionEvent;

    /// Returns the response of a node whose replica has this loss, to either of the two requests.
    /// With `None`, the node is silent.
    fn peer_response(
        node: NodeId,
        lost: Option<StateLoss>,
        is_inspection: bool,
    ) -> Option<PeerResponse> {
        let remaining = RemainingReplica {
            replica: member(node.0),
            last_entry: (Term(1), LogIndex(1)),
            offsets: Offset(0)..Offset(0),
            is_complete: lost? == StateLoss::Nothing,
            configuration: Configuration {
                voters: (1..=3).map(member).collect(),
                ..Configuration::default()
            },
        };

        Some(if is_inspection {
            PeerResponse::Inspected(Some(InspectionResult {
                has_state: !lost?.includes_votes(),
                is_corrupt: false,
                is_scrubbed: false,
                holds_log: false,
            }))
        } else {
            PeerResponse::RemainingReplica(Ok(Some(remaining)))
        })
    }

    /// Checks whether node 1, whose replica has lost its state, awaits a repair. `others` are the
    /// losses of nodes 2 and 3.
    fn check_awaits(others: [Option<StateLoss>; 2], expected: bool) {
        check(3, move |bench| async move {
            let group = bench.create_replicated("t").1.group;
            let core = &bench.core;

            let node = |id| NodeRegistration {
                id: NodeId(id),
                cores: 1,
                supported_levels: SUPPORTED_FEATURE_LEVELS,
                ..NodeRegistration::default()
            };
            bench.publish_metadata([UpdateContent::Records(
                [2, 3].map(|id| MetadataRecord::Node(node(id))).into(),
            )]);
            core.shard.with(|shard| {
                shard.conditions_mut().apply(group, ConditionEvent::LossDetected(StateLoss::Votes))
            });

            let broker = Broker(core.clone());
            let awaits = Shared::new(None);
            let outcome = awaits.clone();
            core.rt.spawn(async move {
                let awaits = broker.awaits_repair().await;
                outcome.with(|outcome| *outcome = Some(awaits));
            });

            while awaits.with(|awaits| awaits.is_none()) {
                core.rt.sleep(Duration::from_millis(10)).await;
                bench.respond_by_request(|node, request| {
                    let lost = others[node.0 as usize - 2];
                    match request {
                        PeerRequest::RemainingReplica(_) => peer_response(node, lost, false),
                        PeerRequest::Inspect(..) => peer_response(node, lost, true),
                        _ => None,
                    }
                });
            }

            assert_eq!(awaits.with(|awaits| *awaits), Some(expected), "{others:?}");
        });
    }

    #[test]
    fn a_replica_awaits_repair_if_the_others_can_elect_a_leader() {
        let intact = Some(StateLoss::Nothing);
        let unflushed = Some(StateLoss::Records);
        let lost = Some(StateLoss::Votes);

        check_awaits([intact, intact], true);
        check_awaits([intact, None], true);
        check_awaits([unflushed, unflushed], true);
        check_awaits([intact, lost], false);
        check_awaits([None, lost], false);
    }
}
