//! Producers, and a reader of one replica.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{Offset, PartitionIndex, ProducerEpoch, ProducerId, TimestampMs, TopicId};
use corelog_broker::{
    Acks, AdminReply, AdminRequest, EndMarker, Error, FetchPart, FetchRequest, Fetched, Isolation,
    MarkerEpoch, MarkerPart, PartitionKey, ProducePart, ProduceRequest, Source, Verified,
};
use corelog_cluster::{ConfigChange, ConfigOperation, ConfigResource};
use corelog_record::{Aborted, BatchBuilder, BatchHeader, Codec, ProducerState, batches, records};

use super::ledger::Record;
use super::marks::{self, RecordId};
use super::scene::{PATIENCE, Scene};
use super::topics::Topic;
use super::{groups, transactions};
use crate::cluster::node::{Handle, Node};

/// Batches of such records are written around the journal.
const LARGE_BYTES: u64 = 100_000;
const PRODUCE_WITHIN: Duration = Duration::from_secs(1);
/// A partition puts aborted transactions into a file once it has more than 20,000.
const ABORTS: i64 = 21_000;
const ABORTS_AT_ONCE: i64 = 1_000;

fn request(key: PartitionKey, batch: BytesMut) -> ProduceRequest {
    ProduceRequest {
        acks: Acks::InSync,
        timeout: PRODUCE_WITHIN,
        parts: vec![part(key, batch, Verified::No)],
    }
}

fn part(key: PartitionKey, batch: BytesMut, verified: Verified) -> ProducePart {
    ProducePart {
        key,
        verified,
        header: BatchHeader::parse(&batch).expect("it was just built"),
        batch,
    }
}

/// Sends one batch, once. True if it is acknowledged.
pub(super) async fn send(scene: &Scene, topic: Topic) -> bool {
    if let Some(mirror) = scene.mirror_of(topic) {
        return mirror.takes_records(scene).await;
    }
    match topic {
        Topic::Offsets => groups::commit(scene, Topic::Kept).await,
        Topic::Transactions => transactions::transact(scene).await,
        Topic::Kept if scene.notes.with(|notes| notes.is_heavy) => {
            send_padded(scene, topic, LARGE_BYTES).await
        }
        _ => send_padded(scene, topic, if scene.chance(50) { 3000 } else { 200 }).await,
    }
}

/// Sends up to 3 MB in large batches, as fast as they are acknowledged.
pub(super) async fn burst(scene: &Scene, topic: Topic) {
    scene.tell(format!("a burst for {topic:?}"));
    for _ in 0..10 + scene.below(20) {
        if !send_padded(scene, topic, LARGE_BYTES).await {
            return;
        }
    }
}

/// Whether any node acknowledges a record of a topic that the ledger doesn't know.
pub(super) async fn is_taken(scene: &Scene, topic: TopicId) -> bool {
    let key = PartitionKey {
        topic,
        partition: PartitionIndex(0),
    };
    for node in scene.nodes.iter() {
        let mut builder = BatchBuilder::new(Codec::None);
        builder
            .push(scene.rt.wall(), None, None, &[])
            .expect("a small record fits");
        let request = request(key, builder.finish());
        let produce = |broker: Handle| async move { broker.produce(request).await[0].is_ok() };
        if node.call(&scene.rt, PATIENCE, produce).await == Some(true) {
            return true;
        }
    }
    false
}

async fn send_padded(scene: &Scene, topic: Topic, padding_bytes: u64) -> bool {
    send_as(scene, topic, ProducerState::NONE, padding_bytes).await
}

pub(super) async fn send_as(
    scene: &Scene,
    topic: Topic,
    producer: ProducerState,
    padding_bytes: u64,
) -> bool {
    let Some(leader) = scene.leader(topic) else {
        return false;
    };
    let time = TimestampMs(scene.rt.wall().0 - topic.age_ms());
    let mut builder = BatchBuilder::new(Codec::None);
    let mut ids = Vec::new();
    builder.producer(producer);
    for _ in 0..1 + scene.below(3) {
        let is_superseded = scene.chance(400);
        let record = Record {
            is_superseded,
            ..Record::new(topic, scene.rt.now())
        };
        let id = scene.ledger.with(|ledger| ledger.send(record));
        let key = if is_superseded { RecordId::MAX } else { id };

        let value = marks::value(id, scene.below(padding_bytes) as usize);
        let pushed = builder.push(time, Some(&key.to_le_bytes()), Some(&value), &[]);
        pushed.expect("a small record fits");
        ids.push(id);
    }
    let request = request(scene.key(topic), builder.finish());
    let ledger = scene.ledger.clone();
    let produce = |broker: Handle| async move {
        let produced = broker.produce(request).await.pop()?.ok()?;
        // The ledger hears it on the broker's core, so that no fault comes in between.
        for (offset, id) in (produced.base.0..).map(Offset).zip(ids) {
            ledger.with(|ledger| ledger.acknowledge(id, offset, broker.node()));
        }
        Some(())
    };
    leader.call(&scene.rt, PATIENCE, produce).await == Some(Some(()))
}

/// Writes 1.5 MB of settings for a group that nobody uses, so that a replica of the metadata needs many appends to catch up.
pub(super) async fn fill_metadata(scene: &Scene) {
    for round in 0..50 {
        let change = ConfigChange {
            name: "consumer.session.timeout.ms".into(),
            operation: ConfigOperation::Set,
            value: Some((50_000 + round).to_string()),
        };
        let request = AdminRequest::AlterConfigs {
            resources: vec![(ConfigResource::Group("g".repeat(30_000)), vec![change])],
            replace: false,
            validate_only: false,
        };
        match scene.ask(request).await {
            Some(reply) => assert_eq!(reply, AdminReply::Done(vec![Ok(())])),
            None => return,
        }
    }
}

/// Aborts so many transactions that each replica has a `.aside` file. No coordinator takes part.
pub(super) async fn abort_many(scene: &Scene, topic: Topic) {
    let key = scene.key(topic);
    let time = scene.rt.wall();
    let epoch = |round: i64| ProducerEpoch(round as i16);
    let batch = |id: ProducerId, round: i64| {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.transactional().producer(ProducerState {
            id,
            epoch: epoch(round),
            base_sequence: 0,
        });
        let pushed = builder.push(time, Some(b""), Some(b"aborted"), &[]);
        pushed.expect("a small record fits");
        part(key, builder.finish(), Verified::ByEpoch)
    };
    let marker = |producer: ProducerId, round: i64| MarkerPart {
        key,
        producer,
        epoch: epoch(round + 1),
        marker: EndMarker {
            committed: false,
            coordinator_epoch: 0,
        },
        rule: MarkerEpoch::Above,
    };
    let producers = || (0..ABORTS_AT_ONCE).map(ProducerId);
    let reserved = scene.ask(AdminRequest::ReserveProducerIds);
    assert!(
        reserved.await.is_some(),
        "a sound cluster gives producer ids"
    );
    for round in 0..ABORTS / ABORTS_AT_ONCE {
        let request = ProduceRequest {
            acks: Acks::InSync,
            timeout: PATIENCE,
            parts: producers().map(|id| batch(id, round)).collect(),
        };
        let markers: Vec<_> = producers().map(|id| marker(id, round)).collect();
        let abort = |broker: Handle| async move {
            broker.produce(request).await;
            broker
                .write_markers(markers)
                .await
                .iter()
                .all(Result::is_ok)
        };
        let leader = scene.leader(topic).expect("a sound partition has a leader");
        let is_aborted = leader.call(&scene.rt, 2 * PATIENCE, abort).await;
        assert_eq!(is_aborted, Some(true), "a sound partition takes markers");
    }
}

/// What a reader gets from the replica of one node, from its log start to its end.
///
/// # Errors
/// Why the node doesn't give it, in words.
///
/// # Panics
/// If a reader of committed records gets one of an aborted transaction.
pub(super) async fn read(
    scene: &Scene,
    machine: &Node,
    topic: Topic,
    isolation: Isolation,
) -> Result<BTreeMap<Offset, RecordId>, String> {
    let mut found = BTreeMap::new();
    let mut next = Offset(0);
    loop {
        let fetched = match fetch(scene, machine, topic, isolation, next).await {
            None => return Err(format!("is {:?}: {:?}", machine.stage(), machine.unready())),
            Some(Err(Error::OffsetOutOfRange { start, .. })) if start > next => {
                next = start;
                continue;
            }
            Some(Err(error)) => return Err(format!("refuses offset {next}: {error}")),
            Some(Ok(fetched)) => fetched,
        };
        let Some(end) = fetched.end().filter(|end| *end > next) else {
            return Ok(found);
        };
        for (offset, id) in visible(&fetched) {
            let node = machine.id;
            let topic = topic.name();
            let may_see = id.is_some() || isolation == Isolation::Uncommitted;
            assert!(
                may_see,
                "aborted: node {node} serves offset {offset} of {topic}"
            );
            found.extend(id.map(|id| (offset, id)));
        }
        next = end;
    }
}

/// One fetch from the replica of one node. None without an answer.
pub(super) async fn fetch(
    scene: &Scene,
    machine: &Node,
    topic: Topic,
    isolation: Isolation,
    offset: Offset,
) -> Option<Result<Fetched, Error>> {
    let request = FetchRequest {
        source: Source::AnyCopy,
        isolation,
        wait_max: Duration::ZERO,
        bytes_min: 0,
        bytes_max: 1 << 20,
        parts: vec![FetchPart {
            key: scene.key(topic),
            offset,
            leader_epoch: None,
            bytes_max: 1 << 20,
        }],
    };
    let fetch = |broker: Handle| async move { broker.fetch(request).await.pop() };
    machine.call(&scene.rt, PATIENCE, fetch).await.flatten()
}

/// The records that a client shows. One without a mark was aborted.
fn visible(fetched: &Fetched) -> Vec<(Offset, Option<RecordId>)> {
    let named = fetched.aborted.iter().map(|one| (one.first, one.producer));
    let mut aborted = Aborted::new(named.collect());
    let bytes = fetched.batches.concat();
    let mut visible = Vec::new();
    for batch in batches(&bytes) {
        let (header, batch) = batch.expect("whole batches");
        let records = records(batch, 64 << 20).expect("a sound batch");
        let records: Vec<_> = records.iter().map(|r| r.expect("a sound record")).collect();
        let is_control = header.attributes.is_control();
        let mark = records.first().and_then(|r| r.key).filter(|_| is_control);
        if !aborted.hides(&header, mark) && !is_control {
            let id = |value: Option<&[u8]>| marks::in_bytes(value?).next();
            visible.extend(records.iter().map(|r| (r.offset, id(r.value))));
        }
    }
    visible
}
