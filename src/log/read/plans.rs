//! Reads: from memory at once, or a plan that goes to disk.

use bytes::Bytes;
use corelog_base::{Entry, GroupId, LogIndex, Offset};

use super::cursor::{EntryCursor, SegmentCursor};
use super::group_reader::GroupReader;
use super::segment_reader::Segment;
use crate::codec::{count, count_u32, index};
use crate::scheduler::{DiskJob, Urgency, WorkKind};
use crate::segment::fillers::Fillers;
use crate::state::core::Core;
use crate::{Error, Kind, Log};

/// A read that has so much does not wait for the disk to bring more.
const ENOUGH_BYTES: u64 = 1 << 20;

/// What a read found.
pub enum Read {
    /// Whole batches, in order; each part holds one or more. Empty if nothing is in the range.
    Ready(Vec<Bytes>),
    /// The bytes are on disk: run the plan, hold no borrow meanwhile.
    Disk(ReadPlan),
}

/// A read that goes to disk. Owns what it needs; safe to drop at any time.
#[derive(Clone, Copy)]
pub struct ReadPlan {
    pub group: GroupId,
    /// Inclusive.
    pub from: Offset,
    /// Exclusive.
    pub upto: Offset,
    pub bytes_max: u32,
    pub first_whole: bool,
}

impl ReadPlan {
    /// Whole batches; the first contains `from`, or is the next one if that was compacted or is a filler.
    /// May return fewer than are there: read again from the offset after the last. None only if
    /// nothing is left below `upto`, or if the next batch is too large and need not come whole.
    ///
    /// # Errors
    /// `Corrupt` with the range if the bytes are not what was written; `NoSuchGroup` if the group
    /// was removed meanwhile; `OutOfRange` if the start moved past `from`.
    pub async fn run(self, log: &Log) -> Result<Vec<Bytes>, Error> {
        self.run_as(log, None).await
    }

    /// Reads for a consumer, at the pace that the disk's scheduler sets beside producers.
    ///
    /// # Errors
    /// As [`ReadPlan::run`].
    pub async fn run_paced(self, log: &Log) -> Result<Vec<Bytes>, Error> {
        let job = log
            .scheduler
            .job(WorkKind::ColdRead, Some(self.group), Urgency::Background);
        log.scheduler
            .timed(job.kind(), self.run_as(log, Some(&job)))
            .await
    }

    async fn run_as(self, log: &Log, job: Option<&DiskJob>) -> Result<Vec<Bytes>, Error> {
        let reader = GroupReader::new(log, self.group);
        let found = reader.settled_read(async || self.read(log, Fillers::Last, job).await);
        let found = found.await;
        let start = log.with(|c| c.group(self.group).map(|g| g.start.offset))?;
        if self.from < start {
            return Err(Error::new(Kind::OutOfRange, "read").group(self.group));
        }
        found
    }

    /// From the segment that has the offset on, or from the first behind it in which something is left.
    pub(crate) async fn read(
        &self,
        log: &Log,
        fillers: Fillers,
        job: Option<&DiskJob>,
    ) -> Result<Vec<Bytes>, Error> {
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut rest = *self;
        loop {
            let walk = match rest.walk(log, fillers.after(bytes), job).await {
                Ok(walk) => walk,
                // What is sound before the corruption is served.
                Err(_) if !found.is_empty() => return Ok(found),
                Err(error) => return Err(error),
            };
            bytes += walk.parts.iter().map(|part| count(part.len())).sum::<u64>();
            found.extend(walk.parts);
            // A walk that ended before the segment's end met a batch that does not fit: what lies
            // behind that must not be given instead.
            let is_enough = bytes > 0 && bytes >= self.enough();
            let goes_on = |end: &Offset| *end < self.upto && !is_enough;
            let Some(end) = walk.past_end.filter(goes_on) else {
                return Ok(found);
            };
            if end <= rest.from {
                // The files of the segment that had these offsets are gone.
                let lost = log.lost_behind(self.group, end)?;
                return if found.is_empty() {
                    Err(lost)
                } else {
                    Ok(found)
                };
            }
            rest = Self {
                from: end,
                bytes_max: count_u32(index(u64::from(self.bytes_max).saturating_sub(bytes))),
                first_whole: self.first_whole && found.is_empty(),
                ..rest
            };
            if let Some(more) = log.with(|c| rest.read_behind(c, fillers.after(bytes)))? {
                found.extend(more);
                return Ok(found);
            }
        }
    }

    fn enough(&self) -> u64 {
        ENOUGH_BYTES.min(u64::from(self.bytes_max) / 2)
    }

    /// From memory, if no segment goes on where one ends; None if one does.
    fn read_behind(&self, core: &Core, fillers: Fillers) -> Result<Option<Vec<Bytes>>, Error> {
        let state = core.group(self.group)?;
        let bytes_max = u64::from(self.bytes_max);
        let found = state.read_tail(self.from, self.upto, bytes_max, self.first_whole, fillers);
        match found {
            // It may have been settled, and dropped from memory, since the map was looked at.
            None if state.settled.next_offset > self.from => Ok(None),
            found => Ok(Some(found.unwrap_or_default())),
        }
    }

    /// Reads the segment that has the offset.
    async fn walk(
        &self,
        log: &Log,
        fillers: Fillers,
        job: Option<&DiskJob>,
    ) -> Result<Walk, Error> {
        let (base, ahead) = log.with(|c| {
            let state = c.group(self.group)?;
            let base = state.segments.holding(self.from).map(|s| s.base_offset);
            Ok((base, state.reads.continues_batches(self.from)))
        })?;
        let Some(base) = base else {
            let start = log.with(|c| c.group(self.group).map(|g| g.start.offset))?;
            return Err(if self.from < start {
                Error::new(Kind::OutOfRange, "find segment").group(self.group)
            } else {
                // The files of the first segment are gone.
                log.lost_behind(self.group, self.from)?
            });
        };
        let segment = GroupReader::new(log, self.group)
            .segment(base)
            .await?
            .with_job(job);
        self.read_segment(&segment, fillers, ahead).await
    }

    async fn read_segment(
        &self,
        segment: &Segment,
        fillers: Fillers,
        ahead: bool,
    ) -> Result<Walk, Error> {
        let bytes_max = u64::from(self.bytes_max);
        let position = segment
            .map
            .mark_for_offset(self.from)
            .map_or(0, |mark| mark.position);
        let mut cursor = SegmentCursor::new(segment, position).with_read_ahead(ahead);
        let mut found = Found::default();
        let mut block_bytes = 0;
        let mut past_end = None;
        loop {
            let left = bytes_max.saturating_sub(found.bytes);
            let previous_start = cursor.window_range().start;
            let unit = cursor.next_unit(left).await;
            let window = cursor.window_range();
            if window.start != previous_start || block_bytes == 0 {
                block_bytes += window.end - window.start;
            }
            let unit = match unit {
                Ok(Some(unit)) => unit,
                Ok(None) => {
                    past_end = Some(segment.map.settled.next_offset);
                    break;
                }
                // What is sound before the corruption is served.
                Err(error) if found.is_empty() => return Err(error),
                Err(_) => break,
            };
            if unit.next_offset <= self.from {
                continue;
            }
            if unit.base_offset >= self.upto {
                break;
            }
            let data = cursor.unit_data();
            if fillers.after(found.bytes).skips(&data, self.upto) {
                continue;
            }
            let bytes = found.bytes + unit.bytes;
            if bytes > bytes_max && !(found.is_empty() && self.first_whole) {
                #[cfg(debug_assertions)]
                if crate::planted::is_awake(crate::planted::Bug::SkipsLarge) {
                    past_end = Some(segment.map.settled.next_offset);
                }
                break;
            }
            found.add(data, unit.next_offset);
            if let Some(next) = cursor.next_missing()
                && found.bytes >= self.enough()
                && !segment.is_at_hand(next)
            {
                break;
            }
        }
        assert!(
            found.bytes <= bytes_max || self.first_whole && found.parts.len() == 1,
            "only a first batch exceeds the limit"
        );
        if !found.is_empty() {
            segment.log.with(|c| self.note_end(c, found.end));
        }
        found.release(block_bytes);
        let parts = found.parts;
        Ok(Walk { parts, past_end })
    }

    /// A read that goes on from there reads ahead.
    fn note_end(&self, core: &mut Core, end: Offset) {
        if let Some(state) = core.groups.get_mut(&self.group) {
            state.reads.record_batches_read(end);
        }
    }
}

/// What a read of one segment gave.
struct Walk {
    parts: Vec<Bytes>,
    /// Where the segment ends, if the read came to its end.
    past_end: Option<Offset>,
}

/// Batches that were read.
#[derive(Default)]
struct Found {
    parts: Vec<Bytes>,
    bytes: u64,
    end: Offset,
}

impl Found {
    fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    fn add(&mut self, data: Bytes, end: Offset) {
        self.bytes += count(data.len());
        self.end = end;
        self.parts.push(data);
    }

    /// Copies what is less than half of the blocks that it lies in: a client may hold it for long,
    /// and with it blocks of a hundred times its size that no cache counts any more.
    fn release(&mut self, block_bytes: u64) {
        if self.bytes * 2 < block_bytes && !self.is_empty() {
            self.parts = vec![Bytes::from(self.parts.concat())];
        }
    }
}

/// Entries for a follower, or for a restart.
pub enum Entries {
    /// Contiguous from the index that was asked for; at least one if there is one.
    Ready(Vec<Entry>),
    Disk(EntriesPlan),
}

/// A read of entries that goes to disk.
pub struct EntriesPlan {
    pub group: GroupId,
    /// Inclusive.
    pub from: LogIndex,
    /// Exclusive.
    pub to: LogIndex,
    pub bytes_max: u32,
    /// `Background` for a follower that no quorum waits for.
    pub urgency: Urgency,
}

impl EntriesPlan {
    /// Contiguous from `from`; may be fewer than asked, at least one.
    ///
    /// # Errors
    /// As [`ReadPlan::run`].
    pub async fn run(self, log: &Log) -> Result<Vec<Entry>, Error> {
        let job = log
            .scheduler
            .job(WorkKind::Repair, Some(self.group), self.urgency);
        let reader = GroupReader::new(log, self.group);
        let found = reader.settled_read(async || self.read(log, &job).await);
        let found = log.scheduler.timed(job.kind(), found).await;
        let start = log.with(|c| c.group(self.group).map(|g| g.start.index))?;
        if self.from < start {
            return Err(Error::new(Kind::OutOfRange, "read entries").group(self.group));
        }
        found
    }

    async fn read(&self, log: &Log, job: &DiskJob) -> Result<Vec<Entry>, Error> {
        let segment = self.find(log).await?.with_job(Some(job));
        let map = &segment.map;
        let (position, first_index) = map
            .mark_for_index(self.from)
            .map_or((0, map.base_index), |mark| (mark.position, mark.index));
        let bytes_max = u64::from(self.bytes_max);
        let ahead = log.with(|c| {
            c.group(self.group)
                .map(|g| g.reads.continues_entries(self.from))
        })?;
        if ahead {
            log.with(|c| c.cache.forget_passed(map.id(), position));
        }
        let units = SegmentCursor::new(&segment, position).with_read_ahead(ahead);
        let mut cursor = EntryCursor::new(units, first_index);
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        loop {
            let left = bytes_max.saturating_sub(bytes);
            let entry = match cursor.next_entry(left).await {
                Ok(Some(entry)) => entry,
                Ok(None) => break,
                Err(error) if entries.is_empty() => return Err(error),
                Err(_) => break,
            };
            if entry.index < self.from {
                continue;
            }
            bytes += count(entry.data.len());
            if entry.index >= self.to || bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        log.with(|c| {
            if let (Some(state), Some(last)) = (c.groups.get_mut(&self.group), entries.last()) {
                state.reads.record_entries_read(last.index.next());
            }
        });
        Ok(entries)
    }

    /// The segment that covers the first entry.
    async fn find(&self, log: &Log) -> Result<Segment, Error> {
        let bases = log.with(|c| {
            let state = c.group(self.group)?;
            let list = state.segments.list();
            Ok(list.iter().map(|s| s.base_offset).collect::<Vec<_>>())
        })?;
        let mut low = 0;
        let mut high = bases.len();
        // Of what lies before the entry.
        let mut end = Offset(0);
        while low < high {
            let middle = low.midpoint(high);
            let segment = GroupReader::new(log, self.group)
                .segment(bases[middle])
                .await?;
            if self.from < segment.map.base_index {
                high = middle;
            } else if self.from > segment.map.settled.index {
                low = middle + 1;
                end = segment.map.settled.next_offset;
            } else {
                return Ok(segment);
            }
        }
        let start = log.with(|c| c.group(self.group).map(|g| g.start))?;
        Err(if self.from < start.index {
            Error::new(Kind::OutOfRange, "find entry").group(self.group)
        } else {
            // The files of the segment that had it are gone.
            log.lost_behind(self.group, end.max(start.offset))?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(bytes: usize, is_kept: bool) {
        let block = Bytes::from(vec![7; 1000]);
        let mut found = Found::default();
        found.add(block.slice(100..100 + bytes / 2), Offset(1));
        found.add(block.slice(100 + bytes / 2..100 + bytes), Offset(2));
        found.release(1000);
        let parts = found.parts.concat();
        assert_eq!(parts, block.slice(100..100 + bytes));
        drop(found);
        let mut found = Found::default();
        found.add(block.slice(..bytes), Offset(1));
        drop(block);
        found.release(1000);
        let part = found.parts.remove(0);
        // Whoever is the only owner of the whole block may have it back.
        let is_whole = part
            .try_into_mut()
            .is_ok_and(|part| part.capacity() >= 1000);
        assert_eq!(is_whole, is_kept, "{bytes}");
    }

    #[test]
    fn a_small_part_of_a_block_does_not_hold_the_block() {
        check(100, false);
        check(498, false);
        check(500, true);
        check(900, true);
    }
}
