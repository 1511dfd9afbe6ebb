//! Opening a core's log: its journal goes on, what moved here is rewritten, the tasks start.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use corelog_base::{IdMap, Slots};
use corelog_rt::{File, Gate, OpenMode, Runtime, Shared, oneshot};

use crate::anew::take_place_again;
use crate::cache::Cache;
use crate::codec::{round_down, round_up};
use crate::compact::Queue;
use crate::core::{Core, Disk, Memory};
use crate::former::Walked;
use crate::frame::MetadataBefore;
use crate::group::{Group, Segments, TailEntry, UNFRAMED, folder, memory_of};
use crate::journal::{Item, Journal, JournalFile};
use crate::log::Wake;
use crate::release::release_files;
use crate::remap::{remap, remap_newest};
use crate::rewrite::{Again, flush_newest, write_again};
use crate::scan::{Kept, KeptJournal};
use crate::scan_journal::{FoundFile, journal_folder};
use crate::settler::settle_due;
use crate::space::{fitting_file_bytes, monitor_space, wait_for_space};
use crate::trim::remove_folder;
use crate::writer::{create, grow_files, write_frames};
use crate::{
    Checkpoints, CoreStats, Error, GroupConfig, JournalOptions, Kind, Log, Options, RestoredGroup,
    Share,
};

/// A segment that is written again needs no more than this at a time.
const FLUSH_BYTES: u64 = 1 << 20;

pub(crate) async fn open<R: Runtime>(
    rt: R,
    options: Options,
    share: Share,
    checkpoints: Box<dyn Checkpoints>,
) -> Result<Log<R>, Error> {
    check(&options.journal)?;
    replace_again(&rt, &options.dir, &share).await?;
    let (journal, block) = open_journal(&rt, &options, &share).await?;
    let mut core = core(options, &share, journal, block);
    let (mut orphans, mut unsure) = (Vec::new(), Vec::new());
    let (mut replaced, mut whole) = (Vec::new(), Vec::new());
    let id = share.journal;
    for (restored, mut kept) in share.groups.into_iter().zip(share.kept) {
        let folder = folder(&core.options.dir, restored.topic, restored.partition);
        remap(&rt, &folder, (restored.start.offset, block), &mut kept).await;
        remap_newest(&folder, &restored, &mut kept, rt.wall());
        let moved = restored.journal != id;
        orphans.extend(kept.orphans.iter().cloned());
        replaced.extend(kept.replaced.iter().cloned());
        let group = restored.group;
        // Without a record, nobody knows whether the replica is whole.
        if kept.has_former && kept.record_sequence > 0 && !restored.is_forgetful {
            whole.push(group);
        }
        adopt(&mut core, restored, kept, moved);
        if moved && core.groups.get(&group).is_some_and(|g| g.segments.unsure) {
            unsure.push(group);
        }
    }
    remove_orphans(&rt, orphans).await?;
    remove_replaced(&rt, replaced).await?;
    remove_dead(&rt, share.dead).await?;
    let log = handle(rt.clone(), core, checkpoints);
    // What follows may wait for space.
    log.start_journal(monitor_space(log.clone()));
    // The journal that still has what these settled last will go.
    for group in unsure {
        while let Err(error) = flush_newest(&log, group).await {
            let dir = log.with(|c| c.options.dir.clone());
            wait_for_space(&log.rt, &dir, FLUSH_BYTES, error).await?;
        }
    }
    log.start_journal(write_frames(log.clone()));
    log.start_journal(grow_files(log.clone()));
    rewritten(&log).await?;
    log.start(settle_due(log.clone()));
    log.start_journal(release_files(log.clone()));
    for group in whole {
        log.with(|c| c.forget_former(group));
        log.drop_former(group);
    }
    Ok(log)
}

/// Without any group yet.
pub(crate) fn core<F: Clone>(
    options: Options,
    share: &Share,
    journal: Journal<F>,
    block: u32,
) -> Core<F> {
    Core {
        placement_epoch: share.epoch,
        block,
        groups: Slots::default(),
        journal,
        memory: Memory::default(),
        disk: Disk::default(),
        claims: share.claims.clone(),
        events: Vec::new(),
        due: VecDeque::new(),
        busy: IdMap::default(),
        cache: Cache::new(options.block_cache_bytes_max, options.segment_files_max),
        compaction: Queue::default(),
        walked: Walked::default(),
        kept: Default::default(),
        spare: Vec::new(),
        stats: CoreStats::default(),
        options,
    }
}

/// No task works on it yet.
pub(crate) fn handle<R: Runtime>(
    rt: R,
    core: Core<R::File>,
    checkpoints: Box<dyn Checkpoints>,
) -> Log<R> {
    Log {
        rt,
        core: Shared::new(core),
        wake: Wake::default(),
        checkpoints: Shared::new(checkpoints),
        gate: Gate::new(),
        journal_gate: Gate::new(),
    }
}

fn check(options: &JournalOptions) -> Result<(), Error> {
    let whole = options.file_bytes >= 1 << 20 && options.file_bytes.is_multiple_of(1 << 20);
    if !whole || options.files_max < 2 || options.prewrite_bytes == 0 {
        return Err(Error::new(Kind::OutOfRange, "check journal options"));
    }
    Ok(())
}

async fn open_journal<R: Runtime>(
    rt: &R,
    options: &Options,
    share: &Share,
) -> Result<(Journal<R::File>, u32), Error> {
    let dir = journal_folder(&options.dir, share.journal);
    make_folder(rt, &dir).await?;
    let mut journal = Journal::new(
        share.journal,
        dir.clone(),
        options.journal.clone(),
        rt.random(),
    );
    fit(rt, &mut journal, options, share.claims.cores()).await?;
    if let Some(found) = &share.found {
        continue_journal(rt, &mut journal, found).await?;
    }
    while journal.file_count() == 0 {
        let number = journal.next_number;
        let path = dir.join(format!("{number:08}.journal"));
        let bytes = journal.first_bytes();
        match create(rt, &path, number, bytes).await {
            Ok(file) => journal.created(file),
            Err(error) => {
                let error = Error::io("create journal file", &path, error);
                wait_for_space(rt, &dir, bytes, error).await?;
            }
        }
    }
    let all = journal.files.iter().chain(&journal.free);
    let block = all.map(|f| f.file.alignment()).max().unwrap_or(4096);
    Ok((journal, block))
}

/// Files are smaller than the options say where the file system is small.
async fn fit<R: Runtime>(
    rt: &R,
    journal: &mut Journal<R::File>,
    options: &Options,
    cores: u64,
) -> Result<(), Error> {
    let space = rt.space(&options.dir).await;
    let space = space.map_err(|e| Error::io("look at the free space", &options.dir, e))?;
    let bytes = fitting_file_bytes(&options.journal, space.total_bytes, cores);
    if bytes < options.journal.file_bytes {
        let (dir, mib) = (options.dir.display(), bytes >> 20);
        tracing::info!("{dir}: this file system is small: journal files take {mib} MiB each");
    }
    journal.room.file_bytes = bytes;
    // A core that is new here must not take the reserve before anybody has looked.
    let spare = space.free_bytes.saturating_sub(options.disk_reserve_bytes);
    journal.set_room(spare / cores.max(1));
    Ok(())
}

/// Logs that began anew get their place, if the process died meanwhile.
async fn replace_again<R: Runtime>(rt: &R, dir: &Path, share: &Share) -> Result<(), Error> {
    for (group, kept) in share.groups.iter().zip(&share.kept) {
        if kept.has_replaced {
            let folder = folder(dir, group.topic, group.partition);
            take_place_again(rt, &folder, group.is_forgetful).await?;
        }
    }
    Ok(())
}

/// Creates a folder and makes its name, and its parents' names, durable.
pub(crate) async fn make_folder<R: Runtime>(rt: &R, path: &Path) -> Result<(), Error> {
    rt.create_dir_all(path)
        .await
        .map_err(|e| Error::io("create folder", path, e))?;
    // The data directory and the two levels below it.
    for parent in path.ancestors().skip(1).take(3) {
        // Where a relative path begins.
        let parent = match parent.as_os_str().is_empty() {
            true => Path::new("."),
            false => parent,
        };
        rt.sync_dir(parent)
            .await
            .map_err(|e| Error::io("flush folder", parent, e))?;
    }
    Ok(())
}

async fn continue_journal<R: Runtime>(
    rt: &R,
    journal: &mut Journal<R::File>,
    found: &KeptJournal,
) -> Result<(), Error> {
    journal.next_sequence = found.highest + 1;
    journal.generation_first = journal.next_sequence;
    journal.continues_after = found.last;
    // The last frame may hold metadata: its header does not say.
    journal.metadata_before = MetadataBefore::at(found.last);
    journal.flushed_through = found.last;
    journal.live_from = found.live_from;
    if found.files.is_empty() {
        let dir = journal.dir.display();
        tracing::error!("{dir}: this journal is gone, with all that was not in segments yet");
        // File 0 would be that of a new journal, which has promised nothing.
        journal.next_number = 1;
    }
    // The name of a file that was created just before the process died may not be durable.
    rt.sync_dir(&journal.dir)
        .await
        .map_err(|e| Error::io("flush folder", &journal.dir, e))?;
    let (files, surplus) = without_surplus(journal, found);
    let unsure = found.unsure();
    for f in files {
        let (file, lost) = open_sure(rt, &f, &unsure).await?;
        // Memory has all that counts in it.
        journal.damaged_through = journal.damaged_through.max(lost);
        // Frames may have been written when the file had a smaller alignment.
        let block = u64::from(file.alignment());
        let whole = round_down(f.bytes, block);
        let state = JournalFile {
            number: f.number,
            prewritten: whole,
            file,
            used: round_up(f.end, block),
            first_sequence: f.first_sequence,
            last_sequence: f.last_sequence,
        };
        journal.next_number = journal.next_number.max(f.number + 1);
        if f.last_sequence == 0 {
            journal.free.push(state);
        } else {
            journal.files.push_back(state);
        }
    }
    if let Some(current) = journal.files.back_mut() {
        current.prewritten = current.prewritten.max(current.used);
    }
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
async fn open_sure<R: Runtime>(
    rt: &R,
    found: &FoundFile,
    unsure: &RangeInclusive<u64>,
) -> Result<(R::File, u64), Error> {
    let path = &found.path;
    let file = rt
        .open(path, OpenMode::ReadWrite)
        .await
        .map_err(|e| Error::io("open journal file", path, e))?;
    file.sync_all()
        .await
        .map_err(|e| Error::io("flush journal file", path, e))?;
    let (frames, mut lost) = (found.frames.iter(), 0);
    for (at, header) in frames.filter(|(_, header)| unsure.contains(&header.sequence)) {
        let bytes = u64::from(header.bytes);
        loop {
            let error = match write_again(&file, *at, bytes).await {
                Ok(Again::Written) => break,
                Ok(Again::Lost) => {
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
pub(crate) async fn make_journal_sure<R: Runtime>(
    rt: &R,
    dir: &Path,
    found: &KeptJournal,
) -> Result<(), Error> {
    rt.sync_dir(dir)
        .await
        .map_err(|e| Error::io("flush folder", dir, e))?;
    let unsure = found.unsure();
    for file in found.files.iter().filter(|f| f.last_sequence > 0) {
        let (_, lost) = open_sure(rt, file, &unsure).await?;
        if lost > 0 {
            // The next start judges anew, with all that is there now.
            let lost = std::io::Error::other("a frame can't be read any more: start again");
            return Err(Error::io("write journal frame again", &file.path, lost));
        }
    }
    Ok(())
}

/// The files of a journal, oldest first. Of those without anything that counts, the ones beyond the
/// maximum are apart, to be removed: a full disk may have left any number of them, more than a process
/// may open.
fn without_surplus<F>(
    journal: &Journal<F>,
    found: &KeptJournal,
) -> (Vec<FoundFile>, Vec<FoundFile>) {
    let (mut unused, used): (Vec<_>, Vec<_>) =
        (found.files.iter().cloned()).partition(|f| f.last_sequence == 0);
    unused.sort_by_key(|f| (std::cmp::Reverse(f.bytes), f.number));
    let places = (journal.options.files_max as usize).saturating_sub(used.len());
    let surplus = unused.split_off(places.max(1).min(unused.len()));
    unused.extend(used);
    unused.sort_by_key(|f| (f.last_sequence, f.number));
    (unused, surplus)
}

/// Puts a restored group into the core. What moved here is queued to be written.
pub(crate) fn adopt<F: Clone>(
    core: &mut Core<F>,
    restored: RestoredGroup,
    kept: Kept,
    moved: bool,
) {
    let id = restored.group;
    let mut group = Group::new(restored.topic, restored.partition, GroupConfig::default());
    group.hard_state = restored.hard_state;
    group.start = restored.start;
    group.flushed_start = restored.start;
    group.damage = restored.damage;
    group.is_forgetful = restored.is_forgetful;
    group.replica = restored.replica;
    group.members = restored.members;
    group.settled = restored.settled;
    group.committed = restored.settled.index;
    group.terms = restored.terms;
    // The disk has lost the end of a map, and the journal still has what that was about.
    let is_behind = restored.settled.index < kept.record_settled.index;
    group.segments = Segments {
        // Of a segment in which nothing is settled the journal knows nothing.
        unsure: kept.newest.as_ref().is_some_and(|map| {
            let is_known = map.settled.index == kept.record_settled.index;
            map.settled == restored.settled && !is_known || map.settled.index < map.base_index
        }),
        sure: match is_behind {
            true => restored.settled,
            false => kept.record_settled,
        },
        missing: kept.lost.missing,
        clean: kept.clean,
        list: kept.segments,
        newest: kept.newest,
        may_have_former: restored.is_forgetful || kept.has_former,
        ..Segments::default()
    };
    for (entry, (sequence, place)) in restored.entries.into_iter().zip(kept.places) {
        group.unsettled_bytes += memory_of(&entry);
        if moved {
            core.journal.carry.push_back(Item::Entry {
                group: id.into(),
                index: entry.index,
                term: entry.term,
            });
        }
        group.tail.push_back(TailEntry {
            entry,
            sequence: if moved { UNFRAMED } else { sequence },
            place,
            sums: None,
        });
    }
    if !moved {
        // Where the old journals may still come to count, the next start does it.
        group.segments.trim_due = group.damage.is_empty() && group.has_below_start();
        group.journaled.record_sequence = kept.record_sequence;
        group.journaled.record_settled = kept.record_settled.index;
    }
    core.memory.unsettled_bytes += group.unsettled_bytes;
    let is_new = moved || is_behind || kept.start_is_cut || kept.has_replaced;
    let write_record = is_new || !group.damage.is_empty();
    let commit = group.hard_state.commit;
    core.groups.insert(id, group);
    core.commit(id.into(), commit);
    if write_record {
        core.queue_record(id);
    }
}

async fn remove_orphans<R: Runtime>(rt: &R, orphans: Vec<PathBuf>) -> Result<(), Error> {
    for path in orphans {
        match rt.remove_file(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(Error::io("remove segment without a map", &path, error));
            }
            _ => {}
        }
    }
    Ok(())
}

/// What a compaction left that was cut short. The name of what replaces it may not be durable yet.
async fn remove_replaced<R: Runtime>(rt: &R, replaced: Vec<PathBuf>) -> Result<(), Error> {
    let folders: BTreeSet<&Path> = replaced.iter().filter_map(|p| p.parent()).collect();
    for folder in folders {
        rt.sync_dir(folder)
            .await
            .map_err(|e| Error::io("flush folder", folder, e))?;
    }
    remove_orphans(rt, replaced).await
}

/// Folders of deleted groups, if the deletion was cut short, and of logs that were not to be.
async fn remove_dead<R: Runtime>(rt: &R, dead: Vec<PathBuf>) -> Result<(), Error> {
    for folder in dead {
        remove_folder(rt, &folder).await?;
    }
    Ok(())
}

/// Waits until everything that was queued at the start is flushed.
async fn rewritten<R: Runtime>(log: &Log<R>) -> Result<(), Error> {
    let (sender, receiver) = oneshot();
    let waits = log.with(|c| {
        if c.journal.carry.is_empty() {
            return false;
        }
        c.journal.carry.push_back(Item::Barrier(sender));
        c.fill();
        true
    });
    if !waits {
        return Ok(());
    }
    log.wake.write.notify();
    match receiver.await {
        Some(()) => Ok(()),
        None => Err(Error::new(Kind::Fenced, "rewrite moved groups")),
    }
}
