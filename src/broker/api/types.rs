//! What a listener asks of the broker, and what it gets. All of it is owned: it travels to the core
//! that owns the partition.

use std::ops::Range;
use std::sync::Weak;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use corelog_base::{
    LeaderEpoch, LogIndex, Member, MirrorProgress, MirrorReport, NodeId, Offset, PartitionIndex,
    ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_consensus::Configuration;
use corelog_record::BatchHeader;

use crate::{Error, Result};

/// A partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionKey {
    pub topic: TopicId,
    pub partition: PartitionIndex,
}

/// Who must hold a batch before it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// Committed. Kafka's 0 and 1 are both answered so.
    Commit,
    /// Committed, and held by `min.insync.replicas` members. Kafka's -1.
    InSync,
}

#[derive(Debug)]
pub struct ProduceRequest {
    pub acks: Acks,
    /// How long to wait for the commit.
    pub timeout: Duration,
    pub parts: Vec<ProducePart>,
}

/// One batch for one partition: exactly one v2 batch that `corelog_record::validate` has passed
/// under the topic's settings.
#[derive(Debug)]
pub struct ProducePart {
    pub key: PartitionKey,
    /// What is known of its transaction.
    pub verified: Verified,
    pub header: BatchHeader,
    pub batch: BytesMut,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Produced {
    /// The offset of the first record.
    pub base: Offset,
    pub log_start: Offset,
    /// The time that the broker stamped, where the topic has LogAppendTime; else none (-1).
    pub append_time: TimestampMs,
}

/// A mirror process.
#[derive(Clone, Debug)]
pub struct MirrorHolder {
    /// 0 claims no partition.
    pub id: u64,
    /// Once this is gone, another process may take over at once.
    pub connection: Weak<()>,
}

/// What a mirror process sends for one partition.
#[derive(Debug)]
pub struct MirrorPart {
    pub key: PartitionKey,
    pub generation: u32,
    /// The topic's id in the other cluster.
    pub source: TopicId,
    /// The listener has verified them and their markers.
    pub batches: Vec<(BatchHeader, BytesMut)>,
    /// Trims the log up to here, at most to its end.
    pub log_start: Option<Offset>,
    pub report: Option<MirrorReport>,
    pub progress: Option<MirrorProgress>,
    /// None leaves it unchanged.
    pub detail: Option<Bytes>,
}

impl MirrorPart {
    /// One per batch. A part without batches has one too, whose base is the committed end.
    pub(crate) fn outcome_count(&self) -> usize {
        self.batches.len().max(1)
    }
}

/// A partition's committed offsets after a [`MirrorPart`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MirrorEnds {
    pub log_start: Offset,
    /// Exclusive.
    pub end: Offset,
}

/// What a reader wants to see of transactions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// All that is committed by the partition's replicas.
    Uncommitted,
    /// Nothing of transactions that are open, and which ones were aborted.
    Committed,
}

/// Whose replica of the records a reader takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    Leader,
    /// Any, also one that hears a little later what is committed (KIP-392).
    AnyCopy,
    /// The leader's, with the deleted records that it holds for a mirror's way back.
    WayBack,
}

#[derive(Clone, Debug)]
pub struct FetchRequest {
    pub source: Source,
    pub isolation: Isolation,
    /// How long to wait for `bytes_min`; zero answers at once.
    pub wait_max: Duration,
    pub bytes_min: u64,
    /// In all; the first partition that has data returns one batch even above it.
    pub bytes_max: u64,
    pub parts: Vec<FetchPart>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FetchPart {
    pub key: PartitionKey,
    pub offset: Offset,
    /// The leader epoch that the caller knows; none is not checked.
    pub leader_epoch: Option<LeaderEpoch>,
    pub bytes_max: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Fetched {
    pub high_watermark: Offset,
    /// Where readers of committed transactions stop (exclusive).
    pub last_stable: Offset,
    pub log_start: Offset,
    /// Whole batches, back to back, the first of which contains the offset asked.
    pub batches: Vec<Bytes>,
    /// Under `Isolation::Committed`: the aborted transactions with records from the offset asked to
    /// the end of these batches, in the order of their first offsets.
    pub aborted: Vec<Aborted>,
    /// More can be read now than these batches: it was too large for this answer, or a read that
    /// went to disk has ended before it.
    pub is_cut: bool,
    /// The leader of this epoch doesn't know the high watermark yet. A fetch waits for it as for records, and ends with
    /// `NotLeader` if it is still unknown then.
    pub(crate) unready: Option<LeaderEpoch>,
}

impl Fetched {
    /// Adds what a read up to `upto` has given. `must_give`: a batch would have come, whatever its
    /// size, so there is none if none came.
    pub(crate) fn filled(self, batches: Vec<Bytes>, upto: Offset, must_give: bool) -> Self {
        let mut fetched = Self { batches, ..self };
        fetched.is_cut = fetched.end().map_or(!must_give, |end| end < upto);
        fetched
    }

    /// Every read ends with this step. A leader that doesn't know its high watermark yet gives no records, and no caller
    /// may conclude that there are none.
    pub(crate) fn known(self) -> Result<Self> {
        match self.unready {
            Some(epoch) => Err(Error::NotLeader {
                leader: None,
                epoch,
            }),
            None => Ok(self),
        }
    }

    /// The first offset after the batches, if there are any.
    pub fn end(&self) -> Option<Offset> {
        let last = self.batches.last()?;
        let batches = corelog_record::batches(last).filter_map(|batch| batch.ok());
        batches.last().map(|(header, _)| header.next_offset())
    }

    pub fn bytes(&self) -> u64 {
        self.batches.iter().map(|b| b.len() as u64).sum()
    }
}

/// What ListOffsets looks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetQuery {
    /// The end of what may be read: the high watermark, or the last stable offset.
    Latest,
    Earliest,
    /// The first record at or after a time.
    AtTime(TimestampMs),
    /// The record with the largest timestamp.
    MaxTimestamp,
    /// The earliest on this broker's disk: the same as `Earliest`, nothing is tiered.
    EarliestLocal,
    /// The latest in tiered storage: none.
    LatestTiered,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetPart {
    pub key: PartitionKey,
    pub isolation: Isolation,
    pub leader_epoch: Option<LeaderEpoch>,
    pub query: OffsetQuery,
}

/// An answer to [`OffsetQuery`]; no match is offset -1, timestamp -1, epoch -1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetFound {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub epoch: LeaderEpoch,
}

impl OffsetFound {
    pub const NONE: OffsetFound = OffsetFound {
        offset: Offset(-1),
        timestamp: TimestampMs::NONE,
        epoch: LeaderEpoch::UNKNOWN,
    };
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochPart {
    pub key: PartitionKey,
    /// The epoch that the caller believes current; none is not checked.
    pub current: Option<LeaderEpoch>,
    pub asked: LeaderEpoch,
}

/// The largest epoch at or below the one asked and its end; -1/-1 where there is none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EpochFound {
    pub epoch: LeaderEpoch,
    pub end: Offset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TrimPart {
    pub key: PartitionKey,
    /// The first offset to keep; none is the high watermark (Kafka's -1).
    pub before: Option<Offset>,
}

/// One partition's place on this broker's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartitionSize {
    pub key: PartitionKey,
    pub bytes: u64,
}

/// The replicas of the cluster's metadata, as its leader sees them. Its log is counted by Raft's
/// entries, not by records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorum {
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    /// After the last committed entry that is applied.
    pub high_watermark: i64,
    /// After the last entry of the leader's log.
    pub log_end: i64,
    pub voters: Vec<NodeId>,
}

/// What a node has of a partition that nobody leads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemainingReplica {
    pub replica: Member,
    /// The last entry of its log.
    pub(crate) last: (Term, LogIndex),
    pub offsets: Range<Offset>,
    /// It has all that it has acknowledged.
    pub(crate) is_whole: bool,
    /// Who decides in this partition, as far as this replica knows.
    pub(crate) configuration: Configuration,
}

/// What a replica is asked before records are given up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Inspection {
    State,
    /// The same, and it reads all of its segments, unless it has done so lately.
    Read,
    /// The same, and whether it has all that a log has which ends there.
    Holds(corelog_log::LogEnd),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Inspected {
    /// Its votes count, and no leader contradicts it. A failed replica counts as having its state,
    /// because only the next start can tell.
    pub(crate) has_state: bool,
    /// As far as it knows.
    pub(crate) is_corrupt: bool,
    /// It has read all of its segments.
    pub(crate) is_read: bool,
    /// It lacks nothing, knows of no corruption, and has committed what it was asked for.
    pub(crate) holds: bool,
}

/// The end of a transaction in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MarkerPart {
    pub key: PartitionKey,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    pub marker: EndMarker,
    pub rule: MarkerEpoch,
}

/// Where a producer's transaction stands in one partition is asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StandingPart {
    pub key: PartitionKey,
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
}

/// A producer as DescribeProducers tells it.
pub use corelog_partition::ProducerInfo;
pub use corelog_partition::{Aborted, MarkerEpoch, Standing, Verified};
pub use corelog_record::EndMarker;

/// Who leads a partition, as far as this core knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub leader: Option<NodeId>,
    /// -1 before the first election that this core heard of.
    pub epoch: LeaderEpoch,
}

/// A partition's leader and ISR, as clients are told them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    pub leadership: Leadership,
    /// The replicas on these nodes are not in the ISR. A node may be named twice, or have no replica.
    pub out_of_sync: Vec<NodeId>,
    /// The replicas whose nodes are down.
    pub offline: Vec<NodeId>,
}

impl Leadership {
    pub const UNKNOWN: Leadership = Leadership {
        leader: None,
        epoch: LeaderEpoch::UNKNOWN,
    };

    /// What `node` says if it does not lead.
    pub(crate) fn not_leader(self, node: NodeId) -> Error {
        Error::NotLeader {
            leader: self.leader.filter(|leader| *leader != node),
            epoch: self.epoch,
        }
    }
}

/// What a core has done since it started; read by metrics.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counters {
    pub produced_batches: u64,
    pub produced_bytes: u64,
    pub fetched_bytes: u64,
    pub elections: u64,
}

/// What one replica has done since its last sample.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ReplicaTraffic {
    /// Proposed as the leader, without transaction markers.
    pub in_bytes: u64,
    pub in_records: u64,
    pub in_batches: u64,
    /// Committed, in any role.
    pub written_bytes: u64,
    pub written_batches: u64,
}

/// Results in the order of the parts that were asked.
pub type Outcomes<T> = Vec<Result<T>>;

/// What a node tells others of its time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Told {
    /// It doesn't follow jumps ahead.
    pub(crate) steady: TimestampMs,
    pub(crate) wall: TimestampMs,
}
