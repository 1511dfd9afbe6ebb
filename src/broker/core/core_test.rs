//! Tests how a core behaves when other cores and nodes do not respond.

use std::collections::BTreeSet;
use std::rc::Rc;

use std::time::Duration;

use corelog_base::{
    CoreId, GroupId, HardState, LeaderEpoch, LogIndex, LogStart, Member, NodeId, Offset,
    ProducerEpoch, ProducerId, Term, TimestampMs,
};
use corelog_cluster::{Image, LEVELS, Node, Record};
use corelog_consensus::{Consensus, In, LogSnapshot, Restored, Spec, StateLoss};
use corelog_coordinator::transactions::{Mark, Partitions, Protocol};
use corelog_coordinator::{Error as CoordinatorError, Kind, Request as CoordinatorRequest, groups, shares};
use corelog_partition::{Producers, Verified};
use corelog_record::{BatchBuilder, BatchHeader, Codec};

use super::core::LANE_CREDITS;
use super::jobs::{markers, rescue};
use super::testing::{Bench, check, grows, moved};
use super::{Core, inbox, write_markers};
use crate::api::{
    Acks, EndMarker, FetchPart, FetchRequest, Isolation, Leadership, MarkerEpoch, MarkerPart,
    PartitionKey, ProducePart, ProduceRequest, Source,
};
use crate::metadata::Fresh;
use crate::remote::Frame;
use crate::repair::{Driver, snapshot};
use crate::replica::condition::{Condition, Event};
use crate::shard::Shard;
use crate::status::leaders::LeaderNews;
use crate::step::effects::Effects;
use crate::step::job::{FlushJob, Flushed, InstallSnapshotJob, Job, MarkJob};
use crate::step::message::{Reply, Request};
use crate::{Broker, Error};

const SHORT: Duration = Duration::from_millis(1);

#[test]
fn a_request_to_a_silent_core_times_out() {
    check(1, |bench| async move {
        let core = &bench.here;
        for _ in 0..=LANE_CREDITS {
            let call = core.ask_within(CoreId(1), Request::Sizes, SHORT);
            assert!(matches!(call.await, Err(Error::TimedOut)));
        }
    });
}

/// The starting node's replica may be the one with the most records.
#[test]
fn a_node_that_starts_does_not_report_that_it_has_nothing() {
    check(3, |bench| async move {
        let has_replica = async |group| {
            let call = bench
                .here
                .ask_within(CoreId(0), Request::Remains(group), SHORT);
            match call.await {
                Ok(Reply::Remains(outcome)) => outcome.map(|replica| replica.is_some()),
                _ => panic!("the core must reply"),
            }
        };
        assert_eq!(has_replica(GroupId(100)).await, Err(Error::TimedOut));
        let (_, Spec { group, .. }) = bench.create_replicated("t");
        assert_eq!(has_replica(group).await, Ok(true));
        assert_eq!(has_replica(GroupId(102)).await, Ok(false));
        // This group belongs to another core, now that the node has more cores than before.
        assert_eq!(has_replica(GroupId(101)).await, Err(Error::TimedOut));
    });
}

/// Otherwise the node would serve a stale image forever, while the other nodes continue.
#[test]
fn a_node_that_was_alone_and_has_peers_now_ends_without_its_metadata() {
    check(1, |bench| async move {
        bench.here.shard.with(|shard| {
            let member = |node| Member {
                node: NodeId(node),
                id: node as u64,
            };
            let _ = shard.image_mut().apply(&Record::Voters(vec![member(1)]));
            let _ = shard.image_mut().apply(&Record::Learners(vec![member(2)]));
            let mut effects = Effects::default();
            shard.fail(GroupId::METADATA, "a disk", &mut effects);
            assert!(effects.fatal.is_some());
        });
    });
}

#[test]
fn markers_are_sent_to_all_nodes_at_once_and_for_seconds_only() {
    check(3, |bench| async move {
        let parts = bench.learn(&[2, 3]).into_iter().map(|key| MarkerPart {
            key,
            producer: ProducerId(5),
            epoch: ProducerEpoch(0),
            marker: EndMarker {
                committed: true,
                coordinator_epoch: 1,
            },
            rule: MarkerEpoch::AtLeast,
        });
        let started = bench.here.rt.now();
        let outcomes = write_markers(&bench.here, parts.collect()).await;
        assert_eq!(outcomes, [Err(Error::TimedOut), Err(Error::TimedOut)]);
        assert_eq!(bench.asked(), [NodeId(2), NodeId(3)]);
        let elapsed = bench.here.rt.now().since(started);
        assert!(elapsed < Duration::from_secs(6), "{elapsed:?}");
    });
}

/// Otherwise the coordinator would store that the transaction has ended in all partitions.
#[test]
fn a_node_that_stops_takes_no_partition_for_deleted() {
    check(3, |bench| async move {
        let mark = Mark {
            id: "id".into(),
            producer: corelog_coordinator::Producer {
                id: ProducerId(5),
                epoch: ProducerEpoch(0),
            },
            protocol: Protocol::Classic,
            committed: true,
            partitions: Partitions::from([("unheard-of".into(), BTreeSet::from([0]))]),
        };
        let job = MarkJob {
            group: Default::default(),
            instance: 1,
            epoch: 1,
            mark,
        };
        let core = bench.here.clone();
        bench.here.rt.spawn(async move {
            core.rt.sleep(Duration::from_secs(1)).await;
            core.gate.close().await;
        });
        assert!(markers::known_parts(&bench.here, &job).await.is_none());
    });
}

#[test]
fn a_request_that_waits_for_a_flush_fails_when_the_node_stops() {
    check(1, |bench| async move {
        let core = &bench.here;
        core.gate.close().await;
        let (to, receiver) = core.open_slot();
        let flushed = Flushed::Starts(vec![Ok(Offset(3))]);
        core.run(|_, effects| effects.jobs.push(Job::Flush(FlushJob { to, flushed })));
        let reply = core.answer(receiver, SHORT).await;
        assert!(matches!(reply, Ok(Reply::Trim(starts)) if starts == [Err(Error::Stopping)]));
    });
}

/// Another node may have taken over, and store newer offsets.
#[test]
fn a_coordinator_that_nobody_follows_serves_nothing_from_memory() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated(Kind::Groups.topic());
        let mut peer = Consensus::new(2, NodeId(2));
        let restored = Restored::default();
        let now = bench.here.rt.now();
        peer.step(now, In::Create { spec, restored }, &mut Vec::new());
        let broker = Broker(bench.here.clone());
        let list = async || {
            let request = CoordinatorRequest::Group(groups::Request::List(Default::default()));
            broker.coordinate_at(key, request, SHORT).await
        };
        let mut is_served = false;
        for _ in 0..1_000 {
            bench.answer_as(&mut peer);
            bench.here.rt.sleep(SHORT).await;
            is_served |= list().await.is_ok();
        }
        assert!(is_served && list().await.is_ok());
        bench.here.rt.sleep(Duration::from_millis(450)).await;
        assert_eq!(broker.leadership(key).leader, Some(NodeId(1)));
        assert_eq!(list().await, Err(CoordinatorError::TimedOut));
        // The reply is held back until this leader steps down.
        let request = CoordinatorRequest::Group(groups::Request::List(Default::default()));
        let outcome = broker.coordinate_at(key, request, Duration::from_secs(2));
        assert_eq!(outcome.await, Err(CoordinatorError::NotCoordinator));
    });
}

/// A newer leader may have records beyond the end of this log.
#[test]
fn a_leader_that_nobody_follows_does_not_report_where_the_log_ends() {
    check_end_is_withheld(Duration::from_millis(450), None);
}

/// The next leader doesn't wait for the end of the lease.
#[test]
fn a_leader_that_hands_over_does_not_report_where_the_log_ends() {
    check_end_is_withheld(Duration::ZERO, Some(2));
}

/// Checks that a fetch beyond the log end gets `NotLeader` once the followers have been silent for
/// `silence`, or a transfer to `successor` has begun.
fn check_end_is_withheld(silence: Duration, successor: Option<u64>) {
    check(3, move |bench| async move {
        let (key, spec) = bench.create_replicated("t");
        let mut peer = Consensus::new(2, NodeId(2));
        let restored = Restored::default();
        let now = bench.here.rt.now();
        peer.step(now, In::Create { spec, restored }, &mut Vec::new());
        let broker = Broker(bench.here.clone());
        let read = async || {
            let request = FetchRequest {
                source: Source::Leader,
                wait_max: Duration::ZERO,
                bytes_min: 0,
                bytes_max: 1,
                isolation: Isolation::Uncommitted,
                parts: vec![FetchPart {
                    key,
                    offset: Offset(1_000),
                    leader_epoch: None,
                    bytes_max: 1,
                }],
            };
            broker.fetch(request).await.remove(0).map(drop)
        };
        for _ in 0..1_000 {
            bench.answer_as(&mut peer);
            bench.here.rt.sleep(SHORT).await;
        }
        let outcome = read().await;
        assert!(
            matches!(outcome, Err(Error::OffsetOutOfRange { .. })),
            "{outcome:?}"
        );
        let group = bench.here.view(|view| view.group_of(key)).unwrap();
        let transfer = successor.map(|to| In::Transfer { group, to });
        bench.here.run(|_, effects| effects.inputs.extend(transfer));
        bench.here.rt.sleep(silence).await;
        assert_eq!(broker.leadership(key).leader, Some(NodeId(1)));
        let outcome = read().await;
        assert!(
            matches!(outcome, Err(Error::NotLeader { leader: None, .. })),
            "{outcome:?}"
        );
    });
}

/// A share fetch reads one partition after the other, and its acquired records stay locked for 30
/// s.
#[test]
fn a_lost_read_of_a_share_groups_position_fails_early() {
    check(3, |bench| async move {
        let partition = bench.learn(&[2])[0];
        let node = Node {
            id: NodeId(2),
            cores: 1,
            versions: LEVELS,
            ..Node::default()
        };
        bench.hear([Fresh::Records(vec![Record::Node(node)])]);
        let request = CoordinatorRequest::Share(shares::Request::Next(shares::Next {
            key: shares::Key {
                group: "g".into(),
                topic: partition.topic,
                partition: 0,
            },
            log_start: Offset(0),
        }));
        let started = bench.here.rt.now();
        let wait_max = Duration::from_secs(30);
        let broker = Broker(bench.here.clone());
        let outcome = broker.coordinate_at(partition, request, wait_max).await;
        assert_eq!(outcome, Err(CoordinatorError::NotCoordinator));
        assert_eq!(bench.asked(), [NodeId(2)]);
        assert!(bench.here.rt.now().since(started) < Duration::from_secs(5));
    });
}

/// While a replica is corrupt, the ISR must be accurate. `replica.lag.time.max.ms` would take 30 s.
#[test]
fn silent_replicas_soon_leave_the_isr_if_one_is_corrupt() {
    check(3, |bench| async move {
        let (_, spec) = bench.create_replicated("t");
        let core = &bench.here;
        let group = spec.group;
        let node = Node {
            id: NodeId(3),
            cores: 1,
            ..Node::default()
        };
        bench.hear([Fresh::Records(vec![Record::Node(node)])]);
        let peer = |node: i32| {
            let mut peer = Consensus::new(2, NodeId(node));
            let restored = Restored::default();
            let replica_id = node.unsigned_abs().into();
            let spec = Spec { me: replica_id, ..spec.clone() };
            peer.step(
                core.rt.now(),
                In::Create { spec, restored },
                &mut Vec::new(),
            );
            peer
        };
        let mut second = peer(2);
        let mut third = peer(3);
        let behind = || core.view(|view| view.status.behind(group).to_vec());
        for _ in 0..3_000 {
            bench.answer_as_all([(NodeId(2), &mut second), (NodeId(3), &mut third)]);
            core.rt.sleep(SHORT).await;
        }
        for is_corrupt in [false, true] {
            core.run(|_, effects| effects.inputs.push(In::Corrupt { group, is_corrupt }));
            for _ in 0..3_000 {
                bench.answer_as(&mut second);
                core.rt.sleep(SHORT).await;
            }
            let is_behind = behind().iter().any(|behind| behind.node == NodeId(3));
            assert_eq!(is_behind, is_corrupt);
        }
    });
}

/// New replicas may need hours to copy a large log, and have no vote until then.
#[test]
fn replicas_that_are_being_added_hold_up_no_coordinator() {
    check(3, |bench| async move {
        let (key, Spec { group, .. }) = bench.create_lone(Kind::Groups.topic());
        bench.hear([Fresh::Records(vec![grows()])]);
        bench.here.rt.sleep(Duration::from_secs(2)).await;
        assert_eq!(copies(&bench, group), 3);
        let request = CoordinatorRequest::Group(groups::Request::List(Default::default()));
        let broker = Broker(bench.here.clone());
        assert!(broker.coordinate_at(key, request, SHORT).await.is_ok());
    });
}

/// An acknowledgement by all voters is enough, even if `min.insync.replicas` is higher.
#[test]
fn replicas_that_are_being_added_hold_up_no_producer() {
    check(3, |bench| async move {
        let (key, Spec { group, .. }) = bench.create_lone("t");
        bench.here.rt.sleep(Duration::from_secs(1)).await;
        write_in_sync(&bench, key).await;
        bench.hear([Fresh::Records(vec![grows()])]);
        bench.here.rt.sleep(Duration::from_secs(2)).await;
        assert_eq!(copies(&bench, group), 3);
        write_in_sync(&bench, key).await;
    });
}

/// Produces one batch that needs `min.insync.replicas` replicas, and asserts that it succeeds.
async fn write_in_sync/*>produce_with_acks_all*/(bench: &Bench, key: PartitionKey) {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(1), None, None, &[]).unwrap();
    let batch = builder.finish();
    let part = ProducePart {
        key,
        verified: Verified::No,
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
    };
    let request = ProduceRequest {
        acks: Acks::InSync,
        timeout: Duration::from_secs(1),
        parts: vec![part],
    };
    let submitted = Broker(bench.here.clone()).submit_produce(request).await;
    let outcomes = submitted.outcomes().await;
    assert!(outcomes[0].is_ok(), "{outcomes:?}");
}

/// Returns the number of members in the Raft configuration of `group`.
fn copies/*>member_count*/(bench: &Bench, group: GroupId) -> usize {
    let configuration = |shard: &mut Shard| shard.view().consensus.configuration(group).cloned();
    let configuration = bench.here.shard.with(configuration);
    configuration.map_or(0, |configuration| configuration.members().len())
}

#[test]
fn a_replica_that_comes_back_takes_entries_though_the_one_before_had_failed() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_replicated("t");
        let core = &bench.here;
        core.shard
            .with(|shard| shard.conditions_mut().note(group, Event::Failed));
        bench.hear([Fresh::Records(vec![moved([4, 2, 3])])]);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert!(!core.view(|view| view.replicas.contains_key(&group)));
        bench.hear([Fresh::Records(vec![moved([11, 2, 3])])]);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(core.view(|view| view.replicas[&group].assigned.me), 11);
        assert_eq!(
            core.view(|view| view.conditions.of(group)),
            Condition::Serving
        );
    });
}

/// The snapshot would replace the log of the new replica, which is in use.
#[test]
fn a_replica_that_comes_back_is_left_alone_by_the_one_that_was_to_install_snapshot() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_replicated("t");
        let core = &bench.here;
        install_snapshot(core, group, 0, StateLoss::Nothing);
        core.rt.sleep(Duration::from_millis(500)).await;
        for members in [[4, 2, 3], [11, 2, 3]] {
            bench.hear([Fresh::Records(vec![moved(members)])]);
            core.rt.sleep(Duration::from_secs(1)).await;
        }
        core.rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(core.view(|view| view.replicas[&group].assigned.me), 11);
        assert_eq!(bench.asked(), [NodeId(2)]);
    });
}

#[test]
fn a_move_is_learned_from_a_snapshot_of_the_metadata_too() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_lone("t");
        let mut later = Image::default();
        let _ = later.apply(&bench.here.view(|view| view.image.snapshot()));
        let _ = later.apply(&grows());
        bench.hear([Fresh::Records(vec![later.snapshot()])]);
        bench.here.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(copies(&bench, group), 3);
    });
}

#[test]
fn a_partition_that_is_rebuilt_still_gets_its_replicas() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_lone(Kind::Groups.topic());
        bench.hear([Fresh::Records(vec![grows()])]);
        rescue::renew(&bench.here, group, Term(9)).await.unwrap();
        bench.here.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(copies(&bench, group), 3);
    });
}

/// Starts to install a snapshot at offset 50, sent by node 2 in term 3. The records from `offset`
/// on are copied first.
fn install_snapshot(core: &Rc<Core>, group: GroupId, offset: i64, state_loss: StateLoss) {
    let term = Term(3);
    let vote = 0;
    let commit = LogIndex(8);
    let job = InstallSnapshotJob {
        group,
        number: 1,
        leader: NodeId(2),
        hard_state: HardState { term, vote, commit },
        forgot: state_loss,
        beginning: LogSnapshot {
            start: LogStart {
                index: LogIndex(9),
                term_before: Term(2),
                offset: Offset(offset),
            },
            next_offset: Offset(50),
            state: Producers::default().checkpoint(),
            members: None,
        },
        is_detached: true,
        began: Default::default(),
        copied: Vec::new(),
    };
    core.run(|_, effects| effects.inputs.push(In::Remove { group }));
    core.repair(|cx| snapshot::receive(cx, job));
}

/// The replica may have acknowledged records beyond the snapshot too.
#[test]
fn a_replica_that_lost_records_is_still_recovering_after_a_snapshot() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_replicated("t");
        let core = &bench.here;
        install_snapshot(core, group, 50, StateLoss::Records);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert!(core.view(|view| view.conditions.of(group).is_recovering()));
    });
}

/// The next leader has files of its own, and its log may begin elsewhere.
#[test]
fn a_snapshot_is_abandoned_if_its_leader_has_changed_meanwhile() {
    check(3, |bench| async move {
        let (_, Spec { group, .. }) = bench.create_replicated("t");
        let core = &bench.here;
        install_snapshot(core, group, 0, StateLoss::Nothing);
        core.rt.sleep(Duration::from_millis(500)).await;
        assert_eq!(bench.asked(), [NodeId(2)]);
        assert_eq!(
            core.view(|view| view.conditions.of(group)),
            Condition::Serving
        );
        let leadership = Leadership {
            leader: Some(NodeId(3)),
            epoch: LeaderEpoch::of(Term(4)),
        };
        let frame = Frame::Leaders(vec![LeaderNews { group, leadership }]);
        inbox::peer_frame(core, NodeId(3), frame.encode().concat().into());
        core.rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(bench.asked(), [NodeId(2)]);
        // The replica accepts no entries until it receives another snapshot.
        assert_eq!(
            core.view(|view| view.conditions.of(group)),
            Condition::Corrupt
        );
    });
}
