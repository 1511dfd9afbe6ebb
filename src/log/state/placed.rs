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

/// The size up to which adjacent small batches are combined into one read or write.
const PIECE_BYTES/*>PIECE_BYTES_MAX*/: u64 = 256 << 10;

/// The unsettled batches that bulk runs have written to a group's newest segment. There is at least
/// one.
pub(crate) struct Placed/*>PlacedBatches*/ {
    pub folder/*>dir*/: Folder,
    /// The map of the segment. The batches follow the bytes that it covers.
    pub map: Arc<SegmentMap>,
    pub entries: Vec<(Entry, Place)>,
}

impl Placed {
    pub(crate) fn path/*>segment_path*/(&self) -> PathBuf {
        self.folder.segment_of(&self.map)
    }

    /// Returns what the file should contain past the map's bytes, as byte ranges with their data.
    /// Lost batches are left out.
    pub(crate) fn pieces/*>expected_contents*/(&self) -> Vec<(Range<u64>, Vec<Bytes>)> {
        let locations = self.entries.iter().map(|(_, location)| location);
        let in_file = locations.filter(|location| location.written > location.position);
        let end = in_file.map(|location| location.written).max().unwrap_or(0);
        let in_memory = self
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost);
        let in_memory = in_memory.map(|(entry, location)| (location.position, &entry.data));
        let mut pieces: Vec<(Range<u64>, Vec<Bytes>)> = Vec::new();
        for (from, data) in [(self.map.bytes, &self.map.tail)].into_iter().chain(in_memory) {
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
    /// Returns the leading unsettled entries that are already in the segment, with their locations.
    pub(crate) fn placed/*>placed_entries*/(&self) -> impl Iterator<Item = (&Entry, Place)> {
        let unsettled = self.tail.range(self.place(self.settled.index.next())..);
        unsettled.map_while(|t| Some((&t.entry, t.place?)))
    }

    /// Returns whether placed batches are corrupt in the file, and must be rewritten from memory.
    pub(crate) fn has_stale_batches(&self) -> bool {
        self.placed()
            .any(|(_, location)| location.stored == Stored::Stale)
    }

    /// Returns whether the group is corrupt, and only because placed batches are lost.
    pub(crate) fn has_corrupt_batches(&self) -> bool {
        !self.corruption.is_empty() && self.placed().any(|(_, p)| p.stored == Stored::Lost)
    }

    /// Returns whether the newest segment or map must be rewritten and flushed, because the journal
    /// may have the only durable copy of some of their data.
    pub(crate) fn needs_reflush(&self) -> bool {
        self.segments.is_unsure() || self.has_stale_batches()
    }
}

impl Core {
    /// Returns a group's placed batches, if they directly follow the settled bytes of its unsealed
    /// newest segment.
    pub(crate) fn placed/*>placed_batches*/(&self, group: GroupId) -> Option<Placed> {
        let state = self.group(group).ok()?;
        let map = state.segments.newest().cloned().filter(|map| !map.sealed)?;
        let (_, first) = state.placed().next()?;
        let entries = state
            .placed()
            .take_while(|(_, p)| p.base_offset == map.base_offset);
        let entries = entries
            .map(|(entry, location)| (entry.clone(), location))
            .collect();
        ((first.base_offset, first.position) == (map.base_offset, map.whole)).then(|| Placed {
            folder: state.segments.folder(),
            map,
            entries,
        })
    }

    /// Records the condition of these batches in the file. Skips batches that are lost or were
    /// truncated meanwhile.
    pub(crate) fn note_stored/*>set_placed_condition*/(&mut self, placed: &Placed, condition: Stored) {
        let Some(state) = self.groups.get_mut(&placed.map.group) else {
            return;
        };
        for (entry, _) in placed
            .entries
            .iter()
            .filter(|(_, p)| p.stored != Stored::Lost)
        {
            let tail_index = state.place(entry.index);
            if let Some(tail) = state.tail.get_mut(tail_index)
                && (tail.entry.index, tail.entry.term) == (entry.index, entry.term)
                && let Some(location) = &mut tail.place
            {
                location.stored = condition;
            }
        }
    }

    /// Clears a group's corruption so that it accepts appends again, and queues it for the settler.
    fn end_corruption/*>clear_corruption*/(&mut self, group: GroupId) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.corruption.clear();
            let commit = state.hard_state.commit;
            self.commit(group.into(), commit);
            self.ask(group);
        }
    }

    /// Replaces a group's corrupt batches in memory with verified copies. The settler writes them
    /// to the file.
    pub(crate) fn restore_batches(&mut self, group: GroupId, entries: &[Entry]) {
        let state = self.groups.get_mut(&group).expect("the group to repair exists");
        for entry in entries {
            let tail_index = state.place(entry.index);
            let tail = &mut state.tail[tail_index];
            let condition = Stored::Stale;
            tail.entry.data = entry.data.clone();
            tail.place = tail.place.map(|location| Place { stored: condition, ..location });
        }
        self.end_corruption(group);
    }

    /// Applies a durable map that settles a group's corrupt batches through the index `last`, and
    /// reopens the group for appends.
    pub(crate) fn apply_given_up_batches(&mut self, hold: &Hold, map: SegmentMap, last: LogIndex) {
        let group = hold.group();
        self.commit(group.into(), last);
        self.apply_cycle(group, map);
        // Memory has zeros instead of the batches, and must not serve them.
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
