//! Reports to the broker: corruption, failed writes, logs that were set aside, and statistics.

use std::ops::Range;

use corelog_base::{GroupId, Offset, TopicId};

use super::core::Core;
use crate::codec::{count, count_u32};
use crate::segment::map::SegmentMap;
use crate::{CoreStats, Error, Event, Kind, Log};

impl Log {
    /// Tells the broker of offsets for which the disk gives nothing, unless the segment went meanwhile.
    /// A group that is being removed still lists its segments after their files are gone.
    pub(crate) fn report_unreadable(&self, map: &SegmentMap, range: Range<Offset>) {
        let group = map.group;
        self.with(|c| {
            if c.has(map) && c.group(group).is_ok() {
                c.events.push(Event::Unreadable { group, range });
            }
        });
        self.wake.events.notify();
    }

    /// A segment is there, and nobody can read it without its map. Tells the broker.
    pub(crate) fn lost_map(&self, group: GroupId, base_offset: Offset) -> Error {
        let next = self.with(|c| c.groups.get(&group)?.segments.after(base_offset));
        let range = base_offset..next.unwrap_or(Offset(i64::MAX));
        if self.has_segment(group, base_offset) {
            let range = range.clone();
            self.with(|c| c.events.push(Event::Unreadable { group, range }));
            self.wake.events.notify();
        }
        Error::corrupt("read segment map", group, range)
    }

    /// Tells the broker of corruption that a read has found.
    pub(crate) fn report_corruption(&self, error: &Error) {
        if let (Kind::Corrupt, Some(group), Some(range)) = (error.kind, error.group, &error.range) {
            let range = range.clone();
            self.with(|c| c.events.push(Event::Corrupt { group, range }));
            self.wake.events.notify();
        }
    }

    /// No segment has the offset, though one behind it is there. `OutOfRange` if none is to have it: the
    /// log was replaced by a snapshot while it was read.
    pub(crate) fn lost_behind(&self, group: GroupId, offset: Offset) -> Result<Error, Error> {
        let next = self.with(|c| {
            let state = c.group(group)?;
            if offset >= state.settled.next_offset {
                return Err(Error::new(Kind::OutOfRange, "find segment").group(group));
            }
            Ok(state.segments.after(offset))
        })?;
        let range = offset..next.unwrap_or(Offset(i64::MAX));
        let error = Error::corrupt("find segment", group, range);
        self.report_corruption(&error);
        Ok(error)
    }

    /// False once it was trimmed away, or its group is being removed: what a read of it says does not count.
    pub(crate) fn has_segment(&self, group: GroupId, base_offset: Offset) -> bool {
        self.with(|c| {
            let state = c.group(group);
            state.is_ok_and(|state| state.segments.find(base_offset).is_some())
        })
    }

    pub(crate) fn note_kept(&self, topic: TopicId) {
        self.with(|c| c.kept.insert(topic));
    }

    /// The name of its folder, until the owner has told a better one.
    pub(crate) fn name(&self, group: GroupId) -> String {
        self.with(|c| match c.groups.get(&group) {
            _ if group == GroupId::METADATA => "metadata".to_owned(),
            Some(state) => match &state.name {
                Some(name) => name.to_string(),
                None => format!("{}/{}", state.topic, state.partition),
            },
            None => "deleted".to_owned(),
        })
    }

    /// What follows from a failed write: a wait for space, or the fence.
    pub(crate) fn failed(&self, what: &str, error: &Error) {
        self.with(|c| {
            if error.kind == Kind::DiskFull {
                c.note_full(what, error);
                c.disk.settle_stalled = true;
            } else {
                c.fence(format!("{what}: {error}"));
            }
        });
        self.wake.events.notify();
        self.wake.monitor.notify();
    }
}

impl Core {
    /// Tells the broker what the start has missed of segments.
    pub(crate) fn tell_missing(&mut self) {
        let mut ids: Vec<GroupId> = self.groups.keys().copied().collect();
        ids.sort_unstable();
        for group in ids {
            let Some(state) = self.groups.get_mut(&group) else {
                continue;
            };
            let first = state.missing_first();
            let missing = state.repair.take_unreported_missing();
            let missing = first.into_iter().chain(missing);
            let told = missing.map(|range| Event::Unreadable { group, range });
            self.events.extend(told);
        }
    }

    /// Returns the core's counters, with the present use of memory and disk.
    pub(crate) fn core_stats(&self) -> CoreStats {
        CoreStats {
            groups: count(self.groups.len()),
            unsettled_bytes: self.memory.unsettled_bytes,
            tail_cache_bytes: self.memory.cached_bytes,
            block_cache_bytes: self.cache.block_bytes(),
            journal_files: count_u32(self.journal.file_count()),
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
        std::mem::take(&mut self.kept).into_iter().collect()
    }
}
