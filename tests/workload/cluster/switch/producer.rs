//! Writes records, tombstones and transactions, and enters them in the ledger.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::Offset;
use corelog_client::TopicPartition;
use corelog_record::{BatchBuilder, Codec, OwnedRecord, ProducerState};
use corelog_rt::timeout;
use corelog_simkafka::{Acks, Connection, Partition, Produce, Producer, Transactional};

use super::ledger::{Ledger, known_topic};
use super::pair::{PATIENCE, Pair, RETRY_PAUSE_MS, Side};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(40);
/// The number of keys that are written again and again, and deleted.
const SHARED_KEYS: u64 = 6;

/// An open transaction at the primary, with one record.
pub(super) struct Transaction {
    producer: Producer,
    at: TopicPartition,
    record: OwnedRecord,
}

/// Writes a batch with shared keys to the primary, until it is acknowledged.
pub(super) async fn write(pair: &Pair, ledger: &mut Ledger, at: &TopicPartition) {
    let bed = &pair.bed;
    let mut records = Vec::from_iter((0..=bed.below(3)).map(|_| unique_record(pair)));
    for record in &mut records {
        record.key = Some(bed.below(SHARED_KEYS).to_string().into());
        record.value.take_if(|_| bed.chance(350));
    }
    write_all(pair, ledger, at, records).await;
}

/// Writes a record that replaces no other one. Such writes let segments close.
pub(super) async fn write_unique(pair: &Pair, ledger: &mut Ledger, at: &TopicPartition) {
    write_all(pair, ledger, at, vec![unique_record(pair)]).await;
}

/// Writes a tombstone for the key whose present value is the oldest.
pub(super) async fn delete_key(pair: &Pair, ledger: &mut Ledger, at: &TopicPartition) {
    let records = ledger.partition(at).records.values();
    let table = BTreeMap::from_iter(records.map(|record| (&record.key, record)));
    let present = table.into_values().filter(|record| record.value.is_some());
    if let Some(oldest) = present.min_by_key(|record| record.offset) {
        let tombstone = OwnedRecord {
            key: oldest.key.clone(),
            value: None,
            ..unique_record(pair)
        };
        write_all(pair, ledger, at, vec![tombstone]).await;
    }
}

/// Tries one write. An acknowledged record is owed, whichever cluster has taken it.
pub(super) async fn try_write(pair: &Pair, side: Side, ledger: &mut Ledger, at: &TopicPartition) {
    let mut records = [unique_record(pair)];
    if produce(pair, side, at, &mut records, None).await.is_some() {
        let [record] = records;
        ledger.acknowledge(at, record);
    }
}

impl Transaction {
    pub(super) async fn begin(
        pair: &Pair,
        ledger: &mut Ledger,
        at: TopicPartition,
    ) -> Option<Self> {
        let rt = &pair.bed.rt;
        let within = Transactional {
            id: rt.now().0.to_string(),
            has_epochs: true,
        };
        let initializing = async {
            let coordinator = coordinator(pair, &within).await?;
            coordinator
                .init_transactions(&within, TRANSACTION_TIMEOUT)
                .await?
                .told
                .ok()
        };
        let producer = timeout(rt, REQUEST_TIMEOUT, initializing).await.ok()??;
        pair.bed.tell(format!("begin a transaction in {at}"));
        let mut records = [unique_record(pair)];
        ledger.uncommitted_keys.extend(records[0].key.clone());
        produce(pair, pair.primary, &at, &mut records, Some(&producer)).await?;
        let [record] = records;
        Some(Self {
            producer,
            at,
            record,
        })
    }

    /// Commits or aborts.
    pub(super) async fn end(self, pair: &Pair, ledger: &mut Ledger) {
        let commits = pair.bed.chance(600);
        if commits {
            ledger
                .uncommitted_keys
                .retain(|key| Some(key) != self.record.key.as_ref());
        }
        let ending = async {
            let coordinator = coordinator(pair, &self.producer.within).await?;
            coordinator
                .end_transaction(&self.producer, commits)
                .await?
                .told
                .ok()
        };
        let has_ended = matches!(
            timeout(&pair.bed.rt, REQUEST_TIMEOUT, ending).await,
            Ok(Some(_))
        );
        pair.bed.tell(format!(
            "end the transaction: commits {commits}, succeeds {has_ended}"
        ));
        if commits && has_ended {
            ledger.acknowledge(&self.at, self.record);
        }
    }
}

async fn write_all(
    pair: &Pair,
    ledger: &mut Ledger,
    at: &TopicPartition,
    mut records: Vec<OwnedRecord>,
) {
    let deadline = pair.bed.rt.now() + PATIENCE;
    while produce(pair, pair.primary, at, &mut records, None)
        .await
        .is_none()
    {
        assert!(
            pair.bed.rt.now() < deadline,
            "unavailable: {at} takes no records"
        );
        pair.bed.sleep_ms(RETRY_PAUSE_MS).await;
    }
    for record in records {
        ledger.acknowledge(at, record);
    }
}

fn unique_record(pair: &Pair) -> OwnedRecord {
    let id = format!("{:016x}", pair.bed.rt.random());
    OwnedRecord {
        offset: Offset(0),
        timestamp: pair.bed.rt.wall(),
        value: Some(id.repeat(8).into()),
        key: Some(id.into()),
        headers: Vec::new(),
    }
}

/// Sends one batch, and gives the records their offsets. None if the outcome is unknown.
async fn produce(
    pair: &Pair,
    side: Side,
    at: &TopicPartition,
    records: &mut [OwnedRecord],
    producer: Option<&Producer>,
) -> Option<()> {
    let rt = &pair.bed.rt;
    let node = pair.bed.pick(pair.nodes(side))?;
    let partition = Partition {
        name: known_topic(&at.topic),
        topic: node
            .broker(0)?
            .image(|image| Some(image.topic_named(&at.topic)?.id))?,
        index: at.partition.0,
    };
    let request = Produce {
        acks: Acks::All,
        timeout: REQUEST_TIMEOUT,
        within: producer.map(|producer| producer.within.clone()),
        batches: vec![(partition, batch(records, producer))],
    };
    let send = async |address| {
        Some(
            Connection::open(rt, address)
                .await
                .ok()?
                .produce(&request)
                .await?
                .told[0],
        )
    };
    let sending = async {
        match send(node.address()).await? {
            Ok(offset) => Some(offset),
            Err(refusal) => send(refusal.leader?.1?).await?.ok(),
        }
    };
    let base = timeout(rt, REQUEST_TIMEOUT, sending).await.ok()??;
    tracing::info!(
        "==== {side:?}: {at} takes {} records at {base}",
        records.len()
    );
    for (index, record) in (0..).zip(records) {
        record.offset = base.plus(index);
    }
    Some(())
}

fn batch(records: &[OwnedRecord], producer: Option<&Producer>) -> Bytes {
    let mut batch = BatchBuilder::new(Codec::None);
    if let Some(producer) = producer {
        batch.transactional().producer(ProducerState {
            id: producer.id,
            epoch: producer.epoch,
            base_sequence: 0,
        });
    }
    for record in records {
        batch
            .push(
                record.timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                &[],
            )
            .expect("a small record fits");
    }
    batch.finish().freeze()
}

/// The first request creates the coordinator's topic, so this repeats it.
async fn coordinator(pair: &Pair, within: &Transactional) -> Option<Connection> {
    let node = pair.bed.pick(pair.nodes(pair.primary))?;
    let connection = Connection::open(&pair.bed.rt, node.address()).await.ok()?;
    loop {
        let found = connection.find_transaction_coordinator(&within.id).await?;
        pair.bed.sleep_ms(50).await;
        if let Ok(address) = found.told {
            return Connection::open(&pair.bed.rt, address).await.ok();
        }
    }
}
