//! Reading a segment: its map, its checked bytes, a walk over its entries.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use corelog_base::{Entry, EntryKind, GroupId, LogIndex, Offset};
use corelog_rt::{AlignedBuf, File, OpenMode};

use crate::codec::{count, index, round_up};
use crate::error::is_lost;
use crate::scheduler::{DiskJob, read_for};
use crate::segment::cache::{Block, start_of};
use crate::segment::flights::FLIGHT_BYTES_MAX;
use crate::segment::framing::{Framing, Unit};
use crate::segment::map::{CHUNK_BYTES, Mark, SegmentMap};
use crate::segment::map_file::read_map;
use crate::{Error, Kind, Log};

/// One segment, opened for reading.
#[derive(Clone)]
pub(crate) struct Segment {
    pub log: Log,
    pub map: Arc<SegmentMap>,
    /// None if everything settled is still in the map's tail.
    file: Option<File>,
    /// The job whose turns its reads take. None if they are no background work.
    pub(super) job: Option<DiskJob>,
}

/// Where a walk stands: the next entry's place.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    pub position: u64,
    pub index: LogIndex,
}

impl From<Mark> for Cursor {
    fn from(mark: Mark) -> Self {
        Self {
            position: mark.position,
            index: mark.index,
        }
    }
}

/// Bytes of a segment from a position on, checked; fewer than asked for at corruption or the end.
pub(crate) struct Stretch {
    pub position: u64,
    pub bytes: Bytes,
    /// Whether what follows is corrupt.
    pub cut: bool,
}

impl Stretch {
    /// The bytes `from..to` of the segment.
    pub(crate) fn slice(&self, from: u64, to: u64) -> Option<Bytes> {
        let start = from.checked_sub(self.position)?;
        let end = to.checked_sub(self.position)?;
        if end > count(self.bytes.len()) || start > end {
            return None;
        }
        Some(self.bytes.slice(index(start)..index(end)))
    }

    /// The unit that begins at `position`, if its header is here.
    fn unit(&self, framing: Framing, position: u64) -> Option<Unit> {
        let at = index(position.checked_sub(self.position)?);
        let end = at.checked_add(framing.header_bytes())?;
        framing.parse(self.bytes.get(at..end)?)
    }

    /// Where the unit lies that begins at `position`, as far as is known, if not all of it is here.
    pub(crate) fn missing(&self, framing: Framing, position: u64) -> Option<Range<u64>> {
        let unit = self.unit(framing, position);
        let bytes = unit.map_or(count(framing.header_bytes()), |unit| unit.bytes);
        let place = position..position + bytes;
        match self.slice(place.start, place.end) {
            Some(_) => None,
            None => Some(place),
        }
    }
}

impl Log {
    /// The segment that begins at `base_offset`.
    pub(crate) async fn segment(
        &self,
        group: GroupId,
        base_offset: Offset,
    ) -> Result<Segment, Error> {
        let map = self.segment_map(group, base_offset).await?;
        let mut file = None;
        if map.bytes > 0 {
            file = Some(self.segment_file(&map).await?);
        }
        Ok(Segment {
            log: self.clone(),
            map,
            file,
            job: None,
        })
    }

    pub(crate) async fn segment_map(
        &self,
        group: GroupId,
        base_offset: Offset,
    ) -> Result<Arc<SegmentMap>, Error> {
        let (known, folder) = self.with(|c| {
            let state = c.group(group)?;
            let newest = state.segments.newest();
            let newest = newest.filter(|map| map.base_offset == base_offset).cloned();
            let folder = state.segments.folder();
            let meta = state.segments.find(base_offset);
            let id = meta
                .map(|meta| meta.id(group))
                .ok_or_else(|| Error::new(Kind::OutOfRange, "find segment").group(group))?;
            Ok((newest.or_else(|| c.cache.map(id)), folder))
        })?;
        if let Some(map) = known {
            return Ok(map);
        }
        self.with(|c| c.stats.disk_reads += 1);
        let map = match read_map(&self.rt, &folder, base_offset).await {
            Ok(Some(map)) => map,
            lost => {
                let corrupt = self.lost_map(group, base_offset);
                return Err(lost.err().unwrap_or(corrupt).at(&folder.map(base_offset)));
            }
        };
        let map = Arc::new(map);
        let missing = self.with(|c| {
            let state = c.groups.get_mut(&group)?;
            let found = state.segments.map_read(&map)?;
            c.cache.put_map(map.id(), map.clone());
            // So long was the file when the log was opened.
            let is_short = found.end.is_none() && found.bytes < map.bytes;
            is_short.then(|| map.offsets_in(found.bytes, map.bytes))
        });
        if let Some(range) = missing {
            self.report_unreadable(&map, range);
        }
        Ok(map)
    }

    /// The segment of a map that was just read, past the caches, which are for readers.
    pub(crate) async fn open_segment(&self, map: Arc<SegmentMap>) -> Result<Segment, Error> {
        let mut file = None;
        if map.bytes > 0 {
            file = Some(self.open_segment_file(&map).await?);
        }
        Ok(Segment {
            log: self.clone(),
            map,
            file,
            job: None,
        })
    }

    async fn segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let known = self.with(|c| {
            c.group(map.group)?;
            Ok(c.cache.file(id))
        })?;
        if let Some(file) = known {
            return Ok(file);
        }
        let file = self.open_segment_file(map).await?;
        self.with(|c| c.cache.put_file(id, file.clone()));
        Ok(file)
    }

    pub(crate) async fn open_segment_file(&self, map: &SegmentMap) -> Result<File, Error> {
        let id = map.id();
        let group = map.group;
        let path = self.with(|c| {
            let state = c.group(group)?;
            let folder = state.segments.folder();
            Ok(folder.segment(id.base_offset, id.generation))
        })?;
        let file = self.rt.open(&path, OpenMode::Read).await.map_err(|e| {
            if is_lost(&e) {
                // Whoever reads or writes there may have it open without a name, and has to look for it.
                self.with(|c| c.cache.forget(id));
                self.leave_bulk(group);
                self.report_unreadable(map, map.base_offset..map.settled.next_offset);
            }
            Error::io("open segment", &path, e).group(group)
        })?;
        // If a snapshot was installed meanwhile, this may be another segment of the same name.
        if self.with(|c| c.has(map)) {
            Ok(file)
        } else {
            Err(Error::new(Kind::OutOfRange, "open segment").group(group))
        }
    }

    /// What `read` gives if no file of the group was replaced by a compacted one meanwhile; what it
    /// says otherwise does not count, and it runs again. A replacement is seldom, and each repeats
    /// a read once.
    pub(crate) async fn settled_read<T>(
        &self,
        group: GroupId,
        read: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        loop {
            let replaced = self.with(|c| c.group(group).map(|g| g.segments.replaced()))?;
            let found = read().await;
            if self.with(|c| c.group(group).map(|g| g.segments.replaced()))? == replaced {
                return found;
            }
        }
    }
}

impl Segment {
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
    async fn read(
        &self,
        position: u64,
        (least, length): (u64, u64),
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
    pub(crate) fn sound_start(&self, first: u64, bytes: &Bytes) -> Bytes {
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

    /// The unit at a position, with a stretch that begins at or before it and holds all of it.
    /// None at the end. `held` is used if it has it; otherwise at least `bytes_min` are read.
    pub(crate) async fn unit_at(
        &self,
        position: u64,
        held: &mut Stretch,
        bytes_min: u64,
        ahead: bool,
    ) -> Result<Option<Unit>, Error> {
        let framing = self.map.framing;
        if position >= self.map.whole {
            return Ok(None);
        }
        let header = count(framing.header_bytes());
        if held.unit(framing, position).is_none() {
            let length = bytes_min.max(header);
            *held = self.read(position, (header, length), ahead).await?;
        }
        let Some(unit) = held.unit(framing, position) else {
            return Err(self.broken(position, held));
        };
        let end = position + unit.bytes;
        if held.slice(position, end).is_none() && end <= self.map.whole && !held.cut {
            let length = bytes_min.max(unit.bytes);
            *held = self.read(position, (unit.bytes, length), ahead).await?;
        }
        if held.slice(position, end).is_none() {
            return Err(self.broken(position, held));
        }
        Ok(Some(unit))
    }

    /// What stands at `position` ends behind what is sound.
    fn broken(&self, position: u64, held: &Stretch) -> Error {
        let end = held.position + count(held.bytes.len());
        self.corrupt_at(if held.cut { end } else { position })
    }

    /// The entry under the cursor, which moves on; None behind the last.
    pub(crate) async fn next_entry(
        &self,
        cursor: &mut Cursor,
        held: &mut Stretch,
        bytes_min: u64,
        ahead: bool,
    ) -> Result<Option<Entry>, Error> {
        let at = cursor.index;
        if at > self.map.settled.index {
            return Ok(None);
        }
        cursor.index = at.next();
        if let Some(entry) = self.map.bare_at(at) {
            return Ok(Some(entry.clone()));
        }
        let position = cursor.position;
        let Some(unit) = self.unit_at(position, held, bytes_min, ahead).await? else {
            return Err(self.corrupt_at(position));
        };
        cursor.position += unit.bytes;
        let data_at = position + count(unit.data_at);
        let data = held.slice(data_at, cursor.position);
        let term = self.map.term_at(at);
        let (Some(data), Some(term)) = (data, term) else {
            return Err(self.corrupt_at(position));
        };
        Ok(Some(Entry {
            index: at,
            term,
            kind: match self.map.framing {
                Framing::Kafka => EntryKind::Batch,
                Framing::Metadata => EntryKind::Metadata,
            },
            base_offset: unit.base_offset,
            next_offset: unit.next_offset,
            data,
        }))
    }

    /// The chunks before the first one that the disk does not give, and where they end: at `least` or behind it.
    ///
    /// # Errors
    /// `Io` if too few are there: the broker was told of the one that is lost.
    pub(crate) async fn read_chunks(
        &self,
        range: Range<u64>,
        least: u64,
    ) -> Result<(Bytes, u64), Error> {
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

/// Holds nothing yet.
pub(crate) fn nothing() -> Stretch {
    Stretch {
        position: 0,
        bytes: Bytes::new(),
        cut: false,
    }
}
