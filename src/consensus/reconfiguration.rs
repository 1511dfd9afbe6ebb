//! Reconfiguration by joint consensus. Each step is one entry of the log:
//!
//! 1. Each future voter joins as a learner, and receives the log.
//! 2. Once all of them have caught up, the configuration becomes joint: a majority of the new
//!    voters and a majority of the outgoing voters must agree. If no voter is removed, the leader
//!    waits only briefly for stragglers, which may never arrive. The metadata group keeps waiting:
//!    with two voters either failure stops it, and then nothing could be repaired.
//! 3. The outgoing voters lose their votes.
//! 4. The same configuration is appended again. On any replica with this entry, step 3 is known to
//!    be committed. Only then may the removed members leave: a replica that is still at step 2
//!    would need them to elect a leader.
//!
//! Every member receives the *target*, and the leader drives the group there from wherever an
//! earlier leader left it. So a move is cancelled by setting another target.
//!
//! A configuration takes effect when it is committed, and only then is the next one proposed. So
//! each configuration entry proves that the previous one is committed, and no two configurations
//! with disjoint quorums are ever in use.

use std::time::Duration;

use corelog_base::{Entry, EntryKind, GroupId, HardState, LogIndex, Member, Monotonic, Term};
use raft::prelude::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry as RaftEntry,
    EntryType,
};

use crate::api::{Out, Restored, Spec};
use crate::configuration::{Configuration, MEMBERS_MAX};
use crate::engine::Engine;

/// The longest time since a member's last message for a reconfiguration to rely on it. This covers
/// a few heartbeats.
const SILENCE_MAX: Duration = Duration::from_millis(400);

/// How long the promotion of new voters that have caught up waits for the remaining ones. Two
/// voters stop if either fails, so a group that grows from one to three should not pass through
/// two.
const LATE_MAX/*>STRAGGLER_WAIT_MAX*/: Duration = Duration::from_secs(5);

/// The voters and learners that a Raft group should have at the end of a reconfiguration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TargetConfiguration {
    /// The desired voters, with the preferred leader first.
    pub voters: Vec<Member>,
    /// The desired members that receive the log but don't vote.
    pub learners: Vec<Member>,
    /// The version of the target, which is higher than that of any earlier one. An outdated target
    /// is ignored.
    pub epoch: u32,
}

impl TargetConfiguration {
    /// Returns the next step from the `current` configuration towards this target, or `None` if the
    /// target is reached. `is_ready` returns whether a learner may be promoted.
    fn next/*>next_step*/(&self, current: &Configuration, is_ready: impl Fn(&Member) -> bool) -> Option<Next> {
        if current.is_joint() {
            return Some(Next::Change(Configuration {
                before: Vec::new(),
                ..current.clone()
            }));
        }
        let is_same =
            |a: &[Member], b: &[Member]| a.len() == b.len() && a.iter().all(|member| b.contains(member));
        let has_target_voters = is_same(&current.voters, &self.voters);
        let is_final = has_target_voters && is_same(&current.learners, &self.learners);
        if is_final && current.is_final && current.epoch == self.epoch {
            return None;
        }
        let mut next = Configuration {
            voters: self.voters.clone(),
            before: Vec::new(),
            learners: self.learners.clone(),
            epoch: self.epoch,
            is_final,
        };
        if has_target_voters {
            return Some(Next::Change(next));
        }
        let new_voters = self.voters.iter().filter(|member| !current.voters.contains(member));
        let are_learners = new_voters.clone().all(|member| current.learners.contains(member));
        if are_learners && new_voters.clone().all(is_ready) {
            next.before = current.voters.clone();
            return Some(Next::Change(next));
        }
        next.voters = current.voters.clone();
        // A voter that is to become a learner keeps its vote until joint consensus ends.
        next.learners.retain(|member| !current.voters.contains(member));
        next.learners.extend(new_voters);
        // Other learners still join and leave meanwhile, because a failed new voter may never be
        // ready.
        Some(if is_same(&next.learners, &current.learners) {
            Next::Wait
        } else {
            Next::Change(next)
        })
    }

    /// Returns an interim target in which the new voters that have not caught up stay learners.
    /// Returns `None` if this target removes a voter, or no new voter has caught up.
    fn without_late/*>without_stragglers*/(
        &self,
        current: &Configuration,
        is_ready: impl Fn(&Member) -> bool,
    ) -> Option<Self> {
        let has_caught_up = |member: &Member| current.learners.contains(member) && is_ready(member);
        let can_vote = |member: &&Member| current.voters.contains(member) || has_caught_up(member);
        let (voters, stragglers): (Vec<Member>, Vec<Member>) = self.voters.iter().partition(can_vote);
        let only_adds = current.voters.iter().all(|member| voters.contains(member));
        (only_adds && voters.len() > current.voters.len()).then(|| Self {
            voters,
            learners: self.learners.iter().copied().chain(stragglers).collect(),
            epoch: self.epoch,
        })
    }

    /// Checks that a Raft group can have these members.
    ///
    /// # Errors
    /// If there are too many members, or they don't form a valid configuration.
    fn check/*>validate*/(&self) -> Result<(), String> {
        // New voters join as learners, so both lists together must fit into one.
        if self.voters.len().max(self.learners.len()) >= MEMBERS_MAX / 2 {
            return Err("a group has at most 126 members".to_owned());
        }
        let configuration = Configuration {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            ..Configuration::default()
        };
        configuration.check()
    }
}

/// The leader's next action towards a target configuration.
#[derive(PartialEq, Eq, Debug)]
enum Next/*>ReconfigurationStep*/ {
    /// Append this configuration to the log.
    Change/*>Propose*/(Configuration),
    /// Wait for a new voter to catch up.
    Wait,
}

impl Engine {
    /// Sets the members that the group should have. A leader takes the first step at once, if it
    /// can.
    ///
    /// # Errors
    /// If the target is invalid.
    pub(crate) fn set_target(
        &mut self,
        now: Monotonic,
        target: TargetConfiguration,
    ) -> Result<(), String> {
        target.check()?;
        self.members.prefer(&target.voters);
        self.wish = Some(target);
        self.compare();
        self.change(now);
        Ok(())
    }

    /// Returns whether the group needs ticks: it is not quiesced, and it has other members, a
    /// pending reconfiguration, or no leader yet.
    pub(crate) fn needs_clock/*>needs_ticks*/(&self) -> bool {
        !self.is_quiesced() && (!self.members.is_lone() || self.wants_change || !self.leads())
    }

    /// Recomputes whether a reconfiguration is needed, after the configuration or the target has
    /// changed.
    fn compare/*>compare_with_target*/(&mut self) {
        let configuration = self.members.configuration();
        self.wants_change = self.wish.as_ref().is_some_and(|target| {
            let next = target.next(configuration, |_| true);
            target.epoch >= configuration.epoch && next.is_some()
        });
        self.turn.is_changed = true;
    }

    /// Proposes the next configuration towards the target, if this replica leads and the previous
    /// step is complete.
    pub(crate) fn change/*>advance_reconfiguration*/(&mut self, now: Monotonic) {
        if self.alone.is_some() {
            return self.end_alone();
        }
        self.late_since = self
            .late_since
            .filter(|_| self.leads() && self.opening.is_none());
        let raft = &self.node.raft;
        let is_busy = raft.has_pending_conf() || raft.lead_transferee.is_some();
        if !self.leads() || self.opening.is_some() || is_busy || self.said != Some(self.said_now())
        {
            return;
        }
        let Some(target) = self.wish.as_ref().filter(|_| !self.is_leaving()) else {
            return;
        };
        let configuration = self.members.configuration();
        // An outdated target is ignored, but joint consensus must be completed regardless.
        if target.epoch < configuration.epoch && !configuration.is_joint() {
            return;
        }
        let silence_max = self.peer_timeout(SILENCE_MAX, now);
        let is_responsive = |id| self.members.is_heard(id, now, silence_max);
        let is_ready = |member: &Member| is_responsive(member.id) && self.members.is_close(&self.node, member.id);
        let interim = target.without_late(configuration, is_ready);
        self.late_since = interim.as_ref().map(|_| self.late_since.unwrap_or(now));
        let is_overdue = self
            .late_since
            .is_some_and(|since| now.since(since) >= LATE_MAX);
        let interim = interim.filter(|_| is_overdue && self.group != GroupId::METADATA);

        let target = interim.as_ref().unwrap_or(target);
        let Some(Next::Change(next)) = target.next(configuration, is_ready) else {
            return;
        };
        // If all new voters are corrupt, records that only the outgoing voters hold would be lost.
        let is_corrupt = |member: &Member| self.members.is_corrupt(member.id);
        let loses_records =
            next.voters.iter().all(is_corrupt) && !next.before.iter().all(is_corrupt);
        // The new voters must be able to commit at once. One that is still catching up would hold
        // up producers, so the outgoing voters keep their votes until then.
        let ready_count = next.voters.iter().filter(|member| is_ready(member)).count();
        if ready_count * 2 > next.voters.len() && !loses_records || !next.is_joint() {
            self.propose_members(&next);
        }
    }

    /// Appends `configuration` to this leader's log, and sends it to the followers.
    pub(crate) fn propose_members/*>propose_configuration*/(&mut self, configuration: &Configuration) {
        let mut entry = RaftEntry {
            data: configuration.encode(),
            ..RaftEntry::default()
        };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        let raft = &mut self.node.raft;
        if raft.append_entry(&mut [entry]) {
            raft.pending_conf_index = raft.raft_log.last_index();
            raft.bcast_append();
        }
    }

    /// Puts into effect the configurations among the delivered entries with an index above `after`.
    ///
    /// # Errors
    /// If a configuration is invalid, or raft-rs rejects the change.
    pub(crate) fn take_members/*>apply_configurations*/(
        &mut self,
        now: Monotonic,
        after: LogIndex,
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let entries =
            (after.0 + 1..=self.applied.0).filter_map(|index| self.node.store().get(index));
        let changes = entries.filter(|entry| entry.kind == EntryKind::Members);
        let changes: Vec<Entry> = changes.cloned().collect();
        for entry in changes {
            // A restart or a snapshot may already have supplied this configuration, or a later one.
            if self
                .members_at
                .as_ref()
                .is_some_and(|(current_index, _)| *current_index >= entry.index)
            {
                continue;
            }
            let configuration = Configuration::decode(&entry.data)?;
            self.leave_if_out(now, &configuration);
            for step in steps(self.members.configuration(), &configuration) {
                let result = self.node.apply_conf_change(&step);
                result.map_err(|error| error.to_string())?;
            }
            self.members.change(now, configuration.clone());
            self.contradiction.keep_only(&configuration.members());
            if let Some(target) = &self.wish {
                self.members.prefer(&target.voters);
            }
            self.members_at = Some((entry.index, entry.data));
            self.compare();
            out.push(Out::Members {
                group: self.group,
                configuration,
            });
        }
        Ok(())
    }

    /// Returns whether this leader loses its vote in the applied joint configuration. It must then
    /// transfer its leadership to a remaining voter, which completes the change.
    pub(crate) fn is_leaving/*>is_outgoing_voter*/(&self) -> bool {
        let configuration = self.members.configuration();
        let local_id = self.node.raft.id;
        let stays = configuration.voters.iter().any(|member| member.id == local_id);
        configuration.is_joint() && !stays && !self.node.raft.has_pending_conf()
    }

    /// Steps down if this leader has no vote in `configuration`, and makes a remaining voter
    /// campaign at once. This happens if an earlier leader proposed the removal.
    fn leave_if_out/*>step_down_if_removed*/(&mut self, now: Monotonic, configuration: &Configuration) {
        let local_id = self.node.raft.id;
        let is_other = |member: &Member| member.id != local_id;
        if !self.leads()
            || !configuration
                .voters
                .iter()
                .chain(&configuration.before)
                .all(is_other)
        {
            return;
        }
        let silence_max = self.peer_timeout(SILENCE_MAX, now);
        let successor = self.members.furthest(&self.node, now, silence_max);
        let raft = &mut self.node.raft;
        if let Some(successor) = successor {
            raft.send_timeout_now(successor);
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    /// Requests an engine restart if a single voter's members must change, and all its entries are
    /// durable and applied. raft-rs has to load the entries that the fast path appended without it.
    pub(crate) fn end_alone/*>leave_fast_path_if_drained*/(&mut self) {
        let is_drained = self.alone.as_ref().is_some_and(Vec::is_empty)
            && self.durable.index == self.applied
            && self.applied == self.node.store().last().0;
        self.turn.restarts = is_drained && self.wants_change;
    }

    /// Replaces this engine with a new one on the same log, and campaigns. This applies a pending
    /// forced reconfiguration, or ends the single-voter fast path.
    pub(crate) fn restart(&mut self, now: Monotonic, recovery_id: u64) -> Result<(), String> {
        let (spec, restored) = match self.forced.take() {
            Some((survivor, term)) => self.as_forced(survivor, term),
            None => self.as_it_is(),
        };
        let mut engine = Self::new(&spec, restored, recovery_id)?;
        engine.wish = self.wish.take();
        engine.turn = std::mem::take(&mut self.turn);
        engine.compare();
        *self = engine;
        self.campaign(now)
    }

    /// Returns the state from which a new engine continues with the same identity, members and log.
    fn as_it_is/*>restart_state*/(&self) -> (Spec, Restored) {
        let raft = &self.node.raft;
        let configuration = self.members.configuration();
        let spec = Spec {
            group: self.group,
            me: raft.id,
            voters: configuration.voters.clone(),
            learners: configuration.learners.clone(),
        };
        let restored = Restored {
            hard_state: HardState {
                term: Term(raft.term),
                vote: raft.vote,
                commit: self.applied,
            },
            members: self.members_at.clone(),
            ..self.node.store().to_restored()
        };
        (spec, restored)
    }
}

/// Returns the raft-rs changes that lead from the `old` configuration to the `new` one.
fn steps/*>raft_conf_changes*/(old: &Configuration, new: &Configuration) -> Vec<ConfChangeV2> {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
    let mut steps = Vec::new();
    if old.is_joint() {
        // An empty change leaves joint consensus.
        steps.push(ConfChangeV2::default());
    }
    let single = |id: u64, kind| {
        let mut single = ConfChangeSingle {
            node_id: id,
            ..ConfChangeSingle::default()
        };
        single.set_change_type(kind);
        single
    };
    let step = |changes: Vec<ConfChangeSingle>| {
        let mut step = ConfChangeV2::default();
        step.set_changes(changes.into());
        step
    };
    // First adjust the voters one by one to those that `new` starts from. For consecutive
    // configurations of one group, there is nothing to adjust.
    let base_voters = if new.is_joint() {
        &new.before
    } else {
        &new.voters
    };
    let missing = base_voters.iter().filter(|member| !old.voters.contains(member));
    steps.extend(missing.map(|member| step(vec![single(member.id, AddNode)])));
    let removed = old.voters.iter().filter(|member| !base_voters.contains(member));
    steps.extend(removed.map(|member| step(vec![single(member.id, RemoveNode)])));
    if new.is_joint() {
        let mut changes = Vec::new();
        let removed = new.before.iter().filter(|member| !new.voters.contains(member));
        changes.extend(removed.map(|member| single(member.id, RemoveNode)));
        changes.extend(new.voters.iter().map(|member| single(member.id, AddNode)));
        changes.extend(new.learners.iter().map(|member| single(member.id, AddLearnerNode)));
        let removed_learners = old.learners.iter().filter(|member| !new.members().contains(member));
        changes.extend(removed_learners.map(|member| single(member.id, RemoveNode)));
        let mut enter_joint = step(changes);
        enter_joint.set_transition(ConfChangeTransition::Explicit);
        steps.push(enter_joint);
        return steps;
    }
    let removed_learners = old.learners.iter().filter(|member| !new.members().contains(member));
    steps.extend(removed_learners.map(|member| step(vec![single(member.id, RemoveNode)])));
    let learners = new.learners.iter().filter(|member| !old.learners.contains(member));
    steps.extend(learners.map(|member| step(vec![single(member.id, AddLearnerNode)])));
    steps
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;

    fn members(nodes: &[i32]) -> Vec<Member> {
        let member = |node: &i32| Member {
            node: NodeId(*node),
            id: u64::from(node.unsigned_abs()),
        };
        nodes.iter().map(member).collect()
    }

    #[test]
    fn a_voter_keeps_its_vote_until_those_that_stay_are_a_quorum_in_sync() {
        use raft::prelude::{Message, MessageType};

        use crate::machine_test::{GROUP, said};
        use crate::{In, PeerMessage};

        let from_13 = |kind, index| {
            let mut message = Message::default();
            message.set_msg_type(kind);
            message.from = 13;
            message.to = 11;
            message.term = 2;
            message.index = index;
            In::Peer(PeerMessage::new(GROUP, message))
        };
        let mut consensus = crate::peers_test::leader_of_three();
        let mut changes = |inputs: Vec<In>| {
            let outputs = inputs
                .into_iter()
                .flat_map(|input| said(&mut consensus, input));
            outputs.filter(|output| output.contains("append Members")).count()
        };
        let target = TargetConfiguration {
            voters: members(&[11, 13]),
            learners: Vec::new(),
            epoch: 1,
        };
        // Replica 13 responds, but holds no entries.
        let lags = from_13(MessageType::MsgHeartbeatResponse, 0);
        let shrinks = In::TargetConfiguration { group: GROUP, wish: target };
        assert_eq!(changes(vec![In::Tick, lags, shrinks, In::Tick]), 0);
        let holds_all = from_13(MessageType::MsgAppendResponse, 4);
        assert_eq!(changes(vec![holds_all, In::Tick]), 1);
    }

    /// The new voter may have died before it caught up, and the learner may be its replacement.
    #[test]
    fn a_voter_that_never_gets_ready_keeps_no_learner_out() {
        let mut current = Configuration {
            voters: members(&[1]),
            learners: members(&[2, 3]),
            ..Configuration::default()
        };
        let target = TargetConfiguration {
            voters: members(&[1, 2, 3]),
            learners: members(&[4]),
            epoch: 1,
        };
        let is_ready = |member: &Member| member.id != 3;
        let Some(Next::Change(next)) = target.next(&current, is_ready) else {
            panic!("node 4 waits for the metadata");
        };
        assert_eq!(next.voters, current.voters);
        assert_eq!(next.learners, members(&[4, 2, 3]));
        current = next;
        assert_eq!(target.next(&current, is_ready), Some(Next::Wait));
    }
}
