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
use crate::codec::{to_u64, to_usize};
use crate::error::is_data_loss;
use crate::read::group_reader::GroupReader;
use crate::read::segment_reader::SegmentReader;
use crate::scheduler::{DiskJob, Urgency, WorkKind};
use crate::segment::map::{CHUNK_BYTES, SegmentMap};
use crate::segment::map_codec::{ParsedMap, parse_map};
use crate::segment::map_file::{install_replacement_map, read_map_file, write_replacement_map};
use crate::spill_files::SpillFiles;
use crate::state::holds::GroupHold;
use crate::state::log_state::LogState;
use crate::{Error, ErrorKind, Log, ScrubOptions};

/// The number of bytes that the scrubber reads and verifies between two pauses.
pub(super) const SCRUB_READ_BYTES: u64 = 256 << 10;
/// The bytes charged to the rate limit for a small file such as a map, to account for the seek.
const SMALL_FILE_COST_BYTES: u64 = 64 << 10;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// The path of a segment's map file, and the state in memory to compare it with.
struct MapToScrub {
    path: PathBuf,
    /// The map, if it is in memory.
    cached: Option<Arc<SegmentMap>>,
    /// Whether this is the map of the group's newest segment.
    is_newest: bool,
}

impl MapToScrub {
    /// Returns the path of a segment's map, and the map itself if it is in memory.
    fn look_up(state: &mut LogState, group: GroupId, base_offset: Offset) -> Result<Self, Error> {
        let group_state = state.group(group)?;
        let dir = group_state.segments.dir();
        let Some(meta) = group_state.segments.find(base_offset) else {
            return Err(Error::new(ErrorKind::OutOfRange, "find segment").with_group(group));
        };
        let id = meta.id(group);

        let newest =
            group_state.segments.newest_map().filter(|map| map.base_offset == base_offset).cloned();
        Ok(Self {
            path: dir.map_path(base_offset),
            is_newest: newest.is_some(),
            cached: newest.or_else(|| state.cache.map(id)),
        })
    }
}

/// Checks that no file is missing, and then runs scrub passes until the log stops. A rate of 0
/// disables the passes.
pub(crate) async fn run_scrubber(log: Log) {
    // This check runs immediately, even if scrubbing is disabled.
    FileCheck::check_all_groups(&log).await;

    let options = log.with(|state| state.options.scrub.clone());
    if options.bytes_per_second == 0 {
        return;
    }

    loop {
        let started_at = log.rt.now();
        let pass = ScrubPass {
            log: log.clone(),
            job: log.scheduler.begin_job(WorkKind::Scrubbing, None, Urgency::Background),
            options: options.clone(),
        };
        if pass.run().await.is_err() {
            return;
        }

        log.with(|state| state.stats.scrub.passes += 1);
        let until_next_pass = options.pass_interval.saturating_sub(log.rt.now().since(started_at));
        if sleep_unless_stopping(&log, until_next_pass).await.is_err() {
            return;
        }
    }
}

/// The result of scrubbing one range of a segment.
enum RangeScrubOutcome {
    /// Each chunk was verified, and the corrupt ones were reported.
    Checked,
    /// The disk can't read all of the range. Reading each chunk separately shows which one is lost.
    RetryByChunk,
}

/// One pass of the scrubber over all files of a core.
pub(super) struct ScrubPass {
    pub log: Log,
    pub job: DiskJob,
    options: ScrubOptions,
}

impl ScrubPass {
    /// Verifies the journal and the files of every group once.
    ///
    /// # Errors
    /// `Closed` if the log is stopping.
    async fn run(self) -> Result<(), Error> {
        self.scrub_journal().await?;

        let bytes = self.log.with(|state| {
            state.groups.values().map(|group_state| group_state.segments.total_bytes()).sum()
        });
        self.job.raise_backlog_to(bytes);

        let mut groups: Vec<GroupId> = self.log.with(|state| {
            state
                .groups
                .iter()
                .filter(|(_, group_state)| !group_state.segments.list().is_empty())
                .map(|(id, _)| *id)
                .collect()
        });
        groups.sort_unstable();
        // Begin at a random group. Otherwise a process that never completes a pass would always
        // scrub the same groups.
        let first = self.log.rt.random() % groups.len().max(1) as u64;
        groups.rotate_left(to_usize(first));

        for group in groups {
            match PlacedBatchRepair::new(&self.log, group).scrub().await {
                Ok(0) => {}
                Ok(bytes) => self.throttle(bytes).await?,
                Err(error) => {
                    tracing::warn!("cannot scrub the newest batches of a segment: {error}")
                }
            }

            // Producers may write new segments faster than they are scrubbed, so leave those to the
            // next pass.
            let last = self.log.with(|state| state.last_segment(group));
            let mut segment = self.log.with(|state| state.next_segment(group, None));
            while let Some(base_offset) = segment
                && last.is_some_and(|last| base_offset <= last)
            {
                match self.scrub_segment(group, base_offset).await {
                    Ok(()) => {}
                    Err(error) if error.kind == ErrorKind::Closed => return Err(error),
                    // The segment or the group was deleted meanwhile.
                    Err(error)
                        if matches!(error.kind, ErrorKind::NoSuchGroup | ErrorKind::OutOfRange) => {
                    }
                    Err(error) => tracing::warn!("cannot scrub a segment: {error}"),
                }
                segment = self.log.with(|state| state.next_segment(group, segment));
            }

            self.scrub_spill_files(group).await?;
        }
        Ok(())
    }

    /// Verifies a group's files of aborted transactions, and reports missing or corrupt ones to the
    /// broker.
    async fn scrub_spill_files(&self, group: GroupId) -> Result<(), Error> {
        let spill_files = SpillFiles::new(&self.log, group);
        for file in spill_files.expected_files(Offset(0)..Offset(i64::MAX)) {
            let read = spill_files.read(file.last).await;
            match &read {
                Err(error) if error.kind == ErrorKind::Corrupt => {
                    self.log.with(|state| state.stats.scrub.corrupt += 1);
                }
                Err(error) if error.kind == ErrorKind::Io => {
                    tracing::warn!("cannot scrub a file of aborted transactions: {error}")
                }
                // The file is intact, or was deleted meanwhile.
                _ => {}
            }

            let bytes = read.ok().flatten().map_or(0, |data| to_u64(data.len()));
            self.throttle(bytes.max(SMALL_FILE_COST_BYTES)).await?;
        }
        Ok(())
    }

    /// Verifies a segment's map and then all of its chunks, at the configured rate.
    async fn scrub_segment(&self, group: GroupId, base_offset: Offset) -> Result<(), Error> {
        let hold = self.log.hold_in_background(group).await;
        let map = self.scrub_map(&hold, base_offset).await;
        self.log.release_hold(hold);
        self.throttle(SMALL_FILE_COST_BYTES).await?;
        let map = map?;

        let opened = GroupReader::new(&self.log, group).open_segment_uncached(map.clone()).await;
        let segment = self.discard_if_deleted(&map, opened)?.with_job(Some(&self.job));

        let mut position = 0;
        let mut read_bytes = SCRUB_READ_BYTES;
        let mut result = Ok(());
        while position < segment.map().file_bytes {
            let length = read_bytes.min(segment.map().file_bytes - position);
            match self.scrub_range(&segment, position, length).await {
                Ok(RangeScrubOutcome::Checked) => {}
                Ok(RangeScrubOutcome::RetryByChunk) => {
                    read_bytes = CHUNK_BYTES;
                    continue;
                }
                // Continue, because the rest may be readable. One log line per segment is enough.
                Err(error) if error.is_data_loss() => result = Err(error),
                Err(error) => return Err(error),
            }

            self.throttle(length).await?;
            position += length;
            if position.is_multiple_of(SCRUB_READ_BYTES) {
                read_bytes = SCRUB_READ_BYTES;
            }
        }
        result
    }

    /// Reads `length` bytes at `position`, and reports corrupt or unreadable chunks to the broker.
    async fn scrub_range(
        &self,
        segment: &SegmentReader,
        position: u64,
        length: u64,
    ) -> Result<RangeScrubOutcome, Error> {
        let map = segment.map();
        let read = segment.read_file_uncounted(position, length).await;
        if length > CHUNK_BYTES && read.as_ref().is_err_and(Error::is_data_loss) {
            return Ok(RangeScrubOutcome::RetryByChunk);
        }

        let bytes = match self.discard_if_deleted(map, read) {
            Err(error) if error.is_data_loss() => {
                let range = map.offsets_in(position, position + length);
                self.log.report_unreadable(map, range);
                return Err(error);
            }
            read => read?,
        };

        let chunk_positions = (position..position + length).step_by(to_usize(CHUNK_BYTES));
        for chunk_position in chunk_positions {
            let chunk_index = chunk_position / CHUNK_BYTES;
            let from = to_usize(chunk_position - position);
            let chunk = bytes.get(from..from + to_usize(map.chunk_bytes(chunk_index)));
            if !chunk.is_some_and(|chunk| map.is_chunk_valid(chunk_index, chunk)) {
                self.log.with(|state| state.stats.scrub.corrupt += 1);
                // Only the report to the broker is needed, and not the error.
                drop(segment.report_corrupt_chunk(chunk_position));
            }
        }
        Ok(RangeScrubOutcome::Checked)
    }

    /// Returns the `result` of I/O on a segment if the segment still exists, and counts lost data
    /// as corruption. Deletion doesn't wait for the scrubber, and another segment may have these
    /// offsets by now.
    ///
    /// # Errors
    /// `OutOfRange` if the segment was deleted or replaced meanwhile.
    fn discard_if_deleted<T>(
        &self,
        map: &SegmentMap,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        self.log.with(|state| {
            if !state.has_segment_of(map) {
                return Err(Error::new(ErrorKind::OutOfRange, "scrub").with_group(map.group));
            }
            let is_lost = result.as_ref().is_err_and(Error::is_data_loss);
            state.stats.scrub.corrupt += u64::from(is_lost);
            result
        })
    }

    /// Verifies a segment's map file, and returns the map. A corrupt file is rewritten from memory,
    /// or from its intact copies.
    ///
    /// # Errors
    /// `Corrupt` if the map can't be recovered, or if it shows that the next segment is missing.
    /// Both are reported to the broker.
    async fn scrub_map(
        &self,
        hold: &GroupHold,
        base_offset: Offset,
    ) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let group = hold.group();
        let target = log.with(|state| MapToScrub::look_up(state, group, base_offset))?;

        let parsed = match read_map_file(&log.rt, &target.path).await {
            Ok(bytes) => parse_map(&bytes),
            Err(error) if is_data_loss(&error) => {
                ParsedMap { map: None, corrupt_copies: Vec::new() }
            }
            Err(error) => return Err(Error::io("read segment map", &target.path, error)),
        };

        let on_disk = parsed.map.filter(|map| map.base_offset == base_offset);
        let has_all_copies = parsed.corrupt_copies.is_empty();
        let (mut map, is_intact) = match (&target.cached, on_disk) {
            (Some(cached), Some(on_disk)) => {
                (cached.clone(), has_all_copies && cached.settled == on_disk.settled)
            }
            (Some(cached), None) => (cached.clone(), false),
            (None, Some(on_disk)) => (Arc::new(on_disk), has_all_copies),
            (None, None) => {
                log.with(|state| state.stats.scrub.corrupt += 1);
                let error = log.report_lost_map(group, base_offset);
                return Err(error.with_path(&target.path));
            }
        };

        if !is_intact {
            log.with(|state| state.stats.scrub.corrupt += 1);
            map = self.rewrite_map(&target, &map).await?;
        }

        // This task holds the group, so no segment was replaced since the map was read.
        let next_base = log.with(|state| {
            let group_state = state.groups.get_mut(&group)?;
            group_state.segments.on_map_read(&map);
            group_state.segments.next_base_offset(base_offset)
        });
        let end = map.settled.next_offset;
        if next_base.is_some_and(|next_base| map.sealed && next_base > end) {
            Err(log.report_missing_segment(group, end)?)
        } else {
            Ok(map)
        }
    }

    /// Atomically replaces a corrupt map file with a new one that stores `map`.
    async fn rewrite_map(
        &self,
        target: &MapToScrub,
        map: &SegmentMap,
    ) -> Result<Arc<SegmentMap>, Error> {
        let log = &self.log;
        let path = &target.path;
        let mut map = map.clone();
        let block_bytes = log.with(|state| {
            // Close the old file, so that the next settle cycle opens the new one.
            drop(state.cache.write_files.take(map.id()));
            state.block_bytes
        });

        let written = write_replacement_map(&log.rt, &mut map, path, block_bytes).await;
        written.map_err(|e| Error::io("rewrite segment map", path, e))?;
        if let Err(failure) = install_replacement_map(&log.rt, path).await {
            let error = Error::io(failure.operation, path, failure.source);
            if failure.is_in_doubt && target.is_newest {
                // It is unknown which file has the name now, and so where the map's next record
                // belongs.
                log.with(|state| state.fence(error.to_string()));
                log.wake.events.notify();
            }
            return Err(error);
        }

        tracing::info!("{} was corrupt and is repaired", path.display());
        let map = Arc::new(map);
        log.with(|state| {
            state.stats.scrub.repaired += 1;
            if target.is_newest
                && let Some(group_state) = state.groups.get_mut(&map.group)
            {
                group_state.segments.on_map_rewritten(map.clone());
            }
        });
        Ok(map)
    }

    /// Counts `bytes` as scrubbed, and sleeps as long as they take at `log.scrub_bytes_per_second`.
    pub(super) async fn throttle(&self, bytes: u64) -> Result<(), Error> {
        self.log.with(|state| state.stats.scrub.read_bytes += bytes);
        let cost = Duration::from_micros(bytes * MICROS_PER_SECOND / self.options.bytes_per_second);
        sleep_unless_stopping(&self.log, cost).await
    }
}

/// Sleeps, and fails with `Closed` as soon as the log stops.
async fn sleep_unless_stopping(log: &Log, duration: Duration) -> Result<(), Error> {
    let _ = timeout(&log.rt, duration, log.wake.scrub.notified()).await;
    if log.with(|state| state.disk.is_stopping()) {
        return Err(Error::new(ErrorKind::Closed, "scrub"));
    }
    Ok(())
}
