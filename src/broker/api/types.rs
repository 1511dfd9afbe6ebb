//! The requests that listeners make about partitions, and their results.

use std::ops::Range;
use std::sync::Weak;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{
    LeaderEpoch, LogIndex, MirrorProgress, MirrorReport, NodeId, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, RaftMember, Term, TimestampMs, TopicId,
};
use corelog_consensus::Configuration;
use corelog_record::BatchHeader;
use corelog_tier::PartitionPrefix;

use crate::{Error, Result};

/// Identifies a partition by its topic's id and its index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionKey {
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

impl From<PartitionPrefix> for PartitionKey {
    fn from(prefix: PartitionPrefix) -> Self {
        Self { topic: prefix.topic_id, partition: prefix.partition }
    }
}

impl From<PartitionKey> for PartitionPrefix {
    fn from(key: PartitionKey) -> Self {
        Self { topic_id: key.topic, partition: key.partition }
    }
}

/// The condition under which a produced batch is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// The batch is committed. This serves Kafka's `acks=0` and `acks=1`.
    Commit,
    /// The batch is committed, and stored on `min.insync.replicas` replicas. This serves Kafka's
    /// `acks=all`.
    InSync,
}

/// A request to append batches to one or more partitions.
#[derive(Debug)]
pub struct ProduceRequest {
    pub acks: Acks,
    /// How long to wait for the commit.
    pub timeout: Duration,
    pub parts: Vec<ProducePart>,
}

/// One batch of a [`ProduceRequest`], with its partition. It must be exactly one v2 batch that has
/// passed `corelog_record::validate_produced_batch` under the topic's settings.
#[derive(Debug)]
pub struct ProducePart {
    pub key: PartitionKey,
    /// Whether the coordinator has confirmed that the partition is in the batch's transaction.
    pub verified: TransactionVerification,
    pub header: BatchHeader,
    pub batch: BytesMut,
}

/// The result of successfully appending one batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducedBatch {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    pub log_start: Offset,
    /// The timestamp that the broker assigned if the topic uses `LogAppendTime`, and otherwise -1.
    pub append_time: TimestampMs,
}

/// Identifies the mirror process that claims the exclusive right to write to mirrored partitions.
#[derive(Clone, Debug)]
pub struct MirrorHolder {
    /// The id of the mirror process. A process with id 0 claims no partition.
    pub id: u64,
    /// Tracks the process's connection. Once it is closed, another process may take over
    /// immediately.
    pub connection: Weak<()>,
}

/// The batches and status updates that a mirror process sends for one partition.
#[derive(Debug)]
pub struct MirrorPart {
    pub key: PartitionKey,
    /// The mirror generation that the process expects the partition to have.
    pub generation: u32,
    /// The topic's id in the source cluster.
    pub source: TopicId,
    /// The batches to append. The listener has verified them, including transaction markers.
    pub batches: Vec<(BatchHeader, BytesMut)>,
    /// The offset to advance the log start to, capped at the log end.
    pub log_start: Option<Offset>,
    pub report: Option<MirrorReport>,
    pub progress: Option<MirrorProgress>,
    /// Opaque status details from the mirror process. `None` keeps the previous ones.
    pub detail: Option<Bytes>,
}

impl MirrorPart {
    /// Returns the number of results that this part yields: one per batch. A part without batches
    /// yields one result, whose base offset is the committed end.
    pub(crate) fn outcome_count(&self) -> usize {
        self.batches.len().max(1)
    }
}

/// The range of a partition's committed offsets after a [`MirrorPart`] was applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorLogRange {
    pub log_start: Offset,
    /// The offset after the last committed record.
    pub end: Offset,
}

/// A reader's isolation level, as in Kafka's `isolation.level`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Reads up to the high watermark, regardless of transactions.
    Uncommitted,
    /// Reads up to the last stable offset, and lists the aborted transactions.
    Committed,
}

/// Selects which replicas may serve a fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FetchSource {
    /// Only the leader serves the fetch.
    Leader,
    /// A follower may serve the fetch too, although its high watermark lags slightly (KIP-392).
    AnyReplica,
    /// The leader serves the fetch, including deleted records that it retains for reverse
    /// mirroring.
    ReverseMirror,
}

/// How a fetch reads its partitions, and how long it waits.
#[derive(Clone, Copy, Debug)]
pub struct FetchOptions {
    pub source: FetchSource,
    pub isolation: Isolation,
    /// How long to wait for `bytes_min` to become available.
    pub wait_max: Duration,
    /// The size of the records at which the wait ends.
    pub bytes_min: u64,
    /// The size limit across all partitions. The first partition that has data returns one batch
    /// even if that exceeds the limit.
    pub bytes_max: u64,
    /// The broker's own limit, such as a quota. The client can't raise it for a large batch. So a
    /// partition's first batch may exceed it if that batch is larger than all before it together.
    pub soft_bytes_max: u64,
}

impl FetchOptions {
    /// Returns the size at which a response is full.
    pub(crate) fn full_bytes(&self) -> u64 {
        self.bytes_max.min(self.soft_bytes_max)
    }

    /// Whether the fetch wants only the records that exist, and doesn't wait for new ones. Such a
    /// fetch sees all records that were acknowledged before it began.
    pub fn is_immediate(&self) -> bool {
        self.wait_max.is_zero() || self.bytes_min == 0
    }
}

/// A single fetch: its partitions, and the client's fields of [`FetchOptions`].
#[derive(Clone, Debug)]
pub struct FetchRequest {
    pub source: FetchSource,
    pub isolation: Isolation,
    pub wait_max: Duration,
    pub bytes_min: u64,
    pub bytes_max: u64,
    pub parts: Vec<FetchPart>,
}

/// One partition of a fetch, with the offset to read from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPart {
    pub key: PartitionKey,
    pub offset: Offset,
    /// The leader epoch that the client expects. `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    pub bytes_max: u64,
}

/// The batches and offsets that a fetch returns for one partition.
#[derive(Clone, Debug, Default)]
pub struct FetchedPartition {
    pub high_watermark: Offset,
    /// The last stable offset: the exclusive limit for `read_committed` consumers.
    pub last_stable: Offset,
    pub log_start: Offset,
    /// Complete batches, back to back. The first one contains the requested offset.
    pub batches: Vec<Bytes>,
    /// The aborted transactions with records between the requested offset and the end of the
    /// batches, ordered by first offset. Only filled under [`Isolation::Committed`].
    pub aborted: Vec<AbortedTransaction>,
    /// Whether more records are readable right now. Either they didn't fit into this response, or a
    /// disk read ended before them.
    pub has_more: bool,
    pub location: RecordLocation,
    /// The estimated size of the batches that follow the returned ones.
    pub(crate) backlog_bytes: u64,
    /// The exact size of the first of those batches. `None` if only a read from disk can find it.
    pub(crate) next_batch_bytes: Option<u64>,
    /// The leader's epoch, if that leader has not established its high watermark yet. A fetch waits
    /// for the high watermark as it does for records, and fails with `NotLeader` if the wait
    /// expires.
    pub(crate) unready_epoch: Option<LeaderEpoch>,
}

/// The place of the record that a fetch has requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RecordLocation {
    /// The replicas have the record, or it is not written yet.
    #[default]
    Local,
    /// The offset is below the local start, so only the leader serves it.
    Bucket,
    /// Like `Bucket`, and the download has not finished. The result has no batches, although the
    /// partition has some. A waiting fetch is woken when they arrive.
    Downloading,
}

impl FetchedPartition {
    /// Returns whether batches are missing only because their download has not finished.
    pub fn is_downloading(&self) -> bool {
        self.location == RecordLocation::Downloading
    }

    /// Returns the offset after the last record that a consumer may read.
    pub(crate) fn read_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::Uncommitted => self.high_watermark,
            Isolation::Committed => self.last_stable,
        }
    }

    /// Sets the batches that a read returned, and records whether more exist below `read_end`.
    ///
    /// `at_least_one_batch` means that the read would have returned a first batch of any size. An
    /// empty result then proves that there are no records.
    pub(crate) fn with_batches(
        self,
        batches: Vec<Bytes>,
        read_end: Offset,
        at_least_one_batch: bool,
    ) -> Self {
        let mut fetched = Self { batches, ..self };
        fetched.has_more = match fetched.next_offset() {
            Some(next_offset) => next_offset < read_end,
            None => !at_least_one_batch,
        };
        fetched
    }

    /// Returns the size of the first batch, or `None` if there are no batches.
    pub(crate) fn first_batch_bytes(&self) -> Option<u64> {
        let buffer = self.batches.first()?;
        let batch = match corelog_record::iter_batches(buffer).next() {
            Some(Ok((_, batch))) => batch,
            _ => &buffer[..],
        };
        Some(batch.len() as u64)
    }

    /// Drops the batches from the first one on that exceeds `bytes_max`.
    pub(crate) fn truncate(&mut self, bytes_max: u64) {
        let bytes_before = self.bytes();
        let mut kept_bytes = 0;

        for buffer in std::mem::take(&mut self.batches) {
            if kept_bytes + buffer.len() as u64 <= bytes_max {
                kept_bytes += buffer.len() as u64;
                self.batches.push(buffer);
                continue;
            }

            let mut end = 0;
            self.has_more = true;
            self.next_batch_bytes = None;
            for (_, batch) in corelog_record::iter_batches(&buffer).flatten() {
                if kept_bytes + batch.len() as u64 > bytes_max {
                    self.next_batch_bytes = Some(batch.len() as u64);
                    break;
                }
                kept_bytes += batch.len() as u64;
                end += batch.len();
            }
            if end > 0 {
                self.batches.push(buffer.slice(..end));
            }
            break;
        }

        // Batches from disk keep their whole block allocated, which no reservation covers.
        if 2 * kept_bytes < bytes_before && kept_bytes > 0 {
            self.batches = vec![self.batches.concat().into()];
        }

        self.backlog_bytes += bytes_before - kept_bytes;
        // List only the aborted transactions that overlap the remaining batches.
        let end = self.next_offset().unwrap_or(Offset(0));
        self.aborted.retain(|aborted| aborted.first_offset < end);
    }

    /// Fails with `NotLeader` if the leader has not established its high watermark yet.
    ///
    /// Every read ends with this check. Such a leader returns no records, and callers must not
    /// conclude that there are none.
    pub(crate) fn require_high_watermark(self) -> Result<Self> {
        match self.unready_epoch {
            Some(epoch) => Err(Error::NotLeader { leader: None, epoch }),
            None => Ok(self),
        }
    }

    /// Returns the offset after the last batch, or `None` if there are no batches.
    pub fn next_offset(&self) -> Option<Offset> {
        let last = self.batches.last()?;
        let batches = corelog_record::iter_batches(last).filter_map(|batch| batch.ok());
        batches.last().map(|(header, _)| header.next_offset())
    }

    /// Returns the total size of the batches.
    pub fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.len() as u64).sum()
    }
}

/// The offset that a ListOffsets request looks up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetQuery {
    /// The end of the readable records: the high watermark, or the last stable offset.
    Latest,
    /// The log start offset.
    Earliest,
    /// The first record at or after a time.
    AtTime(TimestampMs),
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// The earliest offset on local disk.
    EarliestLocal,
    /// The last offset in the bucket, if there is one.
    LatestTiered,
    /// The first offset that is not uploaded yet, if the topic is tiered.
    EarliestPendingUpload,
}

/// A service whose handler other nodes can call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LookupService {
    StatusPage,
    /// The schema registry. Nodes serve its lookups from feature level 10 on.
    Registry,
}

/// The offset lookup for one partition of a ListOffsets request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListOffsetPart {
    pub key: PartitionKey,
    pub isolation: Isolation,
    /// The leader epoch that the client expects. `None` skips the check.
    pub leader_epoch: Option<LeaderEpoch>,
    pub query: OffsetQuery,
}

/// The result of an [`OffsetQuery`]. All fields are -1 if no record matches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetLookupResult {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub epoch: LeaderEpoch,
}

impl OffsetLookupResult {
    /// The result of a lookup that matches no record.
    pub const NONE: OffsetLookupResult = OffsetLookupResult {
        offset: Offset(-1),
        timestamp: TimestampMs::NONE,
        epoch: LeaderEpoch::UNKNOWN,
    };
}

/// The lookup for one partition of an OffsetForLeaderEpoch request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochLookupPart {
    pub key: PartitionKey,
    /// The leader epoch that the client expects. `None` skips the check.
    pub current_epoch: Option<LeaderEpoch>,
    /// The epoch whose end offset is requested.
    pub requested_epoch: LeaderEpoch,
}

/// The largest leader epoch at or below the requested one, and its end offset. Both are -1 if there
/// is no such epoch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochLookupResult {
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

/// A request to advance the log start of one partition, as in Kafka's DeleteRecords.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TrimPart {
    pub key: PartitionKey,
    /// The first offset to keep. `None` means the high watermark (Kafka's -1).
    pub before: Option<Offset>,
}

/// The disk space that one partition uses on this broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSize {
    pub key: PartitionKey,
    pub bytes: u64,
}

/// The state of the controller quorum, as reported by its leader. Its offsets count Raft entries,
/// not records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumStatus {
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    /// The offset after the last entry that is committed and applied.
    pub high_watermark: i64,
    /// The offset after the last entry of the leader's log.
    pub log_end: i64,
    pub voters: Vec<NodeId>,
}

/// Describes a node's replica of an offline partition, as a candidate for recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemainingReplica {
    pub replica: RaftMember,
    /// The term and index of the last entry in the replica's log.
    pub(crate) last_entry: (Term, LogIndex),
    /// The replica's log start and log end.
    pub offsets: Range<Offset>,
    /// Whether the replica still has every entry that it has acknowledged.
    pub(crate) is_complete: bool,
    /// The partition's Raft membership according to this replica.
    pub(crate) configuration: Configuration,
}

/// A check that a replica is requested to run on itself before records are discarded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplicaInspection {
    /// Reports whether the replica has its state, and whether it is known to be corrupt.
    State,
    /// Like `State`, and also verifies all segments unless that was done recently.
    Scrub,
    /// Like `State`, and also checks that the replica has all records of a log with
    /// this end.
    HoldsLog(corelog_log::LogEnd),
}

/// A replica's response to an [`ReplicaInspection`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InspectionResult {
    /// Whether the replica's votes count, and no leader contradicts it. A failed replica counts as
    /// having its state, because only the next start can determine that.
    pub(crate) has_state: bool,
    /// Whether corruption has been detected in the replica.
    pub(crate) is_corrupt: bool,
    /// Whether the replica has finished verifying all its segments.
    pub(crate) is_scrubbed: bool,
    /// Whether the replica is complete, has no known corruption, and has committed the log end
    /// given in the request.
    pub(crate) holds_log: bool,
}

/// A transaction marker to write to one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MarkerPart {
    pub key: PartitionKey,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub marker: EndMarker,
    /// Whether the marker's producer epoch must be higher than that of the transaction.
    pub epoch_rule: MarkerEpochRule,
}

/// A query for the status of a producer's transaction in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransactionStatusPart {
    pub key: PartitionKey,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A producer's state in a partition, as DescribeProducers reports it.
pub use corelog_partition::ProducerInfo;
pub use corelog_partition::{
    AbortedTransaction, MarkerEpochRule, ProducerTransactionStatus, TransactionVerification,
};
pub use corelog_record::EndMarker;

/// A partition's leader and leader epoch, as last seen by this core.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    /// The leader epoch, or -1 if this core has seen no election yet.
    pub epoch: LeaderEpoch,
}

/// A partition's leader and ISR, as reported to clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionRoute {
    pub leadership: Leadership,
    /// The nodes to exclude from the ISR. The list may have duplicates, and nodes without a
    /// replica.
    pub out_of_sync: Vec<NodeId>,
    /// The replicas whose nodes are down.
    pub offline: Vec<NodeId>,
}

impl Leadership {
    /// The leadership of a partition for which no election has been seen.
    pub const UNKNOWN: Leadership = Leadership { leader: None, epoch: LeaderEpoch::UNKNOWN };

    /// Returns the `NotLeader` error with which `node` redirects a client. The error never names
    /// `node` itself as the leader.
    pub(crate) fn not_leader_error(self, node: NodeId) -> Error {
        Error::NotLeader { leader: self.leader.filter(|leader| *leader != node), epoch: self.epoch }
    }
}

/// The cumulative counts of one shard since its start, for metrics.
#[derive(Clone, Copy, Default, Debug)]
pub struct ShardCounters {
    pub produced_batches: u64,
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    /// The number of elections that this shard's replicas have won.
    pub elections: u64,
}

/// The write traffic of one replica since the previous metrics sample.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReplicaTraffic {
    /// The bytes proposed as the leader. Like the other `in_` counts, it excludes transaction
    /// markers.
    pub in_bytes: u64,
    /// The number of records proposed as the leader.
    pub in_records: u64,
    /// The number of batches proposed as the leader.
    pub in_batches: u64,
    /// The bytes committed as leader or follower.
    pub written_bytes: u64,
    /// The number of batches committed as leader or follower.
    pub written_batches: u64,
}

/// One result per part of a request, in request order.
pub type Outcomes<T> = Vec<Result<T>>;

/// The clock readings that a node reports to other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ClockReport {
    /// The node's steady clock, which doesn't follow forward jumps of the wall clock.
    pub(crate) steady: TimestampMs,
    pub(crate) wall: TimestampMs,
}
