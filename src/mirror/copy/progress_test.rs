//! Tests a partition's lag, caught-up time and reported state.

use corelog_base::LastLevel;

use super::*;
use crate::rules::Stop;

#[test]
fn the_lag_is_the_age_of_the_oldest_missing_offset_also_after_a_restart() {
    let start = Instant::now();
    let after_seconds = |seconds: i64| start + Duration::from_secs(seconds.unsigned_abs());
    let ends = MirrorEnds {
        log_start: Offset(0),
        end: Offset(600),
    };
    let mut first = Progress::default();
    for second in 1..=1000 {
        first.saw(Offset(second), after_seconds(second));
    }
    assert_eq!(first.marks.len(), MARKS_MAX);
    first.reached(ends);
    let report = first.report("", after_seconds(1000));
    assert!((399..480).contains(&report.lag.as_secs()), "{report:?}");
    assert_eq!(report.lag_records, 400);

    let mut second = Progress::default();
    let age = Duration::from_secs(50);
    let status = MirrorStanding {
        end: ends.end,
        report: Some((report.clone(), age)),
        ..MirrorStanding::default()
    };
    second.inherit(&status, after_seconds(1050));
    second.reached(ends);
    second.saw(Offset(1050), after_seconds(1050));
    assert_eq!(second.lag(after_seconds(1050)), report.lag + age);
}

#[test]
fn a_restart_recognizes_another_last_batch_in_a_report_without_a_cause() {
    let now = Instant::now();
    for (stop, state) in [
        (Stop::Diverged(Offset(5)), CopyState::Stopped),
        (Stop::Diverged(Offset(4)), CopyState::Retrying),
        (Stop::Deleted, CopyState::Retrying),
    ] {
        let report = MirrorReport {
            state: CopyState::Stopped,
            message: stop.to_string(),
            ..MirrorReport::default()
        };
        let status = MirrorStanding {
            end: Offset(6),
            report: Some((report, Duration::ZERO)),
            ..MirrorStanding::default()
        };
        let mut progress = Progress::default();
        progress.inherit(&status, now);
        assert_eq!(progress.report("", now).state, state, "{stop}");
    }
}

#[test]
fn a_silent_source_is_not_taken_for_an_idle_one() {
    let mut progress = Progress::default();
    let now = Instant::now();
    progress.saw(Offset(0), now);
    assert_eq!(progress.report("", now + PAUSE_MAX).lag, Duration::ZERO);
    assert_eq!(
        progress.report("", now + SILENCE_MAX * 2).state,
        CopyState::Retrying
    );
}

const HOUR: Duration = Duration::from_secs(3600);

fn standing/*>leader_status*/(end: i64, last_caught_up: LastLevel) -> MirrorStanding {
    MirrorStanding {
        end: Offset(end),
        last_level: last_caught_up,
        ..MirrorStanding::default()
    }
}

fn holding/*>claimed_progress*/(end: i64, last_caught_up: LastLevel, now: Instant) -> Progress {
    let mut progress = Progress::default();
    progress.resume(&standing(end, last_caught_up), now);
    progress.claim = Claim::Held;
    progress.succeeded();
    progress
}

fn empty_answer/*>empty_response*/(source_end: i64) -> RawFetched {
    RawFetched {
        high_watermark: Offset(source_end),
        ..RawFetched::default()
    }
}

fn reach(progress: &mut Progress, end: i64) {
    progress.reached(MirrorEnds {
        log_start: Offset(0),
        end: Offset(end),
    });
}

#[test]
fn a_log_that_went_back_is_as_old_as_its_leader_says/*>a_log_that_went_back_is_as_old_as_its_leader_reports*/() {
    let now = Instant::now();
    let mut progress = holding(9, LastLevel::Ago(HOUR), now);
    progress.saw_answer(&empty_answer(9), now);
    progress.resume(&standing(9, LastLevel::Ago(HOUR)), now);
    assert_eq!(progress.level_age(now), Duration::ZERO);
    progress.resume(&standing(5, LastLevel::Ago(HOUR)), now);
    progress.saw_answer(&empty_answer(9), now);
    assert_eq!(progress.level_age(now), HOUR);
}

#[test]
fn a_log_is_level_only_once_it_reaches_an_end_of_the_source/*>a_log_is_caught_up_only_once_it_reaches_an_end_of_the_source*/() {
    let now = Instant::now();
    for (stored, age) in [
        (LastLevel::Never, Duration::MAX),
        (LastLevel::Unknown, Duration::ZERO),
    ] {
        let mut progress = holding(5, stored, now);
        progress.saw_answer(&empty_answer(9), now);
        reach(&mut progress, 8);
        assert_eq!(progress.level_age(now), age);
        assert_eq!(progress.facts(None, now).level, None);
        progress.saw_answer(&empty_answer(12), now + HOUR);
        reach(&mut progress, 9);
        assert_eq!(
            progress.facts(None, now + HOUR).level,
            Some((Offset(9), HOUR))
        );
    }
}

#[test]
fn only_a_recent_log_start_of_the_source_is_reported() {
    let now = Instant::now();
    let mut progress = holding(5, LastLevel::Unknown, now);
    assert_eq!(progress.facts(None, now).source_start, None);
    progress.passed_over(&empty_answer(9), now);
    assert_eq!(progress.facts(None, now).source_start, Some(Offset(0)));
    assert_eq!(progress.facts(None, now + HOUR).source_start, None);
}

#[test]
fn a_partition_that_is_behind_without_progress_is_not_running() {
    let now = Instant::now();
    let later = now + STALL_MAX * 2;
    let mut progress = holding(5, LastLevel::Unknown, now);
    progress.saw_answer(&empty_answer(9), now);
    progress.saw_answer(&empty_answer(9), later);
    let report = progress.report("", later);
    assert_eq!(
        (report.state, report.cause),
        (CopyState::Retrying, MirrorCause::NoProgress)
    );

    progress.passed_over(&empty_answer(9), later);
    assert!(progress.report("", later).message.contains("its turn"));
    progress.passed_over(&empty_answer(9), now + HOUR);
    assert_eq!(progress.report("", now + HOUR).state, CopyState::Retrying);
}

#[test]
fn a_last_gap_is_named_and_is_no_lag_until_the_log_grows() {
    let now = Instant::now();
    let mut progress = holding(5, LastLevel::Unknown, now);
    progress.saw_empty_tail(Offset(5)..Offset(9), now).is_gap = true;
    progress.passed_over(&empty_answer(9), now);
    assert_eq!(progress.lag_records(), 0);
    assert!(progress.report("", now).message.contains("offsets 5 to 8"));
    progress.passed_over(&empty_answer(10), now);
    assert_eq!(progress.lag_records(), 5);
}

#[test]
fn a_trim_behind_an_append_does_not_lower_the_end() {
    let mut progress = Progress::default();
    progress.saw(Offset(13), Instant::now());
    for (log_start, end) in [(10, 13), (12, 12)] {
        progress.record_append(MirrorEnds {
            log_start: Offset(log_start),
            end: Offset(end),
        });
    }
    assert_eq!((progress.log_start, progress.lag_records()), (Offset(12), 0));
}
