//! The state that a group keeps between two reads of its segments.

use corelog_base::{LogIndex, Offset};

/// Detects sequential readers of one group, and keeps two tasks from loading the same maps.
#[derive(Default)]
pub(crate) struct ReadState {
    /// A background task reads the maps of the segments whose ends are not known.
    is_loading_ends: bool,
    /// The offset after the last batch that was read from disk.
    next_offset: Offset,
    /// The index after the last entry that was read from disk.
    next_index: LogIndex,
}

impl ReadState {
    /// Returns the state for the log that a snapshot puts in this one's place. A task that loads
    /// segment ends keeps running.
    pub(super) fn after_snapshot(&self) -> Self {
        Self {
            is_loading_ends: self.is_loading_ends,
            ..Self::default()
        }
    }

    /// Returns whether a read of batches at `from` continues the previous one, so that read-ahead
    /// pays off.
    pub(crate) fn continues_batches(&self, from: Offset) -> bool {
        self.next_offset == from
    }

    /// Returns whether a read of entries at `from` continues the previous one.
    pub(crate) fn continues_entries(&self, from: LogIndex) -> bool {
        self.next_index == from
    }

    /// Records that a read of batches has ended before `next_offset`.
    pub(crate) fn record_batches_read(&mut self, next_offset: Offset) {
        self.next_offset = next_offset;
    }

    /// Records that a read of entries has ended before `next_index`.
    pub(crate) fn record_entries_read(&mut self, next_index: LogIndex) {
        self.next_index = next_index;
    }

    /// Claims the loading of segment ends. Returns false if another task has claimed it.
    #[must_use]
    pub(crate) fn begin_loading_ends(&mut self) -> bool {
        !std::mem::replace(&mut self.is_loading_ends, true)
    }

    /// Releases the claim on loading segment ends. There may be none, if the group was removed and
    /// created again.
    pub(crate) fn finish_loading_ends(&mut self) {
        self.is_loading_ends = false;
    }
}
