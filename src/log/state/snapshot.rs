//! The steps in memory by which a snapshot replaces a group's log.
//!
//! Each step asserts the group's [`Lifecycle`]. `repair/snapshot.rs` does the I/O between them.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{GroupId, HardState, LogIndex, LogStart, Offset, TimestampMs};
use corelog_rt::local::Receiver;

use super::core::Core;
use super::group::{Group, Journaled};
use super::holds::Hold;
use super::lifecycle::Lifecycle;
use super::repair_state::{CopiedSegments, RepairState};
use crate::journal::intake::Item;
use crate::segment::files::{Folder, Found};
use crate::segment::map::{SegmentMap, term_at};
use crate::segment::meta::SegmentMeta;
use crate::{Checkpoint, Error, Kind, Position, TermStart};

/// Where a log begins, and what is known as of there.
pub(crate) struct Snapshot {
    start: LogStart,
    next_offset: Offset,
    hard_state: HardState,
    checkpoint: Option<Bytes>,
    /// What there is below the start's index.
    copied: CopiedSegments,
}

impl Snapshot {
    /// Returns a snapshot without segments, or None if no log can begin at this index and offset.
    pub(crate) fn new(
        start: LogStart,
        next_offset: Offset,
        hard_state: HardState,
        checkpoint: Option<Bytes>,
    ) -> Option<Self> {
        let is_valid = start.index > LogIndex(0) && next_offset >= Offset(0);
        is_valid.then(|| Self {
            start,
            next_offset,
            hard_state,
            checkpoint,
            copied: CopiedSegments::default(),
        })
    }

    /// Returns the offset of the log start on the replica that sent the snapshot.
    pub(crate) fn start_offset(&self) -> Offset {
        self.start.offset
    }

    /// Whether the snapshot has taken over any copied segment.
    pub(crate) fn has_segments(&self) -> bool {
        !self.copied.list.is_empty()
    }

    /// The end of what is not there any more.
    fn settled(&self) -> Position {
        Position {
            index: LogIndex(self.start.index.0 - 1),
            term: self.start.term_before,
            next_offset: self.next_offset,
        }
    }

    /// Whether the log begins where what was copied ends.
    pub(crate) fn follows_copied(&self) -> bool {
        let last = self.copied.list.last().and_then(|last| last.end);
        last.is_none_or(|end| end.last == self.settled())
    }

    /// Segments that were never compacted have all their entries, which this log can then send to others.
    fn first_entry(&self) -> Option<LogStart> {
        let copied = &self.copied;
        let index = copied.list.first()?.end?.base_index;
        let term_before = copied.term_before?;
        let has_all = copied.list.iter().all(|segment| segment.generation == 0)
            && term_at(&copied.terms, index).is_some();
        has_all.then_some(LogStart {
            index,
            term_before,
            ..self.start
        })
    }

    /// Of the first segment for its entries, which is empty.
    pub(crate) fn map(&self, group: GroupId, now: TimestampMs) -> SegmentMap {
        let settled = self.settled();
        let before = TermStart {
            term: settled.term,
            index: settled.index,
            offset: settled.next_offset,
        };
        let terms = match settled.index.0 {
            0 => Vec::new(),
            _ if !self.copied.terms.is_empty() => self.copied.terms.clone(),
            _ => vec![before],
        };
        let checkpoint = self.checkpoint.clone();
        SegmentMap {
            checkpoint: checkpoint.map(|data| Checkpoint {
                index: settled.index,
                data,
            }),
            ..SegmentMap::begin(group, settled, terms, now)
        }
    }
}

impl Group {
    /// The log that takes this one's place. Only its record is to be written until its folder is there.
    fn successor(&self, dir: &Path, map: SegmentMap, snapshot: &Snapshot) -> Self {
        let settled = map.settled;
        let mut list = snapshot.copied.list.clone();
        let first = list.first().map(|first| first.base_offset);
        let oldest = first.map_or(settled.next_offset, |first| {
            first.max(snapshot.start.offset)
        });
        let start = LogStart {
            offset: oldest.min(settled.next_offset),
            ..snapshot.first_entry().unwrap_or(snapshot.start)
        };
        list.push(SegmentMeta::of(&map));
        Self {
            hard_state: HardState {
                commit: snapshot.hard_state.commit.max(settled.index),
                ..snapshot.hard_state
            },
            start,
            flushed_start: start,
            lifecycle: self.lifecycle,
            has_lost_state: self.has_lost_state,
            replica: self.replica,
            members: self.members.clone(),
            committed: settled.index,
            settled,
            terms: map.terms.clone(),
            journaled: Journaled {
                // Until the record is in a frame, the old log counts: no file of the journal is released.
                record_sequence: 1,
                ..self.journaled
            },
            segments: self.segments.replaced_by(Found {
                list,
                clean: snapshot.copied.clean,
                newest: Some(Arc::new(map)),
                flushed_upto: None,
            }),
            is_queued: self.is_queued,
            reads: self.reads.after_snapshot(),
            repair: RepairState::new(Vec::new(), self.has_lost_state),
            ..Self::new(dir, self.topic, self.partition, self.config.clone())
        }
    }
}

impl Core {
    /// From now on nothing is appended to the group. Its folder, and when its next segment may begin: no
    /// two of one name begin at the same time, for readers tell them apart by that.
    pub(crate) fn close_to_appends(
        &mut self,
        hold: &Hold,
        now: TimestampMs,
    ) -> Result<(Folder, TimestampMs), Error> {
        let group = hold.group();
        if self.disk.is_fenced() {
            return Err(Error::new(Kind::Fenced, "install snapshot").group(group));
        }
        self.group(group)?;

        let state = self.held_group(hold);
        state.change_lifecycle(Lifecycle::Open, Lifecycle::PreparingSnapshot);
        let begun = state.segments.newest().map(|map| map.begun);
        let after = begun.map_or(now, |begun| TimestampMs(begun.0 + 1));
        let folder = state.segments.folder();
        Ok((folder, now.max(after)))
    }

    /// Moves the segments that were copied for a group into its snapshot.
    pub(crate) fn take_copied_segments(&mut self, hold: &Hold, snapshot: &mut Snapshot) {
        let state = self.held_group(hold);
        assert_eq!(state.lifecycle, Lifecycle::PreparingSnapshot);
        snapshot.copied = state.repair.take_copy();
    }

    /// Reopens a group's old log for appends, because the new one could not be written.
    pub(crate) fn abort_install(&mut self, hold: &Hold) {
        self.held_group(hold)
            .change_lifecycle(Lifecycle::PreparingSnapshot, Lifecycle::Open);
    }

    /// Replaces a group's log in memory. What it had in the journal counts until the next record.
    pub(crate) fn install_snapshot(&mut self, hold: &Hold, map: SegmentMap, snapshot: &Snapshot) {
        assert!(snapshot.follows_copied(), "the new log has no gap");
        self.held_group(hold)
            .change_lifecycle(Lifecycle::PreparingSnapshot, Lifecycle::InstallingSnapshot);
        let group = hold.group();
        let slot = self.groups.slot(group);
        let groups = &self.groups;
        // The new log may get entries of the same index and term.
        let stays = |item: &Item| match item {
            Item::Entry { group, .. } => groups.slot(*group) != slot,
            _ => true,
        };
        self.journal.retain_waiting(stays);
        if let Some(state) = self.groups.get_mut(&group) {
            let new = state.successor(&self.options.dir, map, snapshot);
            let old = std::mem::replace(state, new);
            self.give_back(&old);
        }
        self.cache.forget_group(group);
        self.positions.forget();
        self.compaction.forget(group);
    }

    /// The new log's folder is in its place. Answered when no start looks for it elsewhere.
    pub(crate) fn finish_install(&mut self, hold: &Hold) -> Option<Receiver<()>> {
        let group = hold.group();
        // The record that hides the old log once more, in another frame: either may be corrupt.
        self.queue_record(group);
        self.fill();
        self.held_group(hold)
            .change_lifecycle(Lifecycle::InstallingSnapshot, Lifecycle::Open);
        self.queue_record(group);
        self.carry_barrier()
    }

    /// Others may need what only the journal has yet. Not if that could fail: nothing but this group is to suffer.
    pub(crate) fn settles_before_install(&self, group: GroupId) -> bool {
        let state = self.groups.get(&group);
        state.is_some_and(|state| {
            state.has_lost_state && state.corruption.is_empty() && !state.segments.is_unsure()
        })
    }

    /// The group needs its former log no more. False if it has none.
    pub(crate) fn forget_former(&mut self, group: GroupId) -> bool {
        let state = self.groups.get_mut(&group);
        state.is_some_and(|state| state.repair.release_former())
    }

    /// Returns a group that was found earlier during this hold.
    fn held_group(&mut self, hold: &Hold) -> &mut Group {
        let state = self.groups.get_mut(&hold.group());
        state.expect("only the holder removes a group")
    }
}
