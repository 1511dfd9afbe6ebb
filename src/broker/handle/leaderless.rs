//! Unclean leader election: inspects the replicas of a partition that has lost its quorum, and
//! forces it to continue with one of them.

use std::time::Duration;

use corelog_base::{GroupId, NodeId, Offset, OffsetNumbering, RaftMember, TypedRequest};
use corelog_cluster::{CallerIdentity, LEVEL_OF_OFFSET_JUMPS, SurvivingReplica, core_of};

use crate::api::admin::AdminRequest;
use crate::api::{
    InspectionResult, PartitionKey, RemainingReplica, ReplicaInspection, admin_requests,
};
use crate::core::{inspect, peers};
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::repair::leaderless::{LeaderlessPartition, inspection_at_level_4};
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
        let mut candidates = Vec::new();
        for node in nodes {
            match self.query_remaining(node, group).await {
                Ok(Some(remaining)) => {
                    let inspection = ReplicaInspection::State;
                    match self.inspect_remaining(group, &remaining, inspection).await {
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

    /// Inspects a remaining replica on its node. If that node's version has no inspections, derives
    /// the result from `remaining`. Returns `None` if the node does not respond.
    pub(super) async fn inspect_remaining(
        &self,
        group: GroupId,
        remaining: &RemainingReplica,
        inspection: ReplicaInspection,
    ) -> Option<InspectionResult> {
        let node = remaining.replica.node;
        if node == self.node() || peers::supports_call(&self.0, node, Call::InspectReplica) {
            inspect::inspect_replica(&self.0, node, group, inspection).await
        } else {
            Some(inspection_at_level_4(remaining))
        }
    }

    /// Makes a replica read and verify all its segments, and returns whether it has finished. After
    /// `true`, [`Broker::survey_replicas`] includes the result.
    pub async fn poll_scrub(&self, key: PartitionKey, remaining: &RemainingReplica) -> bool {
        let Ok(group) = self.0.view(|view| view.group_of(key)) else {
            return false;
        };

        let state = self
            .inspect_remaining(group, remaining, ReplicaInspection::Scrub)
            .await;
        state.is_some_and(|state| state.is_scrubbed)
    }

    /// Returns the offset to which a partition would jump if it continued with the replica
    /// `remaining`, or empty. Returns `None` if it would not jump.
    pub fn offset_after_recovery(
        &self,
        key: PartitionKey,
        remaining: Option<&RemainingReplica>,
        numbering: OffsetNumbering,
    ) -> Option<Offset> {
        self.image(|image| {
            if numbering == OffsetNumbering::Keep || image.feature_level() < LEVEL_OF_OFFSET_JUMPS {
                return None;
            }

            image
                .topic(key.topic)?
                .offset_floor_after_recovery(key.partition, end_of(remaining))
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
        numbering: OffsetNumbering,
        caller: Option<CallerIdentity>,
        wait_max: Duration,
    ) -> Result<()> {
        let replica = match remaining {
            Some(remaining) => remaining.replica,
            None => RaftMember {
                node: self.node(),
                id: SurvivingReplica::EMPTY_REPLICA_ID,
            },
        };
        let has_floors = self.image(|image| image.feature_level() >= LEVEL_OF_OFFSET_JUMPS);
        let log_end = if has_floors {
            Some((end_of(remaining), numbering))
        } else {
            None
        };

        let request = AdminRequest::ForceReconfigure(SurvivingReplica {
            log_end,
            topic: key.topic,
            partition: key.partition,
            replica,
        });

        let reply = self.admin(request.on_behalf_of(caller), wait_max).await?;
        let outcomes = admin_requests::ForceReconfigure::unpack_reply(reply);
        outcomes.into_iter().next().unwrap_or(Ok(()))
    }
}

/// Returns the end of a remaining replica's log, or 0 if no replica is left.
fn end_of(remaining: Option<&RemainingReplica>) -> Offset {
    remaining.map_or(Offset(0), |remaining| remaining.offsets.end)
}
