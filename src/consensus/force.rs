//! Forced reconfiguration: the quorum of a group is lost for good, and one replica goes on with what it has.
//!
//! The metadata has decided that, and this crate cannot check it. So this replica goes on under another id,
//! as the only member. Whatever the lost ones may still say is for a replica that is not there any more, and their
//! votes count for nothing. Its term is above any that they can have reached, because clients and nodes go by it.
//! Others join it as they join any group.
//!
//! A start may ask for that again long afterwards, because the metadata replay the change before its end. Whatever the
//! log says of members since then counts: they may have gone on without this replica.

use corelog_base::{EntryKind, HardState, LogIndex, Member, Monotonic, Term};

use crate::api::{Out, Restored, Spec, StateLoss};
use crate::configuration::Configuration;
use crate::engine::Engine;

impl Engine {
    /// Repeated, it changes nothing. A replica without a usable log has nothing to go on with.
    pub(crate) fn force_configuration(
        &mut self,
        now: Monotonic,
        (me, term): (Member, Term),
        out: &mut Vec<Out>,
    ) {
        if is_since(self.members.configuration(), me)
            || self.lost_state.forgot == StateLoss::Everything
        {
            return;
        }
        self.unquiesce(now, out);
        if forced_at(&self.node.store().to_restored(), me).is_none() {
            // What it holds is what there is. Producers may have written more.
            self.recover_as_leader(out);
            out.push(Out::Shortened { group: self.group });
        }
        self.forced = Some((me, term));
        if self.leads() {
            // It has not noticed yet that it is alone. It takes nothing more, so that all that it has gets flushed.
            let raft = &mut self.node.raft;
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.force_if_flushed();
    }

    /// The next engine takes all that the log has for durable. What was proposed last may not be in the log yet. Called
    /// at each tick, too.
    pub(crate) fn force_if_flushed(&mut self) {
        let is_stored = self.node.raft.raft_log.last_index() == self.node.store().last().0.0;
        let is_flushed = is_stored && self.durable.unflushed.is_empty();
        self.turn.restarts |= self.forced.is_some() && is_flushed;
    }

    /// What the next engine begins with.
    pub(crate) fn as_forced(&self, me: Member, term: Term) -> (Spec, Restored) {
        let spec = Spec {
            group: self.group,
            me: me.id,
            voters: vec![me],
            learners: Vec::new(),
        };
        // No entry says so yet: the target that comes next makes one.
        let configuration = Configuration {
            voters: spec.voters.clone(),
            epoch: self.members.configuration().epoch,
            ..Configuration::default()
        };
        let raft = &self.node.raft;
        let restored = self.node.store().to_restored();
        let (members_at, hard_state, forgot) = match forced_at(&restored, me) {
            // Those that came since may have voted for others, and hold more.
            Some(index) => {
                let hard_state = HardState {
                    term: Term(raft.term),
                    vote: raft.vote,
                    commit: LogIndex(raft.raft_log.committed),
                };
                (index, hard_state, self.lost_state.forgot)
            }
            None => {
                let hard_state = HardState {
                    term: term.max(Term(raft.term)),
                    vote: 0,
                    commit: self.applied,
                };
                (self.node.store().last().0, hard_state, StateLoss::Nothing)
            }
        };
        let restored = Restored {
            hard_state,
            members: Some((members_at, configuration.encode())),
            forgot,
            ..restored
        };
        (spec, restored)
    }
}

/// Whether a group has these members since `me` went on alone, or later: ids are given out in ascending order.
fn is_since(configuration: &Configuration, me: Member) -> bool {
    configuration
        .members()
        .iter()
        .any(|member| member.id >= me.id)
}

/// The entry before the first one with members that `me` has made. None if its log has no such entry yet.
fn forced_at(restored: &Restored, me: Member) -> Option<LogIndex> {
    let mut changes = restored.entries.iter();
    let first = changes.find(|entry| {
        let is_change = entry.kind == EntryKind::Members;
        is_change
            && Configuration::read(&entry.data)
                .is_some_and(|configuration| is_since(&configuration, me))
    })?;
    Some(LogIndex(first.index.0 - 1))
}
