//! The messages between the cores of a node.
//!
//! A request takes a credit of its mesh channel before it is sent. This bounds the requests that
//! the other core has not received yet. The reply returns the credit. But a reply can take long, if
//! it waits for the controller, a rebalance or a partition that can't commit. So a core that has
//! used its last credit sends a probe, which returns the credits of all received requests.
//!
//! No request handler waits for another core. Channels drop messages only at shutdown. The variants
//! describe the consequence of a dropped message.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{
    CoreId, GroupId, LeaderEpoch, LogIndex, MirrorPartitionStatus, Monotonic, NodeId, Offset,
    TopicId,
};
use corelog_cluster::{MetadataChange, MetadataImage, NodeRegistration};
use corelog_consensus::PeerMessage;
use corelog_tier::{
    LowDiskRequest, OwnerCheck, Ownership, SpaceReport, TierCheck, TierCheckProgress, TierStatus,
};

use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::items::{
    EpochLookupItem, FetchItem, ListOffsetItem, MarkerItem, ProduceItem, RequestTiming, SmallList,
    TransactionStatusItem, TrimItem,
};
use crate::api::{
    Acks, EpochLookupResult, FetchSource, FetchedPartition, InspectionResult, Isolation,
    Leadership, MirrorHolder, MirrorPart, OffsetLookupResult, PartitionSize, ProducedBatch,
    ProducerInfo, ProducerTransactionStatus, QuorumStatus, RemainingReplica, ReplicaInspection,
    TransactionVerification,
};
use crate::remote::{
    ConditionalAppend, ForwardedRequest, PeerResponse, SegmentRequest, SegmentResponse,
};
use crate::status::cluster::{IsrUpdates, NodeReachability};
use crate::status::report::HealthReport;
use crate::status::witness::{MergedWitnessReports, WitnessReport};
use crate::step::watch::{WatchChange, WatchId, WatchNotice, WatchRequest};
use crate::{Outcomes, Result};

/// The core that owns the metadata group.
pub(crate) const METADATA_CORE: CoreId = CoreId(0);

/// How long a partition's leader may take for a forwarded read or append.
pub(crate) const FORWARDED_WAIT_MAX: Duration = Duration::from_secs(10);
/// The size limit of a forwarded read. Its first batch is returned even if it is larger.
const FORWARDED_BYTES_MAX: u64 = 256 << 10;

/// The address of a reply: a slot in the table of pending requests of a local or remote core.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ReplyTo {
    /// The requester's node, or `None` for the local node.
    pub(crate) node: Option<NodeId>,
    pub(crate) core: CoreId,
    pub(crate) slot: u64,
}

impl ReplyTo {
    /// Returns the address of a slot on a core of the local node.
    pub(crate) fn local(core: CoreId, slot: u64) -> Self {
        let node = None;
        Self { node, core, slot }
    }
}

/// A message from one core to another core of the same node.
pub(crate) enum MeshMessage {
    /// A request to the receiver's shard. If dropped, the requester waits until its deadline.
    Request { slot: u64, request: ShardRequest },
    /// The reply to the request in `slot`. If dropped, the requester waits until its deadline.
    Reply { slot: u64, reply: ShardReply },
    /// Requests a [`MeshMessage::CreditReturn`], because the channel has no credits left. If
    /// dropped, only replies return credits.
    CreditProbe { slot: u64 },
    /// Confirms the receipt of all requests up to `slot`, which frees their credits. If dropped,
    /// only replies return credits.
    CreditReturn { slot: u64 },
    /// Reports a change of a watched partition. It takes no credit, so a full channel only delays
    /// it: the limits of the armed watches bound the notices. If dropped, the consumer's fetches
    /// skip the partition until its connection closes.
    WatchNotice(WatchNotice),
    /// Narrows or cancels watches on the receiver's partitions. If dropped, a fetch waits until its
    /// deadline, or a watch sends notices without effect.
    ChangeWatches(Vec<(GroupId, WatchId)>, WatchChange),
    /// Delivers committed metadata changes, in order. If dropped, the receiver serves a stale
    /// image.
    Metadata(Arc<MetadataUpdate>),
    /// Confirms that the sender has applied the metadata up to `version`, and has created its
    /// groups.
    MetadataApplied { version: u64 },
    /// Announces new leaders. If dropped, clients are directed to the old leader until the next
    /// change.
    Leaders(Vec<(GroupId, Leadership)>),
    /// Forwards the out-of-sync replicas that a leader's node has announced. If dropped, the
    /// receiver reports stale status until the next change.
    Isr(NodeId, IsrUpdates),
    /// Reports that a node no longer leads these groups, and their last epochs. If dropped, the
    /// receiver's status is stale.
    Resigned(NodeId, Vec<(GroupId, LeaderEpoch)>),
    /// Ends the backoff of leader transfers to a node. If dropped, the sender repeats it.
    ElectPreferred(NodeId),
    /// Reports whether a node is reachable. If dropped, the receiver's status is stale.
    Reachability(NodeId, NodeReachability),
    /// Delivers other nodes' reports about unreachable nodes. If dropped, the receiver's status is
    /// stale.
    WitnessReports(Arc<MergedWitnessReports>),
    /// Forwards another node's Raft message to the core that owns its group. If dropped, Raft
    /// resends it.
    Raft(Box<PeerMessage>),
}

/// A numbered metadata event that the metadata core broadcasts and every core applies.
#[derive(Debug)]
pub(crate) struct MetadataUpdate {
    /// The update's sequence number, which starts at 1 in each process.
    pub(crate) version: u64,
    pub(crate) event: MetadataEvent,
}

/// The content of a [`MetadataUpdate`]: a new image, or a stage of the replay at startup.
#[derive(Debug)]
pub(crate) enum MetadataEvent {
    /// The current metadata image, and its differences from the previous one.
    Image(Arc<MetadataImage>, MetadataDelta),
    /// The ids and names of the topics that were deleted before this process started.
    DeletedBeforeStart(Vec<(TopicId, String)>),
    /// All metadata that was committed before this process started has been applied.
    ReplayComplete,
}

/// The differences between a metadata image and the previous one.
#[derive(Default, Debug)]
pub(crate) struct MetadataDelta {
    pub(crate) changes: Vec<MetadataChange>,
    /// The ids and names of the deleted topics.
    pub(crate) deleted_topics: Vec<(TopicId, String)>,
    /// The nodes that are new or have new addresses.
    pub(crate) updated_nodes: Vec<NodeRegistration>,
    /// The nodes that have left the cluster.
    pub(crate) removed_nodes: Vec<NodeId>,
}

/// A request to the shard of one core.
pub(crate) enum ShardRequest {
    /// Appends a batch if the log is unchanged. Its sender waits for this time.
    AppendIfUnchanged(Box<ConditionalAppend>, std::ops::Range<Monotonic>),
    Produce(ShardProduceRequest),
    Fetch(ShardFetchRequest),
    ListOffsets(Vec<ListOffsetItem>),
    /// Looks up the end offsets of leader epochs.
    EpochEnds(Vec<EpochLookupItem>),
    /// Advances the log start of partitions.
    Trim(Vec<TrimItem>),
    /// Lists the producers of each partition.
    DescribeProducers(Vec<GroupId>),
    /// Writes transaction markers. The reply is [`ShardReply::Produce`].
    WriteMarkers(Vec<MarkerItem>),
    /// Queries the status of producers' transactions in partitions.
    TransactionStatuses(Vec<TransactionStatusItem>),
    /// Appends batches from a mirror process. The reply is [`ShardReply::Produce`].
    Mirror(ShardMirrorRequest),
    /// Queries the mirror status of each partition.
    MirrorStatuses(Vec<GroupId>),
    /// Queries the disk usage of the shard's partitions.
    PartitionSizes,
    /// Lists or drops uploaded records for a disk that is low.
    LowDisk(LowDiskRequest),
    /// Requests the core's health report.
    Health,
    /// Requests the core's status of tiered storage.
    TierStatus,
    /// Starts or polls a check of a partition's objects.
    TierCheck(Box<TierCheck>),
    /// Queries the state of the controller quorum. Only the metadata core handles it.
    Quorum,
    /// Records a check of the owner tokens, if any, and queries the node's ownership. Only the
    /// metadata core handles it. Without a reply, the requester deletes no object.
    TierOwnership(Option<Box<OwnerCheck>>),
    /// Requests a change of the metadata from the controller.
    Admin(AdminRequest),
    /// Waits until every core of this node has applied the metadata through this index, or until
    /// the deadline.
    AwaitMetadata(LogIndex, Monotonic),
    /// Passes a request to a coordinator that the shard hosts.
    Coordinate(ShardCoordinatorRequest),
    /// Does nothing but reply, which shows that the sender's earlier requests have arrived.
    ConfirmReceipt,
    /// Requests a description of the local replica of an offline partition.
    RemainingReplica(GroupId),
    /// Checks what the local replica holds, before records are discarded.
    Inspect(GroupId, ReplicaInspection),
    /// Requests this node's view of nodes that the requester can't reach. Only the metadata core
    /// handles it.
    Witness(Vec<NodeId>),
    /// Reads a part of a replica's files. Only other brokers send this request.
    Segment(GroupId, SegmentRequest),
}

impl ShardRequest {
    /// Converts an operation that was forwarded to a partition's leader into a request to its
    /// shard.
    pub(crate) fn from_forwarded(forwarded: ForwardedRequest, now: Monotonic) -> Self {
        match forwarded {
            ForwardedRequest::Read(group, offset) => ShardRequest::Fetch(ShardFetchRequest {
                source: FetchSource::Leader,
                isolation: Isolation::Uncommitted,
                reads: smallvec::smallvec![ShardRead {
                    item: FetchItem {
                        group,
                        offset,
                        leader_epoch: None,
                        bytes_max: FORWARDED_BYTES_MAX,
                    },
                    min_one_batch: true,
                    watch: None,
                }],
            }),
            ForwardedRequest::Offset(group, query) => {
                ShardRequest::ListOffsets(vec![ListOffsetItem {
                    group,
                    isolation: Isolation::Uncommitted,
                    leader_epoch: None,
                    query,
                }])
            }
            ForwardedRequest::AppendIfUnchanged(append) => {
                ShardRequest::AppendIfUnchanged(Box::new(append), now..now + FORWARDED_WAIT_MAX)
            }
            ForwardedRequest::Append(group, header, batch) => {
                ShardRequest::Produce(ShardProduceRequest {
                    timing: None,
                    acks: Acks::InSync,
                    wait: now..now + FORWARDED_WAIT_MAX,
                    items: smallvec::smallvec![ProduceItem {
                        group,
                        verified: TransactionVerification::Unverified,
                        header,
                        batch,
                    }],
                })
            }
        }
    }
}

/// The reply to a [`ShardRequest`], or to a request that was sent to another broker.
pub(crate) enum ShardReply {
    Produce(Outcomes<ProducedBatch>),
    Fetch(Outcomes<FetchedPartition>),
    ListOffsets(Outcomes<OffsetLookupResult>),
    EpochEnds(Outcomes<EpochLookupResult>),
    /// The new log start of each partition.
    Trim(Outcomes<Offset>),
    DescribeProducers(Outcomes<Vec<ProducerInfo>>),
    TransactionStatuses(Outcomes<ProducerTransactionStatus>),
    MirrorStatuses(Outcomes<MirrorPartitionStatus>),
    PartitionSizes(Vec<PartitionSize>),
    LowDisk(Box<SpaceReport>),
    /// The health report of one core.
    Health(Box<HealthReport>),
    TierStatus(Result<Box<TierStatus>>),
    TierCheck(Box<std::result::Result<TierCheckProgress, crate::TierCommandError>>),
    Quorum(Result<QuorumStatus>),
    TierOwnership(Ownership),
    Admin(Result<AdminReply>),
    /// Whether this node applied the requested metadata entry before the deadline.
    MetadataAwaited(bool),
    /// A response from another broker.
    Remote(PeerResponse),
    /// The core has received all earlier requests of the sender.
    Received,
    /// A coordinator's result for a request.
    CoordinatorResult(corelog_coordinator::Result<corelog_coordinator::CoordinatorReply>),
    /// The local replica of an offline partition, or `None` if there is no usable one.
    RemainingReplica(Result<Option<RemainingReplica>>),
    /// The result of inspecting a replica, or `None` if it is not available yet.
    Inspected(Option<InspectionResult>),
    /// This node's view of the nodes that the requester can't reach.
    Witness(WitnessReport),
    /// The part of a replica's files that another broker requested.
    Segment(Result<SegmentResponse>),
}

/// A request to the coordinator that a partition hosts.
pub(crate) struct ShardCoordinatorRequest {
    /// The Raft group of the coordinator's partition.
    pub(crate) group: GroupId,
    pub(crate) request: corelog_coordinator::CoordinatorRequest,
    /// The verification of the transaction, if the request commits offsets in one.
    pub(crate) verified: TransactionVerification,
}

/// The batches of a produce request that go to the partitions of one shard.
pub(crate) struct ShardProduceRequest {
    /// The request's timestamps, if it is sampled for latency metrics.
    pub(crate) timing: Option<RequestTiming>,
    pub(crate) acks: Acks,
    /// The start and the deadline of the producer's wait for the reply.
    pub(crate) wait: std::ops::Range<Monotonic>,
    pub(crate) items: SmallList<ProduceItem>,
}

/// The parts of a mirror process's append that go to the partitions of one shard.
pub(crate) struct ShardMirrorRequest {
    pub(crate) holder: MirrorHolder,
    /// The start and the deadline of the mirror process's wait for the reply.
    pub(crate) wait: std::ops::Range<Monotonic>,
    pub(crate) items: Vec<(GroupId, MirrorPart)>,
}

/// The reads of a fetch request that go to the partitions of one shard.
pub(crate) struct ShardFetchRequest {
    pub(crate) source: FetchSource,
    pub(crate) isolation: Isolation,
    pub(crate) reads: SmallList<ShardRead>,
}

/// The read of one partition in a [`ShardFetchRequest`].
#[derive(Clone, Copy)]
pub(crate) struct ShardRead {
    pub(crate) item: FetchItem,
    /// Whether the first batch is returned even if it exceeds the item's size limit.
    pub(crate) min_one_batch: bool,
    /// The watch to arm, unless the read fails or is known to leave batches out.
    pub(crate) watch: Option<WatchRequest>,
}
