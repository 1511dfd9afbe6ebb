//! Which messages the engine may see.
//!
//! raft-rs trusts its peers: where a message contradicts what this replica holds, it panics, and
//! that ends the process with all its groups. Such messages come from members that have lost
//! something, or have it from one that has. So each message is validated here first.

use raft::StateRole;
use raft::prelude::{Message, MessageType};

use crate::api::StateLoss;
use crate::engine::Engine;

/// Terms are Kafka's leader epochs.
pub(crate) const TERM_MAX: u64 = i32::MAX as u64;

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    Sound,
    /// No sound member says this to this replica as it is now: late, doubled, or forged.
    Senseless,
    /// This replica has acknowledged what it doesn't hold.
    LostState(String),
    /// The leader has other entries where this replica has committed ones: see `contradiction.rs`.
    Contradiction(String),
}

impl Engine {
    pub(crate) fn validate(&self, m: &Message) -> Verdict {
        use MessageType::*;
        let raft = &self.node.raft;
        if m.term == 0 || m.term > TERM_MAX {
            return Verdict::Senseless;
        }
        // The engine answers an earlier term with the present one, and looks no further.
        if m.term < raft.term {
            return Verdict::Sound;
        }
        let is_sound = match m.get_msg_type() {
            // There is one leader a term.
            MsgAppend | MsgHeartbeat if self.leads() && m.term == raft.term => false,
            MsgAppend => return self.validate_append(m),
            MsgHeartbeat => return self.validate_commit(m),
            MsgAppendResponse if self.leads() => self.is_sound_answer(m),
            // A candidate asks for votes once its log is durable, and asks for its next term first.
            MsgRequestVoteResponse if raft.state == StateRole::Candidate => {
                m.reject || self.is_flushed()
            }
            MsgRequestPreVoteResponse if raft.state == StateRole::PreCandidate => {
                m.reject || m.term == raft.term + 1
            }
            MsgTimeoutNow => {
                let is_leader = m.term == raft.term && m.from == raft.leader_id;
                is_leader && self.lost_state.forgot == StateLoss::Nothing && self.may_campaign()
            }
            _ => true,
        };
        if is_sound {
            Verdict::Sound
        } else {
            Verdict::Senseless
        }
    }

    /// Whether the entry at `index` may have this term, as far as this replica knows.
    fn agrees(&self, index: u64, term: u64) -> bool {
        let known = self.node.raft.raft_log.term(index).unwrap_or(0);
        known == 0 || known == term
    }

    /// What is committed here is committed everywhere: no leader has other entries there.
    fn validate_append(&self, m: &Message) -> Verdict {
        // For the engine, every index beyond its log has term 0.
        if m.log_term == 0 && m.index != 0 {
            return Verdict::Senseless;
        }
        let committed = self.node.raft.raft_log.committed;
        let before = std::iter::once((m.index, m.log_term));
        let entries = m.entries.iter().map(|entry| (entry.index, entry.term));
        let mut old = before.chain(entries).take_while(|(at, _)| *at <= committed);
        match old.find(|(index, term)| !self.agrees(*index, *term)) {
            None => Verdict::Sound,
            Some((index, term)) => Verdict::Contradiction(format!(
                "the leader of term {} has an entry of term {term} at index {index}, \
                     where another was committed",
                m.term
            )),
        }
    }

    /// A leader names no commit beyond what this replica has acknowledged to it.
    fn validate_commit(&self, m: &Message) -> Verdict {
        let log = &self.node.raft.raft_log;
        let is_held = m.commit <= log.last_index() && self.agrees(m.commit, m.commit_term);
        if m.commit <= log.committed || is_held {
            return Verdict::Sound;
        }
        let why = format!(
            "index {} of term {} was acknowledged here, but the log ends at index {} of term {}",
            m.commit,
            m.commit_term,
            log.last_index(),
            log.last_term()
        );
        Verdict::LostState(why)
    }

    /// A follower acknowledges, or misses, an entry that this leader has.
    fn is_sound_answer(&self, m: &Message) -> bool {
        let last = self.node.raft.raft_log.last_index();
        if m.reject {
            return m.index <= last && m.reject_hint <= m.index;
        }
        m.index <= last && (m.log_term == 0 || self.agrees(m.index, m.log_term))
    }
}
