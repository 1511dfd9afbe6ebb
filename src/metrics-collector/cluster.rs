//! The metrics of the cluster and of the other nodes.

use corelog_base::NodeId;
use corelog_broker::sample::{self, ClusterSample, ElectionReason};
use corelog_cluster::MoveReason;
use corelog_metrics::{ClusterMetrics, DegradedPartitionCounts, NamedCount, PeerMetrics};

use super::sampling::IntervalSample;

/// The metric label of each reason for an election.
const ELECTION_REASON_LABELS: [(ElectionReason, &str); 4] = [
    (ElectionReason::Start, "start"),
    (ElectionReason::Transfer, "transfer"),
    (ElectionReason::LeaderLost, "leader_lost"),
    (ElectionReason::Timeout, "timeout"),
];

/// The metric label of each reason for a reassignment.
const MOVE_REASON_LABELS: [(MoveReason, &str); 4] = [
    (MoveReason::Requested, "requested"),
    (MoveReason::Drain, "drain"),
    (MoveReason::MissingReplicas, "replicas"),
    (MoveReason::Balance, "balance"),
];

/// Converts the broker's counts of degraded partitions to the type of `corelog_metrics`.
pub(super) fn degraded_counts(counts: &sample::DegradedPartitions) -> DegradedPartitionCounts {
    DegradedPartitionCounts {
        offline: counts.offline,
        under_replicated: counts.under_replicated,
        below_min_isr: counts.below_min_isr,
    }
}

/// Computes the cluster's size, controller, degraded partitions, elections and reassignments.
pub(super) fn cluster_metrics(cluster: &ClusterSample, cores: &[IntervalSample]) -> ClusterMetrics {
    let image = &cluster.image;
    let elections = ELECTION_REASON_LABELS.map(|(reason, name)| {
        let won = cores.iter().filter_map(|core| core.broker.elections.get(&reason));
        let name = name.to_owned();
        let count = won.sum();
        NamedCount { name, count }
    });
    let moving = MOVE_REASON_LABELS.map(|(reason, name)| NamedCount {
        name: name.to_owned(),
        count: image.moves().filter(|(.., reassignment)| reassignment.reason == reason).count()
            as u64,
    });

    let mut total = DegradedPartitionCounts::default();
    for topic in cluster.degraded.values() {
        total += degraded_counts(topic);
    }
    // Like `cluster health`, count at least one if the metadata is under-replicated.
    let count_min = u32::from(cluster.is_metadata_under_replicated && total.offline == 0);
    total.under_replicated = total.under_replicated.max(count_min);

    ClusterMetrics {
        nodes: u32::try_from(image.nodes().count()).unwrap_or(u32::MAX),
        controller: cluster.controller.map(|node| node.0),
        has_quorum: cluster.has_quorum,
        partitions: u32::try_from(image.partition_count()).unwrap_or(u32::MAX),
        leader_partitions: cluster.leader_count,
        degraded: total,
        elections: elections.into(),
        moving: moving.into(),
    }
}

/// Computes the reachability and the replication lag of each other node.
pub(super) fn peer_metrics(
    local_node: NodeId,
    cluster: &ClusterSample,
    cores: &[IntervalSample],
) -> Vec<PeerMetrics> {
    let nodes = cluster.image.nodes().map(|node| node.id);
    let peers = nodes.filter(|node| *node != local_node).map(|node| {
        let lags = || cores.iter().filter_map(|core| core.broker.follower_lags.get(&node));
        let time = lags().map(|lag| lag.time).max().unwrap_or_default();
        PeerMetrics {
            node: node.0,
            is_reachable: !cluster.unreachable.contains_key(&node),
            lag_bytes: lags().map(|lag| lag.bytes).sum(),
            lag_seconds: time.as_secs_f64(),
            out_of_sync: cluster.out_of_sync.get(&node).copied().unwrap_or(0),
            is_repair_yielding: lags().any(|lag| lag.is_yielding),
        }
    });
    peers.collect()
}
