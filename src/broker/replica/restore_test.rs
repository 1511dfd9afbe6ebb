//! Starts after a crash, and on corruption.

use corelog_base::{
    Entry, EntryKind, GroupId, HardState, LeaderEpoch, LogIndex, LogStart, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_log::{Checkpoint, CorruptRange, JournalId, Position, RestoredGroup};
use corelog_partition::{
    Admission, ControlSections, Origin, Partition, Refusal, RoleState, Verified,
};
use corelog_record::{BatchBuilder, BatchHeader, Codec, EndMarker, ProducerState};

use super::restore::{Kept, Restored, checkpoint_without, read_only};
use crate::metadata::{Boot, Deleted, Lost};

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// What one entry holds, of the producer with this id.
#[derive(Clone, Copy)]
enum Step {
    Plain(i64, i32),
    InTransaction(i64, i32),
    Abort(i64),
    Commit(i64),
}

use Step::{Abort, Commit, InTransaction, Plain};

/// One record at each offset, and index 1 at offset 0.
fn entries(steps: &[Step]) -> Vec<Entry> {
    let entry = |(offset, step): (i64, &Step)| {
        let producer = |id, base_sequence| ProducerState {
            id: ProducerId(id),
            epoch: ProducerEpoch(0),
            base_sequence,
        };
        let mut builder = BatchBuilder::new(Codec::None);
        let mut data = match *step {
            Abort(id) | Commit(id) => EndMarker {
                committed: matches!(step, Commit(_)),
                coordinator_epoch: 3,
            }
            .batch(ProducerId(id), ProducerEpoch(0), NOW),
            Plain(id, sequence) | InTransaction(id, sequence) => {
                builder.producer(producer(id, sequence));
                if matches!(step, InTransaction(..)) {
                    builder.transactional();
                }
                builder.push(NOW, None, None, &[]).unwrap();
                builder.finish()
            }
        };
        corelog_record::stamp(&mut data, Offset(offset), LeaderEpoch(1));
        Entry {
            index: LogIndex(offset as u64 + 1),
            term: Term(1),
            kind: EntryKind::Batch,
            base_offset: Offset(offset),
            next_offset: Offset(offset + 1),
            data: data.freeze(),
        }
    };
    (0..).zip(steps).map(entry).collect()
}

fn commit(partition: &mut Partition, entries: &[Entry]) {
    for entry in entries {
        let header = BatchHeader::parse(&entry.data).unwrap();
        let marker = EndMarker::parse(&header, &entry.data).unwrap();
        partition.commit(&header, marker, NOW);
    }
}

/// The partition after consensus has given it these entries as committed.
fn replay(restored: Restored, entries: &[Entry]) -> Partition {
    let (known, new) =
        entries.split_at(entries.partition_point(|e| e.index <= restored.checkpointed));
    let mut partition = restored.partition;
    for entry in known {
        partition.recommit(&BatchHeader::parse(&entry.data).unwrap());
    }
    commit(&mut partition, new);
    partition
}

/// A group of which `settled` entries are in segments and `left` in all, with the producers' state as
/// it was after `checkpointed` entries.
fn found(all: &[Entry], settled: usize, left: usize, checkpointed: usize) -> RestoredGroup {
    let mut partition = Partition::default();
    commit(&mut partition, &all[..checkpointed]);
    let at = LogIndex(checkpointed as u64);
    RestoredGroup {
        group: GroupId(7),
        topic: TopicId([1; 16]),
        partition: PartitionIndex(0),
        journal: JournalId(1),
        hard_state: HardState::default(),
        start: LogStart::default(),
        settled: Position {
            index: LogIndex(settled as u64),
            term: Term(1),
            next_offset: Offset(settled as i64),
        },
        entries: all[settled..left].to_vec(),
        terms: Vec::new(),
        checkpoint: Some(Checkpoint {
            index: at,
            data: partition.producers().checkpoint(),
        }),
        corruption: Vec::new(),
        has_lost_state: false,
        replica: 0,
        members: None,
        start_said: Offset(0),
        bound_said: Offset(0),
    }
}

fn aborted(partition: &Partition) -> Vec<(i64, i64)> {
    let aborted = partition.aborted(Offset(0), partition.high_watermark());
    aborted.iter().map(|a| (a.producer.0, a.first.0)).collect()
}

#[test]
fn a_state_that_was_written_ahead_of_the_log_is_cut() {
    let all = entries(&[
        Plain(1, 0),
        InTransaction(2, 0),
        InTransaction(3, 0),
        InTransaction(4, 0),
        Abort(4),
        // Lost from here on.
        Plain(1, 1),
        Abort(2),
        Commit(3),
        InTransaction(5, 0),
    ]);
    let found = found(&all, 3, 5, 9);
    let restored = Restored::of(&found, Kept::Unsure, NOW);
    assert_eq!(restored.checkpointed, LogIndex(5));
    let unended: Vec<_> = restored.unended.iter().map(|a| a.producer.0).collect();
    assert_eq!(unended, [2], "its marker is written again");
    let mut partition = restored.partition;
    for entry in &found.entries {
        partition.recommit(&BatchHeader::parse(&entry.data).unwrap());
    }
    assert_eq!(partition.last_stable(), Offset(1));
    assert_eq!(aborted(&partition), [(4, 3)]);
    // What was lost is no duplicate, whether it comes again or not.
    partition.lead(LeaderEpoch(2), Offset(5));
    partition.opened();
    let next = BatchHeader::parse(&all[5].data).unwrap();
    let mut later = next;
    later.base_sequence = 8;
    for header in [next, later] {
        let admitted = partition.admit(&header, Origin::Client(Verified::No));
        let base = Offset(5);
        assert_eq!(admitted, Ok(Admission::Append { base }));
    }
    // New entries take the places of those that were lost.
    let end = all[6].clone();
    let mut header = BatchHeader::parse(&end.data).unwrap();
    header.base_offset = Offset(5);
    let marker = EndMarker::parse(&header, &end.data).unwrap();
    partition.commit(&header, marker, NOW);
    assert_eq!(aborted(&partition), [(2, 1), (4, 3)]);
    assert_eq!(partition.last_stable(), Offset(6));
}

/// A power loss took the end of this replica, and its leader sends it again. So the replica knows later what each
/// producer has written, and takes no batch whose predecessor was refused.
#[test]
fn a_copy_that_gets_its_end_back_knows_its_producers() {
    let all = entries(&[Plain(1, 0), Plain(1, 1), Plain(2, 0), Plain(2, 1)]);
    let found = found(&all, 2, 2, 4);
    let admitted = |kept| {
        let mut partition = Restored::of(&found, kept, NOW).partition;
        commit(&mut partition, &all[2..]);
        partition.lead(LeaderEpoch(2), Offset(4));
        partition.opened();
        let mut later = BatchHeader::parse(&all[1].data).unwrap();
        later.base_sequence = 3;
        partition.admit(&later, Origin::Client(Verified::No))
    };
    assert_eq!(admitted(Kept::ByOthers), Err(Refusal::Gap));
    // A lone one may have taken the batch between, and lost it.
    assert!(admitted(Kept::Unsure).is_ok());
}

/// Killed twice before anything settled again: the checkpoint tells of entries that a crash took, and
/// others of a later term stand in their places.
#[test]
fn a_state_of_entries_that_were_replaced_is_cut() {
    let lost = entries(&[Plain(1, 0), Plain(1, 1), Plain(1, 2), Plain(1, 3)]);
    let mut found = found(&lost, 1, 2, 4);
    let mut newer = entries(&[
        Plain(1, 0),
        Plain(1, 1),
        Plain(2, 0),
        Plain(2, 1),
        Plain(2, 2),
    ]);
    for entry in &mut newer[2..] {
        entry.term = Term(2);
    }
    found.entries.extend_from_slice(&newer[2..]);
    let restored = Restored::of(&found, Kept::Unsure, NOW);
    assert_eq!(restored.checkpointed, LogIndex(1));
    let partition = replay(restored, &found.entries);
    let last = |id| {
        partition
            .producers()
            .last_of(ProducerId(id))
            .and_then(|last| last.1)
    };
    assert_eq!((last(1), last(2)), (Some(Offset(1)), Some(Offset(4))));
}

/// The transaction's batch is in the journal, and only the checkpoint has its marker.
#[test]
fn a_lost_abort_is_written_again_after_an_election() {
    let all = entries(&[
        Plain(1, 0),
        InTransaction(2, 0),
        Abort(2),
        InTransaction(3, 0),
        Abort(3),
    ]);
    let mut found = found(&all, 1, 2, 5);
    found.hard_state.term = Term(2);
    found.hard_state.commit = LogIndex(2);
    let restored = Restored::of(&found, Kept::Unsure, NOW);
    let unended: Vec<_> = restored.unended.iter().map(|a| a.producer.0).collect();
    assert_eq!(unended, [2]);
    let partition = replay(restored, &found.entries);
    let producer = partition.producers().get(ProducerId(2)).unwrap();
    assert_eq!(producer.transaction, Some(Offset(1)));
}

/// The journal still has a deposed leader's tail, and the checkpoint tells of the entries that
/// replace it. The tail's batches are smaller, so they end at a lower offset.
#[test]
fn a_state_ahead_of_a_stale_tail_keeps_its_open_transactions() {
    let all = entries(&[Plain(1, 0), Plain(1, 1), InTransaction(2, 0), Plain(1, 2)]);
    let mut found = found(&all, 1, 3, 4);
    found.hard_state.term = Term(2);
    found.entries[0].kind = EntryKind::LogStart;
    found.entries[0].next_offset = Offset(1);
    found.entries[1].base_offset = Offset(1);
    found.entries[1].next_offset = Offset(2);
    let partition = replay(Restored::of(&found, Kept::ByOthers, NOW), &all[1..]);
    assert_eq!(partition.last_stable(), Offset(2));
}

/// All replicas have lost the second term's entries, of which the checkpoint tells. So the first
/// leader's tail has won after all.
#[test]
fn a_state_of_a_lost_term_gives_way_to_the_tail_of_an_earlier_one() {
    let lost = entries(&[Plain(1, 0), Plain(1, 1), Plain(1, 2)]);
    let won = entries(&[Plain(1, 0), InTransaction(2, 0), Abort(2)]);
    let mut found = found(&lost, 1, 1, 3);
    found.hard_state.term = Term(3);
    found.entries = won[1..].to_vec();
    let partition = replay(Restored::of(&found, Kept::ByOthers, NOW), &won[1..]);
    assert_eq!(aborted(&partition), [(2, 1)]);
    let last = partition.producers().last_of(ProducerId(1));
    assert_eq!(last, Some((ProducerEpoch(0), Some(Offset(0)))));
}

/// The checkpoint tells of entries that committed while the last ones were settled, and an election came
/// between the two. Nothing is lost.
#[test]
fn a_state_ahead_of_a_new_term_is_whole_where_all_was_flushed() {
    let mut all = entries(&[
        Plain(1, 0),
        InTransaction(2, 0),
        Plain(1, 1),
        Abort(2),
        Plain(1, 2),
    ]);
    for entry in &mut all[2..] {
        entry.term = Term(2);
    }
    let found = found(&all, 2, 5, 4);
    let mut partition = Restored::of(&found, Kept::Here, NOW).partition;
    commit(&mut partition, &found.entries);
    assert_eq!(aborted(&partition), [(2, 1)]);
    partition.lead(LeaderEpoch(3), Offset(5));
    partition.opened();
    let admit = |id, sequence| {
        let batch = &entries(&[Plain(id, sequence)])[0];
        let header = BatchHeader::parse(&batch.data).unwrap();
        partition.admit(&header, Origin::Client(Verified::No))
    };
    let known = |offset| Admission::Duplicate {
        base: Offset(offset),
        last: Offset(offset),
    };
    assert_eq!((admit(1, 0), admit(1, 1)), (Ok(known(0)), Ok(known(2))));
    // Those before them were refused before the restart, and come first.
    assert_eq!(admit(1, 4), Err(Refusal::Gap));
    assert_eq!(admit(9, 1), Err(Refusal::Gap));
}

/// The log settles these entries before the replica is given them again, and the next start does not read
/// them.
#[test]
fn what_is_settled_early_is_told_of_producers() {
    let all = entries(&[
        Plain(1, 0),
        Plain(1, 1),
        InTransaction(2, 0),
        Abort(2),
        Plain(1, 2),
    ]);
    let mut first = found(&all, 1, 5, 1);
    first.hard_state.commit = LogIndex(4);
    let mut boot = Boot::new(Default::default(), Lost::default());
    boot.stash(vec![first.clone()]);
    let stashed = boot.checkpoint(first.group, NOW).unwrap();
    let raised = Restored::of(&first, Kept::Here, NOW).checkpoint();
    assert_eq!((&stashed, stashed.index), (&raised, LogIndex(4)));

    let mut next = found(&all, 4, 5, 0);
    next.checkpoint = Some(stashed);
    let mut partition = Restored::of(&next, Kept::Here, NOW).partition;
    commit(&mut partition, &next.entries);
    assert_eq!(aborted(&partition), [(2, 2)]);
    partition.lead(LeaderEpoch(2), Offset(5));
    partition.opened();
    let admit = |batch: &Entry| {
        let header = BatchHeader::parse(&batch.data).unwrap();
        partition.admit(&header, Origin::Client(Verified::No))
    };
    let base = Offset(1);
    let last = Offset(1);
    assert_eq!(admit(&all[1]), Ok(Admission::Duplicate { base, last }));
    assert_eq!(admit(&entries(&[Plain(9, 1)])[0]), Err(Refusal::Gap));
}

/// A producer may have written more before the entry that says so.
#[test]
fn what_all_copies_have_lost_is_known_after_a_restart() {
    let mut all = entries(&[Plain(1, 0), Plain(1, 1)]);
    let at = Offset(1);
    all[1] = Entry {
        kind: EntryKind::LogStart,
        next_offset: at,
        data: bytes::Bytes::copy_from_slice(&[0; 8]),
        ..all[1].clone()
    };
    for is_told in [true, false] {
        let left = if is_told { 2 } else { 1 };
        let mut found = found(&all, 0, left, 0);
        found.hard_state.commit = LogIndex(2);
        let mut partition = Restored::of(&found, Kept::ByOthers, NOW).partition;
        partition.recommit(&BatchHeader::parse(&all[0].data).unwrap());
        partition.lead(LeaderEpoch(2), at);
        partition.opened();
        let later = BatchHeader::parse(&entries(&[Plain(1, 7)])[0].data).unwrap();
        let admitted = partition.admit(&later, Origin::Client(Verified::No));
        assert_eq!(admitted.is_ok(), is_told);
    }
}

/// The process has ended between the two.
#[test]
fn what_was_deleted_stays_so_if_the_log_was_not_told() {
    let all = entries(&[Plain(1, 0), Plain(1, 1), Plain(1, 2)]);
    let found = RestoredGroup {
        start_said: Offset(2),
        ..found(&all, 3, 3, 3)
    };
    let restored = Restored::of(&found, Kept::Here, NOW);
    assert_eq!(restored.partition.log_start(), Offset(2));
    assert!(restored.start_held, "it is told again");
}

#[test]
fn a_damaged_partition_keeps_its_producers() {
    let all = entries(&[
        InTransaction(2, 0),
        Abort(2),
        InTransaction(3, 0),
        Abort(3),
        Plain(1, 0),
        InTransaction(4, 0),
    ]);
    let mut found = found(&all, 2, 6, 2);
    found.corruption.push(CorruptRange {
        first: LogIndex(7),
        last: LogIndex(8),
        base_offset: Offset(6),
        next_offset: Offset(8),
    });
    let restored = Restored::of(&found, Kept::Here, NOW);
    let partition = read_only(&found, restored.partition, restored.checkpointed, NOW);
    assert_eq!(partition.high_watermark(), Offset(8));
    assert_eq!(aborted(&partition), [(2, 0), (3, 2)]);
    assert_eq!(partition.last_stable(), Offset(5));
}

#[test]
fn a_topic_that_was_deleted_and_made_again_takes_its_producers_back() {
    let mut deleted = Deleted::default();
    deleted.note(TopicId([1; 16]), "again");
    let later = BatchHeader::parse(&entries(&[Plain(1, 500)])[0].data).unwrap();
    let admit = |name| {
        let mut partition = deleted.partition(name);
        partition.lead(LeaderEpoch(1), Offset(0));
        partition.opened();
        partition.admit(&later, Origin::Client(Verified::No))
    };
    assert!(admit("again").is_ok());
    assert_eq!(admit("new"), Err(Refusal::Gap));
}

/// The partition that goes on without one entry of these, which is a corrupt batch.
fn without(all: &[Entry], at: usize) -> Option<Partition> {
    let mut found = found(all, 0, all.len(), 0);
    let lost = found.entries.remove(at);
    let end = Position {
        index: lost.index,
        term: lost.term,
        next_offset: lost.next_offset,
    };
    found.checkpoint = Some(checkpoint_without(
        &found,
        &[(end, lost.data.len() as u64)],
        NOW,
    )?);
    found.settled = end;
    found.entries.drain(..at);
    let mut partition = Restored::of(&found, Kept::Here, NOW).partition;
    commit(&mut partition, &found.entries);
    Some(partition)
}

#[test]
fn producers_go_on_behind_a_batch_that_is_given_up_unless_it_may_be_a_marker() {
    let all = entries(&[
        Plain(1, 0),
        InTransaction(2, 0),
        Abort(2),
        InTransaction(3, 0),
        Plain(1, 1),
        Plain(4, 0),
        Plain(1, 2),
    ]);
    assert!(without(&all, 2).is_none());
    let mut partition = without(&all[..6], 4).unwrap();
    assert_eq!(aborted(&partition), [(2, 1)]);
    assert_eq!(partition.last_stable(), Offset(3));
    let base = Offset(6);
    partition.lead(LeaderEpoch(2), base);
    partition.opened();
    let is_new = |at: usize| {
        let header = BatchHeader::parse(&all[at].data).unwrap();
        partition.admit(&header, Origin::Client(Verified::No)) == Ok(Admission::Append { base })
    };
    assert_eq!([0, 4, 5, 6].map(is_new), [false, true, false, true]);
}

#[test]
fn a_start_does_not_revive_the_producers_before_a_promotion() {
    let end = Offset(1);
    let role = RoleState {
        generation: 2,
        offset: end,
        producers_from: Some(end),
        ..RoleState::default()
    };
    let mut all = entries(&[Plain(1, 0)]);
    all.push(Entry {
        index: LogIndex(2),
        kind: EntryKind::Control,
        base_offset: end,
        data: ControlSections {
            role: Some(role),
            ..ControlSections::default()
        }
        .encode(),
        ..all[0].clone()
    });
    for checkpointed in [0, 1] {
        let mut found = found(&all, 0, 2, checkpointed);
        found.hard_state.commit = LogIndex(2);
        let partition = Restored::of(&found, Kept::Here, NOW).partition;
        assert_eq!(*partition.role(), role);
        assert!(partition.producers().is_empty());
    }
}
