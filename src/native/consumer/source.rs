//! A topic that is read, and how its reading starts.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{Offset, PartitionIndex, TopicId};
use corelog_wire::kafka::ErrorCode;
use tokio::task::AbortHandle;

use super::builder::Options;
use super::inbox::concurrently;
use crate::client::Wanted;
use crate::cluster::Followed;
use crate::offsets::Position;
use crate::topics::{Leader, Topic};
use crate::{Client, Error, Kind};

/// Which partitions of a topic are read.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    /// Those that are added later, too.
    All,
    /// As `All`, but only until the topic is deleted.
    Matched,
    Chosen(BTreeSet<PartitionIndex>),
    /// Those that a group assigns. A later topic of the same name is not read.
    Assigned(TopicId),
}

impl Scope {
    pub(super) fn grows(&self) -> bool {
        matches!(self, Self::All | Self::Matched)
    }
}

pub(super) struct Source {
    pub followed: Followed,
    /// As `followed` last gave it.
    pub topic: Topic,
    pub scope: Scope,
    /// Asking for its routes has failed. Until that works, its failed partitions disturb no subscription.
    pub is_in_doubt: bool,
    /// The task that waits for its next change.
    watcher: Option<AbortHandle>,
}

impl Source {
    pub(super) fn new(mut followed: Followed, scope: Scope) -> Self {
        Self {
            topic: followed.latest(),
            followed,
            scope,
            is_in_doubt: false,
            watcher: None,
        }
    }

    /// The topic to which the cursors' offsets belong.
    pub(super) fn id(&self) -> TopicId {
        match self.scope {
            Scope::Assigned(id) => id,
            _ => self.topic.id,
        }
    }

    pub(super) fn leader(&self, partition: PartitionIndex) -> Result<Leader, Error> {
        self.topic.check_id(self.id())?;
        self.topic.leader(partition)
    }

    pub(super) fn set_watcher(&mut self, watcher: Option<AbortHandle>) {
        if let Some(old) = std::mem::replace(&mut self.watcher, watcher) {
            old.abort();
        }
    }
}

impl Drop for Source {
    fn drop(&mut self) {
        self.set_watcher(None);
    }
}

/// A topic that is to be read.
#[derive(Clone)]
pub(super) struct Plan {
    pub topic: String,
    pub scope: Scope,
    /// The other partitions start where the options say.
    pub positions: BTreeMap<PartitionIndex, Offset>,
}

/// A topic, with the first offset to read of each partition.
pub(super) struct Start {
    pub source: Source,
    pub positions: BTreeMap<PartitionIndex, Offset>,
}

impl Plan {
    pub(super) fn new(topic: String, scope: Scope) -> Self {
        Self {
            topic,
            scope,
            positions: BTreeMap::new(),
        }
    }

    pub(super) async fn resolve(&self, client: &Client, options: Options) -> Result<Start, Error> {
        let followed = client.follow(Wanted::Named(&self.topic)).await?;
        let source = Source::new(followed, self.scope.clone());
        let wanted = self.wanted(&source.topic, options.start);
        let isolation = options.lookup_isolation();
        let positions = client
            .offsets_under(&self.topic, &wanted, isolation)
            .await?;
        Ok(Start { source, positions })
    }

    /// A topic that has matched a pattern and is gone by now is left out.
    pub(super) async fn resolve_all(
        plans: Vec<Self>,
        client: &Client,
        options: Options,
    ) -> Vec<Result<Start, Error>> {
        let mut works = Vec::new();
        for plan in plans {
            let client = client.clone();
            works.push(async move {
                match plan.resolve(&client, options).await {
                    Err(error) if plan.scope == Scope::Matched && error.is_unknown_topic() => None,
                    outcome => Some(outcome),
                }
            });
        }
        match concurrently(client, works).await {
            Ok(outcomes) => outcomes.into_iter().flatten().collect(),
            Err(error) => vec![Err(error)],
        }
    }

    fn wanted(&self, topic: &Topic, start: Position) -> BTreeMap<PartitionIndex, Position> {
        let place = |partition: PartitionIndex| {
            let given = self.positions.get(&partition).copied();
            (partition, given.map_or(start, Position::Offset))
        };
        match &self.scope {
            Scope::Chosen(some) => some.iter().copied().map(place).collect(),
            _ => topic.partitions.iter().map(|p| place(p.index)).collect(),
        }
    }
}

impl Topic {
    /// # Errors
    /// The name belongs to another topic than the one with this id. That passes: one of the two is outdated.
    pub(crate) fn check_id(&self, id: TopicId) -> Result<(), Error> {
        if self.id == id {
            return Ok(());
        }
        let context = format!("topic '{}' was deleted and created again", self.name);
        Err(Error::new(
            Kind::Broker(ErrorCode::UNKNOWN_TOPIC_ID),
            context,
        ))
    }
}
