//! Looks up the offsets of partitions (ListOffsets), and advances their log start (DeleteRecords).

use std::time::Duration;

use corelog_base::{LeaderEpoch, Offset, PartitionIndex, TimestampMs};
use corelog_wire::kafka::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    ErrorCode, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

use crate::error::{check_code, missing_partition_error};
use crate::protocol::{ANY_VERSION, to_wire_ms};
use crate::routing::leader_calls::{LeaderCall, PartitionResult, call_leaders, group_by_topic};
use crate::{Client, Connection, Error, TopicPartition};

/// The replica id that marks a request as a consumer's.
const CONSUMER_REPLICA_ID: i32 = -1;
/// The replica id to which Kafka shows a log beyond its high watermark.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// How long a ListOffsets request allows the broker to search.
const LIST_OFFSETS_TIMEOUT_MS: i32 = 5_000;

/// The offset that a ListOffsets request looks up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The end of the readable log: the high watermark, or the last stable offset under
    /// [`Isolation::Committed`].
    Latest,
    /// The record with the largest timestamp. Needs Kafka 3.0 or later.
    MaxTimestamp,
    /// The first record at or after a time.
    Time(TimestampMs),
    /// The first offset on the leader's disk (KIP-405).
    EarliestLocal,
    /// The last offset in tiered storage (KIP-1005).
    LatestTiered,
}

impl OffsetSpec {
    /// Returns the `timestamp` field of ListOffsets, whose negative values have special meanings.
    fn to_wire(self) -> i64 {
        match self {
            Self::Latest => -1,
            Self::Earliest => -2,
            Self::MaxTimestamp => -3,
            Self::EarliestLocal => -4,
            Self::LatestTiered => -5,
            Self::Time(timestamp) => timestamp.0.max(0),
        }
    }

    /// Returns the first version of ListOffsets that has this lookup.
    fn version_min(self) -> i16 {
        match self {
            Self::Earliest | Self::Latest | Self::Time(_) => 0,
            Self::MaxTimestamp => 7,
            Self::EarliestLocal => 8,
            Self::LatestTiered => 9,
        }
    }
}

/// Whether a read includes the records of open and aborted transactions (`isolation.level`).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Isolation {
    #[default]
    Uncommitted,
    Committed,
}

impl Isolation {
    /// Returns the `isolation_level` field of Fetch and ListOffsets.
    pub(crate) fn to_wire(self) -> i8 {
        match self {
            Self::Uncommitted => 0,
            Self::Committed => 1,
        }
    }
}

/// One partition's result of a ListOffsets request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListedOffset {
    /// The offset, or `None` if all records are older than the requested time.
    pub offset: Option<Offset>,
    /// The timestamp of the record that was found. `None` for the earliest or latest offset.
    pub timestamp: Option<TimestampMs>,
    pub leader_epoch: LeaderEpoch,
}

/// One partition's result of a DeleteRecords request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeletedRecords {
    /// The log start offset after the deletion.
    pub log_start: Offset,
}

/// The ListOffsets request, with the parameters that apply to all partitions.
struct ListOffsetsCall {
    isolation: Isolation,
    replica_id: i32,
}

impl LeaderCall for ListOffsetsCall {
    type Input = OffsetSpec;
    type Output = ListedOffset;

    async fn send(
        &self,
        connection: &Connection,
        items: &[(TopicPartition, OffsetSpec)],
    ) -> Result<Vec<PartitionResult<ListedOffset>>, Error> {
        let version_min = items.iter().map(|(_, spec)| spec.version_min()).max();
        let versions = version_min.unwrap_or(0)..=i16::MAX;
        let topics = group_by_topic(items);
        let request = ListOffsetsRequest {
            replica_id: self.replica_id,
            isolation_level: self.isolation.to_wire(),
            timeout_ms: LIST_OFFSETS_TIMEOUT_MS,
            topics: topics.iter().map(|(name, specs)| list_offsets_topic(name, specs)).collect(),
        };

        let reply = connection.call(versions, &request, Duration::ZERO).await?;
        let response: ListOffsetsResponse<'_> = reply.decode()?;

        let mut outcomes = Vec::with_capacity(items.len());
        for topic in response.topics.iter() {
            for result in topic.partitions.iter() {
                let index = PartitionIndex(result.partition_index);
                let partition = TopicPartition::new(topic.name, index);
                let checked = check_code(result.error_code, None, || {
                    format!("find an offset of {partition}")
                });
                let offset = ListedOffset {
                    offset: Some(Offset(result.offset)).filter(|offset| offset.0 >= 0),
                    timestamp: Some(TimestampMs(result.timestamp)).filter(|time| time.0 >= 0),
                    leader_epoch: LeaderEpoch(result.leader_epoch),
                };
                outcomes.push((partition, checked.map(|()| offset)));
            }
        }
        Ok(outcomes)
    }
}

/// Builds one topic's entry of a ListOffsets request.
fn list_offsets_topic<'a>(
    name: &'a str,
    partitions: &[(PartitionIndex, &OffsetSpec)],
) -> ListOffsetsTopic<'a> {
    let partition = |(index, spec): &(PartitionIndex, &OffsetSpec)| ListOffsetsPartition {
        partition_index: index.0,
        timestamp: spec.to_wire(),
        ..Default::default()
    };
    ListOffsetsTopic { name, partitions: partitions.iter().map(partition).collect() }
}

/// The DeleteRecords request, with the time for which the broker may wait for its replicas.
struct DeleteRecordsCall {
    timeout: Duration,
}

impl LeaderCall for DeleteRecordsCall {
    type Input = Option<Offset>;
    type Output = DeletedRecords;

    async fn send(
        &self,
        connection: &Connection,
        items: &[(TopicPartition, Option<Offset>)],
    ) -> Result<Vec<PartitionResult<DeletedRecords>>, Error> {
        let topics = group_by_topic(items);
        let request = DeleteRecordsRequest {
            topics: topics
                .iter()
                .map(|(name, offsets)| delete_records_topic(name, offsets))
                .collect(),
            timeout_ms: to_wire_ms(self.timeout),
        };
        let reply = connection.call(ANY_VERSION, &request, self.timeout).await?;

        let response: DeleteRecordsResponse<'_> = reply.decode()?;
        let mut outcomes = Vec::with_capacity(items.len());
        for topic in response.topics.iter() {
            for result in topic.partitions.iter() {
                let index = PartitionIndex(result.partition_index);
                let partition = TopicPartition::new(topic.name, index);
                // The response has no field for a message.
                let reason = (result.error_code == ErrorCode::POLICY_VIOLATION).then_some(
                    "the topic's cleanup.policy lacks 'delete', or a schema registry owns the topic",
                );
                let checked = check_code(result.error_code, reason, || format!("trim {partition}"));
                let log_start = Offset(result.low_watermark);
                outcomes.push((partition, checked.map(|()| DeletedRecords { log_start })));
            }
        }
        Ok(outcomes)
    }
}

/// Builds one topic's entry of a DeleteRecords request, where -1 stands for the high watermark.
fn delete_records_topic<'a>(
    name: &'a str,
    partitions: &[(PartitionIndex, &Option<Offset>)],
) -> DeleteRecordsTopic<'a> {
    let partition = |(index, before): &(PartitionIndex, &Option<Offset>)| DeleteRecordsPartition {
        partition_index: index.0,
        offset: before.map_or(-1, |offset| offset.0),
    };
    DeleteRecordsTopic { name, partitions: partitions.iter().map(partition).collect() }
}

impl Client {
    /// Looks up one offset per partition at its leader. Each partition has its own outcome.
    pub async fn list_offsets(
        &self,
        queries: Vec<(TopicPartition, OffsetSpec)>,
        isolation: Isolation,
    ) -> Vec<(TopicPartition, Result<ListedOffset, Error>)> {
        let call = ListOffsetsCall { isolation, replica_id: CONSUMER_REPLICA_ID };
        call_leaders(self, &call, queries).await
    }

    /// Returns the log end offset of each partition's leader. With Kafka this includes the records
    /// above the high watermark, which `acks=1` has acknowledged.
    pub async fn log_end_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Vec<(TopicPartition, Result<ListedOffset, Error>)> {
        let call =
            ListOffsetsCall { isolation: Isolation::Uncommitted, replica_id: DEBUGGING_REPLICA_ID };
        let items = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest));
        call_leaders(self, &call, items.collect()).await
    }

    /// Deletes the records before an offset, or before the high watermark where none is given.
    pub async fn delete_records(
        &self,
        items: Vec<(TopicPartition, Option<Offset>)>,
    ) -> Vec<(TopicPartition, Result<DeletedRecords, Error>)> {
        let call = DeleteRecordsCall { timeout: self.options().request_timeout };
        call_leaders(self, &call, items).await
    }
}

impl Connection {
    /// Returns the offsets from the high watermark to the log end, without retries. This connection
    /// must lead to the partition's leader.
    ///
    /// # Errors
    /// The errors of [`Connection::call`], or the partition's error.
    pub async fn uncommitted_offsets(
        &self,
        partition: &TopicPartition,
    ) -> Result<std::ops::Range<Offset>, Error> {
        let high_watermark = self.latest_offset(partition, CONSUMER_REPLICA_ID).await?;
        let log_end = self.latest_offset(partition, DEBUGGING_REPLICA_ID).await?;
        Ok(high_watermark..log_end)
    }

    /// Requests the latest offset that the broker shows to `replica_id`.
    async fn latest_offset(
        &self,
        partition: &TopicPartition,
        replica_id: i32,
    ) -> Result<Offset, Error> {
        let call = ListOffsetsCall { isolation: Isolation::Uncommitted, replica_id };
        let items = [(partition.clone(), OffsetSpec::Latest)];

        let listed = call.send(self, &items).await?.pop();
        let listed = listed.map(|(_, listed)| listed).transpose()?;
        listed.and_then(|listed| listed.offset).ok_or_else(|| missing_partition_error(partition))
    }
}
