//! Opens a core's journal: continues the files that the scan has found, or creates the first one.
//!
//! Frames that were found and may not have been flushed are written again first. See `settle/reflush.rs` for the reason.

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
    if let Some(found) = &share.found {
        continue_journal(rt, &mut journal, found, options.journal.files_max).await?;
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
    let block = journal.alignment().unwrap_or(4096);
    Ok((journal, block))
}

/// Files are smaller than the options say where the file system is small.
async fn fit(
    rt: &Runtime,
    journal: &mut Journal,
    options: &Options,
    cores: u64,
) -> Result<(), Error> {
    let space = rt.space(&options.dir).await;
    let space = space.map_err(|e| Error::io("look at the free space", &options.dir, e))?;
    let bytes = fitting_file_bytes(&options.journal, space.total_bytes, cores);
    if bytes < options.journal.file_bytes {
        let dir = options.dir.display();
        let mib = bytes >> 20;
        tracing::info!("{dir}: this file system is small: journal files take {mib} MiB each");
    }
    journal.set_file_bytes(bytes);
    // A core that is new here must not take the reserve before anybody has looked.
    let spare = space.free_bytes.saturating_sub(options.disk_reserve_bytes);
    journal.set_room(spare / cores.max(1));
    Ok(())
}

async fn continue_journal(
    rt: &Runtime,
    journal: &mut Journal,
    found: &ScannedJournal,
    files_max: u32,
) -> Result<(), Error> {
    journal.resume(found.sequences);
    if found.files.is_empty() {
        let dir = journal.dir().display();
        tracing::error!("{dir}: this journal is gone, with all that was not in segments yet");
        journal.note_files_lost();
    }
    // The name of a file that was created just before the process died may not be durable.
    rt.sync_dir(journal.dir())
        .await
        .map_err(|e| Error::io("flush folder", journal.dir(), e))?;
    let (files, surplus) = without_surplus(found, files_max);
    let mut opened = Vec::new();
    let mut corrupt_through = 0;
    let unsure = found.unsure();
    for f in files {
        let (file, lost) = open_reflushed(rt, &f, &unsure).await?;
        // Memory has all that counts in it.
        corrupt_through = corrupt_through.max(lost);
        // Frames may have been written when the file had a smaller alignment.
        let block = u64::from(file.alignment());
        let whole = round_down(f.bytes, block);
        opened.push(JournalFile {
            number: f.number,
            prewritten: whole,
            file,
            used: round_up(f.end, block),
            first_sequence: f.first_sequence,
            last_sequence: f.last_sequence,
        });
    }
    journal.adopt_files(opened, corrupt_through);
    // Only now: the frame that says that nothing in them counts may have been lost until then.
    for surplus in surplus {
        rt.remove_file(&surplus.path)
            .await
            .map_err(|e| Error::io("remove unused journal file", &surplus.path, e))?;
    }
    Ok(())
}

/// Opens a journal file that was found. What the scan read of it is durable then, and so is its length:
/// `unsure` are the frames of which no other says that they were flushed. Also gives the last of these that the disk
/// has lost since; 0 if there is none.
async fn open_reflushed(
    rt: &Runtime,
    found: &FoundFile,
    unsure: &RangeInclusive<u64>,
) -> Result<(File, u64), Error> {
    let path = &found.path;
    let file = rt
        .open(path, OpenMode::ReadWrite)
        .await
        .map_err(|e| Error::io("open journal file", path, e))?;
    file.sync_all()
        .await
        .map_err(|e| Error::io("flush journal file", path, e))?;
    let frames = found.frames.iter();
    let mut lost = 0;
    for (at, header) in frames.filter(|(_, header)| unsure.contains(&header.sequence)) {
        let bytes = u64::from(header.bytes);
        loop {
            let error = match write_again(&file, *at, bytes).await {
                Ok(Rewritten::Written) => break,
                Ok(Rewritten::Lost) => {
                    lost = lost.max(header.sequence);
                    break;
                }
                Err(error) => Error::io("write journal frame again", path, error),
            };
            wait_for_space(rt, path.parent().unwrap_or(path), bytes, error).await?;
        }
    }
    Ok((file, lost))
}

/// Makes durable what a scan read of a journal, whichever core goes on with its groups.
pub(crate) async fn reflush_journal(
    rt: &Runtime,
    dir: &Path,
    found: &ScannedJournal,
) -> Result<(), Error> {
    rt.sync_dir(dir)
        .await
        .map_err(|e| Error::io("flush folder", dir, e))?;
    let unsure = found.unsure();
    for file in found.files.iter().filter(|f| f.last_sequence > 0) {
        let (_, lost) = open_reflushed(rt, file, &unsure).await?;
        if lost > 0 {
            // The next start judges again, with all that is there now.
            let lost = std::io::Error::other("a frame can't be read any more: start again");
            return Err(Error::io("write journal frame again", &file.path, lost));
        }
    }
    Ok(())
}

/// The files of a journal, oldest first. Of those without anything that counts, the ones beyond the
/// maximum are apart, to be removed: a full disk may have left any number of them, more than a process
/// may open.
fn without_surplus(found: &ScannedJournal, files_max: u32) -> (Vec<FoundFile>, Vec<FoundFile>) {
    let (mut unused, used): (Vec<_>, Vec<_>) =
        (found.files.iter().cloned()).partition(|f| f.last_sequence == 0);
    unused.cold_sort_by_key(|f| (std::cmp::Reverse(f.bytes), f.number));
    let places = (files_max as usize).saturating_sub(used.len());
    let surplus = unused.split_off(places.max(1).min(unused.len()));
    unused.extend(used);
    unused.cold_sort_by_key(|f| (f.last_sequence, f.number));
    (unused, surplus)
}

impl ScannedJournal {
    /// The frames that count and of which no other says that they were flushed.
    pub(crate) fn unsure(&self) -> RangeInclusive<u64> {
        let headers = self
            .files
            .iter()
            .flat_map(|f| f.frames.iter().map(|(_, h)| h));
        let sure = headers.map(|h| h.flushed_through).max().unwrap_or(0);
        sure + 1..=self.sequences.last
    }
}

impl Scan {
    /// A process may have died before the flush of a record by which a log takes another one's place. The open
    /// removes the old one, whichever core it is on: from then on a power loss must not take that record.
    pub(crate) async fn reflush(&self, rt: &Runtime, dir: &Path) -> Result<(), Error> {
        let groups = self.groups.iter().zip(&self.kept);
        let replacing = groups.filter(|(_, kept)| kept.are_beside);
        let journals: BTreeSet<JournalId> =
            replacing.map(|(group, _)| group.journal).collect_tree();
        for id in journals {
            if let Some(found) = self.journals.get(&id) {
                reflush_journal(rt, &journal_folder(dir, id), found).await?;
            }
        }
        Ok(())
    }
}
