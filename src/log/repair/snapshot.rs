//! Installs a snapshot: an empty log at a later index replaces all that a group had.
//!
//! Its folder is written beside the old one. Then the journal says that it counts, and only then it takes
//! the old one's place. See *A log that is rebuilt* in the formats.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::{GroupId, HardState, LogIndex, LogStart, Offset, TimestampMs, TopicId};
use corelog_rt::local::Receiver;
use corelog_rt::{Runtime, oneshot};

use super::kept_logs::set_aside;
use crate::disk::files::open_or_create;
use crate::disk::folders::{flush_name, list, make_folder, remove_folder};
use crate::disk::layout::{beside, former};
use crate::journal::intake::Item;
use crate::segment::files::{Folder, Found};
use crate::segment::map::{SegmentMap, term_at};
use crate::segment::map_file::replace_map;
use crate::segment::meta::SegmentMeta;
use crate::settle::job::SettleJob;
use crate::state::core::Core;
use crate::state::group::{Group, Journaled};
use crate::state::holds::Hold;
use crate::state::segments::{Copied, Reads, Repair};
use crate::{Checkpoint, Error, Kind, Log, Position, TermStart};

/// Where a log begins, and what is known as of there.
struct Snapshot {
    start: LogStart,
    next_offset: Offset,
    hard_state: HardState,
    checkpoint: Option<Bytes>,
    /// What there is below the start's index.
    copied: Copied,
}

impl Snapshot {
    /// The end of what is not there any more.
    fn settled(&self) -> Position {
        Position {
            index: LogIndex(self.start.index.0 - 1),
            term: self.start.term_before,
            next_offset: self.next_offset,
        }
    }

    /// Whether the log begins where what was copied ends.
    fn follows_copied(&self) -> bool {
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
    fn map(&self, group: GroupId, now: TimestampMs) -> SegmentMap {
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
    fn successor(&self, dir: &Path, map: SegmentMap, begin: &Snapshot) -> Self {
        let settled = map.settled;
        let mut list = begin.copied.list.clone();
        let first = list.first().map(|first| first.base_offset);
        let oldest = first.map_or(settled.next_offset, |first| first.max(begin.start.offset));
        let start = LogStart {
            offset: oldest.min(settled.next_offset),
            ..begin.first_entry().unwrap_or(begin.start)
        };
        list.push(SegmentMeta::of(&map));
        Self {
            hard_state: HardState {
                commit: begin.hard_state.commit.max(settled.index),
                ..begin.hard_state
            },
            start,
            flushed_start: start,
            removed: true,
            is_replaced: true,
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
                clean: begin.copied.clean,
                newest: Some(Arc::new(map)),
                flushed_upto: None,
            }),
            is_queued: self.is_queued,
            reads: Reads {
                learns_ends: self.reads.learns_ends,
                ..Reads::default()
            },
            repair: Repair {
                may_have_former: self.has_lost_state,
                ..Repair::default()
            },
            ..Self::new(dir, self.topic, self.partition, self.config.clone())
        }
    }
}

impl Core {
    /// From now on nothing is appended to the group. Its folder, and when its next segment may begin: no
    /// two of one name begin at the same time, for readers tell them apart by that.
    fn close_to_appends(
        &mut self,
        group: GroupId,
        now: TimestampMs,
    ) -> Result<(Folder, TimestampMs), Error> {
        if self.disk.is_fenced() {
            return Err(Error::new(Kind::Fenced, "install snapshot").group(group));
        }
        self.group(group)?;

        let Some(state) = self.groups.get_mut(&group) else {
            return Err(Error::new(Kind::NoSuchGroup, "install snapshot").group(group));
        };
        state.is_replaced = true;
        let begun = state.segments.newest().map(|map| map.begun);
        let after = begun.map_or(now, |begun| TimestampMs(begun.0 + 1));
        let folder = state.segments.folder();
        Ok((folder, now.max(after)))
    }

    /// Replaces a group's log in memory. What it had in the journal counts until the next record.
    fn install_snapshot(&mut self, group: GroupId, map: SegmentMap, begin: &Snapshot) {
        let slot = self.groups.slot(group);
        let groups = &self.groups;
        // The new log may get entries of the same index and term.
        let stays = |item: &Item| match item {
            Item::Entry { group, .. } => groups.slot(*group) != slot,
            _ => true,
        };
        self.journal.retain_waiting(stays);
        if let Some(state) = self.groups.get_mut(&group) {
            let new = state.successor(&self.options.dir, map, begin);
            let old = std::mem::replace(state, new);
            self.give_back(&old);
        }
        self.cache.forget_group(group);
        self.positions.forget();
        self.compaction.forget(group);
    }

    /// The new log's folder is in its place. Answered when no start looks for it elsewhere.
    fn finish_install(&mut self, group: GroupId) -> Option<Receiver<()>> {
        // The record that hides the old log once more, in another frame: either may be corrupt.
        self.queue_record(group);
        self.fill();
        if let Some(state) = self.groups.get_mut(&group) {
            state.removed = false;
            state.is_replaced = false;
        }
        self.queue_record(group);
        self.carry_barrier()
    }
}

impl Log {
    /// Replaces all that the log holds of a group, corruption included: it begins at `start` now, is empty, and
    /// its next entry has the index `start.index` and the base offset `next_offset`. Segments that were
    /// [copied](Log::begin_copy) are taken over, and may be read from `start.offset` on; without any, that is
    /// `next_offset`. `hard_state` and `checkpoint` (opaque state as of `start.index - 1`) are kept.
    /// When this returns Ok, all of it is flushed. Killed before, a start finds either the old log or the new
    /// one, whole.
    ///
    /// Meanwhile appends are refused with `NoSuchGroup`, and so are reads once the old log is gone. What was
    /// appended before and is not persisted yet may never be. Goes on if the future is dropped.
    ///
    /// # Errors
    /// `OutOfRange` if no log begins there, or if what was copied ends elsewhere; `NoSuchGroup`, `Closed`;
    /// `DiskFull` or `Io` if the new log could not be written. With all of these the old log stays, and what was
    /// copied is removed. `Fenced`: the next start finds one of the two logs.
    pub async fn install_snapshot(
        &self,
        group: GroupId,
        start: LogStart,
        next_offset: Offset,
        hard_state: HardState,
        checkpoint: Option<Bytes>,
    ) -> Result<(), Error> {
        let mut begin = Snapshot {
            copied: Copied::default(),
            start,
            next_offset,
            hard_state,
            checkpoint,
        };
        if start.index == LogIndex(0) || next_offset < Offset(0) {
            return Err(Error::new(Kind::OutOfRange, "install snapshot").group(group));
        }
        let closed = || Error::new(Kind::Closed, "install snapshot").group(group);
        if self.with(|c| c.disk.is_closing()) {
            return Err(closed());
        }
        let whose = move |c: &mut Core| c.groups.get(&group).map(|state| state.replica);
        let replica = self.with(whose);
        let (sender, receiver) = oneshot();
        let log = self.clone();
        self.start(async move {
            let hold = log.hold(group).await;
            let begun = if log.with(whose) == replica {
                log.install_held(&hold, &mut begin).await
            } else {
                // The group was removed meanwhile, and with it what was copied, and created again.
                Err(Error::new(Kind::NoSuchGroup, "install snapshot").group(group))
            };
            log.release_hold(hold);
            // Nobody may wait any more.
            let _ = sender.send(begun);
        });
        receiver.await.unwrap_or_else(|| Err(closed()))
    }

    async fn install_held(&self, hold: &Hold, begin: &mut Snapshot) -> Result<(), Error> {
        let group = hold.group();
        if self.with(|c| c.settles_before_install(group)) {
            SettleJob::awaited(self).settle(hold).await;
        }
        let now = self.stamp();
        let (folder, now) = self.with(|c| c.close_to_appends(group, now))?;
        // It writes to the segment by its name.
        self.end_bulk(group).await;
        let next = Folder::new(beside(&folder));
        let copied = self.with(|c| c.groups.get_mut(&group)?.repair.copied.take());
        begin.copied = copied.unwrap_or_default();
        let mut map = begin.map(group, now);
        let is_alone = begin.copied.list.is_empty();
        let written = if begin.follows_copied() {
            match self.keep_before(group, &folder, begin.start.offset).await {
                Ok(()) => self.write_first(&next, &mut map, is_alone).await,
                failed => failed,
            }
        } else {
            Err(Error::new(Kind::OutOfRange, "take over copied segments"))
        };
        if let Err(error) = written {
            self.with(|c| {
                if let Some(state) = c.groups.get_mut(&group) {
                    state.is_replaced = false;
                }
            });
            // The next start removes what is left.
            drop(self.clear(&next).await);
            return Err(error.group(group));
        }
        let (topic, fate) = self.with(|c| {
            let old = c.groups.get(&group);
            let known = old.map(|old| (old.topic, Fate::of(old, begin.start.offset)));
            c.install_snapshot(group, map, begin);
            known.unwrap_or((TopicId::ZERO, Fate::Kept))
        });
        let fenced = || Error::new(Kind::Fenced, "install snapshot").group(group);
        if !self.write_last_record(group).await {
            return Err(fenced());
        }
        if let Err(error) = take_place(&self.rt, &folder, fate).await {
            self.with(|c| c.fence(format!("install snapshot: {error}")));
            self.wake.events.notify();
            return Err(fenced());
        }
        self.note_kept(topic);
        let flushed = self.with(|c| c.finish_install(group));
        self.wake.write.notify();
        let flushed = match flushed {
            Some(flushed) => flushed.await,
            None => None,
        };
        flushed.ok_or_else(fenced)
    }

    /// Makes way for the present log, and saves its records from an offset on that only the journal has.
    async fn keep_before(&self, group: GroupId, folder: &Path, from: Offset) -> Result<(), Error> {
        self.clear_former(group, folder).await?;
        self.keep_unsettled(group, folder, from).await
    }

    /// Writes an empty segment and its map, durably, in a folder of their own.
    async fn write_first(
        &self,
        folder: &Folder,
        map: &mut SegmentMap,
        is_alone: bool,
    ) -> Result<(), Error> {
        if is_alone {
            self.clear(folder).await?;
        }
        make_folder(&self.rt, folder).await?;
        let path = folder.segment_of(map);
        let made = open_or_create(&self.rt, &path, true).await;
        made.map_err(|e| Error::io("create segment", &path, e))?;
        let path = folder.map(map.base_offset);
        let block = self.with(|c| c.block);
        let written = replace_map(&self.rt, map, &path, block).await;
        written.map_err(|e| Error::io("write segment map", &path, e))?;
        Ok(())
    }
}

/// What becomes of a log that another one replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// All of it lies below the new log's start.
    Deleted,
    /// Other replicas may need it for their repair: see `former_log.rs`.
    Former,
    Kept,
}

impl Fate {
    fn of(old: &Group, start: Offset) -> Self {
        // What lies below the start may share a chunk with records that another replica needs.
        if !old.has_lost_state && old.corruption.is_empty() && old.last().next_offset <= start {
            Self::Deleted
        } else {
            Self::unless_deleted(old.has_lost_state)
        }
    }

    fn unless_deleted(has_lost_state: bool) -> Self {
        if has_lost_state {
            Self::Former
        } else {
            Self::Kept
        }
    }
}

/// What lies beside a folder replaces it, durably.
async fn take_place(rt: &Runtime, folder: &Path, fate: Fate) -> Result<(), Error> {
    let before = former(folder);
    // After several snapshots, the first log has the most: those that followed were incomplete.
    let is_first = fate == Fate::Former && list(rt, &before).await?.is_empty();
    if is_first && !list(rt, folder).await?.is_empty() {
        let renamed = rt.rename(folder, &before).await;
        renamed.map_err(|e| Error::io("put partition folder aside", folder, e))?;
        flush_name(rt, folder).await?;
    } else if fate == Fate::Deleted {
        remove_folder(rt, folder).await?;
    } else {
        set_aside(rt, folder, folder).await?;
    }
    let renamed = rt.rename(&beside(folder), folder).await;
    renamed.map_err(|e| Error::io("rename partition folder", folder, e))?;
    flush_name(rt, folder).await
}

/// The same at a start: the process may have died before it or after it, or before its last flush.
pub(crate) async fn take_place_again(
    rt: &Runtime,
    folder: &Path,
    keeps: bool,
) -> Result<(), Error> {
    if list(rt, &beside(folder)).await?.is_empty() {
        flush_name(rt, folder).await
    } else {
        take_place(rt, folder, Fate::unless_deleted(keeps)).await
    }
}
