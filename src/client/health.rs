//! How the cluster is.

use corelog_base::{NodeId, TimestampMs};
use corelog_wire::kafka::{ClusterFinding, DescribeClusterRequest, DescribeClusterResponse};

use crate::backoff::Backoff;
use crate::error::check;
use crate::{Client, Error, Kind, TopicFilter};

/// Whether partitions have their leaders and replicas, as the broker that was asked sees it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterHealth {
    pub nodes: Vec<NodeHealth>,
    /// The nodes that take partitions, because nobody has drained them. Empty where brokers don't tell.
    pub active: Vec<NodeId>,
    pub partitions: u32,
    /// Partitions that nobody leads.
    pub leaderless: u32,
    /// Partitions of which a replica is out of sync, cannot be reached, or is still being built.
    pub under_replicated: u32,
    /// The first of the partitions that lack something.
    pub lacking: Vec<LackingPartition>,
    /// The time by the broker's clock, by which it says since when something is so. None where brokers don't tell.
    pub now: Option<TimestampMs>,
    /// What nodes have found that makes the cluster unhealthy. Brokers before 0.2.0 don't tell.
    pub problems: Vec<Finding>,
    /// What they have found that doesn't.
    pub warnings: Vec<Finding>,
    /// Whether the broker calls the cluster healthy. Brokers before 0.2.0 and Apache Kafka don't tell.
    pub verdict: Option<bool>,
}

/// One reason why something would pause while a node is stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StopObstacle {
    pub message: String,
    /// Waiting doesn't end it: the replicas are too few to do without any one.
    pub is_by_design: bool,
}

/// A problem or a warning. Those of one kind that a node has about partitions are one finding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub kind: String,
    /// None if it is about the cluster.
    pub node: Option<NodeId>,
    /// The first ones, by topic and index. The message and the command are those of the very first.
    pub partitions: Vec<(String, i32)>,
    /// Of all, also those that are not named.
    pub partition_count: u32,
    pub message: String,
    /// The command that ends it.
    pub command: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeHealth {
    pub node: NodeId,
    pub is_reachable: bool,
    /// Since when that is so; none if it has always been, or where brokers don't tell.
    pub since: Option<TimestampMs>,
    /// Partitions that it leads.
    pub leads: u32,
    /// Replicas that it has.
    pub holds: u32,
    /// None where brokers don't tell.
    pub cores: Option<u32>,
}

/// A partition that lacks a leader or a replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LackingPartition {
    pub topic: String,
    pub partition: i32,
    pub leader: Option<NodeId>,
    pub copies: u32,
    pub behind: Vec<LackingCopy>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LackingCopy {
    pub node: NodeId,
    pub since: Option<TimestampMs>,
    /// It has lost records that it had acknowledged.
    pub has_forgotten: bool,
}

impl ClusterHealth {
    /// Every partition has a leader and all its replicas, every node can be reached, and none has found a problem.
    pub fn is_healthy(&self) -> bool {
        let reachable = self.nodes.iter().all(|node| node.is_reachable);
        let lacks = self.leaderless > 0 || self.under_replicated > 0;
        self.verdict
            .unwrap_or(!lacks && reachable && self.problems.is_empty())
    }

    pub(crate) fn of(response: &DescribeClusterResponse<'_>) -> Self {
        let told = &response.corelog_health;
        let now_ms = response.corelog_now_ms;
        let findings = || response.corelog_findings.iter();
        let time = |ms: i64| Some(TimestampMs(ms)).filter(|time| time.0 >= 0);
        let nodes = told.nodes.iter().map(|node| NodeHealth {
            node: NodeId(node.node_id),
            is_reachable: node.is_reachable,
            since: time(node.since_ms),
            leads: count(node.leads),
            holds: count(node.holds),
            cores: Some(count(node.cores)),
        });
        let lacking = told.lacking.iter().map(|partition| LackingPartition {
            topic: partition.topic.to_owned(),
            partition: partition.partition_index,
            leader: Some(NodeId(partition.leader_id)).filter(|node| node.0 >= 0),
            copies: count(partition.copies),
            behind: partition
                .behind
                .iter()
                .map(|copy| LackingCopy {
                    node: NodeId(copy.node_id),
                    since: time(copy.since_ms),
                    has_forgotten: copy.has_forgotten,
                })
                .collect(),
        });
        let active = told.nodes.iter().filter(|node| node.is_active);
        Self {
            verdict: response.verdict(),
            nodes: nodes.collect(),
            active: active.map(|node| NodeId(node.node_id)).collect(),
            partitions: count(told.partitions),
            leaderless: count(told.leaderless),
            under_replicated: count(told.under_replicated),
            lacking: lacking.collect(),
            now: Some(TimestampMs(now_ms)).filter(|now| now.0 > 0),
            problems: findings()
                .filter(|f| f.is_problem)
                .map(|f| finding(&f))
                .collect(),
            warnings: findings()
                .filter(|f| !f.is_problem)
                .map(|f| finding(&f))
                .collect(),
        }
    }
}

fn finding(told: &ClusterFinding<'_>) -> Finding {
    let partitions = told.partitions.iter();
    let partitions = partitions.map(|p| (p.topic.to_owned(), p.partition_index));
    Finding {
        kind: told.kind.to_owned(),
        node: Some(NodeId(told.node_id)).filter(|node| node.0 >= 0),
        partitions: partitions.collect(),
        partition_count: count(told.partition_count),
        message: told.message.to_owned(),
        command: (!told.command.is_empty()).then(|| told.command.to_owned()),
    }
}

fn count(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(0)
}

impl Client {
    /// How the cluster is. Brokers that are not corelog's are asked by their metadata, which tells no
    /// times and only nodes that are there.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn health(&self) -> Result<ClusterHealth, Error> {
        let (_, health) = self.describe_health().await?;
        Ok(health)
    }

    /// What stands against stopping a node, by what all nodes say now; empty if nothing does. None if the broker can't
    /// say: it is not corelog's, it doesn't know the node, or some node runs a version before 0.2.0.
    ///
    /// # Errors
    /// If no broker answers.
    pub async fn stop_obstacles(&self, node: NodeId) -> Result<Option<Vec<StopObstacle>>, Error> {
        let mut backoff = Backoff::new(self);
        loop {
            match self.stop_obstacles_once(node).await {
                Err(error) if error.kind == Kind::Unsupported => return Ok(None),
                Err(error) => self.recover(&mut backoff, error).await?,
                obstacles => return obstacles,
            }
        }
    }

    async fn stop_obstacles_once(&self, node: NodeId) -> Result<Option<Vec<StopObstacle>>, Error> {
        let request = DescribeClusterRequest {
            corelog_may_stop: node.0,
            ..Default::default()
        };
        let reply = self.call_any(&request).await?;
        let response: DescribeClusterResponse<'_> = reply.read()?;
        check(response.error_code, response.error_message, || {
            format!("ask whether node {node} may stop")
        })?;
        let obstacles = response.corelog_obstacles.iter().map(|told| StopObstacle {
            message: told.message.to_owned(),
            is_by_design: told.is_by_design,
        });
        Ok(response.verdict().map(|_| obstacles.collect()))
    }

    pub(crate) async fn health_of_metadata(&self) -> Result<ClusterHealth, Error> {
        let metadata = self.metadata(TopicFilter::All).await?;
        let mut health = ClusterHealth::default();
        let nodes = metadata.brokers.keys().map(|node| NodeHealth {
            node: *node,
            is_reachable: true,
            since: None,
            leads: 0,
            holds: 0,
            cores: None,
        });
        health.nodes = nodes.collect();
        for (name, topic) in &metadata.topics {
            for (partition, found) in &topic.partitions {
                health.partitions += 1;
                for node in &mut health.nodes {
                    node.leads += u32::from(found.leader == Some(node.node));
                    node.holds += u32::from(found.replicas.contains(&node.node));
                }
                let behind = found.replicas.iter();
                let behind = behind.filter(|node| !found.in_sync.contains(node));
                let behind = behind.map(|node| LackingCopy {
                    node: *node,
                    since: None,
                    has_forgotten: false,
                });
                let behind: Vec<LackingCopy> = behind.collect();
                health.leaderless += u32::from(found.leader.is_none());
                health.under_replicated += u32::from(!behind.is_empty());
                if found.leader.is_none() || !behind.is_empty() {
                    health.lacking.push(LackingPartition {
                        topic: name.clone(),
                        partition: partition.0,
                        leader: found.leader,
                        copies: u32::try_from(found.replicas.len()).unwrap_or(u32::MAX),
                        behind,
                    });
                }
            }
        }
        Ok(health)
    }
}
