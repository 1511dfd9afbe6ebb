//! The scrubber: finds corruption on disk before a reader meets it.
//!
//! One task per core goes through the journal, all maps, all segments and the files that were put aside, pass after
//! pass, at a bounded rate. Corruption in a segment is told to the broker as if a read had found it. A map has two copies of
//! everything: one that has lost one of them is rewritten, because nobody can read a segment without its map.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, Offset};
use corelog_rt::timeout;

use super::file_check::FileCheck;
use super::placed::PlacedBatchRepair;
use crate::aside_files::AsideFiles;
use crate::codec::{count, index};
use crate::error::is_lost;
use crate::read::group_reader::GroupReader;
use crate::read::segment_reader::Segment;
use crate::scheduler::{DiskJob, Urgency, WorkKind};
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_codec::{MapRead, parse_map};
use crate::segment::map_file::{put_in_place, read_map_file, write_beside};
use crate::state::core::Core;
use crate::state::holds::Hold;
use crate::{Error, Kind, Log, ScrubOptions};

/// How much is read and checked between two pauses.
pub(super) const PIECE_BYTES: u64 = 256 << 10;
/// What the look at a map counts: it is small, and the disk has to find it.
const MAP_BYTES: u64 = 64 << 10;

/// A segment's map, as far as this core knows it.
struct KnownMap {
    path: PathBuf,
    map: Option<Arc<SegmentMap>>,
    is_newest: bool,
}

impl KnownMap {
    /// Returns the path of a segment's map, and the map itself if it is in memory.
    fn look_up(core: &mut Core, group: GroupId, base_offset: Offset) -> Result<Self, Error> {
        let state = core.group(group)?;
        let folder = state.segments.folder();
        let found = state.segments.find(base_offset).map(|meta| meta.id(group));
        let id = found.ok_or_else(|| Error::new(Kind::OutOfRange, "find segment").group(group))?;
        let newest = state.segments.newest().cloned();
        let newest = newest.filter(|map| map.base_offset == base_offset);
        Ok(Self {
            path: folder.map(base_offset),
            is_newest: newest.is_some(),
            map: newest.or_else(|| core.cache.map(id)),
        })
    }
}

/// Goes through all that there is, again and again.
pub(crate) async fn run_scrubber(log: Log) {
    // At once, whatever the rate is.
    FileCheck::check_all_groups(&log).await;
    let options = log.with(|c| c.options.scrub.clone());
    if options.bytes_per_second == 0 {
        return;
    }
    loop {
        let begun = log.rt.now();
        let scrub = Scrub {
            log: log.clone(),
            job: log
                .scheduler
                .job(WorkKind::Scrubbing, None, Urgency::Background),
            options: options.clone(),
        };
        if scrub.pass().await.is_err() {
            return;
        }
        log.with(|c| c.stats.scrub.passes += 1);
        let left = options.every.saturating_sub(log.rt.now().since(begun));
        if rest(&log, left).await.is_err() {
            return;
        }
    }
}

/// What became of a look at a piece of a segment.
enum Looked {
    Done,
    /// The disk does not give all of it: a look at each chunk finds out which one is lost.
    TooMuch,
}

/// One pass of the scrubber.
pub(super) struct Scrub {
    pub log: Log,
    pub job: DiskJob,
    options: ScrubOptions,
}

impl Scrub {
    /// Looks at every segment once.
    ///
    /// # Errors
    /// `Closed` if the log takes no more work.
    async fn pass(self) -> Result<(), Error> {
        self.scrub_journal().await?;
        let bytes = self
            .log
            .with(|c| c.groups.values().map(|g| g.segments.bytes()).sum());
        self.job.raise_backlog_to(bytes);
        let mut groups: Vec<GroupId> = self.log.with(|c| {
            let groups = c.groups.iter();
            let has_files = groups.filter(|(_, state)| !state.segments.list().is_empty());
            has_files.map(|(id, _)| *id).collect()
        });
        groups.sort_unstable();
        // A process that never lives for a whole pass looks at other ones each time.
        let first = self.log.rt.random() % groups.len().max(1) as u64;
        groups.rotate_left(index(first));
        for group in groups {
            match PlacedBatchRepair::new(&self.log, group).scrub().await {
                Ok(0) => {}
                Ok(bytes) => self.pause(bytes).await?,
                Err(error) => tracing::warn!("scrub: {error}"),
            }
            // Producers may write new segments faster than they are looked at: the next pass does it.
            let last = self.log.with(|c| c.last_segment(group));
            let mut segment = self.log.with(|c| c.next_segment(group, None));
            while let Some(base_offset) = segment.filter(|at| Some(*at) <= last) {
                match self.scrub_segment(group, base_offset).await {
                    Ok(()) => {}
                    Err(error) if error.kind == Kind::Closed => return Err(error),
                    // It went meanwhile.
                    Err(error) if matches!(error.kind, Kind::NoSuchGroup | Kind::OutOfRange) => {}
                    Err(error) => tracing::warn!("scrub: {error}"),
                }
                segment = self.log.with(|c| c.next_segment(group, segment));
            }
            self.scrub_aside(group).await?;
        }
        Ok(())
    }

    /// Reads the files that a group's owner has put aside. The broker is told of those that are missing or corrupt.
    async fn scrub_aside(&self, group: GroupId) -> Result<(), Error> {
        let aside_files = AsideFiles::new(&self.log, group);
        for file in aside_files.expected_files(Offset(0)..Offset(i64::MAX)) {
            let read = aside_files.read(file.last).await;
            match &read {
                Err(error) if error.kind == Kind::Corrupt => {
                    self.log.with(|c| c.stats.scrub.corrupt += 1);
                }
                Err(error) if error.kind == Kind::Io => tracing::warn!("scrub: {error}"),
                // It is sound, or it went meanwhile.
                _ => {}
            }
            let bytes = read.ok().flatten().map_or(0, |data| count(data.len()));
            self.pause(bytes.max(MAP_BYTES)).await?;
        }
        Ok(())
    }

    async fn scrub_segment(&self, group: GroupId, base_offset: Offset) -> Result<(), Error> {
        let hold = self.log.hold_in_background(group).await;
        let map = self.scrub_map(&hold, base_offset).await;
        self.log.release_hold(hold);
        self.pause(MAP_BYTES).await?;
        let map = map?;
        let opened = GroupReader::new(&self.log, group)
            .open_segment(map.clone())
            .await;
        let segment = self.unless_gone(&map, opened)?.with_job(Some(&self.job));
        let mut position = 0;
        let mut piece = PIECE_BYTES;
        let mut looked = Ok(());
        while position < segment.map().bytes {
            let length = piece.min(segment.map().bytes - position);
            match self.scrub_piece(&segment, position, length).await {
                Ok(Looked::Done) => {}
                Ok(Looked::TooMuch) => {
                    piece = CHUNK_BYTES;
                    continue;
                }
                // The rest may be there. One line in the log is enough.
                Err(error) if error.is_lost() => looked = Err(error),
                Err(error) => return Err(error),
            }
            self.pause(length).await?;
            position += length;
            if position.is_multiple_of(PIECE_BYTES) {
                piece = PIECE_BYTES;
            }
        }
        looked
    }

    async fn scrub_piece(
        &self,
        segment: &Segment,
        position: u64,
        length: u64,
    ) -> Result<Looked, Error> {
        let map = segment.map();
        let read = segment.read_uncounted(position, length).await;
        if length > CHUNK_BYTES && read.as_ref().is_err_and(Error::is_lost) {
            return Ok(Looked::TooMuch);
        }
        let bytes = match self.unless_gone(map, read) {
            Err(error) if error.is_lost() => {
                let range = map.offsets_in(position, position + length);
                self.log.report_unreadable(map, range);
                return Err(error);
            }
            read => read?,
        };
        let chunks = (position..position + length).step_by(index(CHUNK_BYTES));
        for at in chunks {
            let number = at / CHUNK_BYTES;
            let from = index(at - position);
            let chunk = bytes.get(from..from + index(map.chunk_bytes(number)));
            if !chunk.is_some_and(|chunk| map.is_sound(number, chunk)) {
                self.log.with(|c| c.stats.scrub.corrupt += 1);
                // Tells the broker.
                drop(segment.corrupt_at(at));
            }
        }
        Ok(Looked::Done)
    }

    /// What the disk gave for a segment; what it has lost is counted. Nobody waits with the segment's removal, and
    /// another one may have its offsets by now: then this counts for nothing.
    ///
    /// # Errors
    /// `OutOfRange` if the segment went meanwhile.
    fn unless_gone<T>(&self, map: &SegmentMap, given: Result<T, Error>) -> Result<T, Error> {
        self.log.with(|c| {
            if !c.has(map) {
                return Err(Error::new(Kind::OutOfRange, "scrub").group(map.group));
            }
            let is_lost = given.as_ref().is_err_and(Error::is_lost);
            c.stats.scrub.corrupt += u64::from(is_lost);
            given
        })
    }

    /// The map as it is on disk, where it is whole afterwards if one of its copies is, or if it is in memory.
    ///
    /// # Errors
    /// `Corrupt` if nothing is left of it, or if it shows that the next segment is gone: the broker was told.
    async fn scrub_map(&self, hold: &Hold, base_offset: Offset) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let group = hold.group();
        let known = log.with(|c| KnownMap::look_up(c, group, base_offset))?;
        let read = match read_map_file(&log.rt, &known.path).await {
            Ok(bytes) => parse_map(&bytes),
            Err(error) if is_lost(&error) => MapRead {
                map: None,
                bad_copies: Vec::new(),
            },
            Err(error) => return Err(Error::io("read segment map", &known.path, error)),
        };
        let found = read.map.filter(|map| map.base_offset == base_offset);
        let is_whole = found.as_ref().is_some_and(|found| {
            let is_known = |map: &Arc<SegmentMap>| map.settled == found.settled;
            read.bad_copies.is_empty() && known.map.as_ref().is_none_or(is_known)
        });
        let mut map = match known.map.clone().or_else(|| found.map(Arc::new)) {
            Some(map) => map,
            None => {
                log.with(|c| c.stats.scrub.corrupt += 1);
                return Err(log.lost_map(group, base_offset).at(&known.path));
            }
        };
        if !is_whole {
            log.with(|c| c.stats.scrub.corrupt += 1);
            map = self.write_map(&known, &map).await?;
        }
        // Whoever replaces segments waits for this one.
        let next = log.with(|c| {
            let state = c.groups.get_mut(&group)?;
            state.segments.map_read(&map);
            state.segments.after(base_offset)
        });
        let end = map.settled.next_offset;
        if next.is_some_and(|next| map.sealed && next > end) {
            Err(log.lost_behind(group, end)?)
        } else {
            Ok(map)
        }
    }

    /// Puts a map in the place of its file. The new file says the same as the sound copies of the old one.
    async fn write_map(
        &self,
        known: &KnownMap,
        map: &SegmentMap,
    ) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let path = &known.path;
        let mut map = map.clone();
        let block = log.with(|c| {
            // The next cycle is to open the new one.
            drop(c.cache.written.take(map.id()));
            c.block
        });
        let written = write_beside(&log.rt, &mut map, path, block).await;
        written.map_err(|e| Error::io("rewrite segment map", path, e))?;
        if let Err(error) = put_in_place(&log.rt, path).await {
            let error = Error::io("replace segment map", path, error);
            if known.is_newest {
                // Nobody knows where in the file its next record belongs.
                log.with(|c| c.fence(error.to_string()));
                log.wake.events.notify();
            }
            return Err(error);
        }
        tracing::info!("{} was corrupt and is repaired", path.display());
        let map = Arc::new(map);
        log.with(|c| {
            c.stats.scrub.repaired += 1;
            if let Some(state) = c.groups.get_mut(&map.group).filter(|_| known.is_newest) {
                state.segments.map_rewritten(map.clone());
            }
        });
        Ok(map)
    }

    /// Waits for as long as so many bytes take at `log.scrub_bytes_per_second`.
    pub(super) async fn pause(&self, bytes: u64) -> Result<(), Error> {
        self.log.with(|c| c.stats.scrub.read_bytes += bytes);
        let cost = Duration::from_micros(bytes * 1_000_000 / self.options.bytes_per_second);
        rest(&self.log, cost).await
    }
}

/// Sleeps, and fails with `Closed` as soon as the log stops.
async fn rest(log: &Log, time: Duration) -> Result<(), Error> {
    let _ = timeout(&log.rt, time, log.wake.scrub.notified()).await;
    if log.with(|c| c.disk.is_stopping()) {
        return Err(Error::new(Kind::Closed, "scrub"));
    }
    Ok(())
}
