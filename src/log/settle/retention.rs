//! Retention: where the log start may move, and which segments are deleted below it.

use corelog_base::{GroupId, LogStart, Offset, TimestampMs};

use super::deletion::SegmentDeletion;
use super::job::SettleJob;
use super::reflush::reflush;
use super::rollover::before;
use crate::journal::intake::Item;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::segment::map::prune_terms;
use crate::segment::meta::SegmentMeta;
use crate::state::core::Core;
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::{Log, Position};

/// What the leader knows of the time when it asks for retention.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ages {
    /// A wall clock that does not jump ahead.
    pub now: TimestampMs,
    /// Records from here on were written a moment ago: none of them goes by its age.
    pub fresh: Offset,
    /// Nothing was written after this.
    pub quiet: TimestampMs,
}

impl Group {
    /// See [`Log::retention`].
    fn retention(&self, id: GroupId, ages: &Ages) -> Option<LogStart> {
        let by_size = self.retention_by_size();
        let by_age = self.retention_by_age(id, ages);
        let position = match (by_size, by_age) {
            (Some(a), Some(b)) if a.index < b.index => b,
            (a, b) => a.or(b)?,
        };
        (position.next_offset > self.start.offset).then_some(LogStart {
            index: position.index.next(),
            term_before: position.term,
            offset: position.next_offset,
        })
    }

    /// Whole segments go while what is left is still enough; the newest stays.
    fn retention_by_size(&self) -> Option<Position> {
        let keep = self.config.retention_bytes?;
        let mut left = self.segments.bytes() + self.settleable_bytes;
        let mut found = None;
        for segment in self.segments.older() {
            left -= segment.bytes;
            if left < keep {
                break;
            }
            found = segment.end.map(|end| end.last).or(found);
        }
        found
    }

    /// Whole segments go when their youngest record is too old; the newest too, together with
    /// what is committed behind it.
    fn retention_by_age(&self, id: GroupId, ages: &Ages) -> Option<Position> {
        let old = before(ages.now, self.config.retention_age?);
        let goes = |time: TimestampMs, end: Offset| time < old && end <= ages.fresh;
        let mut found = None;
        for (at, segment) in self.segments.list().iter().enumerate() {
            // Without its map, nobody knows how old it is.
            let Some(end) = segment.end else {
                return found;
            };

            let time = match end.max_timestamp {
                TimestampMs::NONE => self.written_before(at, ages),
                time => time,
            };
            // An emptied log has one without offsets, behind which others may be old. One of which
            // compaction has left nothing is another matter: a consumer may stand in it.
            let has_offsets = end.last.next_offset > segment.base_offset;
            if has_offsets && !goes(time, end.last.next_offset) {
                return found;
            }
            found = Some(end.last);
        }
        let from = self.place(self.settled.index.next());
        let to = self.place(self.committed.next());
        let last = self.tail.range(from..to).next_back().map(|t| &t.entry);
        let Some(last) = last.filter(|last| last.next_offset <= ages.fresh) else {
            return found;
        };
        let framing = Framing::of(id);
        for t in self.tail.range(from..to).filter(|t| !is_bare(&t.entry)) {
            let time = match max_timestamp(framing, &t.entry) {
                TimestampMs::NONE => ages.quiet,
                time => time,
            };
            if !goes(time, t.entry.next_offset) {
                return found;
            }
        }
        Some(Position::of(last))
    }

    /// Of records without a time: when the last one in a segment was written, at the latest.
    fn written_before(&self, at: usize, ages: &Ages) -> TimestampMs {
        let next = self.segments.list().get(at + 1).and_then(|next| next.end);
        next.map_or(ages.quiet, |next| next.begun)
    }

    fn has_unknown_ends(&self) -> bool {
        self.segments.list().iter().any(|s| s.end.is_none())
    }

    pub(crate) fn is_below_start(&self, last: Position) -> bool {
        let start = self.flushed_start;
        last.index < start.index && last.next_offset <= start.offset
    }

    /// Whether a process that ended may have left something below the start.
    pub(crate) fn has_below_start(&self) -> bool {
        let second = self.segments.list().get(1);
        let newest = self.segments.newest();
        second.is_some_and(|s| s.base_offset <= self.flushed_start.offset)
            || newest.is_some_and(|map| map.whole > 0 && self.is_below_start(map.settled))
    }

    /// Segments that lie wholly below the start, but for the newest; and for the one before, if a
    /// power loss may take the newest.
    fn below_start(&self) -> Vec<SegmentMeta> {
        let kept = 1 + usize::from(self.segments.is_unsure());
        let older = self.segments.list().len().saturating_sub(kept);
        let list = self.segments.list();
        let start = self.flushed_start;
        let begins_below = |next: &SegmentMeta| {
            next.base_offset <= start.offset
                && next.end.is_some_and(|end| end.base_index <= start.index)
        };
        let is_below = |at: &usize| match list[*at].end {
            Some(end) => self.is_below_start(end.last),
            None => list[at + 1..].iter().any(begins_below),
        };
        (0..older).take_while(is_below).map(|at| list[at]).collect()
    }
}

impl Core {
    /// Moves the start of a group in memory.
    fn move_start(&mut self, group: GroupId, start: LogStart) -> bool {
        let Some(state) = self.groups.get_mut(&group) else {
            return false;
        };
        let goes_back = start.offset < state.start.offset || start.index < state.start.index;
        if goes_back || start == state.start {
            return false;
        }
        state.start = start;
        // A record names no start beyond the entries in frames, and those of a `memory` topic commit before their run.
        if start.index > state.written().index || start.offset > state.written().next_offset {
            self.leave_bulk(group);
        }

        self.journal.enqueue(Item::Record {
            group,
            answer: false,
        });
        true
    }
}

impl Log {
    /// After the LogStart entry committed: reads below are refused at once; whole segments below
    /// are deleted once the new start is flushed. One that does not go on is ignored.
    pub fn set_start(&self, group: GroupId, start: LogStart) {
        let flushed = self.with(|c| {
            if !c.move_start(group, start) {
                return None;
            }
            c.group_barrier(group)
        });
        let Some(receiver) = flushed else {
            return;
        };
        self.wake.write.notify();
        let log = self.clone();
        self.start(async move {
            if receiver.await.is_some() {
                log.with(|c| {
                    // The group may have been removed meanwhile, and created again. Or a snapshot may have
                    // moved its start further on.
                    let is_it = |g: &&mut Group| {
                        let between = g.flushed_start.index..=g.start.index;
                        let offsets = g.flushed_start.offset..=g.start.offset;
                        between.contains(&start.index) && offsets.contains(&start.offset)
                    };
                    if let Some(state) = c.groups.get_mut(&group).filter(is_it) {
                        state.flushed_start = start;
                        state.segments.ask_to_trim();
                        prune_terms(&mut state.terms, start);
                    }
                    c.ask(group);
                });
                log.wake.settle.notify();
            }
        });
    }

    /// Where the log starts after a crash, too; 0 if the group is unknown.
    pub fn flushed_start(&self, group: GroupId) -> Offset {
        self.with(|c| {
            let state = c.groups.get(&group);
            state.map_or(Offset(0), |g| g.flushed_start.offset)
        })
    }

    /// The size of the segments that end at or below `offset`.
    pub fn bytes_below(&self, group: GroupId, offset: Offset) -> u64 {
        let is_below = |segment: &&SegmentMeta| {
            segment
                .end
                .is_some_and(|end| end.last.next_offset <= offset)
        };
        self.with(|c| {
            let segments = c
                .groups
                .get(&group)
                .into_iter()
                .flat_map(|state| state.segments.list());
            segments.filter(is_below).map(|segment| segment.bytes).sum()
        })
    }

    /// The start that retention asks for, if it differs from the present one: the leader proposes
    /// it. A newest segment that is due is closed on the way, for the next time.
    pub fn retention(&self, group: GroupId, ages: &Ages) -> Option<LogStart> {
        self.roll_if_due(group, ages.now);
        let (found, loads, trims) = self.with(|c| {
            let state = c.groups.get(&group)?;
            let found = state.retention(group, ages);
            let loads = state.has_unknown_ends();
            let trims = state.segments.is_trim_due();
            if trims {
                c.ask(group);
            }
            Some((found, loads, trims))
        })?;
        if trims {
            // What could not be unlinked is tried again.
            self.wake.settle.notify();
        }
        if loads {
            // Known when retention asks again.
            self.learn_ends(group);
        }
        found
    }

    /// Unlinks segments below the flushed start. What fails is tried again when the broker asks for
    /// retention.
    pub(crate) async fn trim_files(&self, hold: &Hold) {
        let id = hold.group();
        let due = self.with(|c| {
            let state = c.groups.get_mut(&id);
            state.is_some_and(|g| g.segments.begin_trim())
        });
        if !due {
            return;
        }
        // First what takes no room: on a full disk the next step needs some.
        self.unlink_below(id).await;
        if self.replace_newest(hold).await || self.replace_newest_on_loan(hold).await {
            self.unlink_below(id).await;
            return;
        }
        self.with(|c| {
            if let Some(state) = c.groups.get_mut(&id) {
                state.segments.ask_to_trim();
            }
        });
    }

    async fn unlink_below(&self, id: GroupId) {
        if let Err(error) = self.load_ends(id).await {
            tracing::warn!(partition = self.name(id), "look at old segments: {error}");
        }
        let Some((folder, below)) = self.with(|c| {
            let state = c.groups.get(&id)?;
            let folder = state.segments.folder();
            Some((folder, state.below_start()))
        }) else {
            return;
        };
        let deletion = SegmentDeletion::begin(self, id, &below);
        for segment in below {
            self.with(|c| {
                c.cache.forget(segment.id(id));
                if let Some(state) = c.groups.get_mut(&id) {
                    state.segments.trimmed(segment.base_offset);
                }
            });
            let base_offset = segment.base_offset;
            self.unlink(&folder.map(base_offset)).await;
            let path = folder.segment(base_offset, segment.generation);
            deletion.delete(&path, segment.bytes).await;
        }
    }

    /// If everything in the newest segment lies below the start, seals it and begins an empty one.
    pub(super) async fn replace_newest(&self, hold: &Hold) -> bool {
        let id = hold.group();
        let seals = self.with(|c| {
            let Some(state) = c.groups.get_mut(&id) else {
                return false;
            };
            let is_below = state
                .segments
                .active()
                .is_some_and(|map| state.is_below_start(map.settled));
            state.segments.roll_if(|_| is_below)
        });
        if let Err(error) = reflush(self, hold).await {
            self.failed("trim", &error);
            return false;
        }
        let now = self.stamp();
        if seals
            && let Some(cycle) = self.with(|c| c.plan(id, now))
            && !SettleJob::awaited(self).run_cycle(hold, cycle).await
        {
            return false;
        }
        match self.with(|c| c.plan_successor(id, now)) {
            Some(cycle) => SettleJob::awaited(self).run_cycle(hold, cycle).await,
            None => true,
        }
    }
}

#[cfg(test)]
#[path = "retention_test.rs"]
mod tests;
