//! When a group is due for a pass, and over what.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use crate::CompactionConfig;
use crate::segment::files::Folder;
use crate::segment::framing::Framing;
use crate::segment::meta::{SegmentEnd, SegmentMeta};
use crate::settle::rollover::before;
use crate::state::group::Group;

/// Segments are merged only within so many offsets: Kafka counts them from the first. One with fillers may have more.
const SPAN_MAX: i64 = i32::MAX as i64;

/// A pass over a group. Owns all that it needs.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub group: GroupId,
    pub folder: Folder,
    pub now: TimestampMs,
    /// Tombstones that this pass finds are kept from then on. It is `now` or later.
    pub stamp: TimestampMs,
    pub config: CompactionConfig,
    pub segment_bytes_max: u64,
    /// Records below were deleted.
    pub start: Offset,
    /// Earlier passes have looked at every record below.
    pub clean: Offset,
    /// From the first on.
    pub segments: Vec<SegmentMeta>,
    /// Where the last of them ends.
    pub end: Offset,
}

/// What a group needs.
#[derive(Debug)]
pub(super) enum Due {
    Nothing,
    /// The maps of some segments were not read since the start.
    Ends,
    /// The log must begin here first: consensus could still ask for what is to be compacted.
    Start(LogStart),
    Pass(Plan),
}

/// Decides from a group's state in memory whether it is due for compaction, and over what.
pub(super) struct CompactionPlanner<'a> {
    state: &'a Group,
}

impl<'a> CompactionPlanner<'a> {
    pub(super) fn new(state: &'a Group) -> Self {
        Self { state }
    }

    /// `upto`: records from there on may belong to open transactions.
    pub(super) fn compaction_due(&self, id: GroupId, now: TimestampMs, upto: Offset) -> Due {
        let Some(config) = self.state.config.compaction else {
            return Due::Nothing;
        };
        let usable = Framing::of(id) == Framing::Kafka
            && self.state.corruption.is_empty()
            && !self.state.is_removed();
        if !usable {
            return Due::Nothing;
        }
        let older = self.state.segments.older();
        if older.iter().any(|s| s.end.is_none()) {
            return Due::Ends;
        }
        // A merged segment would cover a gap, which nobody could tell from compacted records afterwards. Without a list
        // of aborted transactions, their records would replace committed ones.
        if self.state.first_gap().is_some() || self.state.has_lost_aside() {
            return Due::Nothing;
        }
        let mut segments = self.compactable(older, config, now, upto);
        if !self.is_worth_it(&segments, config, now) {
            return Due::Nothing;
        }
        let Some(SegmentEnd { last: wanted, .. }) = segments.last().and_then(|s| s.end) else {
            return Due::Nothing;
        };
        // Moving the start takes time, and producers close more segments meanwhile. So a pass takes what the start has
        // passed already. If it asked for a newer start first, it would never run under a steady load.
        segments.retain(|s| {
            s.end
                .is_some_and(|end| end.last.index < self.state.flushed_start.index)
        });
        let passed = segments.last().and_then(|s| s.end).map(|end| end.last);
        let Some(last) = passed.filter(|last| last.next_offset > self.state.segments.clean())
        else {
            return if wanted.index >= self.state.start.index {
                Due::Start(LogStart {
                    index: wanted.index.next(),
                    term_before: wanted.term,
                    offset: self.state.start.offset,
                })
            } else {
                // That start is not flushed yet.
                Due::Nothing
            };
        };
        Due::Pass(Plan {
            group: id,
            folder: self.state.segments.folder(),
            now,
            stamp: now,
            config,
            segment_bytes_max: self.state.config.segment_bytes_max,
            start: self.state.flushed_start.offset,
            clean: self.state.segments.clean(),
            segments,
            end: last.next_offset,
        })
    }

    fn compactable(
        &self,
        older: &[SegmentMeta],
        config: CompactionConfig,
        now: TimestampMs,
        upto: Offset,
    ) -> Vec<SegmentMeta> {
        let young = before(now, config.lag_min);
        let fits = |end: SegmentEnd| {
            let known = end.last.next_offset <= self.state.segments.clean();
            let rests = config.lag_min.is_zero() || known || end.max_timestamp <= young;
            end.last.next_offset <= upto && rests
        };
        let fit = older.iter().take_while(|s| s.end.is_some_and(fits));
        fit.copied().collect()
    }

    fn is_worth_it(
        &self,
        segments: &[SegmentMeta],
        config: CompactionConfig,
        now: TimestampMs,
    ) -> bool {
        let is_dirty = |s: &&SegmentMeta| {
            s.end
                .is_some_and(|e| e.last.next_offset > self.state.segments.clean())
        };
        let total: u64 = segments.iter().map(|s| s.bytes).sum();
        let dirty: u64 = segments.iter().filter(is_dirty).map(|s| s.bytes).sum();
        if dirty == 0 {
            return false;
        }
        let share = u128::from(dirty) * 1_000_000;
        let enough = share > u128::from(total) * u128::from(config.dirty_ppm_min);
        let oldest = segments.iter().find(is_dirty).and_then(|s| s.end);
        let late = match (config.lag_max, oldest) {
            (Some(lag), Some(end)) => end.begun <= before(now, lag),
            _ => false,
        };
        enough || late
    }
}

impl Plan {
    /// The segments with records that no earlier pass has seen.
    pub(super) fn dirty_segments(&self) -> impl Iterator<Item = &SegmentMeta> {
        let is_dirty = |s: &&SegmentMeta| s.end.is_some_and(|e| e.last.next_offset > self.clean);
        self.segments.iter().filter(is_dirty)
    }

    /// The most that the pass reads and writes: the dirty segments for their keys, and then all.
    pub(super) fn disk_bytes_max(&self) -> u64 {
        let dirty_bytes: u64 = self.dirty_segments().map(|segment| segment.bytes).sum();
        dirty_bytes + 2 * self.segments.iter().map(|s| s.bytes).sum::<u64>()
    }

    /// Neighbours that become one segment.
    pub(super) fn parts(&self, mapped: Offset) -> Vec<Vec<SegmentMeta>> {
        let mut all: Vec<Vec<SegmentMeta>> = Vec::new();
        let mut bytes = 0;
        let reached = self.segments.iter().take_while(|s| s.base_offset < mapped);
        for segment in reached {
            let first = all.last().and_then(|part| part.first());
            let fits = first.is_some_and(|first| {
                let end = segment.end.map_or(Offset(i64::MAX), |e| e.last.next_offset);
                let span = end.0.saturating_sub(first.base_offset.0);
                bytes + segment.bytes <= self.segment_bytes_max && span <= SPAN_MAX
            });
            match all.last_mut() {
                Some(part) if fits => {
                    bytes += segment.bytes;
                    part.push(*segment);
                }
                _ => {
                    bytes = segment.bytes;
                    all.push(vec![*segment]);
                }
            }
        }
        all
    }
}
