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

/// How an item comes to its frame, which decides how much of the journal it may use.
#[derive(Clone, Copy)]
pub(super) enum Lane {
    Backlog,
    Carried,
    /// See `overtaking.rs`.
    Overtaking(Purpose),
}

impl Lane {
    fn has_room(self, journal: &mut Journal, bytes: u64) -> bool {
        match self {
            Self::Backlog => journal.has_room(bytes),
            Self::Carried => true,
            Self::Overtaking(purpose) => journal.has_headroom(bytes, purpose),
        }
    }
}

impl Core {
    /// Answered when everything that waits now is flushed. None if nothing is flushed any more.
    pub(crate) fn barrier(&mut self) -> Option<Receiver<()>> {
        self.barrier_of(Item::Barrier)
    }

    /// The same for what waits of one group.
    pub(crate) fn group_barrier(&mut self, group: GroupId) -> Option<Receiver<()>> {
        self.barrier_of(|sender| Item::GroupBarrier(group, sender))
    }

    fn barrier_of(&mut self, item: impl FnOnce(Sender<()>) -> Item) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }
        let (sender, receiver) = oneshot();
        self.journal.enqueue(item(sender));
        self.fill();
        Some(receiver)
    }

    /// The same behind what is carried.
    pub(crate) fn carry_barrier(&mut self) -> Option<Receiver<()>> {
        if self.disk.is_fenced() || self.journal.is_closed() {
            return None;
        }
        let (sender, receiver) = oneshot();
        self.journal.carry(Item::Barrier(sender));
        self.fill();
        Some(receiver)
    }

    /// Queues a group's record as it is when it is framed.
    pub(crate) fn queue_record(&mut self, group: GroupId) {
        self.journal.carry(Item::Record {
            group,
            answer: false,
        });
    }

    /// Moves what waits into the frame that is being filled, as far as it goes.
    pub(crate) fn fill(&mut self) {
        while let Some(Waiting { item, is_carried }) = self.journal.next_waiting() {
            let lane = if is_carried {
                Lane::Carried
            } else {
                Lane::Backlog
            };
            if let Err(item) = self.frame(item, lane) {
                self.journal.put_back(Waiting { item, is_carried });
                return;
            }
        }
    }

    /// Gives the item back if the frame is full.
    pub(super) fn frame(&mut self, item: Item, lane: Lane) -> Result<(), Item> {
        match item {
            Item::Entry { group, index, term } => self
                .frame_entry(group, index, term, lane)
                .then_some(())
                .ok_or(item),
            Item::Record { group, answer } => self
                .frame_record(group, answer, lane)
                .then_some(())
                .ok_or(item),
            // An empty frame would do, but there is always the frame before or this one.
            _ if self.journal.frame_for(0).is_none() => Err(item),
            Item::Barrier(sender) | Item::GroupBarrier(_, sender) => {
                self.journal.attach_barrier(sender);
                Ok(())
            }
        }
    }

    fn frame_entry(
        &mut self,
        key: Key,
        index: LogIndex,
        term: corelog_base::Term,
        lane: Lane,
    ) -> bool {
        let carried = matches!(lane, Lane::Carried);
        let found = self.groups.find_mut(key);
        let Some((group, state)) = found.filter(|(_, group)| !group.is_removed()) else {
            return true;
        };
        let at = state.place(index);
        if state.is_behind_unframed(at) {
            // Left from before a cut: it has another turn, behind the one before it.
            return true;
        }
        let known = state.tail.get_mut(at);
        let known = known.filter(|t| (t.entry.index, t.entry.term) == (index, term));
        // One that is framed has not waited for its turn: a release needed it.
        let Some(tail) = known.filter(|t| carried || t.sequence == UNFRAMED) else {
            return true;
        };
        let data = &tail.entry.data;
        let bytes = tail.place.map_or(data.len(), |place| place.bytes(data));
        if !lane.has_room(&mut self.journal, count(bytes)) {
            return false;
        }
        let Some(builder) = self.journal.frame_for(bytes) else {
            return false;
        };
        // What took the place of others says that they were cut off, also if a release does not wait for
        // its turn.
        let cuts_off = state.cut_off == Some(index);
        let carried = carried && !(cuts_off && tail.sequence == UNFRAMED);
        let payload = match tail.place {
            Some(_) => Payload::Reference,
            None => Payload::Entry(tail.entry.kind),
        };
        let head = EntryHead {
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
            Some(place) => {
                let reference = place.encode(state.topic, state.partition, data);
                builder.put(&head, &reference, &mut state.journaled.hint);
            }
            None => tail.crc = builder.put(&head, data, &mut state.journaled.hint),
        }
        tail.sequence = builder.sequence();
        if carried {
            self.stats.carried_bytes += count(bytes);
        }
        // Replicas go, and their files, once the members have changed: those that stay must not forget it.
        let is_flushed =
            state.config.durability == Durability::Disk || tail.entry.kind == EntryKind::Members;
        if carried || is_flushed || cuts_off {
            self.journal.require_flush();
        }
        true
    }

    fn frame_record(&mut self, group: GroupId, answer: bool, lane: Lane) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return true;
        };
        let record = state.record();
        let data = record.encode();
        if !lane.has_room(&mut self.journal, count(data.len())) {
            return false;
        }
        let Some(builder) = self.journal.frame_for(data.len()) else {
            return false;
        };
        let head = EntryHead {
            group,
            index: LogIndex(0),
            term: state.hard_state.term,
            base_offset: record.start.offset,
            next_offset: record.start.offset,
            placement_epoch: self.placement_epoch,
            payload: Payload::GroupRecord,
            carried: matches!(lane, Lane::Carried),
        };
        builder.put(&head, &data, &mut state.journaled.hint);
        state.journaled.record_sequence = builder.sequence();
        state.journaled.record_settled = state.flushed_settled().index;
        if answer {
            state.journaled.record_queued = false;
            self.journal.attach_hard_state(group, state.hard_state);
        }
        self.journal.require_flush();
        true
    }

    /// A frame was written, and flushed if it asked for that. True if a group is due by it.
    pub(crate) fn frame_done(&mut self, frame: Frame, buf: AlignedBuf) -> bool {
        let mut is_due = false;
        self.stats.frames_written += 1;
        self.stats.journal_bytes_written += count(buf.len());
        let flushed = frame.attached.flush.then_some(frame.live_from);
        let file = (frame.number, frame.file);
        self.journal.done(file, buf, frame.sequence, flushed);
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
                is_due |= self.cut_is_said(row.group);
            }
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
            // Nobody waits any more if the log is closing.
            let _ = barrier.send(());
        }
        self.fill();
        is_due
    }

    /// Whether any entry or record in frames up to `sequence` is still needed. So is what was cut off, until
    /// the journal says so: without some of it, a start would take the rest for corruption.
    pub(crate) fn is_live_upto(&self, sequence: u64) -> bool {
        let flushed_through = self.journal.flushed_through();
        self.groups.values().any(|g| {
            let record = g.journaled.record_sequence;
            let is_live =
                || g.needs_cut_off(flushed_through) || live_upto(g, sequence).next().is_some();
            (record != 0 && record <= sequence) || !g.is_removed() && is_live()
        })
    }
}

/// A group's unsettled entries whose newest copy lies in frames up to `sequence`.
pub(crate) fn live_upto(group: &Group, sequence: u64) -> impl Iterator<Item = &Entry> {
    let from = group.place(group.settled.index.next());
    group
        .tail
        .range(from..)
        .filter(move |t| t.sequence != UNFRAMED && t.sequence <= sequence)
        .map(|t| &t.entry)
}
