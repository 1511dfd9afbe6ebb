//! What a consumer is made from.

use std::collections::BTreeMap;

use corelog_base::{Offset, PartitionIndex};

use super::handle::Consumer;
use super::source::{Plan, Scope};
use super::state::State;
use crate::offsets::{Isolation, Position};
use crate::{Client, Error, Kind};

/// Where to go on when the offset to read next does not exist: it was deleted, or lies behind the
/// end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OutOfRange {
    Earliest,
    Latest,
    /// The error is told, and told again.
    Fail,
}

/// The settings that all kinds of consumers have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub start: Position,
    pub out_of_range: OutOfRange,
    pub isolation: Isolation,
    pub buffer_bytes: u64,
    pub decompressed_bytes_max: usize,
    /// Whether lookups honour the isolation, and a position passes the markers right behind a batch. A [`Consumer`] was
    /// released with neither.
    pub aligns_to_transactions: bool,
}

impl Options {
    pub(crate) const DEFAULT: Self = Self {
        start: Position::Latest,
        out_of_range: OutOfRange::Fail,
        isolation: Isolation::Uncommitted,
        buffer_bytes: 16 << 20,
        decompressed_bytes_max: 256 << 20,
        aligns_to_transactions: true,
    };

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.buffer_bytes {
            0 => Err(Error::new(Kind::Invalid, "a buffer takes a byte or more")),
            _ => Ok(()),
        }
    }

    pub(crate) fn lookup_isolation(&self) -> Isolation {
        if self.aligns_to_transactions {
            self.isolation
        } else {
            Isolation::Uncommitted
        }
    }
}

/// Bounds and habits of a [`Consumer`].
#[derive(Clone)]
pub struct ConsumerBuilder {
    client: Client,
    plan: Plan,
    options: Options,
}

impl ConsumerBuilder {
    fn new(client: Client, topic: String) -> Self {
        Self {
            client,
            plan: Plan::new(topic, Scope::All),
            options: Options {
                aligns_to_transactions: false,
                ..Options::DEFAULT
            },
        }
    }

    /// Reads these partitions; all if not set, those that are added later included.
    pub fn partitions(mut self, partitions: impl IntoIterator<Item = PartitionIndex>) -> Self {
        self.plan.scope = Scope::Chosen(partitions.into_iter().collect());
        self
    }

    /// Where to begin; [`Position::Latest`] if not set. Partitions that are added later begin at
    /// their first record.
    pub fn start(mut self, start: Position) -> Self {
        self.options.start = start;
        self
    }

    /// Where to begin in some partitions, as an earlier [`Consumer::positions`] said.
    pub fn positions(mut self, positions: BTreeMap<PartitionIndex, Offset>) -> Self {
        self.plan.positions = positions;
        self
    }

    /// [`OutOfRange::Fail`] if not set.
    pub fn out_of_range(mut self, out_of_range: OutOfRange) -> Self {
        self.options.out_of_range = out_of_range;
        self
    }

    /// [`Isolation::Uncommitted`] if not set. `Committed` needs a broker that speaks version 2 of
    /// Subscribe.
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.options.isolation = isolation;
        self
    }

    /// Bytes that the broker may send before they are read, over all nodes and cores; one batch more per core
    /// may come, however large. 16 MiB if not set.
    pub fn buffer_bytes(mut self, bytes: u64) -> Self {
        self.options.buffer_bytes = bytes;
        self
    }

    /// What one batch may decompress to; 256 MiB if not set.
    pub fn decompressed_bytes_max(mut self, bytes: usize) -> Self {
        self.options.decompressed_bytes_max = bytes;
        self
    }

    /// Finds the topic and where to begin. Nothing is read before the first poll.
    ///
    /// # Cancel safety
    /// Safe: nothing is left behind.
    ///
    /// # Errors
    /// An unknown topic; `Invalid` for a partition that it does not have.
    pub async fn build(self) -> Result<Consumer, Error> {
        self.options.check()?;
        let start = self.plan.resolve(&self.client, self.options).await?;
        let mut state = State::new(self.client, self.options);
        state.add(start);
        state.attach();
        Ok(Consumer::new(state, self.plan.topic.into()))
    }
}

impl Client {
    /// A consumer of one topic; see [`ConsumerBuilder`].
    pub fn consumer(&self, topic: impl Into<String>) -> ConsumerBuilder {
        ConsumerBuilder::new(self.clone(), topic.into())
    }
}
