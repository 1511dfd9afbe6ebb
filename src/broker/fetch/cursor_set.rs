//! The partitions that one consumer reads, and those among them that need attention.

use corelog_base::{GroupId, IdMap};

use super::UNRESERVED_RESPONSE_BYTES_MAX;
use super::budget::{Demand, Grant, ResponseLimits, ResponseSpace, grant_round};
use super::cursor::Cursor;
use crate::api::items::{FetchItem, SmallList};
use crate::api::{FetchPart, FetchSource, FetchedPartition, Isolation, Outcomes};
use crate::step::watch::{WatchLimits, WatchNotice};
use crate::{Error, Result};

/// The number of partitions with something to read from which a fetch reuses earlier reads. With
/// fewer, reading all of them costs little beside a full response.
const REUSE_PARTITIONS_MIN: usize = 64;

/// The cursors of one consumer's partitions.
///
/// A cursor is *active* unless it is at an end that its watch has reported no change to. A fetch
/// visits only the active cursors, so its cost doesn't grow with the others.
///
/// To skip a partition, the request's offset, leader epoch, isolation level and choice of replicas
/// must match the end that was last seen. Every fetch reads a partition that has an error, is
/// read below its local start, or has a leader that isn't ready. It also reads one with records
/// left over, unless it is wide and has no space for them.
///
/// Only an incremental Fetch with topic ids, as from Java's client, avoids visiting the other
/// partitions on its own core. A Fetch without a session, with topic names or a rack, or after an
/// error visits each partition once, without a message. So do native fetches and subscriptions. A
/// ShareFetch visits the share coordinator for each partition.
#[derive(Default)]
pub(crate) struct CursorSet {
    /// The cursors, whose indexes are a part of their watches' ids.
    entries: Vec<Option<Entry>>,
    /// The indexes of `entries` that are empty, and not in `active`.
    free: Vec<usize>,
    /// The index of each partition's cursor. A request may list a partition repeatedly. Then only
    /// its first cursor is here.
    by_group: IdMap<GroupId, usize>,
    cursor_count: usize,
    /// The indexes of the active cursors, and of those that were removed since the last fetch.
    active: Vec<usize>,
    /// The cursor of each part of the last [`CursorSet::assign`], or the reason why it has none.
    assigned: Vec<Result<usize>>,
    /// Whether a part in `assigned` has an error.
    has_refused_part: bool,
    /// The source and the isolation level of the last reads.
    read_mode: Option<(FetchSource, Isolation)>,
    /// The last number that was given to a rank or to a watch's generation.
    last_number: u64,
    /// The bytes that notices may still report before the waiting fetch must decide again.
    headroom_bytes: u64,
    /// The fetch that waits for notices now, if any.
    waiting: Option<WaitingFetch>,
    /// Whether the last change was reported while no fetch waited. The records of the next notice
    /// would then probably be dropped too.
    was_busy_at_last_notice: bool,
    /// Whether the current fetch may [reuse reads](Cursor::reuse_last_read).
    may_reuse_reads: bool,
}

/// What a waiting fetch may take from the notices that carry records.
#[derive(Clone, Copy)]
struct WaitingFetch {
    /// The size that completes the fetch. It takes no fewer bytes, because it holds no records
    /// while it waits.
    bytes_min: u64,
    /// The rest of the memory that a response has without a reservation.
    free_bytes: u64,
}

/// What a notice means to its fetcher.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[must_use]
pub(crate) enum NoticeOutcome {
    /// A fetch that waits goes on waiting.
    Recorded,
    /// A fetch that waits must decide again.
    Wake,
    /// The fetch that waits has taken this many bytes of records, and can respond.
    Taken(u64),
}

/// A cursor, and its place in the set.
struct Entry {
    cursor: Cursor,
    /// The cursor's place in the order of reads. Lower ranks are served first.
    rank: u64,
    is_active: bool,
}

impl Entry {
    /// Returns the partition's part of the response. With records it gets the rank after
    /// `last_rank`, so that no partition fills every response.
    fn take_outcome(&mut self, last_rank: &mut u64) -> Result<FetchedPartition> {
        if self.cursor.held_bytes() > 0 {
            *last_rank += 1;
            self.rank = *last_rank;
        }
        self.cursor.take_outcome()
    }
}

/// One read that a round requests from a partition's core.
pub(crate) struct PlannedRead {
    /// The index of the cursor that receives the reply.
    pub(crate) cursor: usize,
    pub(crate) item: FetchItem,
    pub(crate) min_one_batch: bool,
    /// The generation and the limits of the watch to arm, if any.
    pub(crate) watch: Option<(u64, WatchLimits)>,
}

/// What a fetch that may wait does next.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum WaitDecision {
    /// There may be enough bytes, or another reason to respond.
    Read,
    /// There are too few bytes, even with all that the watches may not have reported.
    Wait,
    /// Like `Wait`, once the watches of these cursors have these limits.
    Narrow(Vec<(GroupId, usize)>, WatchLimits),
}

impl CursorSet {
    /// Replaces the set with these partitions, in this order. Returns the watches to cancel.
    pub(crate) fn assign(
        &mut self,
        parts: impl Iterator<Item = Result<(GroupId, FetchPart)>>,
    ) -> Vec<(GroupId, usize)> {
        let rank_before = self.last_number;
        let mut assigned_count = 0;
        self.assigned.clear();
        self.has_refused_part = false;

        for part in parts {
            match part {
                Ok((group, part)) => {
                    let index = self.assign_part(group, part, rank_before);
                    self.assigned.push(Ok(index));
                    assigned_count += 1;
                }
                Err(error) => {
                    self.assigned.push(Err(error));
                    self.has_refused_part = true;
                }
            }
        }
        if assigned_count == self.cursor_count {
            return Vec::new();
        }

        // Each assigned cursor has a new rank, so those with an old one are no longer requested.
        let mut watches = Vec::new();
        for index in 0..self.entries.len() {
            let is_unused =
                matches!(&self.entries[index], Some(entry) if entry.rank <= rank_before);
            if !is_unused {
                continue;
            }
            if let Some(watch) = self.remove_at(index) {
                watches.push(watch);
            }
        }
        watches
    }

    /// Adds a partition, or replaces its position and limit.
    pub(crate) fn update(&mut self, group: GroupId, part: FetchPart) {
        match self.by_group.get(&group) {
            Some(index) => self.set_part(*index, part),
            None => _ = self.insert(group, part),
        }
    }

    /// Removes a partition, if the set has it. Returns the watch to cancel, if any.
    pub(crate) fn remove(&mut self, group: GroupId) -> Option<(GroupId, usize)> {
        self.remove_at(*self.by_group.get(&group)?)
    }

    /// Returns all watches that may be armed.
    pub(crate) fn watches(&self) -> Vec<(GroupId, usize)> {
        let mut watches = Vec::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if let Some(Entry { cursor, .. }) = entry
                && cursor.may_have_watch()
            {
                watches.push((cursor.group, index));
            }
        }
        watches
    }

    /// Whether a fetch of `part` from the leader would skip the partition.
    pub(crate) fn is_at_end(&self, group: GroupId, part: FetchPart, isolation: Isolation) -> bool {
        let Some(index) = self.by_group.get(&group) else {
            return false;
        };
        let cursor = &self.entry(*index).cursor;
        let known = cursor.part();

        let has_same_mode = self.read_mode == Some((FetchSource::Leader, isolation));
        let has_same_position = known.key == part.key
            && known.offset == part.offset
            && known.leader_epoch == part.leader_epoch;
        has_same_mode
            && has_same_position
            && cursor.is_at_unchanged_end()
            && !cursor.is_provisional()
    }

    /// Returns the number of partitions for which the set holds memory.
    pub(crate) fn capacity(&self) -> usize {
        self.entries.len().max(self.assigned.len())
    }

    /// Whether most of the set's memory is for partitions that it no longer has.
    pub(crate) fn is_mostly_unused(&self) -> bool {
        self.cursor_count < self.capacity() / 4
    }

    /// Whether a fetch could gain from waiting: the set has partitions, and none was refused.
    pub(crate) fn can_wait(&self) -> bool {
        self.cursor_count > 0 && !self.has_refused_part
    }

    /// Prepares a fetch: discards what doesn't hold for it, and finds the active cursors.
    pub(crate) fn begin_fetch(&mut self, source: FetchSource, isolation: Isolation) {
        if self.read_mode != Some((source, isolation)) {
            self.read_mode = Some((source, isolation));
            self.activate_all(Cursor::forget_last_read);
        }

        self.active.retain(|index| {
            let Some(entry) = &mut self.entries[*index] else {
                self.free.push(*index);
                return false;
            };

            entry.cursor.release_batches();
            if entry.cursor.is_provisional() {
                entry.cursor.outdate_watch();
            }
            entry.is_active = !entry.cursor.is_at_unchanged_end();
            entry.is_active
        });

        debug_assert!(
            self.entries
                .iter()
                .flatten()
                .all(|entry| entry.is_active || entry.cursor.is_at_unchanged_end()),
            "a fetch skips a partition only while its watch has reported nothing"
        );
    }

    /// Makes the next read include every partition. Call it before [`CursorSet::begin_fetch`].
    pub(crate) fn outdate_watches(&mut self) {
        self.activate_all(Cursor::outdate_watch);
    }

    /// Sets whether a wide fetch may report partitions for which it has no space without a read.
    pub(crate) fn allow_reused_reads(&mut self, is_allowed: bool) {
        self.may_reuse_reads = is_allowed;
    }

    /// Lets notices complete a fetch for `bytes_min` bytes with their records, until
    /// [`CursorSet::end_wait`].
    pub(crate) fn begin_wait(&mut self, bytes_min: u64) {
        self.waiting = Some(WaitingFetch { bytes_min, free_bytes: UNRESERVED_RESPONSE_BYTES_MAX });
    }

    pub(crate) fn end_wait(&mut self) {
        self.waiting = None;
    }

    /// Whether new watches should carry records in their notices.
    pub(crate) fn wants_carried_records(&self) -> bool {
        !self.was_busy_at_last_notice
    }

    /// Applies a notice. Its records are dropped unless they complete a fetch that waits now.
    pub(crate) fn handle_notice(&mut self, mut notice: WatchNotice) -> NoticeOutcome {
        let index = notice.id.cursor;
        let Some(Some(entry)) = self.entries.get_mut(index) else {
            return NoticeOutcome::Recorded;
        };
        self.was_busy_at_last_notice = self.waiting.is_none();

        let bytes = notice.carried.as_ref().map_or(0, |records| records.fetched.bytes());
        if let Some(waiting) = &mut self.waiting
            && (waiting.bytes_min..=waiting.free_bytes).contains(&bytes)
            && let Some(records) = notice
                .carried
                .take_if(|records| entry.cursor.continues_with(notice.generation, records))
        {
            waiting.free_bytes -= bytes;
            entry.cursor.accept_carried(records);
            self.activate(index);
            return NoticeOutcome::Taken(bytes);
        }

        let count_before = entry.cursor.byte_count();
        if !entry.cursor.handle_notice(&notice) {
            return NoticeOutcome::Recorded;
        }
        let added_bytes = match (count_before, entry.cursor.byte_count()) {
            (Some(before), Some(after)) => after.bytes_max() - before.bytes_max(),
            // Only a read can find the bytes, so use up all headroom.
            _ => u64::MAX,
        };

        self.activate(index);
        self.headroom_bytes = self.headroom_bytes.saturating_sub(added_bytes);
        if self.headroom_bytes == 0 { NoticeOutcome::Wake } else { NoticeOutcome::Recorded }
    }

    /// Decides whether a fetch for `bytes_min` bytes reads now, or waits for notices.
    pub(crate) fn decide_wait(&mut self, bytes_min: u64) -> WaitDecision {
        let Some((reported_bytes, unreported_bytes_max)) = self.count_bytes() else {
            return WaitDecision::Read;
        };
        let missing_bytes = bytes_min.saturating_sub(reported_bytes);
        if missing_bytes == 0 {
            return WaitDecision::Read;
        }
        if unreported_bytes_max < missing_bytes {
            self.headroom_bytes = missing_bytes - unreported_bytes_max;
            return WaitDecision::Wait;
        }

        // The unreported bytes could complete the fetch, so the watches must report sooner.
        let limits = WatchLimits {
            threshold_bytes: self.threshold_bytes(missing_bytes),
            total_bytes: missing_bytes,
        };
        let mut watches = Vec::new();
        for index in &self.active {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            if cursor.narrow_watch(limits.threshold_bytes) {
                watches.push((cursor.group, *index));
            }
        }
        WaitDecision::Narrow(watches, limits)
    }

    /// Returns the cursors that a response must read, in the order in which they are served.
    pub(crate) fn due_cursors(&self) -> SmallList<usize> {
        let mut due: SmallList<usize> = self
            .active
            .iter()
            .copied()
            .filter(|index| !self.entry(*index).cursor.is_at_unchanged_end())
            .collect();
        due.sort_unstable_by_key(|index| self.entry(*index).rank);
        due
    }

    /// Estimates the size of the batches that the cursors at `due` could add to a response.
    pub(crate) fn expected_bytes(&self, due: &[usize]) -> u64 {
        due.iter()
            .map(|index| self.entry(*index).cursor.demand().deliverable_bytes())
            .fold(0, u64::saturating_add)
    }

    /// Plans a round of reads for a response within `limits`. Returns none once the response is
    /// complete. With `watch_bytes`, each read arms a watch for a fetch of that minimum size.
    pub(crate) fn plan_round(
        &mut self,
        due: &[usize],
        limits: ResponseLimits,
        round: u32,
        watch_bytes: Option<u64>,
    ) -> SmallList<PlannedRead> {
        let mut demands: SmallList<Demand> =
            due.iter().map(|index| self.entry(*index).cursor.demand()).collect();
        grant_round(&mut demands, limits, round);

        let may_reuse = self.may_reuse_reads && due.len() >= REUSE_PARTITIONS_MIN;
        let mut reads = SmallList::new();
        for (index, demand) in due.iter().zip(&demands) {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            if let Some(grant) = demand.grant
                && !(may_reuse && cursor.reuse_last_read(grant))
            {
                reads.push(self.begin_read(*index, grant, watch_bytes));
            }
        }
        reads
    }

    /// Stores the reply to a planned read.
    pub(crate) fn finish_read(&mut self, index: usize, outcome: Result<FetchedPartition>) {
        let cursor = &mut entry_mut(&mut self.entries, index).cursor;
        cursor.finish_read(outcome);
    }

    /// Drops the batches that exceed the limits, and returns the size of the others. A round reads
    /// too much if an earlier partition has more than was expected.
    pub(crate) fn truncate(&mut self, due: &[usize], limits: ResponseLimits) -> u64 {
        let mut space = ResponseSpace::new(limits);
        let mut held_bytes = 0;
        for index in due {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            if cursor.held_bytes() == 0 {
                continue;
            }

            let limit = space.limit_for(&cursor.demand());
            cursor.truncate(limit);
            space.take_delivered(&cursor.demand(), limit);
            held_bytes += cursor.held_bytes();
        }
        held_bytes
    }

    /// Keeps only the batches that fit `bytes_max` together, even if the first one is larger.
    /// Returns their size.
    pub(crate) fn keep_small_batches(&mut self, due: &[usize], bytes_max: u64) -> u64 {
        let mut held_bytes = 0;
        for index in due {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            cursor.truncate(Grant { bytes: bytes_max - held_bytes, min_one_batch: false });
            held_bytes += cursor.held_bytes();
        }
        held_bytes
    }

    /// Removes the cursors from `due` whose next batch is known to exceed `bytes_max`, unless
    /// their last read has failed.
    pub(crate) fn remove_large(&self, due: &mut SmallList<usize>, bytes_max: u64) {
        due.retain(|index| {
            let cursor = &self.entry(*index).cursor;
            let batch_bytes = cursor.demand().first_batch_bytes;
            cursor.has_failed() || batch_bytes.is_none_or(|bytes| bytes <= bytes_max)
        });
    }

    /// Whether the read of a cursor at `due` has failed.
    pub(crate) fn has_failed(&self, due: &[usize]) -> bool {
        due.iter().any(|index| self.entry(*index).cursor.has_failed())
    }

    /// Whether the read of a cursor at `due` has failed or has left batches out.
    pub(crate) fn ends_wait(&self, due: &[usize]) -> bool {
        due.iter().any(|index| self.entry(*index).cursor.ends_wait())
    }

    /// Whether any cursor holds batches for a response.
    pub(crate) fn holds_batches(&self) -> bool {
        self.active.iter().any(|index| self.entry(*index).cursor.held_bytes() > 0)
    }

    /// Drops the batches that were read, so that a waiting fetch holds no records.
    pub(crate) fn release_batches(&mut self) {
        for index in &self.active {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            cursor.release_batches();
        }
    }

    /// Returns the outcome of each part of the last [`CursorSet::assign`].
    pub(crate) fn take_all(&mut self) -> Outcomes<FetchedPartition> {
        self.assigned
            .iter()
            .map(|assigned| {
                let index = assigned.clone()?;
                match &mut self.entries[index] {
                    Some(entry) => entry.take_outcome(&mut self.last_number),
                    None => Err(Error::UnknownPartition),
                }
            })
            .collect()
    }

    /// Returns the outcomes of the active cursors, except those that reuse their last read.
    pub(crate) fn take_changed(&mut self) -> (Vec<FetchPart>, Outcomes<FetchedPartition>) {
        let mut active: SmallList<usize> = SmallList::new();
        for index in &self.active {
            let cursor = &mut entry_mut(&mut self.entries, *index).cursor;
            if cursor.is_read_reused() {
                cursor.count_response();
            } else {
                active.push(*index);
            }
        }
        active.sort_unstable_by_key(|index| self.entry(*index).rank);

        let mut parts = Vec::with_capacity(active.len());
        let mut outcomes = Vec::with_capacity(active.len());
        for index in active {
            let entry = entry_mut(&mut self.entries, index);
            parts.push(entry.cursor.part());
            outcomes.push(entry.take_outcome(&mut self.last_number));
        }
        (parts, outcomes)
    }

    /// Gives a part the next rank, and returns the index of its cursor. Cursors with a rank above
    /// `rank_before` belong to earlier parts of the same request.
    fn assign_part(&mut self, group: GroupId, part: FetchPart, rank_before: u64) -> usize {
        let index = match self.by_group.get(&group) {
            Some(index) if self.entry(*index).rank <= rank_before => *index,
            _ => return self.insert(group, part),
        };

        self.last_number += 1;
        entry_mut(&mut self.entries, index).rank = self.last_number;
        self.set_part(index, part);
        index
    }

    /// Adds an active cursor at the end of the order, and returns its index.
    fn insert(&mut self, group: GroupId, part: FetchPart) -> usize {
        let index = match self.free.pop() {
            Some(index) => index,
            None => {
                self.entries.push(None);
                self.entries.len() - 1
            }
        };

        self.last_number += 1;
        self.entries[index] = Some(Entry {
            cursor: Cursor::new(group, part),
            rank: self.last_number,
            is_active: false,
        });
        self.by_group.entry(group).or_insert(index);
        self.cursor_count += 1;

        self.activate(index);
        index
    }

    /// Removes a cursor, and returns the watch to cancel, if any.
    fn remove_at(&mut self, index: usize) -> Option<(GroupId, usize)> {
        // The next fetch frees the indexes in `active` that have no cursor.
        self.activate(index);
        let cursor = self.entries[index].take()?.cursor;

        self.cursor_count -= 1;
        if self.by_group.get(&cursor.group) == Some(&index) {
            self.by_group.remove(&cursor.group);
        }

        if cursor.may_have_watch() { Some((cursor.group, index)) } else { None }
    }

    fn set_part(&mut self, index: usize, part: FetchPart) {
        let cursor = &mut entry_mut(&mut self.entries, index).cursor;
        cursor.set_part(part);
        if !cursor.is_at_unchanged_end() {
            self.activate(index);
        }
    }

    fn activate(&mut self, index: usize) {
        let entry = entry_mut(&mut self.entries, index);
        if !entry.is_active {
            entry.is_active = true;
            self.active.push(index);
        }
    }

    /// Applies `change` to every cursor, and makes it active.
    fn activate_all(&mut self, change: fn(&mut Cursor)) {
        for index in 0..self.entries.len() {
            if let Some(entry) = &mut self.entries[index] {
                change(&mut entry.cursor);
                self.activate(index);
            }
        }
    }

    /// Returns the readable bytes that are known, and the most that may be unreported. Returns
    /// `None` if some partition must be read to find its bytes.
    fn count_bytes(&self) -> Option<(u64, u64)> {
        let mut reported_bytes = 0;
        let mut unreported_bytes_max = 0;
        for index in &self.active {
            let count = self.entry(*index).cursor.byte_count()?;
            reported_bytes += count.reported_bytes;
            unreported_bytes_max += count.unreported_bytes_max;
        }
        Some((reported_bytes, unreported_bytes_max))
    }

    /// Returns the number of unreported bytes at which a watch sends a notice, while a fetch lacks
    /// `missing_bytes`.
    ///
    /// All watches together then hide less than half of the missing bytes. The threshold is still a
    /// fair part of them, so a partition doesn't send a notice for every small batch.
    fn threshold_bytes(&self, missing_bytes: u64) -> u64 {
        (missing_bytes / (2 * self.cursor_count as u64)).max(1)
    }

    /// Records that the cursor at `index` is read with `grant`, and returns the read to request.
    fn begin_read(&mut self, index: usize, grant: Grant, watch_bytes: Option<u64>) -> PlannedRead {
        let part = self.entry(index).cursor.part();
        self.last_number += 1;
        let generation = self.last_number;
        let limits = watch_bytes.map(|bytes_min| WatchLimits {
            threshold_bytes: self.threshold_bytes(bytes_min),
            // A partition that has more than its own limit ends the wait too.
            total_bytes: bytes_min.min(part.bytes_max.saturating_add(1)),
        });

        let cursor = &mut entry_mut(&mut self.entries, index).cursor;
        cursor.begin_read(grant);
        if let Some(limits) = limits {
            cursor.begin_watch(generation, limits.threshold_bytes);
        }

        PlannedRead {
            cursor: index,
            item: FetchItem {
                group: cursor.group,
                offset: part.offset,
                leader_epoch: part.leader_epoch,
                bytes_max: grant.bytes,
            },
            min_one_batch: grant.min_one_batch,
            watch: limits.map(|limits| (generation, limits)),
        }
    }

    fn entry(&self, index: usize) -> &Entry {
        self.entries[index].as_ref().expect("the cursor exists")
    }
}

/// Returns the entry at `index`. It borrows only the entries, so that the caller can iterate over
/// another field of the set.
fn entry_mut(entries: &mut [Option<Entry>], index: usize) -> &mut Entry {
    entries[index].as_mut().expect("the cursor exists")
}
