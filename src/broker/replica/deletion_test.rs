use std::time::Duration;

use corelog_base::{Monotonic, NodeId};
use corelog_cluster::{LEVEL_FEATURE, Record};

use super::*;
use crate::replica::testing::{Bench, NOW, batch};

const PERMIT: Permit = Permit { time: NOW };

/// A leader of three replicas with so many records.
fn leader(records: i32) -> Bench {
    let mut bench = Bench::new(3);
    bench.lead();
    write(&mut bench, 0..records);
    bench
}

fn write(bench: &mut Bench, sequences: std::ops::Range<i32>) {
    for sequence in sequences {
        bench.append(batch(0, 5, sequence));
    }
    bench.commit();
}

fn noted(bench: &mut Bench) -> Deletion {
    let look = Look {
        now: Monotonic::default() + Duration::from_secs(3_600),
        wall: NOW,
        interval: Duration::ZERO,
    };
    let mut noted = None;
    bench.step(|replica, cx| noted = note(replica, look, cx));
    noted.expect("something is due")
}

fn delete(bench: &mut Bench, noted: Deletion) {
    bench.step(|replica, cx| super::delete(replica, noted, PERMIT, cx));
    bench.commit();
}

#[test]
fn retention_goes_no_further_than_before_the_quorum_read_or_after_it() {
    for (before, after, start) in [(2, Some(5), 2), (3, Some(1), 1), (2, None, 0)] {
        let mut bench = leader(3);
        bench.core.retention.set(Some(Offset(before)));
        let noted = noted(&mut bench);
        assert_eq!(bench.proposed(), []);
        write(&mut bench, 3..6);
        bench.core.retention.set(after.map(Offset));
        delete(&mut bench, noted);
        assert_eq!(bench.replica.partition().log_start(), Offset(start));
    }
}

#[test]
fn compaction_stays_below_what_was_committed_before_the_quorum_read() {
    let mut bench = leader(3);
    bench.replica.assigned.settings.cleanup.compact = true;
    let noted = noted(&mut bench);
    write(&mut bench, 3..6);
    delete(&mut bench, noted);
    assert_eq!(bench.core.compacted.take(), Some(Offset(3)));
    bench.replica.assigned.settings.cleanup.compact = false;
    delete(&mut bench, noted);
    assert_eq!(bench.core.compacted.take(), None);
}

#[test]
fn a_follower_compacts_up_to_the_bound_in_its_log_once_all_leaders_name_one() {
    for (level, bound) in [(LEVEL_OF_SAFETY_RULES - 1, 6), (LEVEL_OF_SAFETY_RULES, 3)] {
        let mut bench = leader(3);
        let name = LEVEL_FEATURE.to_owned();
        let _ = bench.image.apply(&Record::Feature { name, level });
        bench.replica.assigned.settings.cleanup.compact = true;
        let as_leader = noted(&mut bench);
        // The second round finds that the first one has compacted something.
        delete(&mut bench, as_leader);
        delete(&mut bench, as_leader);
        write(&mut bench, 3..6);
        bench.elect(NodeId(2));
        let as_follower = noted(&mut bench);
        delete(&mut bench, as_follower);
        assert_eq!(bench.core.compacted.take(), Some(Offset(bound)));
        assert_eq!(bench.replica.partition().log_start(), Offset(0));
    }
}
