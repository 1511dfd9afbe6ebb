//! Entries are committed: the partition follows, waiting requests are answered, and the log may settle them.

use std::time::Duration;

use corelog_base::{Entry, EntryKind, LeaderEpoch, LogIndex, Offset, Role, TimestampMs};
use corelog_consensus::In;
use corelog_coordinator::{Marker, Producer};
use corelog_partition::ControlSections;
use corelog_record::{BatchHeader, EndMarker};

use super::append::{CommitWait, has_in_sync, settle_doubt};
use super::cx::{Cx, News};
use super::deletion::compaction_bound;
use super::mirror_hold::must_hide;
use super::replica::{Replica, TrimWait, check_leads};
use super::restore::{END_LOST, says_end_lost};
use super::{role, uncommitted};
use crate::api::Isolation;
use crate::step::visits::ItemId;
use crate::{Error, Result};

/// So long a committed batch waits for a member that does not answer. Meanwhile it takes a place between two cores
/// that others may need.
pub(super) const SPREADING_MAX: Duration = Duration::from_secs(1);
/// So long the files below a committed log start stay for other replicas. One that keeps up needs milliseconds.
const START_WAIT_MAX: Duration = Duration::from_secs(1);

/// DeleteRecords requests that wait for one partition. They outlast their timeouts while it commits nothing.
pub(super) const TRIMS_MAX: usize = 1024;

impl Replica {
    pub(crate) fn committed(&mut self, entries: &[Entry], is_durable: bool, cx: &mut Cx<'_>) {
        let Some(last) = entries.last() else {
            return;
        };
        let before = ends(self);
        let now = cx.outside.wall();
        let mut bytes = 0;
        let mut has_role = false;
        for entry in entries {
            bytes += entry.data.len() as u64;
            has_role |= entry.kind == EntryKind::Control
                && ControlSections::parse(&entry.data)
                    .is_ok_and(|sections| sections.role.is_some());
            if let Err(why) = commit(self, entry, now, cx) {
                return self.fail(why, cx);
            }
        }
        if is_durable {
            cx.outside.commit(self.log, last.index);
        }
        acknowledge(self, cx);
        uncommitted::committed(self, bytes, cx);
        if has_role || self.partition.role().role == Role::Promoting {
            role::committed(self, cx);
        }
        tell_readers(self, Isolation::Uncommitted, bytes, cx);
        let after = ends(self);
        if before.1 != after.1 {
            // Where a transaction ends, more becomes stable than what was committed now.
            let simple = before.0 == before.1 && after.0 == after.1;
            let stable = if simple { bytes } else { u64::MAX };
            tell_readers(self, Isolation::Committed, stable, cx);
        }
    }

    /// DeleteRecords: proposes the new log start; `trim` hears once it is committed. None is the high
    /// watermark.
    pub(crate) fn trim(&mut self, trim: ItemId, before: Option<Offset>, cx: &mut Cx<'_>) {
        match trim_target(self, before, cx) {
            Ok(start) if start > self.partition.visible_start() => {
                if self.trims.len() >= TRIMS_MAX {
                    return cx.tell(News::Trimmed(trim, Err(Error::NotEnoughReplicas)));
                }
                self.trims.push(TrimWait { start, trim });
                if must_hide(self, start, cx) {
                    let sections = ControlSections {
                        hidden_below: Some(start),
                        ..ControlSections::default()
                    };
                    propose_control(self, &sections, cx);
                } else {
                    propose_start(self, start, cx);
                }
            }
            known => cx.tell(News::Trimmed(trim, known)),
        }
    }
}

/// What was committed before it was durable here is so now: the log may settle it.
pub(crate) fn settle(replica: &Replica, upto: LogIndex, cx: &mut Cx<'_>) {
    if replica.check_health().is_ok() {
        cx.outside.commit(replica.log, upto);
    }
}

/// Proposes the log start that there is: a replica that was rebuilt may know an earlier one.
pub(crate) fn say_start(replica: &Replica, cx: &mut Cx<'_>) {
    if replica.takes_appends() {
        propose_start(replica, replica.partition.log_start(), cx);
    }
}

/// The leader has committed this log start, by an entry that this follower has no room to reach.
pub(crate) fn follow_start(replica: &mut Replica, start: Offset, cx: &mut Cx<'_>) {
    if replica.check_health().is_ok() {
        start_moved(replica, start.min(replica.partition.high_watermark()), cx);
    }
}

pub(super) fn tell_readers(replica: &Replica, isolation: Isolation, bytes: u64, cx: &mut Cx<'_>) {
    if !replica.readers.is_empty() {
        cx.tell(News::Readable(isolation, bytes));
    }
}

/// The high watermark and the last stable offset.
fn ends(replica: &Replica) -> (Offset, Offset) {
    let partition = &replica.partition;
    (partition.high_watermark(), partition.last_stable())
}

fn commit(
    replica: &mut Replica,
    entry: &Entry,
    now: TimestampMs,
    cx: &mut Cx<'_>,
) -> std::result::Result<(), String> {
    // A restart replays what is not settled yet: entries below the mark are known.
    if entry.index <= replica.applied {
        return Ok(());
    }
    replica.applied = entry.index;
    match entry.kind {
        EntryKind::Batch => {
            let header = BatchHeader::parse(&entry.data).map_err(|e| e.to_string())?;
            let marker = EndMarker::parse(&header, &entry.data).map_err(|e| e.to_string())?;
            if let Some(EndMarker { committed, .. }) = marker
                && replica.coordinator.is_some()
            {
                cx.tell(News::Marker(Marker {
                    producer: Producer {
                        id: header.producer_id,
                        epoch: header.producer_epoch,
                    },
                    committed,
                }));
            }
            replica.traffic.written_batches += 1;
            replica.traffic.written_bytes += entry.data.len() as u64;
            if marker.is_none() && header.record_count > 0 {
                replica.records_end = Some(entry.next_offset);
            }
            if entry.index <= replica.checkpointed {
                replica.partition.recommit(&header)
            } else {
                replica.partition.commit(&header, marker, now)
            }
        }
        EntryKind::Opening => {
            // The first of a leadership commits before the partition is ready; an older one is no
            // barrier of this leadership.
            let leading = replica.partition.leading();
            let ours = leading == Some(LeaderEpoch::of(entry.term));
            if ours && replica.partition.is_ready() {
                settle_doubt(replica, cx);
            }
        }
        EntryKind::Members => {}
        EntryKind::Control => commit_control(replica, entry, cx)?,
        EntryKind::LogStart => {
            let bytes: [u8; 8] = entry
                .data
                .as_ref()
                .try_into()
                .map_err(|_| format!("the log start at index {} is malformed", entry.index))?;
            if says_end_lost(entry) && entry.index > replica.checkpointed {
                // Upkeep bounds the ids: the metadata here may not be complete yet.
                replica.partition.lose_end(entry.base_offset);
            }
            let said = Offset(i64::from_le_bytes(bytes));
            match compaction_bound(said) {
                Some(bound) => replica.upkeep.compaction_bound = bound,
                None => start_moved(replica, said, cx),
            }
        }
        EntryKind::Metadata => {
            return Err(format!("metadata at index {} of a partition", entry.index));
        }
    }
    Ok(())
}

fn commit_control(
    replica: &mut Replica,
    entry: &Entry,
    cx: &mut Cx<'_>,
) -> std::result::Result<(), String> {
    let malformed = |_| format!("the control entry at index {} is malformed", entry.index);
    let sections = ControlSections::parse(&entry.data).map_err(malformed)?;
    if entry.index > replica.checkpointed {
        replica.partition.commit_control(&sections);
    }
    if let Some(feed) = &mut replica.feed {
        feed.note_commit(&sections);
    }
    answer_trims(replica, cx);
    Ok(())
}

/// Producers hear of what the high watermark has passed.
fn acknowledge(replica: &mut Replica, cx: &mut Cx<'_>) {
    let high_watermark = replica.partition.high_watermark();
    let reached: Vec<_> = replica.batches.proposed.reached(high_watermark).collect();
    for wait in reached {
        answer(replica, wait, cx);
    }
}

/// A batch is committed: a majority of the voters holds it, so two do if there are two. Its producer may
/// have asked for more.
pub(super) fn answer(replica: &mut Replica, wait: CommitWait, cx: &mut Cx<'_>) {
    if !wait.in_sync || replica.assigned.settings.min_insync_replicas <= 2 {
        return cx.appended(wait.appender, Ok(wait.produced));
    }
    let is_first = replica.batches.spreading.is_empty();
    let spreading = (replica.applied, wait);
    replica.batches.spreading.push_back(spreading);
    if is_first {
        confirm(replica, cx);
    }
}

/// Answers producers whose batches are held by as many members as they asked for. If there are no
/// longer so many that keep up, producers hear that instead.
pub(crate) fn confirm(replica: &mut Replica, cx: &mut Cx<'_>) {
    let least = replica.assigned.settings.min_insync_replicas as usize;
    let held = cx.consensus.held_by(replica.assigned.group, least);
    while let Some((_, wait)) = replica
        .batches
        .spreading
        .pop_front_if(|(at, _)| *at <= held)
    {
        cx.appended(wait.appender, Ok(wait.produced));
    }
    if replica.batches.spreading.is_empty() {
        return;
    }
    if has_in_sync(replica, SPREADING_MAX, cx) {
        return cx.tell(News::Spreading);
    }
    for (_, wait) in std::mem::take(&mut replica.batches.spreading) {
        cx.refuse(wait.appender, Error::NotEnoughReplicasAfterAppend);
    }
}

/// The log start has moved by a committed entry: the log may delete whole segments below, and
/// consensus forgets what the log no longer has.
fn start_moved(replica: &mut Replica, start: Offset, cx: &mut Cx<'_>) {
    if replica.partition.trim(start) {
        shorten_log(replica, cx);
    }
    answer_trims(replica, cx);
}

/// Answers the DeleteRecords requests whose records clients can no longer read.
fn answer_trims(replica: &mut Replica, cx: &mut Cx<'_>) {
    let start = replica.partition.visible_start();
    for wait in replica.trims.extract_if(.., |wait| wait.start <= start) {
        cx.tell(News::Trimmed(wait.trim, Ok(start)));
    }
}

/// Lets the log go below the log start, or has upkeep do it in a moment.
pub(super) fn shorten_log(replica: &mut Replica, cx: &mut Cx<'_>) {
    let group = replica.assigned.group;
    let from = replica.partition.log_start();
    let start_at = |upto| cx.outside.start_at(group, from, upto);
    let Some(wished) = start_at(LogIndex(u64::MAX)) else {
        return;
    };
    let starts = cx.starts(group, wished.index);
    let waits = &mut replica.upkeep.start_waits;
    if let Some(start) = start_at(waits.allow(starts, cx.outside.now(), START_WAIT_MAX)) {
        replica.upkeep.start_held = start.index < wished.index;
        cx.outside.set_start(group, start);
        cx.fx.inputs.push(In::Compact { group, start });
    }
}

/// The new start: above the present one if it has to move.
fn trim_target(replica: &Replica, before: Option<Offset>, cx: &Cx<'_>) -> Result<Offset> {
    check_leads(replica, cx.node)?;
    if !replica.partition.is_ready() {
        return Err(Error::OffsetNotAvailable);
    }
    replica.check_health()?;
    let partition = &replica.partition;
    let start = partition.visible_start();
    let end = partition.high_watermark();
    let target = before.unwrap_or(end);
    if target > end || target < Offset(0) {
        return Err(Error::OffsetOutOfRange { start, end });
    }
    Ok(target.max(start))
}

/// Records that the log's end was lost. A later leader would otherwise refuse producers that go on after the lost batches.
pub(super) fn say_end_lost(replica: &Replica, cx: &mut Cx<'_>) {
    propose_start(replica, END_LOST, cx);
}

/// Proposes that the log starts at `start`, which is committed.
pub(super) fn propose_start(replica: &Replica, start: Offset, cx: &mut Cx<'_>) {
    let at = replica.partition.next_offset();
    let data = bytes::Bytes::copy_from_slice(&start.0.to_le_bytes());
    cx.propose(replica.assigned.group, EntryKind::LogStart, at, data);
}

pub(super) fn propose_control(replica: &Replica, sections: &ControlSections, cx: &mut Cx<'_>) {
    let at = replica.partition.next_offset();
    cx.propose(
        replica.assigned.group,
        EntryKind::Control,
        at,
        sections.encode(),
    );
}
