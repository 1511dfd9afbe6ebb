//! Reads by offset, by index and by time.

use std::ops::Range;

use corelog_base::{GroupId, LogIndex, LogStart, Offset, TimestampMs};
use corelog_rt::BoxFuture;

use crate::read::group_reader::GroupReader;
use crate::read::time_lookup::TimeLookup;
use crate::{Entries, Error, Log, Read};

impl Log {
    /// Batches from the one that contains `from` (inclusive) up to `upto` (exclusive), at most
    /// `bytes_max` bytes; with `first_whole` the first batch is returned even if it is larger. A filler comes only if it
    /// reaches `upto`, and then alone.
    ///
    /// # Errors
    /// `OutOfRange` if `from` is below the start or above the end; `Corrupt`; `NoSuchGroup`.
    pub fn read(
        &self,
        group: GroupId,
        from: Offset,
        upto: Offset,
        bytes_max: u32,
        first_whole: bool,
    ) -> Result<Read, Error> {
        GroupReader::new(self, group).batches(from, upto, bytes_max, first_whole)
    }

    /// Entries `from` (inclusive) to `to` (exclusive), at most `bytes_max` but at least one.
    ///
    /// # Errors
    /// `OutOfRange` if `from` is below the start's index or above the last; `Corrupt`;
    /// `NoSuchGroup`.
    pub fn entries(
        &self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
        bytes_max: u32,
    ) -> Result<Entries, Error> {
        GroupReader::new(self, group).entries(from, to, bytes_max)
    }

    /// The start at which `offset` is the first that may be read. Its index is at most `upto`, because
    /// other replicas may need what follows. It is at or before the entry that holds the offset, as near as is known without reading from disk: exact in
    /// memory, a mark of the newest or a corrupt segment, or the begin of an older one. None for an unknown
    /// group or an offset outside of the log.
    pub fn start_at(&self, group: GroupId, offset: Offset, upto: LogIndex) -> Option<LogStart> {
        self.with(|c| c.start_at(group, offset, upto))
    }

    /// The log's start, and the offset before the entry at its index: with these another log may
    /// [`begin`](Log::install_snapshot) as this one does.
    ///
    /// # Errors
    /// `NoSuchGroup`; `Corrupt` or `Io` if that entry cannot be read.
    pub async fn offset_at_start(&self, group: GroupId) -> Result<(LogStart, Offset), Error> {
        GroupReader::new(self, group).offset_at_start().await
    }

    /// The first record below `upto` whose timestamp is at least `time`, and that timestamp.
    ///
    /// # Errors
    /// `NoSuchGroup`, `Corrupt`, `Io`.
    pub fn offset_at_time(
        &self,
        group: GroupId,
        time: TimestampMs,
        upto: Offset,
    ) -> BoxFuture<'_, Result<Option<(Offset, TimestampMs)>, Error>> {
        self.offset_at_time_within(group, time, Offset(0)..upto)
    }

    /// Searches as [`Log::offset_at_time`] does, among these offsets only.
    pub fn offset_at_time_within(
        &self,
        group: GroupId,
        time: TimestampMs,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<Option<(Offset, TimestampMs)>, Error>> {
        Box::pin(async move {
            TimeLookup::new(self, group)
                .first_at_or_after(time, offsets)
                .await
        })
    }

    /// The first record below `upto` with the largest timestamp.
    ///
    /// # Errors
    /// `NoSuchGroup`, `Corrupt`, `Io`.
    pub fn max_timestamp(
        &self,
        group: GroupId,
        upto: Offset,
    ) -> BoxFuture<'_, Result<Option<(Offset, TimestampMs)>, Error>> {
        self.max_timestamp_within(group, Offset(0)..upto)
    }

    /// Searches as [`Log::max_timestamp`] does, among these offsets only.
    pub fn max_timestamp_within(
        &self,
        group: GroupId,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<Option<(Offset, TimestampMs)>, Error>> {
        Box::pin(async move {
            TimeLookup::new(self, group)
                .first_with_max_timestamp(offsets)
                .await
        })
    }
}
