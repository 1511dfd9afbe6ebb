//! What a step of one replica works with, and what it leaves.

use corelog_base::{
    EntryKind, GroupId, Key, LogIndex, LogStart, Monotonic, NodeId, Offset, TimestampMs,
};
use corelog_cluster::Image;
use corelog_consensus::{Consensus, In};
use corelog_coordinator::Marker;
use corelog_log::{Ages, Error as LogError, Fill, Read};

use super::{Appender, Starts};
use crate::api::{Counters, Isolation, Produced};
use crate::step::effects::Effects;
use crate::step::visits::ItemId;
use crate::{Error, Result};

/// The clocks of a core, and its log as replicas use it in a step. Nothing here waits.
pub(crate) trait Outside {
    fn now(&self) -> Monotonic;
    /// The time to stamp with: the wall clock, unless that is behind the believed time.
    fn wall(&self) -> TimestampMs;
    /// See [`corelog_log::Log::admit`], and so on.
    fn admit(&self, log: Key, bytes: u64) -> std::result::Result<(), LogError>;
    fn unsettled_bytes_free(&self) -> u64;
    fn read(&self, group: GroupId, range: ReadRange) -> std::result::Result<Read, LogError>;
    fn commit(&self, log: Key, index: LogIndex);
    fn start_at(&self, group: GroupId, offset: Offset, upto: LogIndex) -> Option<LogStart>;
    fn set_start(&self, group: GroupId, start: LogStart);
    fn flushed_start(&self, group: GroupId) -> Offset;
    fn retention(&self, group: GroupId, ages: &Ages) -> Option<LogStart>;
    fn compact(&self, group: GroupId, now: TimestampMs, upto: Offset) -> Option<LogStart>;
    fn shorten_loan(&self, group: GroupId);
    fn compacted_upto(&self, group: GroupId) -> Offset;
    fn settled_upto(&self, group: GroupId) -> Offset;
    fn bytes_below(&self, group: GroupId, offset: Offset) -> u64;
    fn free_disk_percent(&self) -> u64;
    fn is_short(&self) -> bool;
    fn fill(&self) -> Fill;
}

/// Batches from the one that holds `from`, up to `upto` (exclusive).
#[derive(Clone, Copy)]
pub(crate) struct ReadRange {
    pub(crate) from: Offset,
    pub(crate) upto: Offset,
    pub(crate) bytes_max: u32,
    /// The first batch is given whatever its size.
    pub(crate) first_whole: bool,
}

/// What others on this core must hear, in the order in which it happened.
#[derive(Debug)]
pub(crate) enum News {
    /// The outcome of a batch, for its appender.
    Appended(Appender, Result<Produced>),
    /// What became of a request to move the log start.
    Trimmed(ItemId, Result<Offset>),
    /// The end of a transaction has committed, for the coordinator that lives here.
    Marker(Marker),
    /// The coordinator that lives here has lost the leadership, or an append.
    Unhosted,
    /// Readers of this kind can have so many bytes more.
    Readable(Isolation, u64),
    /// Batches are committed here, and wait until more members hold them.
    Spreading,
    /// Batches wait here until the log has room.
    Blocked,
    /// This replica leads and knows what is committed: a coordinator may live here.
    Opened,
    /// Nobody has to wait any longer for this replica to come up.
    Started,
}

pub(crate) struct Cx<'a> {
    pub(crate) node: NodeId,
    pub(crate) outside: &'a dyn Outside,
    pub(crate) image: &'a Image,
    pub(crate) consensus: &'a Consensus,
    pub(crate) counters: &'a mut Counters,
    pub(crate) news: &'a mut Vec<News>,
    pub(crate) fx: &'a mut Effects,
}

impl Cx<'_> {
    pub(crate) fn tell(&mut self, news: News) {
        self.news.push(news);
    }

    /// `wished` as far as consensus can do without what lies before it, and what other replicas need.
    pub(crate) fn starts(&self, group: GroupId, wished: LogIndex) -> Starts {
        Starts {
            wished: wished.min(self.consensus.removable(group)),
            held: self.consensus.compactable(group),
        }
    }

    pub(crate) fn appended(&mut self, appender: Appender, outcome: Result<Produced>) {
        self.tell(News::Appended(appender, outcome));
    }

    pub(crate) fn refuse(&mut self, appender: Appender, error: Error) {
        self.appended(appender, Err(error));
    }

    pub(crate) fn propose(
        &mut self,
        group: GroupId,
        kind: EntryKind,
        at: Offset,
        data: bytes::Bytes,
    ) {
        self.fx.inputs.push(In::Propose {
            group,
            kind,
            base_offset: at,
            data,
        });
    }
}
