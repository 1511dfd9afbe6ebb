//! Proposals that follow each other are given to the engine together.
//!
//! The engine sends an append to each follower for each of its steps, and each is acknowledged. So a step for each
//! proposal would cost four messages per batch. *Invariant:* nothing else reaches the engine while proposals wait here.

use bytes::Bytes;
use corelog_base::{EntryKind, Offset};
use raft::prelude::{Entry as RaftEntry, Message, MessageType};

use crate::engine::Engine;
use crate::store::context;

/// Of one step. It must fit into one message, or the rest would wait for the follower's answer.
const STEP_BYTES_MAX: usize = 256 << 10;
/// The engine counts no more than this for an entry, beside its data.
const ENTRY_BYTES_MAX: usize = 64;

#[derive(Default)]
pub(crate) struct Proposals {
    entries: Vec<RaftEntry>,
    bytes: usize,
}

impl Proposals {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

impl Engine {
    /// False if this replica does not lead, or is handing over: nothing was taken. A follower's
    /// engine would forward it, and nobody could say what became of it. Once one was refused, so
    /// are those that were made before whoever proposes hears of it: their offsets follow on it.
    ///
    /// # Errors
    /// It is no entry that could follow the last.
    pub(crate) fn propose(
        &mut self,
        kind: EntryKind,
        base: Offset,
        data: Bytes,
    ) -> Result<bool, String> {
        if self.is_alone() && !self.wants_change {
            self.propose_alone(kind, base, data)?;
            return Ok(true);
        }
        if self.alone.is_some() {
            self.refused = true;
            return Ok(false);
        }
        if !self.takes_proposals() || self.refused || self.said != Some(self.said_now()) {
            self.refused = self.leads();
            return Ok(false);
        }
        let bytes = ENTRY_BYTES_MAX + data.len();
        if self.proposals.bytes + bytes > STEP_BYTES_MAX {
            self.step_proposals()?;
        }
        self.proposals.bytes += bytes;
        self.proposals.entries.push(RaftEntry {
            context: context(kind, base),
            data,
            ..RaftEntry::default()
        });
        Ok(true)
    }

    /// The engine's own conditions.
    fn takes_proposals(&self) -> bool {
        let raft = &self.node.raft;
        self.leads() && raft.lead_transferee.is_none() && raft.prs().get(raft.id).is_some()
    }

    /// # Errors
    /// If the engine refuses what [`Engine::propose`] has taken.
    pub(crate) fn step_proposals(&mut self) -> Result<(), String> {
        if self.proposals.is_empty() {
            return Ok(());
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.node.raft.id;
        message.entries = std::mem::take(&mut self.proposals).entries.into();
        let stepped = self.node.step(message);
        stepped.map_err(|error| format!("proposals were taken, and then refused: {error}"))
    }
}
