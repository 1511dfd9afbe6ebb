//! Tests the differences between the two logs of a partition.

use std::time::Duration;

use corelog_base::{
    CopyState, LastLevel, LeaderEpoch, MirrorReport, MirrorStanding, Offset, PartitionIndex, Role,
    TimestampMs,
};
use corelog_client::TopicPartition;
use corelog_record::{BatchBuilder, BatchHeader, Codec, filler};
use tokio::time::Instant;

use super::compare::Stage;
use super::last_batch::mismatch;
use super::logs::Log;
use super::partition::LogPair;
use super::transactions::OpenTransactions;
use crate::Severity::{self, Blocking, Fatal, Pending, Warning};
use crate::difference::SwitchDirection::{self, ToDestination, ToSource};

fn at/*>test_partition*/() -> TopicPartition {
    TopicPartition::new("t", PartitionIndex(0))
}

/// Returns a Kafka log with these offsets.
fn kafka([start, last_stable, end]: [i64; 3]) -> Log {
    Log {
        start: Offset(start),
        last_stable: Offset(last_stable),
        end: Offset(end),
        leader_epoch: LeaderEpoch(0),
        standing: None,
    }
}

/// Returns a mirror that was once promoted at offset 4. Its process last saw the other log end at
/// 9.
fn corelog(offsets: [i64; 3]) -> Log {
    let report = MirrorReport {
        source_end: Some(Offset(9)),
        ..MirrorReport::default()
    };
    let status = MirrorStanding {
        role: Role::Mirror,
        promotion_offset: Some(Offset(4)),
        last_level: LastLevel::Ago(Duration::ZERO),
        report: Some((report, Duration::ZERO)),
        ..MirrorStanding::default()
    };
    Log {
        standing: Some(status),
        ..kafka(offsets)
    }
}

fn reported/*>with_report*/(mut log: Log, state: CopyState, lag_seconds: u64, age_seconds: u64) -> Log {
    let (report, age) = log.standing.as_mut().unwrap().report.as_mut().unwrap();
    report.state = state;
    report.lag = Duration::from_secs(lag_seconds);
    *age = Duration::from_secs(age_seconds);
    log
}

#[track_caller]
fn check(direction: SwitchDirection, old: &Log, new: &Log, expected: &[Severity]) {
    let differences = LogPair {
        at: &at(),
        direction,
        old,
        new,
    }
    .differences("b");
    let severities: Vec<_> = differences.iter().map(|difference| difference.severity).collect();
    assert_eq!(severities, expected, "{differences:?}");
    assert!(differences.iter().all(|difference| difference.remedy.ends_with('.')));
}

#[test]
fn starts_ends_and_last_stable_offsets_are_compared() {
    for (mirror, expected) in [
        ([2, 9, 9], &[][..]),
        ([3, 9, 9], &[Blocking]),
        ([1, 9, 9], &[Warning]),
        ([2, 8, 8], &[Pending]),
        ([2, 10, 10], &[Fatal]),
        ([2, 5, 9], &[Blocking]),
    ] {
        check(ToDestination, &kafka([2, 9, 9]), &corelog(mirror), expected);
    }
}

#[test]
fn a_failback_needs_the_records_since_the_promotion_and_their_confirmation() {
    check(ToSource, &corelog([0, 9, 9]), &kafka([0, 9, 9]), &[]);
    check(ToSource, &corelog([0, 9, 9]), &kafka([4, 9, 9]), &[Warning]);
    check(
        ToSource,
        &corelog([0, 9, 9]),
        &kafka([5, 9, 9]),
        &[Blocking],
    );
    check(ToSource, &corelog([0, 9, 9]), &kafka([0, 8, 9]), &[Pending]);
    check(ToSource, &corelog([0, 7, 7]), &kafka([0, 7, 7]), &[Pending]);
}

#[test]
fn only_a_fresh_report_of_a_small_lag_counts() {
    let source = kafka([0, 9, 9]);
    for (state, lag, age, expected) in [
        (CopyState::Running, 5, 1, &[][..]),
        (CopyState::Running, 6, 1, &[Fatal]),
        (CopyState::Running, 0, 30, &[Fatal]),
        (CopyState::Stopped, 0, 1, &[Fatal]),
    ] {
        let mirror = reported(corelog([0, 9, 9]), state, lag, age);
        check(ToDestination, &source, &mirror, expected);
    }
    let mut unknown = corelog([0, 9, 9]);
    let status = unknown.standing.as_mut().unwrap();
    status.report = None;
    status.last_level = LastLevel::Unknown;
    check(ToDestination, &source, &unknown, &[Fatal, Warning]);
}

#[test]
fn a_way_back_that_only_waits_for_a_transaction_stops_no_failback() {
    let primary = reported(corelog([0, 7, 9]), CopyState::Running, 60, 0);
    check(ToSource, &primary, &kafka([0, 7, 7]), &[Pending]);
    check(ToSource, &primary, &kafka([0, 6, 6]), &[Fatal, Pending]);
}

#[test]
fn a_transaction_is_stuck_while_the_last_stable_offset_stands_still() {
    for (stage, expected) in [
        (Stage::Following, [0, 0, 1, 0, 0]),
        (Stage::BeforeFence, [1, 1, 1, 0, 0]),
        (Stage::BehindFence, [1, 1, 1, 1, 0]),
    ] {
        let mut transactions = OpenTransactions::default();
        let mut now = Instant::now();
        let stuck_counts = [3, 3, 3, 5, 9].map(|stable| {
            now += Duration::from_secs(10);
            let logs = [(at(), Ok(kafka([0, stable, 9])))].into();
            transactions.observe(stage, &logs, now).len()
        });
        assert_eq!(stuck_counts, expected, "{stage:?}");
    }
}

#[test]
fn a_last_gap_must_hide_no_record() {
    let gap = BatchHeader::parse(&filler(Offset(0), 9)).unwrap();
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(TimestampMs(1), None, None, &[]).unwrap();
    let mut original = BatchHeader::parse(&batch.finish()).unwrap();
    assert!(mismatch(&gap, &original).is_some());
    original.base_offset = Offset(9);
    assert_eq!(mismatch(&gap, &original), None);
    assert_eq!(mismatch(&gap, &gap), None);
}

#[test]
fn skipped_offsets_and_the_deletions_of_a_former_primary_are_warnings() {
    let mut mirror = corelog([3, 9, 9]);
    let status = mirror.standing.as_mut().unwrap();
    status.role_offset = Offset(5);
    status.report.as_mut().unwrap().0.skipped_offsets = 1;
    check(
        ToDestination,
        &kafka([0, 9, 9]),
        &mirror,
        &[Warning, Warning],
    );
}
