//! Keeps a writer for each partition that goes back, and reports to corelog's leaders.
//!
//! The loops run side by side, so a broker that hangs holds up no report to another.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{MirrorStanding, Offset, Role};
use corelog_client::{Client, Connection, MirroredTopic, TopicFilter, TopicPartition};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::hold::LEASE;
use super::kafka::reopened;
use super::partition::Partition;
use super::writer::{Turns, Writer};
use crate::record::partitions_of;
use crate::{Error, Sides};

/// The answers to reports also say which partitions have new records.
const REPORT_EVERY: Duration = Duration::from_millis(500);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const REPORT_PARTS_MAX: usize = 1000;

type Partitions = Vec<Arc<Partition>>;

/// Keeps a Kafka source up to date with the `reverse` topics. It runs until it is dropped.
///
/// # Errors
/// None is fatal: a partition's trouble goes into its report.
pub async fn follow(
    sides: Sides,
    topics: watch::Receiver<Arc<Vec<MirroredTopic>>>,
    holder: u64,
) -> Result<(), Error> {
    if sides.source_has_roles {
        return pending().await;
    }
    let (publish, partitions) = watch::channel(Partitions::new());
    let never = tokio::select! {
        biased;
        never = keep_writers(&sides, topics, publish) => never,
        never = find_leaders(&sides.source, &partitions) => never,
        never = find_leaders(&sides.destination, &partitions) => never,
        never = find_promotion_offsets(&sides.destination, &partitions) => never,
        never = keep_reporting(&sides.destination, &partitions, holder) => never,
    };
    match never {}
}

/// Where the partition's own records start. None until its log has followed the target.
pub(super) fn promotion_offset(standing: &MirrorStanding, topic: &MirroredTopic) -> Option<Offset> {
    let has_followed =
        (standing.generation, standing.role) == (topic.target.generation, topic.target.role);
    // A partition that was added after the promotion has never been a mirror.
    has_followed.then_some(standing.promotion_offset.unwrap_or(Offset(0)))
}

async fn keep_writers(
    sides: &Sides,
    topics: watch::Receiver<Arc<Vec<MirroredTopic>>>,
    publish: watch::Sender<Partitions>,
) -> Infallible {
    let turns = Arc::new(Turns::new(sides.clone()));
    let mut tasks = JoinSet::new();
    let mut writers: BTreeMap<TopicPartition, (Arc<Partition>, AbortHandle)> = BTreeMap::new();
    loop {
        let current = Arc::clone(&topics.borrow());
        let mut left = std::mem::take(&mut writers);
        for topic in current
            .iter()
            .filter(|topic| topic.target.reverse && topic.target.role != Role::Mirror)
        {
            let topic = Arc::new(topic.clone());
            for at in partitions_of(&topic) {
                let goes_on = left.get(&at).is_some_and(|(partition, _)| {
                    // After two changes of the role, the topic may have been a mirror in between.
                    let before = partition.topic();
                    before.id == topic.id
                        && before.target.generation.abs_diff(topic.target.generation) < 2
                });
                let kept = if goes_on { left.remove(&at) } else { None };
                let (partition, task) = kept.unwrap_or_else(|| {
                    let partition = Arc::new(Partition::new(at.clone(), Arc::clone(&topic)));
                    let writer = Writer::new(Arc::clone(&turns), Arc::clone(&partition));
                    (partition, tasks.spawn(writer.run()))
                });
                partition.set_topic(Arc::clone(&topic));
                writers.insert(at, (partition, task));
            }
        }
        left.into_values().for_each(|(_, task)| task.abort());
        publish.send_replace(
            writers
                .values()
                .map(|(partition, _)| Arc::clone(partition))
                .collect(),
        );
        reap(&mut tasks);
        sleep(REPORT_EVERY).await;
    }
}

async fn find_leaders(client: &Client, partitions: &watch::Receiver<Partitions>) -> Infallible {
    loop {
        let current = partitions.borrow().clone();
        let mut names: Vec<&str> = current
            .iter()
            .map(|partition| partition.at.topic.as_str())
            .collect();
        names.dedup();
        if !names.is_empty()
            && let Err(error) = client.metadata(TopicFilter::Named(&names)).await
        {
            tracing::warn!("find the leaders for the way back: {error}");
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn find_promotion_offsets(
    corelog: &Client,
    partitions: &watch::Receiver<Partitions>,
) -> Infallible {
    loop {
        let mut lacking = partitions.borrow().clone();
        lacking.retain(|partition| {
            partition.lacks_promotion_offset() && corelog.known_leader(&partition.at).is_ok()
        });
        let asked: Vec<_> = lacking
            .iter()
            .map(|partition| partition.at.clone())
            .collect();
        let standings = corelog.mirror_standings(&asked).await;
        for partition in lacking {
            if let Some(Ok(standing)) = standings.get(&partition.at)
                && let Some(offset) = promotion_offset(standing, &partition.topic())
            {
                partition.set_promotion_offset(offset);
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn keep_reporting(
    corelog: &Client,
    partitions: &watch::Receiver<Partitions>,
    holder: u64,
) -> Infallible {
    let mut tasks = JoinSet::new();
    // By address. A connection is locked while a report is under way.
    let mut connections: BTreeMap<String, Arc<tokio::sync::Mutex<Option<Connection>>>> =
        BTreeMap::new();
    loop {
        let mut led: BTreeMap<String, Partitions> = BTreeMap::new();
        for partition in partitions.borrow().iter() {
            if let Ok(leader) = corelog.known_leader(&partition.at) {
                led.entry(leader.address())
                    .or_default()
                    .push(Arc::clone(partition));
            }
        }
        connections.retain(|address, _| led.contains_key(address));
        for (address, partitions) in led {
            let Ok(mut slot) =
                Arc::clone(connections.entry(address.clone()).or_default()).try_lock_owned()
            else {
                continue;
            };
            let corelog = corelog.clone();
            tasks.spawn(async move {
                let open = slot.take();
                match reopened(&corelog, open, &address).await {
                    Ok(leader) => *slot = report(leader, &partitions, holder).await,
                    Err(error) => tracing::debug!("report the way back: {error}"),
                }
            });
        }
        reap(&mut tasks);
        sleep(REPORT_EVERY).await;
    }
}

/// Returns the connection unless it has failed.
async fn report(
    leader: Connection,
    partitions: &[Arc<Partition>],
    holder: u64,
) -> Option<Connection> {
    for chunk in partitions.chunks(REPORT_PARTS_MAX) {
        let parts: Vec<_> = chunk.iter().map(|partition| partition.report()).collect();
        let sent = Instant::now();
        let answer = timeout(LEASE, leader.mirror_append(holder, &parts)).await;
        let Ok(Ok(outcomes)) = answer else {
            tracing::debug!("report the way back: {answer:?}");
            partitions
                .iter()
                .for_each(|partition| partition.hear(sent, None));
            return None;
        };
        for (partition, outcome) in chunk.iter().zip(outcomes) {
            partition.hear(sent, outcome.ok());
        }
    }
    Some(leader)
}

/// Frees the tasks that have ended, and passes a panic on.
fn reap(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.try_join_next() {
        if let Err(error) = ended
            && error.is_panic()
        {
            resume_unwind(error.into_panic());
        }
    }
}
