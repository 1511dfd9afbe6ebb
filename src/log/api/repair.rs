//! Finds corruption, and repairs it in place with the bytes of another replica.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{Entry, GroupId, Offset};

use crate::repair::blocks::BlockRepair;
use crate::repair::file_check::FileCheck;
use crate::repair::placed::PlacedBatchRepair;
use crate::repair::scrubber::run_scrubber;
use crate::scheduler::WorkKind;
use crate::state::core::Core;
use crate::{Checkpoint, CorruptBatch, Error, Hole, Log};

impl Log {
    /// Has the newest segment closed if some of these offsets are corrupt in it. A chunk's sum goes on from the bytes
    /// that it should have, so whatever is added to a corrupt one can't be read either.
    pub fn roll_corrupt(&self, group: GroupId, corrupt: &Range<Offset>) {
        if self.with(|c| c.roll_corrupt(group, corrupt)) {
            self.wake.settle.notify();
        }
    }

    /// Starts the scrubber. It runs until the log closes or fails. To be called once, when whoever hears of the log's
    /// events knows all groups: what was found is not told again before the next pass.
    pub fn start_scrubber(&self) {
        if !self.with(|c| c.disk.is_closing()) {
            self.with(Core::tell_missing);
            self.wake.events.notify();
            self.start_work(WorkKind::Scrubbing, run_scrubber(self.clone()));
        }
    }

    /// Whether the disk has all files of a group now, each as long as it must be. An open file or a cached map outlives
    /// its name, so this looks at the folder. The broker hears of segments that are lost or too short.
    pub async fn has_all_files(&self, group: GroupId) -> bool {
        FileCheck::new(self, group).has_all_files().await
    }

    /// What is corrupt of these offsets, as far as one segment has them: the one with the first.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` if the segment or its map is lost, `Io` if it has no file; `OutOfRange` if it went
    /// meanwhile.
    pub async fn holes(&self, group: GroupId, offsets: Range<Offset>) -> Result<Vec<Hole>, Error> {
        BlockRepair::new(self, group).find_holes(offsets).await
    }

    /// What another replica needs to fill a hole: bytes of the batch with the offset `from`, and of those behind
    /// it, without the first `skip` of them. At most `bytes_max`; fewer if there are no more. Also what clients
    /// have deleted, which shares chunks with what they have not. Nothing once its segment is gone. What the log
    /// lacks since its snapshot comes from the one before.
    ///
    /// # Errors
    /// `OutOfRange` if `from` is not there yet; `Corrupt`; `Io`; `NoSuchGroup`.
    pub async fn read_for_repair(
        &self,
        group: GroupId,
        from: Offset,
        skip: u64,
        bytes_max: u32,
    ) -> Result<Bytes, Error> {
        BlockRepair::new(self, group)
            .read_for_peer(from, skip, bytes_max)
            .await
    }

    /// Where the segment ends that has this offset. If none has it, where the next one begins; behind the last one,
    /// the largest offset that there is.
    pub fn segment_end(&self, group: GroupId, offset: Offset) -> Offset {
        let end = self.with(|c| {
            let state = c.groups.get(&group)?;
            let end = state
                .segments
                .holding(offset)
                .and_then(|segment| segment.end);
            let end = end.map(|end| end.last.next_offset);
            let end = end.filter(|end| *end > offset);
            end.or_else(|| state.segments.after(offset))
        });
        end.unwrap_or(Offset(i64::MAX))
    }

    /// Fills a hole. When this returns Ok, it is flushed.
    ///
    /// # Errors
    /// `Corrupt` if these bytes are not what was written there, and `OutOfRange` if the hole is not there any
    /// more: nothing was written. `NoSuchGroup`, `Closed`, `DiskFull`, `Io`: it may still be corrupt. `Fenced`.
    pub async fn repair_hole(&self, hole: Hole, bytes: Bytes) -> Result<(), Error> {
        BlockRepair::new(self, hole.group())
            .repair_hole(hole, bytes)
            .await
    }

    /// The corrupt batches of a group that has no other corruption, ascending. Empty for any other group.
    pub fn corrupt_batches(&self, group: GroupId) -> Vec<CorruptBatch> {
        PlacedBatchRepair::new(self, group).corrupt_batches()
    }

    /// Takes sound copies of all [corrupt batches](Log::corrupt_batches), and the group is sound again. Its file is
    /// written soon: a start before that finds them corrupt as before. False if these are not the batches, or if the
    /// replica has given up its state for a snapshot.
    #[must_use]
    pub fn restore_batches(&self, group: GroupId, entries: &[Entry]) -> bool {
        PlacedBatchRepair::new(self, group).restore(entries)
    }

    /// Settles all entries up to the last [corrupt batch](Log::corrupt_batches), so they must count as committed. Reads
    /// of those batches are refused from then on, and the group takes appends again. Nothing is removed from the disk.
    /// `checkpoint` must cover these entries. No other task runs between the change in memory and the return.
    ///
    /// # Errors
    /// `OutOfRange` if there is no such batch; `DiskFull`; `Io`. A later start may find the batches given up or not.
    pub async fn give_up_batches(
        &self,
        group: GroupId,
        checkpoint: Checkpoint,
    ) -> Result<(), Error> {
        PlacedBatchRepair::new(self, group)
            .give_up(checkpoint)
            .await
    }

    /// Compares a group's placed batches with memory, and says how many bytes that were. The settler repairs the file.
    ///
    /// # Errors
    /// `Corrupt` if the file differs or is gone; `Io`.
    pub async fn scrub_placed(&self, group: GroupId) -> Result<u64, Error> {
        PlacedBatchRepair::new(self, group).scrub().await
    }

    /// The [corrupt batches](Log::corrupt_batches) of a group count as lost entries of the journal, also for later
    /// starts: only a new log ends that. Flushed before what is appended next.
    pub fn forbid_batch_repair(&self, group: GroupId) {
        self.with(|c| c.drop_corrupt_batches(group));
        self.wake.write.notify();
    }
}
