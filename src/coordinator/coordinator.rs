//! The interface between a coordinator and its *host*, the broker that runs it.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Monotonic, PartitionIndex, TimestampMs, TopicId};

use crate::api::mirror::TopicRole;
use crate::api::{groups, shares, transactions};
use crate::{CoordinatorSettings, ProducerIdAndEpoch, ProgressCursor, ProgressPage, Result};

/// The state machine of one partition of an internal topic.
///
/// Its host calls `replay` and `replay_marker` for what the partition holds, in log order, then
/// `loaded`, then `step`. Every call comes from the core that leads the partition.
pub trait Coordinator {
    /// Applies a committed record while the coordinator loads.
    ///
    /// # Errors
    /// If the record cannot be decoded. The host reports the error, and continues with the next
    /// record.
    fn replay(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        record: &ReplayedRecord<'_>,
    ) -> std::result::Result<(), corelog_wire::Error>;

    /// Applies a record from before a recovery of the partition. Later records of its key may be
    /// lost.
    ///
    /// # Errors
    /// As [`Coordinator::replay`].
    fn replay_recovered(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        record: &ReplayedRecord<'_>,
    ) -> std::result::Result<(), corelog_wire::Error> {
        self.replay(cx, record)
    }

    /// Applies the commit or abort marker of a transaction whose records were replayed.
    fn replay_marker(&mut self, marker: &CoordinatorMarker);

    /// Finishes loading, after which requests follow.
    ///
    /// This must not append: the disk may be full, and a coordinator whose append fails is loaded
    /// again.
    fn loaded(&mut self, cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>);

    /// Describes for the operator what [`Coordinator::replay_recovered`] has given up.
    fn recovery_warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Handles one event, and adds the work that the host must do to `effects`.
    fn step(
        &mut self,
        cx: &CoordinatorEnv<'_>,
        event: CoordinatorEvent,
        effects: &mut Vec<CoordinatorEffect>,
    );

    /// Emits records whose replay restores the whole state, and no other effects. After that
    /// replay, a group counts as empty since the time of its record.
    fn snapshot(&mut self, cx: &CoordinatorEnv<'_>, effects: &mut Vec<CoordinatorEffect>);

    /// Returns when the next `Tick` is due, if any is. A tick does a bounded amount of work, so the
    /// next one may be due at once.
    ///
    /// After a late tick, timeouts start again, because clients may have been unable to reach the
    /// coordinator.
    fn deadline(&self) -> Option<Monotonic>;

    /// Returns one page of the groups' positions in their partitions, for computing lag.
    fn progress(&self, _from: &ProgressCursor, _topics: &dyn TopicCatalog) -> ProgressPage {
        ProgressPage::default()
    }
}

/// The clocks, the topic metadata and the settings that one step of a coordinator may read.
pub struct CoordinatorEnv<'a> {
    pub now: Monotonic,
    /// The wall-clock time with which records are stamped.
    pub wall: TimestampMs,
    /// The time with which timestamps are compared to find their age. It is at most `wall` and does
    /// not jump ahead with it, so that nothing times out early.
    pub steady: TimestampMs,
    /// The time by which offsets and transactional ids expire: that of the node's last permit to
    /// delete. It does not advance while `settings` may be outdated.
    pub deletion_time: TimestampMs,
    pub topics: &'a dyn TopicCatalog,
    pub settings: &'a CoordinatorSettings,
}

/// The delay beyond which a tick shows that the broker was stalled, or that the disk was full.
const LATE_TICK_THRESHOLD: Duration = Duration::from_secs(1);

impl CoordinatorEnv<'_> {
    /// Returns whether a deadline is handled so late that clients may have been unable to reach the
    /// coordinator meanwhile.
    pub(crate) fn is_late(&self, due: Monotonic) -> bool {
        self.now.since(due) > LATE_TICK_THRESHOLD
    }
}

/// A coordinator's view of the cluster's metadata: all topics including internal ones, and the
/// settings of groups.
pub trait TopicCatalog {
    /// Returns a topic's id and partition count.
    fn by_name(&self, name: &str) -> Option<(TopicId, u32)>;
    /// Returns a topic's name and partition count.
    fn by_id(&self, id: TopicId) -> Option<(&str, u32)>;
    /// Calls `visit` with each topic's name that sorts after `after`, in order, until it breaks.
    fn visit_topics_after(
        &self,
        _after: &str,
        _visit: &mut dyn FnMut(&str) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
    /// Returns the epoch of a partition's leader, if this node has one.
    fn leader_epoch(&self, _topic: TopicId, _partition: PartitionIndex) -> Option<LeaderEpoch> {
        None
    }
    /// Returns a topic's role in mirroring. Returns `None` for an unknown topic.
    fn role(&self, _topic: TopicId) -> Option<TopicRole> {
        None
    }
    /// Returns whether the ACLs allow a client to describe a topic.
    fn is_visible(&self, _viewer: &groups::TopicViewer, _name: &str) -> bool {
        false
    }
    /// Returns `defaults` with one group's own configuration applied.
    fn group_settings(&self, _group: &str, defaults: &CoordinatorSettings) -> CoordinatorSettings {
        *defaults
    }
}

/// Identifies a pending request to a coordinator. Exactly one reply carries it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct CoordinatorToken(pub u64);

/// An input to a coordinator.
#[derive(Debug)]
pub enum CoordinatorEvent {
    /// A client's request, whose reply carries `token`.
    Request { token: CoordinatorToken, request: CoordinatorRequest },
    /// The coordinator's deadline has passed, so it handles its due timers.
    Tick,
    /// Topics were created, expanded or deleted, or the ACLs or the [`crate::CopyNumbers`] have
    /// changed.
    TopicsChanged,
    /// Reports topics that were deleted permanently.
    TopicsDeleted(Vec<TopicId>),
    /// Reports a partition that was recovered from a lost quorum, and may have lost records.
    PartitionRecovered(TopicId, PartitionIndex),
    /// A transaction that wrote to this partition has ended, and its marker has committed.
    Marker(CoordinatorMarker),
    /// The host has written all markers of an [`CoordinatorEffect::WriteMarkers`].
    MarkersWritten(transactions::WrittenMarkers),
    /// An [`CoordinatorEffect::WriteDeadLetters`] has ended. Its first `count` letters need no
    /// further attempt.
    DeadLettersWritten { key: shares::SharePartitionKey, count: usize },
}

/// An action that the host carries out for a coordinator. Effects are applied in order.
#[derive(Clone, PartialEq, Debug)]
pub enum CoordinatorEffect {
    /// Appends records atomically to the coordinator's partition.
    Append {
        records: Vec<CoordinatorRecord>,
        /// The producer whose transaction the records belong to. They take effect only if it
        /// commits.
        producer: Option<ProducerIdAndEpoch>,
    },
    /// Sends a reply, once all earlier appends have committed.
    Reply { token: CoordinatorToken, reply: Result<CoordinatorReply> },
    /// Writes transaction markers, once all earlier appends have committed. Then reports
    /// [`CoordinatorEvent::MarkersWritten`].
    WriteMarkers(transactions::PendingMarkers),
    /// Makes one attempt to write dead letters, once all earlier appends have committed. Then
    /// reports [`CoordinatorEvent::DeadLettersWritten`].
    WriteDeadLetters(shares::DeadLetters),
}

/// A record that a coordinator appends to its internal topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CoordinatorRecord {
    pub key: Bytes,
    /// The encoded value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// A committed record of the internal topic, which a loading coordinator replays.
#[derive(Clone, Copy, Debug)]
pub struct ReplayedRecord<'a> {
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
    pub timestamp: TimestampMs,
    /// The producer of a transactional record, which takes effect only with a commit marker.
    pub producer: Option<ProducerIdAndEpoch>,
}

/// The commit or abort marker of a transaction that wrote to a coordinator's partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CoordinatorMarker {
    pub producer: ProducerIdAndEpoch,
    pub committed: bool,
}

/// A request to a coordinator of any kind.
#[derive(Clone, PartialEq, Debug)]
pub enum CoordinatorRequest {
    Group(groups::GroupRequest),
    Share(shares::ShareStateRequest),
    Transaction(transactions::TxnRequest),
}

/// The reply of a coordinator of any kind.
#[derive(Clone, PartialEq, Debug)]
pub enum CoordinatorReply {
    Group(groups::GroupReply),
    Share(shares::ShareStateReply),
    Transaction(transactions::TxnReply),
}

impl CoordinatorRequest {
    /// Returns whether the request never appends a record. Such a request is also served while the
    /// disk is full.
    pub fn is_read_only(&self) -> bool {
        match self {
            CoordinatorRequest::Group(request) => request.is_read_only(),
            CoordinatorRequest::Share(request) => request.is_read_only(),
            CoordinatorRequest::Transaction(request) => request.is_read_only(),
        }
    }
}
