//! The facts and holds of one replica, across elections and restarts.

use corelog_base::{
    CopyState, LastLevel, MirrorProgress, MirrorReport, MirrorStanding, MirrorTarget, NodeId,
    TopicId,
};
use corelog_cluster::{LEVEL_FEATURE, Record, TopicCreated};
use corelog_partition::{Origin, Partition, Producers};

use super::super::deletion::{Permit, delete, note};
use super::super::mirror_facts::STORE_EVERY;
use super::super::testing::{Bench, NODE, NOW, batch};
use super::super::write_times::Look;
use super::super::{News, Outside, Reader, Share, follow_target};
use super::*;
use crate::api::items::FetchItem;
use crate::api::{Isolation, MirrorHolder, MirrorPart, Source};
use crate::step::job::Part;
use crate::step::visits::ItemId;

const SOURCE: TopicId = TopicId([9; 16]);
const HOUR: Duration = Duration::from_secs(3600);

/// The leader of a mirror with ten records.
fn mirror(level: u16) -> Bench {
    let mut bench = Bench::new(3);
    let _ = bench.image.apply(&Record::Feature {
        name: LEVEL_FEATURE.into(),
        level,
    });
    let _ = bench.image.apply(&Record::TopicCreated(TopicCreated {
        id: bench.replica.assigned.key.topic,
        name: "t".into(),
        partitions: Vec::new(),
        configs: Default::default(),
    }));
    bench.lead();
    set_target(&mut bench, Role::Mirror, 1, false);
    report_source(&mut bench, MirrorProgress::default());
    for offset in 0..10 {
        let mut append = batch(0, 5, offset);
        append.origin = Origin::Mirror { generation: 1 };
        append.header.base_offset = Offset(offset.into());
        bench.append(append);
    }
    bench.commit();
    bench
}

/// That mirror after a promotion with a way back, and ten more records.
fn promoted(level: u16) -> Bench {
    let mut bench = mirror(level);
    set_target(&mut bench, Role::Writable, 2, true);
    for sequence in 0..10 {
        bench.append(batch(0, 6, sequence));
    }
    bench.commit();
    bench
}

fn set_target(bench: &mut Bench, role: Role, generation: u32, reverse: bool) {
    let target = MirrorTarget {
        revision: generation,
        role,
        generation,
        source: SOURCE,
        reverse,
        note: Default::default(),
    };
    let _ = bench
        .image
        .apply(&Record::Mirror(bench.replica.assigned.key.topic, target));
    bench.step(follow_target);
    while !bench.fx.inputs.is_empty() {
        bench.commit();
    }
}

fn send(bench: &mut Bench, report: MirrorReport, progress: Option<MirrorProgress>) {
    let holder = MirrorHolder {
        id: 1,
        connection: Default::default(),
    };
    let mut part = MirrorPart {
        key: bench.replica.assigned.key,
        generation: bench.replica.partition.role().generation,
        source: SOURCE,
        batches: Vec::new(),
        log_start: None,
        report: Some(report),
        progress,
        detail: None,
    };
    bench.step(|replica, cx| assert!(replica.admit_mirrored(&holder, &mut part, cx).is_ok()));
    bench.commit();
}

fn report_source(bench: &mut Bench, progress: MirrorProgress) {
    send(bench, MirrorReport::default(), Some(progress));
}

fn source_log(start: i64, end: i64) -> MirrorProgress {
    MirrorProgress {
        level: Some((Offset(end), Duration::ZERO)),
        source_start: Some(Offset(start)),
        delete_retention: Some(24 * HOUR),
    }
}

fn report_way_back(bench: &mut Bench, state: CopyState, end: i64) {
    let report = MirrorReport {
        state,
        source_end: Some(Offset(end)),
        ..MirrorReport::default()
    };
    send(bench, report, None);
}

/// Runs a round of deletion after `time`, and returns the first offset that is still stored.
fn start_after(bench: &mut Bench, time: Duration) -> i64 {
    bench.core.elapsed.set(bench.core.elapsed.get() + time);
    let look = Look {
        now: bench.core.now(),
        wall: bench.core.wall(),
        interval: Duration::ZERO,
    };
    bench.step(|replica, cx| {
        if let Some(noted) = note(replica, look, cx) {
            delete(replica, noted, Permit { time: look.wall }, cx);
        }
    });
    bench.commit();
    bench.replica.partition.log_start().0
}

fn start(bench: &mut Bench) -> i64 {
    start_after(bench, Duration::ZERO)
}

/// Leads again with nothing but a snapshot of the log up to `end`.
fn restart(bench: &mut Bench, end: i64) {
    bench.elect(NodeId(2));
    let partition = &mut bench.replica.partition;
    let start = partition.log_start();
    let state = partition.producers().checkpoint_at(start, Offset(end));
    let producers = Producers::restore(&state, NOW).unwrap();
    *partition = Partition::restore(start, Offset(end), Default::default(), producers);
    bench.lead();
}

fn standing(bench: &Bench) -> MirrorStanding {
    bench.replica.mirror_standing(&bench.core)
}

fn state(bench: &mut Bench) -> HoldState {
    start(bench);
    standing(bench).hold.unwrap().state
}

fn delete_records(bench: &mut Bench, before: i64) {
    bench.step(|replica, cx| replica.trim(ItemId::new(1, 0), Some(Offset(before)), cx));
    assert!(matches!(bench.commit()[..], [News::Trimmed(_, Ok(start))] if start.0 == before));
}

/// The log start in the answer to a fetch. None if the fetch is refused.
fn fetched_start(bench: &Bench, source: Source, offset: i64) -> Option<i64> {
    let reader = Reader {
        replica: &bench.replica,
        node: NODE,
        outside: &bench.core,
    };
    let item = FetchItem {
        group: bench.replica.assigned.group,
        offset: Offset(offset),
        leader_epoch: None,
        bytes_max: 1,
    };
    let share = Share {
        source,
        isolation: Isolation::Committed,
        bytes_max: 1,
        is_first: true,
    };
    match reader.fetch(&item, share) {
        Ok(Part::Done(Ok(fetched))) => Some(fetched.log_start.0),
        _ => None,
    }
}

#[test]
fn a_mirror_keeps_what_its_source_has_and_still_compacts() {
    let mut bench = mirror(7);
    bench.replica.assigned.settings.cleanup.compact = true;
    bench.core.retention.set(Some(Offset(8)));
    assert_eq!(start_after(&mut bench, HOUR), 0);
    assert_eq!(bench.core.compacted.get(), Some(Offset(10)));
    report_source(&mut bench, source_log(3, 10));
    restart(&mut bench, 10);
    assert_eq!(start(&mut bench), 3);
    report_source(&mut bench, source_log(9, 10));
    assert_eq!(start(&mut bench), 8);
}

#[test]
fn a_promoted_log_keeps_its_mirrored_records_like_one_segment() {
    for (wanted, segment_bytes, time, expected) in [
        (8, 99, HOUR, 0),
        (10, 99, HOUR, 10),
        (8, 7, HOUR, 8),
        (8, 99, 24 * HOUR, 8),
    ] {
        let mut bench = mirror(7);
        set_target(&mut bench, Role::Writable, 2, false);
        bench.replica.assigned.settings.segment_bytes = segment_bytes;
        bench.core.retention.set(Some(Offset(wanted)));
        assert_eq!(start_after(&mut bench, time), expected);
        assert_eq!(standing(&bench).promotion_age, Some(time));
    }
}

#[test]
fn retention_and_compaction_wait_for_the_way_back_until_it_is_ended() {
    let mut bench = promoted(7);
    bench.replica.assigned.settings.cleanup.compact = true;
    bench.core.retention.set(Some(Offset(18)));
    assert_eq!(start(&mut bench), 10);
    report_way_back(&mut bench, CopyState::Running, 12);
    report_way_back(&mut bench, CopyState::Stopped, 17);
    restart(&mut bench, 20);
    assert_eq!(start_after(&mut bench, HOUR), 12);
    assert_eq!(bench.core.compacted.get(), Some(Offset(12)));
    start_after(&mut bench, HOUR);
    bench.elect(NodeId(2));
    start_after(&mut bench, HOUR);
    assert_eq!(bench.core.compacted.get(), Some(Offset(12)));
    bench.lead();
    set_target(&mut bench, Role::Writable, 2, false);
    assert_eq!(start(&mut bench), 18);
    assert_eq!(standing(&bench).hold, None);
}

#[test]
fn deleted_records_stay_for_the_way_back_alone() {
    let mut bench = promoted(7);
    delete_records(&mut bench, 15);
    restart(&mut bench, 20);
    assert_eq!(start(&mut bench), 10);
    assert_eq!(standing(&bench).log_start, Offset(15));
    assert_eq!(fetched_start(&bench, Source::Leader, 14), None);
    assert_eq!(fetched_start(&bench, Source::Leader, 15), Some(15));
    let starts = [9, 10, 12, 20].map(|offset| fetched_start(&bench, Source::WayBack, offset));
    assert_eq!(starts, [None, Some(10), Some(12), Some(15)]);
    report_way_back(&mut bench, CopyState::Running, 17);
    assert_eq!(start(&mut bench), 15);

    // A new, empty standby.
    delete_records(&mut bench, 19);
    report_way_back(&mut bench, CopyState::Retrying, 0);
    assert_eq!(start(&mut bench), 15);
    assert_eq!(start_after(&mut bench, REPORT_SETTLES), 19);
}

#[test]
fn a_hold_ends_after_a_day_without_progress_under_any_leader() {
    for (mut bench, held, end) in [(mirror(7), 0, 10), (promoted(7), 10, 20)] {
        bench.core.retention.set(Some(Offset(end)));
        assert_eq!(state(&mut bench), HoldState::Holding);
        assert_eq!(start_after(&mut bench, 13 * HOUR), held);
        restart(&mut bench, end);
        assert_eq!(state(&mut bench), HoldState::EndsSoonByTime);
        assert_eq!(start_after(&mut bench, 11 * HOUR), end);
        assert_eq!(state(&mut bench), HoldState::EndedByTime);
    }
}

#[test]
fn a_hold_ends_when_the_disk_is_short_and_that_stays_known() {
    let mut bench = promoted(7);
    delete_records(&mut bench, 15);
    bench.core.used_disk_percent.set(78);
    assert_eq!(state(&mut bench), HoldState::EndsSoonByDisk);
    assert_eq!(start(&mut bench), 10);
    bench.core.used_disk_percent.set(81);
    assert_eq!(start(&mut bench), 15);
    bench.core.used_disk_percent.set(50);
    start(&mut bench);
    restart(&mut bench, 20);
    assert_eq!(state(&mut bench), HoldState::EndedByDisk);
    report_way_back(&mut bench, CopyState::Running, 20);
    assert_eq!(state(&mut bench), HoldState::Holding);
}

#[test]
fn the_last_level_belongs_to_the_log() {
    let mut bench = mirror(7);
    start_after(&mut bench, 4 * HOUR);
    report_source(&mut bench, source_log(0, 11));
    assert_eq!(standing(&bench).last_level, LastLevel::Ago(4 * HOUR));
    report_source(&mut bench, source_log(0, 10));
    restart(&mut bench, 10);
    start_after(&mut bench, HOUR);
    assert_eq!(standing(&bench).last_level, LastLevel::Ago(HOUR));
    restart(&mut bench, 9);
    assert_eq!(standing(&bench).last_level, LastLevel::Never);

    let mut bench = promoted(7);
    set_target(&mut bench, Role::Mirror, 4, false);
    assert_eq!(standing(&bench).last_level, LastLevel::Never);
}

#[test]
fn an_idle_day_costs_eight_entries_at_a_mirror_and_none_on_the_way_back() {
    let mut forward = mirror(7);
    let mut back = promoted(7);
    report_way_back(&mut back, CopyState::Running, 20);
    let before = [forward.replica.applied.0, back.replica.applied.0];
    for _ in 0..2880 {
        start_after(&mut forward, STORE_EVERY / 20);
        report_source(&mut forward, source_log(0, 10));
        start_after(&mut back, STORE_EVERY / 20);
        report_way_back(&mut back, CopyState::Running, 20);
    }
    assert_eq!(forward.replica.applied.0, before[0] + 8);
    assert_eq!(back.replica.applied.0, before[1]);
    assert!(standing(&forward).report.is_some());
    assert_eq!(state(&mut back), HoldState::Holding);
}

#[test]
fn below_level_7_nothing_is_stored_or_held() {
    let mut bench = promoted(6);
    report_way_back(&mut bench, CopyState::Running, 12);
    delete_records(&mut bench, 15);
    assert_eq!(start_after(&mut bench, HOUR), 15);
    let checkpoint = bench.replica.partition.producers().checkpoint();
    // The role's section of 34 bytes is the last.
    assert!(checkpoint[checkpoint.len() - 34..].starts_with(&[1, 29, 0, 0, 0]));
}

#[test]
fn a_level_from_a_clock_that_was_ahead_proves_nothing_and_is_replaced() {
    let mut bench = mirror(7);
    bench.core.elapsed.set(720 * HOUR);
    report_source(&mut bench, source_log(0, 10));
    bench.core.elapsed.set(HOUR);
    restart(&mut bench, 10);
    assert_eq!(standing(&bench).last_level, LastLevel::Never);
    report_source(&mut bench, source_log(0, 10));
    restart(&mut bench, 10);
    start_after(&mut bench, HOUR);
    assert_eq!(standing(&bench).last_level, LastLevel::Ago(HOUR));
}

#[test]
fn a_trim_gives_up_corrupt_records_that_have_not_gone_back() {
    let mut bench = promoted(7);
    bench
        .replica
        .upkeep
        .report_corruption("t-0", &(Offset(12)..Offset(14)));
    delete_records(&mut bench, 12);
    assert_eq!(start(&mut bench), 10);
    delete_records(&mut bench, 14);
    assert_eq!(start(&mut bench), 14);
}
