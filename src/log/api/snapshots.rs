//! Rebuilds a replica from copied segments and a snapshot, and manages the logs that are set aside.

use std::path::PathBuf;

use bytes::Bytes;
use corelog_base::{GroupId, HardState, LogStart, Offset, PartitionIndex, TopicId};

use crate::disk::layout::folder;
use crate::repair::forked;
use crate::repair::kept_logs::KeptLogs;
use crate::repair::segment_copy::{SegmentReceiver, SegmentSender};
use crate::repair::snapshot::install_snapshot;
use crate::scheduler::Urgency;
use crate::state::core::Core;
use crate::state::snapshot::Snapshot;
use crate::{Error, KeptLog, Kind, Log, LogEnd, SegmentCopy, SegmentFile};

impl Log {
    /// As [`Log::offset_at_start`], but behind the sealed segments. None if a replica without a log is better sent entries.
    pub async fn behind_sealed(&self, group: GroupId) -> Option<(LogStart, Offset)> {
        SegmentSender::new(self, group).start_after_sealed().await
    }

    /// The segments that a snapshot may name, ascending.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` or `Io` if a map cannot be read; `Corrupt` if a segment is missing.
    pub async fn segments_to_copy(&self, group: GroupId) -> Result<Vec<SegmentFile>, Error> {
        SegmentSender::new(self, group).list_segments().await
    }

    /// What the other replica needs to know of a segment: for [`Log::copy_segment`].
    ///
    /// # Errors
    /// `OutOfRange` if the segment was replaced or trimmed: the copy starts over. `Corrupt`, `Io`.
    pub async fn segment_to_copy(&self, group: GroupId, file: SegmentFile) -> Result<Bytes, Error> {
        SegmentSender::new(self, group).encoded_map(file).await
    }

    /// Bytes of a segment from `position` on, a multiple of 64 KiB or the end: about `bytes_max`, in whole
    /// pieces of that size but for the last. Empty at the end. They are what was written.
    ///
    /// # Errors
    /// As [`Log::segment_to_copy`].
    pub async fn read_to_copy(
        &self,
        group: GroupId,
        file: SegmentFile,
        position: u64,
        bytes_max: u32,
        urgency: Urgency,
    ) -> Result<Bytes, Error> {
        SegmentSender::new(self, group)
            .read(file, position, bytes_max, urgency)
            .await
    }

    /// Keeps a group's compacted segments as they are for a while: another replica is about to ask for them.
    pub fn lend(&self, group: GroupId) {
        SegmentSender::new(self, group).renew_loan();
    }

    /// No replica is being rebuilt from this one, so compaction need not wait for its next question.
    pub fn shorten_loan(&self, group: GroupId) {
        SegmentSender::new(self, group).shorten_loan();
    }

    /// Makes room beside a group's log for segments of another replica's. What was copied before and not taken
    /// over is removed. The group's log goes on as it is until [`Log::install_snapshot`].
    ///
    /// # Errors
    /// `NoSuchGroup`, `DiskFull`, `Io`.
    pub async fn begin_copy(&self, group: GroupId) -> Result<(), Error> {
        SegmentReceiver::new(self, group).begin_copy().await
    }

    /// Whether just these segments were copied, and are there to be taken over.
    pub fn has_copied(&self, group: GroupId, files: &[SegmentFile]) -> bool {
        SegmentReceiver::new(self, group).has_copied(files)
    }

    /// Begins to write a segment beside the group's log. `map` is what [`Log::segment_to_copy`] gave. In
    /// ascending order, one at a time.
    ///
    /// # Errors
    /// `Corrupt` if `map` is none of a sealed segment of this group; `NoSuchGroup`, `DiskFull`, `Io`.
    pub async fn copy_segment(&self, group: GroupId, map: &[u8]) -> Result<SegmentCopy, Error> {
        SegmentReceiver::new(self, group).begin_segment(map).await
    }

    /// Replaces all that the log holds of a group, corruption included: it begins at `start` now, is empty, and
    /// its next entry has the index `start.index` and the base offset `next_offset`. Segments that were
    /// [copied](Log::begin_copy) are taken over, and may be read from `start.offset` on; without any, that is
    /// `next_offset`. `hard_state` and `checkpoint` (opaque state as of `start.index - 1`) are kept.
    /// When this returns Ok, all of it is flushed. Killed before, a start finds either the old log or the new
    /// one, whole.
    ///
    /// Meanwhile appends are refused with `NoSuchGroup`, and so are reads once the old log is gone. What was
    /// appended before and is not persisted yet may never be. Goes on if the future is dropped.
    ///
    /// # Errors
    /// `OutOfRange` if no log begins there, or if what was copied ends elsewhere; `NoSuchGroup`, `Closed`;
    /// `DiskFull` or `Io` if the new log could not be written. With all of these the old log stays, and what was
    /// copied is removed. `Fenced`: the next start finds one of the two logs.
    pub async fn install_snapshot(
        &self,
        group: GroupId,
        start: LogStart,
        next_offset: Offset,
        hard_state: HardState,
        checkpoint: Option<Bytes>,
    ) -> Result<(), Error> {
        let snapshot = Snapshot::new(start, next_offset, hard_state, checkpoint)
            .ok_or_else(|| Error::new(Kind::OutOfRange, "install snapshot").group(group))?;
        install_snapshot(self, group, snapshot).await
    }
}

/// Logs that are set aside, or marked as forked.
impl Log {
    /// The topics of which something may have been set aside since the last call.
    pub fn take_kept_topics(&self) -> Vec<TopicId> {
        self.with(Core::take_kept_topics)
    }

    /// The last record of a group, committed or not. None if the group is unknown, or corrupt: its files may go on
    /// behind the last record that the start has found.
    pub fn end(&self, group: GroupId) -> Option<LogEnd> {
        KeptLogs::new(self).group_end(group)
    }

    /// Whether all records of another log, which ends there, are committed in this group or lie below its start.
    pub fn has_committed(&self, group: GroupId, end: LogEnd) -> bool {
        KeptLogs::new(self).has_committed(group, end)
    }

    /// As [`Log::remove_group`], but the group's records stay on the disk, in kept logs. Killed meanwhile, the next
    /// start finds the group, whole or corrupt, and it can be done again.
    ///
    /// The present log is deleted instead, if its [end](Log::end) is `confirmed` and it is not forked.
    /// That says nothing of the former one.
    ///
    /// # Errors
    /// `Io` or `DiskFull`: the group stays. `Fenced`.
    pub async fn set_group_aside(
        &self,
        group: GroupId,
        topic: TopicId,
        partition: PartitionIndex,
        confirmed: Option<LogEnd>,
    ) -> Result<(), Error> {
        KeptLogs::new(self)
            .set_group_aside(group, topic, partition, confirmed)
            .await
    }

    /// The kept logs of a topic, or of all, whichever core has set them aside.
    ///
    /// # Errors
    /// `Io` if a folder cannot be listed.
    pub async fn kept_logs(&self, topic: Option<TopicId>) -> Result<Vec<KeptLog>, Error> {
        KeptLogs::new(self).list(topic).await
    }

    /// Where a kept log ends. None if its last segment is too corrupt to say, or if it is forked and has records.
    ///
    /// # Errors
    /// `Io`.
    pub async fn kept_end(&self, kept: &KeptLog) -> Result<Option<LogEnd>, Error> {
        KeptLogs::new(self).kept_end(kept).await
    }

    /// Deletes a kept log of a group, if it still ends there: its name may be another log's by now. Without an end, it
    /// goes whatever it holds.
    ///
    /// # Errors
    /// `Io`.
    pub async fn delete_kept(
        &self,
        kept: &KeptLog,
        confirmed: Option<(GroupId, LogEnd)>,
    ) -> Result<(), Error> {
        KeptLogs::new(self).delete(kept, confirmed).await
    }

    /// Durable when it returns.
    ///
    /// # Errors
    /// `Io` or `DiskFull`.
    pub async fn mark_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        forked::mark(&self.rt, &self.partition_folder(topic, partition)).await
    }

    /// # Errors
    /// `Io`.
    pub async fn is_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<bool, Error> {
        forked::is_marked(&self.rt, &self.partition_folder(topic, partition)).await
    }

    /// An operator has made this log the true one.
    ///
    /// # Errors
    /// `Io`.
    pub async fn unmark_forked(
        &self,
        topic: TopicId,
        partition: PartitionIndex,
    ) -> Result<(), Error> {
        forked::unmark(&self.rt, &self.partition_folder(topic, partition)).await
    }

    fn partition_folder(&self, topic: TopicId, partition: PartitionIndex) -> PathBuf {
        self.with(|c| folder(&c.options.dir, topic, partition))
    }
}
