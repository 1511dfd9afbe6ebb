//! The figures of the cluster and of the other nodes.

use std::time::Duration;

use corelog_base::{Member, NodeId};
use corelog_broker::sample::{self, ClusterSample, ElectionReason};
use corelog_cluster::MoveReason;
use corelog_metrics::{ClusterFigures, Count, Degraded, MoveFigures, PeerFigures};

use super::sampling::Interval;

const MOVES_NAMED_MAX: usize = 100;

const ELECTIONS: [(ElectionReason, &str); 4] = [
    (ElectionReason::Start, "start"),
    (ElectionReason::Transfer, "transfer"),
    (ElectionReason::LeaderLost, "leader_lost"),
    (ElectionReason::Timeout, "timeout"),
];

const MOVES: [MoveReason; 4] = [
    MoveReason::Asked,
    MoveReason::Drain,
    MoveReason::Replicas,
    MoveReason::Balance,
];

fn move_name(reason: MoveReason) -> String {
    let name = match reason {
        MoveReason::Asked => "requested",
        MoveReason::Drain => "drain",
        MoveReason::Replicas => "replicas",
        MoveReason::Balance => "balance",
    };
    name.to_owned()
}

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
        let (name, count) = (name.to_owned(), won.sum());
        Count { name, count }
    });
    let moving = MOVES.map(|reason| Count {
        name: move_name(reason),
        count: image.moves().filter(|(.., m)| m.reason == reason).count() as u64,
    });
    let nodes = |members: &[Member]| members.iter().map(|member| member.node.0).collect();
    let moves = image.moves().take(MOVES_NAMED_MAX);
    let moves = moves.map(|(topic, partition, moving)| MoveFigures {
        topic: topic.name.clone(),
        partition: partition.index.0,
        from: nodes(&partition.replicas),
        to: nodes(&moving.target),
        reason: move_name(moving.reason),
    });
    let mut all = Degraded::default();
    for topic in cluster.degraded.values() {
        all += degraded(topic);
    }
    ClusterFigures {
        nodes: u32::try_from(image.nodes().count()).unwrap_or(u32::MAX),
        controller: cluster.controller.map(|node| node.0),
        has_quorum: cluster.has_quorum,
        partitions: u32::try_from(image.partition_count()).unwrap_or(u32::MAX),
        led: cluster.led,
        degraded: all,
        elections: elections.into(),
        moving: moving.into(),
        moves: moves.collect(),
    }
}

pub(super) fn peers(me: NodeId, cluster: &ClusterSample, cores: &[Interval]) -> Vec<PeerFigures> {
    let others = cluster.image.nodes().map(|node| node.id);
    let peers = others.filter(|node| *node != me).map(|node| {
        let lags = || cores.iter().filter_map(|core| core.broker.lags.get(&node));
        let time = lags().map(|lag| lag.time).max().unwrap_or_default();
        PeerFigures {
            node: node.0,
            unreachable_seconds: cluster.unreachable.get(&node).map(Duration::as_secs_f64),
            lag_bytes: lags().map(|lag| lag.bytes).sum(),
            lag_seconds: time.as_secs_f64(),
            out_of_sync: cluster.out_of_sync.get(&node).copied().unwrap_or(0),
            is_repair_yielding: lags().any(|lag| lag.is_yielding),
        }
    });
    peers.collect()
}
