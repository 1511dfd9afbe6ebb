//! Writes marked records, and reads them back from a single replica.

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

/// The most padding of a large record. Batches of such records take the bulk path, which bypasses
/// the journal.
const LARGE_BYTES/*>LARGE_PADDING_BYTES_MAX*/: u64 = 100_000;
const PRODUCE_WITHIN/*>PRODUCE_TIMEOUT*/: Duration = Duration::from_secs(1);
/// The number of transactions that [`abort_many`] aborts. A partition moves aborted transactions to
/// a file once it has more than 20,000.
const ABORTS/*>ABORT_COUNT*/: i64 = 21_000;
/// The number of transactions that are written and aborted together.
const ABORTS_AT_ONCE/*>ABORTS_PER_ROUND*/: i64 = 1_000;
const FETCH_BYTES_MAX: u64 = 1 << 20;

/// Builds a request with `acks=all` for one batch.
fn request/*>produce_request*/(key: PartitionKey, batch: BytesMut) -> ProduceRequest {
    ProduceRequest {
        acks: Acks::InSync,
        timeout: PRODUCE_WITHIN,
        parts: vec![part(key, batch, Verified::No)],
    }
}

/// Wraps a batch as one partition's part of a produce request.
fn part/*>produce_part*/(key: PartitionKey, batch: BytesMut, verified: Verified) -> ProducePart {
    ProducePart {
        key,
        verified,
        header: BatchHeader::parse(&batch).expect("the batch was just built"),
        batch,
    }
}

/// Tries once to write to a topic, and returns whether that is acknowledged. An internal topic is
/// written through its coordinator.
pub(super) async fn send/*>try_write*/(scenario: &Scene, topic: Topic) -> bool {
    if let Some(mirror) = scenario.mirror_of(topic) {
        return mirror.takes_records(scenario).await;
    }
    match topic {
        Topic::Offsets => groups::commit(scenario, Topic::Kept).await,
        Topic::Transactions => transactions::transact(scenario).await,
        Topic::Kept if scenario.notes.with(|notes| notes.is_heavy) => {
            send_padded(scenario, topic, LARGE_BYTES).await
        }
        _ => send_padded(scenario, topic, if scenario.chance(50) { 3000 } else { 200 }).await,
    }
}

/// Sends up to 3 MB in large batches, as fast as they are acknowledged.
pub(super) async fn burst/*>send_burst*/(scenario: &Scene, topic: Topic) {
    scenario.tell(format!("a burst for {topic:?}"));
    for _ in 0..10 + scenario.below(20) {
        if !send_padded(scenario, topic, LARGE_BYTES).await {
            return;
        }
    }
}

/// Returns whether any node acknowledges a record for a topic that is not in the ledger.
pub(super) async fn is_taken/*>is_writable*/(scenario: &Scene, topic: TopicId) -> bool {
    let key = PartitionKey {
        topic,
        partition: PartitionIndex(0),
    };
    for node in scenario.nodes.iter() {
        let mut builder = BatchBuilder::new(Codec::None);
        builder
            .push(scenario.rt.wall(), None, None, &[])
            .expect("a small record fits");
        let request = request(key, builder.finish());
        let produce = |broker: Handle| async move { broker.produce(request).await[0].is_ok() };
        if node.call(&scenario.rt, PATIENCE, produce).await == Some(true) {
            return true;
        }
    }
    false
}

/// Sends one batch without a producer id, and returns whether it is acknowledged.
async fn send_padded(scenario: &Scene, topic: Topic, padding_bytes_max: u64) -> bool {
    send_as(scenario, topic, ProducerState::NONE, padding_bytes_max).await
}

/// Sends one to three marked records to the topic's leader, and enters them in the ledger. Returns
/// whether the batch is acknowledged.
pub(super) async fn send_as/*>send_as_producer*/(
    scenario: &Scene,
    topic: Topic,
    producer: ProducerState,
    padding_bytes_max: u64,
) -> bool {
    let Some(leader) = scenario.leader(topic) else {
        return false;
    };
    let timestamp = TimestampMs(scenario.rt.wall().0 - topic.age_ms());
    let mut builder = BatchBuilder::new(Codec::None);
    let mut ids = Vec::new();
    builder.producer(producer);
    for _ in 0..1 + scenario.below(3) {
        let is_superseded = scenario.chance(400);
        let record = Record {
            is_superseded,
            ..Record::new(topic, scenario.rt.now())
        };
        let id = scenario.ledger.with(|ledger| ledger.send(record));
        // All superseded records share one key, so that compaction has something to remove.
        let key = if is_superseded { RecordId::MAX } else { id };

        let value = marks::value(id, scenario.below(padding_bytes_max) as usize);
        let pushed = builder.push(timestamp, Some(&key.to_le_bytes()), Some(&value), &[]);
        pushed.expect("a small record fits");
        ids.push(id);
    }
    let request = request(scenario.key(topic), builder.finish());
    let ledger = scenario.ledger.clone();
    let produce = |broker: Handle| async move {
        let produced = broker.produce(request).await.pop()?.ok()?;
        // Update the ledger on the broker's core, so that no fault can come between the
        // acknowledgement and its entry.
        for (offset, id) in (produced.base.0..).map(Offset).zip(ids) {
            ledger.with(|ledger| ledger.acknowledge(id, offset, broker.node()));
        }
        Some(())
    };
    leader.call(&scenario.rt, PATIENCE, produce).await == Some(Some(()))
}

/// Writes 1.5 MB of settings for an unused group, so that a replica of the metadata needs many
/// appends to catch up.
pub(super) async fn fill_metadata(scenario: &Scene) {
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
        match scenario.ask(request).await {
            Some(reply) => assert_eq!(reply, AdminReply::Done(vec![Ok(())])),
            None => return,
        }
    }
}

/// Aborts so many transactions that each replica has a `.aside` file. No coordinator takes part.
pub(super) async fn abort_many/*>abort_many_transactions*/(scenario: &Scene, topic: Topic) {
    let key = scenario.key(topic);
    let timestamp = scenario.rt.wall();
    let epoch = |round: i64| ProducerEpoch(round as i16);
    let batch = |id: ProducerId, round: i64| {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.transactional().producer(ProducerState {
            id,
            epoch: epoch(round),
            base_sequence: 0,
        });
        let pushed = builder.push(timestamp, Some(b""), Some(b"aborted"), &[]);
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
    let reserved = scenario.ask(AdminRequest::ReserveProducerIds);
    assert!(
        reserved.await.is_some(),
        "a healthy cluster reserves producer ids"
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
        let leader = scenario.leader(topic).expect("a healthy partition has a leader");
        let is_aborted = leader.call(&scenario.rt, 2 * PATIENCE, abort).await;
        assert_eq!(is_aborted, Some(true), "a healthy partition accepts markers");
    }
}

/// Reads a node's replica from its log start to its end, and returns the marked records by offset.
///
/// # Errors
/// If the node doesn't respond, or refuses a fetch. The text continues a sentence that begins with
/// the node.
///
/// # Panics
/// If a `read_committed` fetch exposes a record of an aborted transaction.
pub(super) async fn read/*>read_replica*/(
    scenario: &Scene,
    node: &Node,
    topic: Topic,
    isolation: Isolation,
) -> Result<BTreeMap<Offset, RecordId>, String> {
    let mut ids_by_offset = BTreeMap::new();
    let mut next = Offset(0);
    loop {
        let fetched = match fetch(scenario, node, topic, isolation, next).await {
            None => return Err(format!("is {:?}: {:?}", node.stage(), node.unready())),
            Some(Err(Error::OffsetOutOfRange { start, .. })) if start > next => {
                next = start;
                continue;
            }
            Some(Err(error)) => return Err(format!("refuses offset {next}: {error}")),
            Some(Ok(fetched)) => fetched,
        };
        let Some(end) = fetched.end().filter(|end| *end > next) else {
            return Ok(ids_by_offset);
        };
        for (offset, id) in visible(&fetched) {
            let node_id = node.id;
            let topic = topic.name();
            let may_see = id.is_some() || isolation == Isolation::Uncommitted;
            assert!(
                may_see,
                "aborted: node {node_id} serves offset {offset} of {topic}"
            );
            ids_by_offset.extend(id.map(|id| (offset, id)));
        }
        next = end;
    }
}

/// Sends one fetch to a node's replica, whether or not it leads. Returns `None` without a response.
pub(super) async fn fetch(
    scenario: &Scene,
    node: &Node,
    topic: Topic,
    isolation: Isolation,
    offset: Offset,
) -> Option<Result<Fetched, Error>> {
    let request = FetchRequest {
        source: Source::AnyCopy,
        isolation,
        wait_max: Duration::ZERO,
        bytes_min: 0,
        bytes_max: FETCH_BYTES_MAX,
        parts: vec![FetchPart {
            key: scenario.key(topic),
            offset,
            leader_epoch: None,
            bytes_max: FETCH_BYTES_MAX,
        }],
    };
    let fetch = |broker: Handle| async move { broker.fetch(request).await.pop() };
    node.call(&scenario.rt, PATIENCE, fetch).await.flatten()
}

/// Returns the offset and id of each record that a consumer would deliver from a fetch. A record
/// without an id belongs to an aborted transaction.
fn visible/*>visible_records*/(fetched: &Fetched) -> Vec<(Offset, Option<RecordId>)> {
    let transactions = fetched.aborted.iter().map(|aborted_range| (aborted_range.first, aborted_range.producer));
    let mut aborted = Aborted::new(transactions.collect());
    let bytes = fetched.batches.concat();
    let mut visible = Vec::new();
    for batch in batches(&bytes) {
        let (header, batch) = batch.expect("complete batches");
        let records = records(batch, 64 << 20).expect("a valid batch");
        let records: Vec<_> = records.iter().map(|record| record.expect("a valid record")).collect();
        let is_control = header.attributes.is_control();
        let control_key = records.first().and_then(|record| record.key).filter(|_| is_control);
        if !aborted.hides(&header, control_key) && !is_control {
            let id = |value: Option<&[u8]>| marks::in_bytes(value?).next();
            visible.extend(records.iter().map(|record| (record.offset, id(record.value))));
        }
    }
    visible
}
