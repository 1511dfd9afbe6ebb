//! Reading a segment: its bytes, checked against its map.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use corelog_rt::{AlignedBuf, File};

use crate::codec::{count, index, round_up};
use crate::scheduler::{DiskJob, read_for};
use crate::segment::cache::{Block, start_of};
use crate::segment::flights::FLIGHT_BYTES_MAX;
use crate::segment::framing::{Framing, Unit};
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::{Error, Kind, Log};

/// One segment, opened for reading.
#[derive(Clone)]
pub(crate) struct Segment {
    pub(super) log: Log,
    pub(super) map: Arc<SegmentMap>,
    /// None if everything settled is still in the map's tail.
    file: Option<File>,
    /// The job whose turns its reads take. None if they are no background work.
    pub(super) job: Option<DiskJob>,
}

/// Bytes of a segment from a position on, checked; fewer than asked for at corruption or the end.
#[derive(Default)]
pub(super) struct Stretch {
    pub position: u64,
    pub bytes: Bytes,
    /// Whether what follows is corrupt.
    pub cut: bool,
}

impl Stretch {
    /// The bytes `from..to` of the segment.
    pub(super) fn slice(&self, from: u64, to: u64) -> Option<Bytes> {
        let start = from.checked_sub(self.position)?;
        let end = to.checked_sub(self.position)?;
        if end > count(self.bytes.len()) || start > end {
            return None;
        }
        Some(self.bytes.slice(index(start)..index(end)))
    }

    /// The unit that begins at `position`, if its header is here.
    pub(super) fn unit(&self, framing: Framing, position: u64) -> Option<Unit> {
        let at = index(position.checked_sub(self.position)?);
        let end = at.checked_add(framing.header_bytes())?;
        framing.parse(self.bytes.get(at..end)?)
    }

    /// Where the unit lies that begins at `position`, as far as is known, if not all of it is here.
    pub(super) fn missing(&self, framing: Framing, position: u64) -> Option<Range<u64>> {
        let unit = self.unit(framing, position);
        let bytes = unit.map_or(count(framing.header_bytes()), |unit| unit.bytes);
        let place = position..position + bytes;
        match self.slice(place.start, place.end) {
            Some(_) => None,
            None => Some(place),
        }
    }
}

impl Segment {
    pub(super) fn new(log: &Log, map: Arc<SegmentMap>, file: Option<File>) -> Self {
        assert_eq!(file.is_some(), map.bytes > 0, "a file with data is open");
        Self {
            log: log.clone(),
            map,
            file,
            job: None,
        }
    }

    /// Returns the segment's map as it was when the segment was opened.
    pub(crate) fn map(&self) -> &Arc<SegmentMap> {
        &self.map
    }

    /// Makes its reads part of a job of the scheduler.
    pub(crate) fn with_job(mut self, job: Option<&DiskJob>) -> Self {
        self.job = job.cloned();
        self
    }

    /// The bytes at `position`: at least `least` and about `length`, if there are so many. With
    /// `ahead`, what follows is read meanwhile, for the next read.
    ///
    /// # Errors
    /// `Corrupt` if the bytes at `position` are; `Io`.
    pub(super) async fn read(
        &self,
        position: u64,
        least: u64,
        length: u64,
        ahead: bool,
    ) -> Result<Stretch, Error> {
        let map = &self.map;
        let end = position.saturating_add(length).min(map.whole);
        let least = position.saturating_add(least).min(map.bytes);
        if position >= map.bytes {
            return Ok(Stretch {
                position: map.bytes,
                bytes: map.tail.clone(),
                cut: false,
            });
        }
        let first = position / CHUNK_BYTES;
        let disk_end = end.min(map.bytes);
        let mut stretch = self.blocks(first, (least, disk_end), ahead).await?;
        let read_end = stretch.position + count(stretch.bytes.len());
        if end > map.bytes && !stretch.cut && read_end == map.bytes && !map.tail.is_empty() {
            let mut both = BytesMut::with_capacity(stretch.bytes.len() + map.tail.len());
            both.extend_from_slice(&stretch.bytes);
            both.extend_from_slice(&map.tail);
            stretch.bytes = both.freeze();
        }
        Ok(stretch)
    }

    /// Checked bytes from chunk `first` on: up to `least`, and about up to `end`.
    async fn blocks(
        &self,
        first: u64,
        (least, end): (u64, u64),
        ahead: bool,
    ) -> Result<Stretch, Error> {
        let position = first * CHUNK_BYTES;
        if ahead {
            self.read_ahead(position, end);
        }
        if let Some(bytes) = self.at_hand(position, least).await {
            return Ok(Stretch {
                position,
                bytes,
                cut: false,
            });
        }
        let end = end.min(least.max(position + FLIGHT_BYTES_MAX));
        let to = round_up(end, CHUNK_BYTES).min(self.map.bytes);
        let (bytes, to) = match self.read_file(position, to - position).await {
            Err(error) if error.is_lost() => self.read_chunks(position..to, least).await?,
            bytes => (bytes?, to),
        };
        let sound = self.sound(first, &bytes)?;
        let cut = position + count(sound.len()) < to;
        let block = Block::new(position, sound.clone());
        self.log.with(|c| {
            if c.has(&self.map) {
                c.cache.put_block(self.map.id(), block);
            }
        });
        Ok(Stretch {
            position,
            bytes: sound,
            cut,
        })
    }

    pub(crate) async fn read_file(&self, position: u64, length: u64) -> Result<Bytes, Error> {
        self.log.with(|c| c.stats.disk_reads += 1);
        self.read_uncounted(position, length).await
    }

    /// The same for nobody who waits: it isn't counted.
    pub(crate) async fn read_uncounted(&self, position: u64, length: u64) -> Result<Bytes, Error> {
        let Some(file) = &self.file else {
            return Err(self.corrupt_at(position));
        };
        let block = u64::from(file.alignment());
        let buf = AlignedBuf::uncleared(index(round_up(length, block)));
        let (result, buf) = read_for(self.job.as_ref(), file, buf, position).await;
        if let Err(error) = result {
            let path = self.path();
            return Err(Error::io("read segment", &path, error).group(self.map.group));
        }
        // The file of a deleted segment is truncated, which is no corruption.
        if count(buf.len()) < length && !self.log.with(|c| c.has(&self.map)) {
            return Err(Error::new(Kind::OutOfRange, "read segment").group(self.map.group));
        }
        let mut bytes = buf.into_bytes();
        bytes.truncate(index(length));
        Ok(bytes)
    }

    fn path(&self) -> std::path::PathBuf {
        let map = &self.map;
        self.log.with(|c| {
            let Ok(state) = c.group(map.group) else {
                return std::path::PathBuf::new();
            };
            let folder = state.segments.folder();
            folder.segment_of(map)
        })
    }

    /// The chunks from `first` on that are what was written; at least one.
    pub(crate) fn sound(&self, first: u64, bytes: &Bytes) -> Result<Bytes, Error> {
        let sound = self.sound_start(first, bytes);
        if sound.is_empty() {
            return Err(self.corrupt_at(first * CHUNK_BYTES));
        }
        Ok(sound)
    }

    /// The chunks from `first` on up to the first that is not what was written.
    pub(super) fn sound_start(&self, first: u64, bytes: &Bytes) -> Bytes {
        let mut end = 0;
        for (number, chunk) in (first..).zip(bytes.chunks(index(CHUNK_BYTES))) {
            if !self.map.is_sound(number, chunk) {
                break;
            }
            end += chunk.len();
        }
        start_of(bytes, end)
    }

    /// Names the offsets of the chunk at `position`.
    pub(crate) fn corrupt_at(&self, position: u64) -> Error {
        let from = position / CHUNK_BYTES * CHUNK_BYTES;
        let range = self.map.offsets_in(from, from + CHUNK_BYTES);
        let error = Error::corrupt("read segment", self.map.group, range);
        self.log.report_corruption(&error);
        error
    }

    /// The chunks before the first one that the disk does not give, and where they end: at `least` or behind it.
    ///
    /// # Errors
    /// `Io` if too few are there: the broker was told of the one that is lost.
    async fn read_chunks(&self, range: Range<u64>, least: u64) -> Result<(Bytes, u64), Error> {
        let mut found = BytesMut::new();
        let mut at = range.start;
        while at < range.end {
            let length = CHUNK_BYTES.min(range.end - at);
            match self.read_file(at, length).await {
                Err(error) if error.is_lost() && at > range.start && at >= least => break,
                Err(error) => {
                    if error.is_lost() {
                        let lost = self.map.offsets_in(at, at + length);
                        self.log.report_unreadable(&self.map, lost);
                    }
                    return Err(error);
                }
                Ok(chunk) => found.extend_from_slice(&chunk),
            }
            at += length;
        }
        Ok((found.freeze(), at))
    }
}
