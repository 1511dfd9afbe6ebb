//! The tasks of the journal: one writes frames, one flush cycle in flight; one prewrites files.

use std::io;
use std::path::Path;
use std::time::Duration;

use corelog_rt::{AlignedBuf, File, OpenMode, Runtime, timeout};

use crate::Log;
use crate::codec::{count, index};
use crate::core::Core;
use crate::error::is_full;
use crate::grow::Grow;
use crate::journal::{Frame, JournalFile, Next};

/// How long a log that is closing waits for room in the journal.
const CLOSE_AFTER: Duration = Duration::from_secs(3);
/// How long a frame waits for room on the disk before it is tried again.
const REPEAT_AFTER: Duration = Duration::from_millis(200);
/// Zeros are written in pieces of this.
const ZERO_BYTES: u64 = 1 << 20;

/// Writes frames until the log is closed or fenced.
pub(crate) async fn write_frames<R: Runtime>(log: Log<R>) {
    loop {
        if log.with(|c| c.disk.fenced.is_some()) {
            end(&log);
            return;
        }
        let now = log.rt.now();
        let next = log.with(|c| {
            c.fill();
            let files = c.journal.files.len();
            let next = c.journal.next(c.block, now);
            (next, c.journal.files.len() != files)
        });
        let (next, rolled) = next;
        if rolled {
            log.wake.release.notify();
        }
        match next {
            Next::Frame(frame) => {
                write(&log, frame).await;
                if log.with(|c| c.journal.wants_growth()) {
                    log.wake.grow.notify();
                }
            }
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
                    log.with(|c| c.journal.seal_now = !c.journal.has_work());
                }
            }
            Next::Idle { seal: false } => {
                if log.with(|c| c.journal.closed) {
                    end(&log);
                    return;
                }
                log.wake.write.notified().await;
            }
        }
    }
}

/// The other tasks of the journal end with the one that writes it.
fn end<R: Runtime>(log: &Log<R>) {
    log.wake.grow.notify();
    log.wake.release.notify();
    log.wake.monitor.notify();
}

/// Room comes by growth or release. A log that is closing waits for it as long as somebody makes
/// some; on a disk that stays full it gives up.
async fn wait_for_room<R: Runtime>(log: &Log<R>) {
    loop {
        let room = log.wake.write.notified();
        if !log.with(|c| c.disk.closing) {
            return room.await;
        }
        if timeout(&log.rt, CLOSE_AFTER, room).await.is_ok() {
            return;
        }
        let makes_room = |c: &mut Core<R::File>| {
            c.journal.room.grows || !c.busy.is_empty() && !c.disk.settle_stalled
        };
        if !log.with(makes_room) {
            log.with(|c| c.fence("closed while the journal had no room".into()));
            log.wake.events.notify();
            return;
        }
    }
}

async fn write<R: Runtime>(log: &Log<R>, mut frame: Frame<R::File>) {
    let mut buf = frame.buf.take().expect("a frame has its buffer");
    let (result, buf) = loop {
        let (result, back) = write_once(&frame, buf).await;
        match result {
            // Prewritten blocks take room only where they are shared with a copy of the file. The same
            // bytes go to the same place once there is some.
            Err(error) if is_full(&error) && wait_for_disk(log, &error).await => buf = back,
            result => break (result, back),
        }
    };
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

async fn write_once<F: File>(frame: &Frame<F>, buf: AlignedBuf) -> (io::Result<()>, AlignedBuf) {
    if !frame.attached.flush {
        return frame.file.write(buf, frame.position).await;
    }
    match &frame.unflushed {
        None => frame.file.commit(buf, frame.position).await,
        Some(others) => write_and_sync(frame, others, buf).await,
    }
}

/// A frame did not get its room on the disk: back-pressure. False if nobody should wait any longer.
async fn wait_for_disk<R: Runtime>(log: &Log<R>, error: &io::Error) -> bool {
    let closing = log.with(|c| {
        if !c.disk.full {
            let dir = c.options.dir.display();
            tracing::error!("{dir}: write journal frame: {error}: appends are refused");
        }
        c.disk.full = true;
        c.disk.closing
    });
    log.wake.events.notify();
    log.rt.sleep(REPEAT_AFTER).await;
    !closing
}

/// A commit makes nothing else durable, so frames that were only written need a flush of their
/// files after this one is written.
async fn write_and_sync<F: File>(
    frame: &Frame<F>,
    others: &[F],
    buf: AlignedBuf,
) -> (io::Result<()>, AlignedBuf) {
    let (mut result, buf) = frame.file.write(buf, frame.position).await;
    for file in others.iter().chain([&frame.file]) {
        if result.is_ok() {
            // Whatever it says, earlier frames may be gone: nothing that is repeated brings them back.
            let flushed = file.sync_data().await;
            result = flushed.map_err(|e| io::Error::other(format!("flush: {e}")));
        }
    }
    (result, buf)
}

/// Prewrites journal files ahead of use until the log is closed or fenced.
pub(crate) async fn grow_files<R: Runtime>(log: Log<R>) {
    loop {
        let next = log.with(|c| {
            if c.disk.fenced.is_some() || c.journal.closed {
                return None;
            }
            Some(c.journal.grow())
        });
        let result = match next {
            None => return,
            Some(Grow::Nothing) => {
                log.wake.grow.notified().await;
                continue;
            }
            Some(Grow::Extend {
                file,
                number,
                from,
                to,
            }) => {
                let result = write_zeros(&file, from, to).await;
                if result.is_ok() {
                    log.with(|c| c.journal.extended(number, to));
                }
                result
            }
            Some(Grow::Create { number, path }) => {
                let bytes = log.with(|c| c.journal.first_bytes());
                let result = create(&log.rt, &path, number, bytes).await;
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
                    c.disk.full = true;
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

/// Creates a journal file and writes its first bytes with zeros; durable when Ok, with its name. One
/// that does not get its room is removed.
pub(crate) async fn create<R: Runtime>(
    rt: &R,
    path: &Path,
    number: u32,
    bytes: u64,
) -> io::Result<JournalFile<R::File>> {
    let file = match rt.open(path, OpenMode::CreateNew).await {
        // Left by an attempt that ran out of space: it was never used.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            rt.open(path, OpenMode::ReadWrite).await?
        }
        other => other?,
    };
    if let Err(error) = write_zeros(&file, 0, bytes).await {
        drop(file);
        // It was never used. If it stays, the next attempt takes it.
        drop(rt.remove_file(path).await);
        return Err(error);
    }
    if let Some(folder) = path.parent() {
        rt.sync_dir(folder).await?;
    }
    Ok(JournalFile {
        number,
        file,
        prewritten: bytes,
        used: 0,
        first_sequence: 0,
        last_sequence: 0,
    })
}

async fn write_zeros<F: File>(file: &F, from: u64, to: u64) -> io::Result<()> {
    let mut buf = AlignedBuf::with_capacity(index(ZERO_BYTES.min(to - from)));
    let mut at = from;
    while at < to {
        buf.set_len(index(ZERO_BYTES.min(to - at)));
        let bytes = count(buf.len());
        let (result, back) = file.write(buf, at).await;
        result?;
        buf = back;
        at += bytes;
    }
    file.sync_all().await
}
