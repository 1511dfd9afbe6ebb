//! Handles ConsumerGroupHeartbeat, with which a member joins, stays and leaves.

use std::collections::BTreeSet;

use corelog_base::CollectTree;

use super::group::Consumer;
use super::member::Wishes;
use super::places::Entry;
use super::{Assignment, assignor};
use crate::groups::cx::Cx;
use crate::groups::standing::{AWAY, Claim, admit};
use crate::groups::{Beat, ConsumerHeartbeat, Reply, Viewer};
use crate::pattern::whole;
use crate::{Error, Result, Token};

impl ConsumerHeartbeat {
    /// Checks the rules of KIP-848 that do not depend on the group's state.
    ///
    /// # Errors
    /// `UnsupportedAssignor` for an unknown assignor, and `InvalidRequest` for any other violation.
    pub(in super::super) fn check/*>validate*/(&self) -> Result<()> {
        let assignor = self.assignor.as_deref();
        if assignor.is_some_and(|name| !assignor::NAMES.contains(&name)) {
            return Err(Error::UnsupportedAssignor);
        }
        self.flaw().map_or(Ok(()), |_| Err(Error::InvalidRequest))
    }

    /// Returns why the request is invalid, or `None` if it is valid.
    pub fn flaw/*>validation_error*/(&self) -> Option<&'static str> {
        // The list may be empty: a client that matches a pattern itself must fetch the metadata
        // first.
        let has_subscription = self.topics.is_some() || self.pattern.is_some();
        let owns_nothing = self.owned.as_ref().is_some_and(Vec::is_empty);
        match self.epoch {
            0 if self.rebalance_ms.is_none() => {
                Some("a member that joins (epoch 0) must send its rebalance timeout")
            }
            0 if !owns_nothing => {
                Some("a member that joins (epoch 0) must send an empty list of partitions")
            }
            0 if !has_subscription => Some("a member that joins (epoch 0) names topics, or a pattern"),
            _ if self.instance.as_deref() == Some("") => {
                Some("the instance id is empty: a member that is not static has none")
            }
            AWAY if self.instance.is_none() => {
                Some("only a static member, which has an instance id, leaves with epoch -2")
            }
            -2 | -1 | 1.. if self.member.is_empty() => Some("the member's id is missing"),
            -2.. => None,
            _ => Some("the member's epoch is -2, -1, 0 or above"),
        }
    }

    /// Returns the partitions that the member reports as owned, if it reports any list.
    fn owned/*>owned_partitions*/(&self) -> Option<Assignment> {
        let owned = self.owned.as_ref()?.iter();
        let pairs = owned.flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p)));
        Some(pairs.collect())
    }
}

impl Consumer {
    /// Handles a heartbeat, and replies to it or holds the reply. The caller replies with an error.
    pub(in super::super) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        token: Token,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.end_hold(&request.member, cx);
        let reply = match request.epoch {
            0.. => {
                self.judge(request, cx)?;
                self.stay(request, cx)?
            }
            _ => self.leave(request, cx)?,
        };
        if !request.hold_max.is_zero() && self.knows_all(request) {
            self.holds.add(reply.member, token, request.hold_max, cx)
        } else {
            cx.reply(token, Ok(Reply::Beat(reply)))
        }
        Ok(())
    }

    /// Returns whether the heartbeat already has the member's current epoch and assignment.
    fn knows_all/*>is_up_to_date*/(&self, request: &ConsumerHeartbeat) -> bool {
        let member = self.members.get(&request.member).filter(|_| request.epoch > 0);
        member.is_some_and(|member| {
            let current = &member.standing;
            current.epoch == request.epoch && request.owned().as_ref() == Some(&current.assigned)
        })
    }

    /// Checks whether the member may join or stay, and whether its pattern is valid. Changes
    /// nothing.
    pub(in super::super) fn judge/*>check_admission*/(&self, request: &ConsumerHeartbeat, cx: &Cx<'_>) -> Result<()> {
        let claim = Claim {
            member: &request.member,
            instance: request.instance.as_deref(),
            epoch: request.epoch,
        };
        let members_max = cx.settings().members_max;
        admit(&claim, &self.members, &self.statics, members_max, || {
            request.owned()
        })?;
        match request.pattern.as_deref().filter(|text| !text.is_empty()) {
            // A member may repeat its pattern in each heartbeat, and compiling is slow.
            Some(text) if !self.patterns.contains_key(text) => whole(text).map(drop),
            _ => Ok(()),
        }
    }

    /// Handles the heartbeat of a member that joins or stays: updates its metadata and the target,
    /// and reconciles its assignment.
    fn stay/*>join_or_update*/(&mut self, request: &ConsumerHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        let owned = request.owned();
        let id = if request.member.is_empty() {
            cx.uuid()
        } else {
            request.member.clone()
        };
        let join_kind = self.enter(&id, request.instance.as_deref(), cx);
        let subscription_changed = self.want(&id, self.wishes(request, &id), join_kind, cx);
        let revision = |viewer: &Option<Viewer>| viewer.as_ref().map(|viewer| viewer.revision);
        self.topics_changed |= revision(&self.viewer) != revision(&request.viewer);
        self.viewer.clone_from(&request.viewer);
        let topics_changed = self.look(cx);
        if join_kind == Entry::New || subscription_changed || topics_changed {
            self.bump(cx);
        }
        self.aim(cx);
        let assignment_changed = self.reconcile(&id, owned.as_ref(), cx);
        self.touch(&id, cx);
        let is_full_request = request.rebalance_ms.is_some()
            && (request.topics.is_some() || request.pattern.is_some())
            && request.owned.is_some();
        let current = &self.members.get(&id).ok_or(Error::UnknownMember)?.standing;
        let sends_assignment = assignment_changed || is_full_request || request.epoch == 0;
        Ok(Beat {
            member: id,
            epoch: current.epoch,
            assignment: sends_assignment.then(|| current.assigned.listed()),
        })
    }

    /// Returns the member's metadata with a heartbeat applied. Omitted fields keep their values,
    /// unless the member joins with epoch 0.
    fn wishes/*>updated_metadata*/(&self, request: &ConsumerHeartbeat, id: &str) -> Wishes {
        let existing = self.members.get(id).filter(|_| request.epoch != 0);
        let previous = existing.map(|member| member.wishes.clone());
        let previous = previous.unwrap_or_default();
        let topics = request.topics.as_ref();
        let topics = topics.map(|topics| topics.iter().cloned().collect_tree::<BTreeSet<_>>());
        Wishes {
            instance: request.instance.clone().or(previous.instance),
            rack: request.rack.clone().or(previous.rack),
            client: request.client.clone(),
            topics: topics.unwrap_or(previous.topics),
            pattern: match &request.pattern {
                Some(pattern) => Some(pattern.clone()).filter(|pattern| !pattern.is_empty()),
                None => previous.pattern,
            },
            rebalance_ms: request.rebalance_ms.unwrap_or(previous.rebalance_ms),
            assignor: request.assignor.clone().or(previous.assignor),
            classic: None,
        }
    }

    /// Handles the heartbeat of a member that leaves, for good or temporarily as a static member.
    fn leave(&mut self, request: &ConsumerHeartbeat, cx: &mut Cx<'_>) -> Result<Beat> {
        if let Some(instance) = &request.instance {
            let holder = self.statics.get(instance).ok_or(Error::UnknownMember)?;
            if *holder != request.member {
                return Err(Error::FencedInstance);
            }
        }
        let member = self.members.get(&request.member).ok_or(Error::UnknownMember)?;
        if request.epoch == AWAY {
            // A static member keeps its assignment until its session expires.
            let current = member.standing.left_at(AWAY);
            self.stand(&request.member, current, cx);
        } else {
            self.remove(&request.member, cx);
            self.shrunk(cx);
        }
        Ok(Beat {
            member: request.member.clone(),
            epoch: request.epoch,
            assignment: None,
        })
    }
}
