//! A leader has other entries where this replica has committed ones.
//!
//! That never happens while all replicas keep their promises. Nobody here can know whose history is the true one, so
//! a voter gives up nothing: it keeps its log, and drops all that this leader says, also its requests for votes.
//! If a quorum shares the voter's history, it elects a leader of its own. Either way the refusal lasts until an operator
//! takes one of the two out of the group: their logs may agree by index and term, and still hold other records.
//!
//! A learner is different, because no acknowledgement rests on it. A leader without other voters may lose the end of
//! its log with the durability *written*. So a learner is rebuilt from a snapshot, and the log sets its files aside.

use corelog_base::Member;

use crate::api::{Out, StateLoss};
use crate::engine::Engine;

/// So many leaders are refused at a time. A group has fewer voters.
const REFUSED_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Contradiction {
    /// Their replica ids, the newest last.
    leaders: Vec<u64>,
}

impl Contradiction {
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
