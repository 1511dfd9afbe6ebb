//! Tests the rules of appends, commits and leader changes, with one test per rule.

use std::time::Duration;

use corelog_base::{
    EntryKind, GroupId, LeaderEpoch, Monotonic, NodeId, Offset, ProducerEpoch, ProducerId,
    TimestampMs,
};
use corelog_cluster::MetadataRecord;
use corelog_consensus::{ConsensusInput, RaftRole};
use corelog_log::ErrorKind;
use corelog_partition::{AbortedTransaction, AppendOrigin, MarkerEpochRule, Partition};
use corelog_record::{BatchHeader, EndMarker};

use super::clock::RetentionCheckTime;
use super::maintenance::MaintenanceRound;
use super::testing::{NODE, NOW, ReplicaHarness, batch, transactional};
use super::{
    Appender, BatchAppend, PartitionReadOptions, Replica, ReplicaContext, ReplicaEvent,
    ReplicaReader, RestoredPartition,
};
use crate::Error;
use crate::api::items::FetchItem;
use crate::api::items::MarkerItem;
use crate::api::{FetchSource, Isolation, Leadership, ProducedBatch};
use crate::step::job::{Job, PartitionRead, SyncProducerIdsJob};
use crate::step::open_requests::RequestItemId;

const OTHER: NodeId = NodeId(2);

/// Returns the base offset or the error that each appender received.
fn append_outcomes(events: Vec<ReplicaEvent>) -> Vec<(Appender, Result<Offset, Error>)> {
    let outcomes = events.into_iter().filter_map(|event| match event {
        ReplicaEvent::Appended(appender, outcome) => {
            Some((appender, outcome.map(|produced: ProducedBatch| produced.base_offset)))
        }
        _ => None,
    });
    outcomes.collect()
}

fn item(item: u32) -> Appender {
    Appender::Produce(RequestItemId::new(1, item))
}

fn coordinator_batch(instance: u64) -> BatchAppend {
    BatchAppend {
        appender: Appender::Coordinator(instance),
        origin: AppendOrigin::Coordinator,
        ..batch(0, -1, -1)
    }
}

#[test]
fn a_batch_is_held_until_the_leader_is_ready() {
    let mut harness = ReplicaHarness::new(3);
    harness.elect(NODE);

    // The second one would be a gap if the first were not held before it.
    for (index, sequence) in [(0, 0), (1, 1)] {
        assert!(harness.append(batch(index, 5, sequence)).is_empty());
    }
    assert!(harness.proposed().is_empty());

    harness.step(|replica, cx| replica.handle_leader_ready(cx));
    assert_eq!(harness.proposed(), [EntryKind::Batch; 2]);
    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(append_outcomes(harness.commit()), outcomes);
}

#[test]
fn a_held_batch_goes_to_the_next_leader() {
    let mut harness = ReplicaHarness::new(3);
    harness.elect(NODE);
    harness.append(batch(0, 5, 0));

    let outcomes = append_outcomes(harness.elect(OTHER));
    assert!(
        matches!(outcomes[..], [(_, Err(Error::NotLeader { leader: Some(OTHER), .. }))]),
        "{outcomes:?}"
    );
}

/// No client gets `NotLeader` before the new leader is known.
#[test]
fn a_batch_during_a_transfer_is_redirected_to_the_new_leader() {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();
    harness.append(batch(0, 5, 0));

    harness.step(|replica, _| replica.begin_transfer());
    assert!(append_outcomes(harness.append(batch(1, 5, 1))).is_empty());
    assert!(!harness.replica.is_drained());

    assert_eq!(append_outcomes(harness.commit()), [(item(0), Ok(Offset(0)))]);
    assert!(harness.replica.is_drained());

    // Another replica has requested votes, and is not elected yet.
    let no_leader = Leadership { leader: None, epoch: LeaderEpoch(2) };
    let events = harness.step(|replica, cx| {
        replica.handle_role_change(no_leader, RaftRole::Candidate, Offset(1), cx)
    });
    assert!(append_outcomes(events).is_empty());
    assert!(append_outcomes(harness.append(batch(2, 5, 2))).is_empty());

    let outcomes = append_outcomes(harness.elect(OTHER));
    let moved = |reply: &(Appender, Result<Offset, Error>)| {
        let (_, outcome) = reply;
        matches!(outcome, Err(Error::NotLeader { leader: Some(OTHER), .. }))
    };
    assert!(outcomes.len() == 2 && outcomes.iter().all(moved), "{outcomes:?}");
    assert!(harness.proposed().is_empty());
}

#[test]
fn a_follower_serves_records_below_its_high_watermark() {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();
    harness.append(batch(0, 5, 0));
    harness.commit();
    harness.elect(OTHER);

    let fetch = |source, offset, epoch: Option<i32>| {
        let reader = ReplicaReader { replica: &harness.replica, node: NODE, env: &harness.env };
        let item = FetchItem {
            group: harness.replica.assignment.group,
            offset: Offset(offset),
            leader_epoch: epoch.map(LeaderEpoch),
            bytes_max: 1000,
        };
        let options =
            PartitionReadOptions { source, isolation: Isolation::Committed, min_one_batch: true };

        match reader.fetch(&item, options) {
            Ok(PartitionRead::Done(fetched)) => fetched.map(|fetched| fetched.high_watermark),
            Ok(_) => panic!("nothing is on disk"),
            Err(error) => Err(error),
        }
    };

    let leader = fetch(FetchSource::Leader, 0, None);
    assert!(matches!(leader, Err(Error::NotLeader { .. })));

    assert_eq!(fetch(FetchSource::AnyReplica, 0, Some(2)), Ok(Offset(1)));
    assert_eq!(*harness.env.reads.borrow(), [Offset(0)]);
    assert_eq!(fetch(FetchSource::AnyReplica, 1, None), Ok(Offset(1)));

    let later = fetch(FetchSource::AnyReplica, 2, None);
    assert_eq!(later, Err(Error::OffsetNotAvailable));
    let fenced = fetch(FetchSource::AnyReplica, 0, Some(1));
    assert_eq!(fenced, Err(Error::EpochFenced));

    // A fetch waits for records that lack only their commit.
    harness.env.log_end.set(Offset(2));
    assert_eq!(fetch(FetchSource::AnyReplica, 2, None), Ok(Offset(1)));
    assert_eq!(fetch(FetchSource::AnyReplica, 3, None), Err(Error::OffsetNotAvailable));
    assert_eq!(*harness.env.reads.borrow(), [Offset(0)]);
}

#[test]
fn a_leader_resumes_after_a_failed_transfer() {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();

    harness.step(|replica, _| replica.begin_transfer());
    harness.append(batch(0, 5, 0));
    assert!(harness.proposed().is_empty());

    harness.step(Replica::end_transfer);
    assert_eq!(append_outcomes(harness.commit()), [(item(0), Ok(Offset(0)))]);
}

#[test]
fn a_refusal_by_sequence_waits_for_a_barrier_of_its_own() {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();

    let gap = [(0, 5, 7), (1, 6, 7)];
    for (index, producer, sequence) in gap {
        assert!(append_outcomes(harness.append(batch(index, producer, sequence))).is_empty());
    }
    assert_eq!(harness.proposed(), [EntryKind::Opening; 2]);

    let outcomes = gap.map(|(index, ..)| (item(index), Err(Error::SequenceGap)));
    assert_eq!(append_outcomes(harness.commit()), outcomes);
}

#[test]
fn a_leader_that_was_replaced_refuses_nobody_by_sequence() {
    let mut harness = ReplicaHarness::new(3);
    harness.lead();
    harness.append(batch(0, 5, 7));
    let outcomes = append_outcomes(harness.step(|replica, cx| replica.step_down(cx)));
    assert!(matches!(outcomes[..], [(_, Err(Error::NotLeader { .. }))]));
}

#[test]
fn a_sole_replica_refuses_at_once() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();
    let outcomes = append_outcomes(harness.append(batch(0, 5, 7)));
    assert_eq!(outcomes, [(item(0), Err(Error::SequenceGap))]);
    assert!(harness.proposed().is_empty());
}

#[test]
fn a_new_producers_later_batch_waits_until_its_id_is_known() {
    // The local metadata has the ids below 1000 when the batch arrives.
    for (next_id, expected) in [(3000, Err(Error::SequenceGap)), (1000, Ok(Offset(0)))] {
        let mut harness = ReplicaHarness::new(1);
        harness.lead();

        assert!(append_outcomes(harness.append(batch(0, 2000, 7))).is_empty());
        assert!(harness.proposed().is_empty());
        let Some(Job::SyncProducerIds(job)) = harness.effects.jobs.pop() else {
            panic!("expected a job that requests the producer ids")
        };

        let _ = harness.image.apply(&MetadataRecord::ProducerIds { next: next_id });
        let finish_job = |replica: &mut Replica, cx: &mut ReplicaContext<'_>| {
            replica.handle_producer_ids_result(&job, true, cx)
        };
        let mut outcomes = append_outcomes(harness.step(finish_job));
        outcomes.extend(append_outcomes(harness.commit()));

        assert_eq!(outcomes, [(item(0), expected)], "ids up to {next_id} are allocated");
    }
}

#[test]
fn a_producer_retries_if_the_allocated_ids_are_unavailable() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();
    let epoch = harness.replica.leadership.epoch;
    for index in 0..3 {
        harness.append(batch(index, 2000 + i64::from(index), 7));
    }

    let mut finish_job = |epoch, number, are_ids_current| {
        let group = GroupId(7);
        let job = SyncProducerIdsJob { group, epoch, wait_id: number };
        append_outcomes(
            harness
                .step(|replica, cx| replica.handle_producer_ids_result(&job, are_ids_current, cx)),
        )
    };

    let late = finish_job(LeaderEpoch(0), 1, true);
    assert_eq!(late, [], "the job is from an earlier leader epoch");

    // Jobs may overtake each other. A job's result is stale for batches that arrived later.
    assert_eq!(finish_job(epoch, 2, false), [(item(1), Err(Error::TimedOut))]);
    assert_eq!(finish_job(epoch, 1, true), []);
    assert_eq!(finish_job(epoch, 3, false), [(item(2), Err(Error::TimedOut))]);
    assert_eq!(append_outcomes(harness.commit()), [(item(0), Ok(Offset(0)))]);
}

/// The producer's last acknowledged batch was written but not flushed, and every replica lost
/// power.
#[test]
fn a_producer_continues_after_a_tail_that_all_replicas_lost() {
    for is_lost in [true, false] {
        let mut harness = ReplicaHarness::new(3);
        if is_lost {
            harness.replica.mark_tail_lost(ProducerId(1000));
        }
        harness.lead();

        harness.append(batch(0, 5, 7));
        let expected = if is_lost { Ok(Offset(0)) } else { Err(Error::SequenceGap) };
        assert_eq!(append_outcomes(harness.commit()), [(item(0), expected)]);
    }
}

/// The later leader was a follower when the loss was detected, and may have been elected for
/// another reason.
#[test]
fn a_later_leader_also_lets_producers_continue_after_a_lost_tail() {
    let mut first = ReplicaHarness::new(3);
    let mut next = ReplicaHarness::new(3);
    first.replica.mark_tail_lost(ProducerId(1000));
    first.lead();

    next.elect(OTHER);
    next.effects.consensus_inputs = std::mem::take(&mut first.effects.consensus_inputs);
    next.commit();

    next.lead();
    next.append(batch(0, 5, 7));
    assert_eq!(append_outcomes(next.commit()), [(item(0), Ok(Offset(0)))]);

    // From there on, nothing is missing.
    next.append(batch(1, 5, 9));
    assert_eq!(append_outcomes(next.commit()), [(item(1), Err(Error::SequenceGap))]);
}

#[test]
fn a_batch_that_comes_twice_joins_the_wait_of_the_first() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();

    for index in 0..2 {
        assert!(append_outcomes(harness.append(batch(index, 5, 0))).is_empty());
    }
    assert_eq!(harness.proposed(), [EntryKind::Batch]);

    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(0)))];
    assert_eq!(append_outcomes(harness.commit()), outcomes);
}

#[test]
fn batches_wait_for_capacity_in_their_order() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();

    harness.env.append_error.set(Some(ErrorKind::Overloaded));
    let events = harness.append(batch(0, 5, 0));
    assert!(matches!(events[..], [ReplicaEvent::AwaitingLogCapacity]));

    harness.env.append_error.set(None);
    assert!(harness.append(batch(1, 5, 1)).is_empty(), "it would overtake");

    harness.step(|replica, cx| replica.retry_held_batches(cx));
    let outcomes = [(item(0), Ok(Offset(0))), (item(1), Ok(Offset(1)))];
    assert_eq!(append_outcomes(harness.commit()), outcomes);
}

#[test]
fn acks_all_is_refused_below_the_min_isr() {
    let mut harness = ReplicaHarness::new(3);
    harness.replica.assignment.settings.min_insync_replicas = 2;
    harness.lead();
    let acks_all =
        |index, sequence| BatchAppend { needs_min_isr: true, ..batch(index, 5, sequence) };

    let outcomes = append_outcomes(harness.append(acks_all(0, 0)));
    assert_eq!(outcomes, [(item(0), Err(Error::NotEnoughReplicas))]);

    // Without `acks=all`, the majority alone acknowledges the batch.
    harness.append(batch(1, 5, 0));
    assert_eq!(append_outcomes(harness.commit()), [(item(1), Ok(Offset(0)))]);
}

#[test]
fn a_majority_is_not_enough_if_the_min_isr_is_larger() {
    let outcomes =
        [(1, Ok(Offset(0))), (2, Ok(Offset(0))), (3, Err(Error::NotEnoughReplicasAfterAppend))];

    for (min_isr, outcome) in outcomes {
        let mut harness = ReplicaHarness::new(3);
        harness.lead();
        harness.append(BatchAppend { needs_min_isr: true, ..batch(0, 5, 0) });

        // The other replicas have gone since the batch arrived.
        harness.replica.assignment.settings.min_insync_replicas = min_isr;
        assert_eq!(append_outcomes(harness.commit()), [(item(0), outcome)], "{min_isr} of 3");
    }
}

#[test]
fn nothing_of_a_coordinator_follows_a_batch_that_it_has_lost() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();
    harness.replica.set_coordinator(Some(3));

    harness.env.append_error.set(Some(ErrorKind::Overloaded));
    for _ in 0..2 {
        harness.append(coordinator_batch(3));
    }

    harness.env.append_error.set(Some(ErrorKind::DiskFull));
    let outcomes = append_outcomes(harness.step(|replica, cx| replica.retry_held_batches(cx)));
    assert_eq!(outcomes[0], (Appender::Coordinator(3), Err(Error::DiskFull)));

    harness.env.append_error.set(None);
    harness.append(coordinator_batch(3));
    assert!(harness.proposed().is_empty(), "the next instance would miss it");

    harness.replica.set_coordinator(Some(4));
    harness.append(coordinator_batch(4));
    assert_eq!(harness.proposed(), [EntryKind::Batch]);
}

#[test]
fn the_coordinator_is_gone_before_its_appends_fail() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();
    harness.replica.set_coordinator(Some(3));
    harness.append(coordinator_batch(3));

    let events = harness.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(
        events[..],
        [ReplicaEvent::CoordinatorDetached, ReplicaEvent::Appended(..), ReplicaEvent::Started]
    ));
}

#[test]
fn a_transaction_whose_end_a_crash_took_ends_before_its_producer_goes_on() {
    let open = transactional(0, 5, 0);
    let mut partition = Partition::default();
    partition.commit(&open.header, None, NOW);

    let lost = AbortedTransaction {
        producer: open.header.producer_id,
        first_offset: Offset(0),
        marker_offset: Offset(1),
    };
    let restored =
        RestoredPartition { partition, lost_aborts: vec![lost], ..RestoredPartition::default() };
    let mut harness = ReplicaHarness::restored(1, restored);

    harness.elect(NODE);
    harness.append(transactional(1, 5, 1));
    harness.step(|replica, cx| replica.handle_leader_ready(cx));

    let is_marker = |input: &ConsensusInput| match input {
        ConsensusInput::Propose { data, .. } => {
            BatchHeader::parse(data).unwrap().attributes.is_control()
        }
        _ => false,
    };
    let proposed: Vec<bool> = harness.effects.consensus_inputs.iter().map(is_marker).collect();
    assert!(proposed[0], "it would join the one that was aborted");

    harness.commit();
    let partition = harness.replica.partition();
    assert_eq!(partition.aborted_transactions(Offset(0), Offset(1)), [lost]);
}

/// A crash may undo the new log start. Deleted records are then readable again, and aborted ones
/// must not appear committed.
#[test]
fn aborted_transactions_are_known_until_a_crash_keeps_the_log_start() {
    let mut partition = Partition::default();
    partition.commit(&transactional(0, 5, 0).header, None, NOW);

    let lost = AbortedTransaction {
        producer: ProducerId(5),
        first_offset: Offset(0),
        marker_offset: Offset(1),
    };
    let mut harness = ReplicaHarness::restored(
        1,
        RestoredPartition { partition, lost_aborts: vec![lost], ..RestoredPartition::default() },
    );

    harness.lead();
    harness.commit();

    harness.step(|replica, cx| replica.delete_records(RequestItemId::new(2, 0), None, cx));
    harness.commit();
    assert_eq!(harness.replica.partition().local_start(), Offset(2));

    let round = MaintenanceRound {
        time: RetentionCheckTime { now: Monotonic::default(), wall: NOW, interval: Duration::ZERO },
        producer_expiry: TimestampMs(0),
        next_producer: None,
    };

    for (flushed, expected) in [(0, 1), (2, 0)] {
        harness.env.flushed_start.set(Offset(flushed));
        harness.step(|replica, cx| _ = replica.run_maintenance(&round, cx));
        let kept = harness.replica.partition().producers().aborted().len();
        assert_eq!(kept, expected, "the log starts at {flushed} after a crash");
    }
}

#[test]
fn a_partition_that_failed_keeps_no_start_waiting() {
    let mut harness = ReplicaHarness::new(3);
    let events = harness.step(|replica, cx| replica.fail("a disk".into(), cx));
    assert!(matches!(events[..], [ReplicaEvent::Started]));
    harness.lead();
    let outcomes = append_outcomes(harness.append(batch(0, 5, 0)));
    assert_eq!(outcomes, [(item(0), Err(Error::Storage("a disk".into())))]);
}

#[test]
fn a_marker_may_use_the_reserve() {
    let mut harness = ReplicaHarness::new(1);
    harness.lead();
    harness.env.append_error.set(Some(ErrorKind::DiskFull));
    let item = MarkerItem {
        group: harness.replica.assignment.group,
        producer: ProducerId(7),
        epoch: ProducerEpoch(0),
        marker: EndMarker { committed: false, coordinator_epoch: 0 },
        epoch_rule: MarkerEpochRule::AtLeast,
    };

    harness.step(|replica, cx| replica.append_marker(&item, Appender::Internal, cx));
    assert_eq!(harness.proposed(), [EntryKind::Batch]);
}
