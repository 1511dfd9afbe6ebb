//! The calls to one cluster. An answer has all that was asked for, or it is an error that names the cluster.

use std::collections::BTreeMap;

use corelog_base::{MirrorStanding, Offset};
use corelog_client::{
    Client, Error as ClientError, FoundOffset, Metadata, MirroredTopic, TopicFilter, TopicMetadata,
    TopicPartition,
};
use corelog_wire::kafka::ErrorCode;

use crate::record::{Record, is_unchanged, partitions};
use crate::wait::{Obstacle, Wait};
use crate::{Error, Kind, Selection};

pub(crate) type Each<T> = BTreeMap<TopicPartition, T>;

#[derive(Clone, Copy)]
pub(crate) struct Cluster<'a> {
    pub client: &'a Client,
    pub side: &'static str,
}

impl<'a> Cluster<'a> {
    pub(crate) fn source(client: &'a Client) -> Self {
        Self {
            client,
            side: "source",
        }
    }

    pub(crate) fn destination(client: &'a Client) -> Self {
        Self {
            client,
            side: "destination",
        }
    }

    pub(crate) fn failed(self, what: &str, error: ClientError) -> Error {
        Error::of(error, format!("{what} at the {}", self.side))
    }

    /// The topics that have a target, by name.
    pub(crate) async fn mirrored(self) -> Result<BTreeMap<String, MirroredTopic>, Error> {
        let topics = self.client.mirrored_topics().await;
        let topics = topics.map_err(|error| self.failed("list the mirrors", error))?;
        Ok(topics
            .into_iter()
            .map(|topic| (topic.name.clone(), topic))
            .collect())
    }

    /// Each pattern must match: a mistyped name would leave one topic of an application in the other cluster.
    pub(crate) async fn select(self, patterns: &[String]) -> Result<Vec<Record>, Error> {
        let selection = Selection::parse(patterns)?;
        let mut topics = self.mirrored().await?;
        for pattern in patterns {
            let one = Selection::parse(std::slice::from_ref(pattern))?;
            if !topics.keys().any(|name| one.matches(name)) {
                let why = format!(
                    "no mirrored topic matches '{pattern}'. 'corelog mirror status' lists them"
                );
                return Err(Error::new(Kind::Refused, why));
            }
        }
        topics.retain(|name, _| selection.matches(name));
        topics.into_values().map(Record::of).collect()
    }

    /// This cluster's records of the topics with these names, where it has one.
    pub(crate) async fn namesakes(
        self,
        records: &[Record],
    ) -> Result<BTreeMap<String, Record>, Error> {
        let mut topics = self.mirrored().await?;
        let found = records
            .iter()
            .filter_map(|record| topics.remove_entry(record.name()));
        found
            .map(|(name, topic)| Ok((name, Record::of(topic)?)))
            .collect()
    }

    pub(crate) async fn reread(self, records: &[Record]) -> Result<Vec<Record>, Error> {
        let mut now = self.namesakes(records).await?;
        let current = |record: &Record| {
            let found = now
                .remove(record.name())
                .filter(|now| now.topic.id == record.topic.id);
            found.ok_or_else(|| record.refusal(format_args!("it was deleted at the {}", self.side)))
        };
        records.iter().map(current).collect()
    }

    pub(crate) async fn check_unchanged(self, records: &[Record]) -> Result<(), Error> {
        if is_unchanged(records, &self.reread(records).await?) {
            Ok(())
        } else {
            Err(Error::new(
                Kind::Refused,
                "another command has changed these topics",
            ))
        }
    }

    /// Stores the records that `edit` changes, each by compare-and-set.
    pub(crate) async fn change(
        self,
        records: &mut [Record],
        edit: impl Fn(&mut Record),
    ) -> Result<(), Error> {
        let mut changed = Vec::new();
        let mut changes = Vec::new();
        for record in records {
            let mut wanted = record.clone();
            edit(&mut wanted);
            if wanted.note != record.note || wanted.topic.target != record.topic.target {
                wanted.topic.target.note = wanted.note.encode();
                changes.push((wanted.topic.id, wanted.topic.target));
                changed.push((record, wanted.note));
            }
        }
        let stored = self.client.alter_mirrors(&changes).await;
        let stored =
            stored.map_err(|error| self.failed("change the roles of the topics", error))?;
        let mut outcome = Ok(());
        for ((record, note), stored) in changed.into_iter().zip(stored) {
            match stored {
                Ok(target) => (record.topic.target, record.note) = (target, note),
                Err(error) => {
                    let what = format!("change the role of topic '{}'", record.name());
                    outcome = outcome.and(Err(self.failed(&what, error)));
                }
            }
        }
        outcome
    }

    /// Requests metadata from all brokers, because one that is cut off names old leaders. Later
    /// calls go to the newest leaders.
    pub(crate) async fn newest_metadata(self, topics: &[MirroredTopic]) -> Result<Metadata, Error> {
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let metadata = self
            .client
            .metadata_from_all(TopicFilter::Named(&names))
            .await;
        metadata.map_err(|error| self.failed("describe the topics", error))
    }

    /// The topics with these names, without those that don't exist.
    pub(crate) async fn topics(
        self,
        records: &[Record],
    ) -> Result<BTreeMap<String, TopicMetadata>, Error> {
        let names: Vec<&str> = records.iter().map(Record::name).collect();
        let metadata = self.client.metadata(TopicFilter::Named(&names)).await;
        let mut topics = metadata
            .map_err(|error| self.failed("describe the topics", error))?
            .topics;
        topics.retain(|_, topic| topic.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        if let Some((name, topic)) = topics.iter().find(|(_, topic)| !topic.error.is_none()) {
            let why = format!(
                "describe topic '{name}' at the {}: {}",
                self.side, topic.error
            );
            return Err(Error::new(Kind::Refused, why));
        }
        Ok(topics)
    }

    pub(crate) async fn standings(self, records: &[Record]) -> Result<Each<MirrorStanding>, Error> {
        let asked = partitions(records);
        self.complete(&asked, self.client.mirror_standings(&asked).await, Some)
    }

    /// Of all partitions that this cluster has of these topics, which may be more than the records say.
    pub(crate) async fn log_ends(self, records: &[Record]) -> Result<Each<Offset>, Error> {
        let mut asked = Vec::new();
        for (name, topic) in self.topics(records).await? {
            asked.extend(
                topic
                    .partitions
                    .keys()
                    .map(|index| TopicPartition::new(name.as_str(), *index)),
            );
        }
        self.complete(
            &asked,
            self.client.log_ends(&asked).await,
            |found: FoundOffset| found.offset,
        )
    }

    fn complete<A, T>(
        self,
        asked: &[TopicPartition],
        answers: impl IntoIterator<Item = (TopicPartition, Result<A, ClientError>)>,
        pick: impl Fn(A) -> Option<T>,
    ) -> Result<Each<T>, Error> {
        let mut answers: Each<_> = answers.into_iter().collect();
        let answer = |at: &TopicPartition| {
            let found = answers.remove(at).transpose();
            let found = found.map_err(|error| self.failed(&format!("ask for {at}"), error))?;
            let missing = || {
                Error::new(
                    Kind::Refused,
                    format!("the {} says nothing of {at}", self.side),
                )
            };
            Ok((at.clone(), found.and_then(&pick).ok_or_else(missing)?))
        };
        asked.iter().map(answer).collect()
    }

    /// Waits until each partition has committed the role of its record. Until then its leader may act on the old one.
    pub(crate) async fn await_roles(
        self,
        records: &[Record],
        wait: &mut Wait,
    ) -> Result<(), Error> {
        while wait.goes_on(self.lacks_role(records)).await? {
            self.check_unchanged(records).await?;
        }
        Ok(())
    }

    pub(crate) async fn lacks_role(self, records: &[Record]) -> Result<Obstacle, Error> {
        let standings = self.standings(records).await?;
        for record in records {
            let wanted = (record.topic.target.generation, record.role());
            for at in record.partitions() {
                let standing = &standings[&at];
                if (standing.generation, standing.role) != wanted {
                    return Ok(Some(format!(
                        "{at} has yet to take the role '{}' at the {}",
                        wanted.1.name(),
                        self.side
                    )));
                }
            }
        }
        Ok(None)
    }
}
