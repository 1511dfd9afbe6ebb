//! A core's caches of segment maps, open segment files and segment data.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{GroupId, Monotonic};
use corelog_rt::{File, prepare_pages_after};

use super::inflight_reads::{INFLIGHT_READ_BYTES_MAX, InflightReads};
use super::map::{CHUNK_BYTES, SegmentMap};
use super::meta::SegmentId;
use super::write_files::WriteFileCache;
use crate::codec::{to_u64, to_usize};

/// The least that a cached block counts against the budget. This bounds the number of blocks.
const BLOCK_BYTES_MIN: u64 = 64 << 10;
/// The time for which a block that was read ahead is kept for a reader that makes no progress.
pub(crate) const READ_AHEAD_LIFETIME: Duration = Duration::from_secs(3);
/// The distance ahead of a reader within which its progress keeps blocks.
const KEPT_AHEAD_BYTES: u64 = 16 << 20;

/// A cached value with its cost.
struct LruEntry<V> {
    value: V,
    /// The value's cost against the cache's budget.
    bytes: u64,
}

/// A cache of values per segment that evicts the least recently used.
///
/// Each use of a value has a number, which is higher than those of all other values' last uses.
struct LruCache<V> {
    /// The entries, by their segment and their last use.
    entries: BTreeMap<(SegmentId, u64), LruEntry<V>>,
    /// The segment of each entry, by the entry's last use.
    uses: BTreeMap<u64, SegmentId>,
    /// The total cost of the entries.
    bytes: u64,
    bytes_max: u64,
}

impl<V: Clone> LruCache<V> {
    fn new(bytes_max: u64) -> Self {
        Self {
            entries: BTreeMap::new(),
            uses: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Returns a segment's values with their last uses, the most recent first.
    fn values_of(&self, id: SegmentId) -> impl Iterator<Item = (u64, &V)> {
        let entries = self.entries.range((id, 0)..=(id, u64::MAX)).rev();
        entries.map(|((_, last_use), entry)| (*last_use, &entry.value))
    }

    /// Returns the most recently used value of a segment that `matches`, and marks it as used.
    fn find(&mut self, id: SegmentId, matches: impl Fn(&V) -> bool) -> Option<V> {
        let (last_use, value) = self.values_of(id).find(|(_, value)| matches(value))?;
        let value = value.clone();

        let entry = self.remove(id, last_use);
        self.insert(id, entry);
        Some(value)
    }

    /// Replaces a segment's values by one that costs `bytes`, and evicts the oldest values until
    /// the budget is met.
    fn replace(&mut self, id: SegmentId, value: V, bytes: u64) {
        self.evict_values(id, |_| true);
        self.put_sparing(id, value, bytes, |_| false);
    }

    /// Adds a value that costs `bytes`, and evicts the oldest values until the budget is met. The
    /// values that `is_spared` selects go last.
    fn put_sparing(&mut self, id: SegmentId, value: V, bytes: u64, is_spared: impl Fn(&V) -> bool) {
        self.insert(id, LruEntry { value, bytes });

        while self.bytes > self.bytes_max {
            let mut keys = self.uses.iter().map(|(last_use, id)| (*id, *last_use));
            let unspared = keys
                .clone()
                .find(|key| !is_spared(&self.entries[key].value));
            let (id, last_use) = unspared.or(keys.next()).expect("only entries have a cost");
            self.remove(id, last_use);
        }
    }

    /// Removes all values of the segments that `should_evict` selects.
    fn evict_segments(&mut self, should_evict: impl Fn(SegmentId) -> bool) {
        let keys = self.entries.keys().filter(|(id, _)| should_evict(*id));
        for (id, last_use) in Vec::from_iter(keys.copied()) {
            self.remove(id, last_use);
        }
    }

    /// Removes the values of a segment that `should_evict` selects.
    fn evict_values(&mut self, id: SegmentId, should_evict: impl Fn(&V) -> bool) {
        let values = self.values_of(id).filter(|(_, value)| should_evict(value));
        for last_use in Vec::from_iter(values.map(|(last_use, _)| last_use)) {
            self.remove(id, last_use);
        }
    }

    fn insert(&mut self, id: SegmentId, entry: LruEntry<V>) {
        let next_use = self.uses.last_key_value().map_or(0, |(last, _)| last + 1);
        self.bytes += entry.bytes;
        self.uses.insert(next_use, id);
        self.entries.insert((id, next_use), entry);
    }

    fn remove(&mut self, id: SegmentId, last_use: u64) -> LruEntry<V> {
        let entry = self.entries.remove(&(id, last_use));
        let entry = entry.expect("the key is that of an entry");
        self.uses.remove(&last_use);
        self.bytes -= entry.bytes;
        entry
    }
}

/// Verified bytes of a segment, beginning at a chunk boundary.
#[derive(Clone)]
pub(crate) struct CachedBlock {
    /// The position of the first byte in the segment.
    pub position: u64,
    pub bytes: Bytes,
    /// The time until which the block is kept, if it was read ahead and no reader has passed it
    /// yet. Otherwise it would be evicted before the blocks that were used since.
    kept_until: Option<Monotonic>,
}

impl CachedBlock {
    /// Creates a block that a reader has requested.
    pub(crate) fn new(position: u64, bytes: Bytes) -> Self {
        Self {
            position,
            bytes,
            kept_until: None,
        }
    }

    /// Creates a block that was read before any reader requested it.
    pub(crate) fn read_ahead(position: u64, bytes: Bytes, now: Monotonic) -> Self {
        Self {
            kept_until: Some(now + READ_AHEAD_LIFETIME),
            ..Self::new(position, bytes)
        }
    }

    /// Returns the bytes from the segment position `position` on, which must lie in the block.
    pub(crate) fn slice_from(&self, position: u64) -> Bytes {
        self.bytes.slice(to_usize(position - self.position)..)
    }

    /// Returns the segment position after the block's last byte.
    fn end(&self) -> u64 {
        self.position + to_u64(self.bytes.len())
    }

    fn covers(&self, position: u64) -> bool {
        (self.position..self.end()).contains(&position)
    }
}

/// Returns the first `bytes` of `read`. A proper prefix is copied, because a slice would keep the
/// whole buffer in memory while the budget counts only the prefix.
pub(crate) fn detached_prefix(read: &Bytes, bytes: usize) -> Bytes {
    if bytes == read.len() {
        read.clone()
    } else {
        Bytes::copy_from_slice(&read[..bytes])
    }
}

/// One core's caches of segment maps, open files and verified data.
pub(crate) struct SegmentCache {
    maps: LruCache<Arc<SegmentMap>>,
    /// The segment files that are open for reading. Each costs 1.
    read_files: LruCache<File>,
    /// The segment and map files that are open for writing.
    pub write_files: WriteFileCache<File>,
    blocks: LruCache<CachedBlock>,
    /// The reads in flight whose data will become cached blocks.
    pub inflight_reads: InflightReads,
}

impl SegmentCache {
    /// Creates empty caches. A quarter of the bytes is for maps, the rest for blocks; a quarter of
    /// the files for reads, the rest for writes.
    pub(crate) fn new(bytes_max: u64, files_max: u32) -> Self {
        let files_max = u64::from(files_max);
        Self {
            maps: LruCache::new(bytes_max / 4),
            read_files: LruCache::new(files_max / 4),
            // Three quarters of the files, at two files per segment.
            write_files: WriteFileCache::new(files_max / 8 * 3),
            blocks: LruCache::new(bytes_max / 4 * 3),
            inflight_reads: InflightReads::default(),
        }
    }

    /// Returns a segment's map, if it is cached.
    pub(crate) fn map(&mut self, id: SegmentId) -> Option<Arc<SegmentMap>> {
        self.maps.find(id, |_| true)
    }

    pub(crate) fn put_map(&mut self, id: SegmentId, map: Arc<SegmentMap>) {
        let bytes = map.memory_bytes();
        self.maps.replace(id, map, bytes);
    }

    /// Returns a segment's file, if it is open for reading.
    pub(crate) fn file(&mut self, id: SegmentId) -> Option<File> {
        self.read_files.find(id, |_| true)
    }

    pub(crate) fn put_file(&mut self, id: SegmentId, file: File) {
        self.read_files.replace(id, file, 1);
    }

    /// Returns the cached block that contains `position`, and marks it as used by a reader.
    pub(crate) fn block(&mut self, id: SegmentId, position: u64) -> Option<CachedBlock> {
        self.blocks.find(id, |block| block.covers(position))
    }

    /// Records that a reader has moved over these positions. The blocks that it has passed may be
    /// evicted, and so may those of readers that have stopped. The blocks ahead of it are kept.
    pub(crate) fn advance_read_ahead(&mut self, id: SegmentId, read: Range<u64>, now: Monotonic) {
        for ((segment, _), entry) in &mut self.blocks.entries {
            let block = &mut entry.value;
            let Some(kept_until) = block.kept_until else {
                continue;
            };

            let is_for_reader = *segment == id
                && block.end() > read.start
                && block.position < read.end + KEPT_AHEAD_BYTES;
            if is_for_reader && block.end() > read.end {
                block.kept_until = Some(now + READ_AHEAD_LIFETIME);
            } else if is_for_reader || kept_until <= now {
                block.kept_until = None;
            }
        }
    }

    /// Returns the end of the contiguous bytes from the start of `range` on that are cached or
    /// being read. It looks no further than the block with the end of `range`.
    pub(crate) fn buffered_end(&self, id: SegmentId, range: Range<u64>) -> u64 {
        let mut end = range.start;
        while end < range.end {
            let mut blocks = self.blocks.values_of(id).map(|(_, block)| block);
            let block = blocks.find(|block| block.covers(end)).map(CachedBlock::end);
            match block.or_else(|| self.inflight_reads.end_of_read_at(id, end)) {
                Some(next) => end = next,
                None => break,
            }
        }
        end
    }

    /// Chooses the next range of `wanted` to read ahead of a reader, and registers it as in flight.
    ///
    /// Returns `None` if all wanted bytes are cached or in flight, or if memory is short.
    /// Read-ahead may use two thirds of the memory for blocks. A reader may be only as far ahead as
    /// that budget has free bytes, so the first readers leave some to the others.
    pub(crate) fn begin_read_ahead(
        &mut self,
        id: SegmentId,
        wanted: Range<u64>,
        reader_position: u64,
        segment_bytes: u64,
    ) -> Option<Range<u64>> {
        let from = self.buffered_end(id, wanted.clone());
        if from >= wanted.end.min(segment_bytes) {
            return None;
        }

        // Checksums cover whole chunks, so a read begins at a chunk boundary.
        let from = from / CHUNK_BYTES * CHUNK_BYTES;

        let unread: u64 = self
            .blocks
            .entries
            .values()
            .filter(|entry| entry.value.kept_until.is_some())
            .map(|entry| entry.bytes)
            .sum();
        let budget = self.blocks.bytes_max / 3 * 2;

        // One read takes a quarter of the budget, within these bounds.
        let bytes = (budget / 4).clamp(CHUNK_BYTES, INFLIGHT_READ_BYTES_MAX);
        let bytes = bytes / CHUNK_BYTES * CHUNK_BYTES;

        let ahead_bytes = from.saturating_sub(reader_position);
        if unread + self.inflight_reads.bytes() + bytes.max(ahead_bytes) > budget {
            return None;
        }

        let to = segment_bytes.min(from + bytes);
        Some(self.inflight_reads.begin(id, from..to))
    }

    /// Caches a block, and evicts the blocks that it fully covers.
    ///
    /// A block is read again for the bytes after it, repeatedly if those are corrupt. Duplicates
    /// would otherwise fill the cache.
    pub(crate) fn put_block(&mut self, id: SegmentId, block: CachedBlock) {
        prepare_pages_after(&block.bytes);

        self.blocks.evict_values(id, |old| {
            old.position >= block.position && old.end() <= block.end()
        });

        let bytes = to_u64(block.bytes.len()).max(BLOCK_BYTES_MIN);
        self.blocks
            .put_sparing(id, block, bytes, |block| block.kept_until.is_some());
    }

    /// Evicts the blocks just before `position`, which a follower that catches up has passed.
    ///
    /// Such a follower never goes back, and reads far more than the cache holds. Its blocks would
    /// otherwise push out those of consumers.
    pub(crate) fn evict_passed_blocks(&mut self, id: SegmentId, position: u64) {
        let passed = position.saturating_sub(INFLIGHT_READ_BYTES_MAX)..=position;
        self.blocks
            .evict_values(id, |block| passed.contains(&block.end()));
    }

    /// Returns the total cost of the cached blocks.
    pub(crate) fn block_bytes(&self) -> u64 {
        self.blocks.bytes
    }

    /// Drops the map, the open files and the blocks of a segment that was deleted.
    pub(crate) fn evict_segment(&mut self, id: SegmentId) {
        self.evict_where(|other| other == id);
    }

    /// Drops the maps, the open files and the blocks of all segments of a group.
    pub(crate) fn evict_group(&mut self, group: GroupId) {
        self.evict_where(|other| other.group == group);
    }

    /// Drops everything that is cached of the segments that `should_evict` selects.
    fn evict_where(&mut self, should_evict: impl Fn(SegmentId) -> bool) {
        self.maps.evict_segments(&should_evict);
        self.read_files.evict_segments(&should_evict);
        self.write_files.evict_segments(&should_evict);
        self.blocks.evict_segments(&should_evict);
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::Offset;

    use super::*;

    const ID: SegmentId = SegmentId {
        group: GroupId(1),
        base_offset: Offset(0),
        generation: 0,
    };
    const KIB: u64 = 1 << 10;

    fn bytes(kib: u64) -> Bytes {
        Bytes::from(vec![0; to_usize(kib * KIB)])
    }

    #[test]
    fn the_least_recently_used_block_is_evicted_first() {
        let mut cache: SegmentCache = SegmentCache::new(512 * KIB, 8);
        for kib in [0, 128, 256] {
            cache.put_block(ID, CachedBlock::new(kib * KIB, bytes(128)));
        }
        assert!(cache.block(ID, 0).is_some());

        cache.put_block(ID, CachedBlock::new(384 * KIB, bytes(128)));
        assert!(cache.block(ID, 0).is_some(), "used last");
        assert!(cache.block(ID, 128 * KIB).is_none(), "the oldest");
        assert!(cache.block(ID, 512 * KIB).is_none(), "behind the last");

        cache.evict_segment(ID);
        assert_eq!(cache.block_bytes(), 0);
    }

    #[test]
    fn a_follower_leaves_no_blocks_behind() {
        let mut cache: SegmentCache = SegmentCache::new(8192 * KIB, 8);
        for kib in [0, 1024, 2048, 3072] {
            cache.put_block(ID, CachedBlock::new(kib * KIB, bytes(1024)));
        }

        cache.evict_passed_blocks(ID, 3200 * KIB);
        let is_cached = [0, 1024, 2048, 3072].map(|kib| cache.block(ID, kib * KIB).is_some());
        assert_eq!(
            is_cached,
            [true, true, false, true],
            "others may read further back"
        );
    }

    #[test]
    fn a_part_of_what_was_read_does_not_hold_the_rest() {
        let read = bytes(1024);
        let part = detached_prefix(&read, 1000);
        drop(read);
        assert!(part.try_into_mut().is_ok_and(|part| part.capacity() < 2000));

        let entire = detached_prefix(&bytes(1024), to_usize(1024 * KIB));
        assert_eq!(entire.len(), to_usize(1024 * KIB));
    }

    #[test]
    fn what_is_read_again_is_held_once() {
        let mut cache: SegmentCache = SegmentCache::new(1024 * KIB, 8);
        for kib in [64, 64, 128, 64] {
            cache.put_block(ID, CachedBlock::new(64 * KIB, bytes(kib)));
        }
        // The last block is cached beside the longer one, so a shorter read loses nothing.
        assert_eq!(cache.block_bytes(), 192 * KIB);

        cache.put_block(ID, CachedBlock::new(0, bytes(256)));
        assert_eq!(cache.block_bytes(), 256 * KIB);
    }

    #[test]
    fn what_is_read_ahead_follows_what_is_held_and_is_bounded() {
        // Blocks get 768 KiB, read-ahead gets 512 KiB of that, and one read has 128 KiB.
        let cache = &mut SegmentCache::new(1024 * KIB, 8);
        let begin = |cache: &mut SegmentCache, kib: Range<u64>| {
            let wanted = kib.start * KIB..kib.end * KIB;
            let read = cache.begin_read_ahead(ID, wanted, kib.start * KIB, 700 * KIB)?;
            Some(read.start / KIB..read.end / KIB)
        };

        // Ends inside a chunk, which is read again.
        cache.put_block(ID, CachedBlock::new(0, bytes(100)));
        assert_eq!(begin(cache, 0..100), None);
        assert_eq!(begin(cache, 0..150), Some(64..192));
        assert_eq!(begin(cache, 0..192), None, "the read is in flight");
        assert_eq!(begin(cache, 0..700), Some(192..320));
        assert_eq!(begin(cache, 0..700), None, "the rest is for other readers");
        assert_eq!(begin(cache, 384..700), Some(384..512));
        assert_eq!(begin(cache, 384..700), Some(512..640));

        cache.inflight_reads.complete(ID, 64 * KIB);
        cache.put_block(
            ID,
            CachedBlock::read_ahead(64 * KIB, bytes(128), Monotonic(0)),
        );
        assert_eq!(
            begin(cache, 640..900),
            None,
            "a completed read still counts"
        );
        cache.advance_read_ahead(ID, 0..192 * KIB, Monotonic(0));
        assert_eq!(begin(cache, 640..900), Some(640..700));
        assert_eq!(begin(cache, 640..900), None, "the end");
    }

    #[test]
    fn a_block_that_was_read_ahead_outlasts_newer_ones_until_its_reader_has_stopped() {
        let survives = |time: Duration| {
            let mut cache = SegmentCache::new(512 * KIB, 8);
            cache.put_block(ID, CachedBlock::read_ahead(0, bytes(128), Monotonic(0)));
            for position in (1..9).map(|mib| mib << 20) {
                cache.put_block(ID, CachedBlock::new(position, bytes(128)));
                cache.advance_read_ahead(ID, position..position + 1, Monotonic(0) + time);
            }
            cache.block(ID, 0).is_some()
        };

        assert!(survives(Duration::ZERO));
        assert!(!survives(READ_AHEAD_LIFETIME));
    }
}
