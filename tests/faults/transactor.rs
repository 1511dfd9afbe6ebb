//! A transactional producer that duplicates and delays its requests.
//!
//! It builds Kafka's requests itself, because a client library would send each one once and in
//! order. Any request may be repeated up to [`LATE_MAX`] later, when its transaction has ended and
//! later ones have begun. The response to such a duplicate is ignored.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use corelog_base::{NodeId, PartitionIndex, ProducerEpoch, ProducerId, Random, TimestampMs};
use corelog_client::{AnyRequest, Client, Reply, TopicFilter};
use corelog_record::{BatchBuilder, Codec, ProducerState};
use corelog_wire::kafka::{
    EndTxnRequest, EndTxnResponse, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse,
    InitProducerIdRequest, InitProducerIdResponse, PartitionProduceData, ProduceRequest,
    ProduceResponse, TopicProduceData,
};
use tokio::sync::watch;

use crate::value::bytes_of;
use crate::{Acks, Bench, Kind, Op, Place, pause};

const LATE_MAX/*>DUPLICATE_DELAY_MAX*/: Duration = Duration::from_secs(4);
/// The chance that an attempt is sent again later.
const TWICE_PER_MILLE/*>DUPLICATE_PER_MILLE*/: u64 = 300;
/// The chance that a transaction whose writes succeeded is committed and not aborted.
const COMMIT_PER_MILLE: u64 = 700;
/// How long one request is retried.
const TRIES_FOR/*>RETRY_TIMEOUT*/: Duration = Duration::from_secs(60);
const TRY_EVERY/*>RETRY_BACKOFF*/: Duration = Duration::from_millis(20);
const ANSWER_WITHIN/*>RESPONSE_TIMEOUT*/: Duration = Duration::from_secs(2);
const BATCHES_MAX/*>BATCHES_PER_TRANSACTION_MAX*/: u64 = 5;
const RECORDS_MAX/*>RECORDS_PER_BATCH_MAX*/: u64 = 4;
const TRANSACTION_TIMEOUT_MS: i32 = 20_000;
/// The key type of FindCoordinator for a transactional id.
const KEY_TYPE_TRANSACTION: i8 = 1;

/// The error code of a failed request. `None` means that the request's outcome is unknown.
type Refused/*>RequestError*/ = Option<ErrorCode>;

/// A request of the transaction protocol, which may be sent again at any time.
trait Request/*>RepeatableRequest*/: Clone + Send + Sync + 'static {
    type Answer/*>Response*/: Send;
    /// Looks up the responsible node, and sends the request to it once.
    fn ask/*>send*/(&self, client: &Way) -> impl Future<Output = Result<Self::Answer, Refused>> + Send;
}

/// A client, with the topic and the transactional id that its requests name.
#[derive(Clone)]
struct Way/*>TransactionClient*/ {
    client/*>kafka*/: Client,
    topic: String,
    transactional_id: String,
}

/// The producer id and epoch of one transaction. The coordinator bumps the epoch for the next one
/// (KIP-890).
#[derive(Clone, Copy)]
struct Identity/*>ProducerIdentity*/ {
    id: i64,
    epoch: i16,
}

/// An InitProducerId request, which also ends any transaction that the producer has left open.
#[derive(Clone)]
struct Begin/*>InitProducer*/;

/// A Produce request with one transactional batch.
#[derive(Clone)]
struct Write/*>ProduceBatch*/ {
    partition: i32,
    batch: Bytes,
}

/// An EndTxn request, which commits or aborts.
#[derive(Clone)]
struct End/*>EndTransaction*/ {
    identity: Identity,
    commit: bool,
}

impl Way {
    /// Sends a request to `node` once, in `version_min` or a later version.
    async fn call(
        &self,
        node: NodeId,
        version_min: i16,
        request: &dyn AnyRequest,
    ) -> Result<Reply, Refused> {
        let versions = version_min..=i16::MAX;
        let result = self
            .client
            .call_node(node, versions, request, ANSWER_WITHIN)
            .await;
        result.map_err(|error| error.code())
    }

    /// Looks up the coordinator of the transactional id.
    async fn coordinator/*>find_coordinator*/(&self) -> Result<NodeId, Refused> {
        let metadata = self.client.metadata(TopicFilter::None).await;
        let metadata = metadata.map_err(|error| error.code())?;
        let any_broker = metadata.brokers.keys().next().ok_or(None)?;
        let key = self.transactional_id.as_str();
        let request = FindCoordinatorRequest {
            key,
            key_type: KEY_TYPE_TRANSACTION,
            coordinator_keys: vec![key].into(),
        };
        // Version 4 is the first that returns a list of coordinators.
        let reply = self.call(*any_broker, 4, &request).await?;
        let response: FindCoordinatorResponse<'_> = reply.read().map_err(|_| None)?;
        let coordinator = response.coordinators.first().ok_or(None)?;
        good(coordinator.error_code)?;
        Ok(NodeId(coordinator.node_id))
    }
}

fn good/*>check_error_code*/(code: ErrorCode) -> Result<(), Refused> {
    if code.is_none() {
        Ok(())
    } else {
        Err(Some(code))
    }
}

impl Request for Begin {
    type Answer = Identity;

    async fn ask(&self, client: &Way) -> Result<Identity, Refused> {
        let request = InitProducerIdRequest {
            transactional_id: Some(&client.transactional_id),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let reply = client.call(client.coordinator().await?, 0, &request).await?;
        let response: InitProducerIdResponse = reply.read().map_err(|_| None)?;
        good(response.error_code)?;
        Ok(Identity {
            id: response.producer_id,
            epoch: response.producer_epoch,
        })
    }
}

impl Request for Write {
    /// The base offset, or `None` if the broker rejected the batch as a duplicate.
    type Answer = Option<i64>;

    async fn ask(&self, client: &Way) -> Result<Option<i64>, Refused> {
        let names = [client.topic.as_str()];
        let metadata = client.client.metadata(TopicFilter::Named(&names)).await;
        let metadata = metadata.map_err(|error| error.code())?;
        let topic = metadata.topics.get(&client.topic).ok_or(None)?;
        let partition = topic.partitions.get(&PartitionIndex(self.partition));
        let leader = partition.and_then(|partition| partition.leader).ok_or(None)?;
        let data = PartitionProduceData {
            index: self.partition,
            records: self.batch.clone().into(),
        };
        let request = ProduceRequest {
            transactional_id: Some(&client.transactional_id),
            acks: -1,
            timeout_ms: i32::try_from(ANSWER_WITHIN.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: &client.topic,
                topic_id: topic.id,
                partition_data: vec![data].into(),
            }]
            .into(),
        };
        // From version 12 on, a produce request adds its partition to the transaction.
        let reply = client.call(leader, 12, &request).await?;
        let response: ProduceResponse<'_> = reply.read().map_err(|_| None)?;
        let topic = response.responses.first().ok_or(None)?;
        let partition = topic.partition_responses.first().ok_or(None)?;
        if partition.error_code == ErrorCode::DUPLICATE_SEQUENCE_NUMBER {
            return Ok(None);
        }
        good(partition.error_code)?;
        Ok(Some(partition.base_offset))
    }
}

impl Request for End {
    /// The producer id and epoch for the next transaction.
    type Answer = Identity;

    async fn ask(&self, client: &Way) -> Result<Identity, Refused> {
        let request = EndTxnRequest {
            transactional_id: &client.transactional_id,
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            committed: self.commit,
        };
        // From version 5 on, the response has the next producer id and epoch.
        let reply = client.call(client.coordinator().await?, 5, &request).await?;
        let response: EndTxnResponse = reply.read().map_err(|_| None)?;
        good(response.error_code)?;
        Ok(Identity {
            id: response.producer_id,
            epoch: response.producer_epoch,
        })
    }
}

/// Runs random transactions, duplicates some of their requests, and records them in a history.
pub(crate) struct Transactor/*>TransactionalWriter*/ {
    bench/*>topic*/: Bench,
    way/*>client*/: Way,
    /// This producer's number in the history.
    process: u32,
    random: Random,
    /// The identity for the next transaction. `None` at first, and after a transaction whose
    /// outcome is unknown.
    identity: Option<Identity>,
    values/*>record_count*/: u64,
    transactions/*>transaction_count*/: u64,
}

impl Transactor {
    pub(crate) fn new(topic: Bench, kafka: Client, seed: u64) -> Self {
        let process = topic.process();
        let client = Way {
            client: kafka,
            topic: topic.topic.clone(),
            transactional_id: format!("{}-{process}", topic.topic),
        };
        Self {
            bench: topic,
            way: client,
            process,
            random: Random::new(seed),
            identity: None,
            values: 0,
            transactions: 0,
        }
    }

    /// Runs one transaction after another until `stopped` holds true. Finishes the last one.
    pub(crate) async fn run(mut self, stopped: watch::Receiver<bool>) {
        while !*stopped.borrow() {
            self.identity = match self.identity {
                Some(identity) => self.transaction(identity).await,
                None => self.settle(Begin).await.ok(),
            };
        }
        if self.identity.is_none() {
            // InitProducerId ends the transaction that may still be open.
            let _ = self.settle(Begin).await;
        }
    }

    /// Writes a few batches, and commits or aborts them. Returns the identity for the next
    /// transaction, or `None` if the outcome is unknown.
    async fn transaction/*>run_transaction*/(&mut self, identity: Identity) -> Option<Identity> {
        self.transactions += 1;
        let transaction = u64::from(self.process) << 32 | self.transactions;
        let mut sequences = BTreeMap::new();
        let mut is_complete = true;
        for _ in 0..=self.random.below(BATCHES_MAX) {
            let partitions = self.bench.partitions.unsigned_abs().into();
            let partition = i32::try_from(self.random.below(partitions)).unwrap_or(0);
            let sequence = sequences.entry(partition).or_default();
            is_complete &= self.write(transaction, identity, partition, sequence).await;
            if !is_complete {
                break;
            }
        }
        let commit = is_complete && self.random.chance(COMMIT_PER_MILLE);
        let op = Op::End {
            transaction,
            commit,
        };
        let process = self.process;
        self.bench.history().add(process, Kind::Invoke, op.clone());
        let result = self.settle(End { identity, commit }).await;
        let kind = if result.is_ok() { Kind::Ok } else { Kind::Info };
        self.bench.history().add(process, kind, op);
        result.ok()
    }

    /// Writes a batch of a few records, and advances `sequence`. Returns false if it is unknown
    /// whether the batch was written.
    async fn write/*>write_batch*/(
        &mut self,
        transaction: u64,
        identity: Identity,
        partition: i32,
        sequence: &mut i32,
    ) -> bool {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.transactional().producer(ProducerState {
            id: ProducerId(identity.id),
            epoch: ProducerEpoch(identity.epoch),
            base_sequence: *sequence,
        });
        let mut records = Vec::new();
        for _ in 0..=self.random.below(RECORDS_MAX) {
            self.values += 1;
            let value = u64::from(self.process) << 32 | self.values;
            let pushed = builder.push(now(), None, Some(&bytes_of(value)), &[]);
            pushed.expect("a few records fit into a batch");
            records.push(Place {
                partition,
                value,
                acks: Acks::All,
                offset: None,
                transaction: Some(transaction),
                error: None,
            });
        }
        *sequence += builder.count();
        for record in &records {
            let invoke = Op::Send(record.clone());
            self.bench.history().add(self.process, Kind::Invoke, invoke);
        }
        let batch = builder.finish().freeze();
        let written = self.settle(Write { partition, batch }).await;
        let mut history = self.bench.history();
        for (offset_delta, mut record) in (0..).zip(records) {
            let kind = match &written {
                Ok(base_offset) => {
                    record.offset = base_offset.map(|base| base + offset_delta);
                    Kind::Ok
                }
                Err(error) => {
                    record.error = Some(format!("{error:?}"));
                    Kind::Info
                }
            };
            history.add(self.process, kind, Op::Send(record));
        }
        written.is_ok()
    }

    /// Retries a request until it succeeds, fails for good, or times out. Each attempt may be
    /// duplicated later.
    async fn settle/*>send_with_retries*/<R: Request>(&mut self, request: R) -> Result<R::Answer, Refused> {
        let started = Instant::now();
        loop {
            if self.random.chance(TWICE_PER_MILLE) {
                self.repeat_later(request.clone());
            }
            let error = match request.ask(&self.way).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let is_retriable = error.is_none_or(ErrorCode::is_retriable);
            if !is_retriable || started.elapsed() > TRIES_FOR {
                return Err(error);
            }
            pause(TRY_EVERY).await;
        }
    }

    /// Spawns a task that sends the request after a random delay, and ignores the response.
    fn repeat_later<R: Request>(&mut self, request: R) {
        let delay_ms_max = u64::try_from(LATE_MAX.as_millis()).unwrap_or(u64::MAX);
        let delay = Duration::from_millis(self.random.below(delay_ms_max));
        let client = self.way.clone();
        tokio::spawn(async move {
            pause(delay).await;
            let _ = request.ask(&client).await;
        });
    }
}

fn now() -> TimestampMs {
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let ms = since_epoch.map_or(0, |since_epoch| since_epoch.as_millis());
    TimestampMs(i64::try_from(ms).unwrap_or(i64::MAX))
}
