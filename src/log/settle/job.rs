//! Moves the committed entries of one group from the journal's memory into its segments.
//!
//! At most one job works on a group. Any other task that needs the group takes it with [`Log::hold`].

use std::io;
use std::path::Path;

use corelog_base::LogIndex;
use corelog_rt::{AlignedBuf, File, OpenMode, Shared};

use super::cycle::{Cycle, CycleData};
use super::missing_files::replace_missing;
use super::reflush::reflush;
use crate::codec::{count, index, round_down};
use crate::disk::bad_blocks::read_around;
use crate::disk::files::{create_or_empty, open_or_create, open_to_append, seal};
use crate::disk::folders::make_folder;
use crate::scheduler::{DiskJob, Operation, TIME_SLICE, Urgency, WorkKind};
use crate::segment::map_file::replace_map;
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::{Error, Log};

/// Cycles of a group before others have their turn.
const CYCLES_MAX: u32 = 8;
/// Planning a cycle and freeing its entries are one step each, which takes about 0.1 µs per entry.
const PACED_ENTRIES_MAX: usize = 2_048;
/// A job looks at the clock each time it has copied this much. A multiple of every alignment.
const COPY_STEP_BYTES: usize = 64 << 10;

/// How many of the settler's jobs still have data to write in their present cycle.
pub(super) type WriterCount = Shared<u32>;

/// The settling of one group, by a task that has the group's [`Hold`].
pub(crate) struct SettleJob {
    log: Log,
    disk: DiskJob,
    /// Some if the settler has started this job, so that nobody waits for it. None if it is awaited.
    writers: Option<WriterCount>,
    /// This job counts among the `writers` now.
    is_writing: bool,
}

impl SettleJob {
    /// A job that runs at full speed, because its caller waits for it.
    pub(crate) fn awaited(log: &Log) -> Self {
        Self {
            log: log.clone(),
            disk: log
                .scheduler
                .job(WorkKind::Settling, None, Urgency::Awaited),
            writers: None,
            is_writing: false,
        }
    }

    /// A job that the scheduler paces, until another task needs its group.
    pub(super) fn in_background(log: &Log, hold: &Hold, writers: WriterCount) -> Self {
        let mut job = Self {
            log: log.clone(),
            disk: log
                .scheduler
                .job(WorkKind::Settling, Some(hold.group()), Urgency::Background),
            writers: Some(writers),
            is_writing: false,
        };
        job.set_writing(true);
        job
    }

    /// Settles what has been committed. On a full disk it waits for the monitor's sign; on any
    /// other failure the log is fenced.
    pub(crate) async fn settle(mut self, hold: &Hold) {
        let log = &self.log.clone();
        let group = hold.group();
        if let Err(error) = reflush(log, hold).await {
            return log.failed("settle", &error);
        }
        let last_due = log.with(|c| c.groups.get(&group).map_or(LogIndex(0), |g| g.committed));
        let mut bytes_min = 0;
        for _ in 0..CYCLES_MAX {
            while let Some(progress) = log.with(|c| c.run_before_cycle(group)) {
                progress.await;
            }
            let now = log.stamp();
            let Some(cycle) = log.with(|c| Cycle::plan_up_to(c, group, now, self.entries_max()))
            else {
                return;
            };
            // Entries that came meanwhile wait for more, because any cycle costs two flushes. A paced
            // job always leaves them, or else one busy group would keep it going for ever.
            let bytes = cycle.data_bytes();
            let is_all_new = cycle.map.settled.index >= last_due;
            let may_wait = is_all_new && !cycle.seals && !cycle.is_new;
            if may_wait && (bytes < bytes_min || self.disk.is_paced()) {
                return;
            }
            bytes_min = (bytes / 2).min(log.with(|c| c.options.settle_bytes));
            if !self.run_cycle(hold, cycle).await {
                return;
            }
            if self.disk.is_paced() && log.with(|c| c.has_hold_waiters(group)) {
                break;
            }
        }
        // What came meanwhile waits its turn.
        log.with(|c| c.ask(group));
    }

    /// How many entries the next cycle may take. It grows with the lag, as pieces do.
    fn entries_max(&self) -> usize {
        let factor = self.log.scheduler.jobs_max(WorkKind::Settling);
        let factor = factor.filter(|_| self.disk.is_paced());
        factor.map_or(usize::MAX, |factor| factor as usize * PACED_ENTRIES_MAX)
    }

    /// Runs one cycle, and returns whether the group may go on. Where a file was missing, another
    /// one has taken its place, and the cycle is to be planned again.
    pub(super) async fn run_cycle(&mut self, hold: &Hold, mut cycle: Cycle) -> bool {
        assert_eq!(hold.group(), cycle.group, "only the holder writes");
        let log = &self.log.clone();
        // A run may have failed meanwhile. No later flush of its file proves anything.
        if log.with(|c| c.disk.is_fenced()) {
            return false;
        }
        let group = cycle.group;
        self.update_urgency(&cycle);
        if cycle.placed.is_none() {
            // The segment's end moves, and runs go on from the new one.
            log.with(|c| c.leave_bulk(group));
        }
        let checkpoint = log.checkpoints.with(|c| c.checkpoint(group));
        cycle.map.checkpoint = checkpoint.or(cycle.map.checkpoint);
        let settled = match self.write_cycle(&mut cycle).await {
            Ok(()) => {
                log.with(|c| c.apply_cycle(group, cycle.map));
                if log.with(|c| c.resume_bulk(group, log.stamp())) {
                    log.wake.bulk.notify();
                }
                log.wake.events.notify();
                Ok(())
            }
            Err(error) if error.is_missing() => {
                let placed_end = cycle.placed.as_ref().map_or(0, |_| cycle.map.bytes);
                replace_missing(log, hold, error, placed_end).await
            }
            failed => failed,
        };
        if let Err(error) = &settled {
            log.failed("settle", error);
        }
        settled.is_ok()
    }

    async fn write_cycle(&mut self, cycle: &mut Cycle) -> Result<(), Error> {
        let log = &self.log.clone();
        self.set_writing(true);
        if cycle.is_first {
            make_folder(&log.rt, &cycle.folder).await?;
        }
        let block = log.with(|c| c.block);
        let id = cycle.map.id();
        // A cycle that fails closes its files.
        let map = log.with(|c| c.cache.written.take_map(id));
        let mut segment = None;
        let mut is_changed = false;
        let mut placed_bytes = 0;
        if cycle.placed.is_some() {
            placed_bytes = cycle.data_bytes();
            cycle.advance_placed(block);
        } else {
            is_changed = cycle.is_new || cycle.seals || cycle.file_bytes(block) > 0;
            let failed = |cycle: &Cycle, e| Error::io("write segment", &cycle.segment(), e);
            segment = log.with(|c| c.cache.written.take(id).segment);
            if segment.is_none() && is_changed {
                segment = Some(
                    open_segment(log, cycle)
                        .await
                        .map_err(|e| failed(cycle, e))?,
                );
            }
            let written = self.write_data(cycle, segment.as_ref(), block).await;
            written.map_err(|e| failed(cycle, e))?;
        }
        let disk = self.disk.clone();
        let turn = disk.turn(Operation::Metadata, placed_bytes).await;
        self.set_writing(false);
        let changed_segment = segment.as_ref().filter(|_| is_changed);
        let map = turn
            .run(flush_cycle(log, cycle, changed_segment, map))
            .await?;
        if !cycle.seals {
            log.with(|c| {
                c.cache.written.put_map(id, map);
                if let Some(segment) = segment {
                    c.cache.written.put_segment(id, segment);
                }
            });
        }
        Ok(())
    }

    /// Writes a segment's new bytes piece by piece, without a flush, and brings the map up to them.
    async fn write_data(
        &self,
        cycle: &mut Cycle,
        file: Option<&File>,
        block: u32,
    ) -> io::Result<()> {
        let log = &self.log;
        let block = file.map_or(block, |file| file.alignment().max(block));
        let mut position = round_down(cycle.map.bytes, u64::from(block));
        let file_bytes = cycle.file_bytes(block);
        let file_end = cycle.map.bytes + file_bytes;
        let mut data = CycleData::take(cycle);
        while cycle.map.bytes < file_end {
            let file = file.expect("a segment that changes is open");
            let head = read_head(log, cycle, file, block).await?;
            self.update_urgency(cycle);
            let turn = self.disk.turn(Operation::Write, file_end - position).await;
            let bytes = index(turn.bytes());
            let mut buf = log.with(|c| c.buffers.take(bytes.next_multiple_of(block as usize)));
            buf.set_len(0);
            buf.extend_from_slice(&head);
            let mut slice_began = log.rt.now();
            while buf.len() < bytes {
                if log.rt.now().since(slice_began) >= TIME_SLICE {
                    log.rt.yield_now().await;
                    slice_began = log.rt.now();
                }
                let step = COPY_STEP_BYTES.min(bytes - buf.len());
                data.copy_to(&mut buf, step, &mut cycle.map);
            }
            buf.pad_to(block as usize);
            let (result, buf) = turn.run(file.write(buf, position)).await;
            log.with(|c| c.buffers.give(buf));
            result?;
            position += count(bytes);
        }
        log.with(|c| c.stats.settled_bytes_written += file_bytes);
        data.finish(cycle);
        Ok(())
    }

    /// Suspends the pacing while the group's batches go around the journal, or wait to do so.
    fn update_urgency(&self, cycle: &Cycle) {
        let is_for_runs = self
            .log
            .with(|c| c.group(cycle.group).is_ok_and(Group::settles_for_runs));
        let is_awaited = is_for_runs || self.writers.is_none();
        self.disk.set_urgency(if is_awaited {
            Urgency::Awaited
        } else {
            Urgency::Background
        });
    }

    fn set_writing(&mut self, is_writing: bool) {
        let was_writing = std::mem::replace(&mut self.is_writing, is_writing);
        let Some(writers) = self.writers.as_ref().filter(|_| was_writing != is_writing) else {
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
    cycle: &mut Cycle,
    changed_segment: Option<&File>,
    open_map: Option<File>,
) -> Result<File, Error> {
    let flushed = match changed_segment {
        Some(file) if cycle.seals => seal(file, cycle.end).await,
        Some(file) => file.sync_data().await,
        None => Ok(()),
    };
    flushed.map_err(|e| Error::io("write segment", &cycle.segment(), e))?;
    // Before the map, on whose word a start drops these entries from the journal.
    if !cycle.is_new {
        check_named(log, &cycle.segment(), cycle.map.bytes).await?;
    }
    let path = cycle.map_path();
    let is_kept_open = open_map.is_some();
    let map = write_map(log, cycle, open_map, &path).await;
    let map = map.map_err(|e| Error::io("write segment map", &path, e))?;
    if is_kept_open {
        check_named(log, &path, cycle.map.file.end).await?;
    }
    Ok(map)
}

async fn open_segment(log: &Log, cycle: &Cycle) -> io::Result<File> {
    let path = &cycle.segment();
    if !cycle.is_new {
        return open_to_append(&log.rt, path, cycle.map.bytes).await;
    }
    // A cycle that failed may have left a valid map, which a start would believe after the segment was emptied.
    let remove_map = async {
        match log.rt.remove_file(&cycle.map_path()).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => log.rt.sync_dir(&cycle.folder).await,
        }
    };
    create_or_empty(&log.rt, path, remove_map).await
}

/// Writes to an open file succeed after it was deleted or replaced. The file of that name then lacks the new `bytes`.
async fn check_named(log: &Log, path: &Path, bytes: u64) -> Result<(), Error> {
    let length = async { log.rt.open(path, OpenMode::Read).await?.bytes().await };
    let error = match length.await {
        Ok(length) if length < bytes => {
            io::Error::new(io::ErrorKind::NotFound, "a shorter file has replaced it")
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => error,
        // A lack of descriptors says nothing of the file, and must not fence the log.
        _ => return Ok(()),
    };
    Err(Error::io("find settled file", path, error))
}

/// What a segment's file has at the start of the block in which its bytes end. They end there if the file
/// had a smaller alignment when they were written. The same bytes are then written again, which harms
/// nothing if that is torn. If the file has lost them, that is reported, and zeros take their place.
async fn read_head(log: &Log, cycle: &Cycle, file: &File, block: u32) -> io::Result<Vec<u8>> {
    let map = &cycle.map;
    let head = round_down(map.bytes, u64::from(block))..map.bytes;
    if head.is_empty() {
        return Ok(Vec::new());
    }
    let buf = AlignedBuf::uncleared(block as usize);
    let mut lost = Vec::new();
    let (result, buf) = read_around(file, buf, head.start, &mut lost).await;
    result?;
    let bytes = index(head.end - head.start);
    if !lost.is_empty() || buf.len() < bytes {
        log.report_unreadable(map, map.offsets_in(head.start, head.end));
    }
    let mut found = buf.get(..bytes).unwrap_or(&buf).to_vec();
    found.resize(bytes, 0);
    Ok(found)
}

/// Writes and flushes a map's new record, or all of it again. The file that has it.
async fn write_map(
    log: &Log,
    cycle: &mut Cycle,
    open: Option<File>,
    path: &Path,
) -> io::Result<File> {
    let block = log.with(|c| c.block);
    let rt = &log.rt;
    if cycle.seals || !cycle.is_new && cycle.map.is_bloated() {
        return replace_map(rt, &mut cycle.map, path, block).await;
    }
    let file = match open {
        Some(file) => file,
        None => open_or_create(rt, path, cycle.is_new).await?,
    };
    let block = block.max(file.alignment());
    if !cycle.map.file.end.is_multiple_of(u64::from(block)) {
        // Its records were written when the file had a smaller alignment.
        return replace_map(rt, &mut cycle.map, path, block).await;
    }
    let encoded = cycle.map.encode_delta(block);
    let bytes = count(encoded.buf.len());
    let position = encoded.position;
    file.write(encoded.buf, position).await.0?;
    file.sync_data().await?;
    if cycle.is_new {
        rt.sync_dir(&cycle.folder).await?;
    }
    cycle.map.written(bytes, position);
    Ok(file)
}
