//! Reports to the broker: corruption, failed writes, logs that were set aside, and statistics.

use std::ops::Range;

use corelog_base::{GroupId, Offset, TopicId};

use super::log_state::LogState;
use crate::codec::{to_u32, to_u64};
use crate::segment::map::SegmentMap;
use crate::{CoreStats, Error, ErrorKind, Log, LogEvent};

impl Log {
    /// Reports the offsets of a hole to the broker as unreadable, as a failed read of them does.
    pub fn report_hole(&self, group: GroupId, range: Range<Offset>) {
        self.with(|state| state.events.push(LogEvent::Unreadable { group, range }));
        self.wake.events.notify();
    }

    /// Reports offsets that the disk cannot read to the broker, unless their segment was deleted
    /// meanwhile.
    pub(crate) fn report_unreadable(&self, map: &SegmentMap, range: Range<Offset>) {
        let group = map.group;
        self.with(|state| {
            // A group that is being removed still lists its segments after their files are gone.
            if state.has_segment_of(map) && state.group(group).is_ok() {
                state.events.push(LogEvent::Unreadable { group, range });
            }
        });
        self.wake.events.notify();
    }

    /// Reports a transient error of a read of `range` to the broker, which watches whether it
    /// lasts. Other errors are ignored.
    pub fn report_failed_read(&self, group: GroupId, range: Range<Offset>, error: &Error) {
        if error.is_transient() {
            self.with(|state| state.events.push(LogEvent::ReadFailed { group, range }));
            self.wake.events.notify();
        }
    }

    /// Reports a segment whose map is lost to the broker as unreadable, and returns the `Corrupt`
    /// error for its offsets.
    pub(crate) fn report_lost_map(&self, group: GroupId, base_offset: Offset) -> Error {
        let next =
            self.with(|state| state.groups.get(&group)?.segments.next_base_offset(base_offset));
        let range = base_offset..next.unwrap_or(Offset(i64::MAX));

        if self.has_segment(group, base_offset) {
            let range = range.clone();
            self.with(|state| state.events.push(LogEvent::Unreadable { group, range }));
            self.wake.events.notify();
        }
        Error::corrupt("read segment map", group, range)
    }

    /// Reports a `Corrupt` error to the broker. Other errors are ignored.
    pub(crate) fn report_corruption(&self, error: &Error) {
        if let (ErrorKind::Corrupt, Some(group), Some(range)) =
            (error.kind, error.group, &error.range)
        {
            let range = range.clone();
            self.with(|state| state.events.push(LogEvent::Corrupt { group, range }));
            self.wake.events.notify();
        }
    }

    /// Reports that no segment contains the settled `offset`, and returns the `Corrupt` error for
    /// the gap.
    ///
    /// # Errors
    /// `OutOfRange` if the offset is not settled, because a snapshot replaced the log during the
    /// read. `NoSuchGroup`.
    pub(crate) fn report_missing_segment(
        &self,
        group: GroupId,
        offset: Offset,
    ) -> Result<Error, Error> {
        let next = self.with(|state| {
            let group_state = state.group(group)?;
            if offset >= group_state.settled.next_offset {
                return Err(Error::new(ErrorKind::OutOfRange, "find segment").with_group(group));
            }
            Ok(group_state.segments.next_base_offset(offset))
        })?;

        let range = offset..next.unwrap_or(Offset(i64::MAX));
        let error = Error::corrupt("find segment", group, range);
        self.report_corruption(&error);
        Ok(error)
    }

    /// Returns whether a segment still exists, and its group is not being removed. If not, errors
    /// from reading it don't count.
    pub(crate) fn has_segment(&self, group: GroupId, base_offset: Offset) -> bool {
        self.with(|state| {
            let group_state = state.group(group);
            group_state.is_ok_and(|group_state| group_state.segments.find(base_offset).is_some())
        })
    }

    /// Records that a log of this topic was set aside, for [`Log::take_kept_topics`].
    pub(crate) fn report_kept_log(&self, topic: TopicId) {
        self.with(|state| state.kept_topics.insert(topic));
    }

    /// Returns the group's name for log lines. That is the name of its directory until the owner
    /// sets a better one.
    pub(crate) fn group_name(&self, group: GroupId) -> String {
        if group == GroupId::METADATA {
            return "metadata".to_owned();
        }

        self.with(|state| match state.groups.get(&group) {
            Some(group_state) => match &group_state.name {
                Some(name) => name.to_string(),
                None => format!("{}/{}", group_state.topic, group_state.partition),
            },
            None => "deleted".to_owned(),
        })
    }

    /// Handles a failed write: stalls settling if the disk is full, and otherwise fences the log.
    pub(crate) fn handle_write_error(&self, operation: &str, error: &Error) {
        self.with(|state| {
            if error.kind == ErrorKind::DiskFull {
                state.record_out_of_space(operation, error);
                state.disk.settle_stalled = true;
            } else {
                state.fence(format!("{operation}: {error}"));
            }
        });
        self.wake.events.notify();
        self.wake.monitor.notify();
    }
}

impl LogState {
    /// Reports the offsets whose segment data were missing at startup to the broker.
    pub(crate) fn report_missing_at_startup(&mut self) {
        let mut ids: Vec<GroupId> = self.groups.keys().copied().collect();
        ids.sort_unstable();
        for group in ids {
            let Some(group_state) = self.groups.get_mut(&group) else {
                continue;
            };

            if let Some(range) = group_state.gap_before_first_segment() {
                self.events.push(LogEvent::Unreadable { group, range });
            }
            for range in group_state.repair.take_unreported_missing() {
                self.events.push(LogEvent::Unreadable { group, range });
            }
        }
    }

    /// Returns the core's counters, with the present use of memory and disk.
    pub(crate) fn core_stats(&self) -> CoreStats {
        CoreStats {
            groups: to_u64(self.groups.len()),
            unsettled_bytes: self.memory.unsettled_bytes,
            tail_cache_bytes: self.memory.cached_bytes,
            block_cache_bytes: self.cache.blocks.bytes(),
            block_cache_bytes_max: self.cache.blocks.bytes_max(),
            journal_files: to_u32(self.journal.file_count()),
            disk_limit: self.limit_observer.limit,
            disk_full: self.disk.is_full(),
            lacks_headroom: self.lacks_headroom(),
            disk_bytes: self.disk.space.map_or(0, |space| space.total_bytes),
            disk_free_bytes: self.disk.space.map_or(0, |space| space.free_bytes),
            disk_reserve_bytes: self.options.disk_reserve_bytes,
            ..self.stats
        }
    }

    /// Returns the topics of which a log may have been set aside since the last call.
    pub(crate) fn take_kept_topics(&mut self) -> Vec<TopicId> {
        std::mem::take(&mut self.kept_topics).into_iter().collect()
    }
}
