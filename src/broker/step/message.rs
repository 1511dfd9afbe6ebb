//! What one core says to another: one closed enum, all of it owned.
//!
//! A request takes a credit of its lane before it is posted, which bounds the requests that the other core has not taken
//! yet. The credit comes back with the reply. Replies may wait for long, for a partition that can't commit or for the
//! controller. So a core that has used its last credit probes, and gets back the credits of all that was taken.
//!
//! No handler of a request waits for another core. What is lost if a message is dropped is said at each variant; lanes
//! drop nothing before shutdown.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, LogIndex, MirrorStanding, Monotonic, NodeId, Offset, TopicId};
use corelog_cluster::{Change, Image, Node};
use corelog_consensus::PeerMessage;

use crate::api::admin::{AdminReply, AdminRequest};
use crate::api::items::{
    EpochItem, FetchItem, Few, MarkerItem, OffsetItem, ProduceItem, StandingItem, Timed, TrimItem,
};
use crate::api::{
    Acks, EpochFound, Fetched, Inspected, Inspection, Isolation, Leadership, MirrorHolder,
    MirrorPart, OffsetFound, PartitionSize, Produced, ProducerInfo, Quorum, RemainingReplica,
    Source, Standing, Verified,
};
use crate::remote::{Forwarded, PeerResponse, SegmentPart, SegmentPiece};
use crate::status::cluster::IsrNews;
use crate::status::cluster::Reached;
use crate::status::report::Report;
use crate::status::witness::{Testimony, Witnessed};
use crate::{Outcomes, Result};

/// The core that owns the metadata group.
pub(crate) const METADATA_CORE: CoreId = CoreId(0);

/// How long a partition's leader may take for a forwarded read or append.
pub(crate) const FORWARDED_WAIT_MAX: Duration = Duration::from_secs(10);
/// Of a forwarded read, unless its first batch is larger.
const FORWARDED_BYTES_MAX: u64 = 256 << 10;

/// Where a reply goes: a slot of a core's table of pending requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct ReplyTo {
    /// Another broker; none for this one.
    pub(crate) node: Option<NodeId>,
    pub(crate) core: CoreId,
    pub(crate) slot: u64,
}

impl ReplyTo {
    /// A slot of this broker.
    pub(crate) fn here(core: CoreId, slot: u64) -> Self {
        let node = None;
        Self { node, core, slot }
    }

    /// One number for core and slot, of this broker: slots stay below 2^48 for as long as a process
    /// lives.
    pub(crate) fn wait_id(self) -> u64 {
        debug_assert!(self.node.is_none() && self.slot < 1 << 48);
        u64::from(self.core.0) << 48 | self.slot
    }
}

pub(crate) enum Message {
    /// Dropped: the asker waits until its own deadline.
    Request { slot: u64, request: Request },
    /// Dropped: as above.
    Reply { slot: u64, reply: Reply },
    /// The lane has no credit left. The answer is `Taken`. Dropped: credits come back with their replies only.
    Probe { slot: u64 },
    /// The sender has taken all requests up to this slot, so their credits are free. Dropped: as above.
    Taken { slot: u64 },
    /// A fetch no longer waits. Dropped: the wait fires once for nobody.
    Disarm { wait: u64 },
    /// Committed changes of the metadata, in order. Dropped: this core would serve an old image.
    Metadata(Arc<MetadataUpdate>),
    /// This core has applied the metadata up to `version` and owns the groups it made.
    MetadataApplied { version: u64 },
    /// Who leads now. Dropped: clients are sent to the old leader until the next change.
    Leaders(Vec<(GroupId, Leadership)>),
    /// Which replicas are out of sync, as this leader says. Dropped: this core reports an old state until the next
    /// change.
    Isr(NodeId, IsrNews),
    /// A node leads these groups no more. Dropped: as above.
    Resigned(NodeId, Vec<GroupId>),
    /// Whether a node can be reached. Dropped: as above.
    Reach(NodeId, Reached),
    /// What other nodes know of those that this one can't reach. Dropped: as above.
    Witnessed(Arc<Witnessed>),
    /// From another broker, for a group of this core. Dropped: Raft sends it again.
    Peer(PeerMessage),
}

/// A step of the metadata that every core takes.
#[derive(Debug)]
pub(crate) struct MetadataUpdate {
    /// Counts the updates of this process from 1.
    pub(crate) version: u64,
    pub(crate) step: Step,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// The metadata as they are now, and what of them is new.
    Image(Arc<Image>, News),
    /// Topics that were deleted before this node's present start, with their names.
    Deleted(Vec<(TopicId, String)>),
    /// All that was committed before this node's present start has been applied.
    Complete,
}

/// What is new in an image.
#[derive(Default, Debug)]
pub(crate) struct News {
    pub(crate) changes: Vec<Change>,
    /// Topics that are gone, with their names.
    pub(crate) deleted: Vec<(TopicId, String)>,
    /// They have come, or are somewhere else.
    pub(crate) nodes: Vec<Node>,
    /// They have left.
    pub(crate) removed: Vec<NodeId>,
}

pub(crate) enum Request {
    Produce(ProduceVisit),
    Fetch(FetchVisit),
    Offsets(Vec<OffsetItem>),
    Epochs(Vec<EpochItem>),
    Trim(Vec<TrimItem>),
    Producers(Vec<GroupId>),
    /// Ends of transactions; answered as a produce is.
    Markers(Vec<MarkerItem>),
    Standings(Vec<StandingItem>),
    /// Answered as a produce is.
    Mirror(MirrorVisit),
    Roles(Vec<GroupId>),
    Sizes,
    Report,
    /// For the metadata's core.
    Quorum,
    Admin(AdminRequest),
    /// Answered once every core of this node has applied the metadata up to this entry, or after this
    /// time.
    Follow(LogIndex, Monotonic),
    Coordinate(CoordinateVisit),
    Remains(GroupId),
    Inspect(GroupId, Inspection),
    /// For the metadata's core: what this node knows of these nodes.
    Witness(Vec<NodeId>),
    /// Only from another broker.
    Segment(GroupId, SegmentPart),
}

impl Request {
    pub(crate) fn forwarded(forwarded: Forwarded, now: Monotonic) -> Self {
        let bytes_max = FORWARDED_BYTES_MAX;
        match forwarded {
            Forwarded::Read(group, offset) => Request::Fetch(FetchVisit {
                source: Source::Leader,
                isolation: Isolation::Uncommitted,
                bytes_min: 0,
                bytes_max,
                items: smallvec::smallvec![FetchItem {
                    group,
                    offset,
                    leader_epoch: None,
                    bytes_max,
                }],
                arm: None,
            }),
            Forwarded::Offset(group, query) => Request::Offsets(vec![OffsetItem {
                group,
                isolation: Isolation::Uncommitted,
                leader_epoch: None,
                query,
            }]),
            Forwarded::Append(group, header, batch) => Request::Produce(ProduceVisit {
                timed: None,
                acks: Acks::InSync,
                wait: now..now + FORWARDED_WAIT_MAX,
                items: smallvec::smallvec![ProduceItem {
                    group,
                    verified: Verified::No,
                    header,
                    batch,
                }],
            }),
        }
    }
}

pub(crate) enum Reply {
    Produce(Outcomes<Produced>),
    Fetch(FetchReply),
    /// An armed fetch has something to read.
    Fired,
    Offsets(Outcomes<OffsetFound>),
    Epochs(Outcomes<EpochFound>),
    /// The new log starts.
    Trim(Outcomes<Offset>),
    Producers(Outcomes<Vec<ProducerInfo>>),
    Standings(Outcomes<Standing>),
    Roles(Outcomes<MirrorStanding>),
    Sizes(Vec<PartitionSize>),
    /// The health report of one core.
    Report(Box<Report>),
    Quorum(Result<Quorum>),
    Admin(Result<AdminReply>),
    /// Whether this node has the entry that was asked for.
    Followed(bool),
    /// From another broker.
    Remote(PeerResponse),
    /// A coordinator has taken the request; its answer comes to the slot named in the visit.
    Coordinating,
    Coordinated(corelog_coordinator::Result<corelog_coordinator::Reply>),
    Remains(Result<Option<RemainingReplica>>),
    Inspected(Option<Inspected>),
    Testimony(Testimony),
    /// For another broker.
    Segment(Result<SegmentPiece>),
}

/// For the coordinator that lives in a group. Members may wait for each other for minutes, so the
/// lane's credit goes back at once and the answer comes to a slot of its own.
pub(crate) struct CoordinateVisit {
    pub(crate) group: GroupId,
    pub(crate) answer: ReplyTo,
    pub(crate) request: corelog_coordinator::Request,
    /// What is known of the transaction, if the request has offsets in one.
    pub(crate) verified: Verified,
}

pub(crate) struct ProduceVisit {
    pub(crate) timed: Option<Box<Timed>>,
    pub(crate) acks: Acks,
    /// From when until when the producer waits for the answer.
    pub(crate) wait: std::ops::Range<Monotonic>,
    pub(crate) items: Few<ProduceItem>,
}

pub(crate) struct MirrorVisit {
    pub(crate) holder: MirrorHolder,
    pub(crate) wait: std::ops::Range<Monotonic>,
    pub(crate) items: Vec<(GroupId, MirrorPart)>,
}

pub(crate) struct FetchVisit {
    pub(crate) source: Source,
    pub(crate) isolation: Isolation,
    pub(crate) bytes_min: u64,
    pub(crate) bytes_max: u64,
    pub(crate) items: Few<FetchItem>,
    /// If less than `bytes_min` is there now, and that is all that can be read.
    pub(crate) arm: Option<Arm>,
}

/// Whom to tell once so many bytes more can be read.
#[derive(Clone, Copy)]
pub(crate) struct Arm {
    pub(crate) fire: ReplyTo,
    pub(crate) bytes: u64,
}

#[derive(Default)]
pub(crate) struct FetchReply {
    pub(crate) outcomes: Outcomes<Fetched>,
    /// A wait was armed: `Fired` will come to the slot named in the visit, once at most.
    pub(crate) armed: bool,
}
