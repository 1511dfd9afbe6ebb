//! Tests how a core behaves when other cores and nodes do not respond.

use std::collections::BTreeSet;
use std::rc::Rc;

use std::time::Duration;

use corelog_base::{
    CoreId, GroupId, HardState, LeaderEpoch, LogIndex, LogStart, NodeId, Offset, ProducerEpoch,
    ProducerId, RaftMember, Term, TimestampMs, TopicId,
};
use corelog_cluster::{MetadataImage, MetadataRecord, NodeRegistration, SUPPORTED_FEATURE_LEVELS};
use corelog_consensus::{
    Consensus, ConsensusInput, GroupSpec, LogSnapshot, RaftRole, RestoredRaftState, StateLoss,
};
use corelog_coordinator::transactions::{
    AddPartitionsParams, PendingMarkers, TxnPartitionSet, TxnProtocol, TxnRequest,
};
use corelog_coordinator::{
    CoordinatorKind, CoordinatorRequest, Error as CoordinatorError, ProducerIdAndEpoch, groups,
    shares,
};
use corelog_partition::{ProducerStates, TransactionVerification};
use corelog_record::{BatchBuilder, BatchHeader, Codec};

use super::core::CHANNEL_CREDITS;
use super::jobs::{markers, rescue};
use super::testing::{CoreFixture, check, grow_to_three_replicas, moved_to};
use super::{Core, inbox, write_markers};
use crate::api::{
    Acks, EndMarker, FetchPart, FetchRequest, FetchSource, Isolation, Leadership, MarkerEpochRule,
    MarkerPart, PartitionKey, ProducePart, ProduceRequest,
};
use crate::metadata::UpdateContent;
use crate::remote::{Frame, PeerResponse};
use crate::repair::{RepairDriver, snapshot};
use crate::replica::condition::{ConditionEvent, ReplicaCondition};
use crate::shard::Shard;
use crate::status::leaders::LeaderAnnouncement;
use crate::step::effects::Effects;
use crate::step::job::{DurableReply, FlushAndReplyJob, InstallSnapshotJob, Job, WriteMarkersJob};
use crate::step::message::{ShardReply, ShardRequest};
use crate::{Broker, Error};

const SHORT: Duration = Duration::from_millis(1);

#[test]
fn a_request_to_a_silent_core_times_out() {
    check(1, |bench| async move {
        let core = &bench.core;
        for _ in 0..=CHANNEL_CREDITS {
            let call = core.call(CoreId(1), ShardRequest::PartitionSizes, SHORT);
            assert!(matches!(call.await, Err(Error::TimedOut)));
        }
    });
}

/// The starting node's replica may be the one with the most records.
#[test]
fn a_node_that_starts_does_not_report_that_it_has_nothing() {
    check(3, |bench| async move {
        let has_replica = async |group| {
            let call = bench.core.call(CoreId(0), ShardRequest::RemainingReplica(group), SHORT);
            match call.await {
                Ok(ShardReply::RemainingReplica(outcome)) => {
                    outcome.map(|replica| replica.is_some())
                }
                _ => panic!("the core must reply"),
            }
        };

        assert_eq!(has_replica(GroupId(100)).await, Err(Error::TimedOut));

        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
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
        bench.core.shard.with(|shard| {
            let member = |node| RaftMember { node: NodeId(node), id: node as u64 };
            let _ = shard.image_mut().apply(&MetadataRecord::Voters(vec![member(1)]));
            let _ = shard.image_mut().apply(&MetadataRecord::Learners(vec![member(2)]));

            let mut effects = Effects::default();
            shard.fail_replica(GroupId::METADATA, "a disk", &mut effects);
            assert!(effects.fatal_error.is_some());
        });
    });
}

#[test]
fn markers_are_sent_to_all_nodes_at_once_and_for_seconds_only() {
    check(3, |bench| async move {
        let parts = bench.add_topic_led_by(&[2, 3]).into_iter().map(|key| MarkerPart {
            key,
            producer: ProducerId(5),
            epoch: ProducerEpoch(0),
            marker: EndMarker { committed: true, coordinator_epoch: 1 },
            epoch_rule: MarkerEpochRule::AtLeast,
        });

        let started = bench.core.rt.now();
        let outcomes = write_markers(&bench.core, parts.collect()).await;
        assert_eq!(outcomes, [Err(Error::TimedOut), Err(Error::TimedOut)]);
        assert_eq!(bench.called_nodes(), [NodeId(2), NodeId(3)]);
        let elapsed = bench.core.rt.now().since(started);
        assert!(elapsed < Duration::from_secs(6), "{elapsed:?}");
    });
}

/// Otherwise the coordinator would store that the transaction has ended in all partitions.
#[test]
fn a_node_that_stops_takes_no_partition_for_deleted() {
    check(3, |bench| async move {
        let mark = PendingMarkers {
            transactional_id: "id".into(),
            producer: ProducerIdAndEpoch { id: ProducerId(5), epoch: ProducerEpoch(0) },
            protocol: TxnProtocol::Classic,
            committed: true,
            partitions: TxnPartitionSet::from([("unheard-of".into(), BTreeSet::from([0]))]),
        };
        let job =
            WriteMarkersJob { group: Default::default(), instance: 1, coordinator_epoch: 1, mark };

        let core = bench.core.clone();
        bench.core.rt.spawn(async move {
            core.rt.sleep(Duration::from_secs(1)).await;
            core.gate.close().await;
        });

        assert!(markers::resolve_partitions(&bench.core, &job).await.is_none());
    });
}

#[test]
fn a_request_that_waits_for_a_flush_fails_when_the_node_stops() {
    check(1, |bench| async move {
        let core = &bench.core;
        core.gate.close().await;

        let (to, receiver) = core.open_slot();
        let flushed = DurableReply::LogStarts(vec![Ok(Offset(3))]);
        core.run(|_, effects| {
            effects.jobs.push(Job::FlushAndReply(FlushAndReplyJob { reply_to: to, reply: flushed }))
        });

        let reply = core.wait_for_reply(receiver, SHORT).await;
        assert!(matches!(reply, Ok(ShardReply::Trim(starts)) if starts == [Err(Error::Stopping)]));
    });
}

/// Another node may have taken over, and store newer offsets.
#[test]
fn a_coordinator_that_nobody_follows_serves_nothing_from_memory() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated(CoordinatorKind::Groups.topic());
        let mut peer = Consensus::new(2, NodeId(2));
        let restored = RestoredRaftState::default();
        let now = bench.core.rt.now();
        peer.step(now, ConsensusInput::Create { spec, restored }, &mut Vec::new());

        let broker = Broker(bench.core.clone());
        let list = async || {
            let request = CoordinatorRequest::Group(groups::GroupRequest::List(Default::default()));
            broker.call_coordinator_at(key, request, SHORT).await
        };

        let mut is_served = false;
        for _ in 0..1_000 {
            bench.step_peer(&mut peer);
            bench.core.rt.sleep(SHORT).await;
            is_served |= list().await.is_ok();
        }
        assert!(is_served && list().await.is_ok());

        bench.core.rt.sleep(Duration::from_millis(450)).await;
        assert_eq!(broker.leadership(key).leader, Some(NodeId(1)));
        assert_eq!(list().await, Err(CoordinatorError::TimedOut));

        // The reply is held back until this leader steps down.
        let request = CoordinatorRequest::Group(groups::GroupRequest::List(Default::default()));
        let outcome = broker.call_coordinator_at(key, request, Duration::from_secs(2));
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
        let restored = RestoredRaftState::default();
        let now = bench.core.rt.now();
        peer.step(now, ConsensusInput::Create { spec, restored }, &mut Vec::new());

        let broker = Broker(bench.core.clone());
        let read = async || {
            let request = FetchRequest {
                source: FetchSource::Leader,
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
            bench.step_peer(&mut peer);
            bench.core.rt.sleep(SHORT).await;
        }
        let outcome = read().await;
        assert!(matches!(outcome, Err(Error::OffsetOutOfRange { .. })), "{outcome:?}");

        let group = bench.core.view(|view| view.group_of(key)).unwrap();
        let transfer = successor.map(|to| ConsensusInput::TransferLeadership { group, to });
        bench.core.run(|_, effects| effects.consensus_inputs.extend(transfer));
        bench.core.rt.sleep(silence).await;
        assert_eq!(broker.leadership(key).leader, Some(NodeId(1)));

        let outcome = read().await;
        assert!(matches!(outcome, Err(Error::NotLeader { leader: None, .. })), "{outcome:?}");
    });
}

/// The successor may have become a candidate that can't flush its vote, and then knows no leader.
#[test]
fn a_leader_announces_itself_again_after_a_failed_transfer() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated("t");
        let group = spec.group;
        let node = NodeRegistration { id: NodeId(3), cores: 1, ..NodeRegistration::default() };
        bench.publish_metadata([UpdateContent::Records(vec![MetadataRecord::Node(node)])]);

        let mut peer = Consensus::new(2, NodeId(2));
        let restored = RestoredRaftState::default();
        peer.step(bench.core.rt.now(), ConsensusInput::Create { spec, restored }, &mut Vec::new());
        for _ in 0..1_000 {
            bench.step_peer(&mut peer);
            bench.core.rt.sleep(SHORT).await;
        }

        // Node 3 never responds.
        let broker = Broker(bench.core.clone());
        let leadership = broker.leadership(key);
        bench.core.rt.spawn(async move {
            assert!(!broker.transfer_leadership(key, NodeId(3)).await);
        });

        let announcement = Frame::Leaders(vec![LeaderAnnouncement { group, leadership }]);
        let mut is_announced = false;
        for _ in 0..1_000 {
            bench.step_peer(&mut peer);
            bench.core.rt.sleep(SHORT).await;
            is_announced |= bench.has_sent(NodeId(3), &announcement);
        }
        assert!(is_announced);
    });
}

/// A candidate starts over after each timeout, which says nothing new about the leader.
#[test]
fn a_candidate_keeps_the_leader_that_has_announced_itself_since() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated("t");
        let group = spec.group;
        let report_candidacy = || {
            let leaderless = Leadership { leader: None, epoch: LeaderEpoch(3) };
            bench.core.run(|shard, effects| {
                shard.handle_role_change(group, leaderless, RaftRole::Candidate, Offset(0), effects)
            });
        };
        report_candidacy();

        let leadership = Leadership { leader: Some(NodeId(2)), epoch: LeaderEpoch(2) };
        let frame = Frame::Leaders(vec![LeaderAnnouncement { group, leadership }]);
        inbox::handle_peer_frame(&bench.core, NodeId(2), frame.encode().concat().into());
        report_candidacy();

        assert_eq!(Broker(bench.core.clone()).leadership(key), leadership);
    });
}

/// A recovery that began below that epoch stayed invisible to the nodes that remembered it.
#[test]
fn a_node_that_connects_learns_the_last_epoch_of_a_partition_without_a_leader() {
    check(3, |bench| async move {
        let key = bench.add_topic_led_by(&[2])[0];
        let group = bench.core.view(|view| view.group_of(key)).unwrap();
        let leaderless = |epoch| {
            let leadership = Leadership { leader: None, epoch: LeaderEpoch(epoch) };
            Frame::Leaders(vec![LeaderAnnouncement { group, leadership }])
        };
        let receive = |node, frame: Frame| {
            inbox::handle_peer_frame(&bench.core, NodeId(node), frame.encode().concat().into());
        };

        receive(2, leaderless(1));
        let node = NodeRegistration { id: NodeId(3), cores: 1, ..NodeRegistration::default() };
        bench.publish_metadata([UpdateContent::Records(vec![MetadataRecord::Node(node)])]);
        bench.core.rt.sleep(Duration::from_secs(1)).await;
        assert!(bench.has_sent(NodeId(3), &leaderless(1)));

        receive(3, leaderless(900));
        assert_eq!(bench.core.shard.with(|shard| shard.highest_epoch(group)), LeaderEpoch(900));
        assert_eq!(Broker(bench.core.clone()).leadership(key).epoch, LeaderEpoch(1));
    });
}

/// A share fetch reads one partition after the other, and its acquired records stay locked for 30
/// s.
#[test]
fn a_lost_read_of_a_share_groups_position_fails_early() {
    check_lost_request_fails_early(|topic| {
        CoordinatorRequest::Share(shares::ShareStateRequest::NextOffset(shares::NextOffsetParams {
            key: shares::SharePartitionKey { group: "g".into(), topic, partition: 0 },
            log_start: Offset(0),
        }))
    });
}

/// The produced batch holds up its connection meanwhile, and with it a stop of the node.
#[test]
fn a_lost_addition_of_a_partition_to_a_transaction_fails_early() {
    check_lost_request_fails_early(|_| {
        CoordinatorRequest::Transaction(TxnRequest::AddPartitions(AddPartitionsParams {
            transactional_id: "payer".into(),
            producer: ProducerIdAndEpoch { id: ProducerId(1), epoch: ProducerEpoch(0) },
            protocol: TxnProtocol::EpochPerTransaction,
            partitions: TxnPartitionSet::new(),
        }))
    });
}

/// Sends a request to a coordinator on another node, which never responds.
fn check_lost_request_fails_early(request_for: fn(TopicId) -> CoordinatorRequest) {
    check(3, move |bench| async move {
        let partition = bench.add_topic_led_by(&[2])[0];
        let node = NodeRegistration {
            id: NodeId(2),
            cores: 1,
            supported_levels: SUPPORTED_FEATURE_LEVELS,
            ..NodeRegistration::default()
        };
        bench.publish_metadata([UpdateContent::Records(vec![MetadataRecord::Node(node)])]);

        let request = request_for(partition.topic);
        let started = bench.core.rt.now();
        let wait_max = Duration::from_secs(30);
        let broker = Broker(bench.core.clone());
        let outcome = broker.call_coordinator_at(partition, request, wait_max).await;

        assert_eq!(outcome, Err(CoordinatorError::NotCoordinator));
        assert_eq!(bench.called_nodes(), [NodeId(2)]);
        assert!(bench.core.rt.now().since(started) < Duration::from_secs(5));
    });
}

/// While a replica is corrupt, the ISR must be accurate. `replica.lag.time.max.ms` would take 30 s.
#[test]
fn silent_replicas_soon_leave_the_isr_if_one_is_corrupt() {
    check(3, |bench| async move {
        let (_, spec) = bench.create_replicated("t");
        let core = &bench.core;
        let group = spec.group;
        let node = NodeRegistration { id: NodeId(3), cores: 1, ..NodeRegistration::default() };
        bench.publish_metadata([UpdateContent::Records(vec![MetadataRecord::Node(node)])]);

        let peer = |node: i32| {
            let mut peer = Consensus::new(2, NodeId(node));
            let restored = RestoredRaftState::default();
            let replica_id = node.unsigned_abs().into();
            let spec = GroupSpec { replica_id, ..spec.clone() };
            peer.step(core.rt.now(), ConsensusInput::Create { spec, restored }, &mut Vec::new());
            peer
        };
        let mut second = peer(2);
        let mut third = peer(3);
        let behind = || core.view(|view| view.status.out_of_sync(group).to_vec());

        for _ in 0..3_000 {
            bench.step_peers([(NodeId(2), &mut second), (NodeId(3), &mut third)]);
            core.rt.sleep(SHORT).await;
        }

        for is_corrupt in [false, true] {
            core.run(|_, effects| {
                effects.consensus_inputs.push(ConsensusInput::Corrupt { group, is_corrupt })
            });
            for _ in 0..3_000 {
                bench.step_peer(&mut second);
                core.rt.sleep(SHORT).await;
            }

            let is_behind = behind().iter().any(|replica| replica.node == NodeId(3));
            assert_eq!(is_behind, is_corrupt);
        }
    });
}

/// New replicas may need hours to copy a large log, and have no vote until then.
#[test]
fn replicas_that_are_being_added_hold_up_no_coordinator() {
    check(3, |bench| async move {
        let (key, GroupSpec { group, .. }) =
            bench.create_single_replica(CoordinatorKind::Groups.topic());
        bench.publish_metadata([UpdateContent::Records(vec![grow_to_three_replicas()])]);
        bench.core.rt.sleep(Duration::from_secs(2)).await;
        assert_eq!(member_count(&bench, group), 3);

        let request = CoordinatorRequest::Group(groups::GroupRequest::List(Default::default()));
        let broker = Broker(bench.core.clone());
        assert!(broker.call_coordinator_at(key, request, SHORT).await.is_ok());
    });
}

/// An acknowledgement by all voters is enough, even if `min.insync.replicas` is higher.
#[test]
fn replicas_that_are_being_added_hold_up_no_producer() {
    check(3, |bench| async move {
        let (key, GroupSpec { group, .. }) = bench.create_single_replica("t");
        bench.core.rt.sleep(Duration::from_secs(1)).await;
        produce_with_acks_all(&bench, key).await;

        bench.publish_metadata([UpdateContent::Records(vec![grow_to_three_replicas()])]);
        bench.core.rt.sleep(Duration::from_secs(2)).await;
        assert_eq!(member_count(&bench, group), 3);
        produce_with_acks_all(&bench, key).await;
    });
}

/// Produces one batch that needs `min.insync.replicas` replicas, and asserts that it succeeds.
async fn produce_with_acks_all(bench: &CoreFixture, key: PartitionKey) {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(1), None, None, &[]).unwrap();
    let batch = builder.finish();

    let part = ProducePart {
        key,
        verified: TransactionVerification::Unverified,
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
    };
    let request =
        ProduceRequest { acks: Acks::InSync, timeout: Duration::from_secs(1), parts: vec![part] };

    let submitted = Broker(bench.core.clone()).submit_produce(request).await;
    let outcomes = submitted.outcomes().await;
    assert!(outcomes[0].is_ok(), "{outcomes:?}");
}

/// Returns the number of members in the Raft configuration of `group`.
fn member_count(bench: &CoreFixture, group: GroupId) -> usize {
    let configuration_of = |shard: &mut Shard| shard.view().consensus.configuration(group).cloned();
    let configuration = bench.core.shard.with(configuration_of);
    configuration.map_or(0, |configuration| configuration.members().len())
}

#[test]
fn a_replica_that_comes_back_takes_entries_though_the_one_before_had_failed() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
        let core = &bench.core;
        core.shard.with(|shard| shard.conditions_mut().apply(group, ConditionEvent::Failed));

        bench.publish_metadata([UpdateContent::Records(vec![moved_to([4, 2, 3])])]);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert!(!core.view(|view| view.replicas.contains_key(&group)));

        bench.publish_metadata([UpdateContent::Records(vec![moved_to([11, 2, 3])])]);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(core.view(|view| view.replicas[&group].assignment.replica_id), 11);
        assert_eq!(core.view(|view| view.conditions.get(group)), ReplicaCondition::Serving);
    });
}

/// The snapshot would replace the log of the new replica, which is in use.
#[test]
fn a_replica_that_comes_back_is_left_alone_by_the_one_that_was_to_install_snapshot() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
        let core = &bench.core;
        install_snapshot(core, group, 0, StateLoss::Nothing);
        core.rt.sleep(Duration::from_millis(500)).await;

        for members in [[4, 2, 3], [11, 2, 3]] {
            bench.publish_metadata([UpdateContent::Records(vec![moved_to(members)])]);
            core.rt.sleep(Duration::from_secs(1)).await;
        }
        core.rt.sleep(Duration::from_secs(10)).await;

        assert_eq!(core.view(|view| view.replicas[&group].assignment.replica_id), 11);
        assert_eq!(bench.called_nodes(), [NodeId(2)]);
    });
}

#[test]
fn a_move_is_learned_from_a_snapshot_of_the_metadata_too() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_single_replica("t");
        let mut later = MetadataImage::default();
        let _ = later.apply(&bench.core.view(|view| view.image.snapshot()));
        let _ = later.apply(&grow_to_three_replicas());

        bench.publish_metadata([UpdateContent::Records(vec![later.snapshot()])]);
        bench.core.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(member_count(&bench, group), 3);
    });
}

#[test]
fn a_partition_that_is_rebuilt_still_gets_its_replicas() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) =
            bench.create_single_replica(CoordinatorKind::Groups.topic());
        bench.publish_metadata([UpdateContent::Records(vec![grow_to_three_replicas()])]);

        rescue::reset_log(&bench.core, group, Term(9)).await.unwrap();
        bench.core.rt.sleep(Duration::from_secs(1)).await;
        assert_eq!(member_count(&bench, group), 3);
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
        snapshot_number: 1,
        leader: NodeId(2),
        hard_state: HardState { term, vote, commit },
        state_loss,
        snapshot: LogSnapshot {
            start: LogStart { index: LogIndex(9), term_before: Term(2), offset: Offset(offset) },
            next_offset: Offset(50),
            state: ProducerStates::default().checkpoint(),
            configuration_entry: None,
        },
        is_detached: true,
        started_at: Default::default(),
        copied_segments: Vec::new(),
    };

    core.run(|_, effects| effects.consensus_inputs.push(ConsensusInput::Remove { group }));
    core.repair(|cx| snapshot::receive(cx, job));
}

/// The replica may have acknowledged records beyond the snapshot too.
#[test]
fn a_replica_that_lost_records_is_still_recovering_after_a_snapshot() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
        let core = &bench.core;
        install_snapshot(core, group, 50, StateLoss::Records);
        core.rt.sleep(Duration::from_secs(1)).await;
        assert!(core.view(|view| view.conditions.get(group).is_recovering()));
    });
}

/// The next leader has files of its own, and its log may begin elsewhere.
#[test]
fn a_snapshot_is_abandoned_if_its_leader_has_changed_meanwhile() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
        let core = &bench.core;

        install_snapshot(core, group, 0, StateLoss::Nothing);
        core.rt.sleep(Duration::from_millis(500)).await;
        assert_eq!(bench.called_nodes(), [NodeId(2)]);
        assert_eq!(core.view(|view| view.conditions.get(group)), ReplicaCondition::Serving);

        let leadership = Leadership { leader: Some(NodeId(3)), epoch: LeaderEpoch::of(Term(4)) };
        let frame = Frame::Leaders(vec![LeaderAnnouncement { group, leadership }]);
        inbox::handle_peer_frame(core, NodeId(3), frame.encode().concat().into());
        core.rt.sleep(Duration::from_secs(10)).await;
        assert_eq!(bench.called_nodes(), [NodeId(2)]);
        // The replica accepts no entries until it receives another snapshot.
        assert_eq!(core.view(|view| view.conditions.get(group)), ReplicaCondition::Corrupt);
    });
}

#[test]
fn a_stop_does_not_wait_for_the_next_attempt_of_a_snapshot() {
    check(3, |bench| async move {
        let (_, GroupSpec { group, .. }) = bench.create_replicated("t");
        let core = &bench.core;
        install_snapshot(core, group, 0, StateLoss::Nothing);

        // After 70 seconds of refusals, the pause between two attempts has reached its maximum.
        for _ in 0..700 {
            core.rt.sleep(Duration::from_millis(100)).await;
            bench.respond_by_node(|_| Some(PeerResponse::Segment(Err(Error::TimedOut))));
        }
        assert_eq!(core.gate.pass_count(), 1);

        let started = core.rt.now();
        Broker(Rc::clone(core)).drain().await;
        let elapsed = core.rt.now().since(started);
        assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
    });
}
