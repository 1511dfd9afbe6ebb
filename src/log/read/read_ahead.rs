//! Read-ahead for sequential readers: the disk reads on while the previous bytes are sent.

use std::ops::Range;

use bytes::Bytes;
use corelog_rt::Notify;

use super::segment_reader::Segment;
use crate::codec::{count, index};
use crate::scheduler::{DiskJob, WorkKind};
use crate::segment::cache::Block;
use crate::segment::map::CHUNK_BYTES;

/// So many of a segment at a time keep the disk busy. With more, the first lands hardly sooner than
/// the last, because the disk serves all of them, and so does what producers wait for.
const FLIGHTS_MAX: usize = 2;
/// As far ahead of a reader as its reads are long, but no less and no more than this.
const AHEAD_BYTES_MIN: u64 = 4 << 20;
const AHEAD_BYTES_MAX: u64 = 8 << 20;

impl Segment {
    /// Starts to read what is not in memory of `position..end`, and of what follows it.
    pub(super) fn read_ahead(&self, position: u64, end: u64) {
        let ahead = (end - position).clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX);
        let upto = end + ahead;
        while let Some(range) = self.begin_flight(position, upto) {
            let kind = self.job.as_ref().map_or(WorkKind::ColdRead, DiskJob::kind);
            self.log.start_work(kind, fly(self.clone(), range, upto));
        }
    }

    fn begin_flight(&self, position: u64, upto: u64) -> Option<Range<u64>> {
        let file_bytes = self.map.bytes;
        let id = self.map.id();
        self.log.with(|c| {
            let is_wanted = !c.disk.is_closing() && c.cache.flights.count(id) < FLIGHTS_MAX;
            is_wanted.then(|| c.cache.begin_flight(id, position, upto, file_bytes))?
        })
    }

    /// Whether both ends of these bytes are in memory.
    pub(super) fn is_at_hand(&self, bytes: Range<u64>) -> bool {
        let id = self.map.id();
        let is_held = |position| self.log.with(|c| c.cache.block(id, position).is_some());
        is_held(bytes.start) && is_held(bytes.end - 1)
    }

    /// What there is in memory from `position` on, once it reaches to `least`; waits for what is on
    /// its way. None if it does not.
    pub(super) async fn at_hand(&self, position: u64, least: u64) -> Option<Bytes> {
        let id = self.map.id();
        if self.log.with(|c| c.cache.held_to(id, position)) < least.max(position + 1) {
            return None;
        }
        let mut parts = Vec::new();
        let mut at = position;
        while at < least.max(position + 1) {
            let mut block = self.log.with(|c| c.cache.block(id, at));
            if block.is_none() {
                let landing = self.log.with(|c| c.cache.flights.landing(id, at))?;
                // A consumer may have started that flight, at its own pace.
                let is_awaited = !self.job.as_ref().is_some_and(DiskJob::is_in_background);
                let _hurry = is_awaited.then(|| self.log.scheduler.hurry(id.group));
                landing.notified().await;
                block = self.log.with(|c| c.cache.block(id, at));
            }
            let found = block?.from(at);
            at += count(found.len());
            parts.push(found);
        }
        let last = parts.pop()?;
        if parts.is_empty() {
            return Some(last);
        }
        // A unit, or its header, that lies in several blocks: no more than that is copied.
        parts.push(last.slice(..last.len() - index(at - least)));
        Some(parts.concat().into())
    }
}

/// Reads a range into memory, and goes on where nobody reads yet, up to `upto`. What cannot be read,
/// or is not what was written, is not there then: whoever needs it reads it, and meets the error.
async fn fly(segment: Segment, range: Range<u64>, upto: u64) {
    let id = segment.map.id();
    let mut next = Some(range);
    while let Some(range) = next {
        assert!(
            range.start.is_multiple_of(CHUNK_BYTES),
            "checksums cover whole chunks"
        );
        let length = range.end - range.start;
        let read = segment.read_file(range.start, length).await;
        let first = range.start / CHUNK_BYTES;
        let sound = read.map(|bytes| segment.sound_start(first, &bytes));
        let sound = sound.unwrap_or_default();
        let is_whole = count(sound.len()) == length;
        let waiters = segment.log.with(|c| {
            if !sound.is_empty() && c.has(&segment.map) {
                c.cache.put_block(id, Block::ahead(range.start, sound));
            }
            c.cache.flights.land(id, range.start)
        });
        waiters.iter().for_each(Notify::notify);
        next = if is_whole {
            segment.begin_flight(range.start, upto)
        } else {
            None
        };
    }
}
