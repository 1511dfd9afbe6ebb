//! A leader has other entries where this replica has committed ones.
//!
//! That never happens while all replicas keep their promises. Nobody here can know whose history is the true one, so
//! a voter gives up nothing: it keeps its log, and drops all that this leader says, also its requests for votes.
//! If a quorum shares the voter's history, it elects a leader of its own, and the contradiction is the other one's.
//! Otherwise the voter waits until an operator takes it out of the group.
//!
//! A learner is different, because no acknowledgement rests on it. A leader without other voters may lose the end of
//! its log with the durability *written*. So a learner is rebuilt from a snapshot, and the log sets its files aside.

use crate::api::{Forgot, Out};
use crate::engine::Engine;

/// So many leaders are refused at a time. A group has fewer voters.
const REFUSED_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Contradiction {
    /// Their replica ids, the newest last.
    leaders: Vec<u64>,
    /// The highest term of one of them.
    term: u64,
}

impl Contradiction {
    pub(crate) fn refuses(&self, replica: u64) -> bool {
        self.leaders.contains(&replica)
    }

    pub(crate) fn lasts(&self) -> bool {
        !self.leaders.is_empty()
    }
}

impl Engine {
    /// The replica `leader`, which leads in `term`, contradicts what is committed here.
    pub(crate) fn contradict(
        &mut self,
        (leader, term): (u64, u64),
        why: String,
        out: &mut Vec<Out>,
    ) {
        if !self.node.raft.promotable() {
            return self.forget_more(Forgot::Everything, why, out);
        }
        let known = &mut self.contradiction;
        if known.leaders.len() == REFUSED_MAX {
            known.leaders.remove(0);
        }
        known.leaders.push(leader);
        known.term = known.term.max(term);
        let raft = &mut self.node.raft;
        // Only an entry of a later term can end this.
        raft.become_follower(raft.term.max(term), raft::INVALID_ID);
        let group = self.group;
        out.push(Out::Contradicted { group, why });
    }

    /// An entry of a later term has committed in this log: a quorum shares its history.
    pub(crate) fn end_contradiction(&mut self) {
        let log = &self.node.raft.raft_log;
        let is_later = |term| term > self.contradiction.term;
        if self.contradiction.lasts() && log.term(log.committed).is_ok_and(is_later) {
            self.contradiction = Contradiction::default();
        }
    }
}
