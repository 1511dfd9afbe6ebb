//! What an engine has ready: entries to append, messages, what is committed, who leads.

use corelog_base::{Entry, EntryKind, GroupId, HardState, LogIndex, Monotonic, Term};
use raft::prelude::{Entry as RaftEntry, HardState as RaftState};
use raft::{ProgressState, StateRole};

use crate::api::{Out, Role};
use crate::catch_up::READ_BYTES_MAX;
use crate::durability::Unflushed;
use crate::engine::Engine;

/// One of so many parts of the window is kept for followers that are away or catch up. They would get all of it at
/// once, while what is read from the log for them is paced.
const LATE_PART: u64 = 32;

impl Engine {
    pub(crate) fn has_ready(&self) -> bool {
        if let Some(proposed) = &self.alone {
            return !proposed.is_empty() || self.durable.index > self.applied;
        }
        if self.must_wait() {
            return false;
        }
        self.node.has_ready()
            || self.node.store().wants()
            || self.said != Some(self.said_now())
            || self.may_lead_again()
            || self.decided() > self.applied
    }

    /// Entries are about to be cut off while some are not durable yet. The next append waits for
    /// them: then `Persisted` has one meaning at any time, also where terms go back (an entry of
    /// term 2 that nobody else has is replaced by one of term 1 from the leader of term 3), and
    /// where an entry that was cut off comes back.
    fn must_wait(&self) -> bool {
        let first = self.node.raft.raft_log.unstable_entries().first();
        let cuts = first.is_some_and(|first| first.index <= self.node.store().last().0.0);
        cuts && !self.durable.unflushed.is_empty()
    }

    fn may_lead_again(&self) -> bool {
        self.refused && self.leads() && self.node.raft.lead_transferee.is_none()
    }

    /// Takes what the engine has ready. `window_bytes_max` is what a leader may keep in memory for
    /// followers that lag.
    pub(crate) fn ready(
        &mut self,
        now: Monotonic,
        window_bytes_max: u64,
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        if self.alone.is_some() {
            return self.ready_alone(out);
        }
        self.ask_for_reads(out);
        if !self.node.has_ready() {
            self.say_leadership(now, out);
            return self.apply_decided(now, out);
        }
        let mut ready = self.node.ready();
        let committed = ready.take_committed_entries();
        let entries = self.append(ready.take_entries())?;
        self.say_leadership(now, out);
        let before = out.len();
        self.send(ready.take_messages(), out);
        if let Some(first) = entries
            .first()
            .filter(|first| first.term.0 == self.node.raft.term)
        {
            for sent in out.iter_mut().skip(before) {
                if let Out::Send { message, .. } = sent {
                    message.note_proposed(first.index);
                }
            }
        }
        let hard_state = ready.hs().and_then(|state| self.new_state(state));
        self.durable.unflushed.push_back(Unflushed {
            since: now,
            number: ready.number(),
            last: entries.last().map(|entry| entry.index),
            hard_state,
            messages: ready.take_persisted_messages(),
        });
        if !entries.is_empty() || hard_state.is_some() {
            out.push(Out::Append {
                group: self.group,
                entries,
                hard_state,
            });
        }
        self.node.advance_append_async(ready);
        self.apply(now, &committed, out)?;
        self.apply_decided(now, out)?;
        self.release(out);
        self.shrink_window(window_bytes_max);
        Ok(())
    }

    fn append(&mut self, entries: Vec<RaftEntry>) -> Result<Vec<Entry>, String> {
        if let Some(first) = entries.first() {
            let before = LogIndex(first.index.saturating_sub(1));
            self.durable.index = self.durable.index.min(before);
        }
        self.node.mut_store().append(entries)
    }

    /// What must be flushed: a new term or vote. The commit index goes along.
    fn new_state(&mut self, state: &RaftState) -> Option<HardState> {
        let given = self.durable.given;
        let state = HardState {
            term: Term(state.term),
            vote: state.vote,
            commit: LogIndex(state.commit),
        };
        if (given.term, given.vote) == (state.term, state.vote) {
            return None;
        }
        self.durable.given = state;
        Some(state)
    }

    fn apply(
        &mut self,
        now: Monotonic,
        committed: &[RaftEntry],
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let Some(last) = committed.last().map(|entry| LogIndex(entry.index)) else {
            return Ok(());
        };
        let before = self.applied;
        if last > before {
            self.apply_to(last, true, out)?;
            self.take_members(now, before, out)?;
        } else {
            let group = self.group;
            out.push(Out::Durable { group, upto: last });
        }
        self.node.advance_apply_to(last.0);
        self.open(now, out);
        self.change(now);
        Ok(())
    }

    /// Up to here the other members have decided without this leader's disk, which is late. The engine gives
    /// committed entries once they are durable here, but nobody has to wait for that. Only members change with
    /// the engine.
    fn decided(&self) -> LogIndex {
        let committed = LogIndex(self.node.raft.raft_log.committed);
        // Metadata are never known here before they are safe here: a start goes by them.
        if !self.leads() || committed <= self.applied || self.group == GroupId::METADATA {
            return self.applied;
        }
        let store = self.node.store();
        let is_plain = |index: &u64| {
            let entry = store.get(*index);
            entry.is_some_and(|entry| entry.kind != EntryKind::Members)
        };
        let plain = (self.applied.0 + 1..=committed.0).take_while(is_plain);
        plain.last().map_or(self.applied, LogIndex)
    }

    fn apply_decided(&mut self, now: Monotonic, out: &mut Vec<Out>) -> Result<(), String> {
        let decided = self.decided();
        if decided > self.applied {
            self.apply_to(decided, false, out)?;
            self.open(now, out);
        }
        Ok(())
    }

    /// Gives the committed entries that were not given yet, up to this one.
    pub(crate) fn apply_to(
        &mut self,
        last: LogIndex,
        is_durable: bool,
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let store = self.node.store();
        let indexes = self.applied.0 + 1..=last.0;
        let entries: Option<Vec<Entry>> = indexes.map(|i| store.get(i).cloned()).collect();
        out.push(Out::Committed {
            group: self.group,
            entries: entries.ok_or("a committed entry is not in the window")?,
            is_durable,
        });
        self.applied = last;
        Ok(())
    }

    /// Says that this leadership knows what is committed, once that is so.
    fn open(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.opening.is_some_and(|opening| opening <= self.applied) {
            self.opening = None;
            self.members.look(&self.node, now);
            out.push(Out::Ready { group: self.group });
        }
    }

    /// Forgets entries that nobody needs: applied, durable, and held by every follower, or more
    /// than the window holds. The data of the last entry goes too: a batch pins the buffer that it
    /// came in.
    fn shrink_window(&mut self, window_bytes_max: u64) {
        // The engine gives again what was decided before it was durable here.
        let given = LogIndex(self.node.raft.raft_log.applied);
        let done = given.min(self.applied).min(self.durable.index);
        let mut needless = done;
        let mut passed = done;
        for (_, progress) in self.followers() {
            let held = LogIndex(progress.matched);
            needless = needless.min(held);
            let is_in_window = self.node.store().reaches_back_to(progress.next_idx);
            if progress.state == ProgressState::Replicate && is_in_window {
                passed = passed.min(held);
            }
        }
        let store = self.node.mut_store();
        store.forget(needless);
        store.forget_beyond(window_bytes_max / LATE_PART, passed);
        store.forget_beyond(window_bytes_max, done);
    }

    fn say_leadership(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        let present = self.said_now();
        let again = self.may_lead_again();
        if self.said == Some(present) && !again {
            return;
        }
        let (term, leader, state) = present;
        let role = match state {
            StateRole::Leader => Role::Leader,
            StateRole::Follower => Role::Follower,
            _ => Role::Candidate,
        };
        let last = self.node.store().last().0;
        let log_end = self.node.store().end();
        let before = self.said.replace(present);
        let new = before.is_none_or(|(said, _, role)| said != term || role != StateRole::Leader);
        if role != Role::Leader {
            self.opening = None;
        } else if new || again {
            // The last entry is the opening one, or a later one of the same term.
            self.opening = Some(last);
        }
        self.refused = false;
        out.push(Out::Leadership {
            group: self.group,
            term: Term(term),
            leader: self.members.member(leader),
            role,
            log_end,
        });
        self.open(now, out);
    }

    /// Asks for entries that followers need and that are no longer in memory.
    fn ask_for_reads(&mut self, out: &mut Vec<Out>) {
        for (from, mark) in self.node.mut_store().take_wanted() {
            if self.fetches.want(from, mark) {
                out.push(Out::Read {
                    group: self.group,
                    from,
                    bytes_max: READ_BYTES_MAX,
                });
            }
        }
    }

    /// Entries that a follower needs have been read from the log; none if that failed, and then
    /// the follower is tried again by its next answer. A read may end after an election or two:
    /// what was cut off meanwhile is not this leader's to send.
    pub(crate) fn fetched(&mut self, from: LogIndex, mut entries: Vec<Entry>) {
        let marks = self.fetches.take(from);
        let is_present = |e: &Entry| self.node.store().term_at(e.index) == Some(e.term);
        let present = entries.iter().take_while(|entry| is_present(entry));
        entries.truncate(present.count());
        if entries.is_empty() {
            return;
        }
        self.node.mut_store().set_fetched(entries);
        for mark in marks {
            self.node.on_entries_fetched(mark);
        }
        self.node.mut_store().set_fetched(Vec::new());
    }
}
