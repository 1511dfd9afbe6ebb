//! Scans a node's journals and maps at its start, and distributes the restored groups to the cores.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use corelog_base::{
    ColdSort, CollectTree, CoreId, Entry, EntryKind, GroupId, HardState, LogIndex, LogStart, Offset,
};
use corelog_rt::{BoxFuture, Runtime};

use super::corrupt_batches::take_corrupt_batches;
use super::journal_scan::{FoundFile, FoundJournal, read_journal};
use super::leftovers::needless;
use super::losses::{all_after, lost_commit, lost_settled};
use super::replay::{Finished, Replay, all_terms, join_ranges};
use super::segment_scan::{FoundSegments, LostFiles, read_segments};
use crate::disk::layout::{beside, folder};
use crate::journal::frame::{EntryHead, Payload};
use crate::journal::group_record::GroupRecord;
use crate::journal::reference::Place;
use crate::journal::resumption::Sequences;
use crate::segment::map::SegmentMap;
use crate::segment::meta::SegmentMeta;
use crate::state::disk_status::Claims;
use crate::state::group::{newest_bound, newest_members, newest_start};
use crate::{Error, JournalId, KeptLog, Position, RestoredGroup};

/// The storage details of a restored group, which only the log needs.
#[derive(Default)]
pub(crate) struct ScannedGroup {
    /// The location of each of `RestoredGroup::entries`: the sequence of its frame, and its segment
    /// location if it is a bulk batch.
    pub places/*>entry_locations*/: Vec<(u64, Option<Place>)>,
    /// The corrupt bulk batches that can be repaired, each with its frame's sequence and its
    /// location. Zeros stand for the bytes that were in the segment.
    pub corrupt_batches: Vec<(Entry, u64, Place)>,
    /// The sequence of the frame with the newest group record, or 0 if there is no record.
    pub record_sequence: u64,
    /// The settled position according to the group record.
    pub record_settled: Position,
    /// The segments that have a map, ascending by base offset.
    pub segments: Vec<SegmentMeta>,
    /// Whether the segments are still in `<partition>.next`. The partition's directory then holds
    /// the log that they replace.
    pub are_beside/*>is_staged*/: bool,
    /// The map of the last segment.
    pub newest/*>newest_map*/: Option<Arc<SegmentMap>>,
    pub lost/*>losses*/: LostFiles,
    /// The segment files without a map that are removed when the log opens.
    pub orphans: Vec<PathBuf>,
    /// The leftovers of compaction, which are removed once their directory is flushed.
    pub replaced/*>obsolete_files*/: Vec<PathBuf>,
    /// The offset below which compaction has processed every record.
    pub clean/*>clean_offset*/: Offset,
    /// Whether the record's log start lay beyond the log's end, and was moved back to it.
    pub start_is_cut/*>is_start_clamped*/: bool,
    /// Whether the group record reports that this log replaces an earlier one. The directories may
    /// not be renamed yet.
    pub has_replaced/*>is_replacement*/: bool,
    /// Whether the log that this one replaced still exists, in `<partition>.old`.
    pub has_former/*>has_former_log*/: bool,
}

impl ScannedGroup {
    /// Returns details that have only the segments of a group's directory, and their state.
    fn from_dir(dir: &FoundSegments) -> Self {
        Self {
            clean: dir.clean,
            are_beside: dir.is_beside,
            segments: dir.list.clone(),
            ..Self::default()
        }
    }
}

/// The files and sequences that a core needs to resume a journal.
#[derive(Clone, Debug)]
pub(crate) struct ScannedJournal {
    pub files: Vec<FoundFile>,
    pub sequences: Sequences,
}

/// The groups and journals that recovery has found in a node's data directory.
pub struct Scan/*>RecoveryScan*/ {
    pub(crate) groups: Vec<RestoredGroup>,
    /// The storage details of each of `groups`, in the same order.
    pub(crate) kept/*>group_details*/: Vec<ScannedGroup>,
    pub(crate) journals: BTreeMap<JournalId, ScannedJournal>,
    /// The directories to remove: those of deleted groups and their former logs, and of staged logs
    /// that never took effect.
    dead/*>obsolete_dirs*/: Vec<PathBuf>,
    /// The partition directories that have neither a map nor a group record.
    pub(crate) unknown/*>unknown_logs*/: Vec<KeptLog>,
    /// Whether whole groups may have been lost without a trace.
    incomplete/*>is_incomplete*/: bool,
    /// The groups that appear in frames, but have no group record.
    without_record/*>groups_without_record*/: Vec<GroupId>,
}

/// Reads the given journals and the newest map of each group, to start a node.
///
/// `journals` are those of the committed placement, and none at the first start. Torn tails are
/// dropped, and corruption is reported in the groups. If a group's log is about to be replaced, the
/// journal with that record is flushed.
///
/// # Errors
/// `Kind::Io` if files cannot be read at all. Corruption is not an error.
pub async fn scan(rt: &Runtime, data_dir: &Path, journals: &[JournalId]) -> Result<Scan, Error> {
    scan_reporting(rt, data_dir, journals, &|_| ()).await
}

/// Runs [`scan`], and calls `on_progress` with the length of each journal file that was read.
///
/// # Errors
/// As [`scan`].
pub fn scan_reporting/*>scan_with_progress*/<'a>(
    rt: &'a Runtime,
    data_dir: &'a Path,
    journals: &'a [JournalId],
    on_progress: &'a dyn Fn(u64),
) -> BoxFuture<'a, Result<Scan, Error>> {
    Box::pin(async move {
        let scanned = look(rt, data_dir, journals, on_progress).await?;
        scanned.reflush(rt, data_dir).await?;
        Ok(scanned)
    })
}

/// Reads the journals and the newest maps like [`scan_reporting`], but writes nothing.
pub(crate) async fn look/*>scan_read_only*/(
    rt: &Runtime,
    data_dir: &Path,
    journals: &[JournalId],
    on_progress: &dyn Fn(u64),
) -> Result<Scan, Error> {
    let (segments, mut former_logs) = read_segments(rt, data_dir).await?;
    let settled: BTreeMap<GroupId, LogIndex> = segments
        .iter()
        .filter(|s| !s.is_beside)
        .filter_map(|s| s.newest.as_ref())
        .map(|map| (map.group, map.settled.index))
        .collect();
    // The data of settled entries is not needed, except for configurations and log starts. The
    // group record has those too, but may be older than the entries.
    let needs_data = |head: &EntryHead| {
        matches!(
            head.payload,
            Payload::GroupRecord | Payload::Entry(EntryKind::Members | EntryKind::LogStart)
        ) || settled.get(&head.group).is_none_or(|s| head.index > *s)
    };
    let mut contents = Vec::new();
    for id in journals {
        contents.push(read_journal(rt, data_dir, *id, &needs_data, on_progress).await?);
    }
    let mut scan = combine(contents, segments);
    for (group, details) in scan.groups.iter().zip(&mut scan.kept) {
        details.has_former = former_logs.remove(&(group.topic, group.partition)).is_some();
    }
    // The remaining former logs belong to deleted partitions, unless the journals have lost groups.
    if !scan.incomplete && scan.without_record.is_empty() {
        scan.dead.extend(former_logs.into_values());
    }
    Ok(scan)
}

/// Replays the journals, and joins each group with its segments. A group that is in several
/// journals is taken from the one with the highest placement epoch.
fn combine/*>restore_groups*/(journals: Vec<FoundJournal>, segments: Vec<FoundSegments>) -> Scan {
    let mut scan = Scan {
        groups: Vec::new(),
        kept: Vec::new(),
        journals: BTreeMap::new(),
        dead: Vec::new(),
        unknown: Vec::new(),
        incomplete: false,
        without_record: Vec::new(),
    };
    let mut by_group = BTreeMap::new();
    let mut current_dirs = BTreeMap::new();
    let mut staged_dirs = BTreeMap::new();
    for partition_dir in segments {
        let dirs = if partition_dir.is_beside {
            &mut staged_dirs
        } else {
            &mut current_dirs
        };
        dirs.insert((partition_dir.topic, partition_dir.partition), partition_dir);
    }
    let settled: BTreeMap<GroupId, Position> = current_dirs
        .values()
        .filter_map(|f| f.newest.as_ref())
        .map(|map| (map.group, map.settled))
        .collect_tree();
    for journal in journals {
        scan.take_journal(journal, &settled, &mut by_group);
    }
    for (id, (journal, replayed)) in by_group {
        if let Some((sequence, record)) = &replayed.record {
            let key = (record.topic, record.partition);
            let mut partition_dir = current_dirs.remove(&key);
            if record.replaced {
                // The new log is still staged, or has been renamed already.
                partition_dir = staged_dirs.remove(&key).or(partition_dir);
            } else if record.removed {
                scan.dead.extend(partition_dir.map(|f| f.path));
                continue;
            }
            let sequence = *sequence;
            let record = record.clone();
            scan.add(id, journal, replayed, sequence, record, partition_dir);
        } else {
            scan.without_record.push(id);
        }
    }
    for partition_dir in current_dirs.into_values() {
        scan.add_without_record(partition_dir);
    }
    scan.dead.extend(staged_dirs.into_values().map(|f| f.path));
    for (group, details) in scan.groups.iter_mut().zip(&mut scan.kept) {
        take_corrupt_batches(group, details);
    }
    scan.sort();
    scan
}

/// Inserts a replayed group into `by_group`, unless another journal has it with the same or a
/// higher placement epoch.
fn choose/*>keep_newest_placement*/(
    by_group: &mut BTreeMap<GroupId, (JournalId, Finished)>,
    id: GroupId,
    journal: JournalId,
    replayed: Finished,
) {
    let is_newer = by_group
        .get(&id)
        .is_none_or(|(_, other)| other.placement_epoch < replayed.placement_epoch);
    if is_newer {
        by_group.insert(id, (journal, replayed));
    }
}

impl Scan {
    /// Replays one journal, merges its groups into `by_group`, and keeps its files and sequences.
    fn take_journal/*>replay_journal*/(
        &mut self,
        journal: FoundJournal,
        settled: &BTreeMap<GroupId, Position>,
        by_group: &mut BTreeMap<GroupId, (JournalId, Finished)>,
    ) {
        let frames = journal.files.iter().flat_map(|file| &file.frames);
        let metadata_before = frames.map(|(_, header)| (header.sequence, header.metadata_before));
        let mut replay = Replay::new(metadata_before.collect_tree());
        for sequence in &journal.verdict.corrupt {
            if !journal.contents.contains_key(sequence) {
                replay.lost(*sequence);
            }
        }
        if journal.verdict.corrupt_more {
            replay.lost(journal.verdict.last);
        }
        for (sequence, content) in journal.contents {
            replay.apply(sequence, content);
        }
        self.incomplete |= replay.is_incomplete() || journal.has_incomplete_mark;
        let ids: Vec<GroupId> = replay.groups.keys().copied().collect();
        for id in ids {
            let group_settled = replay.settled(id, settled.get(&id).copied());
            if let Some(replayed) = replay.finish(id, group_settled) {
                choose(by_group, id, journal.id, replayed);
            }
        }
        self.journals.insert(
            journal.id,
            ScannedJournal {
                files: journal.files,
                sequences: Sequences {
                    live_from: journal.verdict.live_from.max(1),
                    last: journal.verdict.last,
                    highest: journal.verdict.highest,
                },
            },
        );
    }

    /// Restores a group from its record, its replayed entries and its segments, and determines its
    /// corrupt ranges.
    fn add/*>add_group*/(
        &mut self,
        id: GroupId,
        journal: JournalId,
        replayed: Finished,
        record_sequence: u64,
        record: GroupRecord,
        dir: Option<FoundSegments>,
    ) {
        let newest = dir.as_ref().and_then(|f| f.newest.as_ref());
        // Ignore a map that belongs to another group.
        let newest = newest.filter(|map| map.group == id);
        let settled = newest.map_or(Position::default(), |map| map.settled);
        let mut corruption = [&record.corruption[..], &replayed.corruption[..]].concat();
        let lost = lost_settled(&record, settled, &replayed);
        let settled_end = lost.map_or(settled, |(_, end)| end);
        corruption.extend(lost.map(|(range, _)| range));
        let live = replayed.entries.into_iter();
        let live = live.filter(|(_, entry, _)| entry.index > settled_end.index);
        let (entries, locations): (Vec<_>, Vec<_>) = live
            .map(|(sequence, entry, location)| (entry, (sequence, location)))
            .unzip();
        let last = entries.last().map_or(settled_end, Position::of);
        let start = record.possible_start(last, &corruption);
        let terms = newest.map(|map| map.terms.clone()).unwrap_or_default();
        let bare = || newest.into_iter().flat_map(|map| &map.bare);
        let members = record.members.max(replayed.members);
        let mut restored = RestoredGroup {
            group: id,
            topic: record.topic,
            partition: record.partition,
            journal,
            hard_state: HardState {
                commit: record.hard_state.commit.max(settled_end.index),
                ..record.hard_state
            },
            start,
            settled: settled_end,
            terms: all_terms(terms, start, &entries),
            entries,
            checkpoint: newest.and_then(|map| map.checkpoint.clone()),
            corruption: Vec::new(),
            has_lost_state: record.forgetful,
            replica: record.replica,
            members: members.max(newest_members(bare())),
            start_said: replayed.start.max(newest_start(bare())),
            bound_said: replayed.bound.max(newest_bound(bare())),
        };
        let lost_end = lost_commit(&restored, &corruption);
        corruption.extend(lost_end);
        restored.corruption = join_ranges(corruption);
        // If entries are lost, a file without a map may hold records that are needed. So keep it.
        let is_intact = restored.corruption.is_empty();
        let (replaced, orphans) = needless(dir.as_ref().filter(|_| is_intact), start, settled_end);
        let details = dir.as_ref().map(ScannedGroup::from_dir).unwrap_or_default();
        self.groups.push(restored);
        self.kept.push(ScannedGroup {
            places: locations,
            record_sequence,
            record_settled: record.settled,
            start_is_cut: start != record.start,
            has_replaced: record.replaced,
            newest: newest.cloned().map(Arc::new),
            replaced,
            orphans,
            lost: dir.map(|dir| dir.lost).unwrap_or_default(),
            ..details
        });
    }

    /// Adds a partition directory for which no journal has a group record. The record is lost, or
    /// the group was deleted.
    ///
    /// The group counts as corrupt after its settled entries. Without a map, the directory is
    /// listed as unknown.
    fn add_without_record/*>add_group_without_record*/(&mut self, dir: FoundSegments) {
        let Some(map) = dir.newest else {
            self.incomplete |= dir.map_lost;
            self.unknown.push(KeptLog {
                topic: dir.topic,
                partition: dir.partition,
                path: dir.path,
            });
            return;
        };
        self.groups.push(RestoredGroup {
            group: map.group,
            topic: dir.topic,
            partition: dir.partition,
            journal: JournalId(0),
            hard_state: HardState {
                term: map.settled.term,
                vote: 0,
                commit: map.settled.index,
            },
            // Retention may have deleted earlier segments.
            start: LogStart {
                offset: dir
                    .list
                    .first()
                    .map_or(Offset(0), |first| first.base_offset),
                ..LogStart::default()
            },
            settled: map.settled,
            entries: Vec::new(),
            terms: map.terms.clone(),
            checkpoint: map.checkpoint.clone(),
            corruption: vec![all_after(map.settled)],
            has_lost_state: false,
            replica: 0,
            members: newest_members(map.bare.iter()),
            start_said: newest_start(map.bare.iter()),
            bound_said: newest_bound(map.bare.iter()),
        });
        self.kept.push(ScannedGroup {
            segments: dir.list,
            newest: Some(Arc::new(map)),
            lost: dir.lost,
            // Files that compaction has replaced stay, because the log is corrupt.
            clean: dir.clean,
            ..ScannedGroup::default()
        });
    }

    /// Sorts the groups and their details by group id.
    fn sort/*>sort_groups*/(&mut self) {
        let groups = std::mem::take(&mut self.groups);
        let details = std::mem::take(&mut self.kept);
        let mut pairs: Vec<_> = groups.into_iter().zip(details).collect();
        pairs.cold_sort_by_key(|(g, _)| g.group);
        (self.groups, self.kept) = pairs.into_iter().unzip();
    }

    /// Returns the restored groups, sorted by id. They include groups that the metadata does not
    /// list, which the caller should keep and report.
    pub fn groups(&self) -> &[RestoredGroup] {
        &self.groups
    }

    /// Returns each group with one flag per unsettled entry: true if the journal holds a reference
    /// to the entry's data in a segment.
    pub fn references/*>reference_flags*/(&self) -> impl Iterator<Item = (GroupId, Vec<bool>)> {
        let flags = |details: &ScannedGroup| details.places.iter().map(|p| p.1.is_some()).collect();
        let groups = self.groups.iter().map(|group| group.group);
        groups.zip(self.kept.iter().map(flags))
    }

    /// Returns each group with the directory that holds its segments.
    pub(crate) fn folders/*>group_dirs*/(&self, data_dir: &Path) -> impl Iterator<Item = (&RestoredGroup, PathBuf)> {
        let groups = self.groups.iter().zip(&self.kept);
        groups.map(move |(group, details)| {
            let group_dir = folder(data_dir, group.topic, group.partition);
            if details.are_beside {
                (group, beside(&group_dir))
            } else {
                (group, group_dir)
            }
        })
    }

    /// Returns whether whole groups may have been lost, as when a frame is corrupt together with
    /// its directory.
    ///
    /// The caller then creates the groups that only the metadata lists with
    /// `Log::create_corrupt_group`. Later scans are incomplete too, at least until
    /// [`crate::Log::unmark_incomplete`].
    pub fn is_incomplete(&self) -> bool {
        self.incomplete
    }

    /// Returns the groups whose record was lost with a corrupt frame. Their topic and partition are
    /// unknown.
    pub fn without_record/*>groups_without_record*/(&self) -> &[GroupId] {
        &self.without_record
    }

    /// Splits the scan into one share per core.
    ///
    /// `journals[core]` is that core's journal: the same list as before, or fresh ids if the number
    /// of cores has changed. `epoch` is the placement's epoch, which must be higher than all
    /// earlier ones if any group moves. `owner` chooses each group's core. [`crate::Log::open`]
    /// rewrites the groups that are not in their owner's journal.
    ///
    /// # Panics
    /// If `owner` names a core without a journal.
    pub fn share_out/*>split_by_core*/(
        self,
        journals: &[JournalId],
        epoch: u32,
        owner: impl Fn(&RestoredGroup) -> CoreId,
    ) -> Vec<Share> {
        let mut shares: Vec<Share> = journals
            .iter()
            .zip(Claims::of(journals.len()))
            .map(|(id, claims)| Share {
                claims: Box::new(claims),
                journal: *id,
                epoch,
                groups: Vec::new(),
                kept: Vec::new(),
                dead: Vec::new(),
                unknown: Vec::new(),
                found: self.journals.get(id).cloned(),
                is_incomplete: self.incomplete,
            })
            .collect();
        for (group, details) in self.groups.into_iter().zip(self.kept) {
            let core = usize::from(owner(&group).0);
            let share = shares.get_mut(core).expect("each owning core has a journal");
            share.groups.push(group);
            share.kept.push(details);
        }
        // Core 0 cleans up the directories that belong to no group.
        if let Some(first) = shares.first_mut() {
            first.dead = self.dead;
            first.unknown = self.unknown;
        }
        shares
    }
}

/// One core's part of a [`Scan`], from which it opens its log. It can be sent to the core's thread.
pub struct Share/*>ScanShare*/ {
    pub(crate) journal: JournalId,
    pub(crate) epoch/*>placement_epoch*/: u32,
    pub(crate) groups: Vec<RestoredGroup>,
    /// The storage details of each of `groups`, in the same order.
    pub(crate) kept/*>group_details*/: Vec<ScannedGroup>,
    /// The directories that this core removes when its log opens.
    pub(crate) dead/*>obsolete_dirs*/: Vec<PathBuf>,
    /// The partition directories that have neither a map nor a group record.
    pub(crate) unknown/*>unknown_logs*/: Vec<KeptLog>,
    /// The existing files of the core's journal. `None` if the journal is new.
    pub(crate) found/*>scanned_journal*/: Option<ScannedJournal>,
    /// Whether the scan may have missed groups, on any core: see [`Scan::is_incomplete`].
    pub(crate) is_incomplete: bool,
    /// This core's handle on the disk state that all cores share.
    pub(crate) claims: Box<Claims>,
}

impl Share {
    /// Returns this core's restored groups, sorted by id.
    pub fn groups(&self) -> &[RestoredGroup] {
        &self.groups
    }

    pub fn group(&self, group: GroupId) -> Option<&RestoredGroup> {
        let index = self.groups.binary_search_by_key(&group, |g| g.group).ok()?;
        self.groups.get(index)
    }
}

#[cfg(test)]
#[path = "scan_test.rs"]
mod tests;
