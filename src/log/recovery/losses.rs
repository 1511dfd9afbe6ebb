//! What a start misses of a group: by its record, by its maps, and by what the journal still has.

use corelog_base::{LogIndex, Offset};

use super::replay::Finished;
use crate::journal::group_record::GroupRecord;
use crate::{CorruptRange, Position, RestoredGroup};

pub(crate) fn all_after(last: Position) -> CorruptRange {
    CorruptRange {
        first: last.index.next(),
        last: LogIndex(u64::MAX),
        base_offset: last.next_offset,
        next_offset: Offset(i64::MAX),
    }
}

/// The maps must say at least as much as the record. The rest is lost, up to the entries that the journal still has.
/// Gives the loss, and the position behind it.
pub(crate) fn lost_settled(
    record: &GroupRecord,
    settled: Position,
    finished: &Finished,
) -> Option<(CorruptRange, Position)> {
    let mut end = record.settled;
    // What went around the journal lies in the file whose map is lost.
    let has_placed = finished.entries.iter().any(|(_, _, place)| place.is_some());
    for (_, entry, place) in finished.entries.iter().rev() {
        let is_first = entry.index == settled.index.next();
        if entry.index == end.index && place.is_none() && !(is_first && has_placed) {
            // The term of the entry before it is not known, and is no higher.
            end = Position {
                index: LogIndex(entry.index.0 - 1),
                term: entry.term,
                next_offset: entry.base_offset,
            };
        }
    }
    let lost = CorruptRange {
        first: settled.index.next(),
        last: end.index,
        base_offset: settled.next_offset.max(record.start.offset),
        next_offset: end.next_offset,
    };
    (end.index > settled.index).then_some((lost, end))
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
