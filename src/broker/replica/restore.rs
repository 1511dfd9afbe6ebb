//! What a partition knows after a start: its offsets and epochs, and its producers as the checkpoint
//! and the journal tell of them.

use corelog_base::{
    Entry, EntryKind, LeaderEpoch, LogIndex, NodeId, Offset, ProducerEpoch, ProducerId, Term,
    TimestampMs,
};
use corelog_log::{Checkpoint, Position, RestoredGroup};
use corelog_partition::{Aborted, ControlSections, Epochs, Partition, Producers};
use corelog_record::{BatchHeader, EndMarker};

use super::replica::Replica;
use crate::api::Leadership;

/// A lone replica that is corrupt leads without consensus and serves what is sound; appends are refused
/// by its health. What was flushed counts as committed, because nobody else could have taken another
/// decision.
pub(crate) fn lead_read_only(
    replica: &mut Replica,
    found: Option<&RestoredGroup>,
    node: NodeId,
    term: Term,
    now: TimestampMs,
) -> Leadership {
    let epoch = LeaderEpoch::of(term);
    let known = std::mem::take(&mut replica.partition);
    let mut partition = match found {
        Some(found) => read_only(found, known, replica.checkpointed, now),
        // Nothing is known of it: a read from its begin must meet the refusal.
        None => Partition::restore(
            Offset(0),
            Offset(1),
            Epochs::default(),
            Producers::default(),
        ),
    };
    partition.lead(epoch, partition.high_watermark());
    partition.opened();
    replica.partition = partition;
    replica.leadership = Leadership {
        leader: Some(node),
        epoch,
    };
    replica.leadership
}

/// Ids from `next` on were never given out: a producer that has one starts afresh. To be said once all
/// metadata is known, and before producers get new ids.
pub(crate) fn bound_producers(replica: &mut Replica, next: ProducerId) {
    replica.partition.producers_mut().bound_forgotten(next);
}

/// All replicas have lost the end of the log: producers may have written more than anybody knows, and go on
/// behind it. The other replicas hear of that once this one leads.
pub(crate) fn lose_end(replica: &mut Replica, next: ProducerId) {
    replica.partition.producers_mut().assume_torn();
    replica.upkeep.end_lost = true;
    bound_producers(replica, next);
}

/// No log start that anybody asks for: earlier versions do nothing about it.
pub(super) const END_LOST: Offset = Offset(0);

/// Whether producers may have written more before this entry than any replica has.
pub(super) fn says_end_lost(entry: &Entry) -> bool {
    entry.kind == EntryKind::LogStart && entry.data[..] == END_LOST.0.to_le_bytes()
}

/// Where everything is that was acknowledged, after a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kept {
    /// In this log, because it was flushed first.
    Here,
    /// What this log lacks is in those of other replicas, and their leader sends it again.
    ByOthers,
    /// The last of it may be gone.
    Unsure,
}

/// A partition as its files have it.
#[derive(Default)]
pub(crate) struct Restored {
    pub(super) partition: Partition,
    /// The last entry that it holds.
    pub(super) applied: LogIndex,
    /// The last entry that its producers' state holds.
    pub(super) checkpointed: LogIndex,
    /// Transactions that were aborted, and whose markers are lost.
    pub(super) unended: Vec<Aborted>,
    /// Its log does not know yet where it starts.
    pub(super) start_held: bool,
    /// A leader has permitted to compact records below.
    pub(super) compaction_bound: Offset,
    /// Why it cannot go on.
    pub(super) failure: Option<String>,
}

impl Restored {
    /// A partition that has no files yet.
    pub(crate) fn begun(partition: Partition, failure: Option<String>) -> Self {
        Self {
            partition,
            failure,
            ..Self::default()
        }
    }

    pub(crate) fn of(found: &RestoredGroup, kept: Kept, now: TimestampMs) -> Self {
        let mut restored = Self {
            applied: found.settled.index,
            compaction_bound: found.bound_said,
            ..Self::default()
        };
        let mut producers = Producers::default();
        let mut is_whole = found.settled.index == LogIndex(0);
        if let Some(checkpoint) = &found.checkpoint {
            match Producers::restore(&checkpoint.data, now) {
                Ok(known) => {
                    producers = known;
                    restored.checkpointed = checkpoint.index;
                    is_whole = checkpoint.index >= found.settled.index;
                }
                Err(_) => restored.failure = Some("the producers' checkpoint is malformed".into()),
            }
        }
        // A crash takes what is not flushed. The state may have been written ahead of it. Where
        // flushed entries are corrupt, what it says of those before them still holds.
        let known = last_known(found);
        let is_lost = match kept {
            Kept::Here => restored.checkpointed > found.last().index,
            Kept::ByOthers => false,
            Kept::Unsure => true,
        };
        if restored.checkpointed > known.index && found.corruption.is_empty() {
            restored.unended = producers.cut(known.next_offset);
            // The journal's entries may open such a transaction again, without its marker.
            let end = end_of_settled_term(found);
            restored.unended.retain(|lost| lost.first < end);
            restored.checkpointed = known.index;
        }
        // Otherwise the entries behind the cut are all there or come again, and tell of their producers.
        if !is_whole || is_lost {
            producers.assume_torn();
        }
        let start = start(found);
        restored.start_held = start > found.start.offset;
        let end = found.settled.next_offset.max(start);
        restored.partition = Partition::restore(start, end, epochs(found), producers);
        // The log settles what is known to be committed, maybe before the replica is given it again: its
        // next checkpoint must tell of that. What lies before the log's start is not given again, but a
        // producer may repeat it.
        let committed = found.hard_state.commit.min(found.last().index);
        let known = restored.checkpointed;
        let is_new = |index| index > known && (index <= committed || index < found.start.index);
        let mut news = found.entries.iter().rev().filter(|e| is_new(e.index));
        if let Some(entry) = news.find(|entry| says_end_lost(entry)) {
            restored.partition.lose_end(entry.base_offset);
        }
        remember(&mut restored.partition, found, is_new, now);
        restored.checkpointed = known.max(committed);
        if let Some(corruption) = found.corruption.first() {
            let from = corruption.base_offset;
            let upto = corruption.next_offset;
            restored.failure = Some(format!("corrupt from offset {from} to {upto}"));
        }
        restored
    }

    /// What it knows of producers, for the log to keep beside the segments.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            index: self.checkpointed,
            data: self.partition.producers().checkpoint(),
        }
    }
}

/// The producers' state behind the last of some batches that are given up, each with its end and its bytes. Nobody knows
/// who wrote them, so each producer that has written nothing since may go on with a later sequence.
///
/// None if one of them may be the marker of an open transaction. The producer's next marker would end that transaction
/// too, and might commit what was aborted.
pub(crate) fn checkpoint_without(
    found: &RestoredGroup,
    lost: &[(Position, u64)],
    now: TimestampMs,
) -> Option<Checkpoint> {
    let marker = EndMarker {
        committed: false,
        coordinator_epoch: 0,
    };
    let marker_bytes = marker.batch(ProducerId(0), ProducerEpoch(0), now).len() as u64;
    if let Some(checkpoint) = &found.checkpoint {
        Producers::restore(&checkpoint.data, now).ok()?;
    }
    let settled = RestoredGroup {
        entries: Vec::new(),
        ..found.clone()
    };
    let mut known = Restored::of(&settled, Kept::ByOthers, now);
    for (end, bytes) in lost {
        let after = known.checkpointed;
        if end.index <= after {
            continue;
        }
        let is_before = |index| after < index && index < end.index;
        remember(&mut known.partition, found, is_before, now);
        if *bytes == marker_bytes && known.partition.producers().first_unstable().is_some() {
            return None;
        }
        known.partition.lose_end(end.next_offset);
        known.checkpointed = end.index;
    }
    Some(known.checkpoint())
}

/// A partition that is only read: whatever was flushed counts as committed. `known` is what
/// [`Restored::of`] gave, and `checkpointed` with it.
pub(super) fn read_only(
    found: &RestoredGroup,
    mut known: Partition,
    checkpointed: LogIndex,
    now: TimestampMs,
) -> Partition {
    let mut epochs = Epochs::default();
    for start in &found.terms {
        epochs.note(LeaderEpoch::of(start.term), start.offset);
    }
    let start = start(found);
    let end = readable_end(found).max(start);
    let producers = std::mem::take(known.producers_mut());
    let mut partition = Partition::restore(start, end, epochs, producers);
    let is_new = |index| index >= found.start.index && index > checkpointed;
    remember(&mut partition, found, is_new, now);
    partition
}

/// Records below were deleted. The process may have ended before the log was told.
fn start(found: &RestoredGroup) -> Offset {
    found.start.offset.max(found.start_said)
}

/// The last entry up to which the checkpoint surely tells of the same entries as the log has.
///
/// A checkpoint may be ahead of the journal. While the replica's term is that of the last settled
/// entry, both have the entries of one leader. After an election they may differ:
///
/// ```text
/// index                   4 (settled)  5  6  7
/// term in the checkpoint  1            2  2  2   applied, then lost with the power
/// term in the journal     1            1  1      the tail of the leader before
/// ```
///
/// The checkpoint names no terms, so then only the settled entries are certain. The order of writes
/// doesn't matter here, with one exception: a replica flushes a term before it applies its entries.
fn last_known(found: &RestoredGroup) -> Position {
    let last = found.last();
    if found.hard_state.term.max(last.term) > found.settled.term {
        found.settled
    } else {
        last
    }
}

/// The offset behind the entries of the last settled term. Later terms may have given the offsets of
/// lost entries to other transactions.
fn end_of_settled_term(found: &RestoredGroup) -> Offset {
    let mut entries = found.entries.iter();
    let last = entries.rfind(|entry| entry.term <= found.settled.term);
    last.map_or(found.settled.next_offset, |entry| entry.next_offset)
}

/// Tells the partition of batches and roles that the journal still has, in their order.
fn remember(
    partition: &mut Partition,
    found: &RestoredGroup,
    which: impl Fn(LogIndex) -> bool,
    now: TimestampMs,
) {
    for entry in found.entries.iter().filter(|entry| which(entry.index)) {
        if entry.kind == EntryKind::Batch
            && let Ok(header) = BatchHeader::parse(&entry.data)
            && let Ok(marker) = EndMarker::parse(&header, &entry.data)
        {
            partition.remember(&header, marker, now);
        } else if entry.kind == EntryKind::Control
            && let Ok(sections) = ControlSections::parse(&entry.data)
        {
            partition.commit_control(&sections);
        }
    }
}

/// Where a corrupt log ends for readers. Where nobody knows how much is lost, the first offset of
/// that is below the end, so that a consumer that reads on to it is refused instead of being told of an end.
fn readable_end(found: &RestoredGroup) -> Offset {
    let lost = found
        .corruption
        .iter()
        .map(|corruption| match corruption.next_offset {
            Offset(i64::MAX) => corruption.base_offset.plus(1),
            known => known,
        });
    lost.fold(found.last().next_offset, Offset::max)
}

/// The epochs of what is settled; later ones are noted as their entries commit.
fn epochs(found: &RestoredGroup) -> Epochs {
    let mut epochs = Epochs::default();
    let terms = found.terms.iter();
    for start in terms.filter(|t| t.index <= found.settled.index) {
        epochs.note(LeaderEpoch::of(start.term), start.offset);
    }
    epochs
}
