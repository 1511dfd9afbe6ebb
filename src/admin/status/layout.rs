//! Builds the part of the status that comes from the metadata and the cluster's health, without any
//! node's stats.

use corelog_base::{NodeId, TimestampMs};
use corelog_broker::{ClusterHealth, NodeHealth, Severity, Summary};
use corelog_cluster::{Image, LEVEL_OF_SAFETY_RULES, MoveReason, NodeState, is_internal};
use corelog_metrics::{Finding, Move, Node, Status, Topic};

/// Builds a status with the cluster's nodes, topics and reassignments. Its stats are still empty.
pub(super) fn layout/*>topology_status*/(
    local_node: NodeId,
    now: TimestampMs,
    image: &Image,
    health: &ClusterHealth,
) -> Status {
    let topics = image.topics().map(|topic| Topic {
        name: topic.name.clone(),
        is_internal: is_internal(&topic.name),
        partitions: topic.partition_count(),
        replicas: topic.replication(),
        ..Topic::default()
    });
    let moves = image.moves().map(|(topic, partition, reassignment)| Move {
        topic: topic.name.clone(),
        partition: partition.index.0,
        from: partition.replicas.iter().map(|replica| replica.node.0).collect(),
        to: reassignment.target.iter().map(|replica| replica.node.0).collect(),
        reason: match reassignment.reason {
            MoveReason::Asked => "requested",
            MoveReason::Drain => "drain",
            MoveReason::Replicas => "replicas",
            MoveReason::Balance => "balance",
        }
        .to_owned(),
    });
    Status {
        now_ms: now.0,
        answered_by: local_node.0,
        cluster_id: image.cluster_id().map(|id| id.to_string()),
        is_upgrade_finalized: image.level() >= LEVEL_OF_SAFETY_RULES,
        partitions: health.partitions,
        offline: health.leaderless,
        under_replicated: health.under_replicated,
        nodes: health.nodes.iter().map(|health| node(image, health)).collect(),
        topics: topics.collect(),
        moves: moves.collect(),
        ..Status::default()
    }
}

/// Builds a node's entry in the status, without its stats.
fn node/*>node_status*/(image: &Image, health: &NodeHealth) -> Node {
    let registration = &health.node;
    Node {
        id: registration.id.0,
        // An IPv6 address needs brackets.
        address: if registration.host.contains(':') {
            format!("[{}]:{}", registration.host, registration.port)
        } else {
            format!("{}:{}", registration.host, registration.port)
        },
        rack: registration.rack.clone(),
        is_voter: image.voters().iter().any(|voter| voter.node == registration.id),
        is_draining: registration.state != NodeState::Active,
        is_reachable: health.is_reachable,
        since_ms: health.since.map(|since| since.0),
        leads: health.leads,
        replicas: health.holds,
        ..Node::default()
    }
}

/// Converts a summary of health findings for the status, which names only the first partition.
pub(super) fn finding/*>status_finding*/(summary: Summary) -> Finding {
    let first_partition = summary.partitions.into_iter().next();
    Finding {
        kind: summary.kind,
        is_problem: summary.severity == Severity::Problem,
        node: summary.node.map(|node| node.0),
        partition: first_partition.map(|(topic, index)| (topic, index.0)),
        partition_count: summary.partition_count,
        message: summary.why,
        command: summary.command,
    }
}
