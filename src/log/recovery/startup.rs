//! Opening a core's log: its journal goes on, what moved here is rewritten, the tasks start.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use corelog_base::{ColdSort, CollectTree, Entry};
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

/// A segment that is written again needs no more than this at a time.
const FLUSH_BYTES: u64 = 1 << 20;

/// Opens a core's log from its share of a scan, and starts its tasks. See [`Log::open`].
pub(crate) async fn open_log(
    rt: Runtime,
    options: Options,
    share: Share,
    checkpoints: Box<dyn Checkpoints>,
) -> Result<Log, Error> {
    check(&options.journal)?;
    replace_again(&rt, &options.dir, &share).await?;
    let (journal, block) = open_journal(&rt, &options, &share).await?;
    let mut core = Core::new(
        options,
        share.epoch,
        (*share.claims).clone(),
        journal,
        block,
    );
    let mut orphans = Vec::new();
    let mut unsure = Vec::new();
    let mut replaced = Vec::new();
    let mut whole = Vec::new();
    let id = share.journal;
    for (restored, mut kept) in share.groups.into_iter().zip(share.kept) {
        let folder = folder(&core.options.dir, restored.topic, restored.partition);
        remap(&rt, &folder, (restored.start.offset, block), &mut kept).await;
        remap_newest(&folder, &restored, &mut kept, rt.wall());
        let moved = restored.journal != id;
        orphans.extend(kept.orphans.iter().cloned());
        replaced.extend(kept.replaced.iter().cloned());
        let group = restored.group;
        // Without a record, nobody knows whether the replica is in sync.
        if kept.has_former && kept.record_sequence > 0 && !restored.has_lost_state {
            whole.push(group);
        }
        adopt(&mut core, restored, kept, moved);
        if moved && core.groups.get(&group).is_some_and(Group::needs_reflush) {
            unsure.push(group);
        }
    }
    remove_orphans(&rt, orphans).await?;
    remove_replaced(&rt, replaced).await?;
    remove_dead(&rt, share.dead).await?;
    set_forks_aside(&rt, share.unknown).await?;
    let log = Log::new(rt.clone(), core, checkpoints);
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
    for group in whole {
        log.with(|c| c.forget_former(group));
        FormerLog::new(&log, group).set_aside_in_background();
    }
    Ok(log)
}

fn check(options: &JournalOptions) -> Result<(), Error> {
    let whole = options.file_bytes >= 1 << 20 && options.file_bytes.is_multiple_of(1 << 20);
    if !whole || options.files_max < 2 || options.prewrite_bytes == 0 {
        return Err(Error::new(Kind::OutOfRange, "check journal options"));
    }
    Ok(())
}

/// Snapshots are put in place, if the process died meanwhile.
async fn replace_again(rt: &Runtime, dir: &Path, share: &Share) -> Result<(), Error> {
    for (group, kept) in share.groups.iter().zip(&share.kept) {
        if kept.has_replaced {
            let folder = folder(dir, group.topic, group.partition);
            take_place_again(rt, &folder, group.has_lost_state).await?;
        }
    }
    Ok(())
}

/// Puts a restored group into the core. What moved here is queued to be written.
pub(crate) fn adopt(core: &mut Core, mut restored: RestoredGroup, kept: ScannedGroup, moved: bool) {
    let id = restored.group;
    let mut group = group_of(&core.options.dir, &mut restored);
    // The disk has lost the end of a map, and the journal still has what that was about.
    let is_behind = restored.settled.index < kept.record_settled.index;
    // Of a segment in which nothing is settled the journal knows nothing.
    let is_unsure = kept.newest.as_ref().is_some_and(|map| {
        let is_known = map.settled.index == kept.record_settled.index;
        map.settled == restored.settled && !is_known || map.settled.index < map.base_index
    });
    group.segments = group.segments.replaced_by(Found {
        flushed_upto: is_unsure.then_some(if is_behind {
            restored.settled
        } else {
            kept.record_settled
        }),
        clean: kept.clean,
        list: kept.segments,
        newest: kept.newest,
    });
    let may_have_former = restored.has_lost_state || kept.has_former;
    group.repair = RepairState::new(kept.lost.missing, may_have_former);
    for (entry, (sequence, place)) in unsettled(restored.entries, kept.places, kept.corrupt_batches)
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
            place,
            sums: None,
            crc: None,
        });
    }
    if !moved {
        // Where the old journals may still come to count, the next start does it.
        if group.corruption.is_empty() && group.has_below_start() {
            group.segments.ask_to_trim();
        }
        group.journaled.record_sequence = kept.record_sequence;
        group.journaled.record_settled = kept.record_settled.index;
    }

    let is_new = moved || is_behind || kept.start_is_cut || kept.has_replaced;
    let write_record = is_new || !group.corruption.is_empty();
    // A checkpoint would pass over the producers of corrupt batches that may still come back.
    // And nothing is settled behind a map that is lost.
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

/// The sound entries and the corrupt batches in the log's order, each with its frame and its place.
fn unsettled(
    entries: Vec<Entry>,
    places: Vec<(u64, Option<Place>)>,
    corrupt: Vec<(Entry, u64, Place)>,
) -> Vec<(Entry, (u64, Option<Place>))> {
    let corrupt = corrupt
        .into_iter()
        .map(|(entry, sequence, place)| (entry, (sequence, Some(place))));
    let mut all: Vec<_> = entries.into_iter().zip(places).chain(corrupt).collect();
    all.cold_sort_by_key(|(entry, _)| entry.index);
    all
}

/// The group without its entries and segments.
fn group_of(dir: &Path, restored: &mut RestoredGroup) -> Group {
    let mut group = Group::new(
        dir,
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

/// What a compaction left that was cut short. The name of what replaces it may not be durable yet.
async fn remove_replaced(rt: &Runtime, replaced: Vec<PathBuf>) -> Result<(), Error> {
    let folders: BTreeSet<&Path> = replaced.iter().filter_map(|p| p.parent()).collect_tree();
    for folder in folders {
        rt.sync_dir(folder)
            .await
            .map_err(|e| Error::io("flush folder", folder, e))?;
    }
    remove_orphans(rt, replaced).await
}

/// Folders of deleted groups, if the deletion was cut short, and of logs that were not to be.
async fn remove_dead(rt: &Runtime, dead: Vec<PathBuf>) -> Result<(), Error> {
    for folder in dead {
        remove_folder(rt, &folder).await?;
    }
    Ok(())
}

/// Waits until everything that was queued at the start is flushed.
async fn rewritten(log: &Log) -> Result<(), Error> {
    let (sender, receiver) = oneshot();
    let waits = log.with(|c| {
        if !c.journal.has_carried() {
            return false;
        }
        c.journal.carry(Item::Barrier(sender));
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
