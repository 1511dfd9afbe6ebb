//! JoinGroup: admits members, and assigns their ids.

use std::time::Duration;

use super::{Classic, Member, State};
use crate::groups::cx::Cx;
use crate::groups::{Join, Joined, JoinedMember, Reply};
use crate::{Error, Result, Token};

/// The time that a new member may wait for its first generation before it is removed.
pub(super) const FIRST_JOIN_MAX/*>NEW_MEMBER_JOIN_TIMEOUT*/: Duration = Duration::from_secs(5 * 60);

/// The effect of a JoinGroup request from an existing member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kept/*>RejoinOutcome*/ {
    /// The member receives the current generation at once.
    Generation/*>SameGeneration*/,
    /// The member waits for a new generation.
    Nothing/*>Rebalance*/,
}

impl Join {
    /// Checks that the requested session timeout lies within the configured bounds.
    pub(in super::super) fn check_session/*>check_session_timeout*/(&self, cx: &Cx<'_>) -> Result<()> {
        let session = u64::try_from(self.session_ms).map_err(|_| Error::InvalidSessionTimeout)?;
        let session = Duration::from_millis(session);
        let settings = cx.settings();
        if session < settings.session_min || session > settings.session_max {
            Err(Error::InvalidSessionTimeout)
        } else {
            Ok(())
        }
    }
}

impl Classic {
    /// Handles JoinGroup. The response is sent at once, or when the next generation begins.
    pub(in super::super) fn join(&mut self, join: &Join, token: Token, cx: &mut Cx<'_>) {
        if let Err(error) = self.try_join(join, token, cx) {
            cx.reply(token, Err(error));
        }
    }

    /// Checks a JoinGroup request's session timeout and protocols, and the group's size limit.
    /// Changes nothing.
    pub(in super::super) fn judge/*>validate_join*/(&self, join: &Join, cx: &Cx<'_>) -> Result<()> {
        join.check_session(cx)?;
        self.check_room(join, cx.settings().members_max)?;
        if self.supports(join) {
            Ok(())
        } else {
            Err(Error::InconsistentProtocol)
        }
    }

    /// Validates a JoinGroup request, and dispatches it by the kind of member. The caller sends any
    /// error.
    fn try_join(&mut self, join: &Join, token: Token, cx: &mut Cx<'_>) -> Result<()> {
        self.judge(join, cx)?;
        match (join.member.is_empty(), &join.instance) {
            (true, Some(instance)) => self.join_static(join, instance, token, cx),
            (true, None) => self.join_new(join, token, cx),
            (false, _) => self.join_known(join, token, cx)?,
        }
        Ok(())
    }

    /// Returns `GroupFull` if accepting this member would exceed `members_max`.
    fn check_room/*>check_capacity*/(&self, join: &Join, members_max: u32) -> Result<()> {
        let is_full = |members: usize| members >= usize::try_from(members_max).unwrap_or(usize::MAX);
        let existing = self.members.get(&join.member);
        let instance_id = join.instance.as_ref();
        let is_known_instance = instance_id.is_some_and(|instance| self.statics.contains_key(instance));
        let has_capacity = match (self.state, existing) {
            (State::Empty, _) => true,
            // During a rebalance, the members that join first get the available slots.
            (State::Preparing, Some(member)) if member.joining.is_some() => true,
            (State::Preparing, _) if !is_known_instance => !is_full(self.joining_count()),
            (_, Some(_)) => true,
            _ => is_known_instance || !is_full(self.members.len()),
        };
        if has_capacity { Ok(()) } else { Err(Error::GroupFull) }
    }

    /// Returns the number of members that wait in JoinGroup, plus the pending member ids.
    fn joining_count(&self) -> usize {
        let joining = self.members.values().filter(|m| m.joining.is_some());
        joining.count() + self.invited.len()
    }

    /// Returns whether the request has the group's protocol type, and a protocol that all other
    /// members support.
    fn supports/*>supports_protocols*/(&self, join: &Join) -> bool {
        if join.protocol_type.is_empty() || join.protocols.is_empty() {
            return false;
        }
        if self.members.is_empty() {
            return true;
        }
        // A member that rejoins is not bound by its own earlier protocols.
        let others = self.members.iter().filter(|(id, _)| **id != join.member);
        let is_common = |name: &str| others.clone().all(|(_, member)| member.has(name));
        self.protocol_type == join.protocol_type
            && join.protocols.iter().any(|(name, _)| is_common(name))
    }

    /// Handles a dynamic member without an id. A client that supports KIP-394 only receives an id,
    /// with which it must join again.
    fn join_new/*>join_new_dynamic*/(&mut self, join: &Join, token: Token, cx: &mut Cx<'_>) {
        let id = cx.member_id(&join.client.id);
        if join.abilities.takes_id {
            let session_ms = u64::try_from(join.session_ms).unwrap_or(0);
            let deadline = cx.wake_in(Duration::from_millis(session_ms));
            self.invited.insert(id.clone(), deadline);
            return cx.reply(token, Ok(Reply::JoinAs(id)));
        }
        self.add(id, join, token, cx);
    }

    /// Handles a static member without a member id. It replaces any member with the same instance
    /// id.
    fn join_static/*>join_new_static*/(&mut self, join: &Join, instance: &str, token: Token, cx: &mut Cx<'_>) {
        let id = cx.member_id(instance);
        match self.statics.get(instance).cloned() {
            None => self.add(id, join, token, cx),
            Some(old_id) => self.replace(&old_id, id, join, token, cx),
        }
    }

    /// Handles a request that has a member id: admits a pending member, or lets an existing one
    /// rejoin.
    fn join_known/*>join_with_member_id*/(&mut self, join: &Join, token: Token, cx: &mut Cx<'_>) -> Result<()> {
        if self.invited.remove(&join.member).is_some() {
            if join.instance.is_some() {
                return Err(Error::InvalidRequest);
            }
            self.add(join.member.clone(), join, token, cx);
            return Ok(());
        }
        let id = self.member_of(&crate::groups::Membership {
            generation: self.generation,
            member: join.member.clone(),
            instance: join.instance.clone(),
        })?;
        let id = id.to_owned();
        let has_same_protocols = self.members.get(&id).map(|m| m.protocols == join.protocols);
        let is_leader = self.leader.as_ref() == Some(&id);
        let outcome = match (self.state, has_same_protocols) {
            (State::Empty, _) => return Err(Error::UnknownMember),
            // The member has missed its response, or has changed nothing. But a stable group's
            // leader rejoins to trigger a rebalance.
            (State::Completing, Some(true)) => Kept::Generation,
            (State::Stable, Some(true)) if !is_leader => Kept::Generation,
            _ => Kept::Nothing,
        };
        match outcome {
            Kept::Generation => {
                self.touch(&id, cx);
                let includes_members = self.state == State::Completing;
                let joined = self.joined(&id, includes_members);
                cx.reply(token, Ok(Reply::Joined(joined)));
            }
            Kept::Nothing => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.update(join);
                    wait(&mut member.joining, token, cx);
                }
                self.touch(&id, cx);
                self.rebalance(cx);
            }
        }
        Ok(())
    }

    /// Adds a member that waits for the next generation, and starts a rebalance.
    fn add/*>add_member*/(&mut self, id: String, join: &Join, token: Token, cx: &mut Cx<'_>) {
        let mut member = Member::new(join, cx.wake_in(FIRST_JOIN_MAX));
        member.joining = Some(token);
        if let Some(instance) = &join.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        if self.members.is_empty() {
            self.protocol_type.clone_from(&join.protocol_type);
        }
        if self.leader.is_none() {
            self.leader = Some(id.clone());
        }
        self.members.insert(id, member);
        if let Some(join_phase) = &mut self.preparing {
            join_phase.grown = true;
        }
        self.rebalance(cx);
    }

    /// Gives a restarted static member the new `id`, and fences its old one. No rebalance is needed
    /// if the group is stable and keeps its protocol.
    fn replace/*>replace_static_member*/(&mut self, old_id: &str, id: String, join: &Join, token: Token, cx: &mut Cx<'_>) {
        let Some(mut member) = self.members.remove(old_id) else {
            return self.add(id, join, token, cx);
        };
        let waiting = [member.joining.take(), member.syncing.take()];
        for waiting in waiting.into_iter().flatten() {
            cx.reply(waiting, Err(Error::FencedInstance));
        }
        let previous_leader = self.leader.clone();
        member.update(join);
        if let Some(instance) = &member.instance {
            self.statics.insert(instance.clone(), id.clone());
        }
        if previous_leader.as_deref() == Some(old_id) {
            self.leader = Some(id.clone());
        }
        self.members.insert(id.clone(), member);
        if self.state == State::Stable && self.choose() == self.protocol {
            let is_leader = self.leader.as_ref() == Some(&id);
            let skips_assignment = is_leader && join.abilities.skips_assignment;
            let mut joined = self.joined(&id, skips_assignment);
            joined.skip_assignment = skips_assignment;
            if is_leader && !skips_assignment {
                // This client can't be instructed to skip the assignment (KIP-814), so hide that it
                // is the leader.
                joined.leader = previous_leader.unwrap_or_default();
            }
            self.touch(&id, cx);
            cx.store(self.record());
            return cx.reply(token, Ok(Reply::Joined(joined)));
        }
        if let Some(member) = self.members.get_mut(&id) {
            member.joining = Some(token);
        }
        self.touch(&id, cx);
        self.rebalance(cx);
    }

    /// Builds a member's JoinGroup response for the current generation. With `includes_members`,
    /// the leader's response lists all members.
    pub(super) fn joined/*>join_response*/(&self, id: &str, includes_members: bool) -> Joined {
        let protocol = self.protocol.clone().unwrap_or_default();
        let leader = self.leader.clone().unwrap_or_default();
        let members = if includes_members && leader == id {
            self.members
                .iter()
                .map(|(id, member)| JoinedMember {
                    id: id.clone(),
                    instance: member.instance.clone(),
                    metadata: member.metadata(&protocol),
                })
                .collect()
        } else {
            Vec::new()
        };
        Joined {
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol,
            leader,
            member: id.to_owned(),
            skip_assignment: false,
            members,
        }
    }
}

/// Stores a request's token until it can be completed. An earlier request in the slot fails with
/// `RebalanceInProgress`.
pub(super) fn wait/*>park_request*/(slot: &mut Option<Token>, token: Token, cx: &mut Cx<'_>) {
    if let Some(previous) = slot.replace(token) {
        cx.reply(previous, Err(Error::RebalanceInProgress));
    }
}
