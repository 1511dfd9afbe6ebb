//! What a replica may not act on before it is durable.

use std::collections::VecDeque;

use corelog_base::{HardState, LogIndex, Monotonic, Term};
use raft::prelude::Message;

use crate::api::Out;
use crate::engine::Engine;

pub(crate) struct Unflushed {
    pub(crate) since: Monotonic,
    pub(crate) number: u64,
    /// The last entry, if there are entries.
    pub(crate) last: Option<LogIndex>,
    /// Set if the term or the vote changed. A commit index may be lost.
    pub(crate) hard_state: Option<HardState>,
    pub(crate) messages: Vec<Message>,
}

pub(crate) struct Durable {
    /// In the order of the appends; the entries' indexes ascend, because an append that cuts off
    /// entries is only made when nothing is unflushed.
    pub(crate) unflushed: VecDeque<Unflushed>,
    /// The log is durable up to here.
    pub(crate) index: LogIndex,
    pub(crate) state: HardState,
    /// The term and vote that were last given to be flushed.
    pub(crate) given: HardState,
}

impl Durable {
    pub(crate) fn new(index: LogIndex, state: HardState) -> Self {
        Self {
            unflushed: VecDeque::new(),
            index,
            state,
            given: state,
        }
    }

    /// Since when entries wait for their flush.
    pub(crate) fn waits_since(&self) -> Option<Monotonic> {
        let entries = self.unflushed.iter().find(|waiting| waiting.last.is_some());
        entries.map(|waiting| waiting.since)
    }
}

impl Engine {
    /// Everything up to this entry is durable, if it is still the entry that the log has.
    pub(crate) fn persisted(&mut self, term: Term, index: LogIndex, out: &mut Vec<Out>) {
        if index > self.durable.index && self.node.store().term_at(index) == Some(term) {
            self.durable.index = index;
            self.release(out);
        }
    }

    pub(crate) fn state_persisted(&mut self, state: HardState, out: &mut Vec<Out>) {
        self.durable.state = state;
        self.release(out);
    }

    /// Lets the engine act on what has become durable.
    pub(crate) fn release(&mut self, out: &mut Vec<Out>) {
        let mut reached = None;
        let mut partly = false;
        while let Some(first) = self.durable.unflushed.front() {
            let entries = first.last.is_none_or(|last| last <= self.durable.index);
            let asked = first.hard_state;
            let state = asked.is_none_or(|asked| covers(self.durable.state, asked));
            if !entries || !state {
                partly = state;
                break;
            }
            if let Some(first) = self.durable.unflushed.pop_front() {
                reached = Some(first.number);
                self.send(first.messages, out);
            }
        }
        if let Some(number) = reached {
            self.node.on_persist_ready(number);
        }
        // Entries of one step may become durable one by one, and the log may wait with the later ones
        // for the earlier ones to commit.
        if partly && let Some(term) = self.node.store().term_at(self.durable.index) {
            let index = self.durable.index.0;
            self.node.raft.on_persist_entries(index, term.0);
        }
    }
}

/// Whether a hard state that is durable makes `asked` so: the term only grows, and in one term a
/// vote is given once.
fn covers(durable: HardState, asked: HardState) -> bool {
    durable.term > asked.term
        || (durable.term == asked.term && (durable.vote == asked.vote || asked.vote == 0))
}
