//! Fills the journal's next frame from the groups in memory, and applies a frame that was written.

use corelog_base::{Entry, EntryKind, GroupId, Key, LogIndex};
use corelog_rt::local::{Receiver, Sender};
use corelog_rt::{AlignedBuf, oneshot};

use super::core::Core;
use super::group::{Group, UNFRAMED};
use crate::codec::count;
use crate::journal::frame::{EntryHead, Payload};
use crate::journal::headroom::Purpose;
use crate::journal::intake::{Item, Waiting};
use crate::journal::state::{Frame, Journal};
use crate::{Durability, Event};

/// The path by which an item reaches its frame, which decides how much journal space it may use.
#[derive(Clone, Copy)]
pub(super) enum Lane/*>ItemSource*/ {
    /// An ordinary append, which must leave the headroom free.
    Backlog,
    /// An item from the queue of carried items, which may use all space.
    Carried,
    /// An item that overtakes the backlog on a full disk, and may use part of the headroom. See
    /// `overtaking.rs`.
    Overtaking(Purpose),
}

impl Lane {
    /// Returns whether the journal has space for an item of `bytes` from this source.
    fn has_room/*>has_space*/(self, journal: &mut Journal, bytes: u64) -> bool {
        match self {
            Self::Backlog => journal.has_room(bytes),
            Self::Carried => true,
            Self::Overtaking(purpose) => journal.has_headroom(bytes, purpose),
        }
    }
}

impl Core {
    /// Returns a receiver that is notified once all currently queued items are flushed. Returns
    /// None if the log is fenced or closed.
    pub(crate) fn barrier/*>flush_barrier*/(&mut self) -> Option<Receiver<()>> {
        self.barrier_of(Item::Barrier)
    }

    /// Returns a receiver that is notified once one group's currently queued items are flushed.
    /// Returns None if the log is fenced or closed.
    pub(crate) fn group_barrier(&mut self, group: GroupId) -> Option<Receiver<()>> {
        self.barrier_of(|sender| Item::GroupBarrier(group, sender))
    }

    /// Adds a barrier to the backlog, and returns its receiver. Returns None if the log is fenced
    /// or closed.
    fn barrier_of/*>enqueue_barrier*/(&mut self, make_item: impl FnOnce(Sender<()>) -> Item) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }
        let (sender, receiver) = oneshot();
        self.journal.enqueue(make_item(sender));
        self.fill();
        Some(receiver)
    }

    /// Returns a receiver that is notified once the carried items are flushed, without waiting for
    /// the backlog. Returns None if the log is fenced or closed.
    pub(crate) fn carry_barrier(&mut self) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }
        let (sender, receiver) = oneshot();
        self.journal.carry(Item::Barrier(sender));
        self.fill();
        Some(receiver)
    }

    /// Queues a group record ahead of the backlog. It captures the group's state when it is added
    /// to a frame.
    pub(crate) fn queue_record/*>queue_group_record*/(&mut self, group: GroupId) {
        self.journal.carry(Item::Record {
            group,
            answer: false,
        });
    }

    /// Moves queued items into the open frame, until one does not fit.
    pub(crate) fn fill/*>fill_frame*/(&mut self) {
        while let Some(Waiting { item, is_carried }) = self.journal.next_waiting() {
            let source = if is_carried {
                Lane::Carried
            } else {
                Lane::Backlog
            };
            if let Err(item) = self.frame(item, source) {
                self.journal.put_back(Waiting { item, is_carried });
                return;
            }
        }
    }

    /// Adds an item to the open frame, or returns it as the error if it does not fit.
    pub(super) fn frame/*>add_to_frame*/(&mut self, item: Item, source: Lane) -> Result<(), Item> {
        match item {
            Item::Entry { group, index, term } => self
                .frame_entry(group, index, term, source)
                .then_some(())
                .ok_or(item),
            Item::Record { group, answer: reports_hard_state } => self
                .frame_record(group, reports_hard_state, source)
                .then_some(())
                .ok_or(item),
            // A barrier needs a frame to attach to. This opens an empty one if there is none.
            _ if self.journal.frame_for(0).is_none() => Err(item),
            Item::Barrier(sender) | Item::GroupBarrier(_, sender) => {
                self.journal.attach_barrier(sender);
                Ok(())
            }
        }
    }

    /// Adds an entry, or the reference to it, to the open frame. Returns false if it does not fit,
    /// and true if it was added or is obsolete.
    fn frame_entry/*>add_entry_to_frame*/(
        &mut self,
        key: Key,
        index: LogIndex,
        term: corelog_base::Term,
        source: Lane,
    ) -> bool {
        let carried = matches!(source, Lane::Carried);
        let lookup = self.groups.find_mut(key);
        let Some((group, state)) = lookup.filter(|(_, group)| !group.is_removed()) else {
            return true;
        };
        let tail_index = state.place(index);
        if state.is_behind_unframed(tail_index) {
            // This item is left over from before a truncation. The entry is queued again, after its
            // predecessor.
            return true;
        }
        let current = state.tail.get_mut(tail_index);
        let current = current.filter(|t| (t.entry.index, t.entry.term) == (index, term));
        // An entry of the backlog is already framed if a release needed it early.
        let Some(tail) = current.filter(|t| carried || t.sequence == UNFRAMED) else {
            return true;
        };
        let data = &tail.entry.data;
        let bytes = tail.place.map_or(data.len(), |location| location.bytes(data));
        if !source.has_room(&mut self.journal, count(bytes)) {
            return false;
        }
        let Some(builder) = self.journal.frame_for(bytes) else {
            return false;
        };
        // Only an entry without the carried flag records a truncation. So clear the flag on the
        // replacing entry, even if a release frames it early.
        let is_truncating = state.cut_off == Some(index);
        let carried = carried && !(is_truncating && tail.sequence == UNFRAMED);
        let payload = match tail.place {
            Some(_) => Payload::Reference,
            None => Payload::Entry(tail.entry.kind),
        };
        let header = EntryHead {
            group,
            index,
            term,
            base_offset: tail.entry.base_offset,
            next_offset: tail.entry.next_offset,
            placement_epoch: self.placement_epoch,
            payload,
            carried,
        };
        match tail.place {
            Some(location) => {
                let reference = location.encode(state.topic, state.partition, data);
                builder.put(&header, &reference, &mut state.journaled.hint);
            }
            None => tail.crc = builder.put(&header, data, &mut state.journaled.hint),
        }
        tail.sequence = builder.sequence();
        if carried {
            self.stats.carried_bytes += count(bytes);
        }
        // A membership change is always flushed. Removed replicas delete their files, so the
        // remaining ones must not lose the change.
        let needs_flush =
            state.config.durability == Durability::Disk || tail.entry.kind == EntryKind::Members;
        if carried || needs_flush || is_truncating {
            self.journal.require_flush();
        }
        true
    }

    /// Adds a group's current record to the open frame, and requires a flush. Returns false if it
    /// does not fit.
    fn frame_record/*>add_group_record_to_frame*/(&mut self, group: GroupId, reports_hard_state: bool, source: Lane) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return true;
        };
        let record = state.record();
        let data = record.encode();
        if !source.has_room(&mut self.journal, count(data.len())) {
            return false;
        }
        let Some(builder) = self.journal.frame_for(data.len()) else {
            return false;
        };
        let header = EntryHead {
            group,
            index: LogIndex(0),
            term: state.hard_state.term,
            base_offset: record.start.offset,
            next_offset: record.start.offset,
            placement_epoch: self.placement_epoch,
            payload: Payload::GroupRecord,
            carried: matches!(source, Lane::Carried),
        };
        builder.put(&header, &data, &mut state.journaled.hint);
        state.journaled.record_sequence = builder.sequence();
        state.journaled.record_settled = state.flushed_settled().index;
        if reports_hard_state {
            state.journaled.record_queued = false;
            self.journal.attach_hard_state(group, state.hard_state);
        }
        self.journal.require_flush();
        true
    }

    /// Applies a frame that was written, and flushed if required: emits its events, notifies its
    /// barriers, and fills the next frame. Returns true if the settler should be woken.
    pub(crate) fn frame_done/*>complete_frame*/(&mut self, frame: Frame, buf: AlignedBuf) -> bool {
        let mut needs_settler = false;
        self.stats.frames_written += 1;
        self.stats.journal_bytes_written += count(buf.len());
        let flushed_live_from = frame.attached.flush.then_some(frame.live_from);
                self.journal
                    .done(frame.number, frame.file, buf, frame.sequence, flushed_live_from);
        for row in &frame.rows {
            let Some(state) = self.groups.get(&row.group) else {
                continue;
            };
            #[cfg(debug_assertions)]
            if state.config.durability == Durability::Memory
                && crate::planted::is_awake(crate::planted::Bug::SaysLess)
            {
                continue;
            }
            if state.cut_off.is_some() {
                needs_settler |= self.cut_is_said(row.group);
            }
            // Rows with only a group record or carried entries persist no new entry.
            if row.first == LogIndex(0) || row.carried {
                continue;
            }
            self.events.push(Event::Persisted {
                group: row.group,
                index: row.last,
                term: row.last_term,
            });
        }
        for (group, hard_state) in frame.attached.records {
            self.events
                .push(Event::HardStatePersisted { group, hard_state });
        }
        for barrier in frame.attached.barriers {
            // The waiter may be gone, for example if the log is closing.
            let _ = barrier.send(());
        }
        self.fill();
        needs_settler
    }

    /// Returns whether any entry or group record in the frames through `sequence` is still needed.
    ///
    /// Truncated entries are needed until the truncation is durable. If some were missing, recovery
    /// would take that for corruption.
    pub(crate) fn is_live_upto/*>needs_frames_through*/(&self, sequence: u64) -> bool {
        let flushed_through = self.journal.flushed_through();
        self.groups.values().any(|group| {
            let record_sequence = group.journaled.record_sequence;
            let is_live =
                || group.needs_cut_off(flushed_through) || live_upto(group, sequence).next().is_some();
            (record_sequence != 0 && record_sequence <= sequence) || !group.is_removed() && is_live()
        })
    }
}

/// Returns a group's unsettled entries whose newest copy lies in the frames through `sequence`.
pub(crate) fn live_upto/*>live_entries_through*/(group: &Group, sequence: u64) -> impl Iterator<Item = &Entry> {
    let from = group.place(group.settled.index.next());
    group
        .tail
        .range(from..)
        .filter(move |t| t.sequence != UNFRAMED && t.sequence <= sequence)
        .map(|t| &t.entry)
}
