//! Chooses between the journal and a run, by what waits for the disk. The write path of the manual has the table.
//!
//! A run writes each byte once, and takes two flushes in a row. That pays if the run is long, and if the disk has
//! other work meanwhile.

use corelog_base::LogIndex;

use super::group::Group;
use crate::codec::count;
use crate::options::{BulkOptions, Durability};

/// A batch of less than a sixth of a large one is hardly longer than its reference.
const MEDIUM_PARTS: u64 = 6;
/// A group's stream is worth runs if as much as so many large batches waits. Shorter runs cost more than they save.
const PIPELINE_BATCHES: u64 = 3;
/// A core is busy while as much as so many large batches waits.
const BUSY_BATCHES: u64 = 5;

/// How many bytes waited for the disk when the last eight appends came, on average. The mean keeps a stream on its way
/// when a burst begins at an idle disk.
#[derive(Clone, Copy, Default)]
pub(super) struct Depth(Option<u64>);

impl Depth {
    fn add(&mut self, bytes: u64) -> u64 {
        *self
            .0
            .insert(self.0.map_or(bytes, |mean| (7 * mean + bytes) / 8))
    }
}

/// What a core has under way beside an append.
pub(super) struct Others<'a> {
    pub(super) depth: &'a mut Depth,
    pub(super) unwritten_from: u64,
    pub(super) bytes: u64,
}

impl BulkOptions {
    pub(super) fn batch_bytes_min(&self) -> u64 {
        self.entry_bytes_min / MEDIUM_PARTS
    }
}

impl Group {
    /// Whether the entries from `first` on, which have so many `bytes`, are better written by a run.
    pub(super) fn prefers_run(
        &mut self,
        (first, bytes): (LogIndex, u64),
        others: Others<'_>,
        options: &BulkOptions,
    ) -> bool {
        let large_bytes = options.entry_bytes_min;
        let earlier = self
            .tail
            .range(..self.place(first))
            .rev()
            .take((2 * MEDIUM_PARTS * PIPELINE_BATCHES) as usize);
        let earlier = earlier.take_while(|t| t.sequence >= others.unwritten_from);
        let earlier_bytes: u64 = earlier.map(|t| count(t.entry.data.len())).sum();
        let ahead = self.bulk.get_or_insert_default().depth.add(earlier_bytes);
        let is_pipelined =
            2 * ahead >= bytes && ahead + bytes >= large_bytes.saturating_mul(PIPELINE_BATCHES);
        let is_busy = others.depth.add(others.bytes + bytes) / BUSY_BATCHES >= large_bytes;
        // Nobody waits for the second flush, or the operator has asked for it.
        let has_time =
            self.config.durability == Durability::Memory || options.bytes_per_second_min == 0;
        is_pipelined || bytes >= large_bytes && (is_busy || has_time)
    }
}
