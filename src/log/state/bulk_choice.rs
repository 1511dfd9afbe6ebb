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
/// On any disk, the system calls of a run cost about as much as writing this many bytes again. If a
/// flush is measured to cost a multiple of that, all sizes above are multiplied by it.
const RUN_CPU_COST_BYTES: u64 = 128 << 10;
/// A stream that has preferred runs for this long gets them, however much they take along.
const STREAK_BYTES_MAX: u64 = 2 << 20;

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
    /// How many bytes the disk writes in the time of one flush.
    pub(super) flush_cost_bytes: u64,
    pub(super) has_producers: bool,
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
        let flush_factor = (others.flush_cost_bytes / RUN_CPU_COST_BYTES).max(1);
        let large_bytes = options.entry_bytes_min.saturating_mul(flush_factor);
        let earlier = self
            .tail
            .range(..self.place(first))
            .rev()
            .take((2 * MEDIUM_PARTS * PIPELINE_BATCHES * flush_factor) as usize);
        let earlier = earlier.take_while(|t| t.sequence >= others.unwritten_from);
        let earlier_bytes: u64 = earlier.map(|t| count(t.entry.data.len())).sum();
        let ahead = self.bulk.get_or_insert_default().depth.add(earlier_bytes);
        let is_pipelined =
            2 * ahead >= bytes && ahead + bytes >= large_bytes.saturating_mul(PIPELINE_BATCHES);
        let is_busy = others.depth.add(others.bytes + bytes) / BUSY_BATCHES >= large_bytes;
        // Nobody waits for the second flush, or the operator has asked for it.
        let has_time =
            self.config.durability == Durability::Memory || options.bytes_per_second_min == 0;
        let is_deep = is_pipelined || bytes >= large_bytes && is_busy;
        let streak = &mut self.bulk.get_or_insert_default().streak_bytes;
        *streak = if is_deep {
            STREAK_BYTES_MAX.min(*streak + bytes)
        } else {
            streak.saturating_sub(bytes)
        };
        let streak_bytes = *streak;
        let may_start = || !others.has_producers || self.is_worth_a_first_run(first, streak_bytes);
        bytes >= options.entry_bytes_min && has_time || is_deep && may_start()
    }

    /// Whether a stream has lasted long enough for a run that takes the entries before `first` along.
    ///
    /// That write is not paced. After a short stall of the disk all partitions look pipelined, and
    /// their runs would cause a longer stall.
    fn is_worth_a_first_run(&self, first: LogIndex, streak_bytes: u64) -> bool {
        if self.is_in_bulk() || streak_bytes == STREAK_BYTES_MAX {
            return true;
        }
        let unsettled = self.place(self.settled.index.next())..self.place(first);
        let mut journaled = self
            .tail
            .range(unsettled)
            .rev()
            .take_while(|t| t.place.is_none());
        let bytes_max = RUN_CPU_COST_BYTES + 2 * streak_bytes;
        let left = journaled.try_fold(bytes_max, |left, t| {
            left.checked_sub(count(t.entry.data.len()))
        });
        left.is_some()
    }
}
