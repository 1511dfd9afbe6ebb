//! Produces a group's outputs: entries to append, messages, commits and leadership changes.

use corelog_base::{Entry, EntryKind, GroupId, HardState, LogIndex, Monotonic, Term};
use raft::prelude::{Entry as RaftEntry, HardState as RaftState};
use raft::{ProgressState, StateRole};

use crate::api::{Out, Role};
use crate::catch_up::READ_BYTES_MAX;
use crate::durability::Unflushed;
use crate::engine::{Engine, LeadershipView};

/// The divisor that shrinks the in-memory window for followers that are unreachable or catching up.
/// They would get the entire window at once, whereas reads from the log are throttled.
const LATE_PART/*>LAGGING_WINDOW_DIVISOR*/: u64 = 32;

impl Engine {
    /// Returns whether the group has outputs that can be collected now.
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

    /// Returns whether the next append truncates the log, and must first wait for the writes in
    /// flight.
    ///
    /// The wait keeps [`crate::In::Persisted`] unambiguous. A truncated entry may come back, and
    /// terms may go backwards: the leader of term 3 may replace an entry of term 2 that no other
    /// replica has with one of term 1.
    fn must_wait/*>truncation_awaits_flush*/(&self) -> bool {
        let first = self.node.raft.raft_log.unstable_entries().first();
        let truncates = first.is_some_and(|first| first.index <= self.node.store().last().0.0);
        truncates && !self.durable.unflushed.is_empty()
    }

    /// Returns whether this leader has refused a proposal, and no leader transfer is in progress
    /// any more.
    fn may_lead_again/*>can_resume_proposals*/(&self) -> bool {
        self.refused && self.leads() && self.node.raft.lead_transferee.is_none()
    }

    /// Processes one raft-rs `Ready`, and adds the resulting outputs to `out`. `window_bytes_max`
    /// limits the entries that a leader keeps in memory for lagging followers.
    ///
    /// # Errors
    /// If an entry is malformed, or does not fit the local log.
    pub(crate) fn ready/*>collect_outputs*/(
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
        let first_send = out.len();
        // A leader's messages need not wait for its own flush.
        self.send(ready.take_messages(), out);
        if let Some(first) = entries
            .first()
            .filter(|first| first.term.0 == self.node.raft.term)
        {
            for output in out.iter_mut().skip(first_send) {
                if let Out::Send { message, .. } = output {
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
        // A `Ready` that writes nothing gets no event from the log, so release it here.
        self.release(out);
        self.shrink_window(window_bytes_max);
        Ok(())
    }

    /// Appends raft-rs entries to the in-memory store, and returns them as entries for the log.
    fn append/*>append_to_store*/(&mut self, entries: Vec<RaftEntry>) -> Result<Vec<Entry>, String> {
        if let Some(first) = entries.first() {
            // If the append truncates the log, the replaced indexes are no longer durable.
            let last_kept = LogIndex(first.index.saturating_sub(1));
            self.durable.index = self.durable.index.min(last_kept);
        }
        self.node.mut_store().append(entries)
    }

    /// Returns the hard state to flush if the term or the vote has changed, and records it as
    /// submitted. A new commit index alone needs no flush.
    fn new_state/*>hard_state_to_persist*/(&mut self, state: &RaftState) -> Option<HardState> {
        let submitted = self.durable.given;
        let state = HardState {
            term: Term(state.term),
            vote: state.vote,
            commit: LogIndex(state.commit),
        };
        if (submitted.term, submitted.vote) == (state.term, state.vote) {
            return None;
        }
        self.durable.given = state;
        Some(state)
    }

    /// Delivers entries that are committed and locally durable, and applies any configurations
    /// among them.
    fn apply/*>apply_committed*/(
        &mut self,
        now: Monotonic,
        committed: &[RaftEntry],
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let Some(last) = committed.last().map(|entry| LogIndex(entry.index)) else {
            return Ok(());
        };
        let previously_applied = self.applied;
        if last > previously_applied {
            self.apply_to(last, true, out)?;
            self.take_members(now, previously_applied, out)?;
        } else {
            // These entries were already delivered, ahead of the local flush.
            let group = self.group;
            out.push(Out::Durable { group, upto: last });
        }
        self.node.advance_apply_to(last.0);
        self.open(now, out);
        self.change(now);
        Ok(())
    }

    /// Returns the last committed entry that this leader may deliver without waiting for its own
    /// disk.
    ///
    /// raft-rs delivers committed entries only once they are durable locally, but a quorum of other
    /// disks is enough. The range ends before any configuration entry, which must be applied in
    /// step with raft-rs.
    fn decided/*>early_apply_index*/(&self) -> LogIndex {
        let committed = LogIndex(self.node.raft.raft_log.committed);
        // Metadata are never applied before they are durable locally, because a restart relies on
        // the local log.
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

    /// Delivers the entries that other members have committed ahead of this leader's disk.
    fn apply_decided/*>apply_ahead_of_flush*/(&mut self, now: Monotonic, out: &mut Vec<Out>) -> Result<(), String> {
        let last = self.decided();
        if last > self.applied {
            self.apply_to(last, false, out)?;
            self.open(now, out);
        }
        Ok(())
    }

    /// Outputs the committed entries through `last` that have not been delivered yet.
    pub(crate) fn apply_to/*>deliver_committed*/(
        &mut self,
        last: LogIndex,
        is_durable: bool,
        out: &mut Vec<Out>,
    ) -> Result<(), String> {
        let store = self.node.store();
        let indexes = self.applied.0 + 1..=last.0;
        let entries: Option<Vec<Entry>> = indexes.map(|index| store.get(index).cloned()).collect();
        out.push(Out::Committed {
            group: self.group,
            entries: entries.ok_or("a committed entry is no longer in memory")?,
            is_durable,
        });
        self.applied = last;
        Ok(())
    }

    /// Outputs [`Out::Ready`] once this leader's opening entry has been applied.
    fn open/*>report_leader_ready*/(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        if self.opening.is_some_and(|opening| opening <= self.applied) {
            self.opening = None;
            self.members.look(&self.node, now);
            out.push(Out::Ready { group: self.group });
        }
    }

    /// Evicts applied and durable entries from memory if all followers hold them, or if the window
    /// exceeds its limit. Even the last entry is evicted, because a batch pins the buffer that it
    /// arrived in.
    fn shrink_window(&mut self, window_bytes_max: u64) {
        // raft-rs still has to read the entries that were delivered ahead of the local flush.
        let applied_by_raft = LogIndex(self.node.raft.raft_log.applied);
        let evictable = applied_by_raft.min(self.applied).min(self.durable.index);
        let mut unneeded = evictable;
        let mut needed_only_by_lagging = evictable;
        for (_, progress) in self.followers() {
            let match_index = LogIndex(progress.matched);
            unneeded = unneeded.min(match_index);
            let is_in_window = self.node.store().reaches_back_to(progress.next_idx);
            if progress.state == ProgressState::Replicate && is_in_window {
                needed_only_by_lagging = needed_only_by_lagging.min(match_index);
            }
        }
        let store = self.node.mut_store();
        store.forget(unneeded);
        store.forget_beyond(window_bytes_max / LATE_PART, needed_only_by_lagging);
        store.forget_beyond(window_bytes_max, evictable);
    }

    /// Outputs [`Out::Leadership`] if the term, leader or role has changed, or if this leader
    /// accepts proposals again after a refusal.
    fn say_leadership/*>report_leadership*/(&mut self, now: Monotonic, out: &mut Vec<Out>) {
        let current = self.said_now();
        let is_resumed = self.may_lead_again();
        if self.said == Some(current) && !is_resumed {
            return;
        }
        let LeadershipView { term, leader_id, role } = current;
        let role = match role {
            StateRole::Leader => Role::Leader,
            StateRole::Follower => Role::Follower,
            _ => Role::Candidate,
        };
        let last = self.node.store().last().0;
        let log_end = self.node.store().end();
        let previous = self.said.replace(current);
        let is_new_leader = previous.is_none_or(|view| view.term != term || view.role != StateRole::Leader);
        if role != Role::Leader {
            self.opening = None;
        } else if is_new_leader || is_resumed {
            // The last entry is the opening one, or a later one of the same term.
            self.opening = Some(last);
        }
        self.refused = false;
        out.push(Out::Leadership {
            group: self.group,
            term: Term(term),
            leader: self.members.member(leader_id),
            role,
            log_end,
        });
        self.open(now, out);
    }

    /// Outputs reads for the entries that followers need and that are no longer in memory.
    fn ask_for_reads/*>request_catch_up_reads*/(&mut self, out: &mut Vec<Out>) {
        for (from, waiter) in self.node.mut_store().take_wanted() {
            if self.fetches.want(from, waiter) {
                out.push(Out::Read {
                    group: self.group,
                    from,
                    bytes_max: READ_BYTES_MAX,
                });
            }
        }
    }

    /// Sends entries that were read from the log to the followers that wait for them. `entries` is
    /// empty if the read failed, and each follower is then retried on its next response.
    pub(crate) fn fetched/*>handle_entries_read*/(&mut self, from: LogIndex, mut entries: Vec<Entry>) {
        let waiters = self.fetches.take(from);
        // A read may finish after an election or two. Entries that were truncated meanwhile must
        // not be sent.
        let is_current = |entry: &Entry| self.node.store().term_at(entry.index) == Some(entry.term);
        let current = entries.iter().take_while(|entry| is_current(entry));
        entries.truncate(current.count());
        if entries.is_empty() {
            return;
        }
        // raft-rs takes the entries from the store, so they stay there for just these calls.
        self.node.mut_store().set_fetched(entries);
        for waiter in waiters {
            self.node.on_entries_fetched(waiter);
        }
        self.node.mut_store().set_fetched(Vec::new());
    }
}
