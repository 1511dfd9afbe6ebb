//! Leaves the result of a comparison with the leaders of one cluster, for `status` and `failover`.

use std::collections::BTreeMap;

use corelog_base::PartitionIndex;
use corelog_client::{
    Connection, Error as ClientError, MirrorAppend, MirroredTopic, TopicFilter, TopicPartition,
};

use super::detail::Detail;
use crate::Error;
use crate::cluster::Cluster;
use crate::groups::leader_address;

/// Keeps a request below about 4 MiB.
const DETAILS_AT_ONCE: usize = 64;

/// The connections over which details are sent.
pub(super) struct Publisher<'a> {
    cluster: Cluster<'a>,
    /// To the leaders of the last round, by address.
    connections: BTreeMap<String, Connection>,
}

impl<'a> Publisher<'a> {
    pub(super) fn new(cluster: Cluster<'a>) -> Self {
        Self {
            cluster,
            connections: BTreeMap::new(),
        }
    }

    /// Sends each detail to the leader of its topic's partition 0.
    pub(super) async fn publish(
        &mut self,
        details: Vec<(&MirroredTopic, Detail)>,
    ) -> Result<(), Error> {
        let cluster = self.cluster;
        let failed = |error| cluster.failed("report the comparison", error);
        let names: Vec<&str> = details
            .iter()
            .map(|(topic, _)| topic.name.as_str())
            .collect();
        let metadata = cluster
            .client
            .metadata(TopicFilter::Named(&names))
            .await
            .map_err(failed)?;
        let mut by_leader: BTreeMap<String, Vec<MirrorAppend>> = BTreeMap::new();
        for (topic, detail) in details {
            let first = TopicPartition::new(&topic.name, PartitionIndex(0));
            if let Some(address) = leader_address(&metadata, &first) {
                by_leader
                    .entry(address)
                    .or_default()
                    .push(part(topic, detail));
            }
        }
        self.connections
            .retain(|address, _| by_leader.contains_key(address));
        let mut outcome = Ok(());
        for (address, parts) in by_leader {
            let sent = self.send(address, &parts).await;
            outcome = outcome.and(sent);
        }
        outcome.map_err(failed)
    }

    async fn send(&mut self, address: String, parts: &[MirrorAppend]) -> Result<(), ClientError> {
        let connection = match self.connections.remove(&address) {
            Some(connection) => connection,
            None => self.cluster.client.open(&address).await?,
        };
        for parts in parts.chunks(DETAILS_AT_ONCE) {
            // A part is refused while its leader or role changes. `status` then shows an old age.
            connection.mirror_append(0, parts).await?;
        }
        self.connections.insert(address, connection);
        Ok(())
    }
}

fn part(topic: &MirroredTopic, detail: Detail) -> MirrorAppend {
    let generation = topic.target.generation;
    MirrorAppend {
        topic: topic.id,
        partition: PartitionIndex(0),
        generation,
        source: topic.target.source,
        batches: Vec::new(),
        log_start: None,
        report: None,
        progress: None,
        detail: Some(
            Detail {
                generation,
                ..detail
            }
            .encode(),
        ),
    }
}
