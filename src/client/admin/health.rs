//! The cluster's health, and whether a node may be stopped.

use std::collections::BTreeSet;

use corelog_base::{NodeId, TimestampMs};
use corelog_wire::kafka::{ClusterFinding, DescribeClusterRequest, DescribeClusterResponse};

use crate::error::check_code;
use crate::routing::backoff::Backoff;
use crate::{Client, ClusterInfo, Error, ErrorKind, Metadata};

/// The health of the cluster's nodes and partitions, as one broker reports it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterHealth {
    pub nodes: Vec<NodeHealth>,
    /// The nodes that accept partitions because they are not drained. Empty if not reported.
    pub active_nodes: Vec<NodeId>,
    /// The number of partitions in the cluster.
    pub partitions: u32,
    /// The number of partitions without a leader.
    pub leaderless: u32,
    /// The number of partitions with a replica that is out of sync, unreachable, or still being
    /// built. Offline partitions are not counted again.
    pub under_replicated: u32,
    /// The offline and under-replicated partitions. The broker may list only the first ones.
    pub unhealthy_partitions: Vec<UnhealthyPartitionInfo>,
    /// The broker's current time, for comparison with the `since` fields. `None` if not reported.
    pub now: Option<TimestampMs>,
    /// The findings that make the cluster unhealthy.
    pub problems: Vec<Finding>,
    /// The findings that don't make the cluster unhealthy.
    pub warnings: Vec<Finding>,
    /// Whether the broker rates the cluster as healthy. `None` from Apache Kafka.
    pub verdict: Option<bool>,
}

/// One reason why stopping a node would make something unavailable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StopObstacle {
    pub message: String,
    /// Whether waiting cannot remove the obstacle, because there are too few replicas to spare one.
    pub is_by_design: bool,
}

/// A problem or warning in the cluster's health. A node combines its partitions with the same kind
/// of problem into one finding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The identifier of the kind of finding, such as `controller_quorum_lost`.
    pub kind: String,
    /// The affected node, or `None` if the finding concerns the whole cluster.
    pub node: Option<NodeId>,
    /// The first affected partitions, as topic and index. `message` and `command` refer to the very
    /// first.
    pub partitions: Vec<(String, i32)>,
    /// The number of affected partitions, including those that `partitions` omits.
    pub partition_count: u32,
    pub message: String,
    /// The command that resolves the finding.
    pub command: Option<String>,
}

/// One node's reachability, and its share of the partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeHealth {
    pub node: NodeId,
    pub is_reachable: bool,
    /// The time at which `is_reachable` last changed. `None` if it never has, or if not reported.
    pub since: Option<TimestampMs>,
    /// The number of partitions that the node leads.
    pub leader_count: u32,
    /// The number of replicas on the node.
    pub replica_count: u32,
    /// The node's number of cores, or `None` if not reported.
    pub cores: Option<u32>,
}

/// A partition that is offline or under-replicated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnhealthyPartitionInfo {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<NodeId>,
    /// The number of assigned replicas, whether in sync or not.
    pub replica_count: u32,
    pub out_of_sync: Vec<OutOfSyncReplicaInfo>,
}

/// A replica that is not in its partition's ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OutOfSyncReplicaInfo {
    pub node: NodeId,
    /// The time since which the replica is out of sync, if reported.
    pub since: Option<TimestampMs>,
    /// Whether the replica has lost records that it had acknowledged.
    pub has_lost_state: bool,
}

impl ClusterHealth {
    /// Returns whether every partition has a leader and all its replicas, every node is reachable,
    /// and no problem was found. The broker's own verdict takes precedence.
    pub fn is_healthy(&self) -> bool {
        let all_reachable = self.nodes.iter().all(|node| node.is_reachable);
        let is_degraded = self.leaderless > 0 || self.under_replicated > 0;
        self.verdict.unwrap_or(!is_degraded && all_reachable && self.problems.is_empty())
    }

    /// Derives the health from the metadata of all topics, for brokers that don't report it.
    ///
    /// The metadata omits stopped brokers. Those are known from `info` since Kafka 4.0, and
    /// otherwise only if they have replicas.
    pub(crate) fn from_metadata(metadata: &Metadata, info: &ClusterInfo) -> Self {
        let mut members = BTreeSet::from_iter(metadata.brokers.keys().copied());
        members.extend(info.nodes.iter().map(|node| node.broker.node));
        for topic in metadata.topics.values() {
            let partitions = topic.partitions.values();
            members.extend(partitions.flat_map(|partition| &partition.replicas));
        }

        let nodes = members.into_iter().map(|node| NodeHealth {
            node,
            is_reachable: metadata.brokers.contains_key(&node),
            since: None,
            leader_count: 0,
            replica_count: 0,
            cores: None,
        });
        let mut health = Self { nodes: nodes.collect(), ..Self::default() };

        for (name, topic) in &metadata.topics {
            for (index, partition) in &topic.partitions {
                health.partitions += 1;
                for node in &mut health.nodes {
                    node.leader_count += u32::from(partition.leader == Some(node.node));
                    node.replica_count += u32::from(partition.replicas.contains(&node.node));
                }

                let out_of_sync =
                    partition.replicas.iter().filter(|node| !partition.in_sync.contains(node)).map(
                        |node| OutOfSyncReplicaInfo {
                            node: *node,
                            since: None,
                            has_lost_state: false,
                        },
                    );
                let out_of_sync: Vec<OutOfSyncReplicaInfo> = out_of_sync.collect();

                health.leaderless += u32::from(partition.leader.is_none());
                health.under_replicated +=
                    u32::from(partition.leader.is_some() && !out_of_sync.is_empty());
                if partition.leader.is_none() || !out_of_sync.is_empty() {
                    health.unhealthy_partitions.push(UnhealthyPartitionInfo {
                        topic: name.clone(),
                        partition: index.0,
                        leader: partition.leader,
                        replica_count: u32::try_from(partition.replicas.len()).unwrap_or(u32::MAX),
                        out_of_sync,
                    });
                }
            }
        }

        health
    }

    /// Extracts the health from corelog's fields of a DescribeCluster response.
    pub(crate) fn from_response(response: &DescribeClusterResponse<'_>) -> Self {
        let health = &response.corelog_health;
        let now_ms = response.corelog_now_ms;
        let findings = || response.corelog_findings.iter();
        let to_time = |ms: i64| Some(TimestampMs(ms)).filter(|time| time.0 >= 0);

        let nodes = health.nodes.iter().map(|node| NodeHealth {
            node: NodeId(node.node_id),
            is_reachable: node.is_reachable,
            since: to_time(node.since_ms),
            leader_count: count_from_wire(node.leader_count),
            replica_count: count_from_wire(node.replica_count),
            cores: Some(count_from_wire(node.cores)),
        });

        let unhealthy = health.unhealthy.iter().map(|partition| UnhealthyPartitionInfo {
            topic: partition.topic.to_owned(),
            partition: partition.partition_index,
            leader: Some(NodeId(partition.leader_id)).filter(|node| node.0 >= 0),
            replica_count: count_from_wire(partition.replica_count),
            out_of_sync: partition
                .out_of_sync
                .iter()
                .map(|replica| OutOfSyncReplicaInfo {
                    node: NodeId(replica.node_id),
                    since: to_time(replica.since_ms),
                    has_lost_state: replica.has_lost_state,
                })
                .collect(),
        });

        let active = health.nodes.iter().filter(|node| node.is_active);
        Self {
            verdict: response.verdict(),
            nodes: nodes.collect(),
            active_nodes: active.map(|node| NodeId(node.node_id)).collect(),
            partitions: count_from_wire(health.partitions),
            leaderless: count_from_wire(health.leaderless),
            under_replicated: count_from_wire(health.under_replicated),
            unhealthy_partitions: unhealthy.collect(),
            now: Some(TimestampMs(now_ms)).filter(|now| now.0 > 0),
            problems: findings().filter(|f| f.is_problem).map(|f| finding_from_wire(&f)).collect(),
            warnings: findings().filter(|f| !f.is_problem).map(|f| finding_from_wire(&f)).collect(),
        }
    }
}

/// Converts a finding of a DescribeCluster response to its owned form.
fn finding_from_wire(reported: &ClusterFinding<'_>) -> Finding {
    let partitions = reported.partitions.iter().map(|p| (p.topic.to_owned(), p.partition_index));
    Finding {
        kind: reported.kind.to_owned(),
        node: Some(NodeId(reported.node_id)).filter(|node| node.0 >= 0),
        partitions: partitions.collect(),
        partition_count: count_from_wire(reported.partition_count),
        message: reported.message.to_owned(),
        command: (!reported.command.is_empty()).then(|| reported.command.to_owned()),
    }
}

/// Converts a count to `u32`. A negative one becomes 0.
fn count_from_wire(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

impl Client {
    /// Returns the cluster's health. For other brokers than corelog it is derived from the
    /// metadata, which has no times.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn health(&self) -> Result<ClusterHealth, Error> {
        let (_, health) = self.describe_health().await?;
        Ok(health)
    }

    /// Returns the reasons not to stop `node`, from the current reports of all nodes. An empty list
    /// means that it may stop.
    ///
    /// Returns `None` if the broker cannot decide: it is not corelog, or the node is unknown.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn stop_obstacles(
        &self,
        nodes: &[NodeId],
    ) -> Result<Option<Vec<StopObstacle>>, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.stop_obstacles_once(nodes).await {
                Err(error) if error.kind == ErrorKind::Unsupported => return Ok(None),
                Err(error) => self.prepare_retry(&mut backoff, error).await?,
                obstacles => return obstacles,
            }
        }
    }

    /// Makes one attempt of [`Client::stop_obstacles`].
    async fn stop_obstacles_once(
        &self,
        nodes: &[NodeId],
    ) -> Result<Option<Vec<StopObstacle>>, Error> {
        let request = match nodes {
            [node] => DescribeClusterRequest { corelog_may_stop: node.0, ..Default::default() },
            _ => DescribeClusterRequest {
                corelog_may_stop_all: nodes.iter().map(|node| node.0).collect(),
                ..Default::default()
            },
        };
        let reply = self.call_any_broker(&request).await?;

        let response: DescribeClusterResponse<'_> = reply.decode()?;
        check_code(response.error_code, response.error_message, || {
            format!(
                "check whether node {} may stop",
                Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
            )
        })?;

        let obstacles = response.corelog_obstacles.iter().map(|obstacle| StopObstacle {
            message: obstacle.message.to_owned(),
            is_by_design: obstacle.is_by_design,
        });
        Ok(response.verdict().map(|_| obstacles.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Broker, ClusterNode};

    #[test]
    fn a_broker_that_the_metadata_omits_is_unreachable() {
        let broker =
            |id| Broker { node: NodeId(id), host: "localhost".to_owned(), port: 9092, rack: None };
        let mut metadata = Metadata::default();
        metadata.brokers.insert(NodeId(1), broker(1));
        let info = ClusterInfo {
            cluster_id: None,
            controller: None,
            nodes: vec![ClusterNode { broker: broker(2), fenced: true }],
        };

        let health = ClusterHealth::from_metadata(&metadata, &info);

        let nodes = health.nodes.iter();
        let nodes = Vec::from_iter(nodes.map(|node| (node.node.0, node.is_reachable)));
        assert_eq!(nodes, [(1, true), (2, false)]);
        assert!(!health.is_healthy());
    }
}
