//! The figures of the cluster and of the other nodes.

use corelog_base::NodeId;
use corelog_broker::sample::{self, ClusterSample, ElectionReason};
use corelog_cluster::{LEVEL_OF_LONG_REPORTS, MoveReason};
use corelog_metrics::{ClusterFigures, Count, Degraded, PeerFigures};

use super::sampling::Interval;

const ELECTIONS: [(ElectionReason, &str); 4] = [
    (ElectionReason::Start, "start"),
    (ElectionReason::Transfer, "transfer"),
    (ElectionReason::LeaderLost, "leader_lost"),
    (ElectionReason::Timeout, "timeout"),
];

const MOVES: [(MoveReason, &str); 4] = [
    (MoveReason::Asked, "requested"),
    (MoveReason::Drain, "drain"),
    (MoveReason::Replicas, "replicas"),
    (MoveReason::Balance, "balance"),
];

pub(super) fn degraded(counted: &sample::Degraded) -> Degraded {
    Degraded {
        offline: counted.offline,
        under_replicated: counted.under_replicated,
        below_min_isr: counted.below_min_isr,
    }
}

pub(super) fn figures(cluster: &ClusterSample, cores: &[Interval]) -> ClusterFigures {
    let image = &cluster.image;
    let elections = ELECTIONS.map(|(reason, name)| {
        let won = cores.iter().filter_map(|c| c.broker.elections.get(&reason));
        let name = name.to_owned();
        let count = won.sum();
        Count { name, count }
    });
    let moving = MOVES.map(|(reason, name)| Count {
        name: name.to_owned(),
        count: image.moves().filter(|(.., m)| m.reason == reason).count() as u64,
    });
    let mut all = Degraded::default();
    for topic in cluster.degraded.values() {
        all += degraded(topic);
    }
    // As `cluster health` counts.
    let least = u32::from(cluster.is_metadata_under_replicated);
    all.under_replicated = all.under_replicated.max(least);
    ClusterFigures {
        nodes: u32::try_from(image.nodes().count()).unwrap_or(u32::MAX),
        controller: cluster.controller.map(|node| node.0),
        has_quorum: cluster.has_quorum,
        partitions: u32::try_from(image.partition_count()).unwrap_or(u32::MAX),
        led: cluster.led,
        degraded: all,
        elections: elections.into(),
        moving: moving.into(),
        reads_long_reports: image.level() >= LEVEL_OF_LONG_REPORTS,
    }
}

pub(super) fn peers(me: NodeId, cluster: &ClusterSample, cores: &[Interval]) -> Vec<PeerFigures> {
    let others = cluster.image.nodes().map(|node| node.id);
    let peers = others.filter(|node| *node != me).map(|node| {
        let lags = || cores.iter().filter_map(|core| core.broker.lags.get(&node));
        let time = lags().map(|lag| lag.time).max().unwrap_or_default();
        PeerFigures {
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
