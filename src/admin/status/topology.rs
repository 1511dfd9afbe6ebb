//! Builds the part of the status that comes from the metadata and the cluster's health, without any
//! node's stats.

use corelog_base::{NodeId, TimestampMs};
use corelog_broker::{ClusterHealth, NodeHealth};
use corelog_cluster::{MetadataImage, MoveReason, NodeState, is_internal};
use corelog_metrics::{
    ClusterOverview, FindingSummary, NodeOverview, ReassignmentOverview, Severity, StatusFinding,
    TopicOverview,
};

/// Builds a status with the cluster's nodes, topics and reassignments. Its stats are still empty.
pub(super) fn topology_status(
    local_node: NodeId,
    now: TimestampMs,
    image: &MetadataImage,
    health: &ClusterHealth,
) -> ClusterOverview {
    let topics = image.topics().map(|topic| TopicOverview {
        name: topic.name.clone(),
        is_internal: is_internal(&topic.name),
        partitions: topic.partition_count(),
        replicas: topic.replication_factor(),
        ..TopicOverview::default()
    });

    let moves = image.moves().map(|(topic, partition, reassignment)| ReassignmentOverview {
        topic: topic.name.clone(),
        partition: partition.index.0,
        from: partition.replicas.iter().map(|replica| replica.node.0).collect(),
        to: reassignment.target.iter().map(|replica| replica.node.0).collect(),
        reason: match reassignment.reason {
            MoveReason::Requested => "requested",
            MoveReason::Drain => "drain",
            MoveReason::MissingReplicas => "replicas",
            MoveReason::Balance => "balance",
        }
        .to_owned(),
    });

    ClusterOverview {
        now_ms: now.0,
        answered_by: local_node.0,
        cluster_id: image.cluster_id().map(|id| id.to_string()),
        is_upgrade_finalized: true,
        partitions: health.partition_count,
        offline: health.leaderless,
        under_replicated: health.under_replicated,
        nodes: health.nodes.iter().map(|node| node_status(image, node)).collect(),
        topics: topics.collect(),
        moves: moves.collect(),
        ..ClusterOverview::default()
    }
}

/// Builds a node's entry in the status, without its stats.
fn node_status(image: &MetadataImage, health: &NodeHealth) -> NodeOverview {
    let registration = &health.node;
    NodeOverview {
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
        leads: health.leader_count,
        replicas: health.replica_count,
        ..NodeOverview::default()
    }
}

/// Converts a summary of health findings for the status, which names only the first partition.
pub(super) fn status_finding(summary: FindingSummary) -> StatusFinding {
    let first_partition = summary.partitions.into_iter().next();
    StatusFinding {
        kind: summary.kind,
        is_problem: summary.severity == Severity::Problem,
        node: summary.node.map(|node| node.0),
        partition: first_partition.map(|(topic, index)| (topic, index.0)),
        partition_count: summary.partition_count,
        message: summary.message,
        command: summary.command,
    }
}
