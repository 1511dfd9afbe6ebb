//! Unclean leader election: inspects the replicas of a partition that has lost its quorum, and
//! forces it to continue with one of them.

use std::time::Duration;

use corelog_base::{GroupId, Member};
use corelog_cluster::{Caller, Survivor, core_of};

use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::{Inspected, Inspection, PartitionKey, RemainingReplica};
use crate::core::{inspect, peers};
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::repair::leaderless::{Leaderless, as_told_by_level_4};
use crate::step::message::{Reply, Request};
use crate::{Broker, Error, Result};

/// How long to wait for a node to describe its replica. Each node responds from memory.
const ANSWER_MAX/*>RESPONSE_WAIT_MAX*/: Duration = Duration::from_secs(2);

impl Broker {
    /// Queries each node with a replica of a leaderless partition for the records that it still
    /// has, to prepare an unclean leader election.
    ///
    /// # Errors
    /// `UnknownPartition`.
    pub async fn leaderless/*>survey_replicas*/(&self, key: PartitionKey) -> Result<Leaderless> {
        let assignment = self.image(|image| {
            let partition = image.topic(key.topic)?.partition(key.partition)?;
            let nodes = partition.members().map(|member| member.node);
            Some((partition.group, nodes.collect::<Vec<_>>()))
        });
        let (group, nodes) = assignment.ok_or(Error::UnknownPartition)?;
        let mut survey = Leaderless::default();
        let mut candidates = Vec::new();
        for node in nodes {
            let response = if node == self.node() {
                let owner = core_of(group, self.cores());
                let call = self.0.ask_within(owner, Request::Remains(group), ANSWER_MAX);
                match call.await {
                    Ok(Reply::Remains(response)) => response,
                    _ => Err(Error::TimedOut),
                }
            } else if self.can_reach(node) {
                let owner = peers::core_there(&self.0, node, group);
                let request = PeerRequest::RemainingReplica(group);
                match peers::call_node(&self.0, node, owner, request, ANSWER_MAX).await {
                    Ok(PeerResponse::RemainingReplica(response)) => response,
                    _ => Err(Error::TimedOut),
                }
            } else {
                // The replica of an unreachable node counts as lost.
                Ok(None)
            };
            match response {
                Ok(Some(remaining)) => match self.inspect(group, &remaining, Inspection::State).await {
                    Some(state) => candidates.push((remaining, state)),
                    None => survey.silent.push(node),
                },
                Ok(None) => survey.lost.push(node),
                Err(_) => survey.silent.push(node),
            }
        }
        survey.weigh(candidates);
        Ok(survey)
    }

    /// Inspects a remaining replica on its node. If that node's version has no inspections, derives
    /// the result from `remaining`. Returns `None` if the node does not respond.
    pub(super) async fn inspect/*>inspect_remaining*/(
        &self,
        group: GroupId,
        remaining: &RemainingReplica,
        inspection: Inspection,
    ) -> Option<Inspected> {
        let node = remaining.replica.node;
        if node == self.node() || peers::supports_call(&self.0, node, Call::InspectReplica) {
            inspect::ask(&self.0, node, group, inspection).await
        } else {
            Some(as_told_by_level_4(remaining))
        }
    }

    /// Makes a replica read and verify all its segments, and returns whether it has finished. After
    /// `true`, [`Broker::leaderless`] includes the result.
    pub async fn has_read/*>poll_scrub*/(&self, key: PartitionKey, remaining: &RemainingReplica) -> bool {
        let Ok(group) = self.0.view(|view| view.group_of(key)) else {
            return false;
        };
        let state = self.inspect(group, remaining, Inspection::Read).await;
        state.is_some_and(|state| state.is_read)
    }

    /// Forces a partition to continue with the replica `remaining` alone, and sets all other
    /// replicas aside. Without a replica, the partition restarts empty on this node.
    ///
    /// # Errors
    /// The controller's refusal, or an error of [`Broker::admin`].
    pub async fn survive/*>force_reconfigure*/<'c>(
        &self,
        key: PartitionKey,
        remaining: impl Into<Option<&'c RemainingReplica>>,
        caller: Option<Caller>,
        wait_max: Duration,
    ) -> Result<()> {
        let empty = Member {
            node: self.node(),
            id: Survivor::EMPTY,
        };
        let request = AdminRequest::Force(Survivor {
            topic: key.topic,
            partition: key.partition,
            replica: remaining.into().map_or(empty, |remaining| remaining.replica),
        });
        match self.admin(request.on_behalf_of(caller), wait_max).await? {
            AdminReply::Done(outcomes) => outcomes.into_iter().next().unwrap_or(Ok(())),
            _ => unreachable!("a forced reconfiguration gets a list of outcomes"),
        }
    }
}
