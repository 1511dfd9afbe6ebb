//! A harness that runs one replica without a runtime, on a mock of its core.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{
    EntryKind, GroupId, GroupTableKey, LeaderEpoch, LogEntry, LogIndex, LogStart, Monotonic,
    NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_cluster::{MetadataImage, MetadataRecord};
use corelog_consensus::{Consensus, ConsensusInput, RaftRole};
use corelog_log::{
    BatchRead, DiskFill, Error as LogError, ErrorKind, LocalRetention, RetentionTimes,
    TieredRetention,
};
use corelog_partition::{AppendOrigin, TransactionVerification};
use corelog_record::{BatchBuilder, BatchHeader, BatchProducer, Codec};
use corelog_tier::{PrefixUse, TierOptions};

use super::{
    Appender, BatchAppend, ReadRange, Replica, ReplicaAssignment, ReplicaContext, ReplicaEnv,
    ReplicaEvent, RestoredPartition,
};
use crate::api::{Leadership, PartitionKey, ShardCounters};
use crate::step::effects::Effects;
use crate::step::open_requests::RequestItemId;

pub(super) const NODE: NodeId = NodeId(1);
pub(super) const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// A mock of a core's clocks and log. The log accepts every append until a test sets an error.
#[derive(Default)]
pub(super) struct MockEnv {
    /// The error with which the log refuses appends.
    pub(super) append_error: Cell<Option<ErrorKind>>,
    /// The free part of the budget for unsettled entries. `None` is unlimited.
    pub(super) free_bytes: Cell<Option<u64>>,
    pub(super) used_disk_percent: Cell<u64>,
    /// The time by which both clocks have advanced.
    pub(super) elapsed: Cell<Duration>,
    pub(super) committed: Cell<LogIndex>,
    pub(super) log_end: Cell<Offset>,
    pub(super) flushed_start: Cell<Offset>,
    /// The first offset of each read so far.
    pub(super) reads: RefCell<Vec<Offset>>,
    /// The log start offset that retention calls for.
    pub(super) retention: Cell<Option<Offset>>,
    pub(super) tiered_retention: TieredRetention,
    pub(super) tier_options: TierOptions,
    /// The end offset of the last requested compaction, which completes at once.
    pub(super) compacted: Cell<Option<Offset>>,
    /// The end of the last closed segment.
    pub(super) closed_end: Option<Offset>,
}

impl ReplicaEnv for MockEnv {
    fn now(&self) -> Monotonic {
        Monotonic::default() + self.elapsed.get()
    }

    fn wall(&self) -> TimestampMs {
        TimestampMs(NOW.0 + i64::try_from(self.elapsed.get().as_millis()).unwrap())
    }

    fn admit(&self, _log: GroupTableKey, _bytes: u64) -> Result<(), LogError> {
        let refused = |kind| LogError::new(kind, "append");
        self.append_error.get().map_or(Ok(()), |kind| Err(refused(kind)))
    }

    fn unsettled_bytes_free(&self) -> u64 {
        self.free_bytes.get().unwrap_or(u64::MAX)
    }

    fn read(&self, _group: GroupId, range: ReadRange) -> Result<BatchRead, LogError> {
        self.reads.borrow_mut().push(range.from);
        Ok(BatchRead::Ready(Vec::new()))
    }

    fn commit(&self, _log: GroupTableKey, index: LogIndex) {
        self.committed.set(index);
    }

    fn start_at(&self, _group: GroupId, offset: Offset, _index_max: LogIndex) -> Option<LogStart> {
        Some(LogStart { offset, ..LogStart::default() })
    }

    fn set_start(&self, _group: GroupId, _start: LogStart) {}

    fn flushed_start(&self, _group: GroupId) -> Offset {
        self.flushed_start.get()
    }

    fn retention_start(&self, _group: GroupId, _ages: &RetentionTimes) -> Option<LogStart> {
        self.retention.get().map(|offset| LogStart { offset, ..LogStart::default() })
    }

    fn tiered_retention(
        &self,
        _group: GroupId,
        _times: &RetentionTimes,
        _limits: LocalRetention,
        _uploaded_end: Offset,
    ) -> TieredRetention {
        self.tiered_retention
    }

    fn roll_for(&self, _group: GroupId, _limits: LocalRetention, _now: TimestampMs) {}

    fn written_before(&self, _group: GroupId, _end: Offset) -> Option<TimestampMs> {
        None
    }

    fn prefix_use(&self) -> PrefixUse {
        PrefixUse::Exclusive
    }

    fn tier_options(&self) -> TierOptions {
        self.tier_options
    }

    fn compact(&self, _group: GroupId, _now: TimestampMs, end: Offset) -> Option<LogStart> {
        self.compacted.set(Some(end));
        None
    }

    fn shorten_segment_pin(&self, _group: GroupId) {}

    fn intact_closed_end(&self, _group: GroupId, limit: Offset) -> Option<Offset> {
        self.closed_end.filter(|end| *end <= limit)
    }

    fn compacted_end(&self, _group: GroupId) -> Offset {
        self.compacted.get().unwrap_or(Offset(0))
    }

    fn disk_fill(&self) -> DiskFill {
        match self.append_error.get() {
            Some(ErrorKind::DiskFull) => DiskFill::Reserve,
            _ => DiskFill::Free,
        }
    }

    /// Each record counts as one byte.
    fn bytes_below(&self, _group: GroupId, offset: Offset) -> u64 {
        offset.0.unsigned_abs()
    }

    fn free_disk_percent(&self) -> u64 {
        100 - self.used_disk_percent.get()
    }

    fn is_disk_space_low(&self) -> bool {
        false
    }

    fn log_end(&self, _group: GroupId) -> Offset {
        self.log_end.get()
    }

    fn settled_end(&self, _group: GroupId) -> Offset {
        Offset(0)
    }
}

/// A replica under test, with everything that its steps read and write.
pub(super) struct ReplicaHarness {
    pub(super) env: MockEnv,
    pub(super) replica: Replica,
    pub(super) image: MetadataImage,
    pub(super) effects: Effects,
    consensus: Consensus,
    counters: ShardCounters,
    events: Vec<ReplicaEvent>,
    /// The term of the current leader.
    term: Term,
    /// The index of the last committed entry.
    last_index: LogIndex,
}

impl ReplicaHarness {
    /// Creates one replica of a new partition that has `replica_count` replicas.
    pub(super) fn new(replica_count: u32) -> Self {
        Self::restored(replica_count, RestoredPartition::default())
    }

    /// Creates a replica from restored state, as at startup.
    pub(super) fn restored(replica_count: u32, restored: RestoredPartition) -> Self {
        let mut image = MetadataImage::default();
        let _ = image.apply(&MetadataRecord::ProducerIds { next: 1000 });

        let key = PartitionKey { topic: TopicId([1; 16]), partition: PartitionIndex(0) };
        let assignment = ReplicaAssignment {
            offset_floor: Offset(0),
            replica_id: 1,
            group: GroupId(7),
            key,
            replica_count,
            settings: image.topic_settings(key.topic),
        };

        Self {
            env: MockEnv::default(),
            replica: Replica::new(assignment, restored, GroupTableKey::Id(GroupId(7))),
            image,
            effects: Effects::default(),
            consensus: Consensus::new(1, NODE),
            counters: ShardCounters::default(),
            events: Vec::new(),
            term: Term(0),
            last_index: LogIndex(0),
        }
    }

    /// Runs one step, and returns the events that it emitted.
    pub(super) fn step(
        &mut self,
        step: impl FnOnce(&mut Replica, &mut ReplicaContext<'_>),
    ) -> Vec<ReplicaEvent> {
        let mut cx = ReplicaContext {
            node: NODE,
            env: &self.env,
            image: &self.image,
            consensus: &self.consensus,
            counters: &mut self.counters,
            events: &mut self.events,
            effects: &mut self.effects,
        };

        step(&mut self.replica, &mut cx);
        self.replica.notify_watches(&mut self.effects);
        std::mem::take(&mut self.events)
    }

    /// Elects `node` as the leader of the next term.
    pub(super) fn elect(&mut self, node: NodeId) -> Vec<ReplicaEvent> {
        self.term = Term(self.term.0 + 1);
        let role = if node == NODE { RaftRole::Leader } else { RaftRole::Follower };
        let leadership = Leadership { leader: Some(node), epoch: LeaderEpoch::of(self.term) };

        let end = self.replica.partition().high_watermark();
        self.step(|replica, cx| replica.handle_role_change(leadership, role, end, cx))
    }

    /// Makes the replica a ready leader.
    pub(super) fn lead(&mut self) -> Vec<ReplicaEvent> {
        let mut events = self.elect(NODE);
        events.extend(self.step(|replica, cx| replica.handle_leader_ready(cx)));
        events
    }

    pub(super) fn append(&mut self, append: BatchAppend) -> Vec<ReplicaEvent> {
        self.step(|replica, cx| replica.append(append, cx))
    }

    /// Returns the kinds of the entries that the replica has proposed since the last commit.
    pub(super) fn proposed(&self) -> Vec<EntryKind> {
        let kinds = self.effects.consensus_inputs.iter().map(|input| match input {
            ConsensusInput::Propose { kind, .. } => *kind,
            other => panic!("not a proposal: {other:?}"),
        });
        kinds.collect()
    }

    /// Commits all proposed entries in the current term.
    pub(super) fn commit(&mut self) -> Vec<ReplicaEvent> {
        let mut entries = Vec::new();
        for input in std::mem::take(&mut self.effects.consensus_inputs) {
            let ConsensusInput::Propose { kind, base_offset, data, .. } = input else {
                continue;
            };

            self.last_index = self.last_index.next();
            let header = BatchHeader::parse(&data).ok().filter(|_| kind == EntryKind::Batch);
            entries.push(LogEntry {
                index: self.last_index,
                term: self.term,
                kind,
                base_offset,
                next_offset: header.map_or(base_offset, |header| header.next_offset()),
                data,
            });
        }

        self.step(|replica, cx| replica.apply_committed(&entries, true, cx))
    }
}

/// Builds a batch with one record of `producer`, as item number `item` of a produce request.
pub(super) fn batch(item: u32, producer: i64, sequence: i32) -> BatchAppend {
    build_batch(item, producer, sequence, TransactionVerification::Unverified)
}

/// Builds a [`batch`] in a transaction that the coordinator has verified.
pub(super) fn transactional(item: u32, producer: i64, sequence: i32) -> BatchAppend {
    build_batch(item, producer, sequence, TransactionVerification::ByEpoch)
}

fn build_batch(
    item: u32,
    producer: i64,
    sequence: i32,
    verified: TransactionVerification,
) -> BatchAppend {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.producer(BatchProducer {
        id: ProducerId(producer),
        epoch: ProducerEpoch(0),
        base_sequence: sequence,
    });
    if verified == TransactionVerification::ByEpoch {
        builder.transactional();
    }

    builder.push(NOW, None, Some(b"value"), &[]).unwrap();
    let batch: BytesMut = builder.finish();

    BatchAppend {
        appender: Appender::Produce(RequestItemId::new(1, item)),
        origin: AppendOrigin::Client(verified),
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
        needs_min_isr: false,
    }
}
