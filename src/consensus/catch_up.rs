//! Reads from the log for followers whose entries are no longer in memory.

use std::ops::Range;

use corelog_base::{LogIndex, NodeId};
use raft::{GetEntriesContext, Progress, ProgressState};

use crate::engine::Engine;
use crate::members::Peer;

/// Of one read, unless one entry is larger. Small, because what producers write waits behind it: on the way to the
/// follower, and at its disk.
pub(crate) const READ_BYTES_MAX: u32 = 256 << 10;
/// Followers that wait for one read. One more is tried again by its next answer.
const MARKS_MAX: usize = 8;
/// Reads under way for one group.
const READS_MAX: usize = 8;

struct Fetch {
    from: LogIndex,
    /// The engine's own marks of who waits.
    marks: Vec<GetEntriesContext>,
}

/// The reads under way. The engine asks again at each answer of a follower: what is under way is
/// not read twice.
#[derive(Default)]
pub(crate) struct Fetches(Vec<Fetch>);

impl Fetches {
    /// True if this read must be started.
    #[must_use]
    pub(crate) fn want(&mut self, from: LogIndex, mark: GetEntriesContext) -> bool {
        if let Some(fetch) = self.0.iter_mut().find(|fetch| fetch.from == from) {
            if fetch.marks.len() < MARKS_MAX {
                fetch.marks.push(mark);
            }
            return false;
        }
        if self.0.len() == READS_MAX {
            return false;
        }
        let marks = vec![mark];
        self.0.push(Fetch { from, marks });
        true
    }

    /// A read has ended: who waits for it.
    pub(crate) fn take(&mut self, from: LogIndex) -> Vec<GetEntriesContext> {
        let at = self.0.iter().position(|fetch| fetch.from == from);
        at.map_or_else(Vec::new, |at| self.0.swap_remove(at).marks)
    }
}

impl Engine {
    /// The nodes of the followers whose next entry is this one. Voters come first.
    pub(crate) fn awaits(&self, index: LogIndex) -> Vec<NodeId> {
        let followers = self.followers();
        let found = followers.filter(|(_, progress)| progress.next_idx == index.0);
        found.map(|(peer, _)| peer.member.node).collect()
    }

    /// Whether these entries were sent to a follower that is there, and has neither acknowledged nor refused them.
    pub(crate) fn are_underway(&self, entries: &Range<LogIndex>) -> bool {
        let first = entries.start.0;
        let end = entries.end.0;
        // A full follower may never get them, and its metadata must not wait for that.
        let mut there = self
            .followers()
            .filter(|(peer, _)| peer.is_there() && !peer.status.is_full);
        there.any(|(_, progress)| match progress.state {
            ProgressState::Replicate => progress.matched + 1 < end && end <= progress.next_idx,
            // A probe is sent again until it is answered, so its first entry stays the next one.
            _ => progress.next_idx == first,
        })
    }

    /// None unless this replica leads.
    pub(crate) fn followers(&self) -> impl Iterator<Item = (&Peer, &Progress)> {
        let others = self.members.others().filter(|_| self.leads());
        others.filter_map(|peer| {
            let progress = self.node.raft.prs().get(peer.member.id)?;
            Some((peer, progress))
        })
    }
}
