//! Unclean leader election: inspects the replicas of a partition that has lost its quorum, and
//! forces it to continue with one of them.

use std::time::Duration;

use corelog_base::{GroupId, NodeId, Offset, OffsetNumbering, RaftMember, TypedRequest};
use corelog_cluster::{CallerIdentity, SurvivingReplica, core_of};

use crate::api::admin::AdminRequest;
use crate::api::{PartitionKey, RemainingReplica, ReplicaInspection, admin_requests};
use crate::core::{inspect, peers};
use crate::remote::{PeerRequest, PeerResponse};
use crate::repair::leaderless::{LeaderlessPartition, RecoveryPlan};
use crate::step::shard_requests;
use crate::{Broker, Error, Result};

/// How long to wait for a node to describe its replica. Each node responds from memory.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Queries each node with a replica of a leaderless partition for the records that it still
    /// has, to prepare an unclean leader election.
    ///
    /// # Errors
    /// `UnknownPartition`.
    pub async fn survey_replicas(&self, key: PartitionKey) -> Result<LeaderlessPartition> {
        let assignment = self.image(|image| {
            let partition = image.topic(key.topic)?.partition(key.partition)?;
            let nodes = partition.members().map(|member| member.node);
            Some((partition.group, nodes.collect::<Vec<_>>()))
        });
        let (group, nodes) = assignment.ok_or(Error::UnknownPartition)?;

        let mut survey = LeaderlessPartition::default();
        survey.lagging_nodes = self.0.view(|view| view.status.lagging_nodes(group, &nodes));

        let mut candidates = Vec::new();
        for node in nodes {
            match self.query_remaining(node, group).await {
                Ok(Some(remaining)) => {
                    let inspection = ReplicaInspection::State;
                    match inspect::inspect_replica(&self.0, node, group, inspection).await {
                        Some(state) => candidates.push((remaining, state)),
                        None => survey.silent_nodes.push(node),
                    }
                }
                Ok(None) => survey.lost_nodes.push(node),
                Err(_) => survey.silent_nodes.push(node),
            }
        }

        survey.rank_replicas(candidates);
        Ok(survey)
    }

    /// Requests the description of the replica of `group` on `node`, which may be this node.
    /// Returns `None` if the replica is lost.
    async fn query_remaining(
        &self,
        node: NodeId,
        group: GroupId,
    ) -> Result<Option<RemainingReplica>> {
        if node == self.node() {
            let owner = core_of(group, self.core_count());
            let request = shard_requests::RemainingReplica(group);
            return match self.0.call(owner, request, RESPONSE_WAIT_MAX).await {
                Ok(response) => response,
                Err(_) => Err(Error::TimedOut),
            };
        }

        // The replica of an unreachable node counts as lost.
        if !self.can_reach(node) {
            return Ok(None);
        }

        let owner = peers::remote_owner(&self.0, node, group);
        let request = PeerRequest::RemainingReplica(group);
        match peers::call_node(&self.0, node, owner, request, RESPONSE_WAIT_MAX).await {
            Ok(PeerResponse::RemainingReplica(response)) => response,
            _ => Err(Error::TimedOut),
        }
    }

    /// Makes a replica read and verify all its segments, and returns whether it has finished. After
    /// `true`, [`Broker::survey_replicas`] includes the result.
    pub async fn poll_scrub(&self, key: PartitionKey, remaining: &RemainingReplica) -> bool {
        let Ok(group) = self.0.view(|view| view.group_of(key)) else {
            return false;
        };

        let node = remaining.replica.node;
        let state = inspect::inspect_replica(&self.0, node, group, ReplicaInspection::Scrub).await;
        state.is_some_and(|state| state.is_scrubbed)
    }

    /// Returns what a recovery would do to a partition, if it continued with the survivor of
    /// `survey`, or empty.
    pub fn plan_recovery(
        &self,
        key: PartitionKey,
        survey: &LeaderlessPartition,
        numbering: OffsetNumbering,
    ) -> RecoveryPlan {
        let survivor = survey.survivor();
        let end = survivor.map_or(Offset(0), |survivor| survivor.offsets.end);
        let mut plan = RecoveryPlan {
            loses_nothing: self.is_proven_complete(key, survey),
            ..RecoveryPlan::default()
        };

        self.image(|image| {
            let Some(topic) = image.topic(key.topic) else {
                return;
            };
            let is_empty = survey.would_start_empty() || end == Offset(0) && !plan.loses_nothing;
            plan.starts_empty_despite_bucket = is_empty && image.was_ever_tiered(key.topic);
            plan.is_mirrored_in_reverse = topic.is_mirrored_in_reverse();

            let jump_target = topic.offset_floor_after_recovery(key.partition, end);
            if numbering == OffsetNumbering::Keep {
                plan.log_end = Some((end, numbering));
            } else if plan.loses_nothing {
                // The jump of an earlier recovery may be pending, and its floor stays.
                let floor = image.offset_floor(key.topic, key.partition);
                plan.log_end = Some((end.max(floor), OffsetNumbering::Keep));
                plan.continues_at = (floor > end && jump_target.is_some()).then_some(floor);
            } else {
                plan.log_end = Some((end, numbering));
                plan.continues_at = jump_target;
            }
        });
        plan
    }

    /// Returns whether the survivor of `survey` certainly has all committed records.
    fn is_proven_complete(&self, key: PartitionKey, survey: &LeaderlessPartition) -> bool {
        let Some(survivor) = survey.survivor_in_every_quorum() else {
            return false;
        };

        // The survivor has compared the age of its directory with the controller quorum. That
        // detects a backup only if the quorum has another node.
        let controllers = self.image(|image| image.voters().to_vec());
        let mut controllers = controllers.into_iter().map(|voter| voter.node);
        let is_running = |node: NodeId| node == self.node() || self.can_reach(node);
        if !controllers.any(|node| node != survivor.replica.node && is_running(node)) {
            return false;
        }

        self.image(|image| {
            let topic = image.topic(key.topic);
            let Some(partition) = topic.and_then(|topic| topic.partition(key.partition)) else {
                return false;
            };

            // Equal members also show that this metadata has all earlier recoveries.
            let voters = &survivor.configuration.voters;
            partition.moving.is_none()
                && partition.replicas.len() == voters.len()
                && voters.iter().all(|voter| partition.replicas.contains(voter))
        })
    }

    /// Forces a partition to continue with the replica `remaining` alone, and sets all other
    /// replicas aside. Without a replica, the partition restarts empty on this node.
    ///
    /// # Errors
    /// The controller's refusal, or an error of [`Broker::admin`].
    pub async fn force_reconfigure(
        &self,
        key: PartitionKey,
        remaining: Option<&RemainingReplica>,
        plan: RecoveryPlan,
        caller: Option<CallerIdentity>,
        wait_max: Duration,
    ) -> Result<()> {
        let replica = match remaining {
            Some(remaining) => remaining.replica,
            None => RaftMember { node: self.node(), id: SurvivingReplica::EMPTY_REPLICA_ID },
        };

        let request = AdminRequest::ForceReconfigure(SurvivingReplica {
            log_end: plan.log_end,
            topic: key.topic,
            partition: key.partition,
            replica,
        });

        let reply = self.admin(request.on_behalf_of(caller), wait_max).await?;
        let outcomes = admin_requests::ForceReconfigure::unpack_reply(reply);
        outcomes.into_iter().next().unwrap_or(Ok(()))
    }
}
