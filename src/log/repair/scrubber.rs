//! The scrubber: finds corruption on disk before a reader does.
//!
//! One task per core repeatedly reads the journal, all maps, all segments and the files of aborted
//! transactions, at a bounded rate. It reports corruption in a segment to the broker as a read
//! would. A map stores each record twice. If one copy is corrupt, the map is rewritten, because a
//! segment can't be read without its map.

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

/// The number of bytes that the scrubber reads and verifies between two pauses.
pub(super) const PIECE_BYTES/*>SCRUB_READ_BYTES*/: u64 = 256 << 10;
/// The bytes charged to the rate limit for a small file such as a map, to account for the seek.
const MAP_BYTES/*>SMALL_FILE_COST_BYTES*/: u64 = 64 << 10;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// The path of a segment's map file, and the state in memory to compare it with.
struct KnownMap/*>MapToScrub*/ {
    path: PathBuf,
    /// The map, if it is in memory.
    map/*>cached*/: Option<Arc<SegmentMap>>,
    /// Whether this is the map of the group's newest segment.
    is_newest: bool,
}

impl KnownMap {
    /// Returns the path of a segment's map, and the map itself if it is in memory.
    fn look_up(core: &mut Core, group: GroupId, base_offset: Offset) -> Result<Self, Error> {
        let state = core.group(group)?;
        let dir = state.segments.folder();
        let id = state.segments.find(base_offset).map(|meta| meta.id(group));
        let id = id.ok_or_else(|| Error::new(Kind::OutOfRange, "find segment").group(group))?;
        let newest = state.segments.newest().cloned();
        let newest = newest.filter(|map| map.base_offset == base_offset);
        Ok(Self {
            path: dir.map(base_offset),
            is_newest: newest.is_some(),
            map: newest.or_else(|| core.cache.map(id)),
        })
    }
}

/// Checks that no file is missing, and then runs scrub passes until the log stops. A rate of 0
/// disables the passes.
pub(crate) async fn run_scrubber(log: Log) {
    // This check runs immediately, even if scrubbing is disabled.
    FileCheck::check_all_groups(&log).await;
    let options = log.with(|core| core.options.scrub.clone());
    if options.bytes_per_second == 0 {
        return;
    }
    loop {
        let started_at = log.rt.now();
        let pass = Scrub {
            log: log.clone(),
            job: log
                .scheduler
                .job(WorkKind::Scrubbing, None, Urgency::Background),
            options: options.clone(),
        };
        if pass.pass().await.is_err() {
            return;
        }
        log.with(|core| core.stats.scrub.passes += 1);
        let until_next_pass = options.every.saturating_sub(log.rt.now().since(started_at));
        if rest(&log, until_next_pass).await.is_err() {
            return;
        }
    }
}

/// The result of scrubbing one range of a segment.
enum Looked/*>RangeScrubOutcome*/ {
    /// Each chunk was verified, and the corrupt ones were reported.
    Done/*>Checked*/,
    /// The disk can't read all of the range. Reading each chunk separately shows which one is lost.
    TooMuch/*>RetryByChunk*/,
}

/// One pass of the scrubber over all files of a core.
pub(super) struct Scrub/*>ScrubPass*/ {
    pub log: Log,
    pub job: DiskJob,
    options: ScrubOptions,
}

impl Scrub {
    /// Verifies the journal and the files of every group once.
    ///
    /// # Errors
    /// `Closed` if the log is stopping.
    async fn pass/*>run*/(self) -> Result<(), Error> {
        self.scrub_journal().await?;
        let bytes = self
            .log
            .with(|core| core.groups.values().map(|state| state.segments.bytes()).sum());
        self.job.raise_backlog_to(bytes);
        let mut groups: Vec<GroupId> = self.log.with(|core| {
            let groups = core.groups.iter();
            let with_segments = groups.filter(|(_, state)| !state.segments.list().is_empty());
            with_segments.map(|(id, _)| *id).collect()
        });
        groups.sort_unstable();
        // Begin at a random group. Otherwise a process that never completes a pass would always
        // scrub the same groups.
        let first = self.log.rt.random() % groups.len().max(1) as u64;
        groups.rotate_left(index(first));
        for group in groups {
            match PlacedBatchRepair::new(&self.log, group).scrub().await {
                Ok(0) => {}
                Ok(bytes) => self.pause(bytes).await?,
                Err(error) => tracing::warn!("cannot scrub the newest batches of a segment: {error}"),
            }
            // Producers may write new segments faster than they are scrubbed, so leave those to the
            // next pass.
            let last = self.log.with(|core| core.last_segment(group));
            let mut segment = self.log.with(|core| core.next_segment(group, None));
            while let Some(base_offset) = segment.filter(|offset| Some(*offset) <= last) {
                match self.scrub_segment(group, base_offset).await {
                    Ok(()) => {}
                    Err(error) if error.kind == Kind::Closed => return Err(error),
                    // The segment or the group was deleted meanwhile.
                    Err(error) if matches!(error.kind, Kind::NoSuchGroup | Kind::OutOfRange) => {}
                    Err(error) => tracing::warn!("cannot scrub a segment: {error}"),
                }
                segment = self.log.with(|core| core.next_segment(group, segment));
            }
            self.scrub_aside(group).await?;
        }
        Ok(())
    }

    /// Verifies a group's files of aborted transactions, and reports missing or corrupt ones to the
    /// broker.
    async fn scrub_aside/*>scrub_aside_files*/(&self, group: GroupId) -> Result<(), Error> {
        let aside_files = AsideFiles::new(&self.log, group);
        for file in aside_files.expected_files(Offset(0)..Offset(i64::MAX)) {
            let read = aside_files.read(file.last).await;
            match &read {
                Err(error) if error.kind == Kind::Corrupt => {
                    self.log.with(|core| core.stats.scrub.corrupt += 1);
                }
                Err(error) if error.kind == Kind::Io => tracing::warn!("cannot scrub a file of aborted transactions: {error}"),
                // The file is intact, or was deleted meanwhile.
                _ => {}
            }
            let bytes = read.ok().flatten().map_or(0, |data| count(data.len()));
            self.pause(bytes.max(MAP_BYTES)).await?;
        }
        Ok(())
    }

    /// Verifies a segment's map and then all of its chunks, at the configured rate.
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
        let mut read_bytes = PIECE_BYTES;
        let mut result = Ok(());
        while position < segment.map().bytes {
            let length = read_bytes.min(segment.map().bytes - position);
            match self.scrub_piece(&segment, position, length).await {
                Ok(Looked::Done) => {}
                Ok(Looked::TooMuch) => {
                    read_bytes = CHUNK_BYTES;
                    continue;
                }
                // Continue, because the rest may be readable. One log line per segment is enough.
                Err(error) if error.is_lost() => result = Err(error),
                Err(error) => return Err(error),
            }
            self.pause(length).await?;
            position += length;
            if position.is_multiple_of(PIECE_BYTES) {
                read_bytes = PIECE_BYTES;
            }
        }
        result
    }

    /// Reads `length` bytes at `position`, and reports corrupt or unreadable chunks to the broker.
    async fn scrub_piece/*>scrub_range*/(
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
        let chunk_positions = (position..position + length).step_by(index(CHUNK_BYTES));
        for chunk_position in chunk_positions {
            let chunk_index = chunk_position / CHUNK_BYTES;
            let from = index(chunk_position - position);
            let chunk = bytes.get(from..from + index(map.chunk_bytes(chunk_index)));
            if !chunk.is_some_and(|chunk| map.is_sound(chunk_index, chunk)) {
                self.log.with(|core| core.stats.scrub.corrupt += 1);
                // Only the report to the broker is needed, and not the error.
                drop(segment.corrupt_at(chunk_position));
            }
        }
        Ok(Looked::Done)
    }

    /// Returns the `result` of I/O on a segment if the segment still exists, and counts lost data
    /// as corruption. Deletion doesn't wait for the scrubber, and another segment may have these
    /// offsets by now.
    ///
    /// # Errors
    /// `OutOfRange` if the segment was deleted or replaced meanwhile.
    fn unless_gone/*>discard_if_deleted*/<T>(&self, map: &SegmentMap, result: Result<T, Error>) -> Result<T, Error> {
        self.log.with(|core| {
            if !core.has(map) {
                return Err(Error::new(Kind::OutOfRange, "scrub").group(map.group));
            }
            let is_lost = result.as_ref().is_err_and(Error::is_lost);
            core.stats.scrub.corrupt += u64::from(is_lost);
            result
        })
    }

    /// Verifies a segment's map file, and returns the map. A corrupt file is rewritten from memory,
    /// or from its intact copies.
    ///
    /// # Errors
    /// `Corrupt` if the map can't be recovered, or if it shows that the next segment is missing.
    /// Both are reported to the broker.
    async fn scrub_map(&self, hold: &Hold, base_offset: Offset) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let group = hold.group();
        let target = log.with(|core| KnownMap::look_up(core, group, base_offset))?;
        let parsed = match read_map_file(&log.rt, &target.path).await {
            Ok(bytes) => parse_map(&bytes),
            Err(error) if is_lost(&error) => MapRead {
                map: None,
                bad_copies: Vec::new(),
            },
            Err(error) => return Err(Error::io("read segment map", &target.path, error)),
        };
        let on_disk = parsed.map.filter(|map| map.base_offset == base_offset);
        let is_intact = on_disk.as_ref().is_some_and(|on_disk| {
            let matches_disk = |map: &Arc<SegmentMap>| map.settled == on_disk.settled;
            parsed.bad_copies.is_empty() && target.map.as_ref().is_none_or(matches_disk)
        });
        let mut map = match target.map.clone().or_else(|| on_disk.map(Arc::new)) {
            Some(map) => map,
            None => {
                log.with(|core| core.stats.scrub.corrupt += 1);
                return Err(log.lost_map(group, base_offset).at(&target.path));
            }
        };
        if !is_intact {
            log.with(|core| core.stats.scrub.corrupt += 1);
            map = self.write_map(&target, &map).await?;
        }
        // This task holds the group, so no segment was replaced since the map was read.
        let next_base = log.with(|core| {
            let state = core.groups.get_mut(&group)?;
            state.segments.map_read(&map);
            state.segments.after(base_offset)
        });
        let end = map.settled.next_offset;
        if next_base.is_some_and(|next_base| map.sealed && next_base > end) {
            Err(log.lost_behind(group, end)?)
        } else {
            Ok(map)
        }
    }

    /// Atomically replaces a corrupt map file with a new one that stores `map`.
    async fn write_map/*>rewrite_map*/(
        &self,
        target: &KnownMap,
        map: &SegmentMap,
    ) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let path = &target.path;
        let mut map = map.clone();
        let block_bytes = log.with(|core| {
            // Close the old file, so that the next settle cycle opens the new one.
            drop(core.cache.written.take(map.id()));
            core.block
        });
        let written = write_beside(&log.rt, &mut map, path, block_bytes).await;
        written.map_err(|e| Error::io("rewrite segment map", path, e))?;
        if let Err(error) = put_in_place(&log.rt, path).await {
            let error = Error::io("replace segment map", path, error);
            if target.is_newest {
                // It is unknown which file has the name now, and so where the map's next record
                // belongs.
                log.with(|core| core.fence(error.to_string()));
                log.wake.events.notify();
            }
            return Err(error);
        }
        tracing::info!("{} was corrupt and is repaired", path.display());
        let map = Arc::new(map);
        log.with(|core| {
            core.stats.scrub.repaired += 1;
            if let Some(state) = core.groups.get_mut(&map.group).filter(|_| target.is_newest) {
                state.segments.map_rewritten(map.clone());
            }
        });
        Ok(map)
    }

    /// Counts `bytes` as scrubbed, and sleeps as long as they take at `log.scrub_bytes_per_second`.
    pub(super) async fn pause/*>throttle*/(&self, bytes: u64) -> Result<(), Error> {
        self.log.with(|core| core.stats.scrub.read_bytes += bytes);
        let cost = Duration::from_micros(bytes * MICROS_PER_SECOND / self.options.bytes_per_second);
        rest(&self.log, cost).await
    }
}

/// Sleeps, and fails with `Closed` as soon as the log stops.
async fn rest/*>sleep_unless_stopping*/(log: &Log, duration: Duration) -> Result<(), Error> {
    let _ = timeout(&log.rt, duration, log.wake.scrub.notified()).await;
    if log.with(|core| core.disk.is_stopping()) {
        return Err(Error::new(Kind::Closed, "scrub"));
    }
    Ok(())
}
