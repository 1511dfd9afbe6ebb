//! Tests the contents of a core's samples, and how long sampling blocks the core.

use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use corelog_base::{GroupId, NodeId, PartitionIndex, TimestampMs};
use corelog_cluster::{MetadataRecord, NodeRegistration, PartitionRegistration, TopicCreated};
use corelog_consensus::{Consensus, ConsensusInput, ElectionReason, GroupSpec, RestoredRaftState};
use corelog_record::{BatchBuilder, BatchHeader, Codec};

use super::testing::{CoreFixture, NODE, TOPIC, check, member};
use crate::Broker;
use crate::api::{Acks, PartitionKey, ProducePart, ProduceRequest, TransactionVerification};
use crate::metadata::UpdateContent;
use crate::sample::{DegradedPartitions, RequestTiming, SLICE_STEPS};

const STEP: Duration = Duration::from_millis(1);

/// Registers nodes 1, 2 and 3 as the controller quorum.
fn register_three_voters(bench: &CoreFixture) {
    let nodes = (1..=3).map(|id| {
        MetadataRecord::Node(NodeRegistration {
            id: NodeId(id),
            cores: 1,
            ..NodeRegistration::default()
        })
    });
    for record in nodes.chain([MetadataRecord::Voters((1..=3).map(member).collect())]) {
        let _ = bench.core.shard.with(|shard| shard.image_mut().apply(&record));
    }
}

/// Lets node 2 respond to Raft messages for `millis` milliseconds.
async fn run_follower(bench: &CoreFixture, peer: &mut Consensus, millis: u32) {
    for _ in 0..millis {
        bench.core.rt.sleep(STEP).await;
        bench.step_peer(peer);
    }
}

/// Submits a timed batch of two records, and returns its size in bytes.
async fn submit_timed_batch(bench: &CoreFixture, key: PartitionKey) -> u64 {
    let mut builder = BatchBuilder::new(Codec::None);
    for _ in 0..2 {
        let value = Some(&[7; 500][..]);
        builder.push(TimestampMs(1), None, value, &[]).unwrap();
    }
    let batch = builder.finish();
    let bytes = batch.len() as u64;

    let request = ProduceRequest {
        acks: Acks::Commit,
        timeout: Duration::from_secs(1),
        parts: vec![ProducePart {
            key,
            verified: TransactionVerification::Unverified,
            header: BatchHeader::parse(&batch).unwrap(),
            batch,
        }],
    };
    let began = bench.core.rt.now();
    let timed = RequestTiming { weight: 1, received_at: began, handler_started_at: began };
    drop(Broker(bench.core.clone()).submit_timed(request, Some(timed)).await);
    bytes
}

/// Creates the consensus engine of node 2, with an empty replica of the group `spec`.
fn start_follower(bench: &CoreFixture, spec: GroupSpec) -> Consensus {
    let mut peer = Consensus::new(2, NodeId(2));
    let restored = RestoredRaftState::default();
    peer.step(bench.core.rt.now(), ConsensusInput::Create { spec, restored }, &mut Vec::new());
    peer
}

#[test]
fn a_follower_that_is_silent_lags_and_a_lost_quorum_shows_without_any_request() {
    check(3, |bench| async move {
        let (key, spec) = bench.create_replicated("t");
        let broker = Broker(bench.core.clone());
        let rt = bench.core.rt.clone();
        register_three_voters(&bench);
        let mut peer = start_follower(&bench, spec);

        while broker.leadership(key).leader != Some(NODE) {
            run_follower(&bench, &mut peer, 1).await;
        }
        run_follower(&bench, &mut peer, 50).await;
        let elections = broker.sample().await.elections;
        assert_eq!(elections, [(ElectionReason::Start, 1)].into());

        let mut bytes = 0;
        for _ in 0..100 {
            bytes += submit_timed_batch(&bench, key).await;
            // The follower responds well after the leader's flush.
            rt.sleep(20 * STEP).await;
            run_follower(&bench, &mut peer, 3).await;
        }

        let sample = broker.sample().await;
        let traffic = sample.replicas[0].traffic;
        assert_eq!((traffic.in_bytes, traffic.written_bytes), (bytes, bytes));
        assert_eq!((traffic.in_batches, traffic.in_records), (100, 200));
        assert_eq!(sample.commits.len(), 100);

        for commit in &sample.commits {
            let total = commit.flush + commit.replication;
            assert!(!commit.flush.is_zero() && commit.replication > commit.flush);
            assert!((20 * STEP..25 * STEP).contains(&total), "{commit:?}");
        }
        assert!(sample.flushes.durations.len() >= 100);

        assert_eq!(sample.follower_lags.keys().collect::<Vec<_>>(), [&NodeId(3)]);
        let lag = sample.follower_lags[&NodeId(3)];
        assert!((bytes * 9 / 10..bytes * 12 / 10).contains(&lag.bytes), "{lag:?}");
        assert!((2300 * STEP..2500 * STEP).contains(&lag.time), "{lag:?}");

        broker.set_peer_reachable(NodeId(3), false);
        let sample = broker.sample().await;
        assert_eq!(sample.replicas[0].traffic.in_bytes, 0);
        let cluster = sample.cluster.unwrap();
        // The topic's `min.insync.replicas` requires all replicas.
        let mut degraded = DegradedPartitions { offline: 0, under_replicated: 1, below_min_isr: 1 };
        assert_eq!((cluster.has_quorum, cluster.leader_count), (true, 1));
        assert_eq!(cluster.degraded[&TOPIC], degraded);

        broker.set_peer_reachable(NodeId(2), false);
        rt.sleep(100 * STEP).await;
        let cluster = broker.sample().await.cluster.unwrap();
        degraded.offline = 1;
        degraded.under_replicated = 0;
        assert_eq!((cluster.has_quorum, cluster.controller), (false, None));
        assert_eq!((cluster.degraded[&TOPIC], cluster.leader_count), (degraded, 0));
        assert_eq!(cluster.unreachable[&NodeId(2)].as_millis(), 100);
        assert_eq!(cluster.out_of_sync, [(NodeId(2), 1), (NodeId(3), 1)].into());
    });
}

/// Work is counted by lookups, of which each replica and each partition needs at least one.
#[test]
fn a_sample_of_ten_thousand_partitions_holds_the_core_for_short_slices_only() {
    const PARTITIONS: i32 = 10_000;
    check(1, |bench| async move {
        let partitions = (0..PARTITIONS).map(|index| PartitionRegistration {
            index: PartitionIndex(index),
            // All on this core.
            group: GroupId(100 + 2 * u64::from(index.unsigned_abs())),
            replicas: vec![member(1)],
            moving: None,
        });
        let created = MetadataRecord::TopicCreated(TopicCreated {
            id: TOPIC,
            name: "t".into(),
            partitions: partitions.collect(),
            configs: Default::default(),
        });
        bench.publish_metadata([UpdateContent::Complete, UpdateContent::Records(vec![created])]);

        let broker = Broker(bench.core.clone());
        let mut sampling = pin!(broker.sample());
        let mut total_lookups = 0;
        let sample = loop {
            let before = corelog_base::id_map_lookups();
            let polled = sampling.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            let lookups = corelog_base::id_map_lookups() - before;
            assert!(lookups <= 3 * SLICE_STEPS as u64, "{lookups} in one slice");
            total_lookups += lookups;
            if let Poll::Ready(sample) = polled {
                break sample;
            }
        };

        assert_eq!(sample.replicas.len(), PARTITIONS as usize);
        assert!(total_lookups >= 2 * PARTITIONS as u64, "{total_lookups}");
    });
}
