//! Rebalances: ends one generation, begins the next, and removes members that leave or time out.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::Monotonic;

use super::{Classic, Preparing, State};
use crate::Error;
use crate::groups::cx::Cx;
use crate::groups::{Leaver, Reply};
use crate::{Result, Token};

impl Classic {
    /// Starts a rebalance unless one is being prepared, and completes its join phase if all members
    /// have joined.
    pub(in super::super) fn rebalance(&mut self, cx: &mut Cx<'_>) {
        if self.state != State::Preparing {
            self.prepare(cx);
        }
        self.try_complete(cx);
    }

    /// Enters the join phase, and fails the waiting SyncGroup requests.
    fn prepare/*>prepare_rebalance*/(&mut self, cx: &mut Cx<'_>) {
        for member in self.members.values_mut() {
            member.synced = false;
            if let Some(token) = member.syncing.take() {
                cx.reply(token, Err(Error::RebalanceInProgress));
            }
        }
        let rebalance_timeout = self.longest_rebalance();
        let was_empty = self.state == State::Empty;
        let delay = cx.settings().initial_delay;
        let (wait, initial) = if was_empty {
            (delay, Some(rebalance_timeout.saturating_sub(delay)))
        } else {
            (rebalance_timeout, None)
        };
        self.go(State::Preparing, cx);
        self.preparing = Some(Preparing {
            until: cx.wake_in(wait),
            initial,
            grown: false,
        });
    }

    /// Completes the join phase if all members have joined. A group that was empty first waits out
    /// its initial delay.
    fn try_complete/*>try_complete_join*/(&mut self, cx: &mut Cx<'_>) {
        let Some(join_phase) = self.preparing else {
            return;
        };
        let have_all_joined = self.invited.is_empty() && self.members.values().all(|m| m.joining.is_some());
        let may_end_early = join_phase.initial.is_none() || self.members.is_empty();
        // With an initial delay of zero, the first member does not wait for others.
        let is_delay_over = join_phase.until <= cx.now() && !join_phase.grown;
        if have_all_joined && (may_end_early || is_delay_over) {
            self.complete(cx);
        }
    }

    /// Completes the join phase at its deadline, or extends the initial delay if new members have
    /// arrived meanwhile.
    fn end_preparation/*>handle_join_deadline*/(&mut self, join_phase: Preparing, cx: &mut Cx<'_>) {
        if let Some(remaining) = join_phase.initial
            && join_phase.grown
            && !remaining.is_zero()
        {
            let wait = cx.settings().initial_delay.min(remaining);
            self.preparing = Some(Preparing {
                until: cx.wake_in(wait),
                initial: Some(remaining - wait),
                grown: false,
            });
            return;
        }
        self.complete(cx);
    }

    /// Removes the dynamic members that have not joined, and begins the next generation.
    fn complete/*>complete_join*/(&mut self, cx: &mut Cx<'_>) {
        let late: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| member.joining.is_none() && member.instance.is_none())
            .map(|(id, _)| id.clone())
            .collect();
        for id in late {
            self.drop_member(&id, Error::UnknownMember, cx);
        }
        if !self.members.is_empty() && !self.elect() {
            // Only static members remain, and none has rejoined. Keep waiting until one does, or
            // their sessions expire.
            self.preparing = Some(Preparing {
                until: cx.wake_in(self.longest_rebalance()),
                initial: None,
                grown: false,
            });
            return;
        }
        // The generation wraps around to 1.
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.oldest = self.generation;
        if self.members.is_empty() {
            self.protocol = None;
            self.leader = None;
            self.go(State::Empty, cx);
            return cx.store(self.record());
        }
        self.protocol = self.choose();
        self.go(State::Completing, cx);
        self.announce(cx);
    }

    /// Responds to all waiting JoinGroup requests, and starts the deadline for SyncGroup.
    fn announce/*>send_join_responses*/(&mut self, cx: &mut Cx<'_>) {
        self.sync_until = Some(cx.wake_in(self.longest_rebalance()));
        let ids: Vec<String> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.joined(&id, true);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            member.is_new = false;
            // An absent static member must not be removed for failing to sync.
            member.synced = member.joining.is_none();
            if let Some(token) = member.joining.take() {
                member.deadline = cx.wake_in(member.session());
                cx.reply(token, Ok(Reply::Joined(joined)));
            }
        }
    }

    /// Keeps the leader if it has rejoined, and otherwise elects a member that has. Returns false
    /// if no member has.
    fn elect/*>elect_leader*/(&mut self) -> bool {
        let has_joined = |id: &String| self.members.get(id).is_some_and(|m| m.joining.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let first = self.members.keys().find(|id| has_joined(id)).cloned();
        let is_elected = first.is_some();
        self.leader = first.or_else(|| self.leader.take());
        is_elected
    }

    /// Returns the protocol that most members prefer, among those that all support.
    pub(super) fn choose/*>select_protocol*/(&self) -> Option<String> {
        let is_common = |name: &str| self.members.values().all(|member| member.has(name));
        let mut votes: BTreeMap<&str, u32> = BTreeMap::new();
        for member in self.members.values() {
            let preferred = member.protocols.iter().find(|(name, _)| is_common(name));
            if let Some((name, _)) = preferred {
                *votes.entry(name).or_default() += 1;
            }
        }
        // A tie goes to the first name, so that the result is deterministic.
        let winner = votes.into_iter().rev().max_by_key(|(_, votes)| *votes);
        winner.map(|(name, _)| name.to_owned())
    }

    /// Removes a member, and fails its waiting requests with `error`.
    fn drop_member/*>remove_member*/(&mut self, id: &str, error: Error, cx: &mut Cx<'_>) {
        let Some(member) = self.members.remove(id) else {
            return;
        };
        for waiting in [member.joining, member.syncing].into_iter().flatten() {
            cx.reply(waiting, Err(error));
        }
        if let Some(instance) = &member.instance {
            self.statics.remove(instance);
        }
        if self.leader.as_deref() == Some(id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Handles LeaveGroup, and responds with one result per member.
    pub(in super::super) fn leave(&mut self, leavers: &[Leaver], token: Token, cx: &mut Cx<'_>) {
        let previous_count = self.members.len();
        let outcomes: Vec<Result<()>> = leavers.iter().map(|leaver| self.leave_one(leaver, cx)).collect();
        self.shrunk(previous_count, cx);
        cx.reply(token, Ok(Reply::Left(outcomes)));
    }

    /// Starts a rebalance if there are fewer members than `previous_count`. Otherwise tries to
    /// complete the join phase, since pending member ids may have gone.
    fn shrunk/*>rebalance_if_shrunk*/(&mut self, previous_count: usize, cx: &mut Cx<'_>) {
        if self.members.len() < previous_count && self.state != State::Empty {
            self.rebalance(cx)
        } else {
            self.try_complete(cx)
        }
    }

    /// Removes one member or pending member id. A static member may be identified by its instance
    /// id alone.
    fn leave_one/*>remove_leaving_member*/(&mut self, leaver: &Leaver, cx: &mut Cx<'_>) -> Result<()> {
        let member = match &leaver.instance {
            Some(instance) => {
                let current_id = self.statics.get(instance).ok_or(Error::UnknownMember)?;
                if !leaver.member.is_empty() && leaver.member != *current_id {
                    return Err(Error::FencedInstance);
                }
                current_id.clone()
            }
            None => leaver.member.clone(),
        };
        if self.invited.remove(&member).is_some() {
            return Ok(());
        }
        if !self.members.contains_key(&member) {
            return Err(Error::UnknownMember);
        }
        self.drop_member(&member, Error::UnknownMember, cx);
        Ok(())
    }

    /// Expires sessions, pending member ids and rebalance phases, and schedules the next tick.
    pub(in super::super) fn tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now();
        let previous_count = self.members.len();
        self.invited.retain(|_, deadline| *deadline > now);
        for id in self.silent(now) {
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            if !member.is_new && (member.joining.is_some() || member.syncing.is_some()) {
                // The member waits for a response, and cannot send heartbeats meanwhile.
                member.deadline = now + member.session().max(Duration::from_millis(1));
                continue;
            }
            self.drop_member(&id, Error::UnknownMember, cx);
        }
        if self.sync_until.is_some_and(|deadline| deadline <= now) {
            self.leave_unsynced(cx);
        }
        self.shrunk(previous_count, cx);
        if let Some(join_phase) = self.preparing
            && join_phase.until <= now
        {
            self.end_preparation(join_phase, cx);
        }
        self.wake(cx);
    }

    /// Returns the ids of the members whose session deadline has passed.
    fn silent/*>expired_members*/(&self, now: Monotonic) -> Vec<String> {
        let expired = self.members.iter().filter(|(_, m)| m.deadline <= now);
        expired.map(|(id, _)| id.clone()).collect()
    }

    /// Removes the members that have not sent SyncGroup in this generation.
    fn leave_unsynced/*>remove_unsynced_members*/(&mut self, cx: &mut Cx<'_>) {
        self.sync_until = None;
        let unsynced: Vec<String> = self
            .members
            .iter()
            .filter(|(_, member)| !member.synced)
            .map(|(id, _)| id.clone())
            .collect();
        for id in &unsynced {
            self.drop_member(id, Error::UnknownMember, cx);
        }
    }

    /// Schedules a tick for the earliest deadline of a session, pending member id or phase.
    fn wake/*>schedule_tick*/(&self, cx: &mut Cx<'_>) {
        let members = self.members.values().map(|m| m.deadline);
        let pending = self.invited.values().copied();
        let phases = self
            .preparing
            .map(|p| p.until)
            .into_iter()
            .chain(self.sync_until);
        if let Some(next) = members.chain(pending).chain(phases).min() {
            cx.wake_at(next);
        }
    }
}
