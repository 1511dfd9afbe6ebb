//! Work of a shard that waits for the disk, as owned plans: `core` runs them, and the results come
//! back by id.

use std::ops::Range;

use bytes::BytesMut;
use corelog_base::{
    GroupId, HardState, LeaderEpoch, LogIndex, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_consensus::{LogSnapshot, StateLoss};
use corelog_coordinator::shares::DeadLetters;
use corelog_coordinator::transactions::Mark;
use corelog_log::{CorruptBatch, LogEnd, Position, ReadPlan, RestoredGroup, SegmentFile};
use corelog_partition::Aside;

use crate::api::items::FetchItem;
use crate::api::{Fetched, Isolation, OffsetFound, PartitionKey, Produced, Source};
use crate::remote::SegmentPart;
use crate::step::message::ReplyTo;
use crate::{Outcomes, Result};

pub(crate) enum Job {
    Fetch(FetchJob),
    Offsets(OffsetsJob),
    Remove(RemoveJob),
    /// Waits until a forked log has left the folder of a new replica.
    AwaitFolder(RemoveJob),
    CatchUp(CatchUpJob),
    Load(LoadJob),
    Mark(MarkJob),
    DeadLetters(DeadLettersJob),
    Aside(AsideJob),
    Flush(FlushJob),
    Rescue(RescueJob),
    SendSnapshot(SendSnapshotJob),
    InstallSnapshot(InstallSnapshotJob),
    ServeSegment(ServeSegmentJob),
    Ids(IdsJob),
    /// Corrupt records of a partition that other nodes have too.
    RepairBlocks(GroupId),
    RepairBatches(Box<RepairBatchesJob>),
    /// All segments of a replica are read and verified.
    Scrub(GroupId),
    Confirm(ConfirmJob),
    /// The core probes its links to other nodes, and says how it is.
    Report(ReplyTo),
}

/// Another node will delete a log that ends there, if this replica has the same records on its disk.
pub(crate) struct ConfirmJob {
    pub(crate) reply_to: ReplyTo,
    pub(crate) group: GroupId,
    pub(crate) end: LogEnd,
}

/// A batch waits until this node knows all producer ids that were given out.
pub(crate) struct IdsJob {
    pub(crate) group: GroupId,
    /// The leadership in which it began to wait.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) number: u64,
}

/// The leader sends a snapshot to a follower whose log cannot be continued.
pub(crate) struct SendSnapshotJob {
    pub(crate) group: GroupId,
    /// The member's replica id.
    pub(crate) to: u64,
}

/// This replica is rebuilt from its leader's snapshot.
pub(crate) struct InstallSnapshotJob {
    pub(crate) group: GroupId,
    /// As consensus knows it.
    pub(crate) number: u64,
    /// The leader whose log begins there.
    pub(crate) leader: NodeId,
    pub(crate) hard_state: HardState,
    pub(crate) forgot: StateLoss,
    pub(crate) beginning: LogSnapshot,
    /// Consensus has let go of the group, and the new log is about to take its place.
    pub(crate) is_detached: bool,
    pub(crate) began: Monotonic,
    /// The leader's segments that are here already.
    pub(crate) copied: Vec<SegmentFile>,
}

impl InstallSnapshotJob {
    /// The end of what the new log's entries follow.
    pub(crate) fn settled(&self) -> Position {
        let LogSnapshot {
            start, next_offset, ..
        } = &self.beginning;
        Position {
            index: LogIndex(start.index.0 - 1),
            term: start.term_before,
            next_offset: *next_offset,
        }
    }
}

/// Another node fetches a part of a segment, for a snapshot or a repair.
pub(crate) struct ServeSegmentJob {
    pub(crate) reply_to: ReplyTo,
    pub(crate) group: GroupId,
    pub(crate) part: SegmentPart,
}

/// A fetch of which some parts are on disk.
pub(crate) struct FetchJob {
    pub(crate) source: Source,
    pub(crate) reply_to: ReplyTo,
    pub(crate) isolation: Isolation,
    pub(crate) bytes_max: u64,
    /// As the parts.
    pub(crate) items: Vec<FetchItem>,
    pub(crate) parts: Vec<Part>,
    pub(crate) armed: bool,
}

pub(crate) enum Part {
    Done(Result<Fetched>),
    Disk {
        fetched: Fetched,
        plan: ReadPlan,
    },
    /// It is read, but some of its aborted transactions were put aside.
    Unnamed {
        fetched: Fetched,
        /// The log was compacted up to here when the batches were read.
        compacted: Offset,
        /// Reads them again, if compaction goes on before their aborted transactions are known.
        plan: ReadPlan,
    },
}

impl Part {
    /// What it brings from memory.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Part::Done(Ok(fetched)) => fetched.bytes(),
            Part::Unnamed { fetched, .. } => fetched.bytes(),
            Part::Done(Err(_)) | Part::Disk { .. } => 0,
        }
    }

    /// What it may bring: how much is on disk, only a read can say.
    pub(crate) fn bytes_max(&self) -> u64 {
        match self {
            Part::Done(_) | Part::Unnamed { .. } => self.bytes(),
            Part::Disk { plan, .. } => u64::from(plan.bytes_max.max(1)),
        }
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self, Part::Done(Err(_)))
    }

    /// Whether it has left out what did not fit.
    pub(crate) fn is_cut(&self) -> bool {
        matches!(self, Part::Done(Ok(fetched)) | Part::Unnamed { fetched, .. } if fetched.is_cut)
    }

    /// # Panics
    /// If it is on disk.
    pub(crate) fn done(self) -> Result<Fetched> {
        match self {
            Part::Done(outcome) => outcome,
            Part::Disk { .. } | Part::Unnamed { .. } => unreachable!("parts on disk go to a job"),
        }
    }
}

pub(crate) struct OffsetsJob {
    pub(crate) reply_to: ReplyTo,
    pub(crate) sought: Vec<Sought>,
}

/// Entries that a follower needs and that the replica no longer holds.
pub(crate) struct CatchUpJob {
    pub(crate) group: GroupId,
    pub(crate) from: LogIndex,
    pub(crate) bytes_max: u32,
}

pub(crate) enum Sought {
    Known(Result<OffsetFound>),
    AtTime {
        group: GroupId,
        time: TimestampMs,
        offsets: Range<Offset>,
    },
    MaxTimestamp {
        group: GroupId,
        offsets: Range<Offset>,
    },
}

impl Sought {
    /// # Panics
    /// If it is still to be looked up.
    pub(crate) fn known(self) -> Result<OffsetFound> {
        match self {
            Sought::Known(outcome) => outcome,
            _ => unreachable!("lookups go to a job"),
        }
    }
}

/// A removed group's files.
pub(crate) struct RemoveJob {
    pub(crate) group: GroupId,
    pub(crate) key: PartitionKey,
}

/// Work on the files of one partition's aborted transactions.
pub(crate) struct AsideJob {
    pub(crate) group: GroupId,
    /// To be written.
    pub(crate) put: Option<(Aside, Vec<u8>)>,
    /// Files up to this name are to be removed.
    pub(crate) dropped: Option<Offset>,
}

/// An answer that must outlive a crash, whatever the durability of its partitions.
pub(crate) struct FlushJob {
    pub(crate) to: ReplyTo,
    pub(crate) flushed: Flushed,
}

pub(crate) enum Flushed {
    /// Markers that are committed. The coordinator forgets a transaction once its markers are there. If
    /// a crash took one, the transaction would stay open for ever, and hold up every reader of committed
    /// records.
    Markers(Outcomes<Produced>),
    /// New log starts. A client that was told that records are gone must not find them again.
    Starts(Outcomes<Offset>),
}

/// The state of one coordinator, from an offset on.
#[derive(Clone, Copy)]
pub(crate) struct LoadJob {
    pub(crate) group: GroupId,
    pub(crate) instance: u64,
    pub(crate) from: Offset,
    /// The end of the log when it began: an earlier instance may have left records that are still
    /// on their way to their commit.
    pub(crate) until: Offset,
    /// The instance before this one could not store what it had to while it loaded: there is no hurry.
    pub(crate) is_again: bool,
}

/// The markers of one transaction, for one instance of its coordinator.
pub(crate) struct MarkJob {
    pub(crate) group: GroupId,
    pub(crate) instance: u64,
    /// The coordinator's: a partition takes no marker of an older one.
    pub(crate) epoch: i32,
    pub(crate) mark: Mark,
}

/// A corrupt partition of a coordinator, whose sound records go into a new log.
pub(crate) struct RescueJob {
    pub(crate) group: GroupId,
    /// What the scan found to be lost; reads may find more.
    pub(crate) corruption: Vec<Range<Offset>>,
    /// None if no coordinator had loaded.
    pub(crate) known: Option<Known>,
}

/// What a coordinator knew when corruption was found in its partition.
pub(crate) struct Known {
    pub(crate) batches: Vec<BytesMut>,
    /// It had heard of all that is committed below.
    pub(crate) upto: Offset,
}

/// A coordinator of share groups has records for a dead-letter topic.
pub(crate) struct DeadLettersJob {
    /// The coordinator's partition, and its instance there.
    pub(crate) group: GroupId,
    pub(crate) instance: u64,
    pub(crate) letters: DeadLetters,
}

/// Large batches that a start has found corrupt, in a log that lacks nothing else.
pub(crate) struct RepairBatchesJob {
    pub(crate) found: RestoredGroup,
    /// Ascending, at least one.
    pub(crate) corrupt: Vec<CorruptBatch>,
    pub(crate) others: Vec<NodeId>,
    pub(crate) is_only_voter: bool,
}
