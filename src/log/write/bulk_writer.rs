//! The tasks that write large batches directly to segments. See `state/bulk.rs`.
//!
//! One dispatcher starts a task for each group whose turn it is. The tasks don't wait for each
//! other. Their flushes reach the kernel together, which serves all waiting ones with one flush of
//! the device.
//!
//! Each file is still flushed by its own call, because Linux promises nothing about other files.

use std::collections::VecDeque;
use std::io;

use corelog_base::{GroupId, Monotonic};
use corelog_rt::{AlignedBuf, File, Notify, Shared};

use crate::Log;
use crate::codec::{round_down, to_u64};
use crate::disk::files::open_to_append;
use crate::segment::block_cache::WrittenBuffer;
use crate::segment::meta::SegmentId;
use crate::state::bulk::{BulkRun, EntryPlacement};
use crate::state::bulk_queue::TurnProgress;
use crate::state::log_state::LogState;

/// The maximum number of concurrent runs per group. One is laid out and checksummed while the disk
/// writes another.
const RUNS_IN_FLIGHT_MAX: usize = 2;

/// The result of a write, with its buffer for reuse.
type WriteCompletion = (io::Result<()>, AlignedBuf);

/// A run whose write has started.
struct RunInFlight {
    run: BulkRun,
    placements: Vec<EntryPlacement>,
    began: Monotonic,
    /// The result of the write, once it has completed.
    completion: Shared<Option<WriteCompletion>>,
}

/// Starts a writer task for each group whose turn has come, until the log closes or is fenced.
pub(crate) async fn dispatch_bulk_writers(log: Log) {
    while !log.with(|state| state.disk.is_stopping()) {
        if let Some(round) = log.with(|state| state.plan_round(&log.rt)) {
            log.rt.sleep_until(round).await;
        }

        let now = log.rt.now();
        while let Some((group, notify)) = log.with(|state| state.begin_bulk_turn(now)) {
            log.spawn(run_bulk_writer(log.clone(), group, notify));
        }
        log.wake.bulk.notified().await;
    }

    log.with(|state| state.cancel_waiting_turns());
    log.wake.write.notify();
}

/// Writes one group's runs for the length of its turn, and then passes the turn on.
async fn run_bulk_writer(log: Log, group: GroupId, notify: Notify) {
    match open_segment(&log, group).await {
        Ok((id, file)) => {
            if let Some(range) = log.with(|state| state.take_preallocation(group)) {
                // The writes succeed without it, or report the error themselves.
                drop(file.preallocate(range).await);
            }
            write_runs(&log, id, file, &notify).await;
        }
        Err(error) => fail_run(&log, group, &error),
    }

    let now = log.timestamp_now();
    let has_waiting = log.with(|state| {
        state.end_bulk_turn(group, now);
        state.fill_frame();
        state.bulk.has_waiting()
    });

    if has_waiting {
        log.wake.bulk.notify();
    }
    log.wake.write.notify();
}

/// Writes a group's runs until none is due or the group must yield.
///
/// Results are applied in order, whichever write completes first. So the journal never refers to a
/// run after a failed one. No write is in flight when this returns, so the segment's next writer
/// has it alone.
async fn write_runs(log: &Log, id: SegmentId, file: File, notify: &Notify) {
    let group = id.group;
    let mut in_flight: VecDeque<RunInFlight> = VecDeque::new();
    let mut progress = TurnProgress::Starting;
    loop {
        while let Some(oldest) = in_flight.front()
            && let Some((result, buf)) = oldest.completion.with(Option::take)
            && let Some(pending) = in_flight.pop_front()
        {
            finish_run(log, id, pending, result, buf);
            if in_flight.is_empty() {
                progress = TurnProgress::BetweenRuns;
            }
        }

        let now = log.timestamp_now();
        if in_flight.len() < RUNS_IN_FLIGHT_MAX
            && let Some(run) = log.with(|state| state.next_run(group, progress, now))
            && let Some(pending) = start_run(log, group, run, &file, notify)
        {
            in_flight.push_back(pending);
            progress = TurnProgress::RunInFlight;
        } else if in_flight.is_empty() {
            return;
        } else {
            notify.notified().await;
        }
    }
}

/// Starts to write a run. Returns None if the group had to fall back to the journal.
fn start_run(
    log: &Log,
    group: GroupId,
    run: BulkRun,
    file: &File,
    notify: &Notify,
) -> Option<RunInFlight> {
    let block_bytes = log.with(|state| u64::from(state.block_bytes.max(file.alignment())));
    let position = run.start.position - to_u64(run.start.tail.len());
    if position != round_down(run.start.position, block_bytes) {
        // The file had another alignment when its last bytes were written. The start of the run's
        // first block is not in memory, and would be lost. Going through the journal lets the
        // settler complete that block.
        log.with(|state| state.leave_bulk(group));
        return None;
    }

    let mut buf = log.with(|state| state.take_write_buffer(run.buffer_bytes()));
    let (placements, end) = run.lay_out(&mut buf, block_bytes);
    log.with(|state| state.record_run_started(group, end));

    #[cfg(debug_assertions)]
    let placements = if crate::planted::is_enabled(crate::planted::PlantedBug::RefersEarly) {
        log.with(|state| state.complete_run(group, &run, placements, log.rt.now()));
        log.wake.write.notify();
        Vec::new()
    } else {
        placements
    };

    let writing = file.commit(buf, position);
    let completion = Shared::new(None);
    let completion_slot = completion.clone();
    let notify = notify.clone();
    log.spawn(async move {
        let written = writing.await;
        completion_slot.with(|slot| *slot = Some(written));
        notify.notify();
    });

    Some(RunInFlight { run, placements, began: log.rt.turn_time(), completion })
}

/// Applies the result of a run's write, and caches or recycles its buffer.
fn finish_run(
    log: &Log,
    id: SegmentId,
    pending: RunInFlight,
    result: io::Result<()>,
    buf: AlignedBuf,
) {
    let group = id.group;
    if let Err(error) = result {
        return fail_run(log, group, &error);
    }

    let bytes = to_u64(buf.len());
    let now = log.rt.now();
    log.with(|state| {
        cache_run(state, id, &pending.run, buf);
        state.record_run_time(pending.began, now);

        let journaled = pending.run.journaled_bytes.min(bytes);
        state.stats.settled_bytes_written += journaled;
        state.stats.bulk_catch_ups += u64::from(journaled > 0);
        state.stats.bulk_bytes_written += bytes - journaled;
        state.complete_run(group, &pending.run, pending.placements, now);
    });
    log.wake.write.notify();
}

/// Passes the buffer of a written run to the block cache. The block ends with the run's last batch,
/// so that no reader has to join two blocks.
fn cache_run(state: &mut LogState, id: SegmentId, run: &BulkRun, mut buf: AlignedBuf) {
    let start = &run.start;
    let position = start.position - to_u64(start.tail.len());
    state.cache.blocks.evict_from(id, start.position);

    // An earlier run has cached the tail. A settle cycle has left it only in the map.
    let earlier_block = state.cache.blocks.block_at(id, position);
    let is_tail_cached = earlier_block.is_some_and(|block| block.end == start.position);

    buf.set_len(run.buffer_bytes());
    let written = WrittenBuffer {
        buf,
        position,
        uncached_bytes: if is_tail_cached { start.tail.len() } else { 0 },
    };
    state.finish_write_buffer(id, written);
}

/// Handles a failed run, and wakes the journal writer and the receiver of events.
fn fail_run(log: &Log, group: GroupId, error: &io::Error) {
    log.with(|state| state.handle_failed_run(group, error));
    log.wake.write.notify();
    log.wake.events.notify();
}

/// Opens the group's newest segment for writing, or returns the cached handle.
///
/// No other task opens it during the group's turn, because settling placed entries writes only
/// maps.
async fn open_segment(log: &Log, group: GroupId) -> io::Result<(SegmentId, File)> {
    let newest = log.with(|state| {
        let group_state = state.groups.get(&group)?;
        let map = group_state.segments.newest_map()?;
        let cursor = group_state.bulk.as_ref().and_then(|bulk| bulk.cursor.as_ref());
        let end = cursor.map_or(map.file_bytes, |cursor| cursor.position);
        Some((map.id(), group_state.segments.dir(), end))
    });
    let (id, dir, end) = newest.ok_or(io::ErrorKind::NotFound)?;

    if let Some(file) = log.with(|state| state.cache.write_files.use_segment(id)) {
        return Ok((id, file));
    }

    let path = dir.segment_path(id.base_offset, id.generation);
    let file = open_to_append(&log.rt, &path, end).await?;
    log.with(|state| state.cache.write_files.put_segment(id, file.clone()));
    Ok((id, file))
}
