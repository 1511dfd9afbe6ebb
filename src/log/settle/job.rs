//! Moves the committed entries of one group from the journal's memory into its segments.
//!
//! At most one job works on a group. Any other task that needs the group takes it with
//! [`Log::hold`].

use std::io;
use std::path::Path;

use corelog_base::{GroupId, LogIndex};
use corelog_rt::{AlignedBuf, File, OpenMode, Shared};

use super::cycle::{CycleData, SettleCycle};
use super::deletion::SegmentDeletion;
use super::missing_files::recreate_missing_files;
use super::reflush::reflush;
use crate::codec::{round_down, to_u64, to_usize};
use crate::disk::bad_blocks::read_zeroing_bad_blocks;
use crate::disk::dirs::create_dir_durably;
use crate::disk::files::{create_or_truncate, open_or_create, open_to_append, seal_segment_file};
use crate::scheduler::{DiskJob, DiskOperation, TIME_SLICE, Urgency, WorkKind};
use crate::segment::block_cache::WrittenBuffer;
use crate::segment::map_file::replace_map;
use crate::state::group::GroupState;
use crate::state::holds::GroupHold;
use crate::{Error, Log};

/// The most settle cycles that one group runs before other groups get their turn.
const CYCLES_PER_JOB_MAX: u32 = 8;
/// The most entries in a paced cycle while settling doesn't lag. Planning a cycle and freeing its
/// entries each run without yielding, and take about 0.1 µs per entry.
const PACED_CYCLE_ENTRIES_MAX: usize = 2_048;
/// The bytes that a job copies between two checks of its time slice. A multiple of every alignment.
const COPY_STEP_BYTES: usize = 64 << 10;

/// The number of the settler's jobs that still have data to write in their current cycle.
pub(super) type WriterCount = Shared<u32>;

/// Writes one group's committed entries to its segments, in a task that has the group's
/// [`GroupHold`].
pub(crate) struct SettleJob {
    log: Log,
    disk_job: DiskJob,
    /// The settler's count of writing jobs. `None` if a caller has started this job and awaits it.
    writers: Option<WriterCount>,
    /// Whether this job is currently counted in `writers`.
    is_writing: bool,
}

impl SettleJob {
    /// Creates a job that runs at full speed, because its caller waits for it.
    pub(crate) fn awaited(log: &Log) -> Self {
        Self {
            log: log.clone(),
            disk_job: log.scheduler.begin_job(WorkKind::Settling, None, Urgency::Awaited),
            writers: None,
            is_writing: false,
        }
    }

    /// Creates a job that the scheduler paces, until another task needs its group.
    pub(super) fn in_background(log: &Log, hold: &GroupHold, writers: WriterCount) -> Self {
        let mut job = Self {
            log: log.clone(),
            disk_job: log.scheduler.begin_job(
                WorkKind::Settling,
                Some(hold.group()),
                Urgency::Background,
            ),
            writers: Some(writers),
            is_writing: false,
        };
        job.set_writing(true);
        job
    }

    /// Writes the group's committed entries to segments. On a full disk, settling stalls until the
    /// space monitor resumes it. Any other failure fences the log.
    pub(crate) async fn settle(mut self, hold: &GroupHold) {
        let log = &self.log.clone();
        let group = hold.group();
        if let Err(error) = reflush(log, hold).await {
            return log.handle_write_error("settle", &error);
        }

        let committed_at_start = log.with(|state| {
            state.groups.get(&group).map_or(LogIndex(0), |group_state| group_state.committed)
        });

        let mut bytes_min = 0;
        for _ in 0..CYCLES_PER_JOB_MAX {
            while let Some(progress) = log.with(|state| state.watch_run_before_settle(group)) {
                progress.await;
            }

            let now = log.timestamp_now();
            let Some(cycle) =
                log.with(|state| SettleCycle::plan_limited(state, group, now, self.entries_max()))
            else {
                return;
            };

            // Entries that arrived during this job wait for more, because each cycle costs two
            // flushes. A paced job always leaves them, or else one busy group would keep it running
            // for ever.
            let bytes = cycle.data_bytes();
            let is_all_new = cycle.map.settled.index >= committed_at_start;
            let may_wait = is_all_new && !cycle.seals && !cycle.creates_segment;
            if may_wait && (bytes < bytes_min || self.disk_job.is_paced()) {
                return;
            }

            // New entries get another cycle only if they have half of this cycle's bytes, or enough
            // to be due anyway. So the job ends when its cycles shrink quickly.
            bytes_min = (bytes / 2).min(log.with(|state| state.options.settle_bytes));
            if !self.run_cycle(hold, cycle).await {
                return;
            }
            if self.disk_job.is_paced() && log.with(|state| state.has_hold_waiters(group)) {
                break;
            }
            if self.delays_trim(group) {
                break;
            }
        }

        // Entries may remain, so queue the group again behind the others.
        log.with(|state| state.request_settle(group));
    }

    /// Whether the settler would trim the group as soon as this job ends. On a slow disk, a job's
    /// cycles can take many seconds, in which the group would only grow.
    fn delays_trim(&self, group: GroupId) -> bool {
        let is_background = self.writers.is_some();
        let is_due = self.log.with(|state| state.is_trim_due(group));
        is_background && is_due && SegmentDeletion::may_begin(&self.log)
    }

    /// Returns how many entries the next cycle may take. The limit grows as settling lags, like the
    /// size of the writes.
    fn entries_max(&self) -> usize {
        match self.log.scheduler.jobs_max(WorkKind::Settling) {
            Some(factor) if self.disk_job.is_paced() => factor as usize * PACED_CYCLE_ENTRIES_MAX,
            _ => usize::MAX,
        }
    }

    /// Runs one cycle, and returns whether settling may continue. If a file was missing, it is
    /// recreated, and the caller must plan the cycle again.
    pub(super) async fn run_cycle(&mut self, hold: &GroupHold, mut cycle: SettleCycle) -> bool {
        assert_eq!(hold.group(), cycle.group, "only the holder writes");
        let log = &self.log.clone();

        // A bulk write may have failed meanwhile. A later flush of its file would prove nothing.
        if log.with(|state| state.disk.is_fenced()) {
            return false;
        }

        let group = cycle.group;
        self.update_urgency(&cycle);
        if cycle.placed_end.is_none() {
            // This cycle moves the segment's end, and bulk writes must resume from the new end.
            log.with(|state| state.leave_bulk(group));
        }

        let checkpoint = log.checkpoints.with(|checkpoints| checkpoints.checkpoint(group));
        cycle.map.checkpoint = checkpoint.or(cycle.map.checkpoint);

        let settled = match self.write_cycle(&mut cycle).await {
            Ok(()) => {
                log.with(|state| state.apply_settle_cycle(group, cycle.map));
                if log.with(|state| state.resume_bulk(group, log.timestamp_now())) {
                    log.wake.bulk.notify();
                }
                log.wake.events.notify();
                Ok(())
            }
            Err(error) if error.is_missing() => {
                let is_placed = cycle.placed_end.is_some();
                let placed_end = if is_placed { cycle.map.file_bytes } else { 0 };
                recreate_missing_files(log, hold, error, placed_end).await
            }
            failed => failed,
        };

        if let Err(error) = &settled {
            log.handle_write_error("settle", error);
        }
        settled.is_ok()
    }

    /// Writes and flushes a cycle's data and its map. The files stay open in the cache for the next
    /// cycle, unless the segment is sealed.
    async fn write_cycle(&mut self, cycle: &mut SettleCycle) -> Result<(), Error> {
        let log = &self.log.clone();
        self.set_writing(true);
        if cycle.creates_dir {
            create_dir_durably(&log.rt, &cycle.dir).await?;
        }

        let block_bytes = log.with(|state| state.block_bytes);
        let id = cycle.map.id();
        // Take the files out of the cache, so that a cycle that fails closes them.
        let map_file = log.with(|state| state.cache.write_files.take_map(id));

        let mut segment_file = None;
        let mut changes_segment = false;
        let mut placed_bytes = 0;
        if cycle.placed_end.is_some() {
            placed_bytes = cycle.data_bytes();
            cycle.add_placed_to_map(block_bytes);
        } else {
            changes_segment =
                cycle.creates_segment || cycle.seals || cycle.new_file_bytes(block_bytes) > 0;
            let io_error =
                |cycle: &SettleCycle, e| Error::io("write segment", &cycle.segment_path(), e);
            segment_file = log.with(|state| state.cache.write_files.take(id).segment);
            if segment_file.is_none() && changes_segment {
                let opened = open_segment(log, cycle).await;
                segment_file = Some(opened.map_err(|e| io_error(cycle, e))?);
            }

            let written = self.write_data(cycle, segment_file.as_ref(), block_bytes).await;
            written.map_err(|e| io_error(cycle, e))?;
        }

        let disk_job = self.disk_job.clone();
        let turn = disk_job.next_turn(DiskOperation::Metadata, placed_bytes).await;

        // Only the flushes remain, so the next job may start to write.
        self.set_writing(false);
        let changed_segment = if changes_segment { segment_file.as_ref() } else { None };
        let map_file = turn.run(flush_cycle(log, cycle, changed_segment, map_file)).await?;

        if !cycle.seals {
            log.with(|state| {
                state.cache.write_files.put_map(id, map_file);
                if let Some(segment_file) = segment_file {
                    state.cache.write_files.put_segment(id, segment_file);
                }
            });
        }
        Ok(())
    }

    /// Writes a segment's new bytes in paced steps, without a flush, and adds them to the map.
    async fn write_data(
        &self,
        cycle: &mut SettleCycle,
        file: Option<&File>,
        block_bytes: u32,
    ) -> io::Result<()> {
        let log = &self.log;
        let block_bytes = file.map_or(block_bytes, |file| file.alignment().max(block_bytes));
        let mut position = round_down(cycle.map.file_bytes, u64::from(block_bytes));
        let file_end = cycle.map.file_bytes + cycle.new_file_bytes(block_bytes);

        let id = cycle.map.id();
        log.with(|state| state.cache.blocks.evict_from(id, cycle.map.settled_bytes));

        let mut data = CycleData::take_from(cycle);
        while cycle.map.file_bytes < file_end {
            let file = file.expect("a segment that changes is open");
            let head = read_partial_block(log, cycle, file, block_bytes).await?;
            self.update_urgency(cycle);
            let turn = self.disk_job.next_turn(DiskOperation::Write, file_end - position).await;

            let bytes = to_usize(turn.bytes());
            let capacity = bytes.next_multiple_of(block_bytes as usize);
            let mut buf = log.with(|state| state.take_write_buffer(capacity));
            buf.set_len(0);
            buf.extend_from_slice(&head);

            let mut slice_start = log.rt.now();
            while buf.len() < bytes {
                if log.rt.now().since(slice_start) >= TIME_SLICE {
                    log.rt.yield_now().await;
                    slice_start = log.rt.now();
                }
                let step = COPY_STEP_BYTES.min(bytes - buf.len());
                data.copy_to(&mut buf, step, &mut cycle.map);
            }
            buf.pad_to(block_bytes as usize);

            let (result, mut buf) = turn.run(file.write(buf, position)).await;
            result?;

            // Neither the padding nor the head is cached. The head was not verified.
            buf.set_len(bytes);
            let written = WrittenBuffer { buf, position, uncached_bytes: head.len() };
            log.with(|state| {
                state.finish_write_buffer(id, written);
                state.stats.settled_bytes_written += to_u64(bytes - head.len());
            });
            position += to_u64(bytes);
        }

        data.finish(cycle);
        Ok(())
    }

    /// Suspends the pacing while the group's batches bypass the journal, or wait to do so.
    fn update_urgency(&self, cycle: &SettleCycle) {
        let is_for_bulk_writes =
            self.log.with(|state| state.group(cycle.group).is_ok_and(GroupState::settles_for_runs));
        let is_awaited = is_for_bulk_writes || self.writers.is_none();
        self.disk_job.set_urgency(if is_awaited { Urgency::Awaited } else { Urgency::Background });
    }

    /// Adds this job to the settler's count of writers, or removes it and wakes the settler.
    fn set_writing(&mut self, is_writing: bool) {
        if self.is_writing == is_writing {
            return;
        }
        self.is_writing = is_writing;

        let Some(writers) = &self.writers else {
            return;
        };
        if is_writing {
            writers.with(|count| *count += 1);
        } else {
            writers.with(|count| *count -= 1);
            self.log.wake.settle.notify();
        }
    }
}

impl Drop for SettleJob {
    fn drop(&mut self) {
        self.set_writing(false);
    }
}

/// Makes a cycle durable: first its segment, and then its map. Returns the map's file.
async fn flush_cycle(
    log: &Log,
    cycle: &mut SettleCycle,
    changed_segment: Option<&File>,
    open_map: Option<File>,
) -> Result<File, Error> {
    let flushed = match changed_segment {
        Some(file) if cycle.seals => seal_segment_file(file, cycle.end_position).await,
        Some(file) => file.sync_data().await,
        None => Ok(()),
    };
    flushed.map_err(|e| Error::io("write segment", &cycle.segment_path(), e))?;

    // Check this before the map is written, because startup drops all entries from the journal that
    // the map lists.
    if !cycle.creates_segment {
        check_still_linked(log, &cycle.segment_path(), cycle.map.file_bytes).await?;
    }

    let path = cycle.map_path();
    let was_open = open_map.is_some();
    let written = write_map(log, cycle, open_map, &path).await;
    let map_file = written.map_err(|e| Error::io("write segment map", &path, e))?;
    if was_open {
        check_still_linked(log, &path, cycle.map.file.end).await?;
    }
    Ok(map_file)
}

/// Opens the cycle's segment file for appending, or creates it empty if the segment is new.
async fn open_segment(log: &Log, cycle: &SettleCycle) -> io::Result<File> {
    let path = &cycle.segment_path();
    if !cycle.creates_segment {
        return open_to_append(&log.rt, path, cycle.map.file_bytes).await;
    }

    // A failed cycle may have left a valid map, which startup would trust after the segment was
    // emptied.
    let remove_map = async {
        match log.rt.remove_file(&cycle.map_path()).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => log.rt.sync_dir(&cycle.dir).await,
        }
    };
    create_or_truncate(&log.rt, path, remove_map).await
}

/// Checks that the file at `path` exists and has at least `bytes_min`. Writes to an open file
/// succeed even after it was deleted or replaced, and would then be lost.
async fn check_still_linked(log: &Log, path: &Path, bytes_min: u64) -> Result<(), Error> {
    let length = async { log.rt.open(path, OpenMode::Read).await?.bytes().await };
    let error = match length.await {
        Ok(length) if length < bytes_min => {
            io::Error::new(io::ErrorKind::NotFound, "a shorter file has replaced it")
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => error,
        // Other errors, such as a lack of file descriptors, prove nothing about the file, and must
        // not fence the log.
        _ => return Ok(()),
    };
    Err(Error::io("find settled file", path, error))
}

/// Returns the bytes in the last, partly filled block of a segment's file, with which the next
/// write must begin.
///
/// Such a block exists if the file was written with a smaller alignment. Rewriting the same bytes
/// is harmless even if the write is torn. Lost bytes are reported, and replaced by zeros.
async fn read_partial_block(
    log: &Log,
    cycle: &SettleCycle,
    file: &File,
    block_bytes: u32,
) -> io::Result<Vec<u8>> {
    let map = &cycle.map;
    let head = round_down(map.file_bytes, u64::from(block_bytes))..map.file_bytes;
    if head.is_empty() {
        return Ok(Vec::new());
    }

    let buf = AlignedBuf::uninitialised(block_bytes as usize);
    let mut lost_blocks = Vec::new();
    let (result, buf) = read_zeroing_bad_blocks(file, buf, head.start, &mut lost_blocks).await;
    result?;

    let bytes = to_usize(head.end - head.start);
    if !lost_blocks.is_empty() || buf.len() < bytes {
        log.report_unreadable(map, map.offsets_in(head.start, head.end));
    }

    let mut data = buf.get(..bytes).unwrap_or(&buf).to_vec();
    data.resize(bytes, 0);
    Ok(data)
}

/// Appends a record to the map file, or rewrites the whole map, and flushes it. Returns the map's
/// file.
async fn write_map(
    log: &Log,
    cycle: &mut SettleCycle,
    open_file: Option<File>,
    path: &Path,
) -> io::Result<File> {
    let block_bytes = log.with(|state| state.block_bytes);
    let rt = &log.rt;
    if cycle.seals || (!cycle.creates_segment && cycle.map.is_bloated()) {
        return replace_map(rt, &mut cycle.map, path, block_bytes).await;
    }

    let file = match open_file {
        Some(file) => file,
        None => open_or_create(rt, path, cycle.creates_segment).await?,
    };
    let block_bytes = block_bytes.max(file.alignment());
    if !cycle.map.file.end.is_multiple_of(u64::from(block_bytes)) {
        // The map's records were written with a smaller alignment, so none can be appended.
        return replace_map(rt, &mut cycle.map, path, block_bytes).await;
    }

    let encoded = cycle.map.encode_delta(block_bytes);
    let bytes = to_u64(encoded.buf.len());
    let position = encoded.position;
    file.write(encoded.buf, position).await.0?;
    file.sync_data().await?;
    if cycle.creates_segment {
        rt.sync_dir(&cycle.dir).await?;
    }

    cycle.map.on_record_written(bytes, position);
    Ok(file)
}
