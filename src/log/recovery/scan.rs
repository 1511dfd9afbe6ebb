//! Boot: what the journals and maps of this node hold, and who gets what.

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

/// What only the log needs of a restored group.
#[derive(Default)]
pub(crate) struct ScannedGroup {
    /// Of each of `RestoredGroup::entries`: the frame that holds it, and where its data are if not
    /// there.
    pub places: Vec<(u64, Option<Place>)>,
    /// The same of corrupt batches that can be repaired. Their data have zeros for what was in the segment.
    pub corrupt_batches: Vec<(Entry, u64, Place)>,
    pub record_sequence: u64,
    /// What the record says is settled.
    pub record_settled: Position,
    pub segments: Vec<SegmentMeta>,
    /// They are still beside the group's folder, which holds the log that they replace.
    pub are_beside: bool,
    pub newest: Option<Arc<SegmentMap>>,
    pub lost: LostFiles,
    /// To be removed when the log opens.
    pub orphans: Vec<PathBuf>,
    /// The same, once the folder is flushed.
    pub replaced: Vec<PathBuf>,
    /// Compaction has looked at every record below.
    pub clean: Offset,
    /// The record names a log start behind the log's end.
    pub start_is_cut: bool,
    /// The group's log took the place of another one, or is to take it.
    pub has_replaced: bool,
    /// The log that the group's own has followed is still there.
    pub has_former: bool,
}

/// What a core needs to go on with a journal.
#[derive(Clone, Debug)]
pub(crate) struct ScannedJournal {
    pub files: Vec<FoundFile>,
    pub sequences: Sequences,
}

/// Everything that the journals and the newest segment maps of this node hold.
pub struct Scan {
    pub(crate) groups: Vec<RestoredGroup>,
    pub(crate) kept: Vec<ScannedGroup>,
    pub(crate) journals: BTreeMap<JournalId, ScannedJournal>,
    /// Folders of groups that were deleted, of logs that were to take another one's place and did not, and of those
    /// that deleted groups had before.
    dead: Vec<PathBuf>,
    /// Folders that have neither a map nor a record in a journal.
    pub(crate) unknown: Vec<KeptLog>,
    incomplete: bool,
    /// Groups of which frames tell, and whose record is in none of them.
    without_record: Vec<GroupId>,
}

/// Reads the journals that the committed placement names (none at the first start) and the newest
/// map of each group. Torn tails are dropped; corruption is told apart and named in the groups. It is for a start:
/// where that puts a log in another one's place, the journal that says so is flushed.
///
/// # Errors
/// `Kind::Io` if files cannot be read at all. Corruption is no error.
pub async fn scan(rt: &Runtime, dir: &Path, journals: &[JournalId]) -> Result<Scan, Error> {
    scan_reporting(rt, dir, journals, &|_| ()).await
}

/// The same; `read` hears of every journal byte once it was looked at.
///
/// # Errors
/// As [`scan`].
pub fn scan_reporting<'a>(
    rt: &'a Runtime,
    dir: &'a Path,
    journals: &'a [JournalId],
    read: &'a dyn Fn(u64),
) -> BoxFuture<'a, Result<Scan, Error>> {
    Box::pin(async move {
        let found = look(rt, dir, journals, read).await?;
        found.reflush(rt, dir).await?;
        Ok(found)
    })
}

/// The same, and changes nothing.
pub(crate) async fn look(
    rt: &Runtime,
    dir: &Path,
    journals: &[JournalId],
    read: &dyn Fn(u64),
) -> Result<Scan, Error> {
    let (segments, mut formers) = read_segments(rt, dir).await?;
    let settled: BTreeMap<GroupId, LogIndex> = segments
        .iter()
        .filter(|s| !s.is_beside)
        .filter_map(|s| s.newest.as_ref())
        .map(|map| (map.group, map.settled.index))
        .collect();
    // A group's record has the members and the log start of what is settled, but it may not have been written
    // again since.
    let keep = |head: &EntryHead| {
        matches!(
            head.payload,
            Payload::GroupRecord | Payload::Entry(EntryKind::Members | EntryKind::LogStart)
        ) || settled.get(&head.group).is_none_or(|s| head.index > *s)
    };
    let mut found = Vec::new();
    for id in journals {
        found.push(read_journal(rt, dir, *id, &keep, read).await?);
    }
    let mut scan = combine(found, segments);
    for (group, kept) in scan.groups.iter().zip(&mut scan.kept) {
        kept.has_former = formers.remove(&(group.topic, group.partition)).is_some();
    }
    // Of partitions that are gone, if the journals have lost nothing.
    if !scan.incomplete && scan.without_record.is_empty() {
        scan.dead.extend(formers.into_values());
    }
    Ok(scan)
}

/// The newest copy of a group in any journal: the highest placement epoch counts alone.
fn combine(journals: Vec<FoundJournal>, segments: Vec<FoundSegments>) -> Scan {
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
    let mut by_folder = BTreeMap::new();
    let mut beside = BTreeMap::new();
    for found in segments {
        let all = if found.is_beside {
            &mut beside
        } else {
            &mut by_folder
        };
        all.insert((found.topic, found.partition), found);
    }
    let settled: BTreeMap<GroupId, Position> = by_folder
        .values()
        .filter_map(|f| f.newest.as_ref())
        .map(|map| (map.group, map.settled))
        .collect_tree();
    for journal in journals {
        scan.take_journal(journal, &settled, &mut by_group);
    }
    for (id, (journal, finished)) in by_group {
        if let Some((sequence, record)) = &finished.record {
            let place = (record.topic, record.partition);
            let mut found = by_folder.remove(&place);
            if record.replaced {
                found = beside.remove(&place).or(found);
            } else if record.removed {
                scan.dead.extend(found.map(|f| f.path));
                continue;
            }
            let sequence = *sequence;
            let record = record.clone();
            scan.add(id, journal, finished, sequence, record, found);
        } else {
            scan.without_record.push(id);
        }
    }
    for found in by_folder.into_values() {
        scan.add_without_record(found);
    }
    scan.dead.extend(beside.into_values().map(|f| f.path));
    for (group, kept) in scan.groups.iter_mut().zip(&mut scan.kept) {
        take_corrupt_batches(group, kept);
    }
    scan.sort();
    scan
}

fn choose(
    all: &mut BTreeMap<GroupId, (JournalId, Finished)>,
    id: GroupId,
    journal: JournalId,
    finished: Finished,
) {
    let newer = all
        .get(&id)
        .is_none_or(|(_, other)| other.placement_epoch < finished.placement_epoch);
    if newer {
        all.insert(id, (journal, finished));
    }
}

impl Scan {
    /// Replays one journal, and offers what it has of each group.
    fn take_journal(
        &mut self,
        journal: FoundJournal,
        settled: &BTreeMap<GroupId, Position>,
        all: &mut BTreeMap<GroupId, (JournalId, Finished)>,
    ) {
        let frames = journal.files.iter().flat_map(|file| &file.frames);
        let before = frames.map(|(_, header)| (header.sequence, header.metadata_before));
        let mut replay = Replay::new(before.collect_tree());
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
            let from = replay.settled(id, settled.get(&id).copied());
            if let Some(finished) = replay.finish(id, from) {
                choose(all, id, journal.id, finished);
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

    fn add(
        &mut self,
        id: GroupId,
        journal: JournalId,
        finished: Finished,
        record_sequence: u64,
        record: GroupRecord,
        found: Option<FoundSegments>,
    ) {
        let newest = found.as_ref().and_then(|f| f.newest.as_ref());
        let newest = newest.filter(|map| map.group == id);
        let settled = newest.map_or(Position::default(), |map| map.settled);
        let mut corruption = [&record.corruption[..], &finished.corruption[..]].concat();
        let lost = lost_settled(&record, settled, &finished);
        let behind = lost.map_or(settled, |(_, end)| end);
        corruption.extend(lost.map(|(range, _)| range));
        let live = finished.entries.into_iter();
        let live = live.filter(|(_, entry, _)| entry.index > behind.index);
        let (entries, places): (Vec<_>, Vec<_>) = live
            .map(|(sequence, entry, place)| (entry, (sequence, place)))
            .unzip();
        let last = entries.last().map_or(behind, Position::of);
        let start = record.possible_start(last, &corruption);
        let terms = newest.map(|map| map.terms.clone()).unwrap_or_default();
        let bare = || newest.into_iter().flat_map(|map| &map.bare);
        let members = record.members.max(finished.members);
        let mut restored = RestoredGroup {
            group: id,
            topic: record.topic,
            partition: record.partition,
            journal,
            hard_state: HardState {
                commit: record.hard_state.commit.max(behind.index),
                ..record.hard_state
            },
            start,
            settled: behind,
            terms: all_terms(terms, start, &entries),
            entries,
            checkpoint: newest.and_then(|map| map.checkpoint.clone()),
            corruption: Vec::new(),
            has_lost_state: record.forgetful,
            replica: record.replica,
            members: members.max(newest_members(bare())),
            start_said: finished.start.max(newest_start(bare())),
            bound_said: finished.bound.max(newest_bound(bare())),
        };
        let lost_end = lost_commit(&restored, &corruption);
        corruption.extend(lost_end);
        restored.corruption = join_ranges(corruption);
        // Where entries are lost, nobody knows what a file without a map holds.
        let is_sound = restored.corruption.is_empty();
        let (replaced, orphans) = needless(found.as_ref().filter(|_| is_sound), start, behind);
        self.groups.push(restored);
        self.kept.push(ScannedGroup {
            places,
            record_sequence,
            record_settled: record.settled,
            start_is_cut: start != record.start,
            has_replaced: record.replaced,
            newest: newest.cloned().map(Arc::new),
            clean: found.as_ref().map_or(Offset(0), |f| f.clean),
            are_beside: found.as_ref().is_some_and(|f| f.is_beside),
            segments: found.as_ref().map(|f| f.list.clone()).unwrap_or_default(),
            lost: found.map(|f| f.lost).unwrap_or_default(),
            replaced,
            orphans,
            ..ScannedGroup::default()
        });
    }

    /// A folder that no journal speaks of: its record is lost, or it is a deleted group's.
    fn add_without_record(&mut self, found: FoundSegments) {
        let Some(map) = found.newest else {
            self.incomplete |= found.map_lost;
            self.unknown.push(KeptLog {
                topic: found.topic,
                partition: found.partition,
                path: found.path,
            });
            return;
        };
        self.groups.push(RestoredGroup {
            group: map.group,
            topic: found.topic,
            partition: found.partition,
            journal: JournalId(0),
            hard_state: HardState {
                term: map.settled.term,
                vote: 0,
                commit: map.settled.index,
            },
            // Retention may have deleted what was before.
            start: LogStart {
                offset: found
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
            segments: found.list,
            newest: Some(Arc::new(map)),
            lost: found.lost,
            // Files that compaction has replaced stay, because the log is corrupt.
            clean: found.clean,
            ..ScannedGroup::default()
        });
    }

    fn sort(&mut self) {
        let groups = std::mem::take(&mut self.groups);
        let kept = std::mem::take(&mut self.kept);
        let mut both: Vec<_> = groups.into_iter().zip(kept).collect();
        both.cold_sort_by_key(|(g, _)| g.group);
        (self.groups, self.kept) = both.into_iter().unzip();
    }

    /// Sorted by id. Groups that metadata does not know are among them: keep and report those.
    pub fn groups(&self) -> &[RestoredGroup] {
        &self.groups
    }

    /// Each group, with whether the journal only refers to each of its entries.
    pub fn references(&self) -> impl Iterator<Item = (GroupId, Vec<bool>)> {
        let of = |kept: &ScannedGroup| kept.places.iter().map(|p| p.1.is_some()).collect();
        let groups = self.groups.iter().map(|group| group.group);
        groups.zip(self.kept.iter().map(of))
    }

    /// Each group, with the folder of its segments.
    pub(crate) fn folders(&self, dir: &Path) -> impl Iterator<Item = (&RestoredGroup, PathBuf)> {
        let groups = self.groups.iter().zip(&self.kept);
        groups.map(move |(group, kept)| {
            let folder = folder(dir, group.topic, group.partition);
            if kept.are_beside {
                (group, beside(&folder))
            } else {
                (group, folder)
            }
        })
    }

    /// True if a frame was corrupt beyond its directory: groups that metadata knows and that are
    /// not here may have been lost with it. Create those with `Log::create_corrupt_group`.
    /// Later scans say the same, at least until [`crate::Log::unmark_incomplete`].
    pub fn is_incomplete(&self) -> bool {
        self.incomplete
    }

    /// Groups whose record is lost with a corrupt frame: where they belong, nobody knows.
    pub fn without_record(&self) -> &[GroupId] {
        &self.without_record
    }

    /// Hands out one share a core. `journals[core]` is that core's journal: the same list as
    /// before if the number of cores is the same; fresh ids after it changed. `epoch` is the
    /// placement's epoch, higher than any before if anything moves. `owner` is asked for each
    /// group; groups whose journal is not their owner's are rewritten by [`crate::Log::open`].
    ///
    /// # Panics
    /// If `owner` names a core without a journal.
    pub fn share_out(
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
        for (group, kept) in self.groups.into_iter().zip(self.kept) {
            let core = usize::from(owner(&group).0);
            let share = shares.get_mut(core).expect("an owner has a journal");
            share.groups.push(group);
            share.kept.push(kept);
        }
        if let Some(first) = shares.first_mut() {
            first.dead = self.dead;
            first.unknown = self.unknown;
        }
        shares
    }
}

/// One core's part of a [`Scan`]. May be sent to the core's thread.
pub struct Share {
    pub(crate) journal: JournalId,
    pub(crate) epoch: u32,
    pub(crate) groups: Vec<RestoredGroup>,
    pub(crate) kept: Vec<ScannedGroup>,
    pub(crate) dead: Vec<PathBuf>,
    pub(crate) unknown: Vec<KeptLog>,
    pub(crate) found: Option<ScannedJournal>,
    /// [`Scan::is_incomplete`], which holds for all cores.
    pub(crate) is_incomplete: bool,
    pub(crate) claims: Box<Claims>,
}

impl Share {
    /// Sorted by id.
    pub fn groups(&self) -> &[RestoredGroup] {
        &self.groups
    }

    pub fn group(&self, group: GroupId) -> Option<&RestoredGroup> {
        let at = self.groups.binary_search_by_key(&group, |g| g.group).ok()?;
        self.groups.get(at)
    }
}

#[cfg(test)]
#[path = "scan_test.rs"]
mod tests;
