//! Single steps of a sample: one look at the nodes, at a partition, or at a group's followers.

use std::collections::BTreeMap;
use std::sync::Arc;

use corelog_base::{CollectTree, GroupId, NodeId};
use corelog_cluster::{Image, Partition, Topic};
use corelog_consensus::Consensus;

use super::data::{ClusterSample, PeerLag};
use crate::api::PartitionKey;
use crate::view::View;

/// Without any partition yet.
pub(crate) fn nodes(view: &View<'_>, image: Arc<Image>) -> ClusterSample {
    let voters: Vec<NodeId> = image.voters().iter().map(|voter| voter.node).collect();
    // The metadata of a single node names no voters.
    let voters = if voters.is_empty() {
        vec![view.node]
    } else {
        voters
    };
    let reached = voters.iter().filter(|voter| view.can_reach(**voter));
    let leadership = view.leadership(GroupId::METADATA);
    let now = view.now();
    let behind = view.status.behind(GroupId::METADATA);
    let lost = view.status.lost();
    ClusterSample {
        controller: view.status.led_by(leadership, &voters),
        has_quorum: 2 * reached.count() > voters.len(),
        is_metadata_under_replicated: behind.iter().any(|one| voters.contains(&one.node)),
        unreachable: lost.map(|(node, at)| (node, now.since(at))).collect_tree(),
        image,
        ..ClusterSample::default()
    }
}

/// Counts a partition by the rules of `cluster health`.
pub(crate) fn partition(
    view: &View<'_>,
    topic: &Topic,
    partition: &Partition,
    sample: &mut ClusterSample,
) {
    let nodes: Vec<NodeId> = partition.replicas.iter().map(|r| r.node).collect();
    let leader = view.status.led_by(view.leadership(partition.group), &nodes);
    let missing = view.status.missing(partition.group, &nodes);
    sample.led += u32::from(leader == Some(view.node));
    for behind in &missing {
        *sample.out_of_sync.entry(behind.node).or_default() += 1;
    }
    let lacks = !missing.is_empty() || view.status.has_few_votes(topic, partition);
    if lacks || leader.is_none() {
        // All replicas are enough, however many the topic asks for.
        let least = nodes
            .len()
            .min(topic.settings().min_insync_replicas as usize);
        let degraded = sample.degraded.entry(topic.id).or_default();
        degraded.offline += u32::from(leader.is_none());
        degraded.under_replicated += u32::from(lacks);
        degraded.below_min_isr += u32::from(nodes.len().saturating_sub(missing.len()) < least);
    }
}

/// Adds what the followers of a group lack, whose log has so many bytes.
pub(crate) fn followers(
    (consensus, now): (&Consensus, corelog_base::Monotonic),
    group: GroupId,
    size_bytes: u64,
    lags: &mut BTreeMap<NodeId, PeerLag>,
) {
    for lag in consensus.lags(group, now) {
        let sum = lags.entry(lag.node).or_default();
        sum.bytes += size_bytes / lag.of_entries.max(1) * lag.entries;
        sum.time = sum.time.max(lag.time);
    }
}

/// Whether only another node can say where a partition ends.
pub(crate) fn ends_elsewhere(view: &View<'_>, key: PartitionKey) -> bool {
    let topic = view.image.topic(key.topic);
    let partition = topic.and_then(|topic| topic.partition(key.partition));
    partition.is_some_and(|partition| {
        let behind = view.status.behind(partition.group);
        !partition.has_replica_on(view.node) || behind.iter().any(|one| one.node == view.node)
    })
}
