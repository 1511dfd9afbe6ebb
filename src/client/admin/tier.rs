//! Sets, claims and describes a cluster's tiered storage. Only corelog has these requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{BucketLocation, LeaderEpoch, NodeId, Offset, PartitionIndex};
use corelog_metrics::{TierHealth, TieredTopicMetrics};
use corelog_wire::kafka::{
    AlterTierRequest, AlterTierResponse, DescribeTierPartition, DescribeTierRequest,
    DescribeTierResponse, TierLocationData,
};

use crate::error::check_code;
use crate::protocol::ANY_VERSION;
use crate::{Client, Error, ErrorKind, TopicFilter};

/// How long a node may take for the requests to the bucket that a change needs. It exceeds the
/// five minutes after which a node ends its probe, so that the node can report the cause.
const BUCKET_WAIT_MAX: Duration = Duration::from_secs(420);

/// The state of a cluster's tiered storage, merged from the responses of its nodes.
#[derive(Clone, Default, Debug)]
pub struct TierDescription {
    /// The cluster's bucket, or `None` before [`Client::init_tier`].
    pub location: Option<BucketLocation>,
    pub nodes: BTreeMap<NodeId, TierNodeInfo>,
    /// The nodes that the metadata lists, and that did not respond.
    pub failed_nodes: Vec<(NodeId, Error)>,
    pub topics: BTreeMap<String, TieredTopicInfo>,
    /// The directories in the bucket that belong to no topic.
    pub unknown_prefixes: BTreeSet<String>,
}

/// One node's access to the bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TierNodeInfo {
    pub is_read_only: bool,
    /// `unchecked`, `probation`, `owner` or `disputed`. Only an owner deletes objects.
    pub ownership: String,
    /// The node's problems and their remedies. Empty if it has none.
    pub message: String,
}

/// The partitions of a tiered topic whose leaders have responded.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct TieredTopicInfo {
    pub partitions: BTreeMap<PartitionIndex, TieredPartitionInfo>,
    /// The number of partitions that should have been reported.
    partition_count: u32,
}

/// The offsets, sizes and state of a tiered partition at its leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TieredPartitionInfo {
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    /// The first offset that clients can read.
    pub start: Offset,
    /// The first offset on the leader's disk.
    pub local_start: Offset,
    /// The offset after the last uploaded record.
    pub uploaded_end: Offset,
    pub high_watermark: Offset,
    /// The size of the leftover objects that the last audit has found.
    pub leftover_bytes: u64,
    /// The state, sizes and lag of this partition alone, without the topic's name.
    pub metrics: TieredTopicMetrics,
    /// The partition's problems and their remedies. Empty if it has none.
    pub message: String,
}

impl Client {
    /// Has one node probe `location`, and makes it the cluster's bucket. It is safe to repeat.
    ///
    /// # Errors
    /// `Unsupported` from Kafka. The broker's refusal if the bucket fails, or its prefix is in use.
    pub async fn init_tier(&self, location: &BucketLocation) -> Result<(), Error> {
        let request = AlterTierRequest {
            operation: AlterTierRequest::INIT,
            location: TierLocationData::from_location(location),
        };
        self.alter_tier(&request, "set up tiered storage").await.map(drop)
    }

    /// Deletes the owner tokens of other clusters from the bucket, and returns their number.
    ///
    /// # Errors
    /// As [`Client::init_tier`], or if the cluster has no bucket.
    pub async fn claim_tier(&self) -> Result<u32, Error> {
        let request = AlterTierRequest { operation: AlterTierRequest::CLAIM, ..Default::default() };
        self.alter_tier(&request, "claim the prefix").await
    }

    /// Requests the state of tiered storage from each node once. An empty `topics` selects all.
    ///
    /// # Errors
    /// If no node responds, or one refuses the request or doesn't support it.
    pub async fn describe_tier(&self, topics: &[&str]) -> Result<TierDescription, Error> {
        let request = DescribeTierRequest { topics: topics.to_vec().into() };

        let mut description = TierDescription::default();
        for node in self.metadata(TopicFilter::None).await?.brokers.into_keys() {
            let reply = self.call_node(node, ANY_VERSION, &request, Duration::ZERO).await;
            match reply.and_then(|reply| description.add_response(node, &reply.decode()?)) {
                Ok(()) => {}
                Err(error) if error.is_retriable() => description.failed_nodes.push((node, error)),
                Err(error) => return Err(explain_unsupported(error)),
            }
        }

        match description.failed_nodes.first() {
            Some((_, error)) if description.nodes.is_empty() => Err(error.clone()),
            _ => Ok(description),
        }
    }

    /// Sends AlterTier with retries, and returns the number of deleted tokens.
    async fn alter_tier(&self, request: &AlterTierRequest<'_>, action: &str) -> Result<u32, Error> {
        let attempt = || async {
            let reply = self.call_controller(request, BUCKET_WAIT_MAX).await?;
            let response: AlterTierResponse<'_> = reply.decode()?;
            check_code(response.error_code, response.error_message, || action.to_owned())?;
            Ok(response.deleted_token_count)
        };
        self.with_retries(attempt).await.map_err(explain_unsupported)
    }
}

impl TierDescription {
    /// Adds one node's response. If two nodes claim a partition, the later epoch wins.
    fn add_response(
        &mut self,
        node: NodeId,
        response: &DescribeTierResponse<'_>,
    ) -> Result<(), Error> {
        check_code(response.error_code, response.error_message, || {
            "describe tiered storage".to_owned()
        })?;

        self.location = self.location.take().or(response.location.to_location());
        self.unknown_prefixes.extend(response.unknown_prefixes.iter().map(str::to_owned));
        let node_info = TierNodeInfo {
            is_read_only: response.is_read_only,
            ownership: response.ownership.to_owned(),
            message: response.message.to_owned(),
        };
        self.nodes.insert(node, node_info);

        for topic in response.topics.iter() {
            let merged = self.topics.entry(topic.name.to_owned()).or_default();
            merged.partition_count = merged.partition_count.max(topic.partition_count);
            for partition in topic.partitions.iter() {
                let index = PartitionIndex(partition.partition_index);
                let known = merged.partitions.get(&index);
                if known.is_none_or(|known| known.leader_epoch.0 < partition.leader_epoch) {
                    merged.partitions.insert(index, partition_from_wire(node, &partition));
                }
            }
        }

        Ok(())
    }
}

impl TieredTopicInfo {
    /// Returns the partitions that no responding node leads.
    pub fn offline(&self) -> impl Iterator<Item = PartitionIndex> {
        let all = (0..i32::MAX).take(self.partition_count as usize).map(PartitionIndex);
        all.filter(|index| !self.partitions.contains_key(index))
    }

    /// Returns the sums and the worst state of the reported partitions. The state is `Unknown`
    /// instead of `Ok` if a partition is offline.
    pub fn total(&self) -> TieredTopicMetrics {
        let mut total = TieredTopicMetrics::default();
        for partition in self.partitions.values() {
            total.merge(&partition.metrics);
        }

        if total.state == TierHealth::Ok && self.offline().next().is_some() {
            total.state = TierHealth::Unknown;
        }
        total
    }
}

fn partition_from_wire(
    leader: NodeId,
    partition: &DescribeTierPartition<'_>,
) -> TieredPartitionInfo {
    let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
    TieredPartitionInfo {
        leader,
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        start: Offset(partition.start_offset),
        local_start: Offset(partition.local_start_offset),
        uploaded_end: Offset(partition.uploaded_end_offset),
        high_watermark: Offset(partition.end_offset),
        leftover_bytes: unsigned(partition.leftover_bytes),
        metrics: TieredTopicMetrics {
            topic: String::new(),
            partitions: 1,
            state: TierHealth::from_name(partition.state),
            local_bytes: unsigned(partition.local_bytes),
            remote_bytes: unsigned(partition.remote_bytes),
            pending_bytes: unsigned(partition.pending_bytes),
            pending_seconds: unsigned(partition.pending_seconds),
        },
        message: partition.message.to_owned(),
    }
}

/// Replaces the error about a missing API with one that names the causes and their remedies.
pub(super) fn explain_unsupported(error: Error) -> Error {
    if error.kind != ErrorKind::Unsupported {
        return error;
    }
    let message = "this needs a current version of corelog. \
                   Apache Kafka sets up its tiered storage in server.properties";
    Error::new(ErrorKind::Unsupported, message)
}

#[cfg(test)]
mod tests {
    use corelog_wire::kafka::DescribeTierTopic;

    use super::*;
    use crate::testing::{leaderless_broker, never_times_out};

    #[tokio::test]
    async fn a_broker_without_the_apis_is_explained() {
        let addresses = [leaderless_broker().await];
        let client = Client::connect(&addresses, never_times_out()).await.unwrap();

        let errors =
            [client.claim_tier().await.unwrap_err(), client.describe_tier(&[]).await.unwrap_err()];
        for error in errors {
            assert!(error.context.contains("Apache Kafka sets up"), "{error}");
        }
    }

    #[test]
    fn the_latest_leader_counts_and_an_offline_partition_is_not_ok() {
        let mut description = TierDescription::default();
        for (node, leader_epoch) in [(1, 4), (2, 5), (3, 3)] {
            let partition = DescribeTierPartition {
                leader_epoch,
                remote_bytes: 100,
                state: "ok",
                ..Default::default()
            };
            let topic = DescribeTierTopic {
                name: "orders",
                partition_count: 2,
                partitions: vec![partition].into(),
            };
            let response =
                DescribeTierResponse { topics: vec![topic].into(), ..Default::default() };
            description.add_response(NodeId(node), &response).unwrap();
        }

        let topic = &description.topics["orders"];
        assert_eq!(topic.partitions[&PartitionIndex(0)].leader, NodeId(2));
        assert!(topic.offline().eq([PartitionIndex(1)]));
        let total = topic.total();
        assert_eq!((total.state, total.remote_bytes), (TierHealth::Unknown, 100));
    }
}
