//! Plans one settle cycle of a group: which entries go into its newest segment. It does no I/O.
//!
//! A cycle is planned from the core's state, run by `job.rs`, and applied when everything is
//! flushed. See *Segment* and *Map* in `docs/internals/formats.md`.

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

/// The size of entries beyond which a settle cycle takes no further entry.
const CYCLE_BYTES_MAX: u64 = 8 << 20;

/// The plan for one write of committed entries to a segment and its map. It borrows nothing from
/// the group.
pub(crate) struct Cycle/*>SettleCycle*/ {
    pub group: GroupId,
    pub folder/*>dir*/: Folder,
    /// The segment's map. It starts as it is on disk, or empty, and advances as the cycle writes.
    pub map: SegmentMap,
    /// Whether this cycle creates the segment's files.
    pub is_new/*>creates_segment*/: bool,
    /// Whether this is the group's first segment, so that its directory is created too.
    pub is_first/*>creates_dir*/: bool,
    /// The entries to settle, in order, beginning with the first unsettled one.
    pub entries: Vec<Entry>,
    /// The position in the segment at which the settled bytes end after this cycle.
    pub end/*>end_position*/: u64,
    /// Whether this cycle seals the segment.
    pub seals: bool,
    /// The position up to which the bulk writer has already put the entries' data into the file.
    /// `None` if this cycle has to write the data.
    pub placed/*>placed_end*/: Option<u64>,
    /// The chunk checksums of the placed data, if all of them are known.
    pub sums/*>chunk_checksums*/: Option<Vec<ChunkSum>>,
    /// The CRC32C of each entry's data, where the journal has kept it.
    pub crcs/*>entry_crcs*/: Vec<Option<u32>>,
}

impl Cycle {
    /// Plans a group's next cycle, or returns `None` if there is nothing to do now. The caller
    /// holds the group.
    pub(super) fn plan(core: &Core, group: GroupId, now: TimestampMs) -> Option<Self> {
        Self::plan_up_to(core, group, now, usize::MAX)
    }

    /// Plans a group's next cycle with at most `entries_max` entries.
    pub(super) fn plan_up_to/*>plan_limited*/(
        core: &Core,
        group: GroupId,
        now: TimestampMs,
        entries_max: usize,
    ) -> Option<Self> {
        let state = core.groups.get(&group).filter(|state| !state.is_removed())?;
        if state.needs_cut_off(core.journal.flushed_through()) {
            return None;
        }
        CyclePlanner { state }.cycle(group, now, entries_max)
    }

    /// Plans a cycle that only creates an empty segment after the newest one. Returns `None` unless
    /// the newest segment is sealed, has data, and lies below the log start.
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

    pub(crate) fn segment/*>segment_path*/(&self) -> PathBuf {
        self.folder.segment_of(&self.map)
    }

    pub(crate) fn map_path(&self) -> PathBuf {
        self.folder.map(self.map.base_offset)
    }

    /// Returns how many bytes this cycle adds to the segment's file. The rest of its data becomes
    /// the map's tail.
    ///
    /// The file's bytes may end within a block, if they were written with a smaller alignment.
    pub(crate) fn file_bytes/*>new_file_bytes*/(&self, block_bytes: u32) -> u64 {
        let aligned_end = round_down(self.end, u64::from(block_bytes));
        let end = match (self.placed, &self.sums) {
            (Some(_), Some(sums)) => sums.last().map_or(0, |sum| sum.end),
            (Some(written), None) => aligned_end.min(written),
            (None, _) if self.seals => self.end,
            (None, _) => aligned_end,
        };
        end.saturating_sub(self.map.bytes)
    }

    /// Returns the size of the cycle's data: the map's tail and the entries, without padding.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.end - self.map.bytes
    }

    /// Updates the map for entries whose data the bulk writer has already put into the file.
    pub(crate) fn advance_placed/*>add_placed_to_map*/(&mut self, block_bytes: u32) {
        let file_bytes = self.file_bytes(block_bytes);
        let sums = self.sums.take();
        let end = self.map.bytes + file_bytes;
        if let Some(sums) = &sums {
            self.map.extend_summed(sums);
            assert_eq!(self.map.bytes, end, "the checksums reach the last whole block");
        }
        let mut remaining_bytes = index(file_bytes);
        let mut tail = Vec::new();
        let old_tail = std::mem::take(&mut self.map.tail);
        let data = self.entries.iter().filter(|entry| !is_bare(entry)).map(|entry| &entry.data);
        for piece in std::iter::once(&old_tail).chain(data) {
            let (in_file, rest) = piece.split_at(remaining_bytes.min(piece.len()));
            if sums.is_none() {
                self.map.extend(in_file);
            }
            remaining_bytes -= in_file.len();
            tail.extend_from_slice(rest);
        }
        self.map.tail = tail.into();
        self.finish();
    }

    /// Adds the remaining entries to the map, and marks the map as sealed if this cycle seals.
    fn finish/*>finish_map*/(&mut self) {
        for entry in std::mem::take(&mut self.entries) {
            self.map.add(&entry);
        }
        self.map.sealed = self.seals;
        debug_assert_eq!(self.map.whole, self.end);
    }
}

/// The bytes of a cycle that are still to be copied into write buffers: the map's tail, and then
/// the entries.
///
/// The map is updated with each copy, so the time of a step depends only on its bytes.
pub(super) struct CycleData {
    /// The entries that were not begun yet, each with its CRC32C if that is known.
    entries: Zip<IntoIter<Entry>, IntoIter<Option<u32>>>,
    /// The uncopied parts of the current entry. A part that was not split may have its CRC32C.
    parts/*>pending_parts*/: VecDeque<(Bytes, Option<u32>)>,
}

impl CycleData {
    /// Moves the entries out of a cycle that has to write their data.
    pub(super) fn take/*>take_from*/(cycle: &mut Cycle) -> Self {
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
        let mut known_checksums = Vec::new();
        while buf.len() < start + bytes {
            let copied_bytes = buf.len() - start;
            let (mut part, crc) = self.next_part(map).expect("the cycle has the requested bytes");
            if copied_bytes + part.len() > bytes {
                self.parts.push_front((part.split_off(bytes - copied_bytes), None));
            } else {
                let range = copied_bytes..copied_bytes + part.len();
                known_checksums.extend(crc.map(|crc| KnownSum { range, crc }));
            }
            buf.extend_from_slice(&part);
        }
        map.extend_known(&buf[start..], &known_checksums);
    }

    /// Stores the bytes that were not copied as the map's tail, and completes the map.
    pub(super) fn finish(mut self, cycle: &mut Cycle) {
        let mut tail = Vec::new();
        while let Some((part, _)) = self.next_part(&mut cycle.map) {
            tail.extend_from_slice(&part);
        }
        assert_eq!(cycle.map.bytes + count(tail.len()), cycle.end);
        cycle.map.tail = tail.into_boxed_slice().into();
        cycle.finish();
    }

    /// Returns the next bytes to copy, with their CRC32C if it is known. Adds each entry to `map`
    /// when it reaches that entry.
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

/// Consecutive committed entries that one cycle can settle.
struct Settleable/*>SettleableEntries*/ {
    entries: Vec<Entry>,
    /// The location of the first entry's data, if they are already in the segment. That holds for
    /// all of the entries or for none.
    place/*>first_location*/: Option<Place>,
    /// The chunk checksums of those data, if all of them are known.
    sums/*>chunk_checksums*/: Option<Vec<ChunkSum>>,
}

/// Chooses the entries of a group's next settle cycle, and decides whether it seals the segment.
struct CyclePlanner<'a> {
    state: &'a Group,
}

impl CyclePlanner<'_> {
    /// Returns the consecutive committed entries that follow the settled ones: at most
    /// `entries_max`, and about `bytes_max`.
    fn settleable/*>settleable_entries*/(&self, bytes_max: u64, entries_max: usize) -> Settleable {
        let from = self.state.place(self.state.settled.index.next());
        let to = self.state.place(self.state.committed.next());
        let mut next_index = self.state.settled.index.next();
        let mut bytes = 0;
        let mut entries = Vec::new();
        let mut sums = Some(Vec::new());
        // After corrupt entries, the first entry in memory doesn't follow the settled ones.
        let first = self.state.tail.range(from..to).next();
        let first_location = first
            .filter(|tail_entry| tail_entry.entry.index == next_index)
            .and_then(|tail_entry| tail_entry.place);
        // The bulk writer may be writing these entries to the segment. Meanwhile it owns the file
        // and the segment's end.
        let is_bulk_writing = first_location.is_none() && self.state.is_in_bulk();
        let to = if is_bulk_writing { from } else { to };
        for tail_entry in self.state.tail.range(from..to).take(entries_max) {
            let differs_in_placement = tail_entry.place.is_some() != first_location.is_some();
            let is_corrupt = tail_entry.place.is_some_and(|location| location.stored != Stored::Sound);
            if tail_entry.entry.index != next_index || bytes > bytes_max || differs_in_placement || is_corrupt {
                break;
            }
            next_index = next_index.next();
            bytes += count(tail_entry.entry.data.len());
            entries.push(tail_entry.entry.clone());
            match (&mut sums, &tail_entry.sums) {
                (Some(sums), Some(entry_sums)) => sums.extend_from_slice(entry_sums),
                _ => sums = None,
            }
        }
        Settleable {
            entries,
            place: first_location,
            sums,
        }
    }

    /// Returns the position up to which the newest segment's file has the data of these placed
    /// entries, or 0 if it has none. The remaining bytes are in the journal's references.
    fn placed_upto/*>placed_end*/(&self, entries: &[Entry]) -> u64 {
        let tail_entries = entries
            .iter()
            .rev()
            .map(|entry| self.state.tail.get(self.state.place(entry.index)));
        let mut locations = tail_entries.flatten().filter_map(|tail_entry| tail_entry.place);
        let last = locations.find(|location| location.written > location.position);
        last.map_or(0, |location| location.written)
    }

    /// Returns the CRCs that the journal has kept for the first `entry_count` unsettled entries.
    fn known_crcs(&self, entry_count: usize) -> Vec<Option<u32>> {
        let from = self.state.place(self.state.settled.index.next());
        self.state
            .tail
            .range(from..from + entry_count)
            .map(|tail_entry| tail_entry.crc)
            .collect()
    }

    /// Plans the next cycle, or returns `None` if there is nothing to write, seal or create.
    fn cycle/*>plan_cycle*/(&self, group: GroupId, now: TimestampMs, entries_max: usize) -> Option<Cycle> {
        let framing = Framing::of(group);
        let active = self.state.segments.active();
        let is_new = active.is_none();
        let map = match active {
            Some(map) => map.clone(),
            None => {
                let terms = self.state.terms_upto_settled();
                SegmentMap::begin(group, self.state.settled, terms, now)
            }
        };
        let Settleable {
            mut entries,
            place: location,
            mut sums,
        } = self.settleable(CYCLE_BYTES_MAX, entries_max);
        if let Some(location) = location {
            let location = (location.base_offset, location.position);
            assert_eq!(
                location,
                (map.base_offset, map.whole),
                "placed entries directly follow the settled bytes"
            );
        }
        let mut end = map.whole;
        // Placed batches lie beyond the map's end, so the segment can't be sealed there.
        let may_seal = !self.state.has_placed() && !self.state.is_in_bulk();
        let mut seals = may_seal && map.whole > 0 && self.state.is_to_be_sealed(map.begun, now);
        let mut entry_count = 0;
        for entry in &entries {
            let bytes = framing.bytes_of(entry);
            let is_full = may_seal && end > 0 && end + bytes > self.state.config.segment_bytes_max;
            // An entry that takes no bytes in the segment still fits, because only the map stores
            // it.
            if bytes > 0 && (is_full || seals) {
                seals = true;
                break;
            }
            end += bytes;
            entry_count += 1;
        }
        if entry_count < entries.len() {
            entries.truncate(entry_count);
            sums = None;
        }
        let starts_segment = is_new && self.state.segments.is_next_due();
        if entries.is_empty() && !seals && !starts_segment {
            return None;
        }
        let placed = location.is_some().then(|| self.placed_upto(&entries));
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
