//! Tests when a fetch skips a partition, and when it waits.

use corelog_base::{CoreId, GroupId, LeaderEpoch, Offset, PartitionIndex, TopicId};

use super::budget::ResponseLimits;
use super::{CursorSet, NoticeOutcome, PlannedRead, WaitDecision};
use crate::Error;
use crate::api::{
    FetchPart, FetchSource, FetchedPartition, Isolation, PartitionKey, RecordLocation,
};
use crate::step::watch::{WatchId, WatchNotice};

const BUDGET_BYTES: u64 = 1 << 20;

fn part(index: i32) -> (GroupId, FetchPart) {
    let part = FetchPart {
        key: PartitionKey { topic: TopicId([1; 16]), partition: PartitionIndex(index) },
        offset: Offset(0),
        leader_epoch: None,
        bytes_max: BUDGET_BYTES,
    };
    (GroupId(index as u64), part)
}

/// Begins a fetch for `bytes_min` bytes, and returns the reads of its first round.
fn plan(set: &mut CursorSet, isolation: Isolation, bytes_min: u64) -> Vec<PlannedRead> {
    set.begin_fetch(FetchSource::Leader, isolation);
    let due = set.due_cursors();
    let limits = ResponseLimits { bytes_max: BUDGET_BYTES, allowance_bytes: BUDGET_BYTES };
    set.plan_round(&due, limits, 0, Some(bytes_min)).into_vec()
}

/// Returns the partitions that the next fetch reads.
fn read_next(set: &mut CursorSet) -> Vec<u64> {
    let reads = plan(set, Isolation::Uncommitted, 1);
    reads.iter().map(|read| read.item.group.0).collect()
}

/// Returns a set whose empty partitions were read and are watched, and those reads.
fn at_end(count: i32, bytes_min: u64) -> (CursorSet, Vec<PlannedRead>) {
    let mut set = CursorSet::default();
    set.assign((0..count).map(part).map(Ok));
    let reads = plan(&mut set, Isolation::Uncommitted, bytes_min);
    for read in &reads {
        set.finish_read(read.cursor, Ok(FetchedPartition::default()));
    }
    (set, reads)
}

/// Returns a notice of the watch that `read` has armed.
fn notice(read: &PlannedRead, bytes: u64, has_ended: bool) -> WatchNotice {
    WatchNotice {
        id: WatchId { core: CoreId(0), fetcher: 1, cursor: read.cursor },
        generation: read.watch.unwrap().0,
        bytes,
        has_ended,
        carried: None,
    }
}

#[test]
fn only_the_partition_with_a_notice_is_read() {
    let (mut set, reads) = at_end(3, 1);
    assert!(read_next(&mut set).is_empty());
    assert_eq!(set.decide_wait(1), WaitDecision::Wait);

    assert_eq!(set.handle_notice(notice(&reads[1], 70, true)), NoticeOutcome::Wake);

    assert_eq!(set.decide_wait(1), WaitDecision::Read);
    assert_eq!(read_next(&mut set), [1]);
}

#[test]
fn another_offset_epoch_or_isolation_is_read_again() {
    let (group, first) = part(0);
    let offset = Offset(5);
    let leader_epoch = Some(LeaderEpoch(3));
    for changed in [FetchPart { offset, ..first }, FetchPart { leader_epoch, ..first }] {
        let (mut set, _) = at_end(2, 1);
        set.update(group, changed);
        assert_eq!(read_next(&mut set), [0]);
    }

    let (mut set, _) = at_end(2, 1);
    assert_eq!(plan(&mut set, Isolation::Committed, 1).len(), 2);
}

#[test]
fn only_a_read_that_has_found_the_end_lets_the_next_fetch_skip() {
    let empty = FetchedPartition::default;
    let outcomes = [
        Err(Error::EpochFenced),
        Ok(FetchedPartition { has_more: true, ..empty() }),
        Ok(FetchedPartition { location: RecordLocation::Downloading, ..empty() }),
        Ok(FetchedPartition { unready_epoch: Some(LeaderEpoch(1)), ..empty() }),
    ];

    for outcome in outcomes {
        let mut set = CursorSet::default();
        set.assign([Ok(part(0))].into_iter());
        let reads = plan(&mut set, Isolation::Uncommitted, 1);
        set.finish_read(reads[0].cursor, outcome.clone());
        assert_eq!(read_next(&mut set), [0], "{outcome:?}");
    }
}

#[test]
fn a_wide_fetch_rarely_reads_the_partitions_for_which_it_has_no_space() {
    // The first partition is expected to fill each response. Returns the numbers of reads and of
    // reported partitions.
    let fetch = |set: &mut CursorSet| {
        let reads = plan(set, Isolation::Uncommitted, 1);
        for read in &reads {
            let behind =
                FetchedPartition { has_more: true, backlog_bytes: 8 << 20, ..Default::default() };
            set.finish_read(read.cursor, Ok(behind));
        }
        (reads.len(), set.take_changed().0.len())
    };

    for (count, is_allowed, reuses) in [(100, true, true), (100, false, false), (10, true, false)] {
        let mut set = CursorSet::default();
        set.assign((0..count).map(part).map(Ok));
        set.allow_reused_reads(is_allowed);

        for response in 0..40 {
            let expected = if reuses && response % 16 != 0 { 1 } else { count as usize };
            assert_eq!(fetch(&mut set), (expected, expected), "response {response} of {count}");
        }
    }
}

#[test]
fn a_notice_that_overtakes_its_reply_counts_and_a_dropped_read_is_repeated() {
    let mut set = CursorSet::default();
    set.assign((0..3).map(part).map(Ok));
    let reads = plan(&mut set, Isolation::Uncommitted, 1);

    let _ = set.handle_notice(notice(&reads[0], 70, true));
    for read in &reads[..2] {
        set.finish_read(read.cursor, Ok(FetchedPartition::default()));
    }

    assert_eq!(read_next(&mut set), [0, 2]);
}

#[test]
fn the_notice_of_a_removed_partition_does_not_reach_its_successor() {
    let (mut set, old) = at_end(1, 1);
    assert_eq!(set.remove(GroupId(0)), Some((GroupId(0), old[0].cursor)));
    assert!(read_next(&mut set).is_empty());

    set.update(part(1).0, part(1).1);
    let new = plan(&mut set, Isolation::Uncommitted, 1);
    set.finish_read(new[0].cursor, Ok(FetchedPartition::default()));

    assert_eq!(new[0].cursor, old[0].cursor);
    assert_eq!(set.handle_notice(notice(&old[0], 70, true)), NoticeOutcome::Recorded);
    assert_eq!(set.watches(), [(GroupId(1), new[0].cursor)]);
}

#[test]
fn a_new_list_cancels_the_watches_that_it_lacks() {
    let (mut set, reads) = at_end(3, 1);

    let cancelled = set.assign([2, 0, 0].map(part).map(Ok).into_iter());

    assert_eq!(cancelled, [(GroupId(1), reads[1].cursor)]);
    // The repeated partition has a cursor of its own.
    assert_eq!(read_next(&mut set), [0]);
    assert_eq!(set.take_all().len(), 3);
}

#[test]
fn watches_are_narrowed_before_their_unreported_bytes_could_complete_the_fetch() {
    // Each of the two watches may hold back 249 bytes.
    let (mut set, reads) = at_end(2, 1000);
    assert_eq!(set.decide_wait(1000), WaitDecision::Wait);
    assert_eq!(set.handle_notice(notice(&reads[0], 500, false)), NoticeOutcome::Recorded);
    assert_eq!(set.handle_notice(notice(&reads[1], 2, false)), NoticeOutcome::Wake);

    let WaitDecision::Narrow(watches, limits) = set.decide_wait(1000) else {
        panic!("502 bytes are reported, and 498 may be unreported");
    };
    assert_eq!((watches.len(), limits.threshold_bytes), (2, 124));
    assert_eq!(set.decide_wait(1000), WaitDecision::Wait);

    assert_eq!(set.handle_notice(notice(&reads[0], 498, false)), NoticeOutcome::Wake);
    assert_eq!(set.decide_wait(1000), WaitDecision::Read);
}
