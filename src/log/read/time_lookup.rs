//! Finding records by time, over segments and memory.

use std::ops::Range;

use bytes::Bytes;
use corelog_base::{Entry, GroupId, Offset, TimestampMs};
use corelog_record::records;

use super::cursor::SegmentCursor;
use super::group_reader::GroupReader;
use crate::segment::framing::{Framing, is_bare, max_timestamp};
use crate::segment::meta::SegmentEnd;
use crate::state::group::Group;
use crate::{Error, Log};

/// What one batch may take when it is decompressed to look at its records.
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// Read at once while looking.
const STEP_BYTES: u64 = 256 << 10;

/// A record's offset and timestamp.
type Found = (Offset, TimestampMs);

/// What is looked for.
struct Sought {
    group: GroupId,
    time: TimestampMs,
    /// Inclusive: the log start.
    from: Offset,
    /// Exclusive.
    upto: Offset,
}

impl Sought {
    /// Segments that may have it, among those with something behind an offset; and how far they
    /// go.
    fn bases(&self, group: &Group, behind: Offset) -> (Vec<Offset>, Offset) {
        let list = group.segments.list();
        let behind = behind.max(self.from);
        // The last one that begins there or before may hold it.
        let first = list.partition_point(|s| s.base_offset <= behind);
        let fits = list[first.saturating_sub(1)..].iter().filter(|s| {
            let may = |end: SegmentEnd| end.max_timestamp >= self.time;
            s.base_offset < self.upto && s.end.is_none_or(may)
        });
        (
            fits.map(|s| s.base_offset).collect(),
            group.settled.next_offset,
        )
    }

    /// The first fitting record of a batch.
    fn in_batch(&self, batch: &[u8], base_offset: Offset) -> Result<Option<Found>, Error> {
        let fits = |(offset, time): Found| time >= self.time && offset < self.upto;
        first_left(self.group, batch, (base_offset, self.from), fits)
    }
}

/// The first fitting record of what the log's start, which may lie inside of a batch, has left of it.
fn first_left(
    group: GroupId,
    batch: &[u8],
    (base_offset, start): (Offset, Offset),
    mut fits: impl FnMut(Found) -> bool,
) -> Result<Option<Found>, Error> {
    let corrupt = |_| {
        let range = base_offset..Offset(base_offset.0 + 1);
        Error::corrupt("look into batch", group, range)
    };
    let batch = records(batch, DECOMPRESSED_BYTES_MAX).map_err(corrupt)?;
    for record in &batch {
        let record = record.map_err(corrupt)?;
        let found = (record.offset, record.timestamp);
        if record.offset >= start && fits(found) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The largest timestamp of what the log's start has left of a batch.
fn largest_left(
    group: GroupId,
    batch: &[u8],
    offsets: (Offset, Offset),
) -> Result<TimestampMs, Error> {
    let mut largest = TimestampMs::NONE;
    first_left(group, batch, offsets, |(_, time)| {
        largest = largest.max(time);
        false
    })?;
    Ok(largest)
}

/// Searches one group's segments and memory for records by their timestamps.
pub(crate) struct TimeLookup<'a> {
    log: &'a Log,
    group: GroupId,
}

impl<'a> TimeLookup<'a> {
    pub(crate) fn new(log: &'a Log, group: GroupId) -> Self {
        Self { log, group }
    }

    /// Returns the first record among `offsets` whose timestamp is at least `time`.
    pub(crate) async fn first_at_or_after(
        &self,
        time: TimestampMs,
        offsets: Range<Offset>,
    ) -> Result<Option<Found>, Error> {
        let group = self.group;
        loop {
            let from = self.log.with(|c| c.group(group).map(|g| g.start.offset))?;
            let sought = Sought {
                group,
                time,
                from: from.max(offsets.start),
                upto: offsets.end,
            };
            let reader = self.reader();
            let found = reader.settled_read(async || self.seek(&sought).await);
            let found = found.await;
            // A file that went with a moved start is no error.
            let start = self.log.with(|c| c.group(group).map(|g| g.start.offset))?;
            if found.is_ok() || start == from {
                return found;
            }
        }
    }

    /// Returns the first record among `offsets` that has their largest timestamp.
    pub(crate) async fn first_with_max_timestamp(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Option<Found>, Error> {
        // Compaction may take the record between the two steps.
        let reader = self.reader();
        let found = reader.settled_read(async || {
            let largest = self.largest(&offsets).await?;
            if largest == TimestampMs::NONE {
                return Ok(None);
            }
            self.first_at_or_after(largest, offsets.clone()).await
        });
        found.await
    }

    async fn seek(&self, sought: &Sought) -> Result<Option<Found>, Error> {
        let mut behind = sought.from;
        loop {
            let (bases, settled) = self.log.with(|c| {
                let state = c.group(sought.group)?;
                Ok(sought.bases(state, behind))
            })?;
            for base in bases {
                let found = self.seek_segment(sought, base).await;
                if !self.log.has_segment(sought.group, base) {
                    continue;
                }
                if let Some(found) = found? {
                    return Ok(Some(found));
                }
            }
            // Meanwhile more may have been settled, and dropped from memory.
            match self.seek_tail(sought, settled)? {
                Some(found) => return Ok(found),
                None => behind = settled,
            }
        }
    }

    async fn seek_segment(&self, sought: &Sought, base: Offset) -> Result<Option<Found>, Error> {
        let segment = self.reader().segment(base).await?;
        let Some(mark) = segment.map.mark_for_time(sought.time) else {
            return Ok(None);
        };
        let mut cursor = SegmentCursor::new(&segment, mark.position);
        while let Some(unit) = cursor.next_unit(STEP_BYTES).await? {
            if unit.base_offset >= sought.upto {
                return Ok(None);
            }
            if unit.max_timestamp < sought.time || unit.next_offset <= sought.from {
                continue;
            }
            let batch = cursor.unit_data();
            if let Some(found) = sought.in_batch(&batch, unit.base_offset)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Among the entries in memory from `behind` on; None if they do not begin there.
    fn seek_tail(&self, sought: &Sought, behind: Offset) -> Result<Option<Option<Found>>, Error> {
        let framing = Framing::of(sought.group);
        let batches: Option<Vec<(Offset, Bytes)>> = self.log.with(|c| {
            let state = c.group(sought.group)?;
            let front = state.tail.front().map(|t| t.entry.base_offset);
            if front.unwrap_or(state.settled.next_offset) > behind {
                return Ok(None);
            }
            let from = state
                .tail
                .partition_point(|t| t.entry.next_offset <= behind);
            let fits = state
                .tail
                .range(from..)
                .map(|t| &t.entry)
                .filter(|e| e.base_offset < sought.upto && e.next_offset > sought.from)
                .filter(|e| !is_bare(e) && max_timestamp(framing, e) >= sought.time);
            Ok(Some(
                fits.map(|e| (e.base_offset, e.data.clone())).collect(),
            ))
        })?;
        let Some(batches) = batches else {
            return Ok(None);
        };
        for (base_offset, batch) in batches {
            if let Some(found) = sought.in_batch(&batch, base_offset)? {
                return Ok(Some(Some(found)));
            }
        }
        Ok(Some(None))
    }

    /// The largest timestamp of the records that the log has at these offsets.
    async fn largest(&self, offsets: &Range<Offset>) -> Result<TimestampMs, Error> {
        let group = self.group;
        let upto = offsets.end;
        self.reader().load_ends().await?;
        let (mut largest, parts, start, cut) = self.log.with(|c| {
            let state = c.group(group)?;
            let framing = Framing::of(group);
            let start = state.start.offset.max(offsets.start);
            let mut largest = TimestampMs::NONE;
            let mut parts = Vec::new();
            for segment in state.segments.list() {
                let Some(end) = segment.end else { continue };
                let below = end.last.next_offset <= start || segment.base_offset >= upto;
                if below {
                    continue;
                }
                if segment.base_offset >= start && end.last.next_offset <= upto {
                    largest = largest.max(end.max_timestamp);
                } else {
                    parts.push(segment.base_offset);
                }
            }
            let from = state.place(state.settled.index.next());
            let mut cut: Option<Entry> = None;
            for t in state.tail.range(from..) {
                let entry = &t.entry;
                if entry.next_offset <= start || entry.next_offset > upto {
                    continue;
                }
                if entry.base_offset < start {
                    cut = Some(entry.clone());
                } else {
                    largest = largest.max(max_timestamp(framing, entry));
                }
            }
            Ok((largest, parts, start, cut))
        })?;
        if let Some(Entry {
            data, base_offset, ..
        }) = cut
        {
            largest = largest.max(largest_left(group, &data, (base_offset, start))?);
        }
        for base in parts {
            let found = self.largest_in(base, start, upto).await;
            if self.log.has_segment(group, base) {
                largest = largest.max(found?);
            }
        }
        Ok(largest)
    }

    /// Of a segment that a border cuts.
    async fn largest_in(
        &self,
        base: Offset,
        from: Offset,
        upto: Offset,
    ) -> Result<TimestampMs, Error> {
        let segment = self.reader().segment(base).await?;
        let mark = segment.map.mark_for_offset(from);
        let mut cursor = SegmentCursor::new(&segment, mark.map_or(0, |mark| mark.position));
        let mut largest = TimestampMs::NONE;
        while let Some(unit) = cursor.next_unit(STEP_BYTES).await? {
            if unit.next_offset > upto {
                break;
            }
            if unit.next_offset <= from {
                continue;
            }
            let time = if unit.base_offset >= from {
                unit.max_timestamp
            } else {
                largest_left(self.group, &cursor.unit_data(), (unit.base_offset, from))?
            };
            largest = largest.max(time);
        }
        Ok(largest)
    }

    fn reader(&self) -> GroupReader<'a> {
        GroupReader::new(self.log, self.group)
    }
}
