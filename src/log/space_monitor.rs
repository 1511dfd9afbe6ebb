//! The task that watches the free space of the disk, and how a start waits for space.

use std::io;
use std::path::Path;
use std::time::Duration;

use corelog_base::Monotonic;
use corelog_rt::{Runtime, Space, timeout};

use crate::disk::files::open_or_create;
use crate::journal::file_io::write_zeros;
use crate::repair::former_log::FormerLog;
use crate::scheduler::{Urgency, WorkKind};
use crate::state::disk_status::Distance;
use crate::{Error, JournalOptions, Kind, Log};

/// How often the free space is looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The same while little is left above what is needed.
const LOOK_EVERY_NEAR: Duration = Duration::from_millis(100);
/// How often a disk that has refused a write is probed.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// All journals of a node together take at most one of so many parts of the file system.
const JOURNALS_SHARE: u64 = 4;
/// Journal files are no smaller than this, unless the options say so.
const FILE_BYTES_LEAST: u64 = 4 << 20;
/// A file system with less free than this is full.
const FULL_BYTES: u64 = 16 << 20;
/// A journal that waits for room this long says so in the log, again and again.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// How large journal files are on a file system of this size, in bytes.
pub(crate) fn fitting_file_bytes(options: &JournalOptions, total_bytes: u64, cores: u64) -> u64 {
    let files = cores.max(1) * u64::from(options.files_max);
    let share = total_bytes / JOURNALS_SHARE / files;
    let whole = share >> 20 << 20;
    whole
        .max(FILE_BYTES_LEAST.min(options.file_bytes))
        .min(options.file_bytes)
}

/// Watches the free space until the journal is closed: refuses appends before the disk is full,
/// bounds the journal, and takes up work that stopped for lack of space. It runs from the first
/// moment of a start, which may need room itself.
pub(crate) async fn monitor_space(log: Log) {
    let mut waits: Option<Monotonic> = None;
    let mut tried = Monotonic::default();
    let mut probed = Monotonic::default();
    loop {
        if log.with(|c| c.journal.is_closed() || c.disk.is_fenced()) {
            return;
        }
        let dir = log.with(|c| c.options.dir.clone());
        let mut every = LOOK_EVERY;
        match log.rt.space(&dir).await {
            Ok(_) if log.with(|c| c.is_all_space_claimed()) => every = LOOK_EVERY_NEAR,
            Ok(space) => {
                if log.rt.now().since(probed) >= PROBE_EVERY
                    && let Some(bytes) = log.with(|c| c.probe_bytes(space))
                {
                    if probe(&log, &dir, bytes).await.is_ok() {
                        log.with(|c| c.disk.note_probed());
                    }
                    probed = log.rt.now();
                }
                // Work that finds no room wakes this task, which must not start it again at once.
                let now = log.rt.now();
                let again = now.since(tried) >= LOOK_EVERY_NEAR;
                if again {
                    tried = now;
                } else {
                    every = LOOK_EVERY_NEAR;
                }
                let distance = log.with(|c| {
                    c.disk.note_space(space);
                    c.look_at(space.free_bytes, again)
                });
                if distance == Distance::Near {
                    every = LOOK_EVERY_NEAR;
                }
                if log.with(|c| c.is_tight(space.free_bytes)) {
                    FormerLog::set_all_aside(&log);
                }
                waits = say_waits(&log, waits, space);
            }
            Err(error) => tracing::warn!("look at the free space: {error}"),
        }
        // A write may have been refused since the writer has looked at what waits.
        if log.with(|c| c.journal.is_blocked() && c.overtake()) {
            log.wake.write.notify();
        }
        log.wake.grow.notify();
        log.wake.settle.notify();
        log.wake.release.notify();
        // A notification only makes it look sooner.
        let _ = timeout(&log.rt, every, log.wake.monitor.notified()).await;
    }
}

/// Whether the disk takes a new file of this size. The file loses its name first, so a kill leaves an empty one at most.
async fn probe(log: &Log, dir: &Path, bytes: u64) -> io::Result<()> {
    let rt = &log.rt;
    let path = dir.join(format!(".space-probe-{}", rt.core().0));
    let file = open_or_create(rt, &path, true).await?;
    rt.remove_file(&path).await?;
    let job = log
        .scheduler
        .job(WorkKind::JournalGrowth, None, Urgency::Awaited);
    write_zeros(&file, 0..bytes, &job).await
}

/// Says what the journal waits for once that has lasted; returns since when.
fn say_waits(log: &Log, since: Option<Monotonic>, space: Space) -> Option<Monotonic> {
    let why = log.with(|c| c.waits_for(space.free_bytes))?;
    let now = log.rt.now();
    match since {
        Some(since) if now.since(since) < SAY_EVERY => Some(since),
        Some(_) => {
            let dir = log.with(|c| c.options.dir.clone());
            let core = log.rt.core().0;
            tracing::warn!(core, "{}: the journal waits for {why}", dir.display());
            Some(now)
        }
        None => Some(now),
    }
}

/// A start has met a full disk: says so and waits a moment, after which it may try again.
///
/// # Errors
/// The same, if it is no lack of space that may pass: much is free, and the file system takes nothing,
/// as without an inode.
pub(crate) async fn wait_for_space(
    rt: &Runtime,
    dir: &Path,
    bytes: u64,
    error: Error,
) -> Result<(), Error> {
    if error.kind != Kind::DiskFull {
        return Err(error);
    }
    // A file system keeps some of it for itself.
    let much = FULL_BYTES.max(2 * bytes);
    let free_bytes = match rt.space(dir).await {
        Ok(space) if space.free_bytes <= much => space.free_bytes,
        _ => return Err(error),
    };
    tracing::warn!(
        "{}: the start waits for space: {free_bytes} bytes are free, and it needs {bytes}",
        dir.display()
    );
    rt.sleep(SAY_EVERY / 5).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_files_fit_the_disk() {
        let options = JournalOptions::default();
        let check = |total: u64, cores: u64, mib: u64| {
            let bytes = fitting_file_bytes(&options, total, cores);
            assert_eq!(bytes, mib << 20, "{total} bytes, {cores} cores");
        };
        check(1 << 40, 32, 256);
        check(900 << 20, 2, 28);
        check(3 << 30, 8, 24);
        check(256 << 20, 8, 4);
        let small = JournalOptions {
            file_bytes: 1 << 20,
            ..options
        };
        assert_eq!(fitting_file_bytes(&small, 1 << 20, 8), 1 << 20);
    }
}
