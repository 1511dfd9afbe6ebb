//! Produces a group's outputs: entries to append, messages, commits and leadership changes.

use corelog_base::{EntryKind, GroupId, HardState, LogEntry, LogIndex, Monotonic, Term};
use raft::prelude::{Entry as RaftEntry, HardState as RaftHardState};
use raft::{ProgressState, StateRole};

use crate::api::{ConsensusOutput, RaftRole};
use crate::catch_up::READ_BYTES_MAX;
use crate::durability::UnflushedReady;
use crate::engine::{GroupEngine, LeadershipView};

/// The divisor that shrinks the in-memory window for followers that are unreachable or catching up.
/// They would get the entire window at once, whereas reads from the log are throttled.
const LAGGING_WINDOW_DIVISOR: u64 = 32;

impl GroupEngine {
    /// Returns whether the group has outputs that can be collected now.
    pub(crate) fn has_ready(&self) -> bool {
        if let Some(proposed) = &self.fast_path {
            return !proposed.is_empty() || self.durable.index > self.applied;
        }
        if self.truncation_awaits_flush() {
            return false;
        }

        self.raw_node.has_ready()
            || self.raw_node.store().has_read_requests()
            || self.reported_leadership != Some(self.leadership())
            || self.can_resume_proposals()
            || self.early_apply_index() > self.applied
    }

    /// Returns whether the next append truncates the log, and must first wait for the writes in
    /// flight.
    ///
    /// The wait keeps [`crate::ConsensusInput::Persisted`] unambiguous. A truncated entry may come
    /// back, and terms may go backwards: the leader of term 3 may replace an entry of term 2 that
    /// no other replica has with one of term 1.
    fn truncation_awaits_flush(&self) -> bool {
        let Some(first) = self.raw_node.raft.raft_log.unstable_entries().first() else {
            return false;
        };

        let (last_stored, _) = self.raw_node.store().last_entry();
        let truncates = first.index <= last_stored.0;
        truncates && !self.durable.unflushed.is_empty()
    }

    /// Returns whether this leader has refused a proposal, and no leader transfer is in progress
    /// any more.
    fn can_resume_proposals(&self) -> bool {
        self.has_refused_proposal
            && self.is_leader()
            && self.raw_node.raft.lead_transferee.is_none()
    }

    /// Processes one raft-rs `Ready`, and adds the resulting outputs to `out`.
    /// `window_bytes_max` limits the entries that a leader keeps in memory for lagging followers.
    ///
    /// # Errors
    /// If an entry is malformed, or does not fit the local log.
    pub(crate) fn collect_outputs(
        &mut self,
        now: Monotonic,
        window_bytes_max: u64,
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        if self.fast_path.is_some() {
            return self.collect_fast_path_outputs(out);
        }

        self.request_catch_up_reads(out);
        if !self.raw_node.has_ready() {
            self.report_leadership(now, out);
            return self.apply_ahead_of_flush(now, out);
        }

        debug_assert!(
            !self.truncation_awaits_flush(),
            "the log is truncated only while no write is in flight"
        );
        let mut ready = self.raw_node.ready();
        let committed = ready.take_committed_entries();
        let entries = self.append_to_store(ready.take_entries())?;
        self.report_leadership(now, out);

        // A leader's messages need not wait for its own flush.
        let first_send = out.len();
        self.send(ready.take_messages(), out);
        if let Some(first) = entries.first()
            && first.term.0 == self.raw_node.raft.term
        {
            for output in out.iter_mut().skip(first_send) {
                if let ConsensusOutput::Send { message, .. } = output {
                    message.mark_newly_proposed(first.index);
                }
            }
        }

        let hard_state = match ready.hs() {
            Some(state) => self.hard_state_to_persist(state),
            None => None,
        };
        self.durable.unflushed.push_back(UnflushedReady {
            submitted_at: now,
            ready_number: ready.number(),
            last_index: entries.last().map(|entry| entry.index),
            hard_state,
            messages: ready.take_persisted_messages(),
        });
        if !entries.is_empty() || hard_state.is_some() {
            out.push(ConsensusOutput::Append { group: self.group, entries, hard_state });
        }
        self.raw_node.advance_append_async(ready);

        self.apply_committed(now, &committed, out)?;
        self.apply_ahead_of_flush(now, out)?;

        // A `Ready` that writes nothing gets no event from the log, so release it here.
        self.release_durable(out);
        self.shrink_window(window_bytes_max);
        Ok(())
    }

    /// Appends raft-rs entries to the in-memory store, and returns them as entries for the log.
    fn append_to_store(&mut self, entries: Vec<RaftEntry>) -> Result<Vec<LogEntry>, String> {
        if let Some(first) = entries.first() {
            // If the append truncates the log, the replaced indexes are no longer durable.
            let last_kept = LogIndex(first.index.saturating_sub(1));
            self.durable.index = self.durable.index.min(last_kept);
        }

        self.raw_node.mut_store().append(entries)
    }

    /// Returns the hard state to flush if the term or the vote has changed, and records it as
    /// submitted. A new commit index alone needs no flush.
    fn hard_state_to_persist(&mut self, state: &RaftHardState) -> Option<HardState> {
        let submitted = self.durable.submitted_hard_state;
        let state =
            HardState { term: Term(state.term), vote: state.vote, commit: LogIndex(state.commit) };
        if (submitted.term, submitted.vote) == (state.term, state.vote) {
            return None;
        }

        self.durable.submitted_hard_state = state;
        Some(state)
    }

    /// Delivers entries that are committed and locally durable, and applies any configurations
    /// among them.
    fn apply_committed(
        &mut self,
        now: Monotonic,
        committed: &[RaftEntry],
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        let Some(last) = committed.last().map(|entry| LogIndex(entry.index)) else {
            return Ok(());
        };

        let previously_applied = self.applied;
        if last > previously_applied {
            self.deliver_committed(last, true, out)?;
            self.apply_configurations(now, previously_applied, out)?;
        } else {
            // These entries were already delivered, ahead of the local flush.
            let group = self.group;
            out.push(ConsensusOutput::Durable { group, through: last });
        }

        self.raw_node.advance_apply_to(last.0);
        self.report_leader_ready(now, out);
        self.advance_reconfiguration(now);
        Ok(())
    }

    /// Returns the last committed entry that this leader may deliver without waiting for its own
    /// disk.
    ///
    /// raft-rs delivers committed entries only once they are durable locally, but a quorum of other
    /// disks is enough. The range ends before any configuration entry, which must be applied in
    /// step with raft-rs.
    fn early_apply_index(&self) -> LogIndex {
        let committed = LogIndex(self.raw_node.raft.raft_log.committed);
        // Metadata are never applied before they are durable locally, because a restart relies on
        // the local log.
        if !self.is_leader() || committed <= self.applied || self.group == GroupId::METADATA {
            return self.applied;
        }

        let store = self.raw_node.store();
        let mut last = self.applied;
        while last < committed
            && let Some(entry) = store.get(last.next().0)
            && entry.kind != EntryKind::Members
        {
            last = last.next();
        }
        last
    }

    /// Delivers the entries that other members have committed ahead of this leader's disk.
    fn apply_ahead_of_flush(
        &mut self,
        now: Monotonic,
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        let last = self.early_apply_index();
        if last > self.applied {
            self.deliver_committed(last, false, out)?;
            self.report_leader_ready(now, out);
        }
        Ok(())
    }

    /// Outputs the committed entries through `last` that have not been delivered yet.
    pub(crate) fn deliver_committed(
        &mut self,
        last: LogIndex,
        is_durable: bool,
        out: &mut Vec<ConsensusOutput>,
    ) -> Result<(), String> {
        debug_assert!(last > self.applied, "each entry is delivered once, in order");

        let store = self.raw_node.store();
        let entries = (self.applied.0 + 1..=last.0)
            .map(|index| store.get(index).cloned())
            .collect::<Option<Vec<LogEntry>>>()
            .ok_or("a committed entry is no longer in memory")?;

        self.commit_notice.record_commit(&entries);
        out.push(ConsensusOutput::Committed { group: self.group, entries, is_durable });
        self.applied = last;
        Ok(())
    }

    /// Outputs [`ConsensusOutput::LeaderReady`] once this leader's opening entry has been applied.
    fn report_leader_ready(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        if let Some(opening_index) = self.opening_index
            && opening_index <= self.applied
        {
            self.opening_index = None;
            self.members.update_caught_up_times(&self.raw_node, now);
            out.push(ConsensusOutput::LeaderReady { group: self.group });
        }
    }

    /// Evicts applied and durable entries from memory if all followers hold them, or if the window
    /// exceeds its limit. Even the last entry is evicted, because a batch pins the buffer that it
    /// arrived in.
    fn shrink_window(&mut self, window_bytes_max: u64) {
        // raft-rs still has to read the entries that were delivered ahead of the local flush.
        let applied_by_raft = LogIndex(self.raw_node.raft.raft_log.applied);
        let evictable = applied_by_raft.min(self.applied).min(self.durable.index);

        let mut unneeded = evictable;
        let mut needed_only_by_lagging = evictable;
        for (_, progress) in self.followers() {
            let match_index = LogIndex(progress.matched);
            unneeded = unneeded.min(match_index);
            let is_in_window = self.raw_node.store().reaches_back_to(progress.next_idx);
            if progress.state == ProgressState::Replicate && is_in_window {
                needed_only_by_lagging = needed_only_by_lagging.min(match_index);
            }
        }

        let store = self.raw_node.mut_store();
        store.evict_through(unneeded);
        store.evict_to_fit(window_bytes_max / LAGGING_WINDOW_DIVISOR, needed_only_by_lagging);
        store.evict_to_fit(window_bytes_max, evictable);
    }

    /// Outputs [`ConsensusOutput::Leadership`] if the term, leader or role has changed, or if this
    /// leader accepts proposals again after a refusal.
    fn report_leadership(&mut self, now: Monotonic, out: &mut Vec<ConsensusOutput>) {
        let current = self.leadership();
        let is_resumed = self.can_resume_proposals();
        if self.reported_leadership == Some(current) && !is_resumed {
            return;
        }

        let LeadershipView { term, leader_id, role } = current;
        let role = match role {
            StateRole::Leader => RaftRole::Leader,
            StateRole::Follower => RaftRole::Follower,
            StateRole::PreCandidate | StateRole::Candidate => RaftRole::Candidate,
        };
        let last = self.raw_node.store().last_entry().0;
        let log_end = self.raw_node.store().end_offset();

        let previous = self.reported_leadership.replace(current);
        let is_new_leader =
            previous.is_none_or(|view| view.term != term || view.role != StateRole::Leader);
        if role != RaftRole::Leader {
            self.opening_index = None;
        } else if is_new_leader || is_resumed {
            // The last entry is the opening one, or a later one of the same term.
            self.opening_index = Some(last);
        }
        self.has_refused_proposal = false;

        out.push(ConsensusOutput::Leadership {
            group: self.group,
            term: Term(term),
            leader: self.members.locate(leader_id),
            role,
            log_end,
        });
        self.report_leader_ready(now, out);
    }

    /// Outputs reads for the entries that followers need and that are no longer in memory.
    fn request_catch_up_reads(&mut self, out: &mut Vec<ConsensusOutput>) {
        for (from, waiter) in self.raw_node.mut_store().take_read_requests() {
            let is_new_read = self.catch_up_reads.add_waiter(from, waiter);
            if is_new_read {
                out.push(ConsensusOutput::ReadEntries {
                    group: self.group,
                    from,
                    bytes_max: READ_BYTES_MAX,
                });
            }
        }
    }

    /// Sends entries that were read from the log to the followers that wait for them. `entries` is
    /// empty if the read failed, and each follower is then retried on its next response.
    pub(crate) fn handle_entries_read(&mut self, from: LogIndex, mut entries: Vec<LogEntry>) {
        let waiters = self.catch_up_reads.finish(from);

        // A read may finish after an election or two. Entries that were truncated meanwhile must
        // not be sent.
        let store = self.raw_node.store();
        let current_count = entries
            .iter()
            .take_while(|entry| store.term_at(entry.index) == Some(entry.term))
            .count();
        entries.truncate(current_count);
        if entries.is_empty() {
            return;
        }

        // raft-rs takes the entries from the store, so they stay there for just these calls.
        self.raw_node.mut_store().set_catch_up_entries(entries);
        for waiter in waiters {
            self.raw_node.on_entries_fetched(waiter);
        }
        self.raw_node.mut_store().set_catch_up_entries(Vec::new());
    }
}
