//! Tests the decisions of the switch commands.

use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, MirrorStanding, MirrorTarget, Offset, Role, TopicId};
use corelog_client::MirroredTopic;

use super::rules::*;
use crate::comparison::divergence;
use crate::record::Record;
use crate::{Note, Step};

fn record(role: Role, step: Step) -> Record {
    let note = Note {
        source_cluster: "a".to_owned(),
        step,
        ..Note::default()
    };
    let target = MirrorTarget {
        revision: 1,
        role,
        generation: 1,
        source: TopicId::ZERO,
        reverse: false,
        note: note.encode(),
    };
    Record::of(MirroredTopic {
        name: "orders".to_owned(),
        id: TopicId::ZERO,
        partitions: 1,
        target,
    })
    .unwrap()
}

#[test]
fn a_command_goes_on_from_its_own_steps_and_refuses_the_others() {
    // The expected results are for promote, promote --reverse, failback and failback --new-offsets.
    let work = Some(true);
    let done = Some(false);
    let refused = None;
    let cases = [
        (Role::Mirror, Step::None, [work, work, done, done]),
        (Role::Mirror, Step::Promoting, [work, work, refused, refused]),
        (Role::Mirror, Step::Lifting, [work, work, done, done]),
        (Role::Mirror, Step::FailingBack, [refused, refused, done, done]),
        (Role::Writable, Step::None, [done, work, refused, work]),
        (Role::Writable, Step::Promoting, [refused, work, refused, refused]),
        (Role::Fenced, Step::FailingBack, [refused, refused, refused, work]),
        (Role::Fenced, Step::None, [refused, refused, done, done]),
    ];
    for (role, step, expected) in cases {
        let record = record(role, step);
        let results = [
            needs_promotion(&record, false),
            needs_promotion(&record, true),
            needs_failback(&record, false),
            needs_failback(&record, true),
        ];
        assert_eq!(results.map(Result::ok), expected, "{role:?} {step:?}");
    }
}

#[test]
fn a_topic_of_another_cluster_is_refused() {
    let mut record = record(Role::Fenced, Step::None);
    assert!(check_owner(&record, "a").is_ok());
    assert!(check_owner(&record, "b").is_err());
    record.note.fenced_by = Some("c".to_owned());
    assert!(check_owner(&record, "a").is_err());
}

/// Returns the status of a mirror that ends at offset 7, and whose source was seen to end at 9.
fn reported/*>status_with_report*/(state: CopyState, lag_seconds: u64, age_seconds: u64) -> MirrorStanding {
    let report = MirrorReport {
        state,
        source_end: Some(Offset(9)),
        lag: Duration::from_secs(lag_seconds),
        ..MirrorReport::default()
    };
    MirrorStanding {
        end: Offset(7),
        report: Some((report, Duration::from_secs(age_seconds))),
        ..MirrorStanding::default()
    }
}

#[test]
fn lost_and_stranded_offsets_are_named() {
    assert!(loss(&reported(CopyState::Retrying, 0, 1)).starts_with("offsets 7 to 8 "));
    assert!(loss(&MirrorStanding::default()).contains("from offset 0 on"));
    let check = |end| divergence(Some(Offset(5)), Offset(end));
    assert_eq!(check(5), None);
    assert_eq!(
        check(8).unwrap(),
        "offsets 5 to 7 are stranded at the source"
    );
    assert_eq!(check(3).unwrap(), "the source has lost offsets 3 to 4");
    assert!(divergence(None, Offset(1)).is_some());
}

#[test]
fn a_failback_gives_way_to_a_failover_but_not_to_another_failback() {
    let waiting = record(Role::Fenced, Step::FailingBack);
    let writable = record(Role::Writable, Step::None);
    assert!(check_not_reopened(&waiting, &writable).is_err());
    assert!(check_not_reopened(&waiting, &record(Role::Mirror, Step::None)).is_ok());
    assert!(check_not_reopened(&writable, &waiting).is_ok());
    assert!(check_not_reopened(&writable, &writable).is_ok());
}
