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

use corelog_base::{
    EntryKind, GroupId, HardState, LogEntry, LogIndex, Monotonic, RaftMember, Term,
};
use raft::prelude::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry as RaftEntry,
    EntryType,
};

use crate::api::{ConsensusOutput, GroupSpec, RestoredRaftState};
use crate::configuration::{Configuration, MEMBERS_MAX};
use crate::engine::GroupEngine;

/// The longest time since a member's last message for a reconfiguration to rely on it. This covers
/// a few heartbeats.
const SILENCE_MAX: Duration = Duration::from_millis(400);

/// How long the promotion of new voters that have caught up waits for the remaining ones. Two
/// voters stop if either fails, so a group that grows from one to three should not pass through
/// two.
const STRAGGLER_WAIT_MAX: Duration = Duration::from_secs(5);

/// The voters and learners that a Raft group should have at the end of a reconfiguration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TargetConfiguration {
    /// The desired voters, with the preferred leader first.
    pub voters: Vec<RaftMember>,
    /// The desired members that receive the log but don't vote.
    pub learners: Vec<RaftMember>,
    /// The version of the target, which is higher than that of any earlier one. An outdated target
    /// is ignored.
    pub epoch: u32,
}

impl TargetConfiguration {
    /// Returns the next step from the `current` configuration towards this target, or `None` if the
    /// target is reached. `is_ready` returns whether a learner may be promoted.
    fn next_step(
        &self,
        current: &Configuration,
        is_ready: impl Fn(&RaftMember) -> bool,
    ) -> Option<ReconfigurationStep> {
        if current.is_joint() {
            return Some(ReconfigurationStep::Propose(Configuration {
                outgoing_voters: Vec::new(),
                ..current.clone()
            }));
        }

        let has_target_voters = are_same_members(&current.voters, &self.voters);
        let is_final = has_target_voters && are_same_members(&current.learners, &self.learners);
        if is_final && current.is_final && current.epoch == self.epoch {
            return None;
        }

        let mut next = Configuration {
            voters: self.voters.clone(),
            outgoing_voters: Vec::new(),
            learners: self.learners.clone(),
            epoch: self.epoch,
            is_final,
        };
        if has_target_voters {
            return Some(ReconfigurationStep::Propose(next));
        }

        // Joint consensus begins only once all new voters have caught up as learners.
        let new_voters = difference(&self.voters, &current.voters);
        let are_learners = new_voters.clone().all(|member| current.learners.contains(member));
        if are_learners && new_voters.clone().all(is_ready) {
            next.outgoing_voters = current.voters.clone();
            return Some(ReconfigurationStep::Propose(next));
        }

        next.voters = current.voters.clone();
        // A voter that is to become a learner keeps its vote until joint consensus ends.
        next.learners.retain(|member| !current.voters.contains(member));
        next.learners.extend(new_voters);

        // Other learners still join and leave meanwhile, because a failed new voter may never be
        // ready.
        if are_same_members(&next.learners, &current.learners) {
            return Some(ReconfigurationStep::Wait);
        }
        Some(ReconfigurationStep::Propose(next))
    }

    /// Returns an interim target in which the new voters that have not caught up stay learners.
    /// Returns `None` if this target removes a voter, or no new voter has caught up.
    fn without_stragglers(
        &self,
        current: &Configuration,
        is_ready: impl Fn(&RaftMember) -> bool,
    ) -> Option<Self> {
        let mut voters = Vec::new();
        let mut stragglers = Vec::new();
        for member in &self.voters {
            let has_caught_up = current.learners.contains(member) && is_ready(member);
            if current.voters.contains(member) || has_caught_up {
                voters.push(*member);
            } else {
                stragglers.push(*member);
            }
        }

        let keeps_all_voters = current.voters.iter().all(|member| voters.contains(member));
        if !keeps_all_voters || voters.len() <= current.voters.len() {
            return None;
        }

        Some(Self {
            voters,
            learners: self.learners.iter().copied().chain(stragglers).collect(),
            epoch: self.epoch,
        })
    }

    /// Checks that a Raft group can have these members.
    ///
    /// # Errors
    /// If there are too many members, or they don't form a valid configuration.
    fn validate(&self) -> Result<(), String> {
        // New voters join as learners, so both lists together must fit into one.
        if self.voters.len().max(self.learners.len()) >= MEMBERS_MAX / 2 {
            return Err("a group has at most 126 members".to_owned());
        }

        let configuration = Configuration {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            ..Configuration::default()
        };
        configuration.validate()
    }
}

/// The leader's next action towards a target configuration.
#[derive(PartialEq, Eq, Debug)]
enum ReconfigurationStep {
    /// Append this configuration to the log.
    Propose(Configuration),
    /// Wait for a new voter to catch up.
    Wait,
}

impl GroupEngine {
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
        target.validate()?;

        self.members.sort_by_preference(&target.voters);
        self.target = Some(target);
        self.compare_with_target();
        self.advance_reconfiguration(now);
        Ok(())
    }

    /// Returns whether the group needs ticks: it is not quiesced, and it has other members, a
    /// pending reconfiguration, or no leader yet.
    pub(crate) fn needs_ticks(&self) -> bool {
        !self.is_quiesced()
            && (!self.members.is_sole_member() || self.needs_reconfiguration || !self.is_leader())
    }

    /// Recomputes whether a reconfiguration is needed, after the configuration or the target has
    /// changed.
    fn compare_with_target(&mut self) {
        let configuration = self.members.configuration();
        self.needs_reconfiguration = self.target.as_ref().is_some_and(|target| {
            let next = target.next_step(configuration, |_| true);
            target.epoch >= configuration.epoch && next.is_some()
        });
        self.schedule.needs_reclassifying = true;
    }

    /// Proposes the next configuration towards the target, if this replica leads and the previous
    /// step is complete.
    pub(crate) fn advance_reconfiguration(&mut self, now: Monotonic) {
        if self.fast_path.is_some() {
            return self.leave_fast_path_if_drained();
        }

        if !self.is_leader() || self.opening_index.is_some() {
            self.stragglers_since = None;
            return;
        }

        let raft = &self.raw_node.raft;
        let is_busy = raft.has_pending_conf() || raft.lead_transferee.is_some();
        let is_leadership_reported = self.reported_leadership == Some(self.leadership());
        if is_busy || !is_leadership_reported || self.is_outgoing_voter() {
            return;
        }

        let Some(mut target) = self.target.as_ref() else {
            return;
        };
        let configuration = self.members.configuration();
        // An outdated target is ignored, but joint consensus must be completed regardless.
        if target.epoch < configuration.epoch && !configuration.is_joint() {
            return;
        }

        let silence_max = self.peer_timeout(SILENCE_MAX, now);
        let is_ready = |member: &RaftMember| {
            self.members.is_responsive(member.id, now, silence_max)
                && self.members.is_caught_up(&self.raw_node, member.id)
        };

        let interim = target.without_stragglers(configuration, is_ready);
        if let Some(interim) = &interim {
            let since = *self.stragglers_since.get_or_insert(now);
            // The metadata group keeps waiting, because with two voters either failure stops it.
            if now.since(since) >= STRAGGLER_WAIT_MAX && self.group != GroupId::METADATA {
                target = interim;
            }
        } else {
            self.stragglers_since = None;
        }

        let Some(ReconfigurationStep::Propose(next)) = target.next_step(configuration, is_ready)
        else {
            return;
        };

        // If all new voters are corrupt, records that only the outgoing voters hold would be lost.
        let is_corrupt = |member: &RaftMember| self.members.is_corrupt(member.id);
        let loses_records =
            next.voters.iter().all(is_corrupt) && !next.outgoing_voters.iter().all(is_corrupt);

        // The new voters must be able to commit at once. One that is still catching up would hold
        // up producers, so the outgoing voters keep their votes until then.
        let ready_count = next.voters.iter().filter(|member| is_ready(member)).count();
        let has_ready_majority = ready_count * 2 > next.voters.len();
        if !next.is_joint() || (has_ready_majority && !loses_records) {
            self.propose_configuration(&next);
        }
    }

    /// Appends `configuration` to this leader's log, and sends it to the followers.
    pub(crate) fn propose_configuration(&mut self, configuration: &Configuration) {
        assert!(
            !self.raw_node.raft.has_pending_conf(),
            "a configuration is proposed only after the previous one has taken effect"
        );

        let mut entry = RaftEntry { data: configuration.encode(), ..RaftEntry::default() };
        entry.set_entry_type(EntryType::EntryConfChangeV2);

        let raft = &mut self.raw_node.raft;
        if raft.append_entry(&mut [entry]) {
            raft.pending_conf_index = raft.raft_log.last_index();
            raft.bcast_append();
        }
    }

    /// Puts into effect the configurations among the delivered entries with an index above `after`.
    ///
    /// # Errors
    /// If a configuration is invalid, or raft-rs rejects the change.
    pub(crate) fn apply_configurations(
        &mut self,
        now: Monotonic,
        after: LogIndex,
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        let changes: Vec<LogEntry> = (after.0 + 1..=self.applied.0)
            .filter_map(|index| self.raw_node.store().get(index))
            .filter(|entry| entry.kind == EntryKind::Members)
            .cloned()
            .collect();

        for entry in changes {
            // A restart or a snapshot may already have supplied this configuration, or a later one.
            if let Some((current_index, _)) = &self.configuration_entry
                && *current_index >= entry.index
            {
                continue;
            }

            let configuration = Configuration::decode(&entry.data)?;
            self.step_down_if_removed(now, &configuration);
            for step in raft_conf_changes(self.members.configuration(), &configuration) {
                self.raw_node.apply_conf_change(&step).map_err(|error| error.to_string())?;
            }

            self.members.set_configuration(now, configuration.clone());
            self.contradiction.retain_members(&configuration.members());
            if let Some(target) = &self.target {
                self.members.sort_by_preference(&target.voters);
            }
            self.configuration_entry = Some((entry.index, entry.data));
            self.compare_with_target();

            out.push(ConsensusOutput::ConfigurationChanged { group: self.group, configuration });
        }
        Ok(())
    }

    /// Returns whether this leader loses its vote in the applied joint configuration. It must then
    /// transfer its leadership to a remaining voter, which completes the change.
    pub(crate) fn is_outgoing_voter(&self) -> bool {
        let configuration = self.members.configuration();
        let local_id = self.raw_node.raft.id;
        let stays = configuration.voters.iter().any(|member| member.id == local_id);
        configuration.is_joint() && !stays && !self.raw_node.raft.has_pending_conf()
    }

    /// Steps down if this leader has no vote in `configuration`, and makes a remaining voter
    /// campaign at once. This happens if an earlier leader proposed the removal.
    fn step_down_if_removed(&mut self, now: Monotonic, configuration: &Configuration) {
        let local_id = self.raw_node.raft.id;
        let has_vote = configuration
            .voters
            .iter()
            .chain(&configuration.outgoing_voters)
            .any(|member| member.id == local_id);
        if !self.is_leader() || has_vote {
            return;
        }

        let silence_max = self.peer_timeout(SILENCE_MAX, now);
        let successor = self.members.best_successor(&self.raw_node, now, silence_max);

        let raft = &mut self.raw_node.raft;
        if let Some(successor) = successor {
            raft.send_timeout_now(successor);
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    /// Requests an engine restart if a single voter's members must change, and all its entries are
    /// durable and applied. raft-rs has to load the entries that the fast path appended without it.
    pub(crate) fn leave_fast_path_if_drained(&mut self) {
        let is_drained = self.fast_path.as_ref().is_some_and(Vec::is_empty)
            && self.durable.index == self.applied
            && self.applied == self.raw_node.store().last_entry().0;
        self.schedule.needs_restart = is_drained && self.needs_reconfiguration;
    }

    /// Replaces this engine with a new one on the same log, and campaigns. This applies a pending
    /// forced reconfiguration, or ends the single-voter fast path.
    pub(crate) fn restart(&mut self, now: Monotonic, recovery_id: u64) -> Result<(), String> {
        let (spec, restored) = match self.pending_force.take() {
            Some((survivor, term)) => self.forced_restart_state(survivor, term),
            None => self.restart_state(),
        };

        let mut engine = Self::new(&spec, restored, recovery_id)?;
        engine.target = self.target.take();
        engine.members.avoided_leaders = std::mem::take(&mut self.members.avoided_leaders);
        engine.schedule = std::mem::take(&mut self.schedule);
        engine.compare_with_target();

        *self = engine;
        self.campaign(now)
    }

    /// Returns the state from which a new engine continues with the same identity, members and log.
    fn restart_state(&self) -> (GroupSpec, RestoredRaftState) {
        let raft = &self.raw_node.raft;
        let configuration = self.members.configuration();
        let spec = GroupSpec {
            group: self.group,
            replica_id: raft.id,
            voters: configuration.voters.clone(),
            learners: configuration.learners.clone(),
        };

        let restored = RestoredRaftState {
            hard_state: HardState { term: Term(raft.term), vote: raft.vote, commit: self.applied },
            configuration_entry: self.configuration_entry.clone(),
            ..self.raw_node.store().to_restored()
        };
        (spec, restored)
    }
}

/// Returns the raft-rs changes that lead from the `old` configuration to the `new` one.
fn raft_conf_changes(old: &Configuration, new: &Configuration) -> Vec<ConfChangeV2> {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};

    let mut steps = Vec::new();
    if old.is_joint() {
        // An empty change leaves joint consensus.
        steps.push(ConfChangeV2::default());
    }

    // First adjust the voters one by one to those that `new` starts from. For consecutive
    // configurations of one group, there is nothing to adjust.
    let base_voters = if new.is_joint() { &new.outgoing_voters } else { &new.voters };
    for member in difference(base_voters, &old.voters) {
        steps.push(conf_change([(AddNode, member)]));
    }
    for member in difference(&old.voters, base_voters) {
        steps.push(conf_change([(RemoveNode, member)]));
    }

    let new_members = new.members();
    let removed_learners = difference(&old.learners, &new_members);
    if new.is_joint() {
        let removed_voters = difference(&new.outgoing_voters, &new.voters);
        let changes = removed_voters
            .map(|member| (RemoveNode, member))
            .chain(new.voters.iter().map(|member| (AddNode, member)))
            .chain(new.learners.iter().map(|member| (AddLearnerNode, member)))
            .chain(removed_learners.map(|member| (RemoveNode, member)));

        let mut enter_joint = conf_change(changes);
        enter_joint.set_transition(ConfChangeTransition::Explicit);
        steps.push(enter_joint);
    } else {
        for member in removed_learners {
            steps.push(conf_change([(RemoveNode, member)]));
        }
        for member in difference(&new.learners, &old.learners) {
            steps.push(conf_change([(AddLearnerNode, member)]));
        }
    }

    steps
}

/// Returns the raft-rs change that makes all `changes` in one step.
fn conf_change<'a>(
    changes: impl IntoIterator<Item = (ConfChangeType, &'a RaftMember)>,
) -> ConfChangeV2 {
    let mut step = ConfChangeV2::default();
    for (kind, member) in changes {
        let mut single = ConfChangeSingle { node_id: member.id, ..ConfChangeSingle::default() };
        single.set_change_type(kind);
        step.changes.push(single);
    }
    step
}

/// Returns the `members` that are not among `excluded`, in their order.
fn difference<'a>(
    members: &'a [RaftMember],
    excluded: &[RaftMember],
) -> impl Iterator<Item = &'a RaftMember> + Clone {
    members.iter().filter(move |member| !excluded.contains(member))
}

/// Returns whether two lists without duplicates have the same members, in any order.
fn are_same_members(a: &[RaftMember], b: &[RaftMember]) -> bool {
    a.len() == b.len() && a.iter().all(|member| b.contains(member))
}

#[cfg(test)]
mod tests {
    use corelog_base::NodeId;

    use super::*;

    fn members(nodes: &[i32]) -> Vec<RaftMember> {
        let member =
            |node: &i32| RaftMember { node: NodeId(*node), id: u64::from(node.unsigned_abs()) };
        nodes.iter().map(member).collect()
    }

    #[test]
    fn a_voter_keeps_its_vote_until_those_that_stay_are_a_quorum_in_sync() {
        use raft::prelude::{Message, MessageType};

        use crate::machine_test::{GROUP, run_turn};
        use crate::{ConsensusInput, PeerMessage};

        let from_13 = |kind, index| {
            let mut message = Message::default();
            message.set_msg_type(kind);
            message.from = 13;
            message.to = 11;
            message.term = 2;
            message.index = index;
            ConsensusInput::Peer(PeerMessage::new(GROUP, message))
        };

        let mut consensus = crate::peers_test::leader_of_three();
        let mut changes = |inputs: Vec<ConsensusInput>| {
            let outputs = inputs.into_iter().flat_map(|input| run_turn(&mut consensus, input));
            outputs.filter(|output| output.contains("append Members")).count()
        };

        let target =
            TargetConfiguration { voters: members(&[11, 13]), learners: Vec::new(), epoch: 1 };

        // Replica 13 responds, but holds no entries.
        let lags = from_13(MessageType::MsgHeartbeatResponse, 0);
        let shrinks = ConsensusInput::TargetConfiguration { group: GROUP, target };
        assert_eq!(changes(vec![ConsensusInput::Tick, lags, shrinks, ConsensusInput::Tick]), 0);

        let holds_all = from_13(MessageType::MsgAppendResponse, 4);
        assert_eq!(changes(vec![holds_all, ConsensusInput::Tick]), 1);
    }

    /// The new voter may have died before it caught up, and the learner may be its replacement.
    #[test]
    fn a_voter_that_never_gets_ready_keeps_no_learner_out() {
        let mut current = Configuration {
            voters: members(&[1]),
            learners: members(&[2, 3]),
            ..Configuration::default()
        };
        let target =
            TargetConfiguration { voters: members(&[1, 2, 3]), learners: members(&[4]), epoch: 1 };
        let is_ready = |member: &RaftMember| member.id != 3;

        let Some(ReconfigurationStep::Propose(next)) = target.next_step(&current, is_ready) else {
            panic!("node 4 waits for the metadata");
        };
        assert_eq!(next.voters, current.voters);
        assert_eq!(next.learners, members(&[4, 2, 3]));

        current = next;
        assert_eq!(target.next_step(&current, is_ready), Some(ReconfigurationStep::Wait));
    }
}
