//! Questions to one cluster. Errors name the cluster, and a partition without a leader holds up no other.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{MirrorStanding, Offset};
use corelog_client::{
    Client, Error as ClientError, Isolation, Kind as ClientKind, Metadata, MirroredTopic, OffsetAt,
    TopicFilter, TopicPartition,
};

use crate::Error;

pub(super) type Targets = BTreeMap<String, MirroredTopic>;

#[derive(Clone)]
pub(crate) struct Side {
    pub(crate) client: Client,
    pub(super) name: &'static str,
}

impl Side {
    pub(crate) fn new(client: &Client, name: &'static str) -> Self {
        Self {
            client: client.clone(),
            name,
        }
    }

    pub(crate) fn error(&self, error: ClientError, what: &str) -> Error {
        Error::of(error, format!("{what} at the {}", self.name))
    }

    /// None if the cluster has no roles, as Kafka.
    pub(super) async fn targets(&self) -> Result<Option<Targets>, Error> {
        match self.client.mirrored_topics().await {
            Ok(all) => Ok(Some(
                all.into_iter()
                    .map(|topic| (topic.name.clone(), topic))
                    .collect(),
            )),
            Err(error) if error.kind == ClientKind::Unsupported => Ok(None),
            Err(error) => Err(self.error(error, "list the mirrors")),
        }
    }

    pub(crate) async fn metadata(&self, topics: &[MirroredTopic]) -> Result<Metadata, Error> {
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let metadata = self.client.metadata(TopicFilter::Named(&names)).await;
        metadata.map_err(|error| self.error(error, "describe the topics"))
    }

    /// Leaves out the partitions that are offline, by the latest metadata or by their answer.
    pub(crate) async fn standings(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, MirrorStanding>, Error> {
        let mut found = BTreeMap::new();
        for (at, standing) in self.client.mirror_standings(&self.led(partitions)).await {
            match standing {
                Ok(standing) => found.insert(at, standing),
                Err(error) if error.is_retriable() => continue,
                Err(error) => return Err(self.error(error, "describe the mirrors")),
            };
        }
        Ok(found)
    }

    /// High watermarks. Leaves out the partitions that give none.
    pub(super) async fn ends(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, Offset> {
        self.offsets(partitions, OffsetAt::Latest, Isolation::Uncommitted)
            .await
    }

    /// The log starts of all these partitions.
    pub(super) async fn starts(
        &self,
        partitions: BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let asked = partitions
            .into_iter()
            .map(|at| (at, OffsetAt::Earliest))
            .collect();
        let mut starts = BTreeMap::new();
        for (at, found) in self
            .client
            .list_offsets(asked, Isolation::Uncommitted)
            .await
        {
            let found = found.map_err(|error| self.error(error, "read the log starts"))?;
            starts.insert(at, found.offset.unwrap_or_default());
        }
        Ok(starts)
    }

    /// Leaves out the partitions that give no offset.
    pub(super) async fn offsets(
        &self,
        partitions: &[TopicPartition],
        which: OffsetAt,
        isolation: Isolation,
    ) -> BTreeMap<TopicPartition, Offset> {
        let asked = self
            .led(partitions)
            .into_iter()
            .map(|at| (at, which))
            .collect();
        let found = self.client.list_offsets(asked, isolation).await;
        found
            .into_iter()
            .filter_map(|(at, found)| Some((at, found.ok()?.offset?)))
            .collect()
    }

    fn led(&self, partitions: &[TopicPartition]) -> Vec<TopicPartition> {
        let known = self.client.known();
        let is_led = |at: &&TopicPartition| leader_address(&known, at).is_some();
        partitions.iter().filter(is_led).cloned().collect()
    }
}

pub(crate) fn leader_address(metadata: &Metadata, at: &TopicPartition) -> Option<String> {
    let partition = metadata
        .topics
        .get(&at.topic)?
        .partitions
        .get(&at.partition)?;
    Some(metadata.brokers.get(&partition.leader?)?.address())
}
