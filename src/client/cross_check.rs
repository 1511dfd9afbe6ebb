//! Compares the metadata of several brokers.
//!
//! A broker that is cut off from its controller still answers, and still acts as the leader of its
//! former partitions. Only another broker's higher leader epoch shows that.

use std::cmp::Reverse;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use corelog_base::{LeaderEpoch, NodeId, PartitionIndex};
use tokio::time::{Instant, timeout_at};

use crate::metadata_request::{ask, first_of};
use crate::pool::Pool;
use crate::{Broker, Client, Connection, Metadata, PartitionMetadata, TopicFilter};

/// The other brokers get this time to answer, beyond twice the time that the first one took.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// The brokers whose metadata is compared with that of the client's usual broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OtherBrokers {
    None,
    /// One broker, and another one each time.
    Next,
    All,
}

/// One broker's metadata, with the connection that delivered it.
pub(crate) struct MetadataAnswer {
    pub(crate) connection: Connection,
    pub(crate) metadata: Metadata,
}

/// A client's state for comparisons of metadata.
#[derive(Debug, Default)]
pub(crate) struct CrossCheck {
    pool: Pool,
    turn: AtomicUsize,
    /// Set by the first comparison. Other clients, such as producers, never wait for one.
    is_enabled: AtomicBool,
}

impl CrossCheck {
    /// Chooses the brokers whose metadata is compared with `first`. If `first` names an older leader
    /// than `known`, these are all the others.
    pub(crate) fn brokers_to_ask(
        &self,
        mut others: OtherBrokers,
        known: &Metadata,
        first: &MetadataAnswer,
    ) -> Vec<Broker> {
        let was_enabled = self
            .is_enabled
            .fetch_or(others != OtherBrokers::None, Ordering::Relaxed);
        if was_enabled && newer_partitions(&first.metadata, known).any(|newer| newer.had_leader) {
            others = OtherBrokers::All;
        }
        if others == OtherBrokers::None {
            return Vec::new();
        }
        let mut brokers = known.brokers.clone();
        brokers.extend(first.metadata.brokers.clone());
        let is_alone = brokers.len() == 1;
        let mut brokers = Vec::from_iter(brokers.into_values());
        brokers.retain(|broker| !is_alone && broker.address() != first.connection.address());
        if others == OtherBrokers::Next && !brokers.is_empty() {
            let index = self.turn.fetch_add(1, Ordering::Relaxed) % brokers.len();
            return vec![brokers.swap_remove(index)];
        }
        brokers
    }

    /// Requests metadata from `brokers`. Returns the most current answer, with the highest leader
    /// epoch that any answer has for each partition.
    pub(crate) async fn newest(
        &self,
        client: &Client,
        filter: TopicFilter<'_>,
        first: MetadataAnswer,
        first_took: Duration,
        brokers: Vec<Broker>,
    ) -> MetadataAnswer {
        let mut silent = brokers.clone();
        let request = |broker: Broker| async move {
            let connection = self.pool.get(client.dialer(), &broker).await.ok()?;
            let metadata = ask(&connection, filter).await.ok()?;
            let answer = MetadataAnswer {
                connection,
                metadata,
            };
            Some((broker.node, answer))
        };
        let mut requests = Vec::from_iter(brokers.into_iter().map(request).map(Box::pin));
        let deadline = Instant::now() + ANSWER_WAIT + first_took * 2;
        let mut answers = vec![first];
        while !requests.is_empty() {
            let Ok(outcome) = timeout_at(deadline, first_of(&mut requests)).await else {
                break;
            };
            // A broker that is starting may list no brokers yet.
            if let Some((node, answer)) = outcome
                && answer.metadata.cluster_id == answers[0].metadata.cluster_id
                && !answer.metadata.brokers.is_empty()
            {
                silent.retain(|broker| broker.node != node);
                answers.push(answer);
            }
        }
        let mut newest = merge(answers);
        // Epochs go down when a cluster is restored from a backup. So an earlier answer wins only
        // while its leader is a broker of the cluster that doesn't answer.
        silent.retain(|broker| newest.metadata.brokers.contains_key(&broker.node));
        let is_silent = |node: NodeId| silent.iter().any(|broker| broker.node == node);
        adopt_newer(&mut newest.metadata, &client.known(), &|newer| {
            newer.had_leader && newer.partition.leader.is_some_and(is_silent)
        });
        newest
    }
}

/// A partition whose leadership is more recent in one answer than in another.
struct NewerPartition<'a> {
    topic: &'a str,
    index: PartitionIndex,
    partition: &'a PartitionMetadata,
    /// The older answer names a leader.
    had_leader: bool,
}

/// The lists of topics and brokers have no version, so they come from the most current answer.
/// Among equals, that is the first.
fn merge(mut answers: Vec<MetadataAnswer>) -> MetadataAnswer {
    let mut highest = answers[0].metadata.clone();
    for other in &answers[1..] {
        adopt_newer(&mut highest, &other.metadata, &|_| true);
    }
    let staleness = |index: &usize| {
        let answer = &answers[*index];
        // Current brokers no longer list a broker that the controller has fenced.
        let omits_it = |other: &&MetadataAnswer| {
            let mut brokers = other.metadata.brokers.values();
            !brokers.any(|broker| broker.address() == answer.connection.address())
        };
        (
            newer_partitions(&answer.metadata, &highest).count(),
            answers.iter().filter(omits_it).count(),
            Reverse(answer.metadata.brokers.len()),
        )
    };
    let index = (0..answers.len()).min_by_key(staleness).unwrap_or(0);
    let mut newest = answers.swap_remove(index);
    for other in &answers {
        adopt_newer(&mut newest.metadata, &other.metadata, &|_| true);
    }
    newest
}

fn adopt_newer(
    ours: &mut Metadata,
    theirs: &Metadata,
    is_adopted: &dyn Fn(&NewerPartition<'_>) -> bool,
) {
    let adopted = Vec::from_iter(newer_partitions(ours, theirs).filter(is_adopted));
    for newer in adopted {
        if let Some(topic) = ours.topics.get_mut(newer.topic) {
            topic
                .partitions
                .insert(newer.index, newer.partition.clone());
        }
        if let Some(leader) = newer
            .partition
            .leader
            .and_then(|id| theirs.brokers.get(&id))
        {
            ours.brokers
                .entry(leader.node)
                .or_insert_with(|| leader.clone());
        }
    }
}

/// The partitions that are more recent in `theirs`, of the topics that have the same id in both.
fn newer_partitions<'a>(
    ours: &Metadata,
    theirs: &'a Metadata,
) -> impl Iterator<Item = NewerPartition<'a>> {
    let shared = ours.topics.iter().filter_map(|(name, our_topic)| {
        let (name, their_topic) = theirs.topics.get_key_value(name)?;
        let is_same = our_topic.id == their_topic.id && our_topic.error.is_none();
        is_same.then_some((name, our_topic, their_topic))
    });
    shared.flat_map(|(topic, our_topic, their_topic)| {
        their_topic
            .partitions
            .iter()
            .filter_map(move |(index, partition)| {
                let older = our_topic.partitions.get(index);
                (older.map(recency) < Some(recency(partition))).then(|| NewerPartition {
                    topic,
                    index: *index,
                    partition,
                    had_leader: older.is_some_and(|older| older.leader.is_some()),
                })
            })
    })
}

fn recency(partition: &PartitionMetadata) -> (LeaderEpoch, bool) {
    (partition.leader_epoch, partition.leader.is_some())
}

#[cfg(test)]
#[path = "cross_check_test.rs"]
mod tests;
