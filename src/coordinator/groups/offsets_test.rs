//! Committed offsets.

use std::time::Duration;

use corelog_base::{ProducerEpoch, TopicId};

use super::clients::*;
use super::testing::*;
use super::*;
use crate::{Error, Event, Marker, Producer};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[test]
fn offsets_come_back_unchanged_and_outlive_the_coordinator() {
    let mut bench = Bench::new();
    let asked = commit("g", outside(), "t", 7);
    assert_eq!(
        bench.tell(Request::Commit(asked)),
        Ok(Reply::Partitions(vec![Ok(())]))
    );
    bench.reload();
    let fetch = Fetch {
        group: "g".to_owned(),
        membership: None,
        topics: None,
        require_stable: true,
    };
    let committed = Committed {
        offset: corelog_base::Offset(7),
        leader_epoch: corelog_base::LeaderEpoch(-1),
        metadata: "note".to_owned(),
    };
    assert_eq!(
        bench.tell(Request::Fetch(fetch)),
        Ok(Reply::Fetched(vec![FetchedTopic {
            name: "t".to_owned(),
            partitions: vec![(0, Ok(Some(committed)))],
        }]))
    );
    assert_eq!(bench.committed("other", "t"), None);
}

#[test]
fn metadata_has_a_bound() {
    let mut bench = Bench::new();
    for (bytes, outcome) in [(4096, Ok(())), (4097, Err(Error::OffsetMetadataTooLarge))] {
        let mut asked = commit("g", outside(), "t", 7);
        asked.topics[0].partitions[0].metadata = "x".repeat(bytes);
        let answer = bench.tell(Request::Commit(asked));
        assert_eq!(answer, Ok(Reply::Partitions(vec![outcome])));
    }
}

#[test]
fn a_fetch_repeats_a_bounded_amount_of_metadata() {
    let mut bench = Bench::new();
    let mut asked = commit("g", outside(), "t", 7);
    asked.topics[0].partitions[0].metadata = "x".repeat(4096);
    bench.tell(Request::Commit(asked)).unwrap();
    let fetch = Fetch {
        group: "g".to_owned(),
        membership: None,
        topics: Some(vec![("t".to_owned(), vec![0; 1000])]),
        require_stable: true,
    };
    let Ok(Reply::Fetched(topics)) = bench.tell(Request::Fetch(fetch)) else {
        panic!("no offsets")
    };
    let told = topics[0]
        .partitions
        .iter()
        .filter(|(_, found)| found.is_ok());
    assert_eq!(told.count(), 1 + 256);
}

#[test]
fn only_members_of_the_generation_commit() {
    let mut bench = Bench::new();
    let member = bench.stable(1).remove(0);
    let mut check = |membership, expected| {
        let asked = commit("g", membership, "t", 1);
        assert_eq!(bench.tell(Request::Commit(asked)), expected);
    };
    check(
        membership(1, &member.member),
        Ok(Reply::Partitions(vec![Ok(())])),
    );
    check(membership(0, &member.member), Err(Error::IllegalGeneration));
    check(membership(1, "nobody"), unknown());
    check(outside(), unknown());
    let elsewhere = commit("new", membership(1, "m"), "t", 1);
    assert_eq!(
        bench.tell(Request::Commit(elsewhere)),
        Err(Error::GroupNotFound)
    );
}

#[test]
fn offsets_expire_a_week_after_the_group_is_empty() {
    let mut bench = Bench::new();
    let member = bench.stable(1).remove(0);
    let own = membership(1, &member.member);
    bench
        .tell(Request::Commit(commit("g", own, "t", 1)))
        .unwrap();
    // As long as there are members, offsets stay.
    for _ in 0..(8 * 24 * 3600 / 5) {
        bench.pass_ms(5_000);
        assert!(is_done(&bench.heartbeat(&member)));
    }
    assert_eq!(bench.committed("g", "t"), Some(1));
    bench.leave(&member.member).unwrap();
    bench.pass(DAY * 7 - Duration::from_secs(1));
    assert_eq!(bench.committed("g", "t"), Some(1));
    bench.pass(Duration::from_secs(601));
    assert_eq!(bench.committed("g", "t"), None);
    assert_eq!(bench.state("g"), Err(Error::GroupNotFound));
    bench.reload();
    assert_eq!(bench.state("g"), Err(Error::GroupNotFound));
}

#[test]
fn a_clock_that_was_behind_when_the_broker_started_ages_nothing() {
    let mut bench = Bench::new();
    let week = i64::try_from((DAY * 7).as_millis()).unwrap();
    bench.behind_ms = week;
    let asked = commit("g", outside(), "t", 1);
    bench.tell(Request::Commit(asked)).unwrap();
    // The next start has the right time.
    bench.behind_ms = 0;
    bench.reload();
    bench.pass(DAY);
    assert_eq!(bench.committed("g", "t"), Some(1));
    bench.pass(DAY * 6);
    assert_eq!(bench.committed("g", "t"), None);
}

#[test]
fn an_offset_may_have_an_expiry_of_its_own() {
    let mut bench = Bench::new();
    let mut asked = commit("g", outside(), "t", 1);
    asked.retention_ms = Some(1_000);
    bench.tell(Request::Commit(asked)).unwrap();
    bench.reload();
    assert_eq!(bench.committed("g", "t"), Some(1));
    bench.pass(Duration::from_secs(601));
    assert_eq!(bench.committed("g", "t"), None);
}

#[test]
fn a_transaction_decides_about_its_offsets() {
    for (committed, expected) in [(true, Some(5)), (false, Some(1))] {
        let mut bench = Bench::new();
        let first = commit("g", outside(), "t", 1);
        bench.tell(Request::Commit(first)).unwrap();
        let request = Request::TransactionalCommit(TransactionalCommit {
            producer: producer(9),
            commit: commit("g", outside(), "t", 5),
        });
        let answer = bench.tell(request);
        assert_eq!(answer, Ok(Reply::Partitions(vec![Ok(())])));
        for _ in 0..2 {
            assert_eq!(bench.committed("g", "t"), Some(1));
            assert_eq!(bench.fetch("g", "t", true), Err(Error::UnstableOffset));
            bench.reload();
        }
        bench.event(Event::Marker(Marker {
            producer: producer(9),
            committed,
        }));
        for _ in 0..2 {
            assert_eq!(bench.fetch("g", "t", true), Ok(expected));
            bench.reload();
        }
    }
}

#[test]
fn a_newer_commit_outside_of_the_transaction_stays() {
    let mut bench = Bench::new();
    let request = Request::TransactionalCommit(TransactionalCommit {
        producer: producer(9),
        commit: commit("g", outside(), "t", 5),
    });
    bench.tell(request).unwrap();
    bench
        .tell(Request::Commit(commit("g", outside(), "t", 6)))
        .unwrap();
    bench.event(Event::Marker(Marker {
        producer: producer(9),
        committed: true,
    }));
    assert_eq!(bench.committed("g", "t"), Some(6));
    bench.reload();
    assert_eq!(bench.committed("g", "t"), Some(6));
}

#[test]
fn groups_and_offsets_are_deleted() {
    let mut bench = Bench::new();
    let member = bench.stable(1).remove(0);
    let own = membership(1, &member.member);
    bench
        .tell(Request::Commit(commit("g", own, "t", 1)))
        .unwrap();
    let delete = || Request::Delete("g".to_owned());
    assert_eq!(bench.tell(delete()), Err(Error::NonEmptyGroup));
    bench.leave(&member.member).unwrap();
    let offsets = DeleteOffsets {
        group: "g".to_owned(),
        topics: vec![("t".to_owned(), vec![0, 1])],
    };
    assert_eq!(
        bench.tell(Request::DeleteOffsets(offsets)),
        Ok(Reply::Partitions(vec![Ok(()), Ok(())]))
    );
    assert_eq!(bench.committed("g", "t"), None);
    assert!(is_done(&bench.tell(delete())));
    assert_eq!(bench.tell(delete()), Err(Error::GroupNotFound));
    bench.reload();
    assert_eq!(bench.tell(delete()), Err(Error::GroupNotFound));
}

#[test]
fn a_deleted_topic_takes_its_offsets_along() {
    let mut bench = Bench::new();
    let id = bench.topic("t", 1);
    let mut asked = commit("g", outside(), "t", 1);
    asked.topics[0].id = id;
    bench.tell(Request::Commit(asked)).unwrap();
    // One of the same name is another one.
    bench.topics.0.insert("t".to_owned(), (TopicId([9; 16]), 1));
    assert_eq!(bench.committed("g", "t"), None);
    bench.topics.0.insert("t".to_owned(), (id, 1));
    assert_eq!(bench.committed("g", "t"), Some(1));
    bench.event(Event::TopicsDeleted(vec![id]));
    assert_eq!(bench.committed("g", "t"), None);
    bench.reload();
    assert_eq!(bench.committed("g", "t"), None);
}

#[test]
fn offsets_of_a_quiet_group_survive_that_it_restarts() {
    let mut bench = Bench::new();
    bench.settings.groups.consumer_session = DAY;
    bench.topic("t", 1);
    let mut a = Client848::new("a");
    a.beat(&mut bench).unwrap();
    let own = membership(a.epoch, "a");
    let asked = commit("g", own, "t", 1);
    assert!(bench.tell(Request::Commit(asked)).is_ok());
    for _ in 0..16 {
        bench.pass(DAY / 2);
        a.beat(&mut bench).unwrap();
    }
    let leaves = ConsumerHeartbeat {
        epoch: -1,
        ..a.request()
    };
    beat(&mut bench, leaves).unwrap();
    bench.pass(Duration::from_secs(601));
    assert_eq!(bench.committed("g", "t"), Some(1));
    // Also while a classic member is about to take over, and after a restart of the broker.
    let mut asked = join("g", "", &["range"]);
    asked.abilities.takes_id = true;
    assert!(bench.tell(Request::Join(asked)).is_ok());
    for _ in 0..2 {
        bench.pass(DAY * 3);
        assert_eq!(bench.committed("g", "t"), Some(1));
        bench.reload();
    }
    bench.pass(DAY + Duration::from_secs(601));
    assert_eq!(bench.committed("g", "t"), None);
}

fn stage(bench: &mut Bench, topic: &str, offset: i64) {
    let request = Request::TransactionalCommit(TransactionalCommit {
        producer: producer(9),
        commit: commit("g", outside(), topic, offset),
    });
    let done = Ok(Reply::Partitions(vec![Ok(())]));
    assert_eq!(bench.tell(request), done);
}

fn end(bench: &mut Bench, committed: bool) {
    bench.event(Event::Marker(Marker {
        producer: producer(9),
        committed,
    }));
}

#[test]
fn an_offset_with_a_staged_successor_does_not_expire() {
    let mut bench = Bench::new();
    let first = commit("g", outside(), "t", 1);
    bench.tell(Request::Commit(first)).unwrap();
    bench.pass(DAY * 7 - Duration::from_secs(1));
    stage(&mut bench, "t", 2);
    bench.pass(Duration::from_secs(601));
    assert_eq!(bench.committed("g", "t"), Some(1));
    end(&mut bench, true);
    assert_eq!(bench.committed("g", "t"), Some(2));
    let log = compacted(&bench.log, bench.log.len(), true);
    assert_eq!(bench.twin(log).committed("g", "t"), Some(2));
}

#[test]
fn what_is_deleted_does_not_come_back_with_a_transaction() {
    for whole in [true, false] {
        let mut bench = Bench::new();
        stage(&mut bench, "t", 2);
        let request = if whole {
            Request::Delete("g".to_owned())
        } else {
            Request::DeleteOffsets(DeleteOffsets {
                group: "g".to_owned(),
                topics: vec![("t".to_owned(), vec![0])],
            })
        };
        assert!(bench.tell(request).is_ok());
        end(&mut bench, true);
        for _ in 0..2 {
            assert_eq!(bench.state("g"), Err(Error::GroupNotFound));
            bench.reload();
        }
    }
}

#[test]
fn an_offset_with_an_expiry_of_its_own_is_of_its_topic_alone() {
    let mut bench = Bench::new();
    let id = bench.topic("t", 1);
    let mut asked = commit("g", outside(), "t", 1);
    asked.topics[0].id = id;
    asked.topics[0].partitions[0].leader_epoch = corelog_base::LeaderEpoch(3);
    asked.retention_ms = Some(1_000_000);
    bench.tell(Request::Commit(asked)).unwrap();
    let told = |bench: &mut Bench| {
        let all = Fetch {
            group: "g".to_owned(),
            membership: None,
            topics: None,
            require_stable: false,
        };
        bench.tell(Request::Fetch(all))
    };
    let before = told(&mut bench);
    bench.reload();
    assert_eq!(told(&mut bench), before);
    bench.topics.0.insert("t".to_owned(), (TopicId([9; 16]), 1));
    assert_eq!(bench.committed("g", "t"), None);
    bench.event(Event::TopicsDeleted(vec![id]));
    bench.reload();
    bench.topics.0.insert("t".to_owned(), (id, 1));
    assert_eq!(bench.committed("g", "t"), None);
}

fn stage_in(bench: &mut Bench, epoch: i16, topic: &str, offset: i64) {
    let request = Request::TransactionalCommit(TransactionalCommit {
        producer: of_epoch(epoch),
        commit: commit("g", outside(), topic, offset),
    });
    assert!(bench.tell(request).is_ok());
}

fn of_epoch(epoch: i16) -> Producer {
    Producer {
        epoch: ProducerEpoch(epoch),
        ..producer(9)
    }
}

#[test]
fn a_transaction_without_its_marker_holds_nobody_up_for_ever() {
    let mut bench = Bench::new();
    let first = commit("g", outside(), "t", 1);
    bench.tell(Request::Commit(first)).unwrap();
    stage(&mut bench, "t", 2);
    bench.pass(Duration::from_secs(3_599));
    assert_eq!(bench.fetch("g", "t", true), Err(Error::UnstableOffset));
    bench.pass(Duration::from_secs(2));
    for _ in 0..2 {
        assert_eq!(bench.fetch("g", "t", true), Ok(Some(1)));
        bench.reload();
    }
    // It may come all the same.
    end(&mut bench, true);
    assert_eq!(bench.fetch("g", "t", true), Ok(Some(2)));
}

#[test]
fn a_transaction_decides_nothing_about_one_that_has_lost_its_marker() {
    let mut bench = Bench::new();
    for topic in ["a", "b"] {
        let first = commit("g", outside(), topic, 1);
        bench.tell(Request::Commit(first)).unwrap();
    }
    // Each transaction has its epoch, and the first one may have been aborted.
    stage_in(&mut bench, 0, "a", 5);
    stage_in(&mut bench, 1, "b", 7);
    let marker = Marker {
        producer: of_epoch(2),
        committed: true,
    };
    bench.event(Event::Marker(marker));
    for _ in 0..2 {
        assert_eq!(bench.fetch("g", "a", true), Ok(Some(1)));
        assert_eq!(bench.fetch("g", "b", true), Ok(Some(7)));
        bench.reload();
    }
    stage_in(&mut bench, 2, "a", 5);
    let marker = Marker {
        producer: of_epoch(4),
        committed: true,
    };
    bench.event(Event::Marker(marker));
    assert_eq!(bench.fetch("g", "a", true), Ok(Some(1)));
}

#[test]
fn many_groups_lose_the_offsets_of_a_deleted_topic_in_steps() {
    const GROUPS: usize = 2_500;
    let mut bench = Bench::new();
    let ids = ["a", "b", "c"].map(|name| bench.topic(name, 1));
    for group in 0..GROUPS {
        for (name, id) in ["a", "b", "c"].into_iter().zip(ids) {
            let mut asked = commit(&format!("g{group}"), outside(), name, 1);
            asked.topics[0].id = id;
            bench.tell(Request::Commit(asked)).unwrap();
        }
    }
    let before = bench.log.len();
    for id in &ids[..2] {
        bench.event(Event::TopicsDeleted(vec![*id]));
    }
    let steps = bench.log.len() - before;
    assert!(steps <= 2_000, "{steps} records in two steps");
    bench.pass_ms(1);
    assert_eq!(bench.log.len() - before, 2 * GROUPS);
    for group in 0..GROUPS {
        let group = format!("g{group}");
        let found = ["a", "b", "c"].map(|name| bench.committed(&group, name));
        assert_eq!(found, [None, None, Some(1)]);
    }
}
