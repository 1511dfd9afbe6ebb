//! Reads where the logs of one cluster start and end, with a few requests per leader.

use std::collections::BTreeSet;

use corelog_base::{LeaderEpoch, MirrorStanding, Offset};
use corelog_client::{
    Error as ClientError, FoundOffset, Isolation, Metadata, MirroredTopic, OffsetAt, TopicPartition,
};

use crate::cluster::{Cluster, Each};

const NO_ANSWER: &str = "its leader's answer leaves it out";

/// One partition in one cluster.
#[derive(Clone, Debug)]
pub(super) struct Log {
    pub start: Offset,
    pub last_stable: Offset,
    /// Exclusive. In Kafka, it includes the records above the high watermark.
    pub end: Offset,
    pub leader_epoch: LeaderEpoch,
    /// None in a cluster without roles.
    pub standing: Option<MirrorStanding>,
}

/// Each partition that a cluster has of some topics, or why it is not known.
pub(super) type Logs = Each<Result<Log, String>>;

/// A cluster whose logs are to be read.
pub(super) struct LogReader<'a> {
    pub cluster: Cluster<'a>,
    pub has_roles: bool,
    pub metadata: Metadata,
}

impl LogReader<'_> {
    /// An offline partition holds up no other.
    pub(super) async fn read(&self, topics: &[&MirroredTopic]) -> Logs {
        let mut logs = Logs::new();
        let mut led = Each::new();
        let names: BTreeSet<&String> = topics.iter().map(|topic| &topic.name).collect();
        let described = self.metadata.topics.iter();
        for (name, topic) in described.filter(|(name, _)| names.contains(name)) {
            for (index, partition) in &topic.partitions {
                let at = TopicPartition::new(name, *index);
                if partition.leader.is_some() {
                    led.insert(at, partition.leader_epoch);
                } else {
                    logs.insert(at, Err("it is offline".to_owned()));
                }
            }
        }
        if self.has_roles {
            logs.extend(self.read_standings(led).await);
        } else {
            logs.extend(self.read_offsets(led).await);
        }
        logs
    }

    async fn read_standings(&self, led: Each<LeaderEpoch>) -> Logs {
        let asked: Vec<_> = led.keys().cloned().collect();
        let mut standings = self.cluster.client.mirror_standings(&asked).await;
        let logs = led.into_iter().map(|(at, leader_epoch)| {
            let log = take_answer(&mut standings, &at).map(|standing| Log {
                start: standing.log_start,
                last_stable: standing.last_stable,
                end: standing.end,
                leader_epoch,
                standing: Some(standing),
            });
            (at, log)
        });
        logs.collect()
    }

    async fn read_offsets(&self, led: Each<LeaderEpoch>) -> Logs {
        let client = self.cluster.client;
        let asked: Vec<_> = led.keys().cloned().collect();
        let list = |which, isolation| {
            let items = asked.iter().map(|at| (at.clone(), which));
            client.list_offsets(items.collect(), isolation)
        };
        // In this order, no offset of a growing log exceeds the next one.
        let mut starts = Each::from_iter(list(OffsetAt::Earliest, Isolation::Uncommitted).await);
        let mut stable = Each::from_iter(list(OffsetAt::Latest, Isolation::Committed).await);
        let mut ends = Each::from_iter(client.log_ends(&asked).await);
        let mut log = |at: &TopicPartition, leader_epoch| {
            Ok(Log {
                start: take_offset(&mut starts, at)?,
                last_stable: take_offset(&mut stable, at)?,
                end: take_offset(&mut ends, at)?,
                leader_epoch,
                standing: None,
            })
        };
        led.iter()
            .map(|(at, epoch)| (at.clone(), log(at, *epoch)))
            .collect()
    }
}

fn take_answer<T>(
    answers: &mut Each<Result<T, ClientError>>,
    at: &TopicPartition,
) -> Result<T, String> {
    let answer = answers.remove(at).ok_or(NO_ANSWER)?;
    answer.map_err(|error| error.to_string())
}

fn take_offset(
    answers: &mut Each<Result<FoundOffset, ClientError>>,
    at: &TopicPartition,
) -> Result<Offset, String> {
    Ok(take_answer(answers, at)?.offset.ok_or(NO_ANSWER)?)
}
