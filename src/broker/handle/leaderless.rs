//! Asks the replicas of a partition without a quorum what they hold, and forces it to go on with one of them.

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

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

impl Broker {
    /// Asks all nodes with a replica of a partition what they have of it.
    ///
    /// # Errors
    /// `UnknownPartition`.
    pub async fn leaderless(&self, key: PartitionKey) -> Result<Leaderless> {
        let found = self.image(|image| {
            let partition = image.topic(key.topic)?.partition(key.partition)?;
            let nodes = partition.members().map(|member| member.node);
            Some((partition.group, nodes.collect::<Vec<_>>()))
        });
        let (group, nodes) = found.ok_or(Error::UnknownPartition)?;
        let mut left = Leaderless::default();
        let mut found = Vec::new();
        for node in nodes {
            let told = if node == self.node() {
                let core = core_of(group, self.cores());
                let asked = self.0.ask_within(core, Request::Remains(group), ANSWER_MAX);
                match asked.await {
                    Ok(Reply::Remains(told)) => told,
                    _ => Err(Error::TimedOut),
                }
            } else if self.can_reach(node) {
                let core = peers::core_there(&self.0, node, group);
                let question = PeerRequest::RemainingReplica(group);
                match peers::call_node(&self.0, node, core, question, ANSWER_MAX).await {
                    Ok(PeerResponse::RemainingReplica(told)) => told,
                    _ => Err(Error::TimedOut),
                }
            } else {
                Ok(None)
            };
            match told {
                Ok(Some(copy)) => match self.inspect(group, &copy, Inspection::State).await {
                    Some(told) => found.push((copy, told)),
                    None => left.silent.push(node),
                },
                Ok(None) => left.lost.push(node),
                Err(_) => left.silent.push(node),
            }
        }
        left.weigh(found);
        Ok(left)
    }

    pub(super) async fn inspect(
        &self,
        group: GroupId,
        copy: &RemainingReplica,
        what: Inspection,
    ) -> Option<Inspected> {
        let node = copy.replica.node;
        if node == self.node() || peers::supports_call(&self.0, node, Call::InspectReplica) {
            inspect::ask(&self.0, node, group, what).await
        } else {
            Some(as_told_by_level_4(copy))
        }
    }

    /// Has a replica read all of its segments. True once it has: [`Broker::leaderless`] then knows what it has found.
    pub async fn has_read(&self, key: PartitionKey, copy: &RemainingReplica) -> bool {
        let Ok(group) = self.0.view(|view| view.group_of(key)) else {
            return false;
        };
        let told = self.inspect(group, copy, Inspection::Read).await;
        told.is_some_and(|told| told.is_read)
    }

    /// A partition goes on with this replica, and all others are set aside. Without one, it starts empty on this node.
    ///
    /// # Errors
    /// What the controller refuses; those of [`Broker::admin`].
    pub async fn survive<'c>(
        &self,
        key: PartitionKey,
        copy: impl Into<Option<&'c RemainingReplica>>,
        caller: Option<Caller>,
        limit: Duration,
    ) -> Result<()> {
        let empty = Member {
            node: self.node(),
            id: Survivor::EMPTY,
        };
        let request = AdminRequest::Force(Survivor {
            topic: key.topic,
            partition: key.partition,
            replica: copy.into().map_or(empty, |copy| copy.replica),
        });
        match self.admin(request.on_behalf_of(caller), limit).await? {
            AdminReply::Done(done) => done.into_iter().next().unwrap_or(Ok(())),
            _ => unreachable!("this change is answered so"),
        }
    }
}
