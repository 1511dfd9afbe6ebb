//! One settle cycle of a group: what goes into its newest segment, decided without I/O.
//!
//! A cycle is planned from the core's state, run by `settler.rs`, and applied when everything is
//! flushed. See *Segment* and *Map* in the formats.

use std::path::PathBuf;

use bytes::Bytes;
use corelog_base::{Entry, GroupId, TimestampMs};
use corelog_rt::AlignedBuf;

use crate::codec::{count, index, round_down};
use crate::journal::reference::{Place, Stored};
use crate::segment::files::Folder;
use crate::segment::framing::{Framing, is_bare};
use crate::segment::map::{ChunkSum, KnownSum, SegmentMap};
use crate::state::core::Core;
use crate::state::group::Group;

/// What one cycle takes at most, unless one entry is larger.
const CYCLE_BYTES_MAX: u64 = 8 << 20;

/// A planned cycle. Owns all that it needs.
pub(crate) struct Cycle {
    pub group: GroupId,
    pub folder: Folder,
    /// As it is on disk, or empty for a new segment.
    pub map: SegmentMap,
    /// The files are made by this cycle.
    pub is_new: bool,
    /// The group has no segment yet: its folder is made too.
    pub is_first: bool,
    /// In the segment's order, from the first that is not settled.
    pub entries: Vec<Entry>,
    /// Where the settled bytes end afterwards.
    pub end: u64,
    pub seals: bool,
    /// Some if the entries' data were placed in the file: how far it has them.
    pub placed: Option<u64>,
    /// Of these data, if they are known.
    pub sums: Option<Vec<ChunkSum>>,
    /// What the journal has summed of the bytes that `data` gives behind the head.
    pub known: Vec<KnownSum>,
}

impl Cycle {
    pub(crate) fn segment(&self) -> PathBuf {
        self.folder.segment_of(&self.map)
    }

    pub(crate) fn map_path(&self) -> PathBuf {
        self.folder.map(self.map.base_offset)
    }

    /// How much of the data goes into the file: the rest becomes the map's tail. The file's bytes may
    /// end within a block, if they were written when it had a smaller alignment.
    pub(crate) fn file_bytes(&self, block: u32) -> u64 {
        let whole = round_down(self.end, u64::from(block));
        let end = match (self.placed, &self.sums) {
            (Some(_), Some(sums)) => sums.last().map_or(0, |sum| sum.end),
            (Some(written), None) => whole.min(written),
            (None, _) if self.seals => self.end,
            (None, _) => whole,
        };
        end.saturating_sub(self.map.bytes)
    }

    /// Everything behind what is in the file, with zeros up to the block. `head` is what the file has
    /// before it of the same block.
    pub(crate) fn data(&self, mut buf: AlignedBuf, head: &[u8], block: u32) -> AlignedBuf {
        buf.set_len(0);
        buf.extend_from_slice(head);
        buf.extend_from_slice(&self.map.tail);
        for entry in self.entries.iter().filter(|e| !is_bare(e)) {
            if let Some(prefix) = self.map.framing.prefix(entry) {
                buf.extend_from_slice(&prefix);
            }
            buf.extend_from_slice(&entry.data);
        }
        debug_assert_eq!(count(buf.len() - head.len()), self.data_bytes());
        buf.pad_to(block as usize);
        buf
    }

    /// How many bytes `data` gives, without padding.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.end - self.map.bytes
    }

    /// Brings the map up to what is about to be written; `data` is what `data` returned, behind the
    /// head. Says how much of it belongs in the file.
    pub(crate) fn advance(&mut self, data: &[u8], block: u32) -> usize {
        let (bytes, file_bytes) = (index(self.data_bytes()), index(self.file_bytes(block)));
        self.map.extend_known(&data[..file_bytes], &self.known);
        self.map.tail = Bytes::copy_from_slice(&data[file_bytes..bytes]);
        self.finish();
        file_bytes
    }

    /// The same for entries that were placed.
    pub(crate) fn advance_placed(&mut self, block: u32) {
        let file_bytes = self.file_bytes(block);
        let sums = self.sums.take();
        let end = self.map.bytes + file_bytes;
        if let Some(sums) = &sums {
            self.map.extend_summed(sums);
            assert_eq!(self.map.bytes, end, "summed to the last whole block");
        }
        let mut left = index(file_bytes);
        let mut tail = Vec::new();
        let held = std::mem::take(&mut self.map.tail);
        let data = self.entries.iter().filter(|e| !is_bare(e)).map(|e| &e.data);
        for piece in std::iter::once(&held).chain(data) {
            let (here, rest) = piece.split_at(left.min(piece.len()));
            if sums.is_none() {
                self.map.extend(here);
            }
            left -= here.len();
            tail.extend_from_slice(rest);
        }
        self.map.tail = tail.into();
        self.finish();
    }

    fn finish(&mut self) {
        for entry in std::mem::take(&mut self.entries) {
            self.map.add(&entry);
        }
        self.map.sealed = self.seals;
        debug_assert_eq!(self.map.whole, self.end);
    }
}

/// What [`Group::settleable`] finds.
struct Settleable {
    entries: Vec<Entry>,
    place: Option<Place>,
    sums: Option<Vec<ChunkSum>>,
}

impl Group {
    /// The committed entries after the settled ones, without a gap, of at most about `bytes_max`;
    /// where the first one's data are in the segment already, which is so for all or none; and the
    /// sums of these data, if all are known.
    fn settleable(&self, bytes_max: u64) -> Settleable {
        let from = self.place(self.settled.index.next());
        let to = self.place(self.committed.next());
        let mut next = self.settled.index.next();
        let mut bytes = 0;
        let mut entries = Vec::new();
        let mut sums = Some(Vec::new());
        // Behind corrupt entries, the first one that is here doesn't follow the settled ones.
        let first = self.tail.range(from..to).next();
        let first = first
            .filter(|t| t.entry.index == next)
            .and_then(|t| t.place);
        // A run may be taking these entries to the segment, whose file and end belong to the task that writes it.
        let is_underway = first.is_none() && self.is_in_bulk();
        let to = if is_underway { from } else { to };
        for t in self.tail.range(from..to) {
            let differs = t.place.is_some() != first.is_some();
            let is_corrupt = t.place.is_some_and(|place| place.stored != Stored::Sound);
            if t.entry.index != next || bytes > bytes_max || differs || is_corrupt {
                break;
            }
            next = next.next();
            bytes += count(t.entry.data.len());
            entries.push(t.entry.clone());
            match (&mut sums, &t.sums) {
                (Some(sums), Some(more)) => sums.extend_from_slice(more),
                _ => sums = None,
            }
        }
        Settleable {
            entries,
            place: first,
            sums,
        }
    }

    /// How far the newest segment's file has the data of these entries, which were placed there: what
    /// is behind that is in the journal's references. 0 if it has nothing of them.
    fn placed_upto(&self, entries: &[Entry]) -> u64 {
        let tails = entries
            .iter()
            .rev()
            .map(|e| self.tail.get(self.place(e.index)));
        let mut places = tails.flatten().filter_map(|t| t.place);
        let last = places.find(|place| place.written > place.position);
        last.map_or(0, |place| place.written)
    }

    /// The sums that the journal has kept of so many unsettled entries, by their places behind the bytes in the file.
    fn known_sums(&self, map: &SegmentMap, entries: usize) -> Vec<KnownSum> {
        let from = self.place(self.settled.index.next());
        let mut end = index(map.whole - map.bytes);
        let stored = self.tail.range(from..from + entries);
        let known = stored.filter(|t| !is_bare(&t.entry)).filter_map(|t| {
            end += index(map.framing.bytes_of(&t.entry));
            let range = end - t.entry.data.len()..end;
            t.crc.map(|crc| KnownSum { range, crc })
        });
        known.collect()
    }

    /// The next cycle; None if there is nothing to do.
    fn cycle(&self, group: GroupId, now: TimestampMs) -> Option<Cycle> {
        let framing = Framing::of(group);
        let current = self.segments.active();
        let is_new = current.is_none();
        let map = match current {
            Some(map) => map.clone(),
            None => {
                let terms = self.terms_upto_settled();
                SegmentMap::begin(group, self.settled, terms, now)
            }
        };
        let Settleable {
            mut entries,
            place,
            mut sums,
        } = self.settleable(CYCLE_BYTES_MAX);
        if let Some(place) = place {
            let place = (place.base_offset, place.position);
            assert_eq!(
                place,
                (map.base_offset, map.whole),
                "placed where it belongs"
            );
        }
        let mut end = map.whole;
        // What was placed is behind the map's end: the segment cannot end there.
        let may_end = !self.has_placed() && !self.is_in_bulk();
        let mut seals = may_end && map.whole > 0 && self.is_to_be_sealed(map.begun, now);
        let mut taken = 0;
        for entry in &entries {
            let bytes = framing.bytes_of(entry);
            let is_full = may_end && end > 0 && end + bytes > self.config.segment_bytes_max;
            if bytes > 0 && (is_full || seals) {
                seals = true;
                break;
            }
            end += bytes;
            taken += 1;
        }
        if taken < entries.len() {
            entries.truncate(taken);
            sums = None;
        }
        let begins = is_new && self.segments.is_next_due();
        if entries.is_empty() && !seals && !begins {
            return None;
        }
        let placed = place.is_some().then(|| self.placed_upto(&entries));
        Some(Cycle {
            group,
            known: self.known_sums(&map, entries.len()),
            folder: self.segments.folder(),
            is_first: self.segments.list().is_empty(),
            map,
            is_new,
            entries,
            end,
            seals,
            placed,
            sums,
        })
    }

    fn terms_upto_settled(&self) -> Vec<crate::TermStart> {
        let upto = self
            .terms
            .partition_point(|t| t.index <= self.settled.index);
        self.terms[..upto].to_vec()
    }
}

impl Core {
    /// The next cycle of a group that no other job works on.
    pub(crate) fn plan(&self, group: GroupId, now: TimestampMs) -> Option<Cycle> {
        let state = self.groups.get(&group).filter(|g| !g.removed)?;
        if state.needs_cut_off(self.journal.flushed_through()) {
            return None;
        }
        state.cycle(group, now)
    }

    /// An empty segment behind the newest one, which is sealed and lies below the log start.
    pub(crate) fn plan_successor(&self, group: GroupId, now: TimestampMs) -> Option<Cycle> {
        let state = self.groups.get(&group)?;
        let newest = state.segments.newest()?;
        if !newest.sealed || newest.whole == 0 || !state.is_below_start(newest.settled) {
            return None;
        }
        let terms = state.terms_upto_settled();
        Some(Cycle {
            group,
            folder: state.segments.folder(),
            map: SegmentMap::begin(group, state.settled, terms, now),
            is_new: true,
            is_first: false,
            entries: Vec::new(),
            end: 0,
            seals: false,
            placed: None,
            sums: None,
            known: Vec::new(),
        })
    }

    /// A cycle is durable.
    pub(crate) fn apply_cycle(&mut self, group: GroupId, map: SegmentMap) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        let settled = map.settled;
        state.segments.settled(map);
        self.settled(group, settled);
        // The next frame says so: what a start need not make sure of again.
        self.queue_record(group);
    }
}
