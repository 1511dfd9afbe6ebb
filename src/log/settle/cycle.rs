//! One settle cycle of a group: what goes into its newest segment, decided without I/O.
//!
//! A cycle is planned from the core's state, run by `job.rs`, and applied when everything is
//! flushed. See *Segment* and *Map* in the formats.

use std::collections::VecDeque;
use std::iter::Zip;
use std::path::PathBuf;
use std::vec::IntoIter;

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
    /// The CRC32C of each entry's data, where the journal has kept it.
    pub crcs: Vec<Option<u32>>,
}

impl Cycle {
    /// The next cycle of a group that no other job works on.
    pub(super) fn plan(core: &Core, group: GroupId, now: TimestampMs) -> Option<Self> {
        Self::plan_up_to(core, group, now, usize::MAX)
    }

    /// The next cycle of a group, with a limit on its entries.
    pub(super) fn plan_up_to(
        core: &Core,
        group: GroupId,
        now: TimestampMs,
        entries_max: usize,
    ) -> Option<Self> {
        let state = core.groups.get(&group).filter(|g| !g.is_removed())?;
        if state.needs_cut_off(core.journal.flushed_through()) {
            return None;
        }
        CyclePlanner { state }.cycle(group, now, entries_max)
    }

    /// An empty segment behind the newest one, which is sealed and lies below the log start.
    pub(super) fn plan_successor(core: &Core, group: GroupId, now: TimestampMs) -> Option<Self> {
        let state = core.groups.get(&group)?;
        let newest = state.segments.newest()?;
        if !newest.sealed || newest.whole == 0 || !state.is_below_start(newest.settled) {
            return None;
        }
        let terms = state.terms_upto_settled();
        Some(Self {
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
            crcs: Vec::new(),
        })
    }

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

    /// How many bytes follow those that the segment's file has, without padding.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.end - self.map.bytes
    }

    /// Brings the map up to entries that were placed.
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

/// The bytes of a cycle that are still to be copied: the map's tail, and then the entries.
///
/// The map grows with each copy, so no step takes longer than its bytes need.
pub(super) struct CycleData {
    entries: Zip<IntoIter<Entry>, IntoIter<Option<u32>>>,
    /// The rest of the entry that was begun last. A part that is still whole may have its CRC32C.
    parts: VecDeque<(Bytes, Option<u32>)>,
}

impl CycleData {
    /// Moves the entries out of a cycle that was not placed.
    pub(super) fn take(cycle: &mut Cycle) -> Self {
        assert_eq!(cycle.entries.len(), cycle.crcs.len());
        let entries = std::mem::take(&mut cycle.entries).into_iter();
        Self {
            entries: entries.zip(std::mem::take(&mut cycle.crcs)),
            parts: VecDeque::from([(cycle.map.tail.clone(), None)]),
        }
    }

    /// Appends the next `bytes` to `buf`, and adds them to the map as bytes of the segment's file.
    pub(super) fn copy_to(&mut self, buf: &mut AlignedBuf, bytes: usize, map: &mut SegmentMap) {
        let start = buf.len();
        let mut known = Vec::new();
        while buf.len() < start + bytes {
            let done = buf.len() - start;
            let (mut part, crc) = self.next_part(map).expect("the cycle has so many bytes");
            if done + part.len() > bytes {
                self.parts.push_front((part.split_off(bytes - done), None));
            } else {
                let range = done..done + part.len();
                known.extend(crc.map(|crc| KnownSum { range, crc }));
            }
            buf.extend_from_slice(&part);
        }
        map.extend_known(&buf[start..], &known);
    }

    /// Makes the bytes that were not copied the map's tail.
    pub(super) fn finish(mut self, cycle: &mut Cycle) {
        let mut tail = Vec::new();
        while let Some((part, _)) = self.next_part(&mut cycle.map) {
            tail.extend_from_slice(&part);
        }
        assert_eq!(cycle.map.bytes + count(tail.len()), cycle.end);
        cycle.map.tail = tail.into_boxed_slice().into();
        cycle.finish();
    }

    fn next_part(&mut self, map: &mut SegmentMap) -> Option<(Bytes, Option<u32>)> {
        while self.parts.is_empty() {
            let (entry, crc) = self.entries.next()?;
            map.add(&entry);
            if let Some(prefix) = map.framing.prefix(&entry) {
                self.parts
                    .push_back((Bytes::copy_from_slice(&prefix), None));
            }
            if !is_bare(&entry) {
                self.parts.push_back((entry.data, crc));
            }
        }
        self.parts.pop_front()
    }
}

/// What [`CyclePlanner::settleable`] finds.
struct Settleable {
    entries: Vec<Entry>,
    place: Option<Place>,
    sums: Option<Vec<ChunkSum>>,
}

/// Chooses the entries of a group's next settle cycle, and decides whether it seals the segment.
struct CyclePlanner<'a> {
    state: &'a Group,
}

impl CyclePlanner<'_> {
    /// The committed entries after the settled ones, without a gap, of at most about `bytes_max`;
    /// where the first one's data are in the segment already, which is so for all or none; and the
    /// sums of these data, if all are known.
    fn settleable(&self, bytes_max: u64, entries_max: usize) -> Settleable {
        let from = self.state.place(self.state.settled.index.next());
        let to = self.state.place(self.state.committed.next());
        let mut next = self.state.settled.index.next();
        let mut bytes = 0;
        let mut entries = Vec::new();
        let mut sums = Some(Vec::new());
        // Behind corrupt entries, the first one that is here doesn't follow the settled ones.
        let first = self.state.tail.range(from..to).next();
        let first = first
            .filter(|t| t.entry.index == next)
            .and_then(|t| t.place);
        // A run may be taking these entries to the segment, whose file and end belong to the task that writes it.
        let is_underway = first.is_none() && self.state.is_in_bulk();
        let to = if is_underway { from } else { to };
        for t in self.state.tail.range(from..to).take(entries_max) {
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
            .map(|e| self.state.tail.get(self.state.place(e.index)));
        let mut places = tails.flatten().filter_map(|t| t.place);
        let last = places.find(|place| place.written > place.position);
        last.map_or(0, |place| place.written)
    }

    /// The sums that the journal has kept of the first unsettled entries.
    fn known_crcs(&self, entries: usize) -> Vec<Option<u32>> {
        let from = self.state.place(self.state.settled.index.next());
        self.state
            .tail
            .range(from..from + entries)
            .map(|t| t.crc)
            .collect()
    }

    /// The next cycle; None if there is nothing to do.
    fn cycle(&self, group: GroupId, now: TimestampMs, entries_max: usize) -> Option<Cycle> {
        let framing = Framing::of(group);
        let current = self.state.segments.active();
        let is_new = current.is_none();
        let map = match current {
            Some(map) => map.clone(),
            None => {
                let terms = self.state.terms_upto_settled();
                SegmentMap::begin(group, self.state.settled, terms, now)
            }
        };
        let Settleable {
            mut entries,
            place,
            mut sums,
        } = self.settleable(CYCLE_BYTES_MAX, entries_max);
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
        let may_end = !self.state.has_placed() && !self.state.is_in_bulk();
        let mut seals = may_end && map.whole > 0 && self.state.is_to_be_sealed(map.begun, now);
        let mut taken = 0;
        for entry in &entries {
            let bytes = framing.bytes_of(entry);
            let is_full = may_end && end > 0 && end + bytes > self.state.config.segment_bytes_max;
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
        let begins = is_new && self.state.segments.is_next_due();
        if entries.is_empty() && !seals && !begins {
            return None;
        }
        let placed = place.is_some().then(|| self.placed_upto(&entries));
        Some(Cycle {
            group,
            crcs: self.known_crcs(entries.len()),
            folder: self.state.segments.folder(),
            is_first: self.state.segments.list().is_empty(),
            map,
            is_new,
            entries,
            end,
            seals,
            placed,
            sums,
        })
    }
}
