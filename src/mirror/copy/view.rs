//! What each cluster has last said of its topics. An outage of one doesn't hold up the view of the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{Role, TopicId};
use corelog_client::{Metadata, MirroredTopic, TopicFilter, TopicPartition};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::engine::Side;
use super::job::Leader;
use super::link::Halt;
use crate::rules::Stop;
use crate::{Error, Kind, Note, Selection};

/// After this process has changed the cluster. It doubles up to `PAUSE_MIN`.
const PAUSE_AFTER_CHANGE: Duration = Duration::from_millis(25);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(4);

pub(crate) struct View {
    side: Side,
    has_roles: bool,
    /// All views of one cluster share it.
    changed: Arc<Notify>,
    pub(super) metadata: Metadata,
    /// By name. They were listed after `metadata`.
    pub(super) mirrors: BTreeMap<String, MirroredTopic>,
}

/// Which topics go from which cluster to which.
#[derive(Clone)]
pub(crate) struct Direction {
    pub(crate) from: watch::Receiver<Arc<View>>,
    pub(crate) to: watch::Receiver<Arc<View>>,
    pub(crate) selection: Selection,
    /// From promoted topics to their former source.
    pub(crate) is_back: bool,
}

impl View {
    pub(crate) async fn of(side: &Side, has_roles: bool) -> Result<Arc<Self>, Error> {
        Self::read(side, has_roles, Arc::default()).await
    }

    async fn read(side: &Side, has_roles: bool, changed: Arc<Notify>) -> Result<Arc<Self>, Error> {
        let failed = |error| Error::of(error, format!("list the {}'s topics", side.name));
        let metadata = side
            .client
            .metadata_in_turn(TopicFilter::All)
            .await
            .map_err(failed)?;
        let mut mirrors = BTreeMap::new();
        if has_roles {
            let all = side.client.mirrored_topics().await.map_err(failed)?;
            mirrors.extend(all.into_iter().map(|topic| (topic.name.clone(), topic)));
        }
        Ok(Arc::new(Self {
            side: side.clone(),
            has_roles,
            changed,
            metadata,
            mirrors,
        }))
    }

    /// Ends only if the addresses lead to another cluster.
    pub(crate) async fn follow(views: watch::Sender<Arc<Self>>) -> Result<(), Error> {
        let mut pause = PAUSE_MIN;
        let mut pause_min = PAUSE_MIN;
        loop {
            let last = Arc::clone(&views.borrow());
            pause_min = match timeout(pause, last.changed.notified()).await {
                Ok(()) => PAUSE_AFTER_CHANGE,
                Err(_) => (pause_min * 2).min(PAUSE_MIN),
            };
            let started = Instant::now();
            match Self::read(&last.side, last.has_roles, Arc::clone(&last.changed)).await {
                Ok(view) if view.cluster() != last.cluster() => {
                    let why = format!(
                        "the {}'s address now leads to cluster {}, not to {}",
                        last.side.name,
                        view.cluster(),
                        last.cluster()
                    );
                    return Err(Error::new(Kind::Refused, why));
                }
                // A broker that is starting may know nothing yet.
                Ok(view) if view.metadata.brokers.is_empty() => {}
                Ok(view) => drop(views.send_replace(view)),
                Err(error) => tracing::warn!("{error}"),
            }
            // The list of a very large cluster is asked for less often.
            pause = (started.elapsed() * 4).clamp(pause_min, PAUSE_MAX);
        }
    }

    /// The next views come sooner, so new partitions are mirrored as soon as they have leaders.
    pub(super) fn expect_change(&self) {
        self.changed.notify_one();
    }

    pub(super) fn cluster(&self) -> &str {
        self.metadata.cluster_id.as_deref().unwrap_or_default()
    }

    /// Of the topic with this id.
    pub(super) fn leader(&self, at: &TopicPartition, topic_id: TopicId) -> Result<Leader, Halt> {
        let topic = self.metadata.topics.get(&at.topic).ok_or(Stop::Deleted)?;
        if topic.error.is_none() && topic.id != topic_id {
            return Err(Stop::Recreated.into());
        }
        let leader = topic.partitions.get(&at.partition).and_then(|partition| {
            let address = self.metadata.brokers.get(&partition.leader?)?.address();
            Some(Leader {
                address,
                topic_id,
                epoch: partition.leader_epoch,
            })
        });
        leader.ok_or_else(|| self.offline())
    }

    pub(super) fn offline(&self) -> Halt {
        Halt::Retry(format!(
            "the partition is offline at the {}",
            self.side.name
        ))
    }

    /// None if the name belongs to no topic with this id.
    pub(super) fn partition_count(&self, name: &str, id: TopicId) -> Option<i32> {
        let topic = self
            .metadata
            .topics
            .get(name)
            .filter(|topic| topic.id == id)?;
        i32::try_from(topic.partitions.len()).ok()
    }

    pub(super) fn is_source_of(&self, topic: &MirroredTopic) -> bool {
        Note::of(&topic.target).is_ok_and(|note| note.source_cluster == self.cluster())
    }
}

impl Direction {
    pub(super) fn views(&self) -> (Arc<View>, Arc<View>) {
        (
            Arc::clone(&self.from.borrow()),
            Arc::clone(&self.to.borrow()),
        )
    }

    /// The receiving cluster's topics that this process serves.
    pub(crate) fn topics(&self) -> Vec<MirroredTopic> {
        let (from, to) = self.views();
        let goes_back = |topic: &MirroredTopic| {
            let promoted = from
                .mirrors
                .get(&topic.name)
                .filter(|of| of.id == topic.target.source);
            topic.target.role == Role::Mirror
                && promoted.is_some_and(|of| of.target.reverse && of.target.role != Role::Mirror)
        };
        let selected = to
            .mirrors
            .values()
            .filter(|topic| self.selection.matches(&topic.name));
        selected
            .filter(|topic| {
                if self.is_back {
                    goes_back(topic)
                } else {
                    from.is_source_of(topic)
                }
            })
            .cloned()
            .collect()
    }
}
