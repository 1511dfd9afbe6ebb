//! `corelog cluster may-stop`.
//!
//! The broker gives the verdict. Apache Kafka and corelog before 0.2.0 give none, so there this command judges by the
//! metadata of one broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use corelog_base::{NodeId, TimestampMs};
use corelog_client::{
    Client, ClusterHealth, Metadata, PartitionMetadata, PartitionMove, StopObstacle, TopicFilter,
    TopicPartition,
};
use serde_json::json;

use super::common::{Common, EXIT_REFUSED, Failure, print, print_json};
use super::health::first_named;
use super::start::now;

/// Leaders look at their replicas once a second: so long after a node has come back, they may not have said yet that its
/// replicas are out of sync.
const NEW_MAX: Duration = Duration::from_secs(3);

/// As brokers call the log of their metadata.
const METADATA_NAME: &str = "__cluster_metadata";

/// Say whether a node may be stopped now without harm: exit code 0 if so, 1 if not, 3 if no broker was reached.
#[derive(Args)]
pub(super) struct MayStop {
    /// The node's id: 'corelog cluster info' shows it.
    #[arg(value_name = "NODE")]
    id: i32,
    /// Say yes although partitions pause that can't do without any of their nodes: those with one or two replicas, or
    /// whose min.insync.replicas asks for all. Their other replicas must be in sync.
    #[arg(long)]
    accept_pause: bool,
    #[command(flatten)]
    common: Common,
}

/// What is known of a cluster whose brokers give no verdict.
struct Known {
    health: ClusterHealth,
    metadata: Metadata,
    moves: Vec<PartitionMove>,
    voters: Vec<NodeId>,
    /// By topic: how many replicas must be in sync for acks=all.
    min_in_sync: BTreeMap<String, usize>,
}

/// What would become of a partition without the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Harm {
    OnlyReplica,
    /// Nobody says which of its replicas are in sync, and this one may be needed to elect a leader.
    NoLeader,
    /// So few of its replicas would be in sync: no majority.
    NoQuorum {
        in_sync: usize,
        replicas: usize,
    },
    /// A majority, but fewer than `min.insync.replicas`.
    TooFew {
        in_sync: usize,
        replicas: usize,
        least: usize,
    },
}

impl MayStop {
    pub(super) async fn run(self) -> Result<(), Failure> {
        let node = NodeId(self.id);
        let client = self.common.client().await?;
        let obstacles = match client.stop_obstacles(node).await? {
            Some(obstacles) => obstacles,
            None => Known::obstacles_of(&client, node).await?,
        };
        let could_accept = obstacles.iter().all(|obstacle| obstacle.is_by_design);
        let mut reasons = Vec::new();
        let mut pauses = Vec::new();
        for obstacle in obstacles {
            if obstacle.is_by_design && self.accept_pause {
                pauses.push(obstacle.message)
            } else {
                reasons.push(obstacle.message)
            }
        }
        if self.common.is_json() {
            print_json(&json!({
                "node": node.0,
                "may_stop": reasons.is_empty(),
                "reasons": reasons,
                "pauses": pauses,
            }))?;
        } else if reasons.is_empty() {
            let pauses: String = pauses
                .iter()
                .map(|why| format!("  accepted: {why}\n"))
                .collect();
            print(&format!("yes: node {node} may be stopped\n{pauses}"))?;
        } else {
            let hint = if could_accept {
                "Waiting doesn't change that. Add replicas, or ask with --accept-pause.\n"
            } else {
                ""
            };
            print(&format!("no\n  {}\n{hint}", reasons.join("\n  ")))?;
        }
        if reasons.is_empty() {
            Ok(())
        } else {
            // What forbids it was printed already.
            Err(Failure {
                code: EXIT_REFUSED,
                message: String::new(),
                hint: None,
            })
        }
    }
}

impl Known {
    async fn obstacles_of(client: &Client, node: NodeId) -> Result<Vec<StopObstacle>, Failure> {
        let known = Self::ask(client, node).await?;
        if known.health.nodes.iter().all(|known| known.node != node) {
            return Err(Failure {
                hint: Some("'corelog cluster info' shows the nodes.".to_owned()),
                ..Failure::usage(format!("the cluster has no node {node}"))
            });
        }
        Ok(known.obstacles(node, known.health.now.unwrap_or_else(now)))
    }

    #[cfg(test)]
    fn reasons(&self, node: NodeId, now: TimestampMs) -> Vec<String> {
        let obstacles = self.obstacles(node, now).into_iter();
        obstacles.map(|obstacle| obstacle.message).collect()
    }

    async fn ask(client: &Client, node: NodeId) -> Result<Self, Failure> {
        let moves = client.moves().await?;
        let voters = client.metadata_voters().await?;
        let metadata = client.metadata(TopicFilter::All).await?;
        // Last: a node that has gone since is known to be gone.
        let health = client.health().await?;
        let is_there = |partition: &PartitionMetadata| partition.replicas.contains(&node);
        let topics = metadata.topics.iter();
        let topics = topics.filter(|(_, topic)| topic.partitions.values().any(is_there));
        let topics: Vec<&str> = topics.map(|(name, _)| name.as_str()).collect();
        let settings = client
            .topics_setting(&topics, "min.insync.replicas")
            .await?;
        let settings = settings.into_iter();
        Ok(Self {
            min_in_sync: settings
                .map(|(topic, least)| (topic, least.parse().unwrap_or(1)))
                .collect(),
            health,
            metadata,
            moves,
            voters,
        })
    }

    /// Whether a node would be there after another one has stopped.
    fn is_left(&self, node: NodeId, stopped: NodeId) -> bool {
        let mut nodes = self.health.nodes.iter();
        // Apache Kafka doesn't name those that are gone.
        node != stopped && nodes.any(|known| known.node == node && known.is_reachable)
    }

    /// What forbids to stop the node: a sentence for each kind of harm.
    fn obstacles(&self, node: NodeId, now: TimestampMs) -> Vec<StopObstacle> {
        let passing = |message| StopObstacle {
            message,
            is_by_design: false,
        };
        let mut reasons: Vec<StopObstacle> = self.unsettled(node, now).map(passing).collect();
        reasons.extend(self.metadata_harm(node));
        let mut harmed: BTreeMap<Harm, Vec<String>> = BTreeMap::new();
        let mut replicas = BTreeSet::new();
        for (name, topic) in &self.metadata.topics {
            let least = self.min_in_sync.get(name).copied().unwrap_or(1);
            for (index, partition) in &topic.partitions {
                if !partition.replicas.contains(&node) {
                    continue;
                }
                replicas.insert(TopicPartition::new(name.as_str(), *index));
                if let Some(harm) =
                    Harm::of(partition, least, |replica| self.is_left(replica, node))
                {
                    harmed
                        .entry(harm)
                        .or_default()
                        .push(format!("{name}-{index}"));
                }
            }
        }
        reasons.extend(harmed.iter().map(|(harm, partitions)| StopObstacle {
            message: harm.tell(partitions),
            is_by_design: harm.is_by_design(),
        }));
        let moving = self.moves.iter().filter(|one| {
            let mut nodes = one.adding.iter().chain(&one.removing);
            replicas.contains(&one.partition) || nodes.any(|moving| *moving == node)
        });
        let moving =
            moving.map(|one| format!("{}-{}", one.partition.topic, one.partition.partition));
        let moving: Vec<String> = moving.collect();
        if !moving.is_empty() {
            let names = first_named(&moving, 0);
            reasons.push(passing(format!("still being reassigned: {names}")));
        }
        reasons
    }

    /// Of nodes that were away just now, nobody may have said yet what they lack. Older nodes don't tell the time, and clocks
    /// of machines differ: so a time to come counts only if it is near.
    fn unsettled(&self, node: NodeId, now: TimestampMs) -> impl Iterator<Item = String> {
        let others = self.health.nodes.iter();
        let others = others.filter(move |other| other.node != node && other.is_reachable);
        let new = others.filter(move |other| {
            let since = other.since.map(|since| now.0.abs_diff(since.0));
            since.is_some_and(|ms| Duration::from_millis(ms) < NEW_MAX)
        });
        new.map(|other| {
            let id = other.node;
            format!("node {id} was not heard before just now: ask again in a few seconds")
        })
    }

    fn metadata_harm(&self, node: NodeId) -> Option<StopObstacle> {
        if !self.voters.contains(&node) {
            return None;
        }
        let lacking = self.health.lacking.iter();
        let metadata = lacking.filter(|lacking| lacking.topic == METADATA_NAME);
        let late: Vec<NodeId> = metadata
            .flat_map(|lacking| lacking.behind.iter().map(|replica| replica.node))
            .collect();
        let left = self.voters.iter();
        let left = left.filter(|voter| self.is_left(**voter, node) && !late.contains(voter));
        let left = left.count();
        let all = self.voters.len();
        (left <= all / 2).then(|| {
            let whole = if late.is_empty() {
                ""
            } else {
                " and have all of it"
            };
            let message = format!(
                "the controller quorum would be lost: {left} of {all} voters would be there{whole}"
            );
            let is_by_design = left + 1 == all;
            StopObstacle {
                message,
                is_by_design,
            }
        })
    }
}

impl Harm {
    /// `is_left` says whether a node would be there; `least` is `min.insync.replicas`.
    fn of(
        partition: &PartitionMetadata,
        least: usize,
        is_left: impl Fn(NodeId) -> bool,
    ) -> Option<Self> {
        let replicas = partition.replicas.len();
        let in_sync = partition
            .in_sync
            .iter()
            .filter(|replica| is_left(**replica));
        let in_sync = in_sync.count();
        // The broker asks for no more than there are.
        let least = least.min(replicas);
        match in_sync {
            _ if replicas == 1 => Some(Self::OnlyReplica),
            _ if partition.leader.is_none() => Some(Self::NoLeader),
            _ if in_sync <= replicas / 2 => Some(Self::NoQuorum { in_sync, replicas }),
            _ if in_sync < least => Some(Self::TooFew {
                in_sync,
                replicas,
                least,
            }),
            _ => None,
        }
    }

    /// All other replicas are in sync, so waiting doesn't help.
    fn is_by_design(&self) -> bool {
        match *self {
            Self::OnlyReplica => true,
            Self::NoLeader => false,
            Self::NoQuorum { in_sync, replicas }
            | Self::TooFew {
                in_sync, replicas, ..
            } => in_sync + 1 == replicas,
        }
    }

    fn tell(&self, partitions: &[String]) -> String {
        let names = first_named(partitions, 0);
        match self {
            Self::OnlyReplica => format!("the node has the only replica of {names}"),
            Self::NoLeader => format!(
                "offline: {names}; ask again once there is a leader, or see 'corelog cluster recover'"
            ),
            Self::NoQuorum { in_sync, replicas } => format!(
                "{names} would lose the quorum: {in_sync} of {replicas} replicas would be in sync"
            ),
            Self::TooFew { in_sync, least, .. } => format!(
                "{names} would refuse acks=all: the ISR would have {in_sync}, and \
                 min.insync.replicas is {least}"
            ),
        }
    }
}

#[cfg(test)]
#[path = "may_stop_test.rs"]
mod tests;
