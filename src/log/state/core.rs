//! A core's state, and the accounting of its memory.
//!
//! Reached through `Shared::with`, one closure at a time. The tasks take owned plans from here,
//! do I/O, and come back to apply; a group that was removed meanwhile is simply not found.

use std::collections::{BTreeSet, VecDeque};

use corelog_base::{GroupId, IdMap, Key, LogIndex, Monotonic, Slots, TopicId};

use super::bulk_queue::BulkQueue;
use super::commits::MovedCommits;
use super::compaction_queue::CompactionQueue;
use super::disk_status::{Claims, Disk};
use super::flush_times::{FlushTimes, RecentFlushes};
use super::group::{Group, memory_of};
use super::holds::HeldGroup;
use super::settle_queue::SettleQueue;
use crate::journal::state::Journal;
use crate::scheduler::FolderDeletionLimits;
use crate::segment::buffers::Buffers;
use crate::segment::cache::Cache;
use crate::segment::map::SegmentMap;
use crate::segment::positions::BatchPositions;
use crate::{CoreStats, Error, Event, Kind, Options, Position};

/// What this core's entries take in memory.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) unsettled_bytes: u64,
    pub(super) cached_bytes: u64,
    /// Settled entries in the order in which they may be dropped.
    evictable: VecDeque<(GroupId, LogIndex)>,
    pub(super) pressure: bool,
    /// The most that was refused since this began.
    pub(super) refused_bytes: u64,
    /// Since when that has not fitted, whenever somebody looked.
    pub(super) starved_since: Option<Monotonic>,
}

pub(crate) struct Core {
    pub options: Options,
    pub(super) placement_epoch: u32,
    pub block: u32,
    pub groups: Slots<Group>,
    pub journal: Journal,
    pub(super) memory: Memory,
    pub disk: Disk,
    pub(super) claims: Claims,
    pub(super) events: Vec<Event>,
    pub(super) moved_commits: MovedCommits,
    pub(super) settle_queue: SettleQueue,
    /// Groups whose files a task works on, and who waits for them.
    pub(super) busy: IdMap<GroupId, HeldGroup>,
    pub bulk: BulkQueue,
    pub cache: Cache,
    pub compaction: CompactionQueue,
    pub folder_deletions: FolderDeletionLimits,
    pub positions: BatchPositions,
    /// Topics of which a log was set aside, until the broker has heard of it.
    pub(super) kept: BTreeSet<TopicId>,
    pub buffers: Buffers,
    pub stats: CoreStats,
    pub flushes: FlushTimes,
    pub recent_flushes: RecentFlushes,
}

impl Core {
    /// Without any group yet.
    pub(crate) fn new(
        options: Options,
        placement_epoch: u32,
        claims: Claims,
        journal: Journal,
        block: u32,
    ) -> Self {
        Self {
            placement_epoch,
            block,
            groups: Slots::default(),
            journal,
            memory: Memory::default(),
            disk: Disk::default(),
            claims,
            events: Vec::new(),
            moved_commits: None,
            folder_deletions: FolderDeletionLimits::new(options.segment_files_max),
            settle_queue: SettleQueue::default(),
            busy: IdMap::default(),
            bulk: BulkQueue::default(),
            cache: Cache::new(options.block_cache_bytes_max, options.segment_files_max),
            compaction: CompactionQueue::default(),
            positions: BatchPositions::default(),
            kept: BTreeSet::new(),
            buffers: Buffers::default(),
            stats: CoreStats::default(),
            flushes: FlushTimes::default(),
            recent_flushes: RecentFlushes::default(),
            options,
        }
    }

    pub(crate) fn group(&self, group: GroupId) -> Result<&Group, Error> {
        let state = self.groups.get(&group).filter(|g| !g.is_removed());
        state.ok_or_else(|| Error::new(Kind::NoSuchGroup, "find group").group(group))
    }

    /// Gives the files back: another log may open them.
    pub(crate) fn close_files(&mut self) {
        self.journal.close_files();
        self.cache = Cache::new(
            self.options.block_cache_bytes_max,
            self.options.segment_files_max,
        );
    }

    /// True if the settler has something to do by it.
    pub(crate) fn commit(&mut self, key: Key, index: LogIndex) -> bool {
        let Some((group, state)) = self.groups.find_mut(key) else {
            return false;
        };
        state.commit(group, index);
        let is_due = state.is_due_to_settle(group, self.options.settle_bytes);
        // A group that waits in the queue for its turn needs no second look.
        let needs_settler = is_due && (!state.is_queued || state.is_bulk_blocked());
        if let Some(moved) = &mut self.moved_commits
            && !std::mem::replace(&mut state.journaled.has_commit_moved, true)
        {
            moved.insert(group);
        }
        if needs_settler && self.ask_unless_held(group) {
            return true;
        }
        self.is_to_look()
    }

    pub(crate) fn settled(&mut self, group: GroupId, settled: Position) {
        let Some(state) = self.groups.get_mut(&group) else {
            return;
        };
        if settled.index == state.settled.index {
            return;
        }
        let memory = state.settle(group, settled);
        self.memory.unsettled_bytes -= memory;
        self.memory.cached_bytes += memory;
        self.memory.evictable.push_back((group, settled.index));
        self.events.push(Event::Settled {
            group,
            index: settled.index,
        });
        self.evict();
        self.check_pressure();
    }

    /// Drops the longest settled entries until the cache is within its budget.
    pub(crate) fn evict(&mut self) {
        while self.memory.cached_bytes > self.options.tail_cache_bytes_max {
            let Some((group, upto)) = self.memory.evictable.pop_front() else {
                return;
            };
            self.evict_group(group, upto);
        }
    }

    /// Takes a group out; its memory goes back.
    pub(crate) fn remove(&mut self, group: GroupId) -> Option<Group> {
        let state = self.groups.remove(&group)?;
        self.positions.forget();
        self.give_back(&state);
        Some(state)
    }

    /// The memory of a group that was taken out.
    pub(crate) fn give_back(&mut self, state: &Group) {
        let all: u64 = state.tail.iter().map(|t| memory_of(&t.entry)).sum();
        self.memory.unsettled_bytes -= state.unsettled_bytes;
        self.memory.cached_bytes -= all - state.unsettled_bytes;
        self.check_pressure();
    }

    /// Whether a group still has the segment of this map.
    pub(crate) fn has(&self, map: &SegmentMap) -> bool {
        let state = self.groups.get(&map.group);
        let meta = state.and_then(|state| state.segments.find(map.base_offset));
        meta.is_some_and(|meta| meta.is_of(map))
    }

    /// Adds a group that a start has found. Its entries count against the budget.
    pub(crate) fn insert_restored(&mut self, group: GroupId, state: Group) {
        self.memory.unsettled_bytes += state.unsettled_bytes;
        self.groups.insert(group, state);
    }

    /// Memory of all entries that are not settled, in bytes.
    pub(crate) fn unsettled_bytes(&self) -> u64 {
        self.memory.unsettled_bytes
    }

    /// Unsettled entries with so much memory were dropped.
    pub(crate) fn free_unsettled(&mut self, bytes: u64) {
        self.memory.unsettled_bytes -= bytes;
        self.check_pressure();
    }

    /// Drops a group's settled entries up to `upto` (inclusive) from memory.
    pub(crate) fn evict_group(&mut self, group: GroupId, upto: LogIndex) {
        if let Some(state) = self.groups.get_mut(&group) {
            self.memory.cached_bytes -= state.evict(upto);
        }
    }
}
