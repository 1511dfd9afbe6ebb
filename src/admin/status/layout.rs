//! The part of a status that needs no figures: what the metadata and the health say.

use corelog_base::{NodeId, TimestampMs};
use corelog_broker::{ClusterHealth, NodeHealth, Severity, Summary};
use corelog_cluster::{Image, LEVEL_OF_SAFETY_RULES, MoveReason, NodeState, is_internal};
use corelog_metrics::{Finding, Move, Node, Status, Topic};

pub(super) fn layout(
    own: NodeId,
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
    let moves = image.moves().map(|(topic, partition, moving)| Move {
        topic: topic.name.clone(),
        partition: partition.index.0,
        from: partition.replicas.iter().map(|one| one.node.0).collect(),
        to: moving.target.iter().map(|one| one.node.0).collect(),
        reason: match moving.reason {
            MoveReason::Asked => "requested",
            MoveReason::Drain => "drain",
            MoveReason::Replicas => "replicas",
            MoveReason::Balance => "balance",
        }
        .to_owned(),
    });
    Status {
        now_ms: now.0,
        answered_by: own.0,
        cluster_id: image.cluster_id().map(|id| id.to_string()),
        is_upgrade_finalized: image.level() >= LEVEL_OF_SAFETY_RULES,
        partitions: health.partitions,
        offline: health.leaderless,
        under_replicated: health.under_replicated,
        nodes: health.nodes.iter().map(|one| node(image, one)).collect(),
        topics: topics.collect(),
        moves: moves.collect(),
        ..Status::default()
    }
}

fn node(image: &Image, health: &NodeHealth) -> Node {
    let known = &health.node;
    Node {
        id: known.id.0,
        address: if known.host.contains(':') {
            format!("[{}]:{}", known.host, known.port)
        } else {
            format!("{}:{}", known.host, known.port)
        },
        rack: known.rack.clone(),
        is_voter: image.voters().iter().any(|voter| voter.node == known.id),
        is_draining: known.state != NodeState::Active,
        is_reachable: health.is_reachable,
        since_ms: health.since.map(|since| since.0),
        leads: health.leads,
        replicas: health.holds,
        ..Node::default()
    }
}

pub(super) fn finding(summary: Summary) -> Finding {
    let first = summary.partitions.into_iter().next();
    Finding {
        kind: summary.kind,
        is_problem: summary.severity == Severity::Problem,
        node: summary.node.map(|node| node.0),
        partition: first.map(|(topic, index)| (topic, index.0)),
        partition_count: summary.partition_count,
        message: summary.why,
        command: summary.command,
    }
}
