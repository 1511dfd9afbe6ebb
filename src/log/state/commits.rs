//! Journals commit indexes, which appends don't carry.
//!
//! Raft needs none of them after a restart. But a replica defends only committed entries against a leader that contradicts
//! them, as one does that a restored backup has helped to elect.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, EntryKind, GroupId};

use super::core::Core;

/// The groups that have committed more than their records say. None on a node that has never had a peer.
pub(super) type MovedCommits = Option<BTreeSet<GroupId>>;

impl Core {
    pub(crate) fn journal_commits(&mut self) {
        // On a full disk these records would use up the journal's headroom.
        if self.disk.is_full() || self.disk.is_stopping() || self.journal.has_carried() {
            return;
        }
        for group in self
            .moved_commits
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
        {
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            state.journaled.has_commit_moved = false;
            if state.is_removed() {
                continue;
            }

            // Two histories that differ only in their elections are no reason to wait for a person.
            let committed = state.tail.range(..state.place(state.committed.next()));
            let last = committed
                .map(|t| &t.entry)
                .rfind(|entry| entry.kind != EntryKind::Opening);
            if let Some(last) =
                last.filter(|last| last.index > state.hard_state.commit.max(state.settled.index))
            {
                state.hard_state.commit = last.index;
                self.queue_record(group);
            }
        }
    }

    /// Starts to track which groups have moved their commit index. At first all groups count.
    pub(crate) fn track_commits(&mut self) {
        self.moved_commits
            .get_or_insert_with(|| self.groups.keys().copied().collect_tree());
    }
}
