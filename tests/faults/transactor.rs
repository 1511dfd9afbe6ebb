//! A producer of transactions whose requests come late, and come twice.
//!
//! It speaks Kafka's protocol by itself: a client library would send each request once, and in order.
//! Any request may be sent again up to `LATE_MAX` later, when its transaction has ended and the next
//! ones have begun. Whatever is answered to that has no meaning.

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

const LATE_MAX: Duration = Duration::from_secs(4);
const TWICE_PER_MILLE: u64 = 300;
const COMMIT_PER_MILLE: u64 = 700;
/// How long one request is tried.
const TRIES_FOR: Duration = Duration::from_secs(60);
const TRY_EVERY: Duration = Duration::from_millis(20);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const BATCHES_MAX: u64 = 5;
const RECORDS_MAX: u64 = 4;
const TRANSACTION_TIMEOUT_MS: i32 = 20_000;

/// Why there is no good answer: the broker's code, or none if nobody knows what has become of it.
type Refused = Option<ErrorCode>;

/// What may be sent again at any time.
trait Request: Clone + Send + Sync + 'static {
    type Answer: Send;
    fn ask(&self, way: &Way) -> impl Future<Output = Result<Self::Answer, Refused>> + Send;
}

#[derive(Clone)]
struct Way {
    client: Client,
    topic: String,
    transactional_id: String,
}

/// Of one transaction: the coordinator gives the next one another epoch (KIP-890).
#[derive(Clone, Copy)]
struct Identity {
    id: i64,
    epoch: i16,
}

#[derive(Clone)]
struct Begin;

#[derive(Clone)]
struct Write {
    partition: i32,
    batch: Bytes,
}

#[derive(Clone)]
struct End {
    identity: Identity,
    commit: bool,
}

impl Way {
    async fn call(
        &self,
        node: NodeId,
        least_version: i16,
        request: &dyn AnyRequest,
    ) -> Result<Reply, Refused> {
        let versions = least_version..=i16::MAX;
        let answer = self
            .client
            .call_node(node, versions, request, ANSWER_WITHIN)
            .await;
        answer.map_err(|error| error.code())
    }

    async fn coordinator(&self) -> Result<NodeId, Refused> {
        let metadata = self.client.metadata(TopicFilter::None).await;
        let metadata = metadata.map_err(|error| error.code())?;
        let any = metadata.brokers.keys().next().ok_or(None)?;
        let key = self.transactional_id.as_str();
        let request = FindCoordinatorRequest {
            key,
            key_type: 1,
            coordinator_keys: vec![key].into(),
        };
        let reply = self.call(*any, 4, &request).await?;
        let found: FindCoordinatorResponse<'_> = reply.read().map_err(|_| None)?;
        let found = found.coordinators.first().ok_or(None)?;
        good(found.error_code)?;
        Ok(NodeId(found.node_id))
    }
}

fn good(code: ErrorCode) -> Result<(), Refused> {
    if code.is_none() {
        Ok(())
    } else {
        Err(Some(code))
    }
}

impl Request for Begin {
    type Answer = Identity;

    async fn ask(&self, way: &Way) -> Result<Identity, Refused> {
        let request = InitProducerIdRequest {
            transactional_id: Some(&way.transactional_id),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let reply = way.call(way.coordinator().await?, 0, &request).await?;
        let begun: InitProducerIdResponse = reply.read().map_err(|_| None)?;
        good(begun.error_code)?;
        Ok(Identity {
            id: begun.producer_id,
            epoch: begun.producer_epoch,
        })
    }
}

impl Request for Write {
    /// The first record's offset; none if it was there already.
    type Answer = Option<i64>;

    async fn ask(&self, way: &Way) -> Result<Option<i64>, Refused> {
        let names = [way.topic.as_str()];
        let metadata = way.client.metadata(TopicFilter::Named(&names)).await;
        let metadata = metadata.map_err(|error| error.code())?;
        let topic = metadata.topics.get(&way.topic).ok_or(None)?;
        let partition = topic.partitions.get(&PartitionIndex(self.partition));
        let leader = partition.and_then(|found| found.leader).ok_or(None)?;
        let data = PartitionProduceData {
            index: self.partition,
            records: self.batch.clone().into(),
        };
        let request = ProduceRequest {
            transactional_id: Some(&way.transactional_id),
            acks: -1,
            timeout_ms: i32::try_from(ANSWER_WITHIN.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: &way.topic,
                topic_id: topic.id,
                partition_data: vec![data].into(),
            }]
            .into(),
        };
        // From this version on, it adds the partition to the transaction.
        let reply = way.call(leader, 12, &request).await?;
        let produced: ProduceResponse<'_> = reply.read().map_err(|_| None)?;
        let topic = produced.responses.first().ok_or(None)?;
        let partition = topic.partition_responses.first().ok_or(None)?;
        if partition.error_code == ErrorCode::DUPLICATE_SEQUENCE_NUMBER {
            return Ok(None);
        }
        good(partition.error_code)?;
        Ok(Some(partition.base_offset))
    }
}

impl Request for End {
    /// Of the next transaction.
    type Answer = Identity;

    async fn ask(&self, way: &Way) -> Result<Identity, Refused> {
        let request = EndTxnRequest {
            transactional_id: &way.transactional_id,
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            committed: self.commit,
        };
        let reply = way.call(way.coordinator().await?, 5, &request).await?;
        let ended: EndTxnResponse = reply.read().map_err(|_| None)?;
        good(ended.error_code)?;
        Ok(Identity {
            id: ended.producer_id,
            epoch: ended.producer_epoch,
        })
    }
}

pub(crate) struct Transactor {
    bench: Bench,
    way: Way,
    process: u32,
    random: Random,
    /// None before the first transaction, and after one whose end is not known.
    identity: Option<Identity>,
    values: u64,
    transactions: u64,
}

impl Transactor {
    pub(crate) fn new(bench: Bench, client: Client, seed: u64) -> Self {
        let process = bench.process();
        let way = Way {
            client,
            topic: bench.topic.clone(),
            transactional_id: format!("{}-{process}", bench.topic),
        };
        Self {
            bench,
            way,
            process,
            random: Random::new(seed),
            identity: None,
            values: 0,
            transactions: 0,
        }
    }

    /// One transaction after the other. The last one is ended.
    pub(crate) async fn run(mut self, stopped: watch::Receiver<bool>) {
        while !*stopped.borrow() {
            self.identity = match self.identity {
                Some(identity) => self.transaction(identity).await,
                None => self.settle(Begin).await.ok(),
            };
        }
        if self.identity.is_none() {
            // It ends what may have been left open.
            let _ = self.settle(Begin).await;
        }
    }

    /// Gives who writes the next one.
    async fn transaction(&mut self, identity: Identity) -> Option<Identity> {
        self.transactions += 1;
        let transaction = u64::from(self.process) << 32 | self.transactions;
        let mut sequences = BTreeMap::new();
        let mut is_whole = true;
        for _ in 0..=self.random.below(BATCHES_MAX) {
            let partitions = self.bench.partitions.unsigned_abs().into();
            let partition = i32::try_from(self.random.below(partitions)).unwrap_or(0);
            let sequence = sequences.entry(partition).or_default();
            is_whole &= self.write(transaction, identity, partition, sequence).await;
            if !is_whole {
                break;
            }
        }
        let commit = is_whole && self.random.chance(COMMIT_PER_MILLE);
        let op = Op::End {
            transaction,
            commit,
        };
        let process = self.process;
        self.bench.history().add(process, Kind::Invoke, op.clone());
        let ended = self.settle(End { identity, commit }).await;
        let kind = if ended.is_ok() { Kind::Ok } else { Kind::Info };
        self.bench.history().add(process, kind, op);
        ended.ok()
    }

    /// Writes a batch; false if nobody knows whether it was written.
    async fn write(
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
        let mut places = Vec::new();
        for _ in 0..=self.random.below(RECORDS_MAX) {
            self.values += 1;
            let value = u64::from(self.process) << 32 | self.values;
            let pushed = builder.push(now(), None, Some(&bytes_of(value)), &[]);
            pushed.expect("a few records fit into a batch");
            places.push(Place {
                partition,
                value,
                acks: Acks::All,
                offset: None,
                transaction: Some(transaction),
                error: None,
            });
        }
        *sequence += builder.count();
        for place in &places {
            let invoke = Op::Send(place.clone());
            self.bench.history().add(self.process, Kind::Invoke, invoke);
        }
        let batch = builder.finish().freeze();
        let written = self.settle(Write { partition, batch }).await;
        let mut history = self.bench.history();
        for (at, mut place) in (0..).zip(places) {
            let kind = match &written {
                Ok(base_offset) => {
                    place.offset = base_offset.map(|base| base + at);
                    Kind::Ok
                }
                Err(refused) => {
                    place.error = Some(format!("{refused:?}"));
                    Kind::Info
                }
            };
            history.add(self.process, kind, Op::Send(place));
        }
        written.is_ok()
    }

    /// Tries until there is an answer that lasts. Each try may be repeated later.
    async fn settle<R: Request>(&mut self, request: R) -> Result<R::Answer, Refused> {
        let since = Instant::now();
        loop {
            if self.random.chance(TWICE_PER_MILLE) {
                self.repeat_later(request.clone());
            }
            let refused = match request.ask(&self.way).await {
                Ok(answer) => return Ok(answer),
                Err(refused) => refused,
            };
            let may_pass = refused.is_none_or(ErrorCode::is_retriable);
            if !may_pass || since.elapsed() > TRIES_FOR {
                return Err(refused);
            }
            pause(TRY_EVERY).await;
        }
    }

    fn repeat_later<R: Request>(&mut self, request: R) {
        let late = u64::try_from(LATE_MAX.as_millis()).unwrap_or(u64::MAX);
        let late = Duration::from_millis(self.random.below(late));
        let way = self.way.clone();
        tokio::spawn(async move {
            pause(late).await;
            let _ = request.ask(&way).await;
        });
    }
}

fn now() -> TimestampMs {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let ms = since.map_or(0, |since| since.as_millis());
    TimestampMs(i64::try_from(ms).unwrap_or(i64::MAX))
}
