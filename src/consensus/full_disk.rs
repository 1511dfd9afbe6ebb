//! Followers whose disks are full up to their reserve.
//!
//! Such a follower says so in each answer. Its leader decides what it still gets, because only the leader knows whether a
//! quorum needs it:
//!
//! - If the other voters are a quorum, it gets no batches. It never sees the log starts behind them, so each heartbeat
//!   names the leader's first offset in its *index*. Older versions send 0 there, and don't read it.
//! - Otherwise the leader takes no new records, and the follower gets what waits for a commit. Without that, no log start
//!   could commit, and nothing would free the disk.
//! - It always gets the metadata.

use std::time::Duration;

use corelog_base::{GroupId, Offset};
use raft::prelude::{Entry, EntryType, Message, MessageType};

use crate::engine::Engine;
use crate::members::Peer;
use crate::piggyback::Piggyback;
use crate::{Consensus, PeerMessage};

/// All followers are silent to a new leader. One counts as away once a full one was heard so much later.
const SILENCE_MAX: Duration = Duration::from_millis(500);

impl Consensus {
    /// The log start that a heartbeat names, if it comes from the leader that this replica follows. Any other sender may have
    /// other records at the same offsets.
    pub fn leaders_start(&self, message: &PeerMessage) -> Option<Offset> {
        let m = &message.raft;
        if m.get_msg_type() != MessageType::MsgHeartbeat || m.index == 0 {
            return None;
        }
        let engine = self.groups.get(&message.group())?;
        let raft = &engine.node.raft;
        let follows = (m.from, m.to, m.term) == (raft.leader_id, raft.id, raft.term);
        let start = Offset(i64::try_from(m.index).ok()?);
        // The log of a replica without its state may be of another history, until the leader has matched it.
        let log = &raft.raft_log;
        let is_matched = m.commit >= log.committed && log.match_term(m.commit, m.commit_term);
        let lost = &engine.lost_state;
        let may_match = !lost.is_forked && lost.forgot != crate::StateLoss::Everything;
        let is_same = is_matched && may_match || !lost.forgot.is_state();
        (follows && is_same && !engine.contradiction.refuses(m.from)).then_some(start)
    }

    /// Whether this replica leads, and has no quorum without a follower whose disk is full.
    pub fn lacks_space(&self, group: GroupId) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|engine| engine.leads() && engine.lacks_space())
    }
}

impl Engine {
    pub(crate) fn is_full(&self, id: u64) -> bool {
        self.members.get(id).is_some_and(|peer| peer.status.is_full)
    }

    pub(crate) fn needs_full_followers(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.group == GroupId::METADATA || log.committed < log.last_index() && self.lacks_space()
    }

    /// To the engine, the batches are lost on their way. It sends them again when the follower has room.
    pub(crate) fn withhold_batches(&self, append: &mut Message) {
        let may_be_needed = || {
            self.members
                .get(append.to)
                .is_some_and(|peer| peer.is_voter)
        };
        if self.is_full(append.to) && !(may_be_needed() && self.needs_full_followers()) {
            limit_batches(append, 0);
        }
    }

    fn lacks_space(&self) -> bool {
        let full = self
            .members
            .others()
            .filter(|peer| peer.is_voter && peer.status.is_full);
        let Some(heard) = full.map(|peer| peer.heard).max() else {
            return false;
        };
        let stores = |peer: &Peer| {
            let is_away = peer.is_silent && heard.since(peer.heard) > SILENCE_MAX;
            !is_away && !peer.status.is_full && !peer.status.is_stuck
        };
        !self.members.configuration().has_quorum(|voter| {
            voter.id == self.node.raft.id || self.members.get(voter.id).is_some_and(stores)
        })
    }
}

impl PeerMessage {
    /// Says that this node's disk is full, unless it speaks as a leader.
    pub fn set_full(&mut self) {
        if let Piggyback::Member(member) = &mut self.piggyback {
            member.status.is_full = true;
        }
    }

    /// Lets a heartbeat name the committed log start. Other messages stay as they are.
    pub fn set_log_start(&mut self, start: impl FnOnce() -> Option<Offset>) {
        if self.raft.get_msg_type() == MessageType::MsgHeartbeat {
            self.raft.index = start()
                .and_then(|start| u64::try_from(start.0).ok())
                .unwrap_or(0);
        }
    }

    /// Ends an append once its batches have reached this size. So it keeps none for 0, and otherwise at least one.
    pub fn limit_batches(&mut self, bytes: u64) {
        limit_batches(&mut self.raft, bytes);
    }
}

fn limit_batches(append: &mut Message, mut bytes: u64) {
    let is_batch = |entry: &Entry| {
        entry.get_entry_type() == EntryType::EntryNormal
            && entry.context.is_empty()
            && !entry.data.is_empty()
    };
    let is_beyond = |entry: &Entry| {
        let is_reached = bytes == 0;
        bytes = bytes.saturating_sub(entry.data.len() as u64);
        is_reached && is_batch(entry)
    };
    if let Some(first) = append.entries.iter().position(is_beyond) {
        append.entries.truncate(first);
    }
}
