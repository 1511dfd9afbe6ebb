//! The seam between a coordinator and who hosts it.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Monotonic, PartitionIndex, TimestampMs, TopicId};

use crate::api::mirror::TopicRole;
use crate::api::{groups, shares, transactions};
use crate::{Bookmark, Producer, ProgressPage, Result, Settings};

/// State of one partition of an internal topic.
///
/// Its host calls `replay` and `replay_marker` for what the partition holds, in log order, then
/// `loaded`, then `step`. Every call comes from the core that leads the partition.
pub trait Coordinator {
    /// A committed record, before `loaded`.
    ///
    /// # Errors
    /// What of the record cannot be read; the host reports it and goes on with the next one.
    fn replay(
        &mut self,
        at: &At<'_>,
        record: &Replayed<'_>,
    ) -> std::result::Result<(), corelog_wire::Error>;

    /// The end of a transaction whose records were given to `replay`.
    fn replay_marker(&mut self, marker: &Marker);

    /// All has been replayed: requests follow. Nothing is appended yet: there may be no room, and who
    /// fails to append is loaded anew.
    fn loaded(&mut self, at: &At<'_>, out: &mut Vec<Effect>);

    fn step(&mut self, at: &At<'_>, event: Event, out: &mut Vec<Effect>);

    /// Leaves records of all that it knows, and nothing else: whoever replays them knows the same. When a
    /// group became empty is the time of its record.
    fn retell(&mut self, at: &At<'_>, out: &mut Vec<Effect>);

    /// When the next `Tick` is due, if ever. After a late one, everybody who may have spoken in vain
    /// has time to speak again before something is decided for want of a word.
    fn deadline(&self) -> Option<Monotonic>;

    /// How far its groups have read, if it has any.
    fn progress(&self, _from: &Bookmark, _topics: &dyn Topics) -> ProgressPage {
        ProgressPage::default()
    }
}

/// When a step is taken, and what it may look at.
pub struct At<'a> {
    pub now: Monotonic,
    /// What records are stamped with.
    pub wall: TimestampMs,
    /// What stamps are compared with to see how old something is. At most `wall`: it does not jump
    /// ahead with that, so that nothing times out early.
    pub steady: TimestampMs,
    /// What offsets and transactional ids expire by: the time of the node's last permit to delete. It stands still while
    /// `settings` may be old.
    pub permitted: TimestampMs,
    pub topics: &'a dyn Topics,
    pub settings: &'a Settings,
}

/// A tick that is later than this found the broker standing still, or a disk without room.
const LATE: Duration = Duration::from_secs(1);

impl At<'_> {
    /// Whether what was due then could not be looked at in time. Nobody could be heard meanwhile.
    pub(crate) fn is_late(&self, due: Monotonic) -> bool {
        self.now.since(due) > LATE
    }
}

/// What the cluster's metadata say: the topics that there are, internal ones too, and what groups obey.
pub trait Topics {
    /// Its id, and how many partitions it has.
    fn named(&self, name: &str) -> Option<(TopicId, u32)>;
    /// Its name, and how many partitions it has.
    fn with_id(&self, id: TopicId) -> Option<(&str, u32)>;
    /// Every topic, by name.
    fn each(&self, take: &mut dyn FnMut(&str, TopicId, u32));
    /// The epoch of a partition's leader, if this node knows of one.
    fn leader_epoch(&self, _topic: TopicId, _partition: PartitionIndex) -> Option<LeaderEpoch> {
        None
    }
    /// A topic's role. None for an unknown topic, and below the feature level that stores the
    /// authors of offsets.
    fn role(&self, _topic: TopicId) -> Option<TopicRole> {
        None
    }
    /// Whether the ACLs let a member describe a topic.
    fn is_visible(&self, _viewer: &groups::Viewer, _name: &str) -> bool {
        false
    }
    /// What one group obeys, where `all` counts for every group.
    fn settings_of(&self, _group: &str, all: &Settings) -> Settings {
        *all
    }
}

/// A request in progress: its reply carries it, once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

#[derive(Debug)]
pub enum Event {
    Request {
        token: Token,
        request: Request,
    },
    /// Time has passed.
    Tick,
    /// Topics were made, grown or deleted, or other ACLs decide who sees them.
    TopicsChanged,
    /// These topics are gone for good.
    TopicsDeleted(Vec<TopicId>),
    /// A transaction that wrote to this partition has ended, and its marker has committed.
    Marker(Marker),
    /// An `Effect::Mark` is done.
    Marked(transactions::Marked),
    /// An `Effect::DeadLetters` is over. Its first `count` letters are done with.
    DeadLettersWritten {
        key: shares::Key,
        count: usize,
    },
}

/// What the host must do, in this order.
#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Appends records, all or none of them.
    Append {
        records: Vec<Stored>,
        /// They count only once this producer's transaction is committed.
        producer: Option<Producer>,
    },
    /// Answers, once all that was appended before has committed.
    Reply { token: Token, reply: Result<Reply> },
    /// Writes markers, once all that was appended before has committed; then says `Marked`.
    Mark(transactions::Mark),
    /// Tries once to write dead letters, after all that was appended before has committed; then says
    /// `DeadLettersWritten`.
    DeadLetters(shares::DeadLetters),
}

/// A record for the internal topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    pub key: Bytes,
    /// None says that what the key names is gone.
    pub value: Option<Bytes>,
}

/// A committed record of the internal topic.
#[derive(Clone, Copy, Debug)]
pub struct Replayed<'a> {
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
    pub timestamp: TimestampMs,
    /// Of a record in a transaction: it counts once the transaction's marker says so.
    pub producer: Option<Producer>,
}

/// The end of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    pub producer: Producer,
    pub committed: bool,
}

/// What is asked of a coordinator.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    Group(groups::Request),
    Share(shares::Request),
    Transaction(transactions::Request),
}

/// What it answers.
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    Group(groups::Reply),
    Share(shares::Reply),
    Transaction(transactions::Reply),
}

impl Request {
    /// Whether nothing is ever stored for it: it is served where there is no room to store.
    pub fn only_reads(&self) -> bool {
        match self {
            Request::Group(request) => request.only_reads(),
            Request::Share(request) => request.only_reads(),
            Request::Transaction(request) => request.only_reads(),
        }
    }
}
