//! Finds corruption, and repairs it in place with the bytes of another replica.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{GroupId, LogEntry, Offset};
use corelog_record::BatchHeader;

use crate::repair::blocks::BlockRepair;
use crate::repair::file_check::FileCheck;
use crate::repair::intact_batches::find_intact_batches;
use crate::repair::placed::PlacedBatchRepair;
use crate::repair::scrubber::run_scrubber;
use crate::scheduler::WorkKind;
use crate::state::log_state::LogState;
use crate::{Checkpoint, CorruptBatch, Error, Log, SegmentHole};

impl Log {
    /// Schedules the newest segment to be sealed, if the `corrupt` offsets reach into it.
    ///
    /// A chunk's checksum continues from the bytes that the chunk should contain. So anything
    /// appended to a corrupt chunk would be unreadable too.
    pub fn roll_corrupt_segment(&self, group: GroupId, corrupt: &Range<Offset>) {
        if self.with(|state| state.roll_corrupt_segment(group, corrupt)) {
            self.wake.settle.notify();
        }
    }

    /// Starts the scrubber, which runs until the log closes or fails.
    ///
    /// Call it once, after the receiver of the log's events has registered all groups. A finding is
    /// not reported again before the next pass.
    pub fn start_scrubber(&self) {
        if !self.with(|state| state.disk.is_closing()) {
            self.with(LogState::report_missing_at_startup);
            self.wake.events.notify();
            self.spawn_timed(WorkKind::Scrubbing, run_scrubber(self.clone()));
        }
    }

    /// Returns whether all files of a group exist with their required lengths, and reports missing
    /// or short segments to the broker.
    ///
    /// This inspects the directory, because an open file or a cached map outlives its name.
    pub async fn has_all_files(&self, group: GroupId) -> bool {
        FileCheck::new(self, group).has_all_files().await
    }

    /// Returns the corrupt byte ranges (holes) within `offsets`. Searches only the segment that
    /// contains the first offset.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` if the segment or its map is lost; `Io` if it has no file;
    /// `OutOfRange` if it was deleted meanwhile.
    pub async fn find_holes(
        &self,
        group: GroupId,
        offsets: Range<Offset>,
    ) -> Result<Vec<SegmentHole>, Error> {
        BlockRepair::new(self, group).find_holes(offsets).await
    }

    /// Returns the settled batches that begin within the corrupt `offsets` and pass their own
    /// checksums, in the order of the log. Those checksums don't cover a batch's base offset and
    /// leader epoch.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Io` for a failure that says nothing about the data.
    pub async fn find_intact_batches(
        &self,
        group: GroupId,
        offsets: &Range<Offset>,
    ) -> Result<Vec<(BatchHeader, Bytes)>, Error> {
        find_intact_batches(self, group, offsets).await
    }

    /// Reads up to `bytes_max` raw bytes that another replica needs to repair a hole.
    ///
    /// The read begins `skip_bytes` after the start of the batch that contains `from`. It includes
    /// records that clients have deleted, because these share chunks with live records. The result
    /// is empty once the segment is deleted. Records from before the last snapshot are read from
    /// the former log.
    ///
    /// # Errors
    /// `OutOfRange` if the log has not reached `from`; `Corrupt`; `Io`; `NoSuchGroup`.
    pub async fn read_for_repair(
        &self,
        group: GroupId,
        from: Offset,
        skip_bytes: u64,
        bytes_max: u32,
    ) -> Result<Bytes, Error> {
        BlockRepair::new(self, group).read_for_peer(from, skip_bytes, bytes_max).await
    }

    /// Returns the end (exclusive) of the segment that contains `offset`. If no segment does,
    /// returns the base offset of the next one, or `i64::MAX` if none follows.
    pub fn segment_end(&self, group: GroupId, offset: Offset) -> Offset {
        let end = self.with(|state| {
            let segments = &state.groups.get(&group)?.segments;
            if let Some(segment) = segments.containing(offset)
                && let Some(summary) = segment.summary
                && summary.last.next_offset > offset
            {
                return Some(summary.last.next_offset);
            }

            segments.next_base_offset(offset)
        });
        end.unwrap_or(Offset(i64::MAX))
    }

    /// Overwrites a corrupt range of a segment with `bytes` from another replica, and flushes it.
    ///
    /// # Errors
    /// Nothing was written after `Corrupt` (the bytes are not the original ones) or `OutOfRange`
    /// (the hole no longer exists). After `NoSuchGroup`, `Closed`, `DiskFull` or `Io`, the range
    /// may still be corrupt. `Fenced`.
    pub async fn repair_hole(&self, hole: SegmentHole, bytes: Bytes) -> Result<(), Error> {
        BlockRepair::new(self, hole.group()).repair_hole(hole, bytes).await
    }

    /// Returns the unsettled batches that are corrupt in the group's newest segment, in ascending
    /// order. Returns none if the group has any other corruption.
    pub fn corrupt_batches(&self, group: GroupId) -> Vec<CorruptBatch> {
        PlacedBatchRepair::new(self, group).corrupt_batches()
    }

    /// Replaces all [corrupt batches](Log::corrupt_batches) with intact copies, which ends the
    /// group's corruption.
    ///
    /// The file is rewritten in the background, and a restart before then finds the batches corrupt
    /// again. Returns false if `entries` are not these batches, or if the replica has given up its
    /// state for a snapshot.
    #[must_use]
    pub fn restore_batches(&self, group: GroupId, entries: &[LogEntry]) -> bool {
        PlacedBatchRepair::new(self, group).restore(entries)
    }

    /// Accepts the loss of the [corrupt batches](Log::corrupt_batches), so that the group takes
    /// appends again.
    ///
    /// All entries through the last such batch are settled, so they must count as committed, and
    /// `checkpoint` must cover them. Reads of the batches are refused from then on. Nothing is
    /// removed from the disk. No other task runs between the change in memory and the return.
    ///
    /// # Errors
    /// `OutOfRange` if there is no such batch; `DiskFull`; `Io`. After an error, a restart may or
    /// may not find the batches given up.
    pub async fn give_up_batches(
        &self,
        group: GroupId,
        checkpoint: Checkpoint,
    ) -> Result<(), Error> {
        PlacedBatchRepair::new(self, group).give_up(checkpoint).await
    }

    /// Compares the unsettled batches in the newest segment with their copies in memory, and
    /// returns the number of bytes compared. The settler repairs any difference.
    ///
    /// # Errors
    /// `Corrupt` if the file differs or is gone; `Io`.
    pub async fn scrub_placed(&self, group: GroupId) -> Result<u64, Error> {
        PlacedBatchRepair::new(self, group).scrub().await
    }

    /// Turns a group's [corrupt batches](Log::corrupt_batches) into lost journal entries, so that
    /// only a snapshot can repair the group.
    ///
    /// The change survives restarts, and is flushed before the next append.
    pub fn forbid_batch_repair(&self, group: GroupId) {
        self.with(|state| state.drop_corrupt_batches(group));
        self.wake.write.notify();
    }
}
