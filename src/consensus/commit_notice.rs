//! Followers hear soon of what is committed, without a message for each commit.

use std::time::Duration;

use corelog_base::Monotonic;
use raft::ProgressState;

use crate::engine::Engine;

/// A commit goes along with the next entries, if there are any within this time.
const QUIET: Duration = Duration::from_millis(2);

/// A commit that some follower was not told: until when it waits for entries, and its index.
#[derive(Default)]
pub(crate) struct CommitNotice(Option<(Monotonic, u64)>);

impl CommitNotice {
    pub(crate) fn due(&self) -> Option<Monotonic> {
        self.0.map(|(at, _)| at)
    }
}

impl Engine {
    /// After each turn.
    pub(crate) fn note_commit(&mut self, now: Monotonic) {
        if self.commit_notice.0.is_some() || self.members.is_lone() || !self.leads() {
            return;
        }
        let committed = self.node.raft.raft_log.committed;
        if self.members.others().any(|peer| peer.told < committed) {
            self.commit_notice.0 = Some((now + QUIET, committed));
        }
    }

    /// No entries have taken the commit along: the followers get an append without any. One that
    /// does not take entries at present hears of it by the next heartbeat.
    pub(crate) fn send_commit_notice(&mut self, now: Monotonic) {
        let Some((_, committed)) = self.commit_notice.0.take() else {
            return;
        };
        if !self.leads() {
            return;
        }
        let untold = self.members.others().filter(|peer| peer.told < committed);
        let untold: Vec<u64> = untold.map(|peer| peer.member.id).collect();
        for id in untold {
            let raft = &mut self.node.raft;
            let progress = raft.prs().get(id);
            if progress.is_some_and(|progress| progress.state == ProgressState::Replicate) {
                raft.send_append(id);
            }
            let now_committed = raft.raft_log.committed;
            if let Some(peer) = self.members.get_mut(id) {
                peer.told = now_committed;
            }
        }
        self.note_commit(now);
    }
}
