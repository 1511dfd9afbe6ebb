//! Fills the journal's next frame from the groups in memory, and applies a frame that was written.

use corelog_base::{EntryKind, GroupId, GroupTableKey, LogEntry, LogIndex};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{AlignedBuf, oneshot};

use super::group::{GroupState, UNFRAMED};
use super::log_state::LogState;
use crate::codec::to_u64;
use crate::journal::frame::{JournalEntryHeader, JournalEntryKind};
use crate::journal::headroom::HeadroomUse;
use crate::journal::queues::{DequeuedItem, JournalItem};
use crate::journal::state::{FrameWrite, Journal};
use crate::{Durability, LogEvent};

/// The path by which an item reaches its frame, which decides how much journal space it may use.
#[derive(Clone, Copy)]
pub(super) enum ItemSource {
    /// An ordinary append, which must leave the headroom free.
    Backlog,
    /// An item from the queue of carried items, which may use all space.
    Carried,
    /// An item that overtakes the backlog on a full disk, and may use part of the headroom. See
    /// `overtaking.rs`.
    Overtaking(HeadroomUse),
}

impl ItemSource {
    /// Returns whether the journal has space for an item of `bytes` from this source.
    fn has_space(self, journal: &mut Journal, bytes: u64) -> bool {
        match self {
            Self::Backlog => journal.has_space_for_new_entry(bytes),
            Self::Carried => true,
            Self::Overtaking(purpose) => journal.has_headroom(bytes, purpose),
        }
    }
}

impl LogState {
    /// Returns a receiver that is notified once all currently queued items are flushed. Returns
    /// None if the log is fenced or closed.
    pub(crate) fn flush_barrier(&mut self) -> Option<Receiver<()>> {
        self.enqueue_barrier(JournalItem::Barrier)
    }

    /// Returns a receiver that is notified once one group's currently queued items are flushed.
    /// Returns None if the log is fenced or closed.
    pub(crate) fn group_barrier(&mut self, group: GroupId) -> Option<Receiver<()>> {
        self.enqueue_barrier(|sender| JournalItem::GroupBarrier(group, sender))
    }

    /// Adds a barrier to the backlog, and returns its receiver. Returns None if the log is fenced
    /// or closed.
    fn enqueue_barrier(
        &mut self,
        make_item: impl FnOnce(Sender<()>) -> JournalItem,
    ) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }

        let (sender, receiver) = oneshot();
        self.journal.enqueue(make_item(sender));
        self.fill_frame();
        Some(receiver)
    }

    /// Returns a receiver that is notified once the carried items are flushed, without waiting for
    /// the backlog. Returns None if the log is fenced or closed.
    pub(crate) fn carry_barrier(&mut self) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }

        let (sender, receiver) = oneshot();
        self.journal.enqueue_carried(JournalItem::Barrier(sender));
        self.fill_frame();
        Some(receiver)
    }

    /// Queues a group record ahead of the backlog. It captures the group's state when it is added
    /// to a frame.
    pub(crate) fn queue_group_record(&mut self, group: GroupId) {
        self.journal.enqueue_carried(JournalItem::GroupRecord { group, reports_hard_state: false });
    }

    /// Moves queued items into the open frame, until one does not fit.
    pub(crate) fn fill_frame(&mut self) {
        while let Some(DequeuedItem { item, is_carried }) = self.journal.dequeue() {
            let source = if is_carried { ItemSource::Carried } else { ItemSource::Backlog };
            if let Err(item) = self.add_to_frame(item, source) {
                self.journal.put_back(DequeuedItem { item, is_carried });
                return;
            }
        }
    }

    /// Adds an item to the open frame, or returns it as the error if it does not fit.
    pub(super) fn add_to_frame(
        &mut self,
        item: JournalItem,
        source: ItemSource,
    ) -> Result<(), JournalItem> {
        let fits = match item {
            JournalItem::Entry { group, index, term } => {
                self.add_entry_to_frame(group, index, term, source)
            }
            JournalItem::GroupRecord { group, reports_hard_state } => {
                self.add_group_record_to_frame(group, reports_hard_state, source)
            }
            // A barrier needs a frame to attach to. This opens an empty one if there is none.
            JournalItem::Barrier(_) | JournalItem::GroupBarrier(..) => {
                self.journal.frame_with_space_for(0).is_some()
            }
        };
        if !fits {
            return Err(item);
        }

        if let JournalItem::Barrier(sender) | JournalItem::GroupBarrier(_, sender) = item {
            self.journal.attach_barrier(sender);
        }
        Ok(())
    }

    /// Adds an entry, or the reference to it, to the open frame. Returns false if it does not fit,
    /// and true if it was added or is obsolete.
    fn add_entry_to_frame(
        &mut self,
        key: GroupTableKey,
        index: LogIndex,
        term: corelog_base::Term,
        source: ItemSource,
    ) -> bool {
        let Some((group, group_state)) = self.groups.find_mut(key) else {
            return true;
        };
        if group_state.is_removed() {
            return true;
        }

        let tail_index = group_state.tail_index(index);
        if group_state.follows_unframed(tail_index) {
            // This item is left over from before a truncation. The entry is queued again, after its
            // predecessor.
            return true;
        }
        let Some(tail) = group_state.tail.get_mut(tail_index) else {
            return true;
        };

        // An entry of the backlog is already framed if a release needed it early.
        let is_from_carried_queue = matches!(source, ItemSource::Carried);
        let is_framed_early = !is_from_carried_queue && tail.sequence != UNFRAMED;
        let is_replaced = (tail.entry.index, tail.entry.term) != (index, term);
        if is_replaced || is_framed_early {
            return true;
        }

        let data = &tail.entry.data;
        let bytes = tail.location.map_or(data.len(), |location| location.reference_bytes(data));
        if !source.has_space(&mut self.journal, to_u64(bytes)) {
            return false;
        }
        let Some(builder) = self.journal.frame_with_space_for(bytes) else {
            return false;
        };

        // Only an entry without the carried flag records a truncation. So clear the flag on the
        // replacing entry, even if a release frames it early.
        let is_truncating = group_state.truncated_from == Some(index);
        let carried = is_from_carried_queue && !(is_truncating && tail.sequence == UNFRAMED);
        let kind = match tail.location {
            Some(_) => JournalEntryKind::Reference,
            None => JournalEntryKind::Entry(tail.entry.kind),
        };
        let header = JournalEntryHeader {
            group,
            index,
            term,
            base_offset: tail.entry.base_offset,
            next_offset: tail.entry.next_offset,
            placement_epoch: self.placement_epoch,
            kind,
            carried,
        };

        match tail.location {
            Some(location) => {
                let reference =
                    location.encode_reference(group_state.topic, group_state.partition, data);
                builder.add_entry(&header, &reference, &mut group_state.journaled.row_hint);
            }
            None => {
                tail.crc = builder.add_entry(&header, data, &mut group_state.journaled.row_hint)
            }
        }

        if tail.sequence == UNFRAMED {
            self.stats.entry_bytes += to_u64(data.len());
        }
        tail.sequence = builder.sequence();
        if carried {
            self.stats.carried_bytes += to_u64(bytes);
        }

        // A membership change is always flushed. Removed replicas delete their files, so the
        // remaining ones must not lose the change.
        let needs_flush = group_state.config.durability == Durability::Disk
            || tail.entry.kind == EntryKind::Members;
        if carried || needs_flush || is_truncating {
            self.journal.require_flush();
        }
        true
    }

    /// Adds a group's current record to the open frame, and requires a flush. Returns false if it
    /// does not fit.
    fn add_group_record_to_frame(
        &mut self,
        group: GroupId,
        reports_hard_state: bool,
        source: ItemSource,
    ) -> bool {
        let Some(group_state) = self.groups.get_mut(&group) else {
            return true;
        };

        let record = group_state.to_record();
        let data = record.encode();
        if !source.has_space(&mut self.journal, to_u64(data.len())) {
            return false;
        }
        let Some(builder) = self.journal.frame_with_space_for(data.len()) else {
            return false;
        };

        let header = JournalEntryHeader {
            group,
            index: LogIndex(0),
            term: group_state.hard_state.term,
            base_offset: record.start.offset,
            next_offset: record.start.offset,
            placement_epoch: self.placement_epoch,
            kind: JournalEntryKind::GroupRecord,
            carried: matches!(source, ItemSource::Carried),
        };
        builder.add_entry(&header, &data, &mut group_state.journaled.row_hint);

        group_state.journaled.record_sequence = builder.sequence();
        group_state.journaled.record_settled = group_state.flushed_settled().index;
        if reports_hard_state {
            group_state.journaled.record_queued = false;
            self.journal.attach_hard_state(group, group_state.hard_state);
        }
        self.journal.require_flush();
        true
    }

    /// Applies a frame that was written, and flushed if required: emits its events, notifies its
    /// barriers, and fills the next frame. Returns true if the settler should be woken.
    pub(crate) fn complete_frame(&mut self, frame: FrameWrite, buf: AlignedBuf) -> bool {
        let attachments = frame.attachments;
        let has_waiters = !attachments.hard_states.is_empty() || !attachments.barriers.is_empty();
        assert!(
            attachments.needs_flush || !has_waiters,
            "hard states and barriers are reported only after a flush"
        );

        self.stats.frames_written += 1;
        self.stats.journal_bytes_written += to_u64(buf.len());
        let flushed_live_from = attachments.needs_flush.then_some(frame.live_from);
        self.journal.complete_write(
            frame.file_number,
            frame.file,
            buf,
            frame.sequence,
            flushed_live_from,
        );

        let mut needs_settler = false;
        for row in &frame.rows {
            let Some(group_state) = self.groups.get(&row.group) else {
                continue;
            };
            #[cfg(debug_assertions)]
            if group_state.config.durability == Durability::Memory
                && crate::planted::is_enabled(crate::planted::PlantedBug::OmitsPersistedEvent)
            {
                continue;
            }

            if group_state.truncated_from.is_some() {
                needs_settler |= self.complete_truncation(row.group);
            }

            // Rows with only a group record or carried entries persist no new entry.
            if row.first_index == LogIndex(0) || row.carried {
                continue;
            }
            self.events.push(LogEvent::Persisted {
                group: row.group,
                index: row.last_index,
                term: row.last_term,
            });
        }
        self.journal.recycle_rows(frame.rows);

        for (group, hard_state) in attachments.hard_states {
            self.events.push(LogEvent::HardStatePersisted { group, hard_state });
        }
        for barrier in attachments.barriers {
            // The waiter may be gone, for example if the log is closing.
            let _ = barrier.send(());
        }

        self.fill_frame();
        needs_settler
    }

    /// Returns whether any entry or group record in the frames through `sequence` is still needed.
    ///
    /// Truncated entries are needed until the truncation is durable. If some were missing, recovery
    /// would take that for corruption.
    pub(crate) fn needs_frames_through(&self, sequence: u64) -> bool {
        let flushed_through = self.journal.flushed_through();
        self.groups.values().any(|group| {
            let record_sequence = group.journaled.record_sequence;
            if record_sequence != 0 && record_sequence <= sequence {
                return true;
            }
            // Of a removed group, only the record is still needed.
            if group.is_removed() {
                return false;
            }

            group.has_unflushed_truncation(flushed_through)
                || group.live_entries_through(sequence).next().is_some()
        })
    }
}

impl GroupState {
    /// Returns a group's unsettled entries whose newest copy lies in the frames through `sequence`.
    pub(crate) fn live_entries_through(&self, sequence: u64) -> impl Iterator<Item = &LogEntry> {
        let from = self.tail_index(self.settled.index.next());
        self.tail
            .range(from..)
            .filter(move |t| t.sequence != UNFRAMED && t.sequence <= sequence)
            .map(|t| &t.entry)
    }
}
