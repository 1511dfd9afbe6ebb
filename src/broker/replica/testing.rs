//! A harness that runs one replica without a runtime, on a mock of its core.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use bytes::BytesMut;
use corelog_base::{
    Entry, EntryKind, GroupId, Key, LeaderEpoch, LogIndex, LogStart, Monotonic, NodeId, Offset,
    PartitionIndex, ProducerEpoch, ProducerId, Term, TimestampMs, TopicId,
};
use corelog_cluster::{Image, Record};
use corelog_consensus::{Consensus, In, Role};
use corelog_log::{Ages, Error as LogError, Fill, Kind, Read};
use corelog_partition::{Origin, Verified};
use corelog_record::{BatchBuilder, BatchHeader, Codec, ProducerState};

use super::{Append, Appender, Assignment, Cx, News, Outside, ReadRange, Replica, Restored};
use crate::api::{Counters, Leadership, PartitionKey};
use crate::step::effects::Effects;
use crate::step::visits::ItemId;

pub(super) const NODE: NodeId = NodeId(1);
pub(super) const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// A mock of a core's clocks and log. The log accepts every append until a test sets an error.
#[derive(Default)]
pub(super) struct Core/*>MockEnv*/ {
    /// The error with which the log refuses appends.
    pub(super) refuses/*>append_error*/: Cell<Option<Kind>>,
    /// The free part of the budget for unsettled entries. `None` is unlimited.
    pub(super) free_bytes: Cell<Option<u64>>,
    pub(super) used_disk_percent: Cell<u64>,
    /// The time by which both clocks have advanced.
    pub(super) elapsed: Cell<Duration>,
    pub(super) committed: Cell<LogIndex>,
    pub(super) flushed_start: Cell<Offset>,
    /// The first offset of each read so far.
    pub(super) reads: RefCell<Vec<Offset>>,
    /// The log start offset that retention calls for.
    pub(super) retention: Cell<Option<Offset>>,
    /// The end offset of the last requested compaction, which completes at once.
    pub(super) compacted: Cell<Option<Offset>>,
}

impl Outside for Core {
    fn now(&self) -> Monotonic {
        Monotonic::default() + self.elapsed.get()
    }

    fn wall(&self) -> TimestampMs {
        TimestampMs(NOW.0 + i64::try_from(self.elapsed.get().as_millis()).unwrap())
    }

    fn admit(&self, _log: Key, _bytes: u64) -> Result<(), LogError> {
        let refused = |kind| LogError::new(kind, "append");
        self.refuses.get().map_or(Ok(()), |kind| Err(refused(kind)))
    }

    fn unsettled_bytes_free(&self) -> u64 {
        self.free_bytes.get().unwrap_or(u64::MAX)
    }

    fn read(&self, _group: GroupId, range: ReadRange) -> Result<Read, LogError> {
        self.reads.borrow_mut().push(range.from);
        Ok(Read::Ready(Vec::new()))
    }

    fn commit(&self, _log: Key, index: LogIndex) {
        self.committed.set(index);
    }

    fn start_at(&self, _group: GroupId, offset: Offset, _index_max: LogIndex) -> Option<LogStart> {
        Some(LogStart {
            offset,
            ..LogStart::default()
        })
    }

    fn set_start(&self, _group: GroupId, _start: LogStart) {}

    fn flushed_start(&self, _group: GroupId) -> Offset {
        self.flushed_start.get()
    }

    fn retention(&self, _group: GroupId, _ages: &Ages) -> Option<LogStart> {
        self.retention.get().map(|offset| LogStart {
            offset,
            ..LogStart::default()
        })
    }

    fn compact(&self, _group: GroupId, _now: TimestampMs, end: Offset) -> Option<LogStart> {
        self.compacted.set(Some(end));
        None
    }

    fn shorten_loan(&self, _group: GroupId) {}

    fn compacted_upto(&self, _group: GroupId) -> Offset {
        self.compacted.get().unwrap_or(Offset(0))
    }

    fn fill(&self) -> Fill {
        match self.refuses.get() {
            Some(Kind::DiskFull) => Fill::Reserve,
            _ => Fill::Free,
        }
    }

    /// Each record counts as one byte.
    fn bytes_below(&self, _group: GroupId, offset: Offset) -> u64 {
        offset.0.unsigned_abs()
    }

    fn free_disk_percent(&self) -> u64 {
        100 - self.used_disk_percent.get()
    }

    fn is_short(&self) -> bool {
        false
    }

    fn settled_upto(&self, _group: GroupId) -> Offset {
        Offset(0)
    }
}

/// A replica under test, with everything that its steps read and write.
pub(super) struct Bench/*>ReplicaHarness*/ {
    pub(super) core/*>env*/: Core,
    pub(super) replica: Replica,
    pub(super) image: Image,
    pub(super) fx/*>effects*/: Effects,
    consensus: Consensus,
    counters: Counters,
    news/*>events*/: Vec<News>,
    /// The term of the current leader.
    term: Term,
    /// The index of the last committed entry.
    last/*>last_index*/: LogIndex,
}

impl Bench {
    /// Creates one replica of a new partition that has `replica_count` replicas.
    pub(super) fn new(replica_count: u32) -> Self {
        Self::restored(replica_count, Restored::default())
    }

    /// Creates a replica from restored state, as at startup.
    pub(super) fn restored(replica_count: u32, restored: Restored) -> Self {
        let mut image = Image::default();
        let _ = image.apply(&Record::ProducerIds { next: 1000 });
        let key = PartitionKey {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let assignment = Assignment {
            me: 1,
            group: GroupId(7),
            key,
            replica_count,
            settings: image.settings(key.topic),
        };
        Self {
            core: Core::default(),
            replica: Replica::new(assignment, restored, Key::Id(GroupId(7))),
            image,
            fx: Effects::default(),
            consensus: Consensus::new(1, NODE),
            counters: Counters::default(),
            news: Vec::new(),
            term: Term(0),
            last: LogIndex(0),
        }
    }

    /// Runs one step, and returns the events that it emitted.
    pub(super) fn step(&mut self, step: impl FnOnce(&mut Replica, &mut Cx<'_>)) -> Vec<News> {
        let mut cx = Cx {
            node: NODE,
            outside: &self.core,
            image: &self.image,
            consensus: &self.consensus,
            counters: &mut self.counters,
            news: &mut self.news,
            fx: &mut self.fx,
        };
        step(&mut self.replica, &mut cx);
        std::mem::take(&mut self.news)
    }

    /// Elects `node` as the leader of the next term.
    pub(super) fn elect(&mut self, node: NodeId) -> Vec<News> {
        self.term = Term(self.term.0 + 1);
        let role = if node == NODE {
            Role::Leader
        } else {
            Role::Follower
        };
        let leadership = Leadership {
            leader: Some(node),
            epoch: LeaderEpoch::of(self.term),
        };
        let end = self.replica.partition().high_watermark();
        self.step(|replica, cx| replica.take_role(leadership, role, end, cx))
    }

    /// Makes the replica a ready leader.
    pub(super) fn lead(&mut self) -> Vec<News> {
        let mut events = self.elect(NODE);
        events.extend(self.step(|replica, cx| replica.opened(cx)));
        events
    }

    pub(super) fn append(&mut self, append: Append) -> Vec<News> {
        self.step(|replica, cx| replica.append(append, cx))
    }

    /// Returns the kinds of the entries that the replica has proposed since the last commit.
    pub(super) fn proposed(&self) -> Vec<EntryKind> {
        let kinds = self.fx.inputs.iter().map(|input| match input {
            In::Propose { kind, .. } => *kind,
            other => panic!("not a proposal: {other:?}"),
        });
        kinds.collect()
    }

    /// Commits all proposed entries in the current term.
    pub(super) fn commit(&mut self) -> Vec<News> {
        let mut entries = Vec::new();
        for input in std::mem::take(&mut self.fx.inputs) {
            let In::Propose {
                kind,
                base_offset,
                data,
                ..
            } = input
            else {
                continue;
            };
            self.last = self.last.next();
            let header = BatchHeader::parse(&data)
                .ok()
                .filter(|_| kind == EntryKind::Batch);
            entries.push(Entry {
                index: self.last,
                term: self.term,
                kind,
                base_offset,
                next_offset: header.map_or(base_offset, |header| header.next_offset()),
                data,
            });
        }
        self.step(|replica, cx| replica.committed(&entries, true, cx))
    }
}

/// Builds a batch with one record of `producer`, as item number `item` of a produce request.
pub(super) fn batch(item: u32, producer: i64, sequence: i32) -> Append {
    build(item, producer, sequence, Verified::No)
}

/// Builds a [`batch`] in a transaction that the coordinator has verified.
pub(super) fn transactional(item: u32, producer: i64, sequence: i32) -> Append {
    build(item, producer, sequence, Verified::ByEpoch)
}

fn build/*>build_batch*/(item: u32, producer: i64, sequence: i32, verified: Verified) -> Append {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.producer(ProducerState {
        id: ProducerId(producer),
        epoch: ProducerEpoch(0),
        base_sequence: sequence,
    });
    if verified == Verified::ByEpoch {
        builder.transactional();
    }
    builder.push(NOW, None, Some(b"value"), &[]).unwrap();
    let batch: BytesMut = builder.finish();
    Append {
        appender: Appender::Item(ItemId::new(1, item)),
        origin: Origin::Client(verified),
        header: BatchHeader::parse(&batch).unwrap(),
        batch,
        in_sync: false,
    }
}
