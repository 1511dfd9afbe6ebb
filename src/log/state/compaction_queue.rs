//! Groups that wait for a pass of compaction.

use std::collections::VecDeque;

use corelog_base::{GroupId, Offset, TimestampMs};

use crate::scheduler::DiskJob;

/// More groups than this ask again later.
const WAITING_MAX: usize = 1_024;

/// A group that asks for a pass.
pub(crate) struct Request {
    pub group: GroupId,
    /// The time that counts.
    pub now: TimestampMs,
    /// Open transactions may begin here.
    pub upto: Offset,
    /// The pass's share of the disk. It counts in the backlog while the pass waits.
    pub job: DiskJob,
}

/// At most one pass runs at a time on a core, because there is memory for one table of keys.
#[derive(Default)]
pub(crate) struct CompactionQueue {
    waiting: VecDeque<Request>,
    running: Option<GroupId>,
}

impl CompactionQueue {
    /// True if the queue was idle: the caller starts the task that works through it.
    #[must_use]
    pub(crate) fn push(&mut self, request: Request) -> bool {
        let mut waiting = self.waiting.iter().map(|waiting| waiting.group);
        // A group that has its pass now asks again when it is due again.
        let is_known = self.running == Some(request.group) || waiting.any(|g| g == request.group);
        if is_known || self.waiting.len() >= WAITING_MAX {
            return false;
        }
        let was_idle = self.running.is_none() && self.waiting.is_empty();
        self.waiting.push_back(request);
        was_idle
    }

    /// Ends the running pass, and gives the next one.
    pub(crate) fn next(&mut self) -> Option<Request> {
        let next = self.waiting.pop_front();
        self.running = next.as_ref().map(|request| request.group);
        next
    }

    /// The group was removed. A new group with its id asks for itself.
    pub(crate) fn forget(&mut self, group: GroupId) {
        self.waiting.retain(|waiting| waiting.group != group);
    }
}
