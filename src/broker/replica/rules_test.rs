//! The rules that a partition follows, each by its name.
// Over 500 lines because each rule has its test here.

use std::time::Duration;

use corelog_base::{
    EntryKind, GroupId, LeaderEpoch, Monotonic, NodeId, Offset, ProducerEpoch, ProducerId,
    TimestampMs,
};
use corelog_cluster::Record;
use corelog_consensus::{In, Role};
use corelog_log::Kind;
use corelog_partition::{Aborted, MarkerEpoch, Origin, Partition};
use corelog_record::{BatchHeader, EndMarker};

use super::testing::{Bench, NODE, NOW, batch, transactional};
use super::upkeep::Round;
use super::write_times::Look;
use super::{
    Append, Appender, Cx, News, Reader, Replica, Restored, Share, begin_transfer, end_transfer,
    heard_of_ids, is_quiet, lose_end,
};
use crate::Error;
use crate::api::items::FetchItem;
use crate::api::items::MarkerItem;
use crate::api::{Isolation, Leadership, Produced, Source};
use crate::step::job::{IdsJob, Job, Part};
use crate::step::visits::ItemId;

const OTHER: NodeId = NodeId(2);

/// What producers were told, by the items of their request.
fn told(news: Vec<News>) -> Vec<(Appender, Result<Offset, Error>)> {
    let answers = news.into_iter().filter_map(|news| match news {
        News::Appended(appender, outcome) => Some((appender, outcome.map(|p: Produced| p.base))),
        _ => None,
    });
    answers.collect()
}

fn item(item: u32) -> Appender {
    Appender::Item(ItemId::new(1, item))
}

fn coordinated(instance: u64) -> Append {
    Append {
        appender: Appender::Coordinator(instance),
        origin: Origin::Coordinator,
        ..batch(0, -1, -1)
    }
}

#[test]
fn a_batch_is_held_until_the_leader_is_sure() {
    let mut bench = Bench::new(3);
    bench.elect(NODE);
    // The second one would be a gap if the first were not held before it.
    for (place, sequence) in [(0, 0), (1, 1)] {
        assert!(bench.append(batch(place, 5, sequence)).is_empty());
    }
    assert!(bench.proposed().is_empty());
    bench.step(|replica, cx| replica.opened(cx));
    assert_eq!(bench.proposed(), [EntryKind::Batch; 2]);
    let answers = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(told(bench.commit()), answers);
}

#[test]
fn a_held_batch_goes_to_the_next_leader() {
    let mut bench = Bench::new(3);
    bench.elect(NODE);
    bench.append(batch(0, 5, 0));
    let answers = told(bench.elect(OTHER));
    assert!(
        matches!(
            answers[..],
            [(
                _,
                Err(Error::NotLeader {
                    leader: Some(OTHER),
                    ..
                })
            )]
        ),
        "{answers:?}"
    );
}

/// Nobody is told to look for a leader that nobody knows yet.
#[test]
fn who_comes_while_the_leadership_goes_is_told_where_it_went() {
    let mut bench = Bench::new(3);
    bench.lead();
    bench.append(batch(0, 5, 0));
    bench.step(|replica, _| begin_transfer(replica));
    assert!(told(bench.append(batch(1, 5, 1))).is_empty());
    assert!(!is_quiet(&bench.replica));
    assert_eq!(told(bench.commit()), [(item(0), Ok(Offset(0)))]);
    assert!(is_quiet(&bench.replica));
    // Another one has asked for a vote, and is not elected yet.
    let nobody = Leadership {
        leader: None,
        epoch: LeaderEpoch(2),
    };
    let news = bench.step(|replica, cx| replica.take_role(nobody, Role::Candidate, Offset(1), cx));
    assert!(told(news).is_empty());
    assert!(told(bench.append(batch(2, 5, 2))).is_empty());
    let answers = told(bench.elect(OTHER));
    let moved = |answer: &(Appender, Result<Offset, Error>)| {
        let (_, outcome) = answer;
        matches!(
            outcome,
            Err(Error::NotLeader {
                leader: Some(OTHER),
                ..
            })
        )
    };
    assert!(
        answers.len() == 2 && answers.iter().all(moved),
        "{answers:?}"
    );
    assert!(bench.proposed().is_empty());
}

#[test]
fn a_copy_gives_what_it_knows_to_be_committed() {
    let mut bench = Bench::new(3);
    bench.lead();
    bench.append(batch(0, 5, 0));
    bench.commit();
    bench.elect(OTHER);
    let fetch = |source, offset, epoch: Option<i32>| {
        let reader = Reader {
            replica: &bench.replica,
            node: NODE,
            outside: &bench.core,
        };
        let item = FetchItem {
            group: bench.replica.assigned.group,
            offset: Offset(offset),
            leader_epoch: epoch.map(LeaderEpoch),
            bytes_max: 1000,
        };
        let share = Share {
            source,
            isolation: Isolation::Committed,
            bytes_max: 1000,
            is_first: true,
        };
        match reader.fetch(&item, share) {
            Ok(Part::Done(fetched)) => fetched.map(|fetched| fetched.high_watermark),
            Ok(_) => panic!("nothing is on disk"),
            Err(error) => Err(error),
        }
    };
    let leader = fetch(Source::Leader, 0, None);
    assert!(matches!(leader, Err(Error::NotLeader { .. })));
    assert_eq!(fetch(Source::AnyCopy, 0, Some(2)), Ok(Offset(1)));
    assert_eq!(*bench.core.reads.borrow(), [Offset(0)]);
    assert_eq!(fetch(Source::AnyCopy, 1, None), Ok(Offset(1)));
    let later = fetch(Source::AnyCopy, 2, None);
    assert_eq!(later, Err(Error::OffsetNotAvailable));
    let fenced = fetch(Source::AnyCopy, 0, Some(1));
    assert_eq!(fenced, Err(Error::EpochFenced));
}

#[test]
fn a_leadership_that_does_not_go_goes_on() {
    let mut bench = Bench::new(3);
    bench.lead();
    bench.step(|replica, _| begin_transfer(replica));
    bench.append(batch(0, 5, 0));
    assert!(bench.proposed().is_empty());
    bench.step(end_transfer);
    assert_eq!(told(bench.commit()), [(item(0), Ok(Offset(0)))]);
}

#[test]
fn a_refusal_by_sequence_waits_for_a_barrier_of_its_own() {
    let mut bench = Bench::new(3);
    bench.lead();
    let gap = [(0, 5, 7), (1, 6, 7)];
    for (place, producer, sequence) in gap {
        assert!(told(bench.append(batch(place, producer, sequence))).is_empty());
    }
    assert_eq!(bench.proposed(), [EntryKind::Opening; 2]);
    let answers = gap.map(|(place, ..)| (item(place), Err(Error::SequenceGap)));
    assert_eq!(told(bench.commit()), answers);
}

#[test]
fn a_leader_that_was_replaced_refuses_nobody_by_sequence() {
    let mut bench = Bench::new(3);
    bench.lead();
    bench.append(batch(0, 5, 7));
    let answers = told(bench.step(|replica, cx| replica.step_down(cx)));
    assert!(matches!(answers[..], [(_, Err(Error::NotLeader { .. }))]));
}

#[test]
fn the_only_copy_refuses_at_once() {
    let mut bench = Bench::new(1);
    bench.lead();
    let answers = told(bench.append(batch(0, 5, 7)));
    assert_eq!(answers, [(item(0), Err(Error::SequenceGap))]);
    assert!(bench.proposed().is_empty());
}

#[test]
fn a_new_producers_later_batch_waits_until_its_id_is_known() {
    // This node knows of ids below 1000 when the batch comes.
    for (given, expected) in [(3000, Err(Error::SequenceGap)), (1000, Ok(Offset(0)))] {
        let mut bench = Bench::new(1);
        bench.lead();
        assert!(told(bench.append(batch(0, 2000, 7))).is_empty());
        assert!(bench.proposed().is_empty());
        let Some(Job::Ids(job)) = bench.fx.jobs.pop() else {
            panic!("the metadata is asked")
        };
        let _ = bench.image.apply(&Record::ProducerIds { next: given });
        let heard = |replica: &mut Replica, cx: &mut Cx<'_>| heard_of_ids(replica, &job, true, cx);
        let mut answers = told(bench.step(heard));
        answers.extend(told(bench.commit()));
        assert_eq!(
            answers,
            [(item(0), expected)],
            "ids up to {given} are given out"
        );
    }
}

#[test]
fn where_nobody_tells_of_ids_a_producer_comes_again() {
    let mut bench = Bench::new(1);
    bench.lead();
    let epoch = bench.replica.leadership.epoch;
    for place in 0..3 {
        bench.append(batch(place, 2000 + i64::from(place), 7));
    }
    let mut hear = |epoch, number, are_known| {
        let group = GroupId(7);
        let job = IdsJob {
            group,
            epoch,
            number,
        };
        told(bench.step(|replica, cx| heard_of_ids(replica, &job, are_known, cx)))
    };
    let late = hear(LeaderEpoch(0), 1, true);
    assert_eq!(late, [], "it asked in an earlier leadership");
    // Jobs may overtake each other. What one of them knows is old for batches that came later.
    assert_eq!(hear(epoch, 2, false), [(item(1), Err(Error::TimedOut))]);
    assert_eq!(hear(epoch, 1, true), []);
    assert_eq!(hear(epoch, 3, false), [(item(2), Err(Error::TimedOut))]);
    assert_eq!(told(bench.commit()), [(item(0), Ok(Offset(0)))]);
}

/// Its last acknowledged batch was only written, and every replica has lost its power.
#[test]
fn a_producer_goes_on_behind_what_all_copies_have_lost() {
    for is_lost in [true, false] {
        let mut bench = Bench::new(3);
        if is_lost {
            lose_end(&mut bench.replica, ProducerId(1000));
        }
        bench.lead();
        bench.append(batch(0, 5, 7));
        let expected = if is_lost {
            Ok(Offset(0))
        } else {
            Err(Error::SequenceGap)
        };
        assert_eq!(told(bench.commit()), [(item(0), expected)]);
    }
}

/// It was no leader when that was known, and may have been elected for another reason.
#[test]
fn a_later_leader_lets_producers_go_on_there_too() {
    let mut first = Bench::new(3);
    let mut next = Bench::new(3);
    lose_end(&mut first.replica, ProducerId(1000));
    first.lead();
    next.elect(OTHER);
    next.fx.inputs = std::mem::take(&mut first.fx.inputs);
    next.commit();
    next.lead();
    next.append(batch(0, 5, 7));
    assert_eq!(told(next.commit()), [(item(0), Ok(Offset(0)))]);
    // From there on, nothing is missing.
    next.append(batch(1, 5, 9));
    assert_eq!(told(next.commit()), [(item(1), Err(Error::SequenceGap))]);
}

#[test]
fn a_batch_that_comes_twice_joins_the_wait_of_the_first() {
    let mut bench = Bench::new(1);
    bench.lead();
    for place in 0..2 {
        assert!(told(bench.append(batch(place, 5, 0))).is_empty());
    }
    assert_eq!(bench.proposed(), [EntryKind::Batch]);
    let answers = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(0)))];
    assert_eq!(told(bench.commit()), answers);
}

#[test]
fn batches_wait_for_room_in_their_order() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.core.refuses.set(Some(Kind::Overloaded));
    let news = bench.append(batch(0, 5, 0));
    assert!(matches!(news[..], [News::Blocked]));
    bench.core.refuses.set(None);
    assert!(bench.append(batch(1, 5, 1)).is_empty(), "it would overtake");
    bench.step(|replica, cx| replica.release(cx));
    let answers = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(told(bench.commit()), answers);
}

#[test]
fn too_few_copies_in_sync_refuse_a_batch_that_asks_for_them() {
    let mut bench = Bench::new(3);
    bench.replica.assigned.settings.min_insync_replicas = 2;
    bench.lead();
    let asks = |place, sequence| Append {
        in_sync: true,
        ..batch(place, 5, sequence)
    };
    let answers = told(bench.append(asks(0, 0)));
    assert_eq!(answers, [(item(0), Err(Error::NotEnoughReplicas))]);
    // One that doesn't ask is acknowledged by the majority alone.
    bench.append(batch(1, 5, 0));
    assert_eq!(told(bench.commit()), [(item(1), Ok(Offset(0)))]);
}

#[test]
fn a_majority_is_not_enough_for_who_asks_for_all() {
    let outcomes = [
        (1, Ok(Offset(0))),
        (2, Ok(Offset(0))),
        (3, Err(Error::NotEnoughReplicasAfterAppend)),
    ];
    for (least, outcome) in outcomes {
        let mut bench = Bench::new(3);
        bench.lead();
        bench.append(Append {
            in_sync: true,
            ..batch(0, 5, 0)
        });
        // The others are gone since the batch came.
        bench.replica.assigned.settings.min_insync_replicas = least;
        assert_eq!(told(bench.commit()), [(item(0), outcome)], "{least} of 3");
    }
}

#[test]
fn nothing_of_a_coordinator_follows_a_batch_that_it_has_lost() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.replica.host(Some(3));
    bench.core.refuses.set(Some(Kind::Overloaded));
    for _ in 0..2 {
        bench.append(coordinated(3));
    }
    bench.core.refuses.set(Some(Kind::DiskFull));
    let answers = told(bench.step(|replica, cx| replica.release(cx)));
    assert_eq!(answers[0], (Appender::Coordinator(3), Err(Error::DiskFull)));
    bench.core.refuses.set(None);
    bench.append(coordinated(3));
    assert!(bench.proposed().is_empty(), "the next one would not know");
    bench.replica.host(Some(4));
    bench.append(coordinated(4));
    assert_eq!(bench.proposed(), [EntryKind::Batch]);
}

#[test]
fn the_coordinator_is_gone_before_its_appends_fail() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.replica.host(Some(3));
    bench.append(coordinated(3));
    let news = bench.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(
        news[..],
        [News::Unhosted, News::Appended(..), News::Started]
    ));
}

#[test]
fn readers_hear_of_what_is_committed_and_not_of_what_is_proposed() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.replica.readers().arm(1);
    assert!(bench.append(batch(0, 5, 0)).is_empty());
    let news = bench.commit();
    let readable = |news: &News, kind| matches!(news, News::Readable(is, 1..) if *is == kind);
    for kind in [Isolation::Uncommitted, Isolation::Committed] {
        assert!(news.iter().any(|news| readable(news, kind)), "{kind:?}");
    }
}

#[test]
fn readers_of_committed_transactions_wait_for_the_end_of_an_open_one() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.replica.readers().arm(1);
    bench.append(transactional(0, 5, 0));
    let news = bench.commit();
    let committed = |news: &News| matches!(news, News::Readable(Isolation::Committed, _));
    assert!(!news.iter().any(committed), "{news:?}");
}

#[test]
fn a_transaction_whose_end_a_crash_took_ends_before_its_producer_goes_on() {
    let open = transactional(0, 5, 0);
    let mut partition = Partition::default();
    partition.commit(&open.header, None, NOW);
    let lost = Aborted {
        producer: open.header.producer_id,
        first: Offset(0),
        last: Offset(1),
    };
    let known = Restored {
        partition,
        unended: vec![lost],
        ..Restored::default()
    };
    let mut bench = Bench::restored(1, known);
    bench.elect(NODE);
    bench.append(transactional(1, 5, 1));
    bench.step(|replica, cx| replica.opened(cx));
    let is_end = |input: &In| match input {
        In::Propose { data, .. } => BatchHeader::parse(data).unwrap().attributes.is_control(),
        _ => false,
    };
    let proposed: Vec<bool> = bench.fx.inputs.iter().map(is_end).collect();
    assert!(proposed[0], "it would join the one that was aborted");
    bench.commit();
    let partition = bench.replica.partition();
    assert_eq!(partition.aborted(Offset(0), Offset(1)), [lost]);
}

/// A crash may take the start back: deleted records are read again, and must not pass for committed.
#[test]
fn aborted_transactions_are_known_until_a_crash_keeps_the_log_start() {
    let mut partition = Partition::default();
    partition.commit(&transactional(0, 5, 0).header, None, NOW);
    let lost = Aborted {
        producer: ProducerId(5),
        first: Offset(0),
        last: Offset(1),
    };
    let mut bench = Bench::restored(
        1,
        Restored {
            partition,
            unended: vec![lost],
            ..Restored::default()
        },
    );
    bench.lead();
    bench.commit();
    bench.step(|replica, cx| replica.trim(ItemId::new(2, 0), None, cx));
    bench.commit();
    assert_eq!(bench.replica.partition().log_start(), Offset(2));
    let round = Round {
        look: Look {
            now: Monotonic::default(),
            wall: NOW,
            interval: Duration::ZERO,
        },
        expiry: TimestampMs(0),
        next_producer: None,
    };
    for (flushed, known) in [(0, 1), (2, 0)] {
        bench.core.flushed_start.set(Offset(flushed));
        bench.step(|replica, cx| _ = replica.look_after(&round, cx));
        let kept = bench.replica.partition().producers().aborted().len();
        assert_eq!(kept, known, "the log starts at {flushed} after a crash");
    }
}

#[test]
fn a_partition_that_failed_keeps_no_start_waiting() {
    let mut bench = Bench::new(3);
    let news = bench.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(news[..], [News::Started]));
    bench.lead();
    let answers = told(bench.append(batch(0, 5, 0)));
    assert_eq!(answers, [(item(0), Err(Error::Storage("a disk".into())))]);
}

#[test]
fn a_marker_may_use_the_reserve() {
    let mut bench = Bench::new(1);
    bench.lead();
    bench.core.refuses.set(Some(Kind::DiskFull));
    let item = MarkerItem {
        group: bench.replica.assigned.group,
        producer: ProducerId(7),
        epoch: ProducerEpoch(0),
        marker: EndMarker {
            committed: false,
            coordinator_epoch: 0,
        },
        rule: MarkerEpoch::AtLeast,
    };
    bench.step(|replica, cx| replica.end(&item, Appender::Nobody, cx));
    assert_eq!(bench.proposed(), [EntryKind::Batch]);
}
