//! Tests the rules of appends, commits and leader changes, with one test per rule.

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

/// Returns the base offset or the error that each appender received.
fn told/*>append_outcomes*/(events: Vec<News>) -> Vec<(Appender, Result<Offset, Error>)> {
    let outcomes = events.into_iter().filter_map(|event| match event {
        News::Appended(appender, outcome) => Some((appender, outcome.map(|produced: Produced| produced.base))),
        _ => None,
    });
    outcomes.collect()
}

fn item(item: u32) -> Appender {
    Appender::Item(ItemId::new(1, item))
}

fn coordinated/*>coordinator_batch*/(instance: u64) -> Append {
    Append {
        appender: Appender::Coordinator(instance),
        origin: Origin::Coordinator,
        ..batch(0, -1, -1)
    }
}

#[test]
fn a_batch_is_held_until_the_leader_is_sure/*>a_batch_is_held_until_the_leader_is_ready*/() {
    let mut harness = Bench::new(3);
    harness.elect(NODE);
    // The second one would be a gap if the first were not held before it.
    for (index, sequence) in [(0, 0), (1, 1)] {
        assert!(harness.append(batch(index, 5, sequence)).is_empty());
    }
    assert!(harness.proposed().is_empty());
    harness.step(|replica, cx| replica.opened(cx));
    assert_eq!(harness.proposed(), [EntryKind::Batch; 2]);
    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(told(harness.commit()), outcomes);
}

#[test]
fn a_held_batch_goes_to_the_next_leader() {
    let mut harness = Bench::new(3);
    harness.elect(NODE);
    harness.append(batch(0, 5, 0));
    let outcomes = told(harness.elect(OTHER));
    assert!(
        matches!(
            outcomes[..],
            [(
                _,
                Err(Error::NotLeader {
                    leader: Some(OTHER),
                    ..
                })
            )]
        ),
        "{outcomes:?}"
    );
}

/// No client gets `NotLeader` before the new leader is known.
#[test]
fn who_comes_while_the_leadership_goes_is_told_where_it_went/*>a_batch_during_a_transfer_is_redirected_to_the_new_leader*/() {
    let mut harness = Bench::new(3);
    harness.lead();
    harness.append(batch(0, 5, 0));
    harness.step(|replica, _| begin_transfer(replica));
    assert!(told(harness.append(batch(1, 5, 1))).is_empty());
    assert!(!is_quiet(&harness.replica));
    assert_eq!(told(harness.commit()), [(item(0), Ok(Offset(0)))]);
    assert!(is_quiet(&harness.replica));
    // Another replica has requested votes, and is not elected yet.
    let no_leader = Leadership {
        leader: None,
        epoch: LeaderEpoch(2),
    };
    let events = harness.step(|replica, cx| replica.take_role(no_leader, Role::Candidate, Offset(1), cx));
    assert!(told(events).is_empty());
    assert!(told(harness.append(batch(2, 5, 2))).is_empty());
    let outcomes = told(harness.elect(OTHER));
    let moved = |reply: &(Appender, Result<Offset, Error>)| {
        let (_, outcome) = reply;
        matches!(
            outcome,
            Err(Error::NotLeader {
                leader: Some(OTHER),
                ..
            })
        )
    };
    assert!(
        outcomes.len() == 2 && outcomes.iter().all(moved),
        "{outcomes:?}"
    );
    assert!(harness.proposed().is_empty());
}

#[test]
fn a_copy_gives_what_it_knows_to_be_committed/*>a_follower_serves_records_below_its_high_watermark*/() {
    let mut harness = Bench::new(3);
    harness.lead();
    harness.append(batch(0, 5, 0));
    harness.commit();
    harness.elect(OTHER);
    let fetch = |source, offset, epoch: Option<i32>| {
        let reader = Reader {
            replica: &harness.replica,
            node: NODE,
            outside: &harness.core,
        };
        let item = FetchItem {
            group: harness.replica.assigned.group,
            offset: Offset(offset),
            leader_epoch: epoch.map(LeaderEpoch),
            bytes_max: 1000,
        };
        let options = Share {
            source,
            isolation: Isolation::Committed,
            bytes_max: 1000,
            is_first: true,
        };
        match reader.fetch(&item, options) {
            Ok(Part::Done(fetched)) => fetched.map(|fetched| fetched.high_watermark),
            Ok(_) => panic!("nothing is on disk"),
            Err(error) => Err(error),
        }
    };
    let leader = fetch(Source::Leader, 0, None);
    assert!(matches!(leader, Err(Error::NotLeader { .. })));
    assert_eq!(fetch(Source::AnyCopy, 0, Some(2)), Ok(Offset(1)));
    assert_eq!(*harness.core.reads.borrow(), [Offset(0)]);
    assert_eq!(fetch(Source::AnyCopy, 1, None), Ok(Offset(1)));
    let later = fetch(Source::AnyCopy, 2, None);
    assert_eq!(later, Err(Error::OffsetNotAvailable));
    let fenced = fetch(Source::AnyCopy, 0, Some(1));
    assert_eq!(fenced, Err(Error::EpochFenced));
}

#[test]
fn a_leadership_that_does_not_go_goes_on/*>a_leader_resumes_after_a_failed_transfer*/() {
    let mut harness = Bench::new(3);
    harness.lead();
    harness.step(|replica, _| begin_transfer(replica));
    harness.append(batch(0, 5, 0));
    assert!(harness.proposed().is_empty());
    harness.step(end_transfer);
    assert_eq!(told(harness.commit()), [(item(0), Ok(Offset(0)))]);
}

#[test]
fn a_refusal_by_sequence_waits_for_a_barrier_of_its_own() {
    let mut harness = Bench::new(3);
    harness.lead();
    let gap = [(0, 5, 7), (1, 6, 7)];
    for (index, producer, sequence) in gap {
        assert!(told(harness.append(batch(index, producer, sequence))).is_empty());
    }
    assert_eq!(harness.proposed(), [EntryKind::Opening; 2]);
    let outcomes = gap.map(|(index, ..)| (item(index), Err(Error::SequenceGap)));
    assert_eq!(told(harness.commit()), outcomes);
}

#[test]
fn a_leader_that_was_replaced_refuses_nobody_by_sequence() {
    let mut harness = Bench::new(3);
    harness.lead();
    harness.append(batch(0, 5, 7));
    let outcomes = told(harness.step(|replica, cx| replica.step_down(cx)));
    assert!(matches!(outcomes[..], [(_, Err(Error::NotLeader { .. }))]));
}

#[test]
fn the_only_copy_refuses_at_once/*>a_sole_replica_refuses_at_once*/() {
    let mut harness = Bench::new(1);
    harness.lead();
    let outcomes = told(harness.append(batch(0, 5, 7)));
    assert_eq!(outcomes, [(item(0), Err(Error::SequenceGap))]);
    assert!(harness.proposed().is_empty());
}

#[test]
fn a_new_producers_later_batch_waits_until_its_id_is_known() {
    // The local metadata has the ids below 1000 when the batch arrives.
    for (next_id, expected) in [(3000, Err(Error::SequenceGap)), (1000, Ok(Offset(0)))] {
        let mut harness = Bench::new(1);
        harness.lead();
        assert!(told(harness.append(batch(0, 2000, 7))).is_empty());
        assert!(harness.proposed().is_empty());
        let Some(Job::Ids(job)) = harness.fx.jobs.pop() else {
            panic!("expected a job that requests the producer ids")
        };
        let _ = harness.image.apply(&Record::ProducerIds { next: next_id });
        let finish_job = |replica: &mut Replica, cx: &mut Cx<'_>| heard_of_ids(replica, &job, true, cx);
        let mut outcomes = told(harness.step(finish_job));
        outcomes.extend(told(harness.commit()));
        assert_eq!(
            outcomes,
            [(item(0), expected)],
            "ids up to {next_id} are allocated"
        );
    }
}

#[test]
fn where_nobody_tells_of_ids_a_producer_comes_again/*>a_producer_retries_if_the_allocated_ids_are_unavailable*/() {
    let mut harness = Bench::new(1);
    harness.lead();
    let epoch = harness.replica.leadership.epoch;
    for index in 0..3 {
        harness.append(batch(index, 2000 + i64::from(index), 7));
    }
    let mut finish_job = |epoch, number, are_ids_current| {
        let group = GroupId(7);
        let job = IdsJob {
            group,
            epoch,
            number,
        };
        told(harness.step(|replica, cx| heard_of_ids(replica, &job, are_ids_current, cx)))
    };
    let late = finish_job(LeaderEpoch(0), 1, true);
    assert_eq!(late, [], "the job is from an earlier leader epoch");
    // Jobs may overtake each other. A job's result is stale for batches that arrived later.
    assert_eq!(finish_job(epoch, 2, false), [(item(1), Err(Error::TimedOut))]);
    assert_eq!(finish_job(epoch, 1, true), []);
    assert_eq!(finish_job(epoch, 3, false), [(item(2), Err(Error::TimedOut))]);
    assert_eq!(told(harness.commit()), [(item(0), Ok(Offset(0)))]);
}

/// The producer's last acknowledged batch was written but not flushed, and every replica lost
/// power.
#[test]
fn a_producer_goes_on_behind_what_all_copies_have_lost/*>a_producer_continues_after_a_tail_that_all_replicas_lost*/() {
    for is_lost in [true, false] {
        let mut harness = Bench::new(3);
        if is_lost {
            lose_end(&mut harness.replica, ProducerId(1000));
        }
        harness.lead();
        harness.append(batch(0, 5, 7));
        let expected = if is_lost {
            Ok(Offset(0))
        } else {
            Err(Error::SequenceGap)
        };
        assert_eq!(told(harness.commit()), [(item(0), expected)]);
    }
}

/// The later leader was a follower when the loss was detected, and may have been elected for
/// another reason.
#[test]
fn a_later_leader_lets_producers_go_on_there_too/*>a_later_leader_also_lets_producers_continue_after_a_lost_tail*/() {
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
    let mut harness = Bench::new(1);
    harness.lead();
    for index in 0..2 {
        assert!(told(harness.append(batch(index, 5, 0))).is_empty());
    }
    assert_eq!(harness.proposed(), [EntryKind::Batch]);
    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(0)))];
    assert_eq!(told(harness.commit()), outcomes);
}

#[test]
fn batches_wait_for_room_in_their_order/*>batches_wait_for_capacity_in_their_order*/() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.core.refuses.set(Some(Kind::Overloaded));
    let events = harness.append(batch(0, 5, 0));
    assert!(matches!(events[..], [News::Blocked]));
    harness.core.refuses.set(None);
    assert!(harness.append(batch(1, 5, 1)).is_empty(), "it would overtake");
    harness.step(|replica, cx| replica.release(cx));
    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(told(harness.commit()), outcomes);
}

#[test]
fn too_few_copies_in_sync_refuse_a_batch_that_asks_for_them/*>acks_all_is_refused_below_the_min_isr*/() {
    let mut harness = Bench::new(3);
    harness.replica.assigned.settings.min_insync_replicas = 2;
    harness.lead();
    let acks_all = |index, sequence| Append {
        in_sync: true,
        ..batch(index, 5, sequence)
    };
    let outcomes = told(harness.append(acks_all(0, 0)));
    assert_eq!(outcomes, [(item(0), Err(Error::NotEnoughReplicas))]);
    // Without `acks=all`, the majority alone acknowledges the batch.
    harness.append(batch(1, 5, 0));
    assert_eq!(told(harness.commit()), [(item(1), Ok(Offset(0)))]);
}

#[test]
fn a_majority_is_not_enough_for_who_asks_for_all/*>a_majority_is_not_enough_if_the_min_isr_is_larger*/() {
    let outcomes = [
        (1, Ok(Offset(0))),
        (2, Ok(Offset(0))),
        (3, Err(Error::NotEnoughReplicasAfterAppend)),
    ];
    for (min_isr, outcome) in outcomes {
        let mut harness = Bench::new(3);
        harness.lead();
        harness.append(Append {
            in_sync: true,
            ..batch(0, 5, 0)
        });
        // The other replicas have gone since the batch arrived.
        harness.replica.assigned.settings.min_insync_replicas = min_isr;
        assert_eq!(told(harness.commit()), [(item(0), outcome)], "{min_isr} of 3");
    }
}

#[test]
fn nothing_of_a_coordinator_follows_a_batch_that_it_has_lost() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.replica.host(Some(3));
    harness.core.refuses.set(Some(Kind::Overloaded));
    for _ in 0..2 {
        harness.append(coordinated(3));
    }
    harness.core.refuses.set(Some(Kind::DiskFull));
    let outcomes = told(harness.step(|replica, cx| replica.release(cx)));
    assert_eq!(outcomes[0], (Appender::Coordinator(3), Err(Error::DiskFull)));
    harness.core.refuses.set(None);
    harness.append(coordinated(3));
    assert!(harness.proposed().is_empty(), "the next instance would miss it");
    harness.replica.host(Some(4));
    harness.append(coordinated(4));
    assert_eq!(harness.proposed(), [EntryKind::Batch]);
}

#[test]
fn the_coordinator_is_gone_before_its_appends_fail() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.replica.host(Some(3));
    harness.append(coordinated(3));
    let events = harness.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(
        events[..],
        [News::Unhosted, News::Appended(..), News::Started]
    ));
}

#[test]
fn readers_hear_of_what_is_committed_and_not_of_what_is_proposed/*>fetches_wake_at_the_commit_and_not_at_the_proposal*/() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.replica.readers().arm(1);
    assert!(harness.append(batch(0, 5, 0)).is_empty());
    let events = harness.commit();
    let readable = |event: &News, kind| matches!(event, News::Readable(level, 1..) if *level == kind);
    for kind in [Isolation::Uncommitted, Isolation::Committed] {
        assert!(events.iter().any(|event| readable(event, kind)), "{kind:?}");
    }
}

#[test]
fn readers_of_committed_transactions_wait_for_the_end_of_an_open_one() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.replica.readers().arm(1);
    harness.append(transactional(0, 5, 0));
    let events = harness.commit();
    let committed = |event: &News| matches!(event, News::Readable(Isolation::Committed, _));
    assert!(!events.iter().any(committed), "{events:?}");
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
    let restored = Restored {
        partition,
        unended: vec![lost],
        ..Restored::default()
    };
    let mut harness = Bench::restored(1, restored);
    harness.elect(NODE);
    harness.append(transactional(1, 5, 1));
    harness.step(|replica, cx| replica.opened(cx));
    let is_marker = |input: &In| match input {
        In::Propose { data, .. } => BatchHeader::parse(data).unwrap().attributes.is_control(),
        _ => false,
    };
    let proposed: Vec<bool> = harness.fx.inputs.iter().map(is_marker).collect();
    assert!(proposed[0], "it would join the one that was aborted");
    harness.commit();
    let partition = harness.replica.partition();
    assert_eq!(partition.aborted(Offset(0), Offset(1)), [lost]);
}

/// A crash may undo the new log start. Deleted records are then readable again, and aborted ones
/// must not appear committed.
#[test]
fn aborted_transactions_are_known_until_a_crash_keeps_the_log_start() {
    let mut partition = Partition::default();
    partition.commit(&transactional(0, 5, 0).header, None, NOW);
    let lost = Aborted {
        producer: ProducerId(5),
        first: Offset(0),
        last: Offset(1),
    };
    let mut harness = Bench::restored(
        1,
        Restored {
            partition,
            unended: vec![lost],
            ..Restored::default()
        },
    );
    harness.lead();
    harness.commit();
    harness.step(|replica, cx| replica.trim(ItemId::new(2, 0), None, cx));
    harness.commit();
    assert_eq!(harness.replica.partition().log_start(), Offset(2));
    let round = Round {
        look: Look {
            now: Monotonic::default(),
            wall: NOW,
            interval: Duration::ZERO,
        },
        expiry: TimestampMs(0),
        next_producer: None,
    };
    for (flushed, expected) in [(0, 1), (2, 0)] {
        harness.core.flushed_start.set(Offset(flushed));
        harness.step(|replica, cx| _ = replica.look_after(&round, cx));
        let kept = harness.replica.partition().producers().aborted().len();
        assert_eq!(kept, expected, "the log starts at {flushed} after a crash");
    }
}

#[test]
fn a_partition_that_failed_keeps_no_start_waiting() {
    let mut harness = Bench::new(3);
    let events = harness.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(events[..], [News::Started]));
    harness.lead();
    let outcomes = told(harness.append(batch(0, 5, 0)));
    assert_eq!(outcomes, [(item(0), Err(Error::Storage("a disk".into())))]);
}

#[test]
fn a_marker_may_use_the_reserve() {
    let mut harness = Bench::new(1);
    harness.lead();
    harness.core.refuses.set(Some(Kind::DiskFull));
    let item = MarkerItem {
        group: harness.replica.assigned.group,
        producer: ProducerId(7),
        epoch: ProducerEpoch(0),
        marker: EndMarker {
            committed: false,
            coordinator_epoch: 0,
        },
        rule: MarkerEpoch::AtLeast,
    };
    harness.step(|replica, cx| replica.end(&item, Appender::Nobody, cx));
    assert_eq!(harness.proposed(), [EntryKind::Batch]);
}
