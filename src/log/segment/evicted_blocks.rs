//! Remembers which blocks the cache has evicted, so that it recognises a reread.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::meta::SegmentId;

/// The most blocks that are remembered. Each takes about 100 bytes.
const BLOCKS_MAX: usize = 1 << 16;

/// The positions of recently evicted blocks, without their data. The 2Q policy calls them ghosts.
#[derive(Default)]
pub(super) struct EvictedBlocks {
    /// The end of each block, by its segment and its start.
    ends: BTreeMap<(SegmentId, u64), u64>,
    /// The segment and the positions of each block, the earliest eviction first.
    order: VecDeque<(SegmentId, Range<u64>)>,
    bytes: u64,
}

impl EvictedBlocks {
    /// Remembers a block, and forgets the earliest ones beyond a total size of `bytes_max`.
    pub(super) fn add(&mut self, id: SegmentId, positions: Range<u64>, bytes_max: u64) {
        self.bytes += positions.end - positions.start;
        self.ends.insert((id, positions.start), positions.end);
        self.order.push_back((id, positions));

        while (self.bytes > bytes_max || self.order.len() > BLOCKS_MAX)
            && let Some((id, positions)) = self.order.pop_front()
        {
            self.bytes -= positions.end - positions.start;
            self.ends.remove(&(id, positions.start));
        }
    }

    /// Whether a remembered block had the byte at `position`.
    pub(super) fn contains(&self, id: SegmentId, position: u64) -> bool {
        let before = self.ends.range((id, 0)..=(id, position)).next_back();
        before.is_some_and(|(_, end)| position < *end)
    }
}
