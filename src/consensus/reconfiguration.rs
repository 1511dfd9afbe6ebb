//! Reconfiguration by joint consensus. Each step is one entry of the log:
//!
//! 1. A future voter first gets the log as a learner.
//! 2. Once all of them have caught up, they vote beside those before: a majority of each must agree. If nobody is to
//!    go, those that have caught up wait only briefly for the others, which may never come. In the metadata's group they
//!    go on waiting: one of two can't do without the other, and then nothing could be repaired.
//! 3. Then those before have no vote any more.
//! 4. The same members once more. Whoever has this entry knows that the one before it is committed. Only
//!    then may others go: a replica that knows of step 2 only would need them to lead.
//!
//! Each member is told the *target*, and the leader drives the group there, from wherever an earlier
//! leader has left it. So a move is cancelled by another target. An entry counts once it is committed, and
//! the next one is made only then. So a member that has an entry with members knows of the one before that
//! it is committed: no two sets of members are in use that could decide without each other.

use std::time::Duration;

use corelog_base::{Entry, EntryKind, GroupId, HardState, LogIndex, Member, Monotonic, Term};
use raft::prelude::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, Entry as RaftEntry,
    EntryType,
};

use crate::api::{Out, Restored, Spec};
use crate::configuration::{Configuration, MEMBERS_MAX};
use crate::engine::Engine;

/// A member that was silent for longer is not counted on: a few heartbeats.
const SILENCE_MAX: Duration = Duration::from_millis(400);

/// So long do new voters that have caught up wait for the others. Two voters stop if either fails, so a group that grows
/// from one to three should not pass through two.
const LATE_MAX: Duration = Duration::from_secs(5);

/// What a group's members shall be.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TargetConfiguration {
    /// The preferred leader first.
    pub voters: Vec<Member>,
    pub learners: Vec<Member>,
    /// Greater than that of any earlier target. An older one is not followed.
    pub epoch: u32,
}

impl TargetConfiguration {
    /// What comes next, for a group that has these members. None if they are what is wished.
    fn next(&self, now: &Configuration, is_ready: impl Fn(&Member) -> bool) -> Option<Next> {
        if now.is_joint() {
            return Some(Next::Change(Configuration {
                before: Vec::new(),
                ..now.clone()
            }));
        }
        let is_same =
            |a: &[Member], b: &[Member]| a.len() == b.len() && a.iter().all(|m| b.contains(m));
        let have_votes = is_same(&now.voters, &self.voters);
        let is_final = have_votes && is_same(&now.learners, &self.learners);
        if is_final && now.is_final && now.epoch == self.epoch {
            return None;
        }
        let mut next = Configuration {
            voters: self.voters.clone(),
            before: Vec::new(),
            learners: self.learners.clone(),
            epoch: self.epoch,
            is_final,
        };
        if have_votes {
            return Some(Next::Change(next));
        }
        let new = self.voters.iter().filter(|m| !now.voters.contains(m));
        let are_there = new.clone().all(|m| now.learners.contains(m));
        if are_there && new.clone().all(is_ready) {
            next.before = now.voters.clone();
            return Some(Next::Change(next));
        }
        next.voters = now.voters.clone();
        // Whoever loses the vote keeps it until then.
        next.learners.retain(|m| !now.voters.contains(m));
        next.learners.extend(new);
        // Other learners come and go meanwhile: a new voter that is gone may never be ready.
        Some(if is_same(&next.learners, &now.learners) {
            Next::Wait
        } else {
            Next::Change(next)
        })
    }

    /// As much of it as can be had now, if nobody is to go and some new voters have caught up: the others learn.
    fn without_late(
        &self,
        now: &Configuration,
        is_ready: impl Fn(&Member) -> bool,
    ) -> Option<Self> {
        let has_caught_up = |m: &Member| now.learners.contains(m) && is_ready(m);
        let votes = |m: &&Member| now.voters.contains(m) || has_caught_up(m);
        let (voters, late): (Vec<Member>, Vec<Member>) = self.voters.iter().partition(votes);
        let only_adds = now.voters.iter().all(|m| voters.contains(m));
        (only_adds && voters.len() > now.voters.len()).then(|| Self {
            voters,
            learners: self.learners.iter().copied().chain(late).collect(),
            epoch: self.epoch,
        })
    }

    /// # Errors
    /// No group could have these members.
    fn check(&self) -> Result<(), String> {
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

#[derive(PartialEq, Eq, Debug)]
enum Next {
    Change(Configuration),
    /// Somebody has to catch up.
    Wait,
}

impl Engine {
    /// # Errors
    /// No group could have these members.
    pub(crate) fn set_target(
        &mut self,
        now: Monotonic,
        wish: TargetConfiguration,
    ) -> Result<(), String> {
        wish.check()?;
        self.members.prefer(&wish.voters);
        self.wish = Some(wish);
        self.compare();
        self.change(now);
        Ok(())
    }

    /// Not alone, or not for long; or it has no leader yet, because those who had a vote have gone. And
    /// something happens.
    pub(crate) fn needs_clock(&self) -> bool {
        !self.is_quiesced() && (!self.members.is_lone() || self.wants_change || !self.leads())
    }

    /// The members, or what they shall be, are others.
    fn compare(&mut self) {
        let configuration = self.members.configuration();
        self.wants_change = self.wish.as_ref().is_some_and(|wish| {
            let next = wish.next(configuration, |_| true);
            wish.epoch >= configuration.epoch && next.is_some()
        });
        self.turn.is_changed = true;
    }

    /// Takes the next step, if this replica leads and the last step is done.
    pub(crate) fn change(&mut self, now: Monotonic) {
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
        let Some(wish) = self.wish.as_ref().filter(|_| !self.is_leaving()) else {
            return;
        };
        let configuration = self.members.configuration();
        if wish.epoch < configuration.epoch && !configuration.is_joint() {
            return;
        }
        let silence_max = (SILENCE_MAX, self.patience(now));
        let is_heard = |id| self.members.is_heard(id, now, silence_max);
        let is_ready = |m: &Member| is_heard(m.id) && self.members.is_close(&self.node, m.id);
        let early = wish.without_late(configuration, is_ready);
        self.late_since = early.as_ref().map(|_| self.late_since.unwrap_or(now));
        let is_late = self
            .late_since
            .is_some_and(|since| now.since(since) >= LATE_MAX);
        let early = early.filter(|_| is_late && self.group != GroupId::METADATA);

        let wish = early.as_ref().unwrap_or(wish);
        let Some(Next::Change(next)) = wish.next(configuration, is_ready) else {
            return;
        };
        // What only those have who are to go would be lost.
        let is_corrupt = |m: &Member| self.members.is_corrupt(m.id);
        let loses_records =
            next.voters.iter().all(is_corrupt) && !next.before.iter().all(is_corrupt);
        // Those that are left must be able to commit at once. A voter that is still catching up would hold producers up
        // until it has, so the voters that are to go keep their votes for so long.
        let ready = next.voters.iter().filter(|m| is_ready(m)).count();
        if ready * 2 > next.voters.len() && !loses_records || !next.is_joint() {
            self.propose_members(&next);
        }
    }

    pub(crate) fn propose_members(&mut self, next: &Configuration) {
        let mut entry = RaftEntry {
            data: next.encode(),
            ..RaftEntry::default()
        };
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        let raft = &mut self.node.raft;
        if raft.append_entry(&mut [entry]) {
            raft.pending_conf_index = raft.raft_log.last_index();
            raft.bcast_append();
        }
    }

    /// Entries after `from` were committed and given: those with members count from now on.
    ///
    /// # Errors
    /// One cannot be read.
    pub(crate) fn take_members(
        &mut self,
        now: Monotonic,
        from: LogIndex,
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let entries =
            (from.0 + 1..=self.applied.0).filter_map(|index| self.node.store().get(index));
        let news = entries.filter(|entry| entry.kind == EntryKind::Members);
        let news: Vec<Entry> = news.cloned().collect();
        for entry in news {
            if self
                .members_at
                .as_ref()
                .is_some_and(|(at, _)| *at >= entry.index)
            {
                continue;
            }
            let configuration = Configuration::decode(&entry.data)?;
            self.leave_if_out(now, &configuration);
            for step in steps(self.members.configuration(), &configuration) {
                let done = self.node.apply_conf_change(&step);
                done.map_err(|error| error.to_string())?;
            }
            self.members.change(now, configuration.clone());
            self.contradiction.keep_only(&configuration.members());
            if let Some(wish) = &self.wish {
                self.members.prefer(&wish.voters);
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

    /// This leader will have no vote once the members have changed: one that stays leads the group there. It must
    /// have heard of the change by then.
    pub(crate) fn is_leaving(&self) -> bool {
        let configuration = self.members.configuration();
        let me = self.node.raft.id;
        let stays = configuration.voters.iter().any(|member| member.id == me);
        configuration.is_joint() && !stays && !self.node.raft.has_pending_conf()
    }

    /// An earlier leader had proposed that this one goes: somebody who stays takes over now.
    fn leave_if_out(&mut self, now: Monotonic, configuration: &Configuration) {
        let me = self.node.raft.id;
        let is_out = |m: &Member| m.id != me;
        if !self.leads()
            || !configuration
                .voters
                .iter()
                .chain(&configuration.before)
                .all(is_out)
        {
            return;
        }
        let silence_max = (SILENCE_MAX, self.patience(now));
        let next = self.members.furthest(&self.node, now, silence_max);
        let raft = &mut self.node.raft;
        if let Some(next) = next {
            raft.send_timeout_now(next);
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    /// The members of a single voter are to change: the engine must know all that was appended
    /// without it. Once that is durable, and nothing more comes, it is made anew.
    pub(crate) fn end_alone(&mut self) {
        let is_idle = self.alone.as_ref().is_some_and(Vec::is_empty)
            && self.durable.index == self.applied
            && self.applied == self.node.store().last().0;
        self.turn.restarts = is_idle && self.wants_change;
    }

    /// A new engine goes on with this log, and campaigns.
    pub(crate) fn restart(&mut self, now: Monotonic, life: u64) -> Result<(), String> {
        let (spec, restored) = match self.forced.take() {
            Some((me, term)) => self.as_forced(me, term),
            None => self.as_it_is(),
        };
        let mut next = Self::new(&spec, restored, life)?;
        next.wish = self.wish.take();
        next.turn = std::mem::take(&mut self.turn);
        next.compare();
        *self = next;
        self.campaign(now)
    }

    fn as_it_is(&self) -> (Spec, Restored) {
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

/// The engine's own steps from some members to others.
fn steps(old: &Configuration, new: &Configuration) -> Vec<ConfChangeV2> {
    use ConfChangeType::{AddLearnerNode, AddNode, RemoveNode};
    let mut steps = Vec::new();
    if old.is_joint() {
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
    // Who votes before the voters change, one by one. In the steps of one group there is nothing to do.
    let first = if new.is_joint() {
        &new.before
    } else {
        &new.voters
    };
    let missing = first.iter().filter(|m| !old.voters.contains(m));
    steps.extend(missing.map(|m| step(vec![single(m.id, AddNode)])));
    let gone = old.voters.iter().filter(|m| !first.contains(m));
    steps.extend(gone.map(|m| step(vec![single(m.id, RemoveNode)])));
    if new.is_joint() {
        let mut changes = Vec::new();
        let gone = new.before.iter().filter(|m| !new.voters.contains(m));
        changes.extend(gone.map(|m| single(m.id, RemoveNode)));
        changes.extend(new.voters.iter().map(|m| single(m.id, AddNode)));
        changes.extend(new.learners.iter().map(|m| single(m.id, AddLearnerNode)));
        let needless = old.learners.iter().filter(|m| !new.members().contains(m));
        changes.extend(needless.map(|m| single(m.id, RemoveNode)));
        let mut between = step(changes);
        between.set_transition(ConfChangeTransition::Explicit);
        steps.push(between);
        return steps;
    }
    let needless = old.learners.iter().filter(|m| !new.members().contains(m));
    steps.extend(needless.map(|m| step(vec![single(m.id, RemoveNode)])));
    let learners = new.learners.iter().filter(|m| !old.learners.contains(m));
    steps.extend(learners.map(|m| step(vec![single(m.id, AddLearnerNode)])));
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
            (message.from, message.to, message.term, message.index) = (13, 11, 2, index);
            In::Peer(PeerMessage::new(GROUP, message))
        };
        let mut consensus = crate::peers_test::leader_of_three();
        let mut changes = |inputs: Vec<In>| {
            let all = inputs
                .into_iter()
                .flat_map(|input| said(&mut consensus, input));
            all.filter(|said| said.contains("append Members")).count()
        };
        let wish = TargetConfiguration {
            voters: members(&[11, 13]),
            learners: Vec::new(),
            epoch: 1,
        };
        // Replica 13 answers, and holds nothing.
        let lags = from_13(MessageType::MsgHeartbeatResponse, 0);
        let shrinks = In::TargetConfiguration { group: GROUP, wish };
        assert_eq!(changes(vec![In::Tick, lags, shrinks, In::Tick]), 0);
        let holds_all = from_13(MessageType::MsgAppendResponse, 4);
        assert_eq!(changes(vec![holds_all, In::Tick]), 1);
    }

    /// It may have died before it had caught up, and somebody else has come in its place.
    #[test]
    fn a_voter_that_never_gets_ready_keeps_no_learner_out() {
        let mut now = Configuration {
            voters: members(&[1]),
            learners: members(&[2, 3]),
            ..Configuration::default()
        };
        let wish = TargetConfiguration {
            voters: members(&[1, 2, 3]),
            learners: members(&[4]),
            epoch: 1,
        };
        let is_ready = |m: &Member| m.id != 3;
        let Some(Next::Change(next)) = wish.next(&now, is_ready) else {
            panic!("node 4 waits for the metadata");
        };
        assert_eq!(next.voters, now.voters);
        assert_eq!(next.learners, members(&[4, 2, 3]));
        now = next;
        assert_eq!(wish.next(&now, is_ready), Some(Next::Wait));
    }
}
