//! Groups that wait for a pass of compaction.

use std::collections::VecDeque;

use corelog_base::{GroupId, Offset, TimestampMs};

use crate::scheduler::DiskJob;

/// The maximum number of queued requests. Further groups repeat their request later.
const WAITING_MAX: usize = 1_024;

/// A request for one pass of compaction over a group.
pub(crate) struct CompactionRequest {
    pub group: GroupId,
    /// The time against which the ages of records are measured.
    pub now: TimestampMs,
    /// The offset from which records may belong to open transactions.
    pub stable_end: Offset,
    /// The scheduler job that paces the pass. It counts in the backlog while the pass waits.
    pub job: DiskJob,
}

/// The groups that wait for compaction. One pass runs at a time per core, because there is memory
/// for one key table.
#[derive(Default)]
pub(crate) struct CompactionQueue {
    waiting: VecDeque<CompactionRequest>,
    /// The group that is being compacted.
    running: Option<GroupId>,
}

impl CompactionQueue {
    /// Queues a request, unless it is a duplicate or the queue is full. Returns true if the queue
    /// was idle, so that the caller must start the compaction task.
    #[must_use]
    pub(crate) fn push(&mut self, request: CompactionRequest) -> bool {
        let mut waiting = self.waiting.iter().map(|waiting| waiting.group);
        // A group that is being compacted repeats its request when it is due again.
        let is_duplicate =
            self.running == Some(request.group) || waiting.any(|g| g == request.group);
        if is_duplicate || self.waiting.len() >= WAITING_MAX {
            return false;
        }
        let was_idle = self.running.is_none() && self.waiting.is_empty();
        self.waiting.push_back(request);
        was_idle
    }

    /// Ends the running pass, and returns the next request, which then counts as running.
    pub(crate) fn start_next(&mut self) -> Option<CompactionRequest> {
        let next = self.waiting.pop_front();
        self.running = next.as_ref().map(|request| request.group);
        next
    }

    /// Drops the request of a removed group, so that a new group with its id doesn't inherit it.
    pub(crate) fn cancel(&mut self, group: GroupId) {
        self.waiting.retain(|waiting| waiting.group != group);
    }
}
