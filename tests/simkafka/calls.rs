//! The requests of simulated clients, at the versions of Kafka's Java client.

mod shares;
mod transactions;

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, ProducerId};
use corelog_wire::kafka::{self as wire, Array, ErrorCode, LeaderIdAndEpoch, NodeEndpoint};

use crate::messages::{Acks, Fetch, FetchPart, Fetched, Leader, Metadata};
use crate::{Call, Connection, Partition, Produce, Refusal};

/// The last version of Produce for clients that name their partitions to the transaction coordinator themselves.
const PRODUCE_CLASSIC: i16 = 11;
const PRODUCE: i16 = 13;
const FETCH: i16 = 17;
const METADATA: i16 = 13;
const LIST_OFFSETS: i16 = 9;
const DELETE_RECORDS: i16 = 2;
const INIT_PRODUCER_ID: i16 = 5;
const FIND_COORDINATOR: i16 = 4;
const OFFSET_COMMIT: i16 = 9;
const OFFSET_FETCH: i16 = 9;

/// The timestamp that asks for the log start.
const EARLIEST: i64 = -2;
/// The timestamp that asks for the high watermark.
const LATEST: i64 = -1;

const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;

const WELL_FORMED: &str = "the broker's response is well-formed";
const ANSWERED: &str = "the response has all that was asked";

impl Connection {
    pub fn metadata(&self, partition: Partition) -> Call<Metadata> {
        let topic = wire::MetadataRequestTopic {
            name: Some(partition.name),
            ..Default::default()
        };
        let request = wire::MetadataRequest {
            topics: Some(vec![topic].into()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        self.call(METADATA, &request, move |body| {
            let response = wire::MetadataResponse::decode(METADATA, body).expect(WELL_FORMED);
            let brokers = response.brokers.iter();
            let brokers = brokers.map(|b| (NodeId(b.node_id), address(b.host, b.port)));
            let found = response.topics.first().and_then(|topic| {
                let mut all = topic.partitions.iter();
                all.find(|found| found.partition_index == partition.index)
            });
            Metadata {
                code: response.error_code,
                brokers: brokers.collect(),
                leader: found.and_then(|found| leader(found.leader_id, found.leader_epoch)),
            }
        })
    }

    /// The base offset of each batch, in the order of the request.
    pub fn produce(&self, produce: &Produce) -> Call<Vec<Result<Offset, Refusal>>> {
        let version = match &produce.within {
            Some(within) if !within.has_epochs => PRODUCE_CLASSIC,
            _ => PRODUCE,
        };
        let topic = |(partition, batch): &(Partition, Bytes)| {
            let data = wire::PartitionProduceData {
                index: partition.index,
                records: batch.clone().into(),
            };
            wire::TopicProduceData {
                name: partition.name,
                topic_id: partition.topic,
                partition_data: vec![data].into(),
            }
        };
        let request = wire::ProduceRequest {
            transactional_id: produce.within.as_ref().map(|within| within.id.as_str()),
            acks: match produce.acks {
                Acks::Leader => 1,
                Acks::All => -1,
            },
            timeout_ms: milliseconds(produce.timeout),
            topic_data: produce.batches.iter().map(topic).collect(),
        };
        let count = produce.batches.len();
        self.call(version, &request, move |body| {
            let response = wire::ProduceResponse::decode(version, body).expect(WELL_FORMED);
            assert_eq!(response.responses.len(), count, "{ANSWERED}");
            let outcomes = response.responses.iter().map(|topic| {
                let told = topic.partition_responses.first().expect(ANSWERED);
                let outcome = checked(told.error_code, Offset(told.base_offset));
                outcome
                    .map_err(|code| refusal(code, &told.current_leader, &response.node_endpoints))
            });
            outcomes.collect()
        })
    }

    /// Without a session. The outcomes are in the order of the request.
    pub fn fetch(&self, fetch: &Fetch) -> Call<Vec<Result<Fetched, Refusal>>> {
        let topic = |part: &FetchPart| {
            let partition = wire::FetchPartition {
                partition: part.partition.index,
                fetch_offset: part.offset.0,
                partition_max_bytes: part.bytes_max as i32,
                ..Default::default()
            };
            wire::FetchTopic {
                topic: part.partition.name,
                topic_id: part.partition.topic,
                partitions: vec![partition].into(),
            }
        };
        let request = wire::FetchRequest {
            max_wait_ms: milliseconds(fetch.wait_max),
            min_bytes: fetch.bytes_min as i32,
            max_bytes: fetch.bytes_max as i32,
            isolation_level: i8::from(fetch.is_read_committed),
            topics: fetch.parts.iter().map(topic).collect(),
            ..Default::default()
        };
        let parts = fetch.parts.clone();
        self.call(FETCH, &request, move |body| {
            let response = wire::FetchResponse::decode(FETCH, body).expect(WELL_FORMED);
            let outcome = |part: &FetchPart| fetched(&response, body, part.partition);
            parts.iter().map(outcome).collect()
        })
    }

    pub fn log_start(&self, partition: Partition) -> Call<Result<Offset, ErrorCode>> {
        self.list_offset(partition, EARLIEST)
    }

    pub fn high_watermark(&self, partition: Partition) -> Call<Result<Offset, ErrorCode>> {
        self.list_offset(partition, LATEST)
    }

    fn list_offset(&self, partition: Partition, timestamp: i64) -> Call<Result<Offset, ErrorCode>> {
        let asked = wire::ListOffsetsPartition {
            partition_index: partition.index,
            timestamp,
            ..Default::default()
        };
        let topic = wire::ListOffsetsTopic {
            name: partition.name,
            partitions: vec![asked].into(),
        };
        let request = wire::ListOffsetsRequest {
            topics: vec![topic].into(),
            ..Default::default()
        };
        self.call(LIST_OFFSETS, &request, |body| {
            let response = wire::ListOffsetsResponse::decode(LIST_OFFSETS, body);
            let topic = response.expect(WELL_FORMED).topics.first();
            let told = topic.and_then(|t| t.partitions.first()).expect(ANSWERED);
            checked(told.error_code, Offset(told.offset))
        })
    }

    pub fn delete_records(
        &self,
        partition: Partition,
        before: Offset,
        timeout: Duration,
    ) -> Call<Result<(), ErrorCode>> {
        let asked = wire::DeleteRecordsPartition {
            partition_index: partition.index,
            offset: before.0,
        };
        let topic = wire::DeleteRecordsTopic {
            name: partition.name,
            partitions: vec![asked].into(),
        };
        let request = wire::DeleteRecordsRequest {
            topics: vec![topic].into(),
            timeout_ms: milliseconds(timeout),
        };
        self.call(DELETE_RECORDS, &request, |body| {
            let response = wire::DeleteRecordsResponse::decode(DELETE_RECORDS, body);
            let topic = response.expect(WELL_FORMED).topics.first();
            let told = topic.and_then(|t| t.partitions.first()).expect(ANSWERED);
            checked(told.error_code, ())
        })
    }

    /// For an idempotent producer without transactions. Its epoch is 0.
    pub fn init_producer_id(&self) -> Call<Result<ProducerId, ErrorCode>> {
        let request = wire::InitProducerIdRequest::default();
        self.call(INIT_PRODUCER_ID, &request, |body| {
            let told = wire::InitProducerIdResponse::decode(INIT_PRODUCER_ID, body);
            let told = told.expect(WELL_FORMED);
            checked(told.error_code, ProducerId(told.producer_id))
        })
    }

    pub fn find_coordinator(&self, group: &str) -> Call<Result<SocketAddr, ErrorCode>> {
        self.find(GROUP_KEY, group)
    }

    pub fn find_transaction_coordinator(&self, id: &str) -> Call<Result<SocketAddr, ErrorCode>> {
        self.find(TRANSACTION_KEY, id)
    }

    fn find(&self, key_type: i8, key: &str) -> Call<Result<SocketAddr, ErrorCode>> {
        let request = wire::FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![key].into(),
            ..Default::default()
        };
        self.call(FIND_COORDINATOR, &request, |body| {
            let response = wire::FindCoordinatorResponse::decode(FIND_COORDINATOR, body);
            let told = response.expect(WELL_FORMED).coordinators.first();
            let told = told.expect(ANSWERED);
            checked(told.error_code, ()).map(|()| address(told.host, told.port))
        })
    }

    /// For a group without members.
    pub fn commit_offset(
        &self,
        group: &str,
        partition: Partition,
        offset: Offset,
    ) -> Call<Result<(), ErrorCode>> {
        let asked = wire::OffsetCommitRequestPartition {
            partition_index: partition.index,
            committed_offset: offset.0,
            ..Default::default()
        };
        let topic = wire::OffsetCommitRequestTopic {
            name: partition.name,
            topic_id: partition.topic,
            partitions: vec![asked].into(),
        };
        let request = wire::OffsetCommitRequest {
            group_id: group,
            topics: vec![topic].into(),
            ..Default::default()
        };
        self.call(OFFSET_COMMIT, &request, |body| {
            let response = wire::OffsetCommitResponse::decode(OFFSET_COMMIT, body);
            let topic = response.expect(WELL_FORMED).topics.first();
            let told = topic.and_then(|t| t.partitions.first()).expect(ANSWERED);
            checked(told.error_code, ())
        })
    }

    /// The offset is -1 if none was committed.
    pub fn committed_offset(
        &self,
        group: &str,
        partition: Partition,
    ) -> Call<Result<Offset, ErrorCode>> {
        let topic = wire::OffsetFetchRequestTopics {
            name: partition.name,
            topic_id: partition.topic,
            partition_indexes: vec![partition.index].into(),
        };
        let group = wire::OffsetFetchRequestGroup {
            group_id: group,
            topics: Some(vec![topic].into()),
            ..Default::default()
        };
        let request = wire::OffsetFetchRequest {
            groups: vec![group].into(),
            require_stable: true,
            ..Default::default()
        };
        self.call(OFFSET_FETCH, &request, |body| {
            let response = wire::OffsetFetchResponse::decode(OFFSET_FETCH, body);
            let group = response.expect(WELL_FORMED).groups.first().expect(ANSWERED);
            checked(group.error_code, ())?;
            let topic = group.topics.first();
            let told = topic.and_then(|t| t.partitions.first()).expect(ANSWERED);
            checked(told.error_code, Offset(told.committed_offset))
        })
    }
}

fn fetched(
    response: &wire::FetchResponse<'_>,
    body: &Bytes,
    of: Partition,
) -> Result<Fetched, Refusal> {
    let mut topics = response.responses.iter().filter(|t| t.topic_id == of.topic);
    let told = topics.find_map(|topic| {
        let mut all = topic.partitions.iter();
        all.find(|told| told.partition_index == of.index)
    });
    let told = told.expect(ANSWERED);
    let refused = |code| refusal(code, &told.current_leader, &response.node_endpoints);
    checked(told.error_code, ()).map_err(refused)?;
    let aborted = told.aborted_transactions.iter().flat_map(|all| all.iter());
    let aborted = aborted.map(|one| (ProducerId(one.producer_id), Offset(one.first_offset)));
    Ok(Fetched {
        high_watermark: Offset(told.high_watermark),
        batches: body.slice(told.records.range().unwrap_or_default()),
        aborted: aborted.collect(),
    })
}

fn checked<T>(code: ErrorCode, value: T) -> Result<T, ErrorCode> {
    code.is_none().then_some(value).ok_or(code)
}

fn refusal<'a>(
    code: ErrorCode,
    named: &LeaderIdAndEpoch,
    endpoints: &Array<'a, NodeEndpoint<'a>>,
) -> Refusal {
    let endpoint = endpoints.iter().find(|e| e.node_id == named.leader_id);
    let endpoint = endpoint.map(|endpoint| address(endpoint.host, endpoint.port));
    let named = leader(named.leader_id, named.leader_epoch);
    Refusal {
        code,
        leader: named.map(|leader| (leader, endpoint)),
    }
}

fn leader(node: i32, epoch: i32) -> Option<Leader> {
    (node >= 0).then_some(Leader {
        node: NodeId(node),
        epoch: LeaderEpoch(epoch),
    })
}

fn address(host: &str, port: i32) -> SocketAddr {
    let host = host.parse().expect("simulated nodes advertise addresses");
    SocketAddr::new(host, port as u16)
}

fn milliseconds(time: Duration) -> i32 {
    time.as_millis() as i32
}
