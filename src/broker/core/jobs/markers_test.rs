//! Tests a coordinator whose node learns late that a transaction's topic was deleted and recreated.

use corelog_base::{
    CoreId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs,
    TopicId,
};
use corelog_cluster::{Partition, Record, TopicCreated};
use corelog_coordinator::Producer;
use corelog_coordinator::transactions::{Mark, Partitions, Protocol};
use corelog_rt::Shared;

use super::*;
use crate::api::{Leadership, Produced, Quorum};
use crate::core::testing::{Bench, TOPIC, check, member};
use crate::metadata::Fresh;
use crate::remote::PeerResponse;
use crate::shard::lifecycle::applied;

const CONTROLLER: NodeId = NodeId(2);
const OLD_LEADER: NodeId = NodeId(3);
const NEW_LEADER: NodeId = NodeId(4);
const WRITTEN: Produced = Produced {
    base: Offset(1),
    log_start: Offset(0),
    append_time: TimestampMs::NONE,
};

fn lead/*>set_leader*/(bench: &Bench, group: GroupId, node: NodeId) {
    let leader = Some(node);
    let epoch = LeaderEpoch(1);
    let leadership = Leadership { leader, epoch };
    bench
        .here
        .shard
        .with(|shard| shard.leaders_mut().set(group, leadership));
}

/// Replaces the topic `t` by a new one of the same name, led by [`NEW_LEADER`].
fn make_again/*>recreate_topic*/(bench: &Bench) {
    let group = GroupId(200);
    let created = TopicCreated {
        id: TopicId([4; 16]),
        name: "t".into(),
        partitions: vec![Partition {
            index: PartitionIndex(0),
            group,
            replicas: vec![member(NEW_LEADER.0)],
            moving: None,
        }],
        configs: Default::default(),
    };
    bench.here.shard.with(|shard| {
        if shard.image().topic(TOPIC).is_some() {
            for record in [Record::TopicDeleted(TOPIC), Record::TopicCreated(created)] {
                let _ = shard.image_mut().apply(&record);
            }
        }
    });
    lead(bench, group, NEW_LEADER);
}

fn job/*>abort_job*/() -> MarkJob {
    let mark = Mark {
        id: "id".into(),
        producer: Producer {
            id: ProducerId(5),
            epoch: ProducerEpoch(1),
        },
        protocol: Protocol::Epochs,
        committed: false,
        partitions: Partitions::from([("t".into(), BTreeSet::from([0]))]),
    };
    MarkJob {
        group: GroupId::default(),
        instance: 1,
        epoch: 1,
        mark,
    }
}

/// Checks that the marker reaches the new topic. The old topic's leader responds with
/// `old_outcome`. This node learns of the new topic when it sends a request to `trigger`.
fn check_marked(old_outcome: Result<Produced, Error>, trigger: NodeId) {
    check(4, move |bench| async move {
        bench.hear([Fresh::Complete]);
        // Confirm the start's updates for the silent second core, or this node would wait for it.
        for version in 1..=2 {
            bench
                .here
                .run(|shard, effects| applied(shard, CoreId(1), version, effects));
        }
        bench.learn(&[OLD_LEADER.0]);
        lead(&bench, GroupId::METADATA, CONTROLLER);
        let ended = Shared::new(None);
        let is_marked = Shared::new(false);
        let core = Rc::clone(&bench.here);
        let end = ended.clone();
        bench.here.rt.spawn(async move {
            let is_done = mark_all(&core, &job(), || true).await;
            end.with(|end| *end = Some(is_done));
        });
        let quorum = Quorum {
            leader: CONTROLLER,
            epoch: LeaderEpoch(1),
            high_watermark: 0,
            log_end: 0,
            voters: vec![CONTROLLER],
        };
        for _ in 0..100 {
            bench.here.rt.sleep(Duration::from_millis(1)).await;
            bench.answer(|node| {
                if node == trigger {
                    make_again(&bench);
                }
                is_marked.with(|is_marked| *is_marked |= node == NEW_LEADER);
                Some(match node {
                    CONTROLLER => PeerResponse::Quorum(Ok(quorum.clone()), None),
                    OLD_LEADER => PeerResponse::Produced(vec![old_outcome.clone()]),
                    _ => PeerResponse::Produced(vec![Ok(WRITTEN)]),
                })
            });
        }
        assert_eq!(ended.with(|ended| *ended), Some(true));
        assert!(is_marked.with(|is_marked| *is_marked));
    });
}

#[test]
fn a_marker_that_the_old_topic_refuses_goes_to_the_new_one() {
    check_marked(Err(Error::UnknownPartition), OLD_LEADER);
}

#[test]
fn a_marker_that_the_old_topic_takes_goes_to_the_new_one_too() {
    check_marked(Ok(WRITTEN), CONTROLLER);
}
