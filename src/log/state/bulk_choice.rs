//! Chooses between the journal and a bulk run, by how much waits for the disk.
//! `docs/internals/write-path.md` has the decision table.
//!
//! A run writes each byte once, but takes two consecutive flushes. That pays off if the run is
//! long, and if the disk has other work meanwhile.

use corelog_base::LogIndex;

use super::group::GroupState;
use crate::codec::to_u64;
use crate::options::{BulkOptions, Durability};

/// The ratio of a large batch to the shortest run that saves bytes. Each run also puts half a block
/// into the journal, and changes its file's inode.
const SHORTEST_RUN_DIVISOR: u64 = 6;
/// The ratio of a large batch to the smallest one that counts towards a run while the disk's bytes
/// are short. A smaller one is hardly longer than its reference.
const SMALL_BATCH_DIVISOR: u64 = 96;
/// The backlog of one group, in large batches, from which runs pay off. Shorter runs cost more than
/// they save.
const PIPELINE_BATCHES: u64 = 3;
/// The backlog of a core, in large batches, from which it counts as busy.
const BUSY_BATCHES: u64 = 5;
/// The cost of a run's system calls on any disk, expressed as bytes written. If a flush is measured
/// to cost a multiple of this, the size of a large batch is multiplied accordingly.
const RUN_CPU_COST_BYTES: u64 = 128 << 10;
/// The bytes of appends that favour runs after which a group gets one, however many journaled
/// entries it must include.
const STREAK_BYTES_MAX: u64 = 2 << 20;
/// The approximate number of appends that a moving mean covers.
const MEAN_WINDOW_APPENDS: u64 = 8;

/// The moving mean of the bytes that waited for the disk at recent appends. Averaging keeps a
/// stream on its path when a burst begins on an idle disk.
#[derive(Clone, Copy, Default)]
pub(super) struct MeanQueueDepth(Option<u64>);

impl MeanQueueDepth {
    /// Adds a sample, and returns the new mean.
    fn add(&mut self, bytes: u64) -> u64 {
        let mean = match self.0 {
            Some(mean) => ((MEAN_WINDOW_APPENDS - 1) * mean + bytes) / MEAN_WINDOW_APPENDS,
            None => bytes,
        };
        *self.0.insert(mean)
    }
}

/// The write load of a core at the time of an append.
pub(super) struct PendingWrites<'a> {
    /// The core's moving mean, which the append updates.
    pub(super) queue_depth: &'a mut MeanQueueDepth,
    /// The sequence of the first journal frame that is not written yet.
    pub(super) unwritten_from: u64,
    /// The estimated bytes that wait for the disk, without this append.
    pub(super) bytes: u64,
    /// The bytes that the disk writes in the time of one flush.
    pub(super) flush_cost_bytes: u64,
    /// Producers write to some core of this node.
    pub(super) has_producers: bool,
    /// The disk's bytes are short, so even a short run is better than a second write.
    pub(super) writes_once: bool,
}

impl BulkOptions {
    /// Returns the size of the shortest run that saves bytes.
    fn run_bytes_min(&self) -> u64 {
        self.entry_bytes_min / SHORTEST_RUN_DIVISOR
    }

    /// Returns the size of the smallest batch that may start a run.
    pub(super) fn batch_bytes_min(&self, writes_once: bool) -> u64 {
        if writes_once { self.entry_bytes_min / SMALL_BATCH_DIVISOR } else { self.run_bytes_min() }
    }
}

impl GroupState {
    /// Returns whether a run is better than the journal for the entries from `first` on, which have
    /// `bytes` in total. Updates the moving means.
    pub(super) fn prefers_run(
        &mut self,
        first: LogIndex,
        bytes: u64,
        pending: PendingWrites<'_>,
        options: &BulkOptions,
    ) -> bool {
        // A run costs one more flush than the journal. So the slower a flush is, the more bytes a
        // batch needs to count as large.
        let flush_factor = (pending.flush_cost_bytes / RUN_CPU_COST_BYTES).max(1);
        let large_bytes = options.entry_bytes_min.saturating_mul(flush_factor);

        // Sum up the group's earlier entries that the journal has not written yet. The scan runs
        // for each append, so it is bounded: even with the smallest batches that may start a run,
        // it covers twice the backlog from which runs pay off.
        let smallest_batches_per_pipeline = SHORTEST_RUN_DIVISOR * PIPELINE_BATCHES * flush_factor;
        let earlier_count_max = 2 * smallest_batches_per_pipeline;
        let earlier_bytes: u64 = self
            .tail
            .range(..self.tail_index(first))
            .rev()
            .take(earlier_count_max as usize)
            .take_while(|tail| tail.sequence >= pending.unwritten_from)
            .map(|tail| to_u64(tail.entry.data.len()))
            .sum();

        let bulk = self.bulk.get_or_insert_default();
        let ahead_bytes = bulk.queue_depth.add(earlier_bytes);
        let pending_bytes = pending.queue_depth.add(pending.bytes + bytes);

        // The disk has other work during the run's flushes if this group's batches queue up, or if
        // the whole core is busy. One huge append is no queue, so at least half as many bytes must
        // wait ahead of it.
        let is_pipelined = 2 * ahead_bytes >= bytes
            && ahead_bytes + bytes >= large_bytes.saturating_mul(PIPELINE_BATCHES);
        let is_busy = pending_bytes / BUSY_BATCHES >= large_bytes;
        let saves_bytes = pending.writes_once && ahead_bytes + bytes >= options.run_bytes_min();
        let favours_run = is_pipelined || (bytes >= large_bytes && is_busy) || saves_bytes;

        // Any other append shortens the streak by its bytes, and doesn't reset it.
        let streak_bytes = if favours_run {
            STREAK_BYTES_MAX.min(bulk.streak_bytes + bytes)
        } else {
            bulk.streak_bytes.saturating_sub(bytes)
        };
        bulk.streak_bytes = streak_bytes;

        // The second flush is acceptable if no producer waits for it, or if the operator has forced
        // runs.
        let ignores_latency =
            self.config.durability == Durability::Memory || options.bytes_per_second_min == 0;
        if ignores_latency && bytes >= options.entry_bytes_min {
            return true;
        }

        if !favours_run {
            return false;
        }
        !pending.has_producers
            || self.is_worth_a_first_run(first, streak_bytes, pending.writes_once)
    }

    /// Returns whether a stream has lasted long enough to justify a run that includes the journaled
    /// entries before `first`.
    ///
    /// That write is not paced. After a short stall of the disk all partitions look pipelined, and
    /// their runs would cause a longer stall.
    fn is_worth_a_first_run(&self, first: LogIndex, streak_bytes: u64, writes_once: bool) -> bool {
        if self.is_in_bulk() || streak_bytes == STREAK_BYTES_MAX {
            return true;
        }

        // The run must also write the unsettled entries that only the journal has. They may have
        // a multiple of the streak's bytes, plus the bytes that a run costs anyway. A disk that is
        // short of bytes waits less, because it writes the streak twice.
        let streak_factor = if writes_once { 4 } else { 2 };
        let unsettled = self.tail_index(self.settled.index.next())..self.tail_index(first);
        let bytes_max = RUN_CPU_COST_BYTES + streak_factor * streak_bytes;
        let mut journaled_bytes = 0;
        for tail in self.tail.range(unsettled).rev() {
            if tail.location.is_some() {
                break;
            }

            journaled_bytes += to_u64(tail.entry.data.len());
            if journaled_bytes > bytes_max {
                return false;
            }
        }
        true
    }
}
