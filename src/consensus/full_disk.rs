//! Replication to followers whose disks are full up to their reserve.
//!
//! Such a follower reports its full disk in each response. The leader decides what to send, because
//! only the leader can determine whether a quorum needs the follower:
//!
//! - If the other voters are a quorum, the follower gets no batches. It then never receives the
//!   log-start entries behind them, so each heartbeat carries the leader's first offset in its
//!   *index* field.
//! - Otherwise the leader accepts no new records, and the follower gets the uncommitted entries.
//!   Without them no log start could commit, and nothing would free the disk.
//! - The follower always gets the metadata.

use std::time::Duration;

use corelog_base::{GroupId, Offset};
use raft::prelude::{EntryType, Message, MessageType};

use crate::engine::GroupEngine;
use crate::piggyback::Piggyback;
use crate::{Consensus, PeerMessage};

/// How far a silent follower's last contact may lag that of a follower with a full disk, before it
/// counts as unreachable. The margin is needed because all followers start out silent for a new
/// leader.
const SILENCE_MAX: Duration = Duration::from_millis(500);

impl Consensus {
    /// Returns the log start offset in a heartbeat from this replica's current leader. Returns
    /// `None` for any other sender, which may have different records at the same offsets.
    pub fn leader_log_start(&self, message: &PeerMessage) -> Option<Offset> {
        let heartbeat = &message.raft;
        if heartbeat.get_msg_type() != MessageType::MsgHeartbeat || heartbeat.index == 0 {
            return None;
        }

        let engine = self.groups.get(&message.group())?;
        let raft = &engine.raw_node.raft;
        let is_from_leader =
            (heartbeat.from, heartbeat.to, heartbeat.term) == (raft.leader_id, raft.id, raft.term);
        if !is_from_leader || engine.contradiction.refuses(heartbeat.from) {
            return None;
        }

        // A replica that has lost its state may hold a different history, until its log has been
        // matched with the leader's.
        let recovery = &engine.recovery;
        if recovery.state_loss.includes_votes() {
            let log = &raft.raft_log;
            let may_match =
                !recovery.is_forked && recovery.state_loss != crate::StateLoss::Everything;
            let is_matched = heartbeat.commit >= log.committed
                && log.match_term(heartbeat.commit, heartbeat.commit_term);
            if !may_match || !is_matched {
                return None;
            }
        }

        i64::try_from(heartbeat.index).ok().map(Offset)
    }

    /// Returns whether this replica leads, and has no quorum without a follower whose disk is full.
    pub fn quorum_lacks_space(&self, group: GroupId) -> bool {
        self.groups
            .get(&group)
            .is_some_and(|engine| engine.is_leader() && engine.quorum_lacks_space())
    }
}

impl GroupEngine {
    /// Returns whether replica `id` has reported that its disk is full.
    pub(crate) fn has_full_disk(&self, id: u64) -> bool {
        self.members.get(id).is_some_and(|peer| peer.status.is_disk_full)
    }

    /// Returns whether followers must get entries despite full disks: for the metadata, or if
    /// pending entries cannot commit without them.
    pub(crate) fn needs_full_followers(&self) -> bool {
        let log = &self.raw_node.raft.raft_log;
        let has_uncommitted = log.committed < log.last_index();
        self.group == GroupId::METADATA || (has_uncommitted && self.quorum_lacks_space())
    }

    /// Cuts `append` off at its first batch, if the receiver's disk is full and no quorum needs the
    /// receiver. raft-rs treats the batches as lost in transit, and resends them once there is
    /// space.
    pub(crate) fn withhold_batches(&self, append: &mut Message) {
        let Some(peer) = self.members.get(append.to) else {
            return;
        };
        if !peer.status.is_disk_full {
            return;
        }

        let is_needed = peer.is_voter && self.needs_full_followers();
        if !is_needed {
            limit_batches(append, 0);
        }
    }

    /// Returns whether a voter's disk is full, and the voters that can still write are not a
    /// quorum.
    fn quorum_lacks_space(&self) -> bool {
        let full_voters =
            self.members.others().filter(|peer| peer.is_voter && peer.status.is_disk_full);
        let Some(latest_contact) = full_voters.map(|peer| peer.last_contact).max() else {
            return false;
        };

        let has_writable_quorum = self.members.configuration().has_quorum(|voter| {
            if voter.id == self.raw_node.raft.id {
                return true;
            }
            let Some(peer) = self.members.get(voter.id) else {
                return false;
            };

            let is_unreachable =
                peer.is_silent && latest_contact.since(peer.last_contact) > SILENCE_MAX;
            !is_unreachable && !peer.status.is_disk_full && !peer.status.is_disk_stuck
        });
        !has_writable_quorum
    }
}

impl PeerMessage {
    /// Marks the sender's disk as full. Has no effect on a leader's message.
    pub fn set_disk_full(&mut self) {
        if let Piggyback::Member(member) = &mut self.piggyback {
            member.status.is_disk_full = true;
        }
    }

    /// Stores the committed log start offset in a heartbeat. Has no effect on other messages.
    pub fn set_log_start(&mut self, start: impl FnOnce() -> Option<Offset>) {
        if self.raft.get_msg_type() == MessageType::MsgHeartbeat {
            self.raft.index = start().and_then(|start| u64::try_from(start.0).ok()).unwrap_or(0);
        }
    }

    /// Truncates an append once its batches have reached `bytes_max`. This keeps no batch for 0,
    /// and otherwise at least one.
    pub fn limit_batches(&mut self, bytes_max: u64) {
        limit_batches(&mut self.raft, bytes_max);
    }
}

/// Truncates `append` at the first batch that is preceded by at least `bytes_left` bytes of
/// entries.
fn limit_batches(append: &mut Message, mut bytes_left: u64) {
    for (position, entry) in append.entries.iter().enumerate() {
        let is_batch = entry.get_entry_type() == EntryType::EntryNormal
            && entry.context.is_empty()
            && !entry.data.is_empty();
        if bytes_left == 0 && is_batch {
            append.entries.truncate(position);
            return;
        }

        bytes_left = bytes_left.saturating_sub(entry.data.len() as u64);
    }
}
