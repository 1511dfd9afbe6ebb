//! Buffers consecutive proposals, and passes them to raft-rs together.
//!
//! For each step, raft-rs sends one append to each follower, and each append is acknowledged. So
//! one step per proposal would cost four messages per batch with three replicas.
//!
//! *Invariant:* no other input reaches raft-rs while proposals are buffered.

use bytes::Bytes;
use corelog_base::{EntryKind, Offset};
use raft::prelude::{Entry as RaftEntry, Message, MessageType};

use crate::engine::GroupEngine;
use crate::store::encode_entry_context;

/// The size limit for the proposals of one raft-rs step. They must fit into one message, or the
/// rest would wait for the follower's response.
const STEP_BYTES_MAX: usize = 256 << 10;
/// An upper bound on the bytes that raft-rs counts for an entry in addition to its data.
const ENTRY_OVERHEAD_BYTES_MAX: usize = 64;

/// The accepted proposals that have not been passed to raft-rs yet.
#[derive(Default)]
pub(crate) struct ProposalBuffer {
    entries: Vec<RaftEntry>,
    /// The size of `entries`, including the overhead per entry.
    bytes: usize,
}

impl ProposalBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl GroupEngine {
    /// Accepts an entry for appending. Returns false if it is refused, because this replica does
    /// not lead or is transferring its leadership.
    ///
    /// On a follower, raft-rs would forward the proposal, and its outcome would be unknown. After
    /// one refusal, all proposals are refused until the leadership is reported again, because their
    /// offsets follow those of the refused entry.
    ///
    /// # Errors
    /// If the entry is malformed, or does not follow the last one.
    pub(crate) fn propose(
        &mut self,
        kind: EntryKind,
        base_offset: Offset,
        data: Bytes,
    ) -> Result<bool, String> {
        let is_on_fast_path = self.try_enter_fast_path();
        if is_on_fast_path && !self.needs_reconfiguration {
            self.propose_on_fast_path(kind, base_offset, data)?;
            return Ok(true);
        }
        if is_on_fast_path {
            // The fast path is draining, so that a new engine can change the members.
            self.has_refused_proposal = true;
            return Ok(false);
        }

        let is_leadership_reported = self.reported_leadership == Some(self.leadership());
        if !self.raft_accepts_proposals() || self.has_refused_proposal || !is_leadership_reported {
            self.has_refused_proposal = self.is_leader();
            return Ok(false);
        }

        let bytes = ENTRY_OVERHEAD_BYTES_MAX + data.len();
        if self.proposals.bytes + bytes > STEP_BYTES_MAX {
            self.step_proposals()?;
        }

        self.proposals.bytes += bytes;
        self.proposals.entries.push(RaftEntry {
            context: encode_entry_context(kind, base_offset),
            data,
            ..RaftEntry::default()
        });
        Ok(true)
    }

    /// Returns whether raft-rs would accept a proposal now.
    fn raft_accepts_proposals(&self) -> bool {
        let raft = &self.raw_node.raft;
        self.is_leader() && raft.lead_transferee.is_none() && raft.prs().get(raft.id).is_some()
    }

    /// Passes all buffered proposals to raft-rs in one step.
    ///
    /// # Errors
    /// If raft-rs refuses proposals that [`GroupEngine::propose`] has accepted.
    pub(crate) fn step_proposals(&mut self) -> Result<(), String> {
        if self.proposals.is_empty() {
            return Ok(());
        }

        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.raw_node.raft.id;
        message.entries = std::mem::take(&mut self.proposals).entries.into();

        self.raw_node
            .step(message)
            .map_err(|error| format!("Raft refused proposals that were already accepted: {error}"))
    }
}
