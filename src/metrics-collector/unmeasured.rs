//! Tracks the records that groups wait at, and that arrived before this node began to measure their
//! partition. That is so after a restart, and after a coordinator has moved.
//!
//! The age of such a record comes from its timestamp. No other timestamps are used, because each
//! costs a read, and a producer may set it to anything.

use std::collections::HashMap;
use std::sync::Arc;

use corelog_admin::BatchTimestamps;
use corelog_base::{Offset, TimestampMs};
use corelog_broker::PartitionKey;

/// The seconds until the first read, and between two reads, for one group in one partition. A group
/// that keeps up has passed the unmeasured records by then, and causes no read.
const READ_PAUSE_SECONDS: f64 = 10.0;
/// The bound on that pause, which doubles with each read that has no result.
const READ_PAUSE_SECONDS_MAX: f64 = 3_600.0;
/// The most reads that start in one interval. Each takes up to 256 KiB, or one larger batch.
const READS_MAX: usize = 16;

/// The oldest uncommitted record of each group and partition, where its arrival was not measured.
#[derive(Default)]
pub(super) struct UnmeasuredRecords(HashMap<(Arc<str>, PartitionKey), UnmeasuredRecord>);

struct UnmeasuredRecord {
    offset: Offset,
    /// The core that coordinates the group.
    core: usize,
    /// Whether the record is in that core's latest sample.
    is_current: bool,
    /// The earliest time of the next read, in seconds.
    due_at: f64,
    /// The seconds from the next read to the one after it, unless it has a result.
    pause: f64,
    requested_offset: Option<Offset>,
    /// The result of the last read. Until the next one, it also stands for later offsets.
    timestamp: Option<(Offset, TimestampMs)>,
}

/// A group's position in a partition, as one core has sampled it.
pub(super) struct GroupPosition<'a> {
    pub(super) core: usize,
    pub(super) group: &'a Arc<str>,
    pub(super) key: PartitionKey,
    pub(super) offset: Offset,
}

impl UnmeasuredRecords {
    /// Notes that a group waits at an unmeasured record. Returns its timestamp, if that is known.
    pub(super) fn observe(&mut self, now: f64, position: GroupPosition<'_>) -> Option<TimestampMs> {
        let GroupPosition { core, group, key, offset } = position;
        let record = self.0.entry((Arc::clone(group), key)).or_insert(UnmeasuredRecord {
            offset,
            core,
            is_current: true,
            due_at: now + READ_PAUSE_SECONDS,
            pause: READ_PAUSE_SECONDS,
            requested_offset: None,
            timestamp: None,
        });
        (record.offset, record.core, record.is_current) = (offset, core, true);

        // A negative timestamp means that the producer has set none.
        record.timestamp.map(|(_, time)| time).filter(|time| time.0 >= 0)
    }

    /// Drops the records of `core` that were not observed since the previous call.
    pub(super) fn finish_sample(&mut self, core: usize) {
        self.0.retain(|_, record| record.core != core || std::mem::take(&mut record.is_current));
    }

    /// Returns the offsets whose timestamps are to be read now. Those that have waited longest go
    /// first. A group that stands still needs only one read.
    pub(super) fn take_due_reads(&mut self, now: f64) -> Vec<(PartitionKey, Offset)> {
        let mut due = Vec::from_iter(self.0.iter_mut().filter(|(_, record)| {
            now >= record.due_at
                && record.timestamp.is_none_or(|(offset, _)| offset != record.offset)
        }));
        due.sort_unstable_by(|a, b| a.1.due_at.total_cmp(&b.1.due_at));

        let mut offsets = Vec::new();
        for ((_, key), record) in due.into_iter().take(READS_MAX) {
            record.requested_offset = Some(record.offset);
            record.due_at = now + record.pause;
            record.pause = READ_PAUSE_SECONDS_MAX.min(2.0 * record.pause);
            offsets.push((*key, record.offset));
        }
        offsets
    }

    /// Stores the results of reads.
    pub(super) fn add_timestamps(&mut self, timestamps: &BatchTimestamps) {
        for ((_, key), record) in &mut self.0 {
            if let Some(offset) = record.requested_offset
                && let Some(time) = timestamps.get(&(*key, offset))
            {
                record.timestamp = Some((offset, *time));
                record.pause = READ_PAUSE_SECONDS;
            }
        }
    }
}
