//! Opens a core's log: resumes its journal, rewrites the groups that moved to this core, and starts
//! the background tasks.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, CollectTree, Entry, GroupId};
use corelog_rt::{Runtime, oneshot};

use super::journal_opening::open_journal;
use super::map_rebuild::{remap, remap_newest};
use super::scan::ScannedGroup;
use crate::disk::folders::remove_folder;
use crate::disk::layout::folder;
use crate::journal::intake::Item;
use crate::journal::reference::Place;
use crate::repair::former_log::FormerLog;
use crate::repair::kept_logs::set_forks_aside;
use crate::repair::snapshot::take_place_again;
use crate::scheduler::WorkKind;
use crate::segment::files::Found;
use crate::settle::journal_release::release_files;
use crate::settle::reflush::flush_newest;
use crate::settle::settler::Settler;
use crate::space_monitor::{monitor_space, wait_for_space};
use crate::state::core::Core;
use crate::state::group::{Group, TailEntry, UNFRAMED, memory_of};
use crate::state::repair_state::RepairState;
use crate::write::bulk_writer::write_bulk;
use crate::write::journal_writer::{grow_files, write_frames};
use crate::{
    Checkpoints, Error, GroupConfig, JournalOptions, Kind, Log, Options, RestoredGroup, Share,
};

/// The size of a journal file must be a positive multiple of this.
const JOURNAL_FILE_UNIT_BYTES: u64 = 1 << 20;

/// The free space to wait for before a segment is flushed again. The rewrite needs no more at a
/// time.
const FLUSH_BYTES/*>REFLUSH_SPACE_BYTES*/: u64 = 1 << 20;

/// Opens a core's log from its share of a scan, and starts its tasks. See [`Log::open`].
pub(crate) async fn open_log(
    rt: Runtime,
    options: Options,
    share: Share,
    checkpoints: Box<dyn Checkpoints>,
) -> Result<Log, Error> {
    check(&options.journal)?;
    replace_again(&rt, &options.dir, &share).await?;
    let (journal, block_bytes) = open_journal(&rt, &options, &share).await?;
    let mut core = Core::new(
        options,
        share.epoch,
        (*share.claims).clone(),
        journal,
        block_bytes,
    );
    let mut orphans = Vec::new();
    let mut to_reflush = Vec::new();
    let mut obsolete_files = Vec::new();
    let mut repaired = Vec::new();
    let journal_id = share.journal;
    for (restored, mut scanned) in share.groups.into_iter().zip(share.kept) {
        let partition_dir = folder(&core.options.dir, restored.topic, restored.partition);
        let start = restored.start.offset;
        remap(&rt, &partition_dir, start, block_bytes, &mut scanned).await;
        remap_newest(&partition_dir, &restored, &mut scanned, rt.wall());
        let moved = restored.journal != journal_id;
        orphans.extend(scanned.orphans.iter().cloned());
        obsolete_files.extend(scanned.replaced.iter().cloned());
        let group = restored.group;
        // A repaired replica no longer needs its former log. Without a group record, it is unknown
        // whether the replica is in sync.
        if scanned.has_former && scanned.record_sequence > 0 && !restored.has_lost_state {
            repaired.push(group);
        }
        adopt(&mut core, restored, scanned, moved);
        if moved && core.groups.get(&group).is_some_and(Group::needs_reflush) {
            to_reflush.push(group);
        }
    }
    remove_orphans(&rt, orphans).await?;
    remove_replaced(&rt, obsolete_files).await?;
    remove_dead(&rt, share.dead).await?;
    set_forks_aside(&rt, share.unknown).await?;
    let log = Log::new(rt.clone(), core, checkpoints);
    // Start the space monitor first, because the following steps may wait for space.
    log.start_journal(monitor_space(log.clone()));
    reflush_moved_groups(&log, to_reflush).await?;
    log.start_journal(write_frames(log.clone()));
    log.start_journal(
        log.scheduler
            .timed(WorkKind::JournalGrowth, grow_files(log.clone())),
    );
    rewritten(&log).await?;
    log.start(write_bulk(log.clone()));
    log.start_work(WorkKind::Settling, Settler::new(log.clone()).run());
    log.start_journal(
        log.scheduler
            .timed(WorkKind::Settling, release_files(log.clone())),
    );
    for group in repaired {
        log.with(|c| c.forget_former(group));
        FormerLog::new(&log, group).set_aside_in_background();
    }
    Ok(log)
}

/// Makes the newest segment and map of each moved group durable. Waits for space while the disk
/// is full.
///
/// The old journals will be removed, and may hold the only durable copy of the entries that these
/// groups settled last.
async fn reflush_moved_groups(log: &Log, groups: Vec<GroupId>) -> Result<(), Error> {
    for group in groups {
        while let Err(error) = flush_newest(log, group).await {
            let dir = log.with(|c| c.options.dir.clone());
            wait_for_space(&log.rt, &dir, FLUSH_BYTES, error).await?;
        }
    }
    Ok(())
}

/// Checks that journal files are whole MiB, that there may be at least two, and that
/// `prewrite_bytes` is not zero.
fn check/*>validate_journal_options*/(options: &JournalOptions) -> Result<(), Error> {
    let is_size_valid = options.file_bytes >= JOURNAL_FILE_UNIT_BYTES
        && options.file_bytes.is_multiple_of(JOURNAL_FILE_UNIT_BYTES);
    if !is_size_valid || options.files_max < 2 || options.prewrite_bytes == 0 {
        return Err(Error::new(Kind::OutOfRange, "check journal options"));
    }
    Ok(())
}

/// Completes the snapshot installations that a crash has interrupted, by moving each staged log
/// into place.
async fn replace_again/*>finish_log_replacements*/(rt: &Runtime, data_dir: &Path, share: &Share) -> Result<(), Error> {
    for (group, scanned) in share.groups.iter().zip(&share.kept) {
        if scanned.has_replaced {
            let partition_dir = folder(data_dir, group.topic, group.partition);
            take_place_again(rt, &partition_dir, group.has_lost_state).await?;
        }
    }
    Ok(())
}

/// Inserts a restored group into the core. If it has `moved` from another journal, queues its
/// record and its unsettled entries for this core's journal.
pub(crate) fn adopt/*>adopt_group*/(core: &mut Core, mut restored: RestoredGroup, scanned: ScannedGroup, moved: bool) {
    let id = restored.group;
    let mut group = group_of(&core.options.dir, &mut restored);
    // The disk has lost the last records of a map, and the journal still has their entries.
    let is_map_behind = restored.settled.index < scanned.record_settled.index;
    // Only a group record proves that a map was flushed. No record covers a segment in which
    // nothing is settled.
    let needs_reflush = scanned.newest.as_ref().is_some_and(|map| {
        let is_recorded = map.settled.index == scanned.record_settled.index;
        map.settled == restored.settled && !is_recorded || map.settled.index < map.base_index
    });
    group.segments = group.segments.replaced_by(Found {
        flushed_upto: needs_reflush.then_some(if is_map_behind {
            restored.settled
        } else {
            scanned.record_settled
        }),
        clean: scanned.clean,
        list: scanned.segments,
        newest: scanned.newest,
    });
    let may_have_former = restored.has_lost_state || scanned.has_former;
    group.repair = RepairState::new(scanned.lost.missing, may_have_former);
    for (entry, (sequence, location)) in unsettled(restored.entries, scanned.places, scanned.corrupt_batches)
    {
        group.unsettled_bytes += memory_of(&entry);
        if moved {
            core.journal.carry(Item::Entry {
                group: id.into(),
                index: entry.index,
                term: entry.term,
            });
        }
        group.tail.push_back(TailEntry {
            entry,
            sequence: if moved { UNFRAMED } else { sequence },
            place: location,
            sums: None,
            crc: None,
        });
    }
    if !moved {
        // A moved group is trimmed by the next start, because its old journal may still come into
        // use.
        if group.corruption.is_empty() && group.has_below_start() {
            group.segments.ask_to_trim();
        }
        group.journaled.record_sequence = scanned.record_sequence;
        group.journaled.record_settled = scanned.record_settled.index;
    }

    let is_record_outdated = moved || is_map_behind || scanned.start_is_cut || scanned.has_replaced;
    let write_record = is_record_outdated || !group.corruption.is_empty();
    // Don't restore the commit index in two cases. A checkpoint would skip the producers of corrupt
    // batches that may still be repaired. And nothing may be settled after a lost map.
    let has_gap = group
        .corruption
        .iter()
        .any(|range| range.first <= group.settled.index);
    let commit = (!group.has_corrupt_batches() && !has_gap).then_some(group.hard_state.commit);
    core.insert_restored(id, group);
    core.commit(id.into(), commit.unwrap_or_default());
    if write_record {
        core.queue_record(id);
    }
}

/// Merges the intact entries and the corrupt batches by index. Each comes with its frame's sequence
/// and its segment location.
fn unsettled/*>merge_unsettled_entries*/(
    entries: Vec<Entry>,
    locations: Vec<(u64, Option<Place>)>,
    corrupt: Vec<(Entry, u64, Place)>,
) -> Vec<(Entry, (u64, Option<Place>))> {
    let corrupt = corrupt
        .into_iter()
        .map(|(entry, sequence, location)| (entry, (sequence, Some(location))));
    let mut merged: Vec<_> = entries.into_iter().zip(locations).chain(corrupt).collect();
    merged.cold_sort_by_key(|(entry, _)| entry.index);
    merged
}

/// Builds a group's in-memory state, without entries and segments. Takes the corruption, members
/// and terms out of `restored`.
fn group_of/*>group_from_restored*/(data_dir: &Path, restored: &mut RestoredGroup) -> Group {
    let mut group = Group::new(
        data_dir,
        restored.topic,
        restored.partition,
        GroupConfig::default(),
    );
    group.hard_state = restored.hard_state;
    group.start = restored.start;
    group.flushed_start = restored.start;
    group.corruption = std::mem::take(&mut restored.corruption);
    group.has_lost_state = restored.has_lost_state;
    group.replica = restored.replica;
    group.members = restored.members.take();
    group.settled = restored.settled;
    group.committed = restored.settled.index;
    group.terms = std::mem::take(&mut restored.terms);
    group
}

/// Removes segment files that no map refers to. A file that is already missing is not an error.
async fn remove_orphans(rt: &Runtime, orphans: Vec<PathBuf>) -> Result<(), Error> {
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

/// Removes the files that an interrupted compaction has left. Flushes their directories first,
/// because the names of their replacements may not be durable yet.
async fn remove_replaced/*>remove_compaction_leftovers*/(rt: &Runtime, leftovers: Vec<PathBuf>) -> Result<(), Error> {
    let dirs: BTreeSet<&Path> = leftovers.iter().filter_map(|p| p.parent()).collect_tree();
    for dir in dirs {
        rt.sync_dir(dir)
            .await
            .map_err(|e| Error::io("flush directory", dir, e))?;
    }
    remove_orphans(rt, leftovers).await
}

/// Removes the directories that an interrupted deletion or an abandoned snapshot has left.
async fn remove_dead/*>remove_obsolete_dirs*/(rt: &Runtime, dirs: Vec<PathBuf>) -> Result<(), Error> {
    for dir in dirs {
        remove_folder(rt, &dir).await?;
    }
    Ok(())
}

/// Waits until the entries that recovery has queued for the journal are flushed.
async fn rewritten/*>wait_for_carried_entries*/(log: &Log) -> Result<(), Error> {
    let (sender, receiver) = oneshot();
    let must_wait = log.with(|c| {
        if !c.journal.has_carried() {
            return false;
        }
        c.journal.carry(Item::Barrier(sender));
        c.fill();
        true
    });
    if !must_wait {
        return Ok(());
    }
    log.wake.write.notify();
    match receiver.await {
        Some(()) => Ok(()),
        None => Err(Error::new(Kind::Fenced, "rewrite moved groups")),
    }
}
