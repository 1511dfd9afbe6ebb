//! Tests a partition's lag, caught-up time and reported state.

use corelog_base::LastCaughtUp;

use super::*;

#[test]
fn the_lag_is_the_age_of_the_oldest_missing_offset_also_after_a_restart() {
    let start = Instant::now();
    let after_seconds = |seconds: i64| start + Duration::from_secs(seconds.unsigned_abs());
    let ends = MirrorLogBounds { log_start: Offset(0), end: Offset(600) };
    let mut first = PartitionProgress::default();
    for second in 1..=1000 {
        first.record_source_end(Offset(second), after_seconds(second));
    }
    assert_eq!(first.marks.len(), MARKS_MAX);
    first.record_mirror_bounds(ends);
    let report = first.report("", after_seconds(1000));
    assert!((399..480).contains(&report.lag.as_secs()), "{report:?}");
    assert_eq!(report.lag_records, 400);

    let mut second = PartitionProgress::default();
    let age = Duration::from_secs(50);
    let status = MirrorPartitionStatus {
        end: ends.end,
        report: Some((report.clone(), age)),
        ..MirrorPartitionStatus::default()
    };
    second.inherit(&status, after_seconds(1050));
    second.record_mirror_bounds(ends);
    second.record_source_end(Offset(1050), after_seconds(1050));
    assert_eq!(second.lag(after_seconds(1050)), report.lag + age);
}

#[test]
fn a_silent_source_is_not_taken_for_an_idle_one() {
    let mut progress = PartitionProgress::default();
    let now = Instant::now();
    progress.record_source_end(Offset(0), now);
    assert_eq!(progress.report("", now + OBSERVATION_GAP_MAX).lag, Duration::ZERO);
    assert_eq!(progress.report("", now + SILENCE_MAX * 2).state, MirroringState::Retrying);
}

const HOUR: Duration = Duration::from_secs(3600);

fn leader_status(end: i64, last_caught_up: LastCaughtUp) -> MirrorPartitionStatus {
    MirrorPartitionStatus { end: Offset(end), last_caught_up, ..MirrorPartitionStatus::default() }
}

fn claimed_progress(end: i64, last_caught_up: LastCaughtUp, now: Instant) -> PartitionProgress {
    let mut progress = PartitionProgress::default();
    progress.resume(&leader_status(end, last_caught_up), now);
    progress.claim = ClaimState::Held;
    progress.record_success();
    progress
}

fn empty_response(source_end: i64) -> RawPartitionData {
    RawPartitionData { high_watermark: Offset(source_end), ..RawPartitionData::default() }
}

fn reach(progress: &mut PartitionProgress, end: i64) {
    progress.record_mirror_bounds(MirrorLogBounds { log_start: Offset(0), end: Offset(end) });
}

#[test]
fn a_log_that_went_back_is_as_old_as_its_leader_reports() {
    let now = Instant::now();
    let mut progress = claimed_progress(9, LastCaughtUp::Ago(HOUR), now);
    progress.record_fetch(&empty_response(9), now);

    progress.resume(&leader_status(9, LastCaughtUp::Ago(HOUR)), now);
    assert_eq!(progress.time_since_caught_up(now), Duration::ZERO);

    progress.resume(&leader_status(5, LastCaughtUp::Ago(HOUR)), now);
    progress.record_fetch(&empty_response(9), now);
    assert_eq!(progress.time_since_caught_up(now), HOUR);
}

#[test]
fn a_log_is_caught_up_only_once_it_reaches_an_end_of_the_source() {
    let now = Instant::now();
    for (stored, age) in
        [(LastCaughtUp::Never, Duration::MAX), (LastCaughtUp::Unknown, Duration::ZERO)]
    {
        let mut progress = claimed_progress(5, stored, now);
        progress.record_fetch(&empty_response(9), now);
        reach(&mut progress, 8);
        assert_eq!(progress.time_since_caught_up(now), age);
        assert_eq!(progress.progress_to_store(None, now).caught_up_to, None);

        progress.record_fetch(&empty_response(12), now + HOUR);
        reach(&mut progress, 9);
        assert_eq!(
            progress.progress_to_store(None, now + HOUR).caught_up_to,
            Some((Offset(9), HOUR))
        );
    }
}

#[test]
fn only_a_recent_log_start_of_the_source_is_reported() {
    let now = Instant::now();
    let mut progress = claimed_progress(5, LastCaughtUp::Unknown, now);
    assert_eq!(progress.progress_to_store(None, now).source_start, None);

    progress.record_unserved_fetch(&empty_response(9), now);
    assert_eq!(progress.progress_to_store(None, now).source_start, Some(Offset(0)));
    assert_eq!(progress.progress_to_store(None, now + HOUR).source_start, None);
}

#[test]
fn a_partition_that_is_behind_without_progress_is_not_running() {
    let now = Instant::now();
    let later = now + STALL_MAX * 2;
    let mut progress = claimed_progress(5, LastCaughtUp::Unknown, now);
    progress.record_fetch(&empty_response(9), now);
    progress.record_fetch(&empty_response(9), later);
    let report = progress.report("", later);
    assert_eq!((report.state, report.cause), (MirroringState::Retrying, MirrorCause::NoProgress));

    progress.record_unserved_fetch(&empty_response(9), later);
    assert!(progress.report("", later).message.contains("its turn"));
    progress.record_unserved_fetch(&empty_response(9), now + HOUR);
    assert_eq!(progress.report("", now + HOUR).state, MirroringState::Retrying);
}

#[test]
fn a_last_gap_is_named_and_is_no_lag_until_the_log_grows() {
    let now = Instant::now();
    let mut progress = claimed_progress(5, LastCaughtUp::Unknown, now);
    progress.record_empty_tail(Offset(5)..Offset(9), now).is_gap = true;
    progress.record_unserved_fetch(&empty_response(9), now);
    assert_eq!(progress.lag_records(), 0);
    assert!(progress.report("", now).message.contains("offsets 5 to 8"));

    progress.record_unserved_fetch(&empty_response(10), now);
    assert_eq!(progress.lag_records(), 5);
}

#[test]
fn a_trim_behind_an_append_does_not_lower_the_end() {
    let mut progress = PartitionProgress::default();
    progress.record_source_end(Offset(13), Instant::now());
    for (log_start, end) in [(10, 13), (12, 12)] {
        progress.record_append(MirrorLogBounds { log_start: Offset(log_start), end: Offset(end) });
    }

    assert_eq!((progress.log_start, progress.lag_records()), (Offset(12), 0));
}
