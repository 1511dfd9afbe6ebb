//! The settings and the builder of a group consumer.

use std::sync::Arc;
use std::time::Duration;

use super::handle::GroupConsumer;
use super::session::GroupSession;
use crate::consumer::{ConsumerOptions, TopicSelection};
use crate::{Client, Error, Isolation, Kind, OutOfRange, Position};

/// The way in which a [`GroupConsumer`] commits its offsets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Commit {
    /// The consumer commits automatically: at this interval, before it releases a partition, and in
    /// [`GroupConsumer::close`]. A record counts as processed once the application polls again. An
    /// application that passes records to other tasks needs `Manual`.
    ///
    /// A commit in the background that fails is logged and counted, and the next one makes up for
    /// it.
    Every(Duration),
    /// The application commits, by [`GroupConsumer::commit`] or in a transaction.
    Manual,
}

/// The settings of a consumer's membership in its group.
#[derive(Clone)]
pub(super) struct GroupSettings {
    pub group: String,
    pub selection: TopicSelection,
    pub commit: Commit,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The name of the server-side assignor. `None` lets the coordinator choose.
    pub assignor: Option<String>,
    /// The time without a poll after which the member leaves the group.
    pub poll_interval_max: Duration,
}

impl GroupSettings {
    /// Returns an `Invalid` error for the first setting that is empty or out of range.
    fn validate(&self) -> Result<(), Error> {
        let problem = if self.group.is_empty() {
            "the group's id is empty"
        } else if self.instance_id.as_deref() == Some("") {
            "the instance id is empty"
        } else if self.commit == Commit::Every(Duration::ZERO) {
            "`Commit::Every` takes a time above zero"
        } else if self.poll_interval_max < Duration::from_millis(1) {
            "`max_poll_interval` takes 1 ms or more"
        } else {
            return self.selection.validate();
        };
        Err(Error::new(Kind::Invalid, problem))
    }
}

/// The settings of a [`GroupConsumer`]. The session timeout and the heartbeat interval are settings
/// of the brokers.
#[derive(Clone)]
pub struct GroupConsumerBuilder {
    client: Client,
    settings: GroupSettings,
    options: ConsumerOptions,
}

impl Client {
    /// Returns the builder of a consumer that is a member of this group; see [`GroupConsumer`].
    pub fn group(&self, group: impl Into<String>) -> GroupConsumerBuilder {
        GroupConsumerBuilder {
            client: self.clone(),
            settings: GroupSettings {
                group: group.into(),
                selection: TopicSelection::default(),
                commit: Commit::Every(Duration::from_secs(5)),
                instance_id: None,
                assignor: None,
                poll_interval_max: Duration::from_secs(300),
            },
            options: ConsumerOptions::DEFAULT,
        }
    }
}

impl GroupConsumerBuilder {
    /// Adds topics by name. A topic that doesn't exist is assigned once it does.
    pub fn topics(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.selection.names.extend(names.into_iter().map(Into::into));
        self
    }

    /// Also reads the topics whose whole name matches this regular expression, now or later. The
    /// coordinator matches it.
    ///
    /// Write `orders-.*`: the wildcard of the command line, `orders-*`, misses `orders-eu` here.
    pub fn pattern(mut self, pattern: impl Into<String>) -> Self {
        self.settings.selection.pattern = pattern.into();
        self
    }

    /// Sets where to start in a partition without a committed offset, including a new partition;
    /// [`Position::Latest`] by default.
    ///
    /// The offset of `Latest` or of a time is committed before anything is read, even with
    /// [`Commit::Manual`]. Otherwise the partition's next owner would start at a later end, and
    /// skip records.
    pub fn start(mut self, start: Position) -> Self {
        self.options.start = start;
        self
    }

    /// Sets how offsets are committed; [`Commit::Every`] 5 s by default.
    pub fn commit(mut self, commit: Commit) -> Self {
        self.settings.commit = commit;
        self
    }

    /// Makes it a static member, as Kafka's `group.instance.id` does. When it closes, its
    /// partitions wait for up to a session timeout for the next consumer with this id. After a
    /// crash, the id is in use until the session has timed out.
    pub fn instance(mut self, id: impl Into<String>) -> Self {
        self.settings.instance_id = Some(id.into());
        self
    }

    /// Selects the coordinator's assignor, `uniform` or `range`. By default the coordinator
    /// chooses.
    pub fn assignor(mut self, name: impl Into<String>) -> Self {
        self.settings.assignor = Some(name.into());
        self
    }

    /// Sets the time without a poll after which the consumer leaves the group; 5 minutes by
    /// default. The next poll returns [`crate::Event::Lost`], and joins again. Waiting for records
    /// counts as polling. This time also bounds how long a revocation may take.
    pub fn max_poll_interval(mut self, time: Duration) -> Self {
        self.settings.poll_interval_max = time;
        self
    }

    /// Sets the policy for an offset that is out of range; [`OutOfRange::Fail`] by default.
    pub fn out_of_range(mut self, out_of_range: OutOfRange) -> Self {
        self.options.out_of_range = out_of_range;
        self
    }

    /// Sets the isolation level; [`Isolation::Committed`] by default. With that level,
    /// [`Position::Latest`] is the start of the first open transaction.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.options.isolation = isolation;
        self
    }

    /// Sets the size of the receive buffer, for all topics together; see
    /// [`crate::ConsumerBuilder::buffer_bytes`].
    pub fn buffer_bytes(mut self, bytes: u64) -> Self {
        self.options.buffer_bytes = bytes;
        self
    }

    /// Sets the maximum size of one batch after decompression; 256 MiB by default.
    pub fn decompressed_bytes_max(mut self, bytes: usize) -> Self {
        self.options.decompressed_bytes_max = bytes;
        self
    }

    /// Joins the group, and finds where to start in the partitions that are free. It doesn't wait
    /// for partitions that other members have yet to release.
    ///
    /// # Cancel safety
    /// Safe: the member leaves in the background.
    ///
    /// # Errors
    /// `Invalid` without topics and pattern. `Broker` if the coordinator refuses: for a missing
    /// ACL, a bad pattern, an unknown assignor, or an instance id that is in use.
    pub async fn build(self) -> Result<GroupConsumer, Error> {
        self.options.validate()?;
        self.settings.validate()?;
        let session = Arc::new(GroupSession::new(self.client, self.settings, self.options));
        let consumer = GroupConsumer::start(Arc::clone(&session));
        session.wait_until_joined().await?;
        Ok(consumer)
    }
}
