//! Installs a snapshot: an empty log at a later index replaces all that a group had.
//!
//! Its folder is written beside the old one. Then the journal says that it counts, and only then it takes
//! the old one's place. See *A log that is rebuilt* in the formats.

use std::path::Path;

use corelog_base::{GroupId, Offset};
use corelog_rt::{Runtime, oneshot};

use super::former_log::FormerLog;
use super::kept_logs::{KeptLogs, set_aside};
use crate::disk::files::open_or_create;
use crate::disk::folders::{flush_name, list, make_folder, remove_folder, remove_unused_dir};
use crate::disk::layout::{beside, former};
use crate::segment::files::Folder;
use crate::segment::map::SegmentMap;
use crate::segment::map_file::replace_map;
use crate::settle::job::SettleJob;
use crate::settle::removal::write_last_record;
use crate::state::core::Core;
use crate::state::group::Group;
use crate::state::holds::Hold;
use crate::state::snapshot::Snapshot;
use crate::{Error, Kind, Log};

/// Replaces a group's log with a snapshot, in a task that goes on if the caller is dropped. See
/// [`Log::install_snapshot`].
pub(crate) async fn install_snapshot(
    log: &Log,
    group: GroupId,
    snapshot: Snapshot,
) -> Result<(), Error> {
    if log.with(|c| c.disk.is_closing()) {
        return Err(install_error(Kind::Closed, group));
    }
    let current_replica = move |c: &mut Core| c.groups.get(&group).map(|state| state.replica);
    let replica = log.with(current_replica);
    let (sender, receiver) = oneshot();
    log.start({
        let log = log.clone();
        async move {
            let hold = log.hold(group).await;
            let outcome = if log.with(current_replica) == replica {
                SnapshotInstall::run(&log, &hold, snapshot).await
            } else {
                // The group was removed meanwhile, with its copied segments, and created again.
                Err(install_error(Kind::NoSuchGroup, group))
            };
            log.release_hold(hold);
            // The caller may have been dropped.
            let _ = sender.send(outcome);
        }
    });
    receiver
        .await
        .unwrap_or_else(|| Err(install_error(Kind::Closed, group)))
}

/// The replacement of one group's log by a snapshot, in the task that holds the group.
///
/// The group refuses appends while this exists. It ends by [`Self::abort`], which keeps the old
/// log, or by [`Self::commit`], which can't be undone.
struct SnapshotInstall<'a> {
    log: &'a Log,
    hold: &'a Hold,
    snapshot: Snapshot,
    /// The group's directory, which has the old log until the commit.
    dir: Folder,
    /// The directory in which the new log is written.
    staging_dir: Folder,
    /// The map of the new log's active segment, which is empty.
    map: SegmentMap,
}

impl<'a> SnapshotInstall<'a> {
    async fn run(log: &'a Log, hold: &'a Hold, snapshot: Snapshot) -> Result<(), Error> {
        let mut install = Self::begin(log, hold, snapshot).await?;
        if let Err(error) = install.prepare().await {
            install.abort().await;
            return Err(error.group(hold.group()));
        }
        install.commit().await
    }

    /// Stops all writes to the old log, and takes over the segments that were copied.
    async fn begin(log: &'a Log, hold: &'a Hold, mut snapshot: Snapshot) -> Result<Self, Error> {
        let group = hold.group();
        if log.with(|c| c.settles_before_install(group)) {
            SettleJob::awaited(log).settle(hold).await;
        }
        let now = log.stamp();
        let (dir, begun) = log.with(|c| c.close_to_appends(hold, now))?;
        // The bulk writer opens its segment by name, and the new log may have a file of that name.
        log.end_bulk(group).await;
        log.with(|c| c.take_copied_segments(hold, &mut snapshot));
        Ok(Self {
            log,
            hold,
            staging_dir: Folder::new(beside(&dir)),
            map: snapshot.map(group, begun),
            snapshot,
            dir,
        })
    }

    /// Saves the old records that only the journal has, and makes the new log durable.
    async fn prepare(&mut self) -> Result<(), Error> {
        if !self.snapshot.follows_copied() {
            return Err(Error::new(Kind::OutOfRange, "take over copied segments"));
        }
        let group = self.hold.group();
        // The old log may need the name of the former one.
        FormerLog::new(self.log, group)
            .set_aside_if_released(&self.dir)
            .await?;
        KeptLogs::new(self.log)
            .keep_unsettled(group, &self.dir, self.snapshot.start_offset())
            .await?;
        self.write_active_segment().await
    }

    /// Writes an empty segment and its map into the staging directory, durably.
    async fn write_active_segment(&mut self) -> Result<(), Error> {
        let rt = &self.log.rt;
        if !self.snapshot.has_segments() {
            remove_unused_dir(rt, &self.staging_dir).await?;
        }
        make_folder(rt, &self.staging_dir).await?;
        let path = self.staging_dir.segment_of(&self.map);
        let created = open_or_create(rt, &path, true).await;
        created.map_err(|e| Error::io("create segment", &path, e))?;
        let path = self.staging_dir.map(self.map.base_offset);
        let block = self.log.with(|c| c.block);
        let written = replace_map(rt, &mut self.map, &path, block).await;
        written.map_err(|e| Error::io("write segment map", &path, e))?;
        Ok(())
    }

    /// Reopens the old log, and removes the new one with the copied segments.
    async fn abort(self) {
        self.log.with(|c| c.abort_install(self.hold));
        // If this fails, the next start removes the directory.
        drop(remove_unused_dir(&self.log.rt, &self.staging_dir).await);
    }

    /// Switches to the new log: in memory, then in the journal, and then by renaming directories.
    ///
    /// # Errors
    /// `Fenced`: the next start finds one of the two logs.
    async fn commit(self) -> Result<(), Error> {
        let Self { log, hold, .. } = self;
        let group = hold.group();
        let (topic, fate) = log.with(|c| {
            let old = c.group(group).expect("only the holder removes a group");
            (old.topic, Fate::of(old, self.snapshot.start_offset()))
        });
        log.with(|c| c.install_snapshot(hold, self.map, &self.snapshot));
        let fenced = || install_error(Kind::Fenced, group);
        if !write_last_record(log, group).await {
            return Err(fenced());
        }
        if let Err(error) = take_place(&log.rt, &self.dir, fate).await {
            log.with(|c| c.fence(format!("install snapshot: {error}")));
            log.wake.events.notify();
            return Err(fenced());
        }
        log.note_kept(topic);
        let flushed = log.with(|c| c.finish_install(hold));
        log.wake.write.notify();
        flushed.ok_or_else(fenced)?.await.ok_or_else(fenced)
    }
}

fn install_error(kind: Kind, group: GroupId) -> Error {
    Error::new(kind, "install snapshot").group(group)
}

/// What becomes of a log that another one replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// All of it lies below the new log's start.
    Deleted,
    /// Other replicas may need it for their repair: see `former_log.rs`.
    Former,
    Kept,
}

impl Fate {
    fn of(old: &Group, start: Offset) -> Self {
        // What lies below the start may share a chunk with records that another replica needs.
        if !old.has_lost_state && old.corruption.is_empty() && old.last().next_offset <= start {
            Self::Deleted
        } else {
            Self::unless_deleted(old.has_lost_state)
        }
    }

    fn unless_deleted(has_lost_state: bool) -> Self {
        if has_lost_state {
            Self::Former
        } else {
            Self::Kept
        }
    }
}

/// What lies beside a folder replaces it, durably.
async fn take_place(rt: &Runtime, folder: &Path, fate: Fate) -> Result<(), Error> {
    let before = former(folder);
    // After several snapshots, the first log has the most: those that followed were incomplete.
    let is_first = fate == Fate::Former && list(rt, &before).await?.is_empty();
    if is_first && !list(rt, folder).await?.is_empty() {
        let renamed = rt.rename(folder, &before).await;
        renamed.map_err(|e| Error::io("put partition folder aside", folder, e))?;
        flush_name(rt, folder).await?;
    } else if fate == Fate::Deleted {
        remove_folder(rt, folder).await?;
    } else {
        set_aside(rt, folder, folder).await?;
    }
    let renamed = rt.rename(&beside(folder), folder).await;
    renamed.map_err(|e| Error::io("rename partition folder", folder, e))?;
    flush_name(rt, folder).await
}

/// The same at a start: the process may have died before it or after it, or before its last flush.
pub(crate) async fn take_place_again(
    rt: &Runtime,
    folder: &Path,
    keeps: bool,
) -> Result<(), Error> {
    if list(rt, &beside(folder)).await?.is_empty() {
        flush_name(rt, folder).await
    } else {
        take_place(rt, folder, Fate::unless_deleted(keeps)).await
    }
}
