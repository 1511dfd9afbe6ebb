//! The context of a replica's step: the state that it may read, and the events and effects that it
//! produces.

use corelog_base::{
    EntryKind, GroupId, GroupTableKey, LogIndex, LogStart, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_cluster::MetadataImage;
use corelog_consensus::{Consensus, ConsensusInput};
use corelog_coordinator::CoordinatorMarker;
use corelog_log::{
    BatchRead, DiskFill, Error as LogError, LocalRetention, RetentionTimes, TieredRetention,
};
use corelog_tier::{PrefixUse, TierOptions};

use super::{Appender, LogStartBounds};
use crate::api::{ProducedBatch, ShardCounters};
use crate::step::effects::Effects;
use crate::step::open_requests::RequestItemId;
use crate::{Error, Result};

/// The clocks and the log of a core, as a replica uses them in a step. No method waits. Tests
/// substitute a mock.
///
/// The log's methods are documented in full at [`corelog_log::Log`].
pub(crate) trait ReplicaEnv {
    fn now(&self) -> Monotonic;
    /// Returns the time for new timestamps: the wall clock, unless it is behind the steady time.
    fn wall(&self) -> TimestampMs;
    /// Checks whether a group's log would accept an append of `bytes` now.
    fn admit(&self, log: GroupTableKey, bytes: u64) -> std::result::Result<(), LogError>;
    /// Returns the free part of the core's memory budget for entries that are not in segments yet.
    fn unsettled_bytes_free(&self) -> u64;
    /// Returns the batches in `range` if they are in memory, or else a plan to read them from disk.
    fn read(&self, group: GroupId, range: ReadRange) -> std::result::Result<BatchRead, LogError>;
    /// Marks the entries up to and including `index` as committed, so that the log may settle them.
    fn commit(&self, log: GroupTableKey, index: LogIndex);
    /// Returns the log start that makes `offset` the first readable offset, with an index of at
    /// most `index_max`. `None` if the offset is outside the log.
    fn start_at(&self, group: GroupId, offset: Offset, index_max: LogIndex) -> Option<LogStart>;
    /// Moves the log start. Segments below it are deleted once the new start is flushed.
    fn set_start(&self, group: GroupId, start: LogStart);
    /// Returns the log start offset that would survive a crash.
    fn flushed_start(&self, group: GroupId) -> Offset;
    /// Returns the log start that the retention settings call for, if it differs from the current
    /// one.
    fn retention_start(&self, group: GroupId, ages: &RetentionTimes) -> Option<LogStart>;
    /// Returns which segments of a tiered partition exceed its limits.
    fn tiered_retention(
        &self,
        group: GroupId,
        times: &RetentionTimes,
        limits: LocalRetention,
        uploaded_end: Offset,
    ) -> TieredRetention;
    /// Rolls the newest segment if it has reached one of `limits`.
    fn roll_for(&self, group: GroupId, limits: LocalRetention, now: TimestampMs);
    /// Returns a time by which all records below `end` were written, if the segments show one.
    fn written_before(&self, group: GroupId, end: Offset) -> Option<TimestampMs>;
    fn tier_options(&self) -> TierOptions;
    /// Returns whether another cluster uses the prefix in the bucket.
    fn prefix_use(&self) -> PrefixUse;
    /// Compacts the records below `end` in the background, if a pass is due. If this returns a log
    /// start, the caller must set that start first and call again later.
    fn compact(&self, group: GroupId, now: TimestampMs, end: Offset) -> Option<LogStart>;
    /// Reports that no replica is being rebuilt from this log, so compaction need not wait for
    /// further requests for its segments.
    fn shorten_segment_pin(&self, group: GroupId);
    /// Returns the end of the last closed segment that ends at or below `limit`. `None` if there is
    /// none, if a closed segment's map is unread, or if entries or files are known to be lost.
    fn intact_closed_end(&self, group: GroupId, limit: Offset) -> Option<Offset>;
    /// Returns the offset after the compacted segments.
    fn compacted_end(&self, group: GroupId) -> Offset;
    /// Returns the offset after the last entry, whether or not that is committed.
    fn log_end(&self, group: GroupId) -> Offset;
    /// Returns the offset below which all records are in segments.
    fn settled_end(&self, group: GroupId) -> Offset;
    /// Returns the size of the segments that end at or below `offset`.
    fn bytes_below(&self, group: GroupId, offset: Offset) -> u64;
    fn free_disk_percent(&self) -> u64;
    /// Returns whether so little disk space is free that nothing should be kept long for other
    /// replicas.
    fn is_disk_space_low(&self) -> bool;
    /// Returns how full the disk is.
    fn disk_fill(&self) -> DiskFill;
}

/// The offsets and the size limit of one read from a partition's log.
#[derive(Clone, Copy)]
pub(crate) struct ReadRange {
    /// The read begins with the batch that contains this offset.
    pub(crate) from: Offset,
    /// The offset at which the read stops (exclusive).
    pub(crate) end: Offset,
    pub(crate) bytes_max: u32,
    /// Whether the first batch is returned even if it exceeds `bytes_max`.
    pub(crate) min_one_batch: bool,
}

/// A notification from a replica to other parts of its core. The shard dispatches them in order
/// after the step.
#[derive(Debug)]
pub(crate) enum ReplicaEvent {
    /// The outcome of a batch, for its appender.
    Appended(Appender, Result<ProducedBatch>),
    /// The outcome of a DeleteRecords request, with the new log start offset.
    Trimmed(RequestItemId, Result<Offset>),
    /// A transaction marker has committed, which the partition's coordinator must apply.
    MarkerCommitted(CoordinatorMarker),
    /// The partition's coordinator must be unloaded, because it has lost the leadership or an
    /// append.
    CoordinatorDetached,
    /// Committed batches wait until `min.insync.replicas` replicas store them.
    AwaitingMinIsr,
    /// Batches are held until the log accepts appends again.
    AwaitingLogCapacity,
    /// The replica leads and has committed an entry of its term, so it may host a coordinator.
    LeaderReady,
    /// Nothing needs to wait for the replica's start any longer: it is a ready leader, follows a
    /// leader, or has failed.
    Started,
}

/// The parts of a core that one step of a replica may read, and the buffers for the step's output.
pub(crate) struct ReplicaContext<'a> {
    /// The id of the local node.
    pub(crate) node: NodeId,
    /// The core's clocks and log.
    pub(crate) env: &'a dyn ReplicaEnv,
    pub(crate) image: &'a MetadataImage,
    pub(crate) consensus: &'a Consensus,
    pub(crate) counters: &'a mut ShardCounters,
    /// The notifications for other parts of this core, in order.
    pub(crate) events: &'a mut Vec<ReplicaEvent>,
    /// The work that the core carries out after the step.
    pub(crate) effects: &'a mut Effects,
}

impl ReplicaContext<'_> {
    /// Queues an event, which the shard dispatches after this step.
    pub(crate) fn emit(&mut self, event: ReplicaEvent) {
        self.events.push(event);
    }

    /// Returns how far the log start could move: to `desired`, capped at what consensus can
    /// discard, and how far without forcing a snapshot on another replica.
    pub(crate) fn log_start_bounds(&self, group: GroupId, desired: LogIndex) -> LogStartBounds {
        LogStartBounds {
            desired: desired.min(self.consensus.log_start_max(group)),
            replicated: self.consensus.log_start_max_for_all(group),
        }
    }

    /// Reports the outcome of a batch to its appender.
    pub(crate) fn complete_append(&mut self, appender: Appender, outcome: Result<ProducedBatch>) {
        self.emit(ReplicaEvent::Appended(appender, outcome));
    }

    /// Reports to an appender that its batch has failed.
    pub(crate) fn fail_append(&mut self, appender: Appender, error: Error) {
        self.complete_append(appender, Err(error));
    }

    /// Queues the proposal of an entry to the group's Raft log.
    pub(crate) fn propose(
        &mut self,
        group: GroupId,
        kind: EntryKind,
        base_offset: Offset,
        data: bytes::Bytes,
    ) {
        self.effects.consensus_inputs.push(ConsensusInput::Propose {
            group,
            kind,
            base_offset,
            data,
        });
    }
}
