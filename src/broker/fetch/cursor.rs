//! One consumer's position in one partition, with the last read and the watch that follows it.

use std::ops::Range;

use corelog_base::{GroupId, Offset};

use super::budget::{Demand, Grant, PreviousRead};
use crate::api::{FetchPart, FetchedPartition, RecordLocation};
use crate::step::watch::{CarriedRecords, WatchNotice};
use crate::{Error, Result};

/// The most responses that reuse one read for a partition's offsets. A change of its leader or
/// its high watermark is reported that much later.
const REUSES_MAX: u8 = 15;

/// A consumer's position in one partition, and all that its core knows of the records from there.
pub(super) struct Cursor {
    pub(super) group: GroupId,
    /// The position and the limit that the consumer has requested.
    part: FetchPart,
    /// The result of the last read, which may belong to an earlier fetch. `None` if there was none
    /// with the consumer's leader epoch and isolation level, or if its reply is outstanding.
    last_read: Option<LastRead>,
    /// The limit of the latest read for the response that is being built.
    grant: Option<Grant>,
    /// The last batch that a read has left out for its size. It outlives that read, so that no
    /// later one goes to the disk only to find that the batch still doesn't fit.
    left_out: Option<LeftOutBatch>,
    watch: Watch,
}

/// The size of the first batch that a read from `offset` returns.
#[derive(Clone, Copy)]
struct LeftOutBatch {
    offset: Offset,
    bytes: u64,
}

/// What a partition's core has replied to a read.
struct LastRead {
    /// The requested offset, and the offset after the returned batches.
    offsets: Range<Offset>,
    /// The size of the returned batches.
    bytes: u64,
    /// The size of the first of them, or 0 without one.
    first_batch_bytes: u64,
    /// The reply. It has its batches only until they are sent or released.
    outcome: Result<FetchedPartition>,
    /// The number of responses that have reported this read.
    response_count: u8,
}

/// The consumer's side of a watch.
#[derive(Default)]
struct Watch {
    state: WatchState,
    generation: u64,
    /// The number of unreported bytes at which the watch sends another notice.
    threshold_bytes: u64,
    /// The bytes that the notices since the last read have reported.
    reported_bytes: u64,
}

/// What a consumer's core knows of a watch.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum WatchState {
    /// The partition's core has no watch for this cursor.
    #[default]
    Off,
    /// The partition's core may have a watch, but that doesn't follow the last read.
    Outdated,
    /// The watch follows the last read, and has reported no change.
    Quiet,
    /// The watch has reported new bytes, and goes on counting.
    Counting,
}

/// The number of readable bytes in a partition, as its watch has counted them.
pub(super) struct ByteCount {
    pub(super) reported_bytes: u64,
    /// The most bytes that may have arrived without a notice.
    pub(super) unreported_bytes_max: u64,
}

impl ByteCount {
    /// Returns the most bytes that the partition may have.
    pub(super) fn bytes_max(&self) -> u64 {
        self.reported_bytes + self.unreported_bytes_max
    }
}

impl Cursor {
    pub(super) fn new(group: GroupId, part: FetchPart) -> Self {
        Self { group, part, last_read: None, grant: None, left_out: None, watch: Watch::default() }
    }

    pub(super) fn part(&self) -> FetchPart {
        self.part
    }

    /// Takes the position, the leader epoch and the limit of the consumer's next request.
    pub(super) fn set_part(&mut self, part: FetchPart) {
        if part.leader_epoch != self.part.leader_epoch || part.key != self.part.key {
            self.forget_last_read();
        }
        self.part = part;
    }

    /// Discards the last read, because the next one may have another result even at that offset.
    pub(super) fn forget_last_read(&mut self) {
        self.last_read = None;
        self.outdate_watch();
    }

    /// Makes the next read include this partition, whatever its watch reports.
    pub(super) fn outdate_watch(&mut self) {
        if self.watch.state != WatchState::Off {
            self.watch.state = WatchState::Outdated;
        }
    }

    /// Whether the partition's core may have a watch for this cursor.
    pub(super) fn may_have_watch(&self) -> bool {
        self.watch.state != WatchState::Off
    }

    /// Whether a read may skip the partition: the consumer is at the end that was last seen, and
    /// the watch has reported no change since.
    pub(super) fn is_at_unchanged_end(&self) -> bool {
        let Some(last_read) = &self.last_read else {
            return false;
        };
        self.watch.state == WatchState::Quiet && last_read.offsets.end == self.part.offset
    }

    /// Whether the last read holds only for its own fetch. The cache of downloads takes each fetch
    /// as a sign that its reader is still there, and a leader that isn't ready yields an error.
    pub(super) fn is_provisional(&self) -> bool {
        self.fetched().is_some_and(|fetched| {
            fetched.location != RecordLocation::Local || fetched.unready_epoch.is_some()
        })
    }

    /// Returns the readable bytes from the consumer's position on, or `None` if only a read can
    /// find them.
    pub(super) fn byte_count(&self) -> Option<ByteCount> {
        let unreported_bytes_max = match self.watch.state {
            WatchState::Off | WatchState::Outdated => return None,
            WatchState::Quiet => 0,
            WatchState::Counting => self.watch.threshold_bytes - 1,
        };
        Some(ByteCount {
            reported_bytes: self.bytes_read_ahead()? + self.watch.reported_bytes,
            unreported_bytes_max,
        })
    }

    /// Whether the records of a notice are what the consumer would get from a read now.
    pub(super) fn continues_with(&self, generation: u64, records: &CarriedRecords) -> bool {
        generation == self.watch.generation
            && records.offset == self.part.offset
            && self.is_at_unchanged_end()
    }

    /// Stores the records of a notice as the reply to a read. The watch follows them already.
    /// They count as a complete read, so the fetch plans no other for this partition.
    pub(super) fn accept_carried(&mut self, records: CarriedRecords) {
        self.grant = Some(Grant { bytes: records.fetched.bytes(), min_one_batch: false });
        self.finish_read(Ok(records.fetched));
    }

    /// Applies a notice without taking its records. Returns whether it belongs to the watch that
    /// follows the last read.
    pub(super) fn handle_notice(&mut self, notice: &WatchNotice) -> bool {
        let follows_last_read =
            matches!(self.watch.state, WatchState::Quiet | WatchState::Counting);
        if !follows_last_read || notice.generation != self.watch.generation {
            return false;
        }

        self.watch.reported_bytes += notice.bytes;
        self.watch.state = match notice {
            WatchNotice { has_ended: true, .. } => WatchState::Off,
            // The watch now follows records that this cursor lacks.
            WatchNotice { carried: Some(_), .. } => WatchState::Outdated,
            _ => WatchState::Counting,
        };
        true
    }

    /// Lowers the threshold of a watch that counts. Returns whether its partition's core must be
    /// informed.
    pub(super) fn narrow_watch(&mut self, threshold_bytes: u64) -> bool {
        if self.watch.state != WatchState::Counting || self.watch.threshold_bytes <= threshold_bytes
        {
            return false;
        }

        self.watch.threshold_bytes = threshold_bytes;
        true
    }

    /// Returns what this partition could add to the response that is being built.
    pub(super) fn demand(&self) -> Demand {
        let previous = self.grant.map(|grant| PreviousRead {
            grant,
            bytes: self.held_bytes(),
            has_more: self.has_more(),
            next_batch_bytes: self.next_batch_bytes(),
        });
        Demand {
            bytes_max: self.part.bytes_max,
            expected_bytes: self.expected_bytes(),
            first_batch_bytes: self.first_batch_bytes(),
            previous,
            grant: None,
        }
    }

    /// Records that a read with this limit is requested. Its reply may never be stored, if the
    /// fetch is dropped.
    pub(super) fn begin_read(&mut self, grant: Grant) {
        self.forget_last_read();
        self.grant = Some(grant);
        self.watch.reported_bytes = 0;
    }

    /// Reuses the last read instead of one with this grant, and returns whether that is possible.
    ///
    /// That holds if the partition has batches for which the response has no space. Another read
    /// would only update its offsets. The consumer knows already that it is behind.
    pub(super) fn reuse_last_read(&mut self, grant: Grant) -> bool {
        let has_no_space = grant == Grant { bytes: 0, min_one_batch: false };
        if !has_no_space || !self.has_more() || self.is_provisional() {
            return false;
        }
        let position = self.part.offset;
        let Some(last_read) = self.last_read.as_mut().filter(|read| {
            read.offsets.end == position && (1..=REUSES_MAX).contains(&read.response_count)
        }) else {
            return false;
        };

        last_read.offsets.start = position;
        last_read.bytes = 0;
        last_read.first_batch_bytes = 0;
        self.grant = Some(grant);
        true
    }

    /// Whether the response that is being built reuses a read that an earlier one has reported.
    pub(super) fn is_read_reused(&self) -> bool {
        let is_reported = self.last_read.as_ref().is_some_and(|read| read.response_count > 0);
        is_reported && self.grant.is_some()
    }

    /// Counts the response that is being built among those that report the last read.
    pub(super) fn count_response(&mut self) {
        self.grant = None;
        if let Some(last_read) = &mut self.last_read {
            last_read.response_count = last_read.response_count.saturating_add(1);
        }
    }

    /// Records that the requested read also arms a watch. Its notices may overtake the reply.
    pub(super) fn begin_watch(&mut self, generation: u64, threshold_bytes: u64) {
        self.watch =
            Watch { state: WatchState::Quiet, generation, threshold_bytes, reported_bytes: 0 };
    }

    /// Stores the reply to a read.
    pub(super) fn finish_read(&mut self, outcome: Result<FetchedPartition>) {
        let from = self.part.offset;
        let mut end = from;
        let mut bytes = 0;
        let mut first_batch_bytes = 0;
        if let Ok(fetched) = &outcome {
            end = fetched.next_offset().unwrap_or(from);
            bytes = fetched.bytes();
            first_batch_bytes = fetched.first_batch_bytes().unwrap_or(0);
            if let Some(bytes) = fetched.next_batch_bytes {
                self.left_out = Some(LeftOutBatch { offset: end, bytes });
            }
        }

        self.last_read = Some(LastRead {
            offsets: from..end,
            bytes,
            first_batch_bytes,
            outcome,
            response_count: 0,
        });

        // A watch reports only what follows the end of the partition.
        if self.ends_wait() {
            self.outdate_watch();
        }
    }

    /// Whether the last read has returned an error.
    pub(super) fn has_failed(&self) -> bool {
        self.last_read.as_ref().is_some_and(|read| read.outcome.is_err())
    }

    /// Whether the last read has failed or has left batches out. Waiting would change neither.
    pub(super) fn ends_wait(&self) -> bool {
        self.fetched().is_none_or(|fetched| fetched.has_more)
    }

    /// Returns the size of the batches that the response has from this partition.
    pub(super) fn held_bytes(&self) -> u64 {
        match (&self.last_read, self.grant) {
            (Some(last_read), Some(_)) => last_read.bytes,
            _ => 0,
        }
    }

    /// Drops the batches of the last read, and keeps only their size.
    pub(super) fn release_batches(&mut self) {
        self.grant = None;
        if let Some(fetched) = self.fetched_mut() {
            fetched.batches = Vec::new();
            fetched.aborted = Vec::new();
        }
    }

    /// Drops the batches from the end of the last read that exceed `limit`.
    pub(super) fn truncate(&mut self, limit: Grant) {
        if self.held_bytes() <= limit.bytes {
            return;
        }
        let Some(LastRead { outcome: Ok(mut fetched), .. }) = self.last_read.take() else {
            unreachable!("only a successful read holds bytes");
        };

        fetched.truncate(limit.bytes);
        self.grant = Some(limit);
        self.finish_read(Ok(fetched));
    }

    /// Returns the partition's part of the response, and gives up its batches.
    pub(super) fn take_outcome(&mut self) -> Result<FetchedPartition> {
        self.count_response();
        let last_read = self.last_read.as_mut().ok_or(Error::Stopping)?;
        let fetched = last_read.outcome.as_mut().map_err(|error| error.clone())?;

        let batches = std::mem::take(&mut fetched.batches);
        let aborted = std::mem::take(&mut fetched.aborted);
        let outcome = FetchedPartition { batches, aborted, ..*fetched };
        outcome.require_high_watermark()
    }

    /// Whether the last read has left readable batches out.
    fn has_more(&self) -> bool {
        self.fetched().is_some_and(|fetched| fetched.has_more)
    }

    /// Estimates the size of the readable batches from the consumer's position on. A partition of
    /// which nothing is known may have any amount.
    fn expected_bytes(&self) -> u64 {
        let (Some(fetched), Some(bytes)) = (self.fetched(), self.bytes_read_ahead()) else {
            return u64::MAX;
        };
        // An estimate must not hide batches that are known to exist.
        let backlog_bytes_min =
            if fetched.has_more { self.next_batch_bytes().unwrap_or(1) } else { 0 };
        bytes + fetched.backlog_bytes.max(backlog_bytes_min) + self.watch.reported_bytes
    }

    /// Returns the size of the batch at the consumer's position, if a read has found it.
    fn first_batch_bytes(&self) -> Option<u64> {
        match &self.last_read {
            Some(read) if read.offsets.start == self.part.offset && read.bytes > 0 => {
                Some(read.first_batch_bytes)
            }
            _ => self.left_out_bytes_at(self.part.offset),
        }
    }

    /// Returns the size of the batch after those of the last read, if a read has found it.
    fn next_batch_bytes(&self) -> Option<u64> {
        self.left_out_bytes_at(self.last_read.as_ref()?.offsets.end)
    }

    fn left_out_bytes_at(&self, offset: Offset) -> Option<u64> {
        let batch = self.left_out?;
        (batch.offset == offset).then_some(batch.bytes)
    }

    /// Returns the size of the batches between the consumer's position and the end of the last
    /// read. `None` if the position is neither where that read began nor where it ended.
    fn bytes_read_ahead(&self) -> Option<u64> {
        let last_read = self.last_read.as_ref()?;
        if self.part.offset == last_read.offsets.start {
            Some(last_read.bytes)
        } else if self.part.offset == last_read.offsets.end {
            Some(0)
        } else {
            None
        }
    }

    fn fetched(&self) -> Option<&FetchedPartition> {
        self.last_read.as_ref()?.outcome.as_ref().ok()
    }

    fn fetched_mut(&mut self) -> Option<&mut FetchedPartition> {
        self.last_read.as_mut()?.outcome.as_mut().ok()
    }
}
