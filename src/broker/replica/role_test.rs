//! Tests the mirror roles of a partition, from its first mirrored batch to its promotion.

use std::sync::Arc;

use corelog_base::{LeaderEpoch, MirrorReport, NodeId, Offset, ProducerEpoch, ProducerId, TopicId};
use corelog_cluster::{Record, TopicCreated};
use corelog_consensus::In;
use corelog_partition::{MarkerEpoch, Origin, Partition, Producers};
use corelog_record::EndMarker;

use super::super::testing::{Bench, NODE, NOW, batch, transactional};
use super::super::{Append, Appender, News, Reader, Restored, Share};
use super::*;
use crate::api::items::{EpochItem, FetchItem, MarkerItem, StandingItem};
use crate::api::{Isolation, MirrorHolder, MirrorPart, Source};
use crate::{MirrorRefusal, Result};

const SOURCE: TopicId = TopicId([9; 16]);

fn create/*>create_topic*/(harness: &mut Bench) {
    let _ = harness.image.apply(&Record::TopicCreated(TopicCreated {
        id: harness.replica.assigned.key.topic,
        name: "t".into(),
        partitions: Vec::new(),
        configs: Default::default(),
    }));
}

fn aim/*>set_target*/(harness: &mut Bench, role: Role, generation: u32) {
    let target = MirrorTarget {
        revision: generation,
        role,
        generation,
        source: SOURCE,
        reverse: false,
        note: Default::default(),
    };
    let _ = harness
        .image
        .apply(&Record::Mirror(harness.replica.assigned.key.topic, target));
    harness.step(follow_target);
}

/// Commits until nothing is proposed. Returns the base offset or the error of each request.
fn settle/*>commit_all*/(harness: &mut Bench, mut events: Vec<News>) -> Vec<Result<i64>> {
    while !harness.proposed().is_empty() {
        events.extend(harness.commit());
    }
    let outcomes = events.into_iter().filter_map(|event| match event {
        News::Appended(Appender::Item(_), outcome) => Some(outcome.map(|produced| produced.base.0)),
        _ => None,
    });
    outcomes.collect()
}

fn write(harness: &mut Bench, append: Append) -> Result<i64> {
    let events = harness.append(append);
    settle(harness, events).remove(0)
}

fn mirrored(mut append: Append, base: i64) -> Append {
    append.origin = Origin::Mirror { generation: 1 };
    append.header.base_offset = Offset(base);
    append
}

/// Appends the coordinator's commit marker for producer 6.
fn mark/*>append_commit_marker*/(harness: &mut Bench) -> Vec<News> {
    let item = MarkerItem {
        group: harness.replica.assigned.group,
        producer: ProducerId(6),
        epoch: ProducerEpoch(0),
        marker: EndMarker {
            committed: true,
            coordinator_epoch: 1,
        },
        rule: MarkerEpoch::AtLeast,
    };
    harness.step(|replica, cx| replica.end(&item, batch(0, 6, 0).appender, cx))
}

/// Returns a mirror with a record of producer 5, and an open transaction of producer 6.
fn mirror(replica_count: u32) -> Bench {
    let mut harness = Bench::new(replica_count);
    harness.replica.assigned.settings.min_insync_replicas = 1;
    create(&mut harness);
    aim(&mut harness, Role::Mirror, 1);
    harness.lead();
    let before_the_role = write(&mut harness, batch(0, 5, 0));
    assert!(matches!(before_the_role, Err(Error::ReadOnly(_))));
    assert_eq!(write(&mut harness, mirrored(batch(0, 5, 0), 0)), Ok(0));
    assert_eq!(
        write(&mut harness, mirrored(transactional(0, 6, 70), 1)),
        Ok(1)
    );
    harness
}

#[test]
fn a_mirror_takes_a_batch_only_at_its_end_and_keeps_its_time() {
    let mut harness = mirror(1);
    for base in [1, 3] {
        let refusal = Error::Mirror(MirrorRefusal::Offset { end: Offset(2) });
        assert_eq!(
            write(&mut harness, mirrored(batch(0, 5, 1), base)),
            Err(refusal)
        );
    }
    harness.replica.assigned.settings.append_time = true;
    harness.append(mirrored(batch(0, 5, 1), 2));
    let sent = batch(0, 5, 1).batch;
    // The first 16 bytes hold the base offset, the length and the leader epoch.
    assert!(matches!(&harness.fx.inputs[..], [In::Propose { data, .. }] if data[16..] == sent[16..]));
}

#[test]
fn only_a_confirmed_leader_makes_a_coordinator_give_up_its_marker() {
    let mut harness = mirror(3);
    assert!(mark(&mut harness).is_empty());
    assert!(matches!(
        settle(&mut harness, Vec::new())[..],
        [Err(Error::ReadOnly(_))]
    ));
    mark(&mut harness);
    let events = harness.elect(NodeId(2));
    assert!(matches!(
        settle(&mut harness, events)[..],
        [Err(Error::NotLeader { .. })]
    ));
}

#[test]
fn a_promotion_aborts_transactions_and_forgets_producers_across_an_election() {
    let mut harness = mirror(3);
    aim(&mut harness, Role::Writable, 2);
    harness.commit();
    // The abort marker is lost with the leadership.
    harness.fx.inputs.clear();
    harness.elect(NodeId(2));
    harness.lead();
    let late = write(&mut harness, mirrored(batch(0, 5, 1), 3));
    assert_eq!(late, Err(Error::Mirror(MirrorRefusal::Role)));
    assert_eq!(write(&mut harness, batch(0, 5, 0)), Ok(3));
    let partition = harness.replica.partition();
    assert_eq!(partition.role().promotion_offset, Some(Offset(2)));
    assert_eq!(partition.aborted(Offset(0), Offset(4)).len(), 1);
    assert_eq!(partition.last_stable(), Offset(4));
}

#[test]
fn a_snapshot_from_within_or_after_a_promotion_ends_promoted() {
    let mut leader = mirror(1);
    aim(&mut leader, Role::Writable, 2);
    settle(&mut leader, Vec::new());
    for end in [Offset(2), Offset(3)] {
        let state = leader
            .replica
            .partition()
            .producers()
            .checkpoint_at(Offset(0), end);
        let producers = Producers::restore(&state, NOW).unwrap();
        let partition = Partition::restore(Offset(0), end, Default::default(), producers);
        let mut harness = Bench::restored(1, Restored::begun(partition, None));
        create(&mut harness);
        aim(&mut harness, Role::Writable, 2);
        let events = harness.lead();
        settle(&mut harness, events);
        assert_eq!(
            harness.replica.partition().role(),
            leader.replica.partition().role()
        );
        assert_eq!(write(&mut harness, batch(0, 6, 0)), Ok(3));
    }
}

#[test]
fn only_a_local_producer_goes_on_with_its_sequence_after_a_drill() {
    let mut harness = Bench::new(1);
    create(&mut harness);
    harness.lead();
    assert_eq!(write(&mut harness, batch(0, 5, 0)), Ok(0));
    aim(&mut harness, Role::Mirror, 2);
    let mut foreign = mirrored(batch(0, 6, 0), 1);
    foreign.origin = Origin::Mirror { generation: 2 };
    assert_eq!(write(&mut harness, foreign), Ok(1));
    aim(&mut harness, Role::Writable, 3);
    assert_eq!(write(&mut harness, batch(0, 5, 1)), Ok(2));
    harness.append(batch(0, 6, 1));
    assert_eq!(harness.replica.partition().next_offset(), Offset(3));
}

#[test]
fn a_fence_lets_transactions_end_and_answers_retries() {
    let mut harness = Bench::new(1);
    create(&mut harness);
    harness.lead();
    assert_eq!(write(&mut harness, transactional(0, 6, 0)), Ok(0));
    aim(&mut harness, Role::Fenced, 1);
    assert!(matches!(
        write(&mut harness, transactional(0, 6, 1)),
        Err(Error::ReadOnly(_))
    ));
    assert_eq!(write(&mut harness, transactional(0, 6, 0)), Ok(0));
    let events = mark(&mut harness);
    assert_eq!(settle(&mut harness, events), [Ok(1)]);
    aim(&mut harness, Role::Writable, 2);
    assert_eq!(write(&mut harness, transactional(0, 6, 1)), Ok(2));
}

#[test]
fn a_fenced_partition_without_open_transactions_keeps_its_end() {
    let mut harness = Bench::new(3);
    harness.replica.assigned.settings.min_insync_replicas = 1;
    create(&mut harness);
    harness.lead();
    aim(&mut harness, Role::Fenced, 1);
    settle(&mut harness, Vec::new());
    // A newer leader may have lifted the fence, so the response waits for a commit.
    assert!(mark(&mut harness).is_empty());
    assert_eq!(settle(&mut harness, Vec::new()), [Ok(0)]);
    assert_eq!(harness.replica.partition().next_offset(), Offset(0));
    let reader = Reader {
        replica: &harness.replica,
        node: NODE,
        outside: &harness.core,
    };
    let first = StandingItem {
        group: harness.replica.assigned.group,
        producer: ProducerId(6),
        epoch: ProducerEpoch(0),
    };
    assert!(matches!(reader.standing(&first), Err(Error::ReadOnly(_))));
}

#[test]
fn a_holder_ends_with_its_connection_or_after_silence() {
    let claims = |harness: &mut Bench, id, connection: &Arc<()>| {
        let holder = MirrorHolder {
            id,
            connection: Arc::downgrade(connection),
        };
        let mut part = MirrorPart {
            key: harness.replica.assigned.key,
            generation: 1,
            source: SOURCE,
            batches: Vec::new(),
            log_start: None,
            report: None,
            progress: None,
            detail: None,
        };
        let mut holds = false;
        harness.step(|replica, cx| holds = replica.admit_mirrored(&holder, &mut part, cx).is_ok());
        holds
    };
    let mut harness = mirror(1);
    let first = Arc::new(());
    let second = Arc::new(());
    assert!(claims(&mut harness, 1, &first) && !claims(&mut harness, 2, &second));
    harness.core.elapsed.set(MirrorReport::SILENCE_MAX);
    assert!(claims(&mut harness, 2, &second) && !claims(&mut harness, 1, &first));
    drop(second);
    assert!(claims(&mut harness, 1, &first));
}

#[test]
fn a_consumer_of_the_source_is_told_of_no_truncation/*>a_consumer_of_the_source_sees_no_truncation*/() {
    let read = |harness: &Bench| {
        let replica = &harness.replica;
        let group = harness.replica.assigned.group;
        let reader = Reader {
            replica,
            node: NODE,
            outside: &harness.core,
        };
        let ends = [LeaderEpoch(0), LeaderEpoch(40)].map(|epoch| {
            let item = EpochItem {
                group,
                current: None,
                asked: epoch,
            };
            reader.epoch_end(&item).unwrap().end.0
        });
        let beyond = FetchItem {
            group,
            offset: Offset(9),
            leader_epoch: None,
            bytes_max: 1,
        };
        let options = Share {
            source: Source::Leader,
            isolation: Isolation::Uncommitted,
            bytes_max: 1,
            is_first: true,
        };
        (ends, reader.fetch(&beyond, options).is_ok())
    };
    let mut harness = mirror(1);
    assert_eq!(read(&harness), ([i64::MAX; 2], true));
    aim(&mut harness, Role::Writable, 2);
    settle(&mut harness, Vec::new());
    assert_eq!(read(&harness), ([2, 2], false));
}
