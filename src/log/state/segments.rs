//! What a group notes beside its segment files: where readers are, and what is missing or being copied.

use std::collections::BTreeSet;
use std::ops::Range;

use corelog_base::{LogIndex, Offset, Term};

use super::group::Group;
use super::loan::Loan;
use crate::TermStart;
use crate::segment::meta::SegmentMeta;

/// What readers of a group's segments have done.
#[derive(Default)]
pub(crate) struct Reads {
    /// A task reads the ends that are not known.
    pub learns_ends: bool,
    /// Where the last disk read ended: the next one is sequential if it begins here.
    pub read_end: Offset,
    /// The same of reads of entries: behind the last that was read.
    pub entries_end: LogIndex,
}

/// What a group's segments lack, and what they lend to other replicas.
#[derive(Default)]
pub(crate) struct Repair {
    /// Offsets of which a start has found nothing, though their maps are there: nobody was told yet.
    pub missing: Vec<Range<Offset>>,
    /// The segments in which no replica can repair something, by their base offsets.
    pub corrupt: BTreeSet<Offset>,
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

/// What was copied to a group and waits to be taken over.
#[derive(Default)]
pub(crate) struct Copied {
    /// Ascending, without a gap.
    pub list: Vec<SegmentMeta>,
    /// Of the last one: every term since the log start.
    pub terms: Vec<TermStart>,
    /// Of the entry before the first one, if its map tells.
    pub term_before: Option<Term>,
    /// Compaction has looked at every record below.
    pub clean: Offset,
}

impl Group {
    /// Offsets from the log's start on that no segment has any more, though the next one is there.
    pub(crate) fn missing_first(&self) -> Option<Range<Offset>> {
        let first = self.segments.list().first()?.base_offset;
        (self.start.offset < first).then_some(self.start.offset..first)
    }

    /// Offsets from the log start on that lie between two segments. A gap is known once the map before it was read.
    pub(crate) fn gaps(&self) -> impl Iterator<Item = Range<Offset>> + '_ {
        let list = self.segments.list();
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
}
