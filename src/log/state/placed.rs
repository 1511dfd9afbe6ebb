//! The state of *placed* batches: those that are durable in the newest segment, and in no map yet.
//!
//! `settle/stale_batches.rs` writes them again from memory, and `repair/placed.rs` repairs those
//! that memory lacks.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{Entry, GroupId, LogIndex};

use super::core::Core;
use super::group::{Group, memory_of};
use super::holds::Hold;
use crate::codec::{count, index};
use crate::journal::reference::{Place, Stored};
use crate::segment::files::Folder;
use crate::segment::map::SegmentMap;

/// Small batches are read and written together, up to about this.
const PIECE_BYTES: u64 = 256 << 10;

/// The placed entries of a group, at least one, and the map behind which they lie.
pub(crate) struct Placed {
    pub folder: Folder,
    pub map: Arc<SegmentMap>,
    pub entries: Vec<(Entry, Place)>,
}

impl Placed {
    pub(crate) fn path(&self) -> PathBuf {
        self.folder.segment_of(&self.map)
    }

    /// What memory knows of the file behind the map's bytes: positions, and the parts that belong there.
    pub(crate) fn pieces(&self) -> Vec<(Range<u64>, Vec<Bytes>)> {
        let places = self.entries.iter().map(|(_, place)| place);
        let in_file = places.filter(|place| place.written > place.position);
        let end = in_file.map(|place| place.written).max().unwrap_or(0);
        let known = self
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost);
        let known = known.map(|(entry, place)| (place.position, &entry.data));
        let mut pieces: Vec<(Range<u64>, Vec<Bytes>)> = Vec::new();
        for (from, data) in [(self.map.bytes, &self.map.tail)].into_iter().chain(known) {
            let to = end.min(from + count(data.len()));
            if to <= from {
                continue;
            }
            let data = data.slice(..index(to - from));
            match pieces.last_mut() {
                Some((range, parts)) if range.end == from && to - range.start <= PIECE_BYTES => {
                    range.end = to;
                    parts.push(data);
                }
                _ => pieces.push((from..to, vec![data])),
            }
        }
        pieces
    }
}

impl Group {
    /// The first unsettled entries, as far as they are placed.
    pub(crate) fn placed(&self) -> impl Iterator<Item = (&Entry, Place)> {
        let unsettled = self.tail.range(self.place(self.settled.index.next())..);
        unsettled.map_while(|t| Some((&t.entry, t.place?)))
    }

    /// Whether the newest segment's file is to be written again from memory.
    pub(crate) fn has_stale_batches(&self) -> bool {
        self.placed()
            .any(|(_, place)| place.stored == Stored::Stale)
    }

    /// Whether the group is corrupt, and only by placed batches.
    pub(crate) fn has_corrupt_batches(&self) -> bool {
        !self.corruption.is_empty() && self.placed().any(|(_, p)| p.stored == Stored::Lost)
    }

    /// Whether the journal may have the only durable copy of something that the newest files should have.
    pub(crate) fn needs_reflush(&self) -> bool {
        self.segments.is_unsure() || self.has_stale_batches()
    }
}

impl Core {
    pub(crate) fn placed(&self, group: GroupId) -> Option<Placed> {
        let state = self.group(group).ok()?;
        let map = state.segments.newest().cloned().filter(|map| !map.sealed)?;
        let (_, first) = state.placed().next()?;
        let entries = state
            .placed()
            .take_while(|(_, p)| p.base_offset == map.base_offset);
        let entries = entries
            .map(|(entry, place)| (entry.clone(), place))
            .collect();
        ((first.base_offset, first.position) == (map.base_offset, map.whole)).then(|| Placed {
            folder: state.segments.folder(),
            map,
            entries,
        })
    }

    /// Notes what the file has of those entries that were not lost, unless they were cut off since.
    pub(crate) fn note_stored(&mut self, placed: &Placed, stored: Stored) {
        let Some(state) = self.groups.get_mut(&placed.map.group) else {
            return;
        };
        for (entry, _) in placed
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost)
        {
            let at = state.place(entry.index);
            if let Some(tail) = state.tail.get_mut(at)
                && (tail.entry.index, tail.entry.term) == (entry.index, entry.term)
                && let Some(place) = &mut tail.place
            {
                place.stored = stored;
            }
        }
    }

    /// The group takes appends again, and the settler looks at it.
    fn end_corruption(&mut self, group: GroupId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.corruption.clear();
            let commit = state.hard_state.commit;
            self.commit(group.into(), commit);
            self.ask(group);
        }
    }

    /// Puts verified copies in the place of a group's corrupt batches. The settler writes them.
    pub(crate) fn restore_batches(&mut self, group: GroupId, entries: &[Entry]) {
        let state = self.groups.get_mut(&group).expect("it has corrupt batches");
        for entry in entries {
            let at = state.place(entry.index);
            let tail = &mut state.tail[at];
            let stored = Stored::Stale;
            tail.entry.data = entry.data.clone();
            tail.place = tail.place.map(|place| Place { stored, ..place });
        }
        self.end_corruption(group);
    }

    /// Applies a durable map that covers a group's corrupt batches, of which `last` is the last.
    pub(crate) fn apply_given_up_batches(&mut self, hold: &Hold, map: SegmentMap, last: LogIndex) {
        let group = hold.group();
        self.commit(group.into(), last);
        self.apply_cycle(group, map);
        // Memory has zeros in the place of the batches.
        self.evict_group(group, last);
        if let Some(state) = self.groups.get_mut(&group) {
            state.segments.roll_corrupt();
        }
        self.end_corruption(group);
    }

    /// Drops a group's corrupt batches from memory, so that its record lists them as lost entries.
    pub(crate) fn drop_corrupt_batches(&mut self, group: GroupId) {
        let Some(state) = self
            .groups
            .get_mut(&group)
            .filter(|g| g.has_corrupt_batches())
        else {
            return;
        };
        let lost = state.tail.iter().filter(|t| t.is_lost());
        let bytes: u64 = lost.map(|t| memory_of(&t.entry)).sum();
        state.tail.retain(|t| !t.is_lost());
        state.unsettled_bytes -= bytes;
        self.free_unsettled(bytes);
        self.queue_record(group);
        self.fill();
    }
}
