//! The two tasks of the journal. The *writer* writes one frame at a time, and the *grower* creates
//! and resizes files.

use std::io;
use std::time::Duration;

use corelog_rt::{AlignedBuf, timeout, timeout_at};

use crate::codec::to_u64;
use crate::journal::file_io::{create_journal_file, write_zeros};
use crate::journal::growth::GrowthStep;
use crate::journal::state::{FrameWrite, WriterStep};
use crate::scheduler::{THIN_FRAME_BYTES, Urgency, WorkKind};
use crate::state::log_state::LogState;
use crate::{Log, is_out_of_space};

/// The time that a closing log waits for journal space before it considers giving up.
const CLOSE_SPACE_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a frame is written again on a full disk.
const FULL_DISK_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Writes frames until the log is closed or fenced.
///
/// *Invariant:* the closing seal is the last frame. The tasks that make space end with it, so a
/// later frame could wait for ever. Items that are queued after it are dropped, as in a crash: a
/// log start, or the group records and carried entries of an unfinished release. None of them is
/// reported as flushed, and no file is overwritten for them.
pub(crate) async fn write_frames(log: Log) {
    // Whether entries have arrived while the last frame was delayed or written. If none has, the
    // clients send one request at a time, and a delay would gather nothing.
    let mut has_concurrent_appends = false;
    loop {
        let mut has_gathered = false;
        if has_concurrent_appends {
            has_gathered = delay_thin_frame(&log).await;
        }
        if log.with(|state| state.disk.is_fenced() || state.journal.is_closed()) {
            wake_tasks_to_exit(&log);
            return;
        }

        let now = log.rt.now();
        let (step, has_rolled) = log.with(|state| {
            state.fill_frame();
            let files_before = state.journal.files_in_use();
            let step = state.journal.next_writer_step(state.block_bytes, now);
            (step, state.journal.files_in_use() != files_before)
        });

        if !matches!(step, WriterStep::Idle { .. }) {
            log.update_scheduler(now);
        }
        if has_rolled {
            log.wake.release.notify();
        }

        match step {
            WriterStep::Write(frame) => {
                let running_since = frame.attachments.needs_flush.then_some(now);
                log.with(|state| state.flushes.running_since = running_since);
                write_frame(&log, frame).await;

                has_concurrent_appends = has_gathered || log.with(|state| state.journal.has_work());
                if log.with(|state| state.journal.needs_growth()) {
                    log.wake.grow.notify();
                }
            }
            WriterStep::Blocked => {
                // On a full disk, urgent items may move into a frame. The next iteration writes it.
                if log.with(LogState::overtake_backlog) {
                    continue;
                }

                log.wake.grow.notify();
                log.wake.release.notify();
                wait_for_journal_space(&log).await;
            }
            WriterStep::Idle { needs_seal: true } => {
                let seal_after = log.with(|state| state.options.journal.seal_after);
                let woken = timeout_at(&log.rt, now + seal_after, log.wake.write.notified()).await;
                if woken.is_err() {
                    log.with(|state| state.journal.seal_if_idle());
                }
            }
            WriterStep::Idle { needs_seal: false } => log.wake.write.notified().await,
        }
    }
}

/// Lets a thin frame gather entries while the disk is short of operations. Returns whether any has
/// arrived.
async fn delay_thin_frame(log: &Log) -> bool {
    let frame_bytes = || {
        log.with(|state| {
            state.fill_frame();
            state.journal.delayable_frame_bytes()
        })
    };

    let due = log.with(|state| {
        let last_started = state.journal.last_write_started();
        Some(last_started + state.disk_budget().frame_spacing.current(last_started)?)
    });
    let Some(due) = due else {
        return false;
    };

    let initial_bytes = frame_bytes();
    while frame_bytes().is_some_and(|bytes| bytes < THIN_FRAME_BYTES) && log.rt.now() < due {
        // The loop checks both the time and the frame again.
        let _ = timeout_at(&log.rt, due, log.wake.write.notified()).await;
    }
    frame_bytes() != initial_bytes
}

/// Wakes the journal's other tasks, so that they exit together with the writer.
fn wake_tasks_to_exit(log: &Log) {
    log.update_scheduler(log.rt.now());
    log.wake.grow.notify();
    log.wake.release.notify();
    log.wake.monitor.notify();
}

/// Waits until growth or a release may have made space in the journal.
///
/// A closing log waits for [`CLOSE_SPACE_TIMEOUT`] at most, and gives up unless some task is making
/// space. The caller then checks again whether the log is fenced, since that task may have failed.
async fn wait_for_journal_space(log: &Log) {
    let woken = log.wake.write.notified();
    if !log.with(|state| state.disk.is_closing()) {
        return woken.await;
    }
    if timeout(&log.rt, CLOSE_SPACE_TIMEOUT, woken).await.is_ok() {
        return;
    }

    let is_making_space = log.with(|state| {
        let is_settling = state.is_any_held() && !state.disk.is_settle_stalled();
        (is_settling || state.journal.is_growing()) && !state.disk.is_exhausted()
    });
    if !is_making_space {
        flush_and_abandon(log).await;
    }
}

/// Ends a closing log that has no space for its pending entries. Flushes the written frames first,
/// since they may contain acknowledged records.
async fn flush_and_abandon(log: &Log) {
    for file in log.with(|state| state.journal.written_files()) {
        if let Err(error) = file.sync_data().await {
            log.with(|state| state.fence(format!("flush the journal: {error}")));
        }
    }

    log.with(LogState::abandon_unwritten);
    log.wake.events.notify();
}

/// Writes one frame, and applies the result. Retries on a full disk, and fences the log after any
/// other error.
async fn write_frame(log: &Log, mut frame: FrameWrite) {
    let mut buf = frame.buf.take().expect("a frame has its buffer");
    let result = loop {
        let (result, returned_buf) = write_and_measure(log, &frame, buf).await;
        buf = returned_buf;
        let error = match result {
            Err(error) if is_out_of_space(&error) => error,
            result => break result,
        };

        if relocate_frame(log, &mut frame, to_u64(buf.len())).await {
            log.with(|state| state.record_out_of_space("extend the journal", &error));
            continue;
        }

        // Prewritten blocks need new space only if they are shared with a copy of the file.
        // Retry the same bytes at the same position.
        let may_retry = back_off_on_full_disk(log, &error).await;
        if !may_retry {
            return flush_and_abandon(log).await;
        }
    };

    let ended = log.rt.now();
    log.with(|state| {
        if let Some(duration) = state.flushes.finish_flush(ended) {
            state.recent_flushes.push(duration);
        }
    });

    let needs_settler = log.with(|state| match result {
        Ok(()) => state.complete_frame(frame, buf),
        Err(error) => {
            state.fence(format!("write journal frame: {error}"));
            false
        }
    });

    log.wake.events.notify();
    if needs_settler {
        log.wake.settle.notify();
    }
}

/// Makes one attempt to write a frame, and reports its duration to the scheduler.
async fn write_and_measure(
    log: &Log,
    frame: &FrameWrite,
    buf: AlignedBuf,
) -> (io::Result<()>, AlignedBuf) {
    let began = log.rt.now();
    let is_thin = to_u64(buf.len()) < THIN_FRAME_BYTES;
    if is_thin {
        log.with(|state| state.disk_budget().frame_spacing.begin_frame(began));
    }

    let (result, buf) = frame.try_write(buf).await;

    let ended = log.rt.now();
    log.with(|state| {
        if result.is_ok() && frame.attachments.needs_flush {
            state.disk_budget().flush_cost.record_flush(ended.since(began), ended);
            state.limit_observer.queue_clock.record_flush(ended.since(began));
        }
        state.limit_observer.queue_clock.count_wait(began, ended);
        if is_thin {
            let budget = state.disk_budget();
            budget.frame_spacing.end_frame(began, budget.flush_cost.time(), ended);
        }
    });
    if result.is_ok() {
        log.scheduler.record_frame(began..ended);
    }
    (result, buf)
}

/// Moves a frame to the free file, because the disk has no space to extend the current one. Returns
/// false if that is not possible.
async fn relocate_frame(log: &Log, frame: &mut FrameWrite, bytes: u64) -> bool {
    let Some((old_file, length)) = log.with(|state| state.journal.relocate_frame(frame, bytes))
    else {
        return false;
    };

    log.with(|state| state.journal.pause_growth());
    log.wake.release.notify();

    // This only frees space, so it may fail. Recovery skips a partial frame, and counts a complete
    // duplicate once.
    drop(old_file.set_len(length).await);
    true
}

/// Records that the disk is full, and sleeps before a retry. Returns false if the log is closing,
/// so that the frame is not retried.
async fn back_off_on_full_disk(log: &Log, error: &io::Error) -> bool {
    let closing = log.with(|state| {
        state.record_out_of_space("write journal frame", error);
        // The wait for space must not count as flush latency.
        state.flushes.running_since = None;
        state.disk.is_closing()
    });

    log.wake.events.notify();
    log.rt.sleep(FULL_DISK_RETRY_DELAY).await;
    !closing
}

/// Creates, prewrites, truncates and deletes journal files, until the log is closed or fenced.
pub(crate) async fn grow_files(log: Log) {
    let begin_job = || log.scheduler.begin_job(WorkKind::JournalGrowth, None, Urgency::Background);

    while !log.with(|state| state.disk.is_fenced() || state.journal.is_closed()) {
        let step = log.with(|state| state.journal.next_growth_step(log.rt.now()));
        let result = match step {
            GrowthStep::Nothing => {
                if log.with(|state| state.journal.may_blocked_frame_extend_file()) {
                    log.wake.write.notify();
                }

                log.wake.grow.notified().await;
                continue;
            }
            GrowthStep::Extend { file, number, from, to } => {
                let result = write_zeros(&file, from..to, &begin_job()).await;
                if result.is_ok() {
                    log.with(|state| state.journal.record_extension(number, to));
                }
                result
            }
            GrowthStep::Create { number, path } => {
                let bytes = log.with(|state| state.journal.initial_file_bytes());
                let created =
                    create_journal_file(&log.rt, &path, number, bytes, &begin_job()).await;
                match created {
                    Ok(file) => {
                        log.with(|state| state.journal.add_created_file(file));
                        Ok(())
                    }
                    Err(error) => Err(error),
                }
            }
            GrowthStep::Shorten { file, to } => file.set_len(to).await,
            GrowthStep::Remove { path } => match log.rt.remove_file(&path).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
        };

        match result {
            Ok(()) => log.wake.write.notify(),
            Err(error) if is_out_of_space(&error) => {
                // A full disk is back-pressure. Queued items keep waiting until the monitor resumes
                // growth.
                log.with(|state| {
                    state.record_out_of_space("grow the journal", &error);
                    state.journal.pause_growth();
                });
            }
            Err(error) => {
                log.with(|state| state.fence(format!("grow the journal: {error}")));
                log.wake.events.notify();
                log.wake.settle.notify();
                log.wake.release.notify();
            }
        }
    }
}
