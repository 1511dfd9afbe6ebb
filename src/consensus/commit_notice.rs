//! When followers learn of a commit.
//!
//! The next append or heartbeat carries the commit index. A *commit notice* is an empty append that
//! carries it sooner. With their responses, notices double the messages of a batch. So under
//! [`CommitPolicy::Deferred`], a follower gets one only in these cases:
//!
//! | case | why |
//! |---|---|
//! | the follower reports that it awaits commits | it has readers, lacks memory, or stops |
//! | the entry is no batch | it opens a term, or changes members, log start, role or tier state |
//! | the leader has resigned | it may send no further heartbeat |
//!
//! No entry of the metadata is a batch. raft-rs sends their commit without any delay.
//!
//! A follower reports that it awaits commits in each response, so its acknowledgement requests the
//! notice. For entries that it has already acknowledged, it sends a heartbeat response unasked.

use std::time::Duration;

use corelog_base::{EntryKind, LogEntry, Monotonic};
use raft::ProgressState;

use crate::api::ConsensusOutput;
use crate::engine::GroupEngine;
use crate::members::PeerState;
use crate::message::PeerMessage;
use crate::piggyback::Piggyback;

/// How long a new commit index waits for an append to carry it, before it is sent on its own.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(2);

/// Which followers get a message of its own for a new commit index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CommitPolicy {
    /// All followers, because some may run a version that cannot request it.
    #[default]
    Prompt,
    /// Only those that need it before the next append or heartbeat.
    Deferred,
}

/// The state from which a leader decides when to send its commit index.
#[derive(Default)]
pub(crate) struct CommitNotice {
    pub(crate) policy: CommitPolicy,
    /// The deadline and the value of a commit index that a follower still needs.
    pending: Option<(Monotonic, u64)>,
    /// The index of the last committed entry that is no batch.
    last_urgent: u64,
}

impl CommitNotice {
    /// Returns when the pending commit index must be sent, if there is one.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        self.pending.map(|(deadline, _)| deadline)
    }

    /// Records which of the newly committed `entries` all followers must apply promptly.
    pub(crate) fn record_commit(&mut self, entries: &[LogEntry]) {
        if let Some(urgent) = entries.iter().rfind(|entry| entry.kind != EntryKind::Batch) {
            self.last_urgent = urgent.index.0;
        }
    }
}

impl GroupEngine {
    /// Schedules a commit notice if a follower needs one. Called after each turn.
    pub(crate) fn schedule_commit_notice(&mut self, now: Monotonic) {
        if self.commit_notice.pending.is_some() || !self.is_leader() {
            return;
        }

        let committed = self.raw_node.raft.raft_log.committed;
        if self.members.others().any(|peer| self.needs_notice(peer, committed)) {
            self.commit_notice.pending = Some((now + COMMIT_NOTICE_DELAY, committed));
        }
    }

    /// Sends the pending commit notice to each follower that still needs it.
    pub(crate) fn send_commit_notices(&mut self, now: Monotonic) {
        let Some((_, committed)) = self.commit_notice.pending.take() else {
            return;
        };
        if !self.is_leader() {
            return;
        }

        let outdated: Vec<u64> = self
            .members
            .others()
            .filter(|peer| self.needs_notice(peer, committed))
            .map(|peer| peer.member.id)
            .collect();
        for id in outdated {
            self.send_commit_notice(id);
        }

        // The commit index may have advanced again for the followers that were skipped.
        self.schedule_commit_notice(now);
    }

    /// Sends a commit notice without delay, if the heartbeat response of follower `id` has
    /// requested one.
    pub(crate) fn answer_commit_request(&mut self, id: u64) {
        let committed = self.raw_node.raft.raft_log.committed;
        if let Some(peer) = self.members.get(id)
            && peer.status.awaits_commits
            && peer.commit_sent < committed
        {
            self.send_commit_notice(id);
        }
    }

    /// Requests the commit index from the leader, if this follower has entries that may be
    /// committed. The message counts as a request only if it reports that commits are awaited.
    pub(crate) fn request_commit(&mut self, out: &mut Vec<ConsensusOutput>) {
        let log = &self.raw_node.raft.raft_log;
        let has_uncommitted = log.committed < log.last_index();
        let is_deferred = self.commit_notice.policy == CommitPolicy::Deferred;
        if is_deferred && has_uncommitted && !self.is_leader() {
            self.send_status_to_leader(out);
        }
    }

    /// Returns whether this replica awaits commits for a reason that consensus knows of. One that
    /// has resigned is about to close its log, which settles only committed entries.
    pub(crate) fn awaits_commits(&self) -> bool {
        self.commit_notice.policy == CommitPolicy::Deferred && self.election.has_resigned()
    }

    /// Returns whether `peer` has not been sent the index `committed`, and cannot wait for the next
    /// append or heartbeat.
    fn needs_notice(&self, peer: &PeerState, committed: u64) -> bool {
        if peer.commit_sent >= committed {
            return false;
        }

        self.commit_notice.policy == CommitPolicy::Prompt
            || peer.status.awaits_commits
            || peer.commit_sent < self.commit_notice.last_urgent
            || self.election.has_resigned()
    }

    /// Sends follower `id` an empty append. A follower that currently accepts no entries gets the
    /// commit index with the next heartbeat.
    fn send_commit_notice(&mut self, id: u64) {
        let raft = &mut self.raw_node.raft;
        if let Some(progress) = raft.prs().get(id)
            && progress.state == ProgressState::Replicate
        {
            raft.send_append(id);
        }

        if let Some(peer) = self.members.get_mut(id) {
            peer.commit_sent = raft.raft_log.committed;
        }
    }
}

impl PeerMessage {
    /// Reports to the leader whether the sender needs each commit promptly. `is_awaiting` is not
    /// called for a leader's message.
    pub fn set_awaits_commits(&mut self, is_awaiting: impl FnOnce() -> bool) {
        if let Piggyback::Member(member) = &mut self.piggyback {
            member.status.awaits_commits |= is_awaiting();
        }
    }
}
