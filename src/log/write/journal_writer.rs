//! The tasks of the journal: one writes frames, one flush cycle in flight; one prewrites files.

use std::io;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::timeout;

use crate::codec::count;
use crate::journal::file_io::{create, write_once, write_zeros};
use crate::journal::growth::Grow;
use crate::journal::state::{Frame, Next};
use crate::scheduler::{Urgency, WorkKind};
use crate::state::core::Core;
use crate::{Log, is_full};

/// How long a log that is closing waits for room in the journal.
const CLOSE_AFTER: Duration = Duration::from_secs(3);
/// How long a frame waits for room on the disk before it is tried again.
const REPEAT_AFTER: Duration = Duration::from_millis(200);

/// Writes frames until the log is closed or fenced.
pub(crate) async fn write_frames(log: Log) {
    loop {
        if log.with(|c| c.disk.is_fenced()) {
            end(&log);
            return;
        }
        let now = log.rt.now();
        let next = log.with(|c| {
            c.fill();
            let files = c.journal.files_in_use();
            let next = c.journal.next(c.block, now);
            (next, c.journal.files_in_use() != files)
        });
        let (next, rolled) = next;
        if !matches!(next, Next::Idle { .. }) {
            log.update_scheduler(now);
        }
        if rolled {
            log.wake.release.notify();
        }
        match next {
            Next::Frame(frame) => {
                log.with(|c| c.flushes.running = frame.attached.flush.then_some(now));
                write(&log, frame, now).await;
                if log.with(|c| c.journal.wants_growth()) {
                    log.wake.grow.notify();
                }
            }
            Next::Blocked if log.with(Core::overtake) => {}
            Next::Blocked => {
                log.wake.grow.notify();
                log.wake.release.notify();
                wait_for_room(&log).await;
            }
            Next::Idle { seal: true } => {
                let after = log.with(|c| c.options.journal.seal_after);
                if timeout(&log.rt, after, log.wake.write.notified())
                    .await
                    .is_err()
                {
                    log.with(|c| c.journal.seal_if_idle());
                }
            }
            Next::Idle { seal: false } => {
                if log.with(|c| c.journal.is_closed()) {
                    end(&log);
                    return;
                }
                log.wake.write.notified().await;
            }
        }
    }
}

/// The other tasks of the journal end with the one that writes it.
fn end(log: &Log) {
    log.update_scheduler(log.rt.now());
    log.wake.grow.notify();
    log.wake.release.notify();
    log.wake.monitor.notify();
}

/// Room comes by growth or release. A log that is closing waits for it as long as somebody makes
/// some; on a disk that stays full it gives up.
async fn wait_for_room(log: &Log) {
    loop {
        let room = log.wake.write.notified();
        if !log.with(|c| c.disk.is_closing()) {
            return room.await;
        }
        if timeout(&log.rt, CLOSE_AFTER, room).await.is_ok() {
            return;
        }
        let makes_room =
            |c: &mut Core| c.journal.is_growing() || c.is_any_held() && !c.disk.is_settle_stalled();
        if !log.with(|c| makes_room(c) && !c.disk.is_exhausted()) {
            return abandon(log).await;
        }
    }
}

/// Ends a log that closes without room. Frames that were only written may hold acknowledged records.
async fn abandon(log: &Log) {
    for file in log.with(|c| c.journal.written_files()) {
        if let Err(error) = file.sync_data().await {
            log.with(|c| c.fence(format!("flush the journal: {error}")));
        }
    }
    log.with(Core::abandon);
    log.wake.events.notify();
}

async fn write(log: &Log, mut frame: Frame, began: Monotonic) {
    let mut buf = frame.buf.take().expect("a frame has its buffer");
    let (result, buf) = loop {
        let (result, back) = write_once(&frame, buf).await;
        match result {
            Err(error) if is_full(&error) && relocate(log, &mut frame, count(back.len())).await => {
                log.with(|c| c.note_full("extend the journal", &error));
                buf = back;
            }
            // Prewritten blocks take room only where they are shared with a copy of the file. The same
            // bytes go to the same place once there is some.
            Err(error) if is_full(&error) && wait_for_disk(log, &error).await => buf = back,
            Err(error) if is_full(&error) => return abandon(log).await,
            result => break (result, back),
        }
    };
    let ended = log.rt.now();
    log.with(|c| {
        if frame.attached.flush {
            c.disk_budget().record_flush(began, ended);
        } else {
            c.disk_budget().record_frame(began, ended);
        }
        if let Some(took) = c.flushes.end(ended) {
            c.recent_flushes.push(took);
        }
    });
    let is_due = log.with(|c| match result {
        Ok(()) => c.frame_done(frame, buf),
        Err(error) => {
            c.fence(format!("write journal frame: {error}"));
            false
        }
    });
    log.wake.events.notify();
    if is_due {
        log.wake.settle.notify();
    }
}

/// The disk has no room for a longer file. False unless the frame has found a place in another file.
async fn relocate(log: &Log, frame: &mut Frame, bytes: u64) -> bool {
    let Some((left, length)) = log.with(|c| c.journal.relocate(frame, bytes)) else {
        return false;
    };
    log.with(|c| c.journal.refused());
    log.wake.release.notify();
    // This only gives room back. A start passes over a part of a frame, and takes a whole one for the same frame.
    drop(left.set_len(length).await);
    true
}

/// A frame did not get its room on the disk: back-pressure. False if nobody should wait any longer.
async fn wait_for_disk(log: &Log, error: &io::Error) -> bool {
    let closing = log.with(|c| {
        c.note_full("write journal frame", error);
        // A wait for room says nothing of the disk's speed.
        c.flushes.running = None;
        c.disk.is_closing()
    });
    log.wake.events.notify();
    log.rt.sleep(REPEAT_AFTER).await;
    !closing
}

/// Prewrites journal files ahead of use until the log is closed or fenced.
pub(crate) async fn grow_files(log: Log) {
    loop {
        let next = log.with(|c| {
            if c.disk.is_fenced() || c.journal.is_closed() {
                return None;
            }
            Some(c.journal.grow(log.rt.now()))
        });
        let job = || {
            log.scheduler
                .job(WorkKind::JournalGrowth, None, Urgency::Background)
        };
        let result = match next {
            None => return,
            Some(Grow::Nothing) => {
                if log.with(|c| c.journal.may_go_on()) {
                    log.wake.write.notify();
                }
                log.wake.grow.notified().await;
                continue;
            }
            Some(Grow::Extend {
                file,
                number,
                from,
                to,
            }) => {
                let result = write_zeros(&file, from..to, &job()).await;
                if result.is_ok() {
                    log.with(|c| c.journal.extended(number, to));
                }
                result
            }
            Some(Grow::Create { number, path }) => {
                let bytes = log.with(|c| c.journal.first_bytes());
                let result = create(&log.rt, &path, number, bytes, &job()).await;
                result.map(|file| log.with(|c| c.journal.created(file)))
            }
            Some(Grow::Shorten { file, to }) => file.set_len(to).await,
            Some(Grow::Remove { path }) => match log.rt.remove_file(&path).await {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            },
        };
        match result {
            Ok(()) => log.wake.write.notify(),
            Err(error) if is_full(&error) => {
                // Back-pressure: what waits for room keeps waiting, and the monitor says when.
                log.with(|c| {
                    c.note_full("grow the journal", &error);
                    c.journal.refused();
                });
            }
            Err(error) => {
                log.with(|c| c.fence(format!("grow the journal: {error}")));
                log.wake.events.notify();
                log.wake.settle.notify();
                log.wake.release.notify();
            }
        }
    }
}
