//! A group's segments, and the work that is due on them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use corelog_base::{LogIndex, Offset};

use super::group::Group;
use super::loan::Loan;
use crate::segment::map::SegmentMap;
use crate::segment::meta::{SegmentMeta, compacted_upto};
use crate::{Position, TermStart};

/// The segments of a group.
#[derive(Default)]
pub(crate) struct Segments {
    /// Ascending by base offset.
    pub list: Vec<SegmentMeta>,
    /// The map of the last one.
    pub newest: Option<Arc<SegmentMap>>,
    /// The newest files were found after a start and may not be flushed.
    pub unsure: bool,
    /// What the journal said was settled, which is flushed.
    pub sure: Position,
    /// Waits in the queue of groups that are due.
    pub queued: bool,
    /// Entries from this one on were in the journal, or placed behind the newest one's end, and were cut
    /// off. Until the journal says so, a start finds them, and looks for the data of the latter there.
    pub cut_off: Option<LogIndex>,
    /// Segments below the flushed log start are to be unlinked.
    pub trim_due: bool,
    /// The newest one is to be sealed by the next cycle, whatever its size.
    pub seal_due: bool,
    /// Then the next one begins, also with nothing in it: the newest is never compacted, and no segment
    /// says when it ended but by the begin of the next.
    pub next_due: bool,
    /// A task reads the ends that are not known.
    pub learns_ends: bool,
    /// Where the last disk read ended: the next one is sequential if it begins here.
    pub read_end: Offset,
    /// The same of reads of entries: behind the last that was read.
    pub entries_end: LogIndex,
    /// How often files were replaced by compacted ones: a read that sees it change is repeated.
    pub replaced: u64,
    /// Compaction has looked at every record below.
    pub clean: Offset,
    pub repair: Repair,
}

/// What a group's segments lack, and what they lend to other replicas.
#[derive(Default)]
pub(crate) struct Repair {
    /// Offsets of which a start has found nothing, though their maps are there: nobody was told yet.
    pub missing: Vec<Range<Offset>>,
    /// Names of files that were put aside, and were missing or corrupt when they were last read. At most all that the
    /// owner names.
    pub lost_aside: BTreeSet<Offset>,
    /// Of another replica, for the log that takes this one's place.
    pub copied: Option<Copied>,
    /// The log that this one has followed may still be there, for other replicas.
    pub may_have_former: bool,
    /// Another replica may be copying segments of this log.
    pub loan: Loan,
}

impl Segments {
    pub(crate) fn find(&self, base_offset: Offset) -> Option<&SegmentMeta> {
        let at = self.place(base_offset)?;
        self.list.get(at)
    }

    pub(crate) fn find_mut(&mut self, base_offset: Offset) -> Option<&mut SegmentMeta> {
        let at = self.place(base_offset)?;
        self.list.get_mut(at)
    }

    fn place(&self, base_offset: Offset) -> Option<usize> {
        let list = &self.list;
        list.binary_search_by_key(&base_offset, |s| s.base_offset)
            .ok()
    }
}

/// What was copied to a group and waits to be taken over.
#[derive(Default)]
pub(crate) struct Copied {
    /// Ascending, without a gap.
    pub list: Vec<SegmentMeta>,
    /// Of the last one: every term since the log start.
    pub terms: Vec<TermStart>,
    /// Compaction has looked at every record below.
    pub clean: Offset,
}

impl Group {
    /// The segment that would hold `offset`.
    pub(crate) fn segment_for(&self, offset: Offset) -> Option<SegmentMeta> {
        let list = &self.segments.list;
        let after = list.partition_point(|s| s.base_offset <= offset);
        list.get(after.checked_sub(1)?).copied()
    }

    /// Offsets from the log's start on that no segment has any more, though the next one is there.
    pub(crate) fn missing_first(&self) -> Option<Range<Offset>> {
        let first = self.segments.list.first()?.base_offset;
        (self.start.offset < first).then_some(self.start.offset..first)
    }

    /// The segment behind the one at `base_offset`.
    pub(crate) fn segment_after(&self, base_offset: Offset) -> Option<Offset> {
        let list = &self.segments.list;
        let at = list.partition_point(|s| s.base_offset <= base_offset);
        list.get(at).map(|s| s.base_offset)
    }

    /// Offsets from the log start on that lie between two segments. A gap is known once the map before it was read.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Range<Offset>> + '_ {
        let list = &self.segments.list;
        let neighbours = list.iter().zip(list.iter().skip(1));
        neighbours.filter_map(|(before, next)| {
            let from = before.end?.last.next_offset.max(self.start.offset);
            (from < next.base_offset).then_some(from..next.base_offset)
        })
    }

    /// The first offsets from the log start on that no segment covers, though a later segment is there.
    pub(crate) fn first_gap(&self) -> Option<Range<Offset>> {
        self.missing_first().or_else(|| self.gaps().next())
    }

    /// The end of the segments that are compacted, from the first on.
    pub(crate) fn compacted_upto(&self) -> Offset {
        compacted_upto(&self.segments.list)
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segments.list.iter().map(|s| s.bytes).sum()
    }
}
