//! From frames to groups: entries in the order in which they were journaled, and what is lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use corelog_base::{ColdSort, Entry, EntryKind, GroupId, LogIndex, LogStart, Offset, Term, crc32c};

use super::losses::all_after;
use crate::journal::frame::{EntryHead, MetadataBefore, Payload, Row};
use crate::journal::group_record::{CORRUPT_RANGES_MAX, GroupRecord};
use crate::journal::reference::{Place, Stored};
use crate::segment::map::prune_terms;
use crate::state::group::{newest_bound, newest_members, newest_start};
use crate::{CorruptRange, Position, TermStart};

/// A journal entry with its own bytes.
#[derive(Clone, Debug)]
pub(crate) struct JournalEntry {
    pub head: EntryHead,
    pub data: Data,
}

/// What a journal entry carries or refers to.
#[derive(Clone, Debug)]
pub(crate) enum Data {
    Own(Bytes),
    /// With [`Stored::Lost`], only the end of the data that is in the reference.
    Placed(Bytes, Place),
    /// A reference that can't be read.
    Lost,
}

/// What a scan has of one frame.
pub(crate) enum Content {
    Good(Vec<JournalEntry>),
    /// A corrupt frame: what still passes, and its directory if that does.
    Partial {
        entries: Vec<JournalEntry>,
        rows: Option<Vec<Row>>,
    },
}

enum Slot {
    Entry(Entry, Option<Place>),
    /// At most up to this offset.
    Lost {
        next_offset: Offset,
    },
}

/// One group's part of one journal.
#[derive(Default)]
pub(crate) struct Replayed {
    /// With the frame that holds it.
    pub record: Option<(u64, GroupRecord)>,
    /// The highest placement epoch of anything in it.
    pub placement_epoch: u32,
    slots: BTreeMap<LogIndex, (u64, Slot)>,
    /// The last frame that says where the log ended before it. An entry that is only carried doesn't.
    end_said: u64,
    /// The last frame in which its group record was lost.
    lost_record: u64,
    /// Where records say that the log ended: the last frame that says it of an index, and the term.
    ends: BTreeMap<LogIndex, (u64, Term)>,
}

impl Replayed {
    fn take_record(&mut self, sequence: u64, record: GroupRecord) {
        if record.removed {
            // The group may be created again.
            self.slots.clear();
            self.ends.clear();
        }
        if record.removed || record.last.is_some() {
            self.end_said = sequence;
        }
        let is_journaled = |last: &Position| !record.removed && last.index > record.settled.index;
        if let Some(last) = record.last.filter(is_journaled) {
            // It was there. If it isn't now, its frame is lost, perhaps with others before it.
            let next_offset = last.next_offset;
            let lost = (sequence, Slot::Lost { next_offset });
            self.slots.entry(last.index).or_insert(lost);
            self.ends.insert(last.index, (sequence, last.term));
        }
        self.record = Some((sequence, record));
    }

    /// The data of an entry that is corrupt in its segment, if an earlier frame has them.
    fn sound_copy(&self, head: &EntryHead, place: Place) -> Option<Bytes> {
        let (_, Slot::Entry(entry, _)) = self.slots.get(&head.index)? else {
            return None;
        };
        let is_wanted = place.stored == Stored::Lost && entry.term == head.term;
        (is_wanted && crc32c(&entry.data) == place.crc).then(|| entry.data.clone())
    }

    /// Entries that one of the `unknown` frames may have replaced count as lost. No index need be missing then:
    ///
    /// ```text
    /// frame 7         1 2 3      of term 1
    /// frame 8, lost     2 3      of term 2
    /// frame 9               4    of term 2
    /// ```
    ///
    /// Nobody knows where the cut was, so all entries behind `settled` and up to 3 are lost.
    fn lose_replaced(&mut self, settled: LogIndex, unknown: &BTreeSet<u64>) {
        if unknown.is_empty() {
            return;
        }
        let mut slots = self.slots.range(settled.next()..).rev();
        let doubted = slots.find(|(_, (sequence, slot))| match slot {
            Slot::Entry(entry, _) => self.may_be_replaced(entry, *sequence, unknown),
            Slot::Lost { .. } => false,
        });
        let Some(last) = doubted.map(|(index, _)| *index) else {
            return;
        };
        for (_, (_, slot)) in self.slots.range_mut(settled.next()..=last) {
            if let Slot::Entry(entry, _) = slot {
                let next_offset = entry.next_offset;
                *slot = Slot::Lost { next_offset };
            }
        }
    }

    /// Whether another term follows an entry of the frame `sequence`, or stands in its place, behind an unknown frame.
    /// A log that has an entry has all earlier ones of the same term. So the same term vouches for the entry.
    fn may_be_replaced(&self, entry: &Entry, sequence: u64, unknown: &BTreeSet<u64>) -> bool {
        let mut behind = self.slots.range(entry.index.next()..);
        let next = behind.find_map(|(_, (at, slot))| match slot {
            Slot::Entry(next, _) => Some((*at, next.term)),
            Slot::Lost { .. } => None,
        });
        let said = self.ends.get(&entry.index).copied();
        let others = next.into_iter().chain(said);
        let others = others.filter(|(_, term)| *term != entry.term);
        others.map(|(at, _)| at).max().is_some_and(|other| {
            let ends = self.ends.range(entry.index..).map(|(_, end)| end);
            let same = ends.filter(|(_, term)| *term == entry.term);
            let seen = same.map(|(at, _)| *at).fold(sequence, u64::max);
            unknown.range(seen..).next().is_some_and(|at| *at <= other)
        })
    }
}

/// All groups of one journal.
#[derive(Default)]
pub(crate) struct Replay {
    pub groups: BTreeMap<GroupId, Replayed>,
    /// The frames whose directories are lost: what they held, nobody knows.
    unknown: BTreeSet<u64>,
    /// Those of them that may have held metadata.
    unknown_metadata: BTreeSet<u64>,
    /// What each good frame says of those before it.
    before: BTreeMap<u64, MetadataBefore>,
}

impl Replay {
    /// `before`: what each good frame says of those before it.
    pub(crate) fn new(before: BTreeMap<u64, MetadataBefore>) -> Self {
        Self {
            before,
            ..Self::default()
        }
    }

    /// Applies a frame; in ascending order of sequence.
    pub(crate) fn apply(&mut self, sequence: u64, content: Content) {
        match content {
            Content::Good(entries) => self.entries(sequence, entries),
            Content::Partial { entries, rows } => {
                let Some(rows) = rows else {
                    self.lost(sequence);
                    self.entries(sequence, entries);
                    return;
                };
                rows.iter().for_each(|row| self.lose(sequence, row));
                self.salvage(sequence, entries);
            }
        }
    }

    /// A frame that nothing was found of.
    pub(crate) fn lost(&mut self, sequence: u64) {
        self.unknown.insert(sequence);
        let next = self.before.range(sequence + 1..).next();
        if !next.is_some_and(|(_, before)| before.is_before(sequence)) {
            self.unknown_metadata.insert(sequence);
        }
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        !self.unknown.is_empty() || self.groups.values().any(|g| g.record.is_none())
    }

    fn entries(&mut self, sequence: u64, entries: Vec<JournalEntry>) {
        for entry in entries {
            self.entry(sequence, entry, true);
        }
    }

    /// Entries of a corrupt frame that pass. Its directory has cut off what they replace, and
    /// said what is lost.
    fn salvage(&mut self, sequence: u64, entries: Vec<JournalEntry>) {
        for entry in entries {
            self.entry(sequence, entry, false);
        }
    }

    fn entry(&mut self, sequence: u64, entry: JournalEntry, cuts: bool) {
        let JournalEntry { head, data } = entry;
        let group = self.touch(head.group, head.placement_epoch);
        let kind = match (head.payload, &data) {
            (Payload::Entry(kind), _) => kind,
            (Payload::Reference, _) => EntryKind::Batch,
            (Payload::GroupRecord, Data::Own(data)) => {
                if let Some(record) = GroupRecord::decode(data) {
                    group.take_record(sequence, record);
                }
                return;
            }
            (Payload::GroupRecord, _) => return,
        };
        #[cfg(debug_assertions)]
        let cuts = cuts && !crate::planted::is_awake(crate::planted::Bug::KeepsConflicts);
        if !head.carried {
            group.end_said = sequence;
        }
        if cuts && !head.carried {
            group.slots.split_off(&head.index);
        }
        let (data, place) = match data {
            Data::Own(data) => (data, None),
            Data::Placed(data, place) => match group.sound_copy(&head, place) {
                Some(data) => (
                    data,
                    Some(Place {
                        stored: Stored::Stale,
                        ..place
                    }),
                ),
                None => (data, Some(place)),
            },
            Data::Lost => {
                let next_offset = head.next_offset;
                let lost = (sequence, Slot::Lost { next_offset });
                group.slots.insert(head.index, lost);
                return;
            }
        };
        let entry = Entry {
            index: head.index,
            term: head.term,
            kind,
            base_offset: head.base_offset,
            next_offset: head.next_offset,
            data,
        };
        group
            .slots
            .insert(head.index, (sequence, Slot::Entry(entry, place)));
    }

    fn touch(&mut self, group: GroupId, epoch: u32) -> &mut Replayed {
        let state = self.groups.entry(group).or_default();
        state.placement_epoch = state.placement_epoch.max(epoch);
        state
    }

    fn lose(&mut self, sequence: u64, row: &Row) {
        let group = self.touch(row.group, row.placement_epoch);
        if row.has_record {
            group.lost_record = sequence;
        }
        if row.first == LogIndex(0) {
            return;
        }
        if !row.carried {
            group.end_said = sequence;
            group.slots.split_off(&row.first);
        }
        let last = row
            .last
            .0
            .min(row.first.0.saturating_add(u64::from(row.entries)));
        for at in row.first.0..=last {
            group.slots.entry(LogIndex(at)).or_insert((
                sequence,
                Slot::Lost {
                    next_offset: row.next_offset,
                },
            ));
        }
    }

    /// Up to where a group is settled: its newest map says it, or its newest record. `by_map` is of
    /// the old log where another one takes its place.
    pub(crate) fn settled(&self, group: GroupId, by_map: Option<Position>) -> Position {
        let found = self.groups.get(&group);
        let record = found.and_then(|g| g.record.as_ref()).map(|r| &r.1);
        let by_map = by_map.filter(|_| record.is_none_or(|record| !record.replaced));
        let by_record = || record.map(|record| record.settled);
        by_map.or_else(by_record).unwrap_or_default()
    }

    /// The frames that may have held anything of a group, and don't say so.
    fn unknown_to(&self, id: GroupId) -> &BTreeSet<u64> {
        match id {
            GroupId::METADATA => &self.unknown_metadata,
            _ => &self.unknown,
        }
    }

    /// Whether something of the group may be gone without a trace.
    fn is_suspect(&self, id: GroupId, group: &Replayed) -> bool {
        let record = group.record.as_ref().map_or(0, |r| r.0);
        let unknown = self.unknown_to(id).last().copied().unwrap_or(0);
        let unseen = unknown > 0 && (unknown > group.end_said || record < unknown);
        unseen || group.lost_record > record
    }

    /// Takes one group out, as it stands behind `settled` (by its map).
    pub(crate) fn finish(&mut self, id: GroupId, settled: Position) -> Option<Finished> {
        let mut group = self.groups.remove(&id)?;
        group.lose_replaced(settled.index, self.unknown_to(id));
        let suspect = self.is_suspect(id, &group);
        let slots = group.slots.range(..=settled.index);
        let known = slots.filter_map(|(_, (_, slot))| match slot {
            Slot::Entry(entry, _) => Some(entry),
            Slot::Lost { .. } => None,
        });
        let mut finished = Finished {
            record: group.record,
            placement_epoch: group.placement_epoch,
            entries: Vec::new(),
            corruption: Vec::new(),
            members: newest_members(known.clone()),
            start: newest_start(known.clone()),
            bound: newest_bound(known),
        };
        let mut before = settled;
        for (at, (sequence, slot)) in group.slots.range(settled.index.next()..) {
            // Terms never decrease in a log. So it was cut off by a frame that is lost.
            if let Slot::Entry(entry, _) = slot
                && entry.term < before.term
                && Some(sequence) < self.unknown.last()
            {
                continue;
            }
            match slot {
                Slot::Lost { next_offset } => {
                    finished.lose(before, *at, *next_offset);
                }
                Slot::Entry(entry, place) => {
                    if entry.index != before.index.next() {
                        finished.lose(before, LogIndex(at.0 - 1), entry.base_offset);
                    } else if let Some(range) = finished.corruption.last_mut()
                        && range.last.next() == *at
                    {
                        range.next_offset = entry.base_offset;
                    }
                    finished.entries.push((*sequence, entry.clone(), *place));
                }
            }
            before = match slot {
                Slot::Entry(entry, _) => Position {
                    index: entry.index,
                    term: entry.term,
                    next_offset: entry.next_offset,
                },
                Slot::Lost { .. } => Position {
                    index: *at,
                    ..before
                },
            };
        }
        if suspect {
            finished.lose_all_after(before);
        }
        Some(finished)
    }
}

/// A group's part of a journal, with the frames that hold it.
pub(crate) struct Finished {
    pub record: Option<(u64, GroupRecord)>,
    pub placement_epoch: u32,
    pub entries: Vec<(u64, Entry, Option<Place>)>,
    pub corruption: Vec<CorruptRange>,
    /// Of what is settled, as far as the journal still has it.
    pub members: Option<(LogIndex, Bytes)>,
    /// The same.
    pub start: Offset,
    /// The same, of compaction.
    pub bound: Offset,
}

impl Finished {
    /// Anything may have followed `before`.
    fn lose_all_after(&mut self, before: Position) {
        let lost = self.corruption.last().map(|range| range.next_offset);
        self.corruption.push(CorruptRange {
            base_offset: lost.map_or(before.next_offset, |end| before.next_offset.max(end)),
            ..all_after(before)
        });
    }

    /// Everything after `before` up to `last` is lost; the offset behind it is `next_offset`.
    fn lose(&mut self, before: Position, last: LogIndex, next_offset: Offset) {
        if let Some(range) = self.corruption.last_mut()
            && range.last == before.index
        {
            range.last = last;
            range.next_offset = range.next_offset.max(next_offset);
            return;
        }
        self.corruption.push(CorruptRange {
            first: before.index.next(),
            last,
            base_offset: before.next_offset,
            next_offset,
        });
    }
}

/// Joins what the record knew already and what this scan found; bounded.
pub(crate) fn join_ranges(mut all: Vec<CorruptRange>) -> Vec<CorruptRange> {
    all.cold_sort_by_key(|d| (d.first, d.last));
    let mut joined: Vec<CorruptRange> = Vec::new();
    for range in all {
        let full = joined.len() == CORRUPT_RANGES_MAX;
        match joined.last_mut() {
            Some(last) if full || range.first <= last.last => {
                last.last = last.last.max(range.last);
                last.base_offset = last.base_offset.min(range.base_offset);
                last.next_offset = last.next_offset.max(range.next_offset);
            }
            _ => joined.push(range),
        }
    }
    joined
}

/// Where each term begins, from the map's list and the entries behind it.
pub(crate) fn all_terms(
    mut terms: Vec<TermStart>,
    start: LogStart,
    entries: &[Entry],
) -> Vec<TermStart> {
    for entry in entries {
        if terms.last().is_none_or(|t| t.term < entry.term) {
            terms.push(TermStart {
                term: entry.term,
                index: entry.index,
                offset: entry.base_offset,
            });
        }
    }
    prune_terms(&mut terms, start);
    terms
}

#[cfg(test)]
#[path = "replay_test.rs"]
mod replay_test;
