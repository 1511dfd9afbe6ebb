//! Snapshots: a member is rebuilt from the leader if its log is gone, is corrupt, or ends before the leader's starts.
//!
//! A snapshot holds the leader's log start and the state as of there. The engine does not look into that state. It
//! says [`Out::InstallSnapshot`], and goes on. The new log may take hours to get there, and meanwhile this
//! member votes and answers as before. Then [`Consensus::end`] ends the engine, and the member keeps its term
//! and its vote, and nothing else. It is created again once the new log is durable, and is sent all entries
//! from there on, like any other member that is behind. Its leader keeps them until then.
//!
//! [`Consensus::end`]: crate::Consensus::end

use bytes::{Buf, BufMut, Bytes, BytesMut};
use corelog_base::{HardState, LogIndex, LogStart, Monotonic, Offset, Term};
use raft::prelude::{Message, MessageType};

use crate::api::{LogSnapshot, Out, StateLoss};
use crate::configuration::Configuration;
use crate::engine::Engine;
use crate::message::PeerMessage;

/// How long until a member is sent another snapshot.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(2);

/// How long a member waits for the others to hold what it gives up: three heartbeats.
const DISCARD_TICKS: u32 = 6;

/// A member is about to give up its log, which a majority may still need. Until then it acknowledges nothing
/// behind `last`: a commit could rest on it, and on nobody else but the leader.
pub(crate) struct Discard {
    pub(crate) last: u64,
    ticks: u32,
    why: String,
}

impl Discard {
    /// Called at each tick. The others lack something: this log stays, and goes on.
    pub(crate) fn is_over(&mut self) -> bool {
        self.ticks -= 1;
        self.ticks == 0
    }
}

impl Engine {
    /// This log cannot be repaired. It is discarded once all other members, or a quorum of sound ones, hold what it has acknowledged.
    pub(crate) fn discard_log(&mut self, now: Monotonic, why: String, out: &mut Vec<Out>) {
        if self.leads() || self.lost_state.forgot != StateLoss::Nothing {
            return;
        }
        self.unquiesce(now, out);
        self.lost_state.discard = Some(Discard {
            last: self.node.raft.raft_log.last_index(),
            ticks: DISCARD_TICKS,
            why,
        });
        self.discard_if_held(None, out);
    }

    /// Gives this log up if its leader has said that enough members hold what is in it.
    pub(crate) fn discard_if_held(&mut self, by_quorum: Option<LogIndex>, out: &mut Vec<Out>) {
        let held = self
            .members
            .held
            .0
            .max(by_quorum.map_or(0, |index| index.0));
        let discard = &mut self.lost_state.discard;
        if let Some(discard) = discard.take_if(|discard| discard.last <= held) {
            self.note_lost_state(StateLoss::Everything, discard.why, out);
        }
    }

    /// After an answer of a follower, which said that its log ends at `last`, or refused an entry. If this log
    /// begins after what is known of it, the engine would wait for a snapshot for ever. It may hold more than
    /// is known, because its answer was lost: then it is asked whether it has its last entry.
    pub(crate) fn check_snapshot_needed(
        &mut self,
        now: Monotonic,
        answer: (u64, Option<u64>),
        out: &mut Vec<Out>,
    ) {
        let (from, last) = answer;
        let start = self
            .node
            .store()
            .start()
            .0
            .max(1 + u64::from(self.prefers_snapshot));
        let end = self.node.raft.raft_log.last_index();
        let Some(peer) = self.members.get_mut(from) else {
            return;
        };
        let Some(progress) = self.node.raft.mut_prs().get_mut(from) else {
            return;
        };
        if progress.next_idx >= start && !peer.status.needs_snapshot {
            return;
        }
        if let Some(last) = last
            && last + 1 >= start
            && !peer.status.needs_snapshot
        {
            progress.next_idx = last.min(end) + 1;
            return;
        }
        let may_offer = peer.offered.is_none_or(|at| now.since(at) >= PATIENCE);
        if peer.status.accepts_snapshot && may_offer {
            peer.offered = Some(now);
            out.push(Out::SnapshotNeeded {
                group: self.group,
                member: peer.member,
            });
        }
    }

    /// Sends a member the snapshot at which its new log starts.
    pub(crate) fn send_snapshot(&mut self, to: u64, beginning: &LogSnapshot, out: &mut Vec<Out>) {
        let (Some(member), true) = (self.members.member(to), self.leads()) else {
            return;
        };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        (message.from, message.to) = (self.node.raft.id, to);
        message.term = self.node.raft.term;
        message.index = beginning.start.index.0.saturating_sub(1);
        message.log_term = beginning.start.term_before.0;
        let mut context = BytesMut::with_capacity(16 + beginning.state.len());
        context.put_i64_le(beginning.start.offset.0);
        context.put_i64_le(beginning.next_offset.0);
        if let Some((index, members)) = &self.members_at {
            message.reject = true;
            context.put_u64_le(index.0);
            context.put_u32_le(u32::try_from(members.len()).expect("members are few"));
            context.put_slice(members);
        }
        context.put_slice(&beginning.state);
        message.context = context.freeze();
        if let Some(peer) = self.members.get_mut(to) {
            // It holds none of the sealed segments yet.
            peer.begins = Some(message.index.min(self.node.store().start().0 - 1));
        }
        out.push(Out::Send {
            to: member.node,
            message: PeerMessage::new(self.group, message),
        });
    }

    /// The leader has sent a snapshot.
    pub(crate) fn receive_snapshot(&mut self, message: &Message, out: &mut Vec<Out>) {
        let raft = &self.node.raft;
        let is_leaders = message.term == raft.term && message.from == raft.leader_id;
        if !is_leaders
            || self.lost_state.begins.is_some()
            || !self.needs_snapshot(message.index, message.log_term)
        {
            return;
        }
        let leader = self.members.member(message.from);
        let (Some(leader), Some(beginning)) = (leader, read(message)) else {
            return;
        };
        let (hard_state, forgot) = self.keeps(message.index);
        self.begun += 1;
        // Neither of the two ever falls, and no other engine had this life.
        let number = self.life.wrapping_add(self.begun);
        self.lost_state.begins = Some(number);
        out.push(Out::InstallSnapshot {
            group: self.group,
            number,
            leader: leader.node,
            hard_state,
            forgot,
            beginning,
        });
    }

    /// Whether this log is still to begin behind this entry, as a leader of this term has said. A snapshot is of committed
    /// entries, so it outlasts its leader, unless a later one has written here.
    pub(crate) fn still_needs_snapshot(
        &self,
        (term, index): (Term, LogIndex),
        term_before: Term,
    ) -> bool {
        let is_of_now = self.node.raft.raft_log.last_term() <= term.0 && !self.leads();
        is_of_now && self.needs_snapshot(index.0, term_before.0)
    }

    /// False for a snapshot that comes late or twice: this log has gone on since.
    fn needs_snapshot(&self, index: u64, term: u64) -> bool {
        let log = &self.node.raft.raft_log;
        let is_known = index <= log.committed || log.term(index) == Ok(term);
        self.lost_state.forgot == StateLoss::Everything || !is_known
    }

    /// What a log that begins behind this entry has of this one, and what its replica may have lost.
    pub(crate) fn keeps(&self, index: u64) -> (HardState, StateLoss) {
        let raft = &self.node.raft;
        let hard_state = HardState {
            term: Term(raft.term),
            vote: raft.vote,
            commit: LogIndex(index),
        };
        let forgot = match self.lost_state.forgot {
            StateLoss::Everything => StateLoss::Votes,
            less => less,
        };
        (hard_state, forgot)
    }
}

/// The snapshot in a message of [`Engine::send_snapshot`]. None if it is malformed.
pub(crate) fn read(message: &Message) -> Option<LogSnapshot> {
    let mut state: Bytes = message.context.clone();
    if state.len() < 16 {
        return None;
    }
    let offset = Offset(state.get_i64_le());
    let next_offset = Offset(state.get_i64_le());
    let members = if message.reject {
        Some(members(&mut state)?)
    } else {
        None
    };
    let start = LogStart {
        index: LogIndex(message.index.checked_add(1)?),
        term_before: Term(message.log_term),
        offset,
    };
    let is_sound = offset.min(next_offset) >= Offset(0) && message.log_term <= message.term;
    is_sound.then_some(LogSnapshot {
        start,
        next_offset,
        state,
        members,
    })
}

fn members(state: &mut Bytes) -> Option<(LogIndex, Bytes)> {
    if state.len() < 12 {
        return None;
    }
    let index = LogIndex(state.get_u64_le());
    let bytes = state.get_u32_le();
    let bytes = usize::try_from(bytes)
        .ok()
        .filter(|bytes| *bytes <= state.len())?;
    let members = state.split_to(bytes);
    Configuration::decode(&members)
        .is_ok()
        .then_some((index, members))
}
