//! Tests the mirror facts and holds of one replica, across elections and restarts.

use corelog_base::{
    LastCaughtUp, MirrorPartitionStatus, MirrorProgress, MirrorReport, MirrorTarget,
    MirroringState, NodeId, TopicId,
};
use corelog_cluster::{MetadataRecord, TopicCreated};
use corelog_partition::{AppendOrigin, Partition, ProducerStates};
use corelog_record::{BatchHeader, filler_batch};
use corelog_tier::TierState;

use super::super::facts::FACTS_STORE_INTERVAL;
use super::*;
use crate::api::items::FetchItem;
use crate::api::{FetchSource, Isolation, MirrorHolder, MirrorPart};
use crate::replica::clock::RetentionCheckTime;
use crate::replica::maintenance::DeletionPermit;
use crate::replica::testing::{NODE, NOW, ReplicaHarness, batch};
use crate::replica::tier::retention_test::state_with;
use crate::replica::{PartitionReadOptions, ReplicaEnv, ReplicaEvent, ReplicaReader};
use crate::step::job::PartitionRead;
use crate::step::open_requests::RequestItemId;

const SOURCE: TopicId = TopicId([9; 16]);
const HOUR: Duration = Duration::from_secs(3600);

/// Returns the leader of a mirror without records.
fn empty_mirror() -> ReplicaHarness {
    let mut harness = ReplicaHarness::new(3);
    let _ = harness.image.apply(&MetadataRecord::TopicCreated(TopicCreated {
        id: harness.replica.assignment.key.topic,
        name: "t".into(),
        partitions: Vec::new(),
        configs: Default::default(),
    }));

    harness.lead();
    set_target(&mut harness, MirrorRole::Mirror, 1, false);
    report_source(&mut harness, MirrorProgress::default());
    harness
}

/// Returns the leader of a mirror with ten records.
fn mirror() -> ReplicaHarness {
    let mut harness = empty_mirror();

    for offset in 0..10 {
        let mut append = batch(0, 5, offset);
        append.origin = AppendOrigin::Mirror { generation: 1 };
        append.header.base_offset = Offset(offset.into());
        harness.append(append);
    }

    harness.commit();
    harness
}

/// Returns a mirror of ten records that was promoted with reverse mirroring, and then got ten more.
fn promoted() -> ReplicaHarness {
    let mut harness = mirror();
    set_target(&mut harness, MirrorRole::Writable, 2, true);
    for sequence in 0..10 {
        harness.append(batch(0, 6, sequence));
    }
    harness.commit();
    harness
}

fn set_target(harness: &mut ReplicaHarness, role: MirrorRole, generation: u32, reverse: bool) {
    let target = MirrorTarget {
        revision: generation,
        role,
        generation,
        source: SOURCE,
        reverse,
        note: Default::default(),
    };
    let _ =
        harness.image.apply(&MetadataRecord::Mirror(harness.replica.assignment.key.topic, target));

    harness.step(Replica::advance_mirror_role);
    while !harness.effects.consensus_inputs.is_empty() {
        harness.commit();
    }
}

fn send_report(
    harness: &mut ReplicaHarness,
    report: MirrorReport,
    progress: Option<MirrorProgress>,
) {
    let holder = MirrorHolder { id: 1, connection: Default::default() };
    let mut part = MirrorPart {
        key: harness.replica.assignment.key,
        generation: harness.replica.partition.role().generation,
        source: SOURCE,
        batches: Vec::new(),
        log_start: None,
        report: Some(report),
        progress,
        detail: None,
    };

    harness.step(|replica, cx| assert!(replica.admit_mirrored(&holder, &mut part, cx).is_ok()));
    harness.commit();
}

fn report_source(harness: &mut ReplicaHarness, progress: MirrorProgress) {
    send_report(harness, MirrorReport::default(), Some(progress));
}

/// Returns the progress report for a source whose log has these offsets now.
fn source_log(start: i64, end: i64) -> MirrorProgress {
    MirrorProgress {
        caught_up_to: Some((Offset(end), Duration::ZERO)),
        source_start: Some(Offset(start)),
        delete_retention: Some(24 * HOUR),
    }
}

fn report_reverse_end(harness: &mut ReplicaHarness, state: MirroringState, end: i64) {
    let report = MirrorReport { state, source_end: Some(Offset(end)), ..MirrorReport::default() };
    send_report(harness, report, None);
}

/// Runs a round of deletion after `time`, and returns the first offset that is still stored.
fn log_start_after(harness: &mut ReplicaHarness, time: Duration) -> i64 {
    harness.env.elapsed.set(harness.env.elapsed.get() + time);
    let round_time = RetentionCheckTime {
        now: harness.env.now(),
        wall: harness.env.wall(),
        interval: Duration::ZERO,
    };

    harness.step(|replica, cx| {
        if let Some(plan) = replica.plan_deletion(round_time, cx) {
            replica.execute_deletion(plan, DeletionPermit { time: round_time.wall }, cx);
        }
    });

    harness.commit();
    harness.replica.partition.topic_start().0
}

fn log_start_now(harness: &mut ReplicaHarness) -> i64 {
    log_start_after(harness, Duration::ZERO)
}

/// Restarts the leader from nothing but a snapshot of the log up to `end`.
fn restart(harness: &mut ReplicaHarness, end: i64) {
    harness.elect(NodeId(2));
    let partition = &mut harness.replica.partition;
    let start = partition.topic_start();
    let state = partition.producers().checkpoint_at(start, Offset(end));
    let producers = ProducerStates::restore(&state, NOW).unwrap();
    *partition = Partition::restore(start, Offset(end), Default::default(), producers);
    harness.lead();
}

fn status(harness: &ReplicaHarness) -> MirrorPartitionStatus {
    harness.replica.mirror_status(&harness.env)
}

fn current_hold_state(harness: &mut ReplicaHarness) -> HoldState {
    log_start_now(harness);
    status(harness).hold.unwrap().state
}

fn delete_records(harness: &mut ReplicaHarness, before: i64) {
    harness.step(|replica, cx| {
        replica.delete_records(RequestItemId::new(1, 0), Some(Offset(before)), cx)
    });
    assert!(
        matches!(harness.commit()[..], [ReplicaEvent::Trimmed(_, Ok(start))] if start.0 == before)
    );
}

/// Returns the log start offset in the response to a fetch, or `None` if the fetch is refused.
fn fetched_start(harness: &ReplicaHarness, source: FetchSource, offset: i64) -> Option<i64> {
    let reader = ReplicaReader { replica: &harness.replica, node: NODE, env: &harness.env };
    let item = FetchItem {
        group: harness.replica.assignment.group,
        offset: Offset(offset),
        leader_epoch: None,
        bytes_max: 1,
    };
    let options =
        PartitionReadOptions { source, isolation: Isolation::Committed, min_one_batch: true };

    match reader.fetch(&item, options) {
        Ok(PartitionRead::Done(Ok(fetched))) => Some(fetched.log_start.0),
        _ => None,
    }
}

#[test]
fn a_mirror_keeps_what_its_source_has_and_still_compacts() {
    let mut harness = mirror();
    harness.replica.assignment.settings.cleanup.compact = true;
    harness.env.retention.set(Some(Offset(8)));

    assert_eq!(log_start_after(&mut harness, HOUR), 0);
    assert_eq!(harness.env.compacted.get(), Some(Offset(10)));

    report_source(&mut harness, source_log(3, 10));
    restart(&mut harness, 10);
    assert_eq!(log_start_now(&mut harness), 3);

    report_source(&mut harness, source_log(9, 10));
    assert_eq!(log_start_now(&mut harness), 8);
}

#[test]
fn a_promoted_log_keeps_its_mirrored_records_like_one_segment() {
    for (wanted, segment_bytes, time, expected) in
        [(8, 99, HOUR, 0), (10, 99, HOUR, 10), (8, 7, HOUR, 8), (8, 99, 24 * HOUR, 8)]
    {
        let mut harness = mirror();
        set_target(&mut harness, MirrorRole::Writable, 2, false);
        harness.replica.assignment.settings.segment_bytes = segment_bytes;
        harness.env.retention.set(Some(Offset(wanted)));

        assert_eq!(log_start_after(&mut harness, time), expected);
        assert_eq!(status(&harness).promotion_age, Some(time));
    }
}

#[test]
fn retention_and_compaction_wait_for_reverse_mirroring_until_it_is_ended() {
    let mut harness = promoted();
    harness.replica.assignment.settings.cleanup.compact = true;
    harness.env.retention.set(Some(Offset(18)));
    assert_eq!(log_start_now(&mut harness), 10);

    report_reverse_end(&mut harness, MirroringState::Running, 12);
    report_reverse_end(&mut harness, MirroringState::Stopped, 17);
    restart(&mut harness, 20);
    assert_eq!(log_start_after(&mut harness, HOUR), 12);
    assert_eq!(harness.env.compacted.get(), Some(Offset(12)));

    log_start_after(&mut harness, HOUR);
    harness.elect(NodeId(2));
    log_start_after(&mut harness, HOUR);
    assert_eq!(harness.env.compacted.get(), Some(Offset(12)));

    harness.lead();
    set_target(&mut harness, MirrorRole::Writable, 2, false);
    assert_eq!(log_start_now(&mut harness), 18);
    assert_eq!(status(&harness).hold, None);
}

#[test]
fn followers_compact_held_records_only_once_the_release_is_reported() {
    let mut harness = promoted();
    harness.replica.assignment.settings.cleanup.compact = true;
    harness.env.closed_end = Some(Offset(18));
    harness.env.used_disk_percent.set(99);

    log_start_after(&mut harness, HOUR);
    assert_eq!(harness.env.compacted.get(), Some(Offset(20)));
    assert_eq!(harness.replica.maintenance.compaction_bound, Offset(0));

    log_start_after(&mut harness, HOUR);
    assert_eq!(harness.replica.maintenance.compaction_bound, Offset(20));
    assert_eq!(status(&harness).hold.unwrap().state, HoldState::EndedByDisk);
}

#[test]
fn deleted_records_stay_only_for_reverse_mirroring() {
    let mut harness = promoted();
    delete_records(&mut harness, 15);
    restart(&mut harness, 20);
    assert_eq!(log_start_now(&mut harness), 10);
    assert_eq!(status(&harness).log_start, Offset(15));
    assert_eq!(fetched_start(&harness, FetchSource::Leader, 14), None);
    assert_eq!(fetched_start(&harness, FetchSource::Leader, 15), Some(15));
    let starts =
        [9, 10, 12, 20].map(|offset| fetched_start(&harness, FetchSource::ReverseMirror, offset));
    assert_eq!(starts, [None, Some(10), Some(12), Some(15)]);
    report_reverse_end(&mut harness, MirroringState::Running, 17);
    assert_eq!(log_start_now(&mut harness), 15);

    // A new, empty standby.
    delete_records(&mut harness, 19);
    report_reverse_end(&mut harness, MirroringState::Retrying, 0);
    assert_eq!(log_start_now(&mut harness), 15);
    assert_eq!(log_start_after(&mut harness, REPORT_CORRECTION_TIME), 19);
}

#[test]
fn a_hold_ends_after_a_day_without_progress_under_any_leader() {
    for (mut harness, held, end) in [(mirror(), 0, 10), (promoted(), 10, 20)] {
        harness.env.retention.set(Some(Offset(end)));
        assert_eq!(current_hold_state(&mut harness), HoldState::Holding);
        assert_eq!(log_start_after(&mut harness, 13 * HOUR), held);

        restart(&mut harness, end);
        assert_eq!(current_hold_state(&mut harness), HoldState::EndsSoonByTime);

        assert_eq!(log_start_after(&mut harness, 11 * HOUR), end);
        assert_eq!(current_hold_state(&mut harness), HoldState::EndedByTime);
    }
}

#[test]
fn a_hold_ends_when_the_disk_is_short_and_that_stays_known() {
    let mut harness = promoted();
    delete_records(&mut harness, 15);

    harness.env.used_disk_percent.set(78);
    assert_eq!(current_hold_state(&mut harness), HoldState::EndsSoonByDisk);
    assert_eq!(log_start_now(&mut harness), 10);

    harness.env.used_disk_percent.set(81);
    assert_eq!(log_start_now(&mut harness), 15);

    harness.env.used_disk_percent.set(50);
    log_start_now(&mut harness);
    restart(&mut harness, 20);
    assert_eq!(current_hold_state(&mut harness), HoldState::EndedByDisk);

    report_reverse_end(&mut harness, MirroringState::Running, 20);
    assert_eq!(current_hold_state(&mut harness), HoldState::Holding);
}

#[test]
fn the_caught_up_time_belongs_to_the_log() {
    let mut harness = mirror();
    log_start_after(&mut harness, 4 * HOUR);
    report_source(&mut harness, source_log(0, 11));
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Ago(4 * HOUR));
    report_source(&mut harness, source_log(0, 10));
    restart(&mut harness, 10);
    log_start_after(&mut harness, HOUR);
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Ago(HOUR));
    restart(&mut harness, 9);
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Never);

    let mut harness = promoted();
    set_target(&mut harness, MirrorRole::Mirror, 4, false);
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Never);
}

#[test]
fn an_idle_day_costs_eight_entries_at_a_mirror_and_none_in_reverse() {
    let mut forward = mirror();
    let mut reverse = promoted();
    report_reverse_end(&mut reverse, MirroringState::Running, 20);
    let before = [forward.replica.applied_index.0, reverse.replica.applied_index.0];

    // One day, in steps of 30 s.
    for _ in 0..2880 {
        log_start_after(&mut forward, FACTS_STORE_INTERVAL / 20);
        report_source(&mut forward, source_log(0, 10));
        log_start_after(&mut reverse, FACTS_STORE_INTERVAL / 20);
        report_reverse_end(&mut reverse, MirroringState::Running, 20);
    }

    assert_eq!(forward.replica.applied_index.0, before[0] + 8);
    assert_eq!(reverse.replica.applied_index.0, before[1]);
    assert!(status(&forward).report.is_some());
    assert_eq!(current_hold_state(&mut reverse), HoldState::Holding);
}

#[test]
fn a_caught_up_time_from_a_clock_that_was_ahead_is_ignored_and_replaced() {
    let mut harness = mirror();
    harness.env.elapsed.set(720 * HOUR);
    report_source(&mut harness, source_log(0, 10));

    harness.env.elapsed.set(HOUR);
    restart(&mut harness, 10);
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Never);

    report_source(&mut harness, source_log(0, 10));
    restart(&mut harness, 10);
    log_start_after(&mut harness, HOUR);
    assert_eq!(status(&harness).last_caught_up, LastCaughtUp::Ago(HOUR));
}

#[test]
fn a_trim_gives_up_corrupt_records_that_have_not_gone_back() {
    let mut harness = promoted();
    harness.replica.maintenance.report_corruption("t-0", &(Offset(12)..Offset(14)));

    delete_records(&mut harness, 12);
    assert_eq!(log_start_now(&mut harness), 10);

    delete_records(&mut harness, 14);
    assert_eq!(log_start_now(&mut harness), 14);
}

#[test]
fn a_former_primary_deletes_nothing_before_its_source_is_reported() {
    let mut fixture = promoted();
    set_target(&mut fixture, MirrorRole::Fenced, 3, true);
    set_target(&mut fixture, MirrorRole::Mirror, 4, false);
    fixture.env.retention.set(Some(Offset(15)));
    assert_eq!(log_start_after(&mut fixture, HOUR), 0);
    report_source(&mut fixture, source_log(12, 20));
    assert_eq!(log_start_after(&mut fixture, HOUR), 12);
}

#[test]
fn reverse_mirroring_holds_uploaded_records_even_on_a_full_disk() {
    let deletions: [fn(&mut ReplicaHarness); 3] = [
        |harness| delete_records(harness, 18),
        |harness| harness.replica.assignment.settings.retention_bytes = Some(0),
        |harness| harness.replica.assignment.settings.tiering.deletes_on_disable = true,
    ];

    for delete in deletions {
        let mut harness = mirror();
        harness.step(|replica, cx| replica.propose_tier_state(state_with(0..5), cx));
        set_target(&mut harness, MirrorRole::Writable, 2, true);
        assert_eq!(harness.replica.partition.tier_state(), Some(&state_with(0..5)));

        for sequence in 0..10 {
            harness.append(batch(0, 6, sequence));
        }
        harness.commit();

        harness.step(|replica, cx| replica.propose_tier_state(state_with(0..18), cx));
        harness.step(|replica, cx| replica.propose_local_start(Offset(18), cx));
        harness.commit();

        harness.env.used_disk_percent.set(95);
        delete(&mut harness);
        assert_eq!(log_start_now(&mut harness), 10);

        report_reverse_end(&mut harness, MirroringState::Running, 20);
        assert_eq!(log_start_after(&mut harness, HOUR), 18);
    }
}

#[test]
fn trimming_an_empty_mirrors_first_fillers_keeps_the_objects_of_a_lost_state() {
    let mut harness = empty_mirror();
    harness.step(|replica, cx| replica.propose_tier_state(TierState::new(Offset(0)), cx));

    // Only offset 20 has a record.
    for (base, is_filler) in [(0, true), (10, true), (20, false), (21, true)] {
        let mut append = batch(0, 5, 0);
        if is_filler {
            append.batch = filler_batch(Offset(base), 10);
            append.header = BatchHeader::parse(&append.batch).unwrap();
        }
        append.origin = AppendOrigin::Mirror { generation: 1 };
        append.header.base_offset = Offset(base);
        harness.append(append);
    }
    harness.commit();

    // The trim waits for the request's other partitions, so it may arrive in a later term.
    harness.elect(NodeId(2));
    harness.lead();

    for (start, origin, must_uploader_wait) in [(15, 15, true), (21, 20, true), (31, 20, false)] {
        let item = RequestItemId::new(2, 0);
        harness.step(|replica, cx| replica.delete_records(item, Some(Offset(start)), cx));
        assert_eq!(!harness.replica.may_propose_tier_state(), must_uploader_wait);

        harness.commit();
        let state = harness.replica.partition.tier_state().unwrap();
        assert_eq!((state.origin().0, state.topic_start().0), (origin, start));
    }
}
