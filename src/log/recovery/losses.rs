//! What a start misses of a group: by its record, by its maps, and by what the journal still has.

use corelog_base::{Entry, LogIndex, Offset};

use super::replay::Finished;
use crate::journal::group_record::GroupRecord;
use crate::journal::reference::Place;
use crate::{CorruptRange, Position, RestoredGroup};

pub(crate) fn all_after(last: Position) -> CorruptRange {
    CorruptRange {
        first: last.index.next(),
        last: LogIndex(u64::MAX),
        base_offset: last.next_offset,
        next_offset: Offset(i64::MAX),
    }
}

/// The maps must say at least as much as the record: the rest is lost, unless the journal still has all of it.
pub(crate) fn lost_settled(
    record: &GroupRecord,
    settled: Position,
    finished: &Finished,
) -> Option<CorruptRange> {
    let first = finished.entries.first().map(|(_, entry, _)| entry.index);
    let last = finished.entries.last().map(|(_, entry, _)| entry.index);
    let is_whole = |corruption: &CorruptRange| corruption.first > record.settled.index;
    // What went around the journal lies in the file whose map is lost.
    let is_placed = |(_, _, place): &(u64, Entry, Option<Place>)| place.is_some();
    let has_all = first == Some(settled.index.next())
        && last >= Some(record.settled.index)
        && finished.corruption.iter().all(is_whole)
        && !finished.entries.iter().any(is_placed);
    (record.settled.index > settled.index && !has_all).then(|| CorruptRange {
        first: settled.index.next(),
        last: record.settled.index,
        base_offset: settled.next_offset.max(record.start.offset),
        next_offset: record.settled.next_offset,
    })
}

/// Entries that the hard state calls committed and that are not here.
pub(crate) fn lost_commit(
    group: &RestoredGroup,
    corruption: &[CorruptRange],
) -> Option<CorruptRange> {
    let last = group.last();
    let known = corruption.iter().any(|d| d.last >= group.hard_state.commit);
    (group.hard_state.commit > last.index && !known).then(|| all_after(last))
}
