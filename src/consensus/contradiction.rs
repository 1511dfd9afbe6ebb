//! A leader has other entries where this replica has committed ones.
//!
//! That never happens while all replicas keep their promises. Nobody here can know whose history is the true one, so
//! a voter gives up nothing: it keeps its log, and drops all that this leader says, also its requests for votes.
//! If a quorum shares the voter's history, it elects a leader of its own. Either way the refusal lasts until an operator
//! takes one of the two out of the group: their logs may agree by index and term, and still hold other records.
//!
//! Logs are compared by index and term. A backup that nobody has noticed would elect the same term a second time, and the
//! two histories would be spliced without a sign. So the first candidate after a start skips a random number of terms.
//!
//! A learner is different, because no acknowledgement rests on it. A leader without other voters may lose the end of
//! its log with the durability *written*. So a learner is rebuilt from a snapshot, and the log sets its files aside.

use corelog_base::{Member, Random};
use raft::prelude::MessageType;

use crate::api::{Out, StateLoss};
use crate::engine::Engine;
use crate::validation::TERM_MAX;

/// So many leaders are refused at a time. A group has fewer voters.
const REFUSED_MAX: usize = 16;
/// The first candidate after a start skips fewer terms than this.
pub const SKIPPED_TERMS_MAX: u64 = 1024;

#[derive(Default)]
pub(crate) struct Contradiction {
    /// Their replica ids, the newest last.
    leaders: Vec<u64>,
    /// It has neither heard a leader nor asked for votes since its log was read.
    may_be_outdated: bool,
}

impl Contradiction {
    pub(crate) fn new(may_be_outdated: bool) -> Self {
        Self {
            leaders: Vec::new(),
            may_be_outdated,
        }
    }

    pub(crate) fn refuses(&self, replica: u64) -> bool {
        self.leaders.contains(&replica)
    }

    /// The replica that was refused last.
    pub(crate) fn last(&self) -> Option<u64> {
        self.leaders.last().copied()
    }

    /// The group has these members from now on.
    pub(crate) fn keep_only(&mut self, members: &[Member]) {
        let is_member = |id: &u64| members.iter().any(|member| member.id == *id);
        self.leaders.retain(is_member);
    }
}

impl Engine {
    /// After each call, before a new term is stored or sent.
    pub(crate) fn skip_terms(&mut self, random: &mut Random) {
        let raft = &mut self.node.raft;
        let is_candidate = raft.state == raft::StateRole::Candidate;
        if self.contradiction.may_be_outdated && is_candidate {
            raft.term = TERM_MAX.min(raft.term + random.below(SKIPPED_TERMS_MAX));
            let term = raft.term;
            let requests = raft
                .msgs
                .iter_mut()
                .filter(|m| m.get_msg_type() == MessageType::MsgRequestVote);
            requests.for_each(|request| request.term = term);
        }
        self.contradiction.may_be_outdated &= !is_candidate && raft.leader_id == raft::INVALID_ID;
    }

    /// The replica `leader`, which leads in `term`, contradicts what is committed here.
    pub(crate) fn contradict(
        &mut self,
        (leader, term): (u64, u64),
        why: String,
        out: &mut Vec<Out>,
    ) {
        if !self.node.raft.promotable() {
            return self.note_lost_state(StateLoss::Everything, why, out);
        }
        let known = &mut self.contradiction;
        if known.leaders.len() == REFUSED_MAX {
            known.leaders.remove(0);
        }
        known.leaders.push(leader);
        let raft = &mut self.node.raft;
        raft.become_follower(raft.term.max(term), raft::INVALID_ID);
        let group = self.group;
        out.push(Out::Contradicted { group, why });
    }
}
