//! Opens a core's journal: resumes the files that the scan has found, or creates the first one.
//!
//! Frames that may not have been flushed are written again first. See `settle/reflush.rs` for the
//! reason.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use corelog_base::{ColdSort, CollectTree};
use corelog_rt::{File, OpenMode, Runtime};

use super::incomplete;
use super::journal_scan::FoundFile;
use super::scan::ScannedJournal;
use crate::codec::{round_down, round_up};
use crate::disk::files::{Rewritten, write_again};
use crate::disk::folders::make_folder;
use crate::disk::layout::journal_folder;
use crate::journal::file_io::create;
use crate::journal::state::{Journal, JournalFile};
use crate::scheduler::{DiskScheduler, Urgency, WorkKind};
use crate::space_monitor::{fitting_file_bytes, wait_for_space};
use crate::{Error, JournalId, Options, Scan, Share};

/// The block size that is assumed if no journal file reports its alignment.
const DEFAULT_BLOCK_BYTES: u32 = 4096;

/// Opens or creates a core's journal. Returns the journal and its block size in bytes. Waits for
/// space while the disk is full.
pub(crate) async fn open_journal(
    rt: &Runtime,
    options: &Options,
    share: &Share,
) -> Result<(Journal, u32), Error> {
    let dir = journal_folder(&options.dir, share.journal);
    make_folder(rt, &dir).await?;
    if share.is_incomplete {
        incomplete::mark(rt, &dir).await?;
    }
    let mut journal = Journal::new(
        share.journal,
        dir.clone(),
        options.journal.clone(),
        rt.random(),
    );
    fit(rt, &mut journal, options, share.claims.cores()).await?;
    if let Some(scanned) = &share.found {
        continue_journal(rt, &mut journal, scanned, options.journal.files_max).await?;
    }
    // The log and its scheduler don't exist yet.
    let scheduler = DiskScheduler::new(rt.clone(), Arc::default());
    let job = scheduler.job(WorkKind::JournalGrowth, None, Urgency::Awaited);
    while journal.file_count() == 0 {
        let number = journal.next_number();
        let path = journal.path(number);
        let bytes = journal.first_bytes();
        match create(rt, &path, number, bytes, &job).await {
            Ok(file) => journal.created(file),
            Err(error) => {
                let error = Error::io("create journal file", &path, error);
                wait_for_space(rt, &dir, bytes, error).await?;
            }
        }
    }
    let block_bytes = journal.alignment().unwrap_or(DEFAULT_BLOCK_BYTES);
    Ok((journal, block_bytes))
}

/// Sets the journal's file size and the space that it may take. On a small file system, files are
/// smaller than configured.
async fn fit/*>fit_to_file_system*/(
    rt: &Runtime,
    journal: &mut Journal,
    options: &Options,
    cores: u64,
) -> Result<(), Error> {
    let space = rt.space(&options.dir).await;
    let space = space.map_err(|e| Error::io("check the free space of", &options.dir, e))?;
    let bytes = fitting_file_bytes(&options.journal, space.total_bytes, cores);
    if bytes < options.journal.file_bytes {
        let dir = options.dir.display();
        let mib = bytes >> 20;
        tracing::info!("{dir}: this file system is small: journal files take {mib} MiB each");
    }
    journal.set_file_bytes(bytes);
    // A new journal must not grow into the disk's reserve before the space monitor has run.
    let spare_bytes = space.free_bytes.saturating_sub(options.disk_reserve_bytes);
    journal.set_room(spare_bytes / cores.max(1));
    Ok(())
}

/// Opens the scanned files of a journal, makes their frames durable, and removes surplus files.
async fn continue_journal/*>resume_journal*/(
    rt: &Runtime,
    journal: &mut Journal,
    scanned: &ScannedJournal,
    files_max: u32,
) -> Result<(), Error> {
    journal.resume(scanned.sequences);
    if scanned.files.is_empty() {
        let dir = journal.dir().display();
        tracing::error!("{dir}: this journal is gone; entries that were not in segments yet are lost");
        journal.note_files_lost();
    }
    // The name of a file that was created just before the process died may not be durable.
    rt.sync_dir(journal.dir())
        .await
        .map_err(|e| Error::io("flush directory", journal.dir(), e))?;
    let (files, surplus) = without_surplus(scanned, files_max);
    let mut opened = Vec::new();
    let mut corrupt_through = 0;
    let unconfirmed = scanned.unsure();
    for scanned_file in files {
        let (file, last_unreadable) = open_reflushed(rt, &scanned_file, &unconfirmed).await?;
        // A frame that has become unreadable is not lost: the scan has read its entries into
        // memory.
        corrupt_through = corrupt_through.max(last_unreadable);
        // Frames may have been written when the file had a smaller alignment.
        let block_bytes = u64::from(file.alignment());
        let aligned_bytes = round_down(scanned_file.bytes, block_bytes);
        opened.push(JournalFile {
            number: scanned_file.number,
            prewritten: aligned_bytes,
            file,
            used: round_up(scanned_file.end, block_bytes),
            first_sequence: scanned_file.first_sequence,
            last_sequence: scanned_file.last_sequence,
        });
    }
    journal.adopt_files(opened, corrupt_through);
    // Remove them last. The frame that releases them may not have been durable until now.
    for surplus in surplus {
        rt.remove_file(&surplus.path)
            .await
            .map_err(|e| Error::io("remove unused journal file", &surplus.path, e))?;
    }
    Ok(())
}

/// Opens a scanned journal file, flushes its length, and rewrites the frames in `unconfirmed`,
/// which no later frame reports as flushed.
///
/// Also returns the highest of these sequences that has become unreadable since the scan, or 0.
async fn open_reflushed/*>open_and_reflush*/(
    rt: &Runtime,
    scanned: &FoundFile,
    unconfirmed: &RangeInclusive<u64>,
) -> Result<(File, u64), Error> {
    let path = &scanned.path;
    let file = rt
        .open(path, OpenMode::ReadWrite)
        .await
        .map_err(|e| Error::io("open journal file", path, e))?;
    file.sync_all()
        .await
        .map_err(|e| Error::io("flush journal file", path, e))?;
    let frames = scanned.frames.iter();
    let mut last_unreadable = 0;
    for (position, header) in frames.filter(|(_, header)| unconfirmed.contains(&header.sequence)) {
        let bytes = u64::from(header.bytes);
        loop {
            let error = match write_again(&file, *position, bytes).await {
                Ok(Rewritten::Written) => break,
                Ok(Rewritten::Lost) => {
                    last_unreadable = last_unreadable.max(header.sequence);
                    break;
                }
                Err(error) => Error::io("write journal frame again", path, error),
            };
            wait_for_space(rt, path.parent().unwrap_or(path), bytes, error).await?;
        }
    }
    Ok((file, last_unreadable))
}

/// Makes the scanned frames of a journal durable, regardless of which core takes over its groups.
pub(crate) async fn reflush_journal(
    rt: &Runtime,
    dir: &Path,
    scanned: &ScannedJournal,
) -> Result<(), Error> {
    rt.sync_dir(dir)
        .await
        .map_err(|e| Error::io("flush directory", dir, e))?;
    let unconfirmed = scanned.unsure();
    for file in scanned.files.iter().filter(|f| f.last_sequence > 0) {
        let (_, last_unreadable) = open_reflushed(rt, file, &unconfirmed).await?;
        if last_unreadable > 0 {
            // The next start scans again, and then treats the frame as missing.
            let error = std::io::Error::other("a frame has become unreadable: restart the node");
            return Err(Error::io("write journal frame again", &file.path, error));
        }
    }
    Ok(())
}

/// Splits a journal's files into those to keep, oldest first, and those to remove.
///
/// Files without live frames are removed if they exceed `files_max`. A full disk may have left more
/// of them than a process may open.
fn without_surplus/*>split_off_surplus_files*/(scanned: &ScannedJournal, files_max: u32) -> (Vec<FoundFile>, Vec<FoundFile>) {
    let (mut unused, used): (Vec<_>, Vec<_>) =
        (scanned.files.iter().cloned()).partition(|f| f.last_sequence == 0);
    // Keep the largest unused files, and at least one.
    unused.cold_sort_by_key(|f| (std::cmp::Reverse(f.bytes), f.number));
    let unused_max = (files_max as usize).saturating_sub(used.len());
    let surplus = unused.split_off(unused_max.max(1).min(unused.len()));
    unused.extend(used);
    unused.cold_sort_by_key(|f| (f.last_sequence, f.number));
    (unused, surplus)
}

impl ScannedJournal {
    /// Returns the sequences of the live frames that no later frame reports as flushed.
    pub(crate) fn unsure/*>unconfirmed_sequences*/(&self) -> RangeInclusive<u64> {
        let headers = self
            .files
            .iter()
            .flat_map(|f| f.frames.iter().map(|(_, h)| h));
        let flushed_through = headers.map(|h| h.flushed_through).max().unwrap_or(0);
        flushed_through + 1..=self.sequences.last
    }
}

impl Scan {
    /// Flushes each journal with a group record that replaces a group's log by a staged one.
    ///
    /// The process may have died before that record was flushed. Opening the log removes the old
    /// one, possibly on another core. From then on, the record must survive a power loss.
    pub(crate) async fn reflush/*>reflush_replacement_records*/(&self, rt: &Runtime, data_dir: &Path) -> Result<(), Error> {
        let groups = self.groups.iter().zip(&self.kept);
        let replacing = groups.filter(|(_, details)| details.are_beside);
        let journals: BTreeSet<JournalId> =
            replacing.map(|(group, _)| group.journal).collect_tree();
        for id in journals {
            if let Some(scanned) = self.journals.get(&id) {
                reflush_journal(rt, &journal_folder(data_dir, id), scanned).await?;
            }
        }
        Ok(())
    }
}
