//! The tasks that move committed entries from the journal's memory into segments.
//!
//! One dispatcher starts a job for each group that is due, a bounded number at a time; at most one
//! job works on a group. Any other task that needs a group takes it with [`Log::hold`].

use std::io;
use std::ops::Range;
use std::path::Path;

use corelog_base::{GroupId, LogIndex};
use corelog_rt::{AlignedBuf, File, OpenMode};

use super::cycle::Cycle;
use super::reflush::reflush;
use super::slices::write_data;
use crate::codec::{count, index, round_down};
use crate::disk::bad_blocks::read_around;
use crate::disk::files::{create_or_empty, open_or_create, open_to_append, seal};
use crate::disk::folders::make_folder;
use crate::segment::map_file::replace_map;
use crate::state::core::Core;
use crate::state::holds::Hold;
use crate::{Error, Log};

/// Cycles of a group before others have their turn.
const CYCLES_MAX: u32 = 8;

impl Core {
    fn committed(&self, group: GroupId) -> LogIndex {
        self.groups.get(&group).map_or(LogIndex(0), |g| g.committed)
    }
}

impl Log {
    /// Settles what has been committed. On a full disk it waits for the monitor's sign; on any
    /// other failure the log is fenced.
    pub(crate) async fn settle(&self, hold: &Hold) {
        if let Err(error) = reflush(self, hold).await {
            return self.failed("settle", &error);
        }
        let now = self.stamp();
        let begun_at = self.with(|c| c.committed(hold.group()));
        let mut least = 0;
        for _ in 0..CYCLES_MAX {
            while let Some(progress) = self.with(|c| c.run_before_cycle(hold.group())) {
                progress.await;
            }
            let Some(cycle) = self.with(|c| c.plan(hold.group(), now)) else {
                return;
            };
            // What came meanwhile waits for more: two flushes are its price, whatever its size.
            let bytes = cycle.data_bytes();
            let is_later = cycle.map.settled.index >= begun_at;
            if is_later && bytes < least && !cycle.seals && !cycle.is_new {
                return;
            }
            least = (bytes / 2).min(self.with(|c| c.options.settle_bytes));
            if !self.run_cycle(hold, cycle).await {
                return;
            }
        }
        // What came meanwhile waits its turn.
        self.with(|c| c.ask(hold.group()));
    }

    /// Whether the group may go on. Where a file was missing, another one has taken its place, and the cycle is to be
    /// planned again.
    pub(crate) async fn run_cycle(&self, hold: &Hold, mut cycle: Cycle) -> bool {
        // A run may have failed meanwhile. No later flush of its file proves anything.
        if self.with(|c| c.disk.is_fenced()) {
            return false;
        }
        let group = cycle.group;
        if cycle.placed.is_none() {
            // The segment's end moves, and runs go on from the new one.
            self.with(|c| c.leave_bulk(group));
        }
        cycle.map.checkpoint = self
            .checkpoints
            .with(|c| c.checkpoint(group))
            .or(cycle.map.checkpoint);
        let settled = match self.write_cycle(&mut cycle).await {
            Ok(()) => {
                self.with(|c| c.apply_cycle(group, cycle.map));
                if self.with(|c| c.resume_bulk(group, self.stamp())) {
                    self.wake.bulk.notify();
                }
                self.wake.events.notify();
                Ok(())
            }
            Err(error) if error.is_missing() => {
                let placed_end = cycle.placed.as_ref().map_or(0, |_| cycle.map.bytes);
                self.replace_missing(hold, error, placed_end).await
            }
            failed => failed,
        };
        if let Err(error) = &settled {
            self.failed("settle", error);
        }
        settled.is_ok()
    }

    async fn write_cycle(&self, cycle: &mut Cycle) -> Result<(), Error> {
        if cycle.is_first {
            make_folder(&self.rt, &cycle.folder).await?;
        }
        let block = self.with(|c| c.block);
        let id = cycle.map.id();
        // A cycle that fails closes its files.
        let map = self.with(|c| c.cache.written.take_map(id));
        let mut segment = None;
        if cycle.placed.is_some() {
            cycle.advance_placed(block);
        } else {
            let open = self.with(|c| c.cache.written.take(id).segment);
            let path = cycle.segment();
            segment = write_segment(self, cycle, (open, &path), block)
                .await
                .map_err(|e| Error::io("write segment", &path, e))?;
        }
        // Before the map, on whose word a start drops these entries from the journal.
        if !cycle.is_new {
            check_named(self, &cycle.segment(), cycle.map.bytes).await?;
        }
        let path = cycle.map_path();
        let is_kept_open = map.is_some();
        let map = write_map(self, cycle, (map, &path), block).await;
        let map = map.map_err(|e| Error::io("write segment map", &path, e))?;
        if is_kept_open {
            check_named(self, &path, cycle.map.file.end).await?;
        }
        if !cycle.seals {
            self.with(|c| {
                c.cache.written.put_map(id, map);
                if let Some(segment) = segment {
                    c.cache.written.put_segment(id, segment);
                }
            });
        }
        Ok(())
    }
}

/// Writes and flushes a segment's new bytes. The file, if it is open at the end.
async fn write_segment(
    log: &Log,
    cycle: &mut Cycle,
    (mut open, path): (Option<File>, &Path),
    block: u32,
) -> io::Result<Option<File>> {
    let has_work = cycle.is_new || cycle.seals || cycle.file_bytes(block) > 0;
    if open.is_none() && has_work {
        open = Some(open_segment(log, cycle, path).await?);
    }
    let block = open.as_ref().map_or(block, |f| f.alignment().max(block));
    let position = round_down(cycle.map.bytes, u64::from(block));
    let head = match &open {
        Some(file) if position < cycle.map.bytes => {
            let (head, is_whole) = read_head(file, position..cycle.map.bytes, block).await?;
            if !is_whole {
                let lost = cycle.map.offsets_in(position, cycle.map.bytes);
                log.report_unreadable(&cycle.map, lost);
            }
            head
        }
        _ => Vec::new(),
    };
    let room = head.len() + index(cycle.data_bytes()) + block as usize;
    let mut buf = cycle.data(log.with(|c| c.buffers.take(room)), &head, block);
    let file_bytes = cycle.advance(&buf[head.len()..], block);
    let mut result = Ok(());
    if has_work && let Some(file) = open.take() {
        if file_bytes > 0 {
            buf.set_len((head.len() + file_bytes).next_multiple_of(block as usize));
            (result, buf) = write_data(log, (cycle.group, &file), buf, position).await;
        }
        if result.is_ok() {
            result = if cycle.seals {
                seal(&file, cycle.end).await
            } else {
                file.sync_data().await
            };
        }
        open = Some(file);
    }
    log.with(|c| {
        c.stats.settled_bytes_written += count(file_bytes);
        c.buffers.give(buf);
    });
    result.map(|()| open)
}

async fn open_segment(log: &Log, cycle: &Cycle, path: &Path) -> io::Result<File> {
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
/// nothing if that is torn. False if the file has lost something of it: zeros take its place.
async fn read_head(file: &File, head: Range<u64>, block: u32) -> io::Result<(Vec<u8>, bool)> {
    let (buf, mut lost) = (AlignedBuf::uncleared(block as usize), Vec::new());
    let (result, buf) = read_around(file, buf, head.start, &mut lost).await;
    result?;
    let bytes = index(head.end - head.start);
    let is_whole = lost.is_empty() && buf.len() >= bytes;
    let mut found = buf.get(..bytes).unwrap_or(&buf).to_vec();
    found.resize(bytes, 0);
    Ok((found, is_whole))
}

/// Writes and flushes a map's new record, or all of it again. The file that has it.
async fn write_map(
    log: &Log,
    cycle: &mut Cycle,
    (open, path): (Option<File>, &Path),
    block: u32,
) -> io::Result<File> {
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
    let (bytes, position) = (count(encoded.buf.len()), encoded.position);
    file.write(encoded.buf, position).await.0?;
    file.sync_data().await?;
    if cycle.is_new {
        rt.sync_dir(&cycle.folder).await?;
    }
    cycle.map.written(bytes, position);
    Ok(file)
}

/// Starts jobs for groups that are due, until the log closes.
pub(crate) async fn settle_due(log: Log) {
    loop {
        if log.with(|c| c.disk.is_stopping()) {
            return;
        }
        while let Some(hold) = log.with(|c| {
            c.ask_under_pressure();
            c.pop_due()
        }) {
            let worker = log.clone();
            log.start(async move {
                worker.settle(&hold).await;
                worker.trim_files(&hold).await;
                worker.release_hold(hold);
            });
        }
        if log.with(|c| c.journal.release_due().is_some()) {
            log.wake.release.notify();
        }
        log.wake.settle.notified().await;
    }
}
