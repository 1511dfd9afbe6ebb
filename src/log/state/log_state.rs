//! The state of a core's log, and the accounting of its memory.
//!
//! Tasks access it through `Shared::with`, one closure at a time. They take an owned plan, do their
//! I/O, and come back to apply the result. A group that was removed meanwhile is then not found.

use std::collections::{BTreeSet, VecDeque};

use corelog_base::{GroupId, GroupTable, GroupTableKey, IdMap, LogIndex, Monotonic, TopicId};

use super::bulk_queue::BulkQueue;
use super::commits::AdvancedCommits;
use super::compaction_queue::CompactionQueue;
use super::disk_status::{DiskStatus, SharedDiskState};
use super::flush_times::{FlushTimes, RecentFlushes};
use super::group::{GroupState, entry_memory_bytes};
use super::holds::HeldGroup;
use super::load::LimitObserver;
use super::settle_queue::SettleQueue;
use crate::journal::state::Journal;
use crate::scheduler::DirDeletionLimits;
use crate::segment::buffers::BufferPool;
use crate::segment::cache::SegmentCache;
use crate::segment::map::SegmentMap;
use crate::segment::positions::BatchPositions;
use crate::{CoreStats, Error, ErrorKind, LogEvent, LogOptions, LogPosition};

/// The memory use of one core's entries, and the back-pressure that results from it.
#[derive(Default)]
pub(super) struct EntryMemory {
    /// The memory of the entries that are not settled.
    pub(super) unsettled_bytes: u64,
    /// The memory of the settled entries in the tail cache.
    pub(super) cached_bytes: u64,
    /// The last index of each settle cycle, in the order in which the entries are evicted.
    evictable: VecDeque<(GroupId, LogIndex)>,
    /// The broker was last notified that appends must wait for memory.
    pub(super) has_pressure: bool,
    /// The size of the largest append that was refused since the pressure began.
    pub(super) refused_bytes: u64,
    /// The time since which every check has found too little memory for the refused append.
    pub(super) starved_since: Option<Monotonic>,
}

/// All in-memory state of one core's log: its groups, journal, caches and queues of work.
pub(crate) struct LogState {
    pub options: LogOptions,
    /// The version of the assignment of journals to cores, which is written with each entry.
    pub(super) placement_epoch: u32,
    /// The alignment of direct writes.
    pub block_bytes: u32,
    pub groups: GroupTable<GroupState>,
    pub journal: Journal,
    pub(super) memory: EntryMemory,
    pub disk: DiskStatus,
    pub(super) shared_disk: SharedDiskState,
    /// The events that the broker has not collected yet.
    pub(super) events: Vec<LogEvent>,
    pub(super) advanced_commits: AdvancedCommits,
    pub(super) settle_queue: SettleQueue,
    /// The groups on whose files a task is working, each with the tasks that wait for it.
    pub(super) held_groups: IdMap<GroupId, HeldGroup>,
    pub bulk: BulkQueue,
    pub limit_observer: LimitObserver,
    pub cache: SegmentCache,
    pub compaction: CompactionQueue,
    pub dir_deletions: DirDeletionLimits,
    pub positions: BatchPositions,
    /// The topics of which a log was set aside, until the broker collects them.
    pub(super) kept_topics: BTreeSet<TopicId>,
    pub(super) buffers: BufferPool,
    pub stats: CoreStats,
    pub flushes: FlushTimes,
    pub recent_flushes: RecentFlushes,
}

impl LogState {
    /// Creates the state of a log without any group.
    pub(crate) fn new(
        options: LogOptions,
        placement_epoch: u32,
        shared_disk: SharedDiskState,
        journal: Journal,
        block_bytes: u32,
    ) -> Self {
        Self {
            placement_epoch,
            block_bytes,
            groups: GroupTable::default(),
            journal,
            memory: EntryMemory::default(),
            disk: DiskStatus::default(),
            shared_disk,
            limit_observer: LimitObserver::default(),
            events: Vec::new(),
            advanced_commits: None,
            dir_deletions: DirDeletionLimits::new(options.segment_files_max),
            settle_queue: SettleQueue::default(),
            held_groups: IdMap::default(),
            bulk: BulkQueue::default(),
            cache: SegmentCache::new(options.block_cache_bytes_max, options.segment_files_max),
            compaction: CompactionQueue::default(),
            positions: BatchPositions::default(),
            kept_topics: BTreeSet::new(),
            buffers: BufferPool::default(),
            stats: CoreStats::default(),
            flushes: FlushTimes::default(),
            recent_flushes: RecentFlushes::default(),
            options,
        }
    }

    /// Returns a group, or `NoSuchGroup` if it is unknown, removed or being replaced.
    pub(crate) fn group(&self, group: GroupId) -> Result<&GroupState, Error> {
        match self.groups.get(&group) {
            Some(group_state) if !group_state.is_removed() => Ok(group_state),
            _ => Err(Error::new(ErrorKind::NoSuchGroup, "find group").with_group(group)),
        }
    }

    /// Closes all journal and segment files, so that another log may open them.
    pub(crate) fn close_files(&mut self) {
        self.journal.close_files();
        self.cache =
            SegmentCache::new(self.options.block_cache_bytes_max, self.options.segment_files_max);
    }

    /// Advances a group's commit index. Returns true if the settler should be woken.
    pub(crate) fn commit(&mut self, key: GroupTableKey, index: LogIndex) -> bool {
        let Some((group, group_state)) = self.groups.find_mut(key) else {
            return false;
        };
        group_state.commit(group, index);

        if let Some(advanced) = &mut self.advanced_commits
            && !group_state.journaled.has_commit_advanced
        {
            group_state.journaled.has_commit_advanced = true;
            advanced.insert(group);
        }

        // A group that is already queued needs no wake-up, unless bulk writes wait for its cycle.
        let is_due = group_state.is_due_to_settle(group, self.options.settle_bytes);
        if is_due && (!group_state.is_queued_to_settle || group_state.is_bulk_blocked()) {
            let is_queued = self.request_settle_unless_held(group);
            if is_queued {
                return true;
            }
        }

        self.is_settle_scan_due()
    }

    /// Records that a group is settled through this position, moves the entries to the tail cache,
    /// and emits the event.
    pub(crate) fn mark_settled(&mut self, group: GroupId, settled: LogPosition) {
        let Some(group_state) = self.groups.get_mut(&group) else {
            return;
        };
        if settled.index == group_state.settled.index {
            return;
        }

        let memory_bytes = group_state.mark_settled(group, settled);
        self.memory.unsettled_bytes -= memory_bytes;
        self.memory.cached_bytes += memory_bytes;
        self.memory.evictable.push_back((group, settled.index));

        self.events.push(LogEvent::Settled { group, index: settled.index });

        self.evict_over_budget();
        self.update_pressure();
    }

    /// Evicts the entries that were settled earliest, until the tail cache is within its budget.
    pub(crate) fn evict_over_budget(&mut self) {
        while self.memory.cached_bytes > self.options.tail_cache_bytes_max {
            let Some((group, through)) = self.memory.evictable.pop_front() else {
                return;
            };
            self.evict_group(group, through);
        }
    }

    /// Removes a group from memory, and returns its bytes to the budgets.
    pub(crate) fn remove_group(&mut self, group: GroupId) -> Option<GroupState> {
        assert!(self.is_held(group), "only the holder removes a group");

        let group_state = self.groups.remove(&group)?;
        self.positions.clear();
        self.release_group_memory(&group_state);
        Some(group_state)
    }

    /// Returns the memory of a removed or replaced group to the budgets.
    pub(crate) fn release_group_memory(&mut self, group_state: &GroupState) {
        let total_bytes: u64 = group_state.tail.iter().map(|t| entry_memory_bytes(&t.entry)).sum();

        self.memory.unsettled_bytes -= group_state.unsettled_bytes;
        self.memory.cached_bytes -= total_bytes - group_state.unsettled_bytes;
        self.update_pressure();
    }

    /// Returns whether the segment that `map` describes is still part of its group.
    pub(crate) fn has_segment_of(&self, map: &SegmentMap) -> bool {
        let group_state = self.groups.get(&map.group);
        let meta = group_state.and_then(|group_state| group_state.segments.find(map.base_offset));
        meta.is_some_and(|meta| meta.matches_map(map))
    }

    /// Adds a group that recovery has restored. Its entries count against the budget.
    pub(crate) fn insert_restored(&mut self, group: GroupId, group_state: GroupState) {
        self.memory.unsettled_bytes += group_state.unsettled_bytes;
        self.groups.insert(group, group_state);
    }

    /// Returns the memory of all entries that are not settled.
    pub(crate) fn unsettled_bytes(&self) -> u64 {
        self.memory.unsettled_bytes
    }

    /// Returns the memory of dropped unsettled entries to the budget.
    pub(crate) fn free_unsettled(&mut self, bytes: u64) {
        self.memory.unsettled_bytes -= bytes;
        self.update_pressure();
    }

    /// Evicts a group's settled entries from memory, up to and including the index `through`.
    pub(crate) fn evict_group(&mut self, group: GroupId, through: LogIndex) {
        if let Some(group_state) = self.groups.get_mut(&group) {
            self.memory.cached_bytes -= group_state.evict(through);
        }
    }
}
