//! A core's caches of segment maps, open segment files and segment data.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use corelog_base::GroupId;
use corelog_rt::File;

use super::inflight_reads::{INFLIGHT_READ_BYTES_MAX, InflightReads};
use super::map::{CHUNK_BYTES, SegmentMap};
use super::meta::SegmentId;
use super::write_files::WriteFileCache;
use crate::codec::{to_u64, to_usize};

/// The least that a cached block counts against the budget. This bounds the number of blocks.
const BLOCK_BYTES_MIN: u64 = 64 << 10;

/// A cached value, with the segment that it belongs to.
struct LruEntry<V> {
    id: SegmentId,
    value: V,
    /// The value's cost against the cache's budget.
    bytes: u64,
}

/// A cache of values per segment that evicts the least recently used. It is searched linearly,
/// because its budget keeps it short.
struct LruCache<V> {
    /// The entries, with the most recently used last.
    items: VecDeque<LruEntry<V>>,
    /// The total cost of the entries.
    bytes: u64,
    bytes_max: u64,
}

impl<V: Clone> LruCache<V> {
    fn new(bytes_max: u64) -> Self {
        Self {
            items: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    /// Returns the most recently used value of a segment that `matches`, and marks it as used.
    fn find(&mut self, id: SegmentId, matches: impl Fn(&V) -> bool) -> Option<&mut V> {
        let item_index = self
            .items
            .iter()
            .rposition(|item| item.id == id && matches(&item.value))?;
        let item = self.items.remove(item_index)?;
        self.items.push_back(item);
        self.items.back_mut().map(|item| &mut item.value)
    }

    /// Inserts a value that costs `bytes`, and evicts the oldest values until the budget is met.
    fn put(&mut self, id: SegmentId, value: V, bytes: u64) {
        self.bytes += bytes;
        self.items.push_back(LruEntry { id, value, bytes });
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.items.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
    }

    /// Removes all values of the segments that `should_evict` selects.
    fn evict_segments(&mut self, should_evict: impl Fn(SegmentId) -> bool) {
        self.evict_values(|id, _| should_evict(id));
    }

    /// Removes the values that `should_evict` selects.
    fn evict_values(&mut self, should_evict: impl Fn(SegmentId, &V) -> bool) {
        let bytes = &mut self.bytes;
        self.items.retain(|item| {
            let is_evicted = should_evict(item.id, &item.value);
            if is_evicted {
                *bytes -= item.bytes;
            }
            !is_evicted
        });
    }
}

/// Verified bytes of a segment, beginning at a chunk boundary.
#[derive(Clone)]
pub(crate) struct CachedBlock {
    /// The position of the first byte in the segment.
    pub position: u64,
    pub bytes: Bytes,
    /// Whether the block was read ahead, and no reader has used it yet.
    is_read_ahead: bool,
}

impl CachedBlock {
    /// Creates a block that a reader has requested.
    pub(crate) fn new(position: u64, bytes: Bytes) -> Self {
        Self {
            position,
            bytes,
            is_read_ahead: false,
        }
    }

    /// Creates a block that was read before any reader requested it.
    pub(crate) fn read_ahead(position: u64, bytes: Bytes) -> Self {
        Self {
            is_read_ahead: true,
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
        self.maps.find(id, |_| true).cloned()
    }

    pub(crate) fn put_map(&mut self, id: SegmentId, map: Arc<SegmentMap>) {
        let bytes = map.memory_bytes();
        self.maps.evict_segments(|other| other == id);
        self.maps.put(id, map, bytes);
    }

    /// Returns a segment's file, if it is open for reading.
    pub(crate) fn file(&mut self, id: SegmentId) -> Option<File> {
        self.read_files.find(id, |_| true).cloned()
    }

    pub(crate) fn put_file(&mut self, id: SegmentId, file: File) {
        self.read_files.evict_segments(|other| other == id);
        self.read_files.put(id, file, 1);
    }

    /// Returns the cached block that contains `position`, and marks it as used by a reader.
    pub(crate) fn block(&mut self, id: SegmentId, position: u64) -> Option<CachedBlock> {
        let block = self.blocks.find(id, |block| block.covers(position))?;
        block.is_read_ahead = false;
        Some(block.clone())
    }

    /// Returns the end of the contiguous bytes from `position` on that are cached or being read.
    pub(crate) fn buffered_end(&self, id: SegmentId, position: u64) -> u64 {
        let mut end = position;
        loop {
            let mut blocks = self.blocks.items.iter().filter(|item| item.id == id);
            let block = blocks.find(|item| item.value.covers(end));
            let block = block.map(|item| item.value.end());
            match block.or_else(|| self.inflight_reads.end_of_read_at(id, end)) {
                Some(next) => end = next,
                None => return end,
            }
        }
    }

    /// Chooses the next range to read ahead of a reader at `position`, and registers it as in
    /// flight.
    ///
    /// Returns `None` if all bytes up to `target_end` are cached or in flight, or if memory is
    /// short. Read-ahead may use half of the memory for blocks.
    pub(crate) fn begin_read_ahead(
        &mut self,
        id: SegmentId,
        position: u64,
        target_end: u64,
        segment_bytes: u64,
    ) -> Option<Range<u64>> {
        let from = self.buffered_end(id, position);
        if from >= target_end.min(segment_bytes) {
            return None;
        }
        // Checksums cover whole chunks, so a read begins at a chunk boundary.
        let from = from / CHUNK_BYTES * CHUNK_BYTES;
        let unread = self
            .blocks
            .items
            .iter()
            .filter(|item| item.value.is_read_ahead);
        let unread: u64 = unread.map(|item| item.bytes).sum();
        let budget = self.blocks.bytes_max / 2;
        // One read takes a quarter of the budget, within these bounds.
        let bytes = (budget / 4).clamp(CHUNK_BYTES, INFLIGHT_READ_BYTES_MAX);
        let bytes = bytes / CHUNK_BYTES * CHUNK_BYTES;
        if unread + self.inflight_reads.bytes() + bytes > budget {
            return None;
        }
        Some(
            self.inflight_reads
                .begin(id, from..segment_bytes.min(from + bytes)),
        )
    }

    /// Caches a block, and evicts the blocks that it fully covers.
    ///
    /// A block is read again for the bytes after it, repeatedly if those are corrupt. Duplicates
    /// would otherwise fill the cache.
    pub(crate) fn put_block(&mut self, id: SegmentId, block: CachedBlock) {
        let covers = |old: &CachedBlock| old.position >= block.position && old.end() <= block.end();
        self.blocks
            .evict_values(|segment, old| segment == id && covers(old));
        let bytes = to_u64(block.bytes.len()).max(BLOCK_BYTES_MIN);
        self.blocks.put(id, block, bytes);
    }

    /// Evicts the blocks just before `position`, which a follower that catches up has passed.
    ///
    /// Such a follower never goes back, and reads far more than the cache holds. Its blocks would
    /// otherwise push out those of consumers.
    pub(crate) fn evict_passed_blocks(&mut self, id: SegmentId, position: u64) {
        let passed = position.saturating_sub(INFLIGHT_READ_BYTES_MAX)..=position;
        self.blocks
            .evict_values(|segment, block| segment == id && passed.contains(&block.end()));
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
        // Blocks get 768 KiB, and read-ahead gets half of that.
        let mut cache: SegmentCache = SegmentCache::new(1024 * KIB, 8);
        // Ends inside a chunk, which is read again.
        cache.put_block(ID, CachedBlock::new(0, bytes(100)));
        let mut begin = |kib| cache.begin_read_ahead(ID, 0, kib * KIB, 900 * KIB);
        assert_eq!(begin(100), None);
        for from in [64, 128, 192, 256, 320, 384] {
            let flight = from * KIB..(from + 64) * KIB;
            assert_eq!(begin(from + 50), Some(flight));
            assert_eq!(begin(from + 64), None, "the read is in flight");
        }
        assert_eq!(begin(900), None, "six unused reads fill the budget");
        cache.inflight_reads.complete(ID, 64 * KIB);
        cache.put_block(ID, CachedBlock::read_ahead(64 * KIB, bytes(64)));
        let begin = |cache: &mut SegmentCache| cache.begin_read_ahead(ID, 0, 900 * KIB, 500 * KIB);
        assert_eq!(begin(&mut cache), None, "a completed read is still unused");
        assert!(cache.block(ID, 120 * KIB).is_some());
        assert_eq!(begin(&mut cache), Some(448 * KIB..500 * KIB));
        assert!(cache.block(ID, 500 * KIB).is_none());
        assert_eq!(begin(&mut cache), None, "the end");
    }
}
