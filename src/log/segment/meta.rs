//! What is known of a segment without opening its files.

use corelog_base::{GroupId, LogIndex, Offset, TimestampMs};

use super::map::SegmentMap;
use crate::Position;

/// A segment of a group, as it is in one file.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SegmentId {
    pub group: GroupId,
    pub base_offset: Offset,
    pub generation: u32,
}

/// One segment, as far as it is known without opening its files.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentMeta {
    pub base_offset: Offset,
    /// Of its file; above 0 if it is compacted.
    pub generation: u32,
    pub bytes: u64,
    /// Known once the map was read or the segment was sealed.
    pub end: Option<SegmentEnd>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentEnd {
    /// Of its first entry. It tells where the segment before it ends, if that one has lost its map.
    pub base_index: LogIndex,
    pub last: Position,
    pub max_timestamp: TimestampMs,
    pub begun: TimestampMs,
}

impl SegmentMeta {
    pub(crate) fn of(map: &SegmentMap) -> Self {
        Self {
            base_offset: map.base_offset,
            generation: map.generation,
            bytes: map.whole,
            end: Some(SegmentEnd::of(map)),
        }
    }

    pub(crate) fn id(&self, group: GroupId) -> SegmentId {
        SegmentId {
            group,
            base_offset: self.base_offset,
            generation: self.generation,
        }
    }

    /// Whether this is the segment of a map that was read before an await: it may have been replaced,
    /// or its group removed and created again, with files of the same names.
    pub(crate) fn is_of(&self, map: &SegmentMap) -> bool {
        self.generation == map.generation && self.end.is_none_or(|end| end.begun == map.begun)
    }
}

impl SegmentEnd {
    pub(crate) fn of(map: &SegmentMap) -> Self {
        Self {
            base_index: map.base_index,
            last: map.settled,
            max_timestamp: map.max_timestamp,
            begun: map.begun,
        }
    }
}

/// The end of the segments that are compacted, from the first on.
pub(crate) fn compacted_upto(segments: &[SegmentMeta]) -> Offset {
    let compacted = segments.iter().take_while(|s| s.generation > 0);
    let ends = compacted.filter_map(|s| s.end);
    ends.last().map_or(Offset(0), |end| end.last.next_offset)
}
