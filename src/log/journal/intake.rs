//! How entries, group records and barriers get into the next frame.
//!
//! There are two queues. The *backlog* has what was appended, in its order. *Carried* items go first: a release of an old
//! file waits for them, and the backlog may in turn wait for that release.

use std::collections::VecDeque;
use std::ops::Range;

use corelog_base::{GroupId, HardState, Key, LogIndex, Term};
use corelog_rt::local::Sender;

use super::state::Journal;

/// Something that waits to be put into a frame.
pub(crate) enum Item {
    /// Skipped if the entry was cut off meanwhile.
    Entry {
        group: Key,
        index: LogIndex,
        term: Term,
    },
    /// The group's record as it is when it is framed.
    Record { group: GroupId, answer: bool },
    /// Answered when everything before is flushed.
    Barrier(Sender<()>),
    /// Answered when everything of one group before it is flushed.
    GroupBarrier(GroupId, Sender<()>),
}

/// An item that was taken from one of the two queues.
pub(crate) struct Waiting {
    pub item: Item,
    pub is_carried: bool,
}

impl Journal {
    pub(crate) fn enqueue(&mut self, item: Item) {
        self.backlog.push_back(item);
    }

    /// Queues an item ahead of the backlog.
    pub(crate) fn carry(&mut self, item: Item) {
        self.carry.push_back(item);
    }

    /// Takes these entries of a group out of the carried items. The caller carries them again.
    pub(crate) fn withdraw_carried(&mut self, group: GroupId, indexes: Range<LogIndex>) {
        self.carry.retain(|item| match item {
            Item::Entry {
                group: Key::Id(id),
                index,
                ..
            } => *id != group || !indexes.contains(index),
            _ => true,
        });
    }

    /// The caller enqueues again what has to wait.
    pub(crate) fn take_backlog(&mut self) -> VecDeque<Item> {
        std::mem::take(&mut self.backlog)
    }

    pub(crate) fn has_carried(&self) -> bool {
        !self.carry.is_empty()
    }

    pub(crate) fn next_waiting(&mut self) -> Option<Waiting> {
        let is_carried = self.has_carried();
        let item = self.queue(is_carried).pop_front()?;
        Some(Waiting { item, is_carried })
    }

    /// The frame had no room for the item. It keeps its place at the front.
    pub(crate) fn put_back(&mut self, waiting: Waiting) {
        self.queue(waiting.is_carried).push_front(waiting.item);
    }

    fn queue(&mut self, is_carried: bool) -> &mut VecDeque<Item> {
        if is_carried {
            &mut self.carry
        } else {
            &mut self.backlog
        }
    }

    pub(crate) fn retain_waiting(&mut self, stays: impl Fn(&Item) -> bool) {
        self.backlog.retain(&stays);
        self.carry.retain(&stays);
    }

    /// Nothing is written any more. Callers that wait for a flush learn that it will not come.
    pub(crate) fn drop_waiting(&mut self) {
        self.carry.clear();
        self.backlog.clear();
        self.attached.barriers.clear();
    }

    /// The frame that is being filled must be flushed, not only written.
    pub(crate) fn require_flush(&mut self) {
        self.attached.flush = true;
    }

    /// The sender is answered once the frame that is being filled is flushed.
    pub(crate) fn attach_barrier(&mut self, sender: Sender<()>) {
        self.require_flush();
        self.attached.barriers.push(sender);
    }

    /// The hard state counts as persisted once the frame that is being filled is flushed.
    pub(crate) fn attach_hard_state(&mut self, group: GroupId, hard_state: HardState) {
        self.attached.records.push((group, hard_state));
    }
}
