//! Takes the metrics samples of a core in short slices. A partition that is added or removed
//! meanwhile shows in the next sample.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId, Offset};
use corelog_coordinator::{PROGRESS_PAGE_STEPS, ProgressCursor};

use super::core::Core;
use super::peers::send_request;
use super::scatter::remote_leader;
use crate::api::{OffsetQuery, PartitionKey};
use crate::remote::{ForwardedRequest, PeerRequest, PeerResponse};
use crate::sample::{ClusterSample, CoreSample, GroupsSample, YieldCounter, survey};
use crate::step::message::{METADATA_CORE, ShardReply};

/// The maximum number of offset requests to remote leaders that a sample has in flight.
const CONCURRENT_REQUESTS_MAX: usize = 32;
/// How long a sample waits for a remote leader's offsets. A slower node is skipped for the rest of
/// the sample.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Takes the sample of a core's replicas and log, and resets its counts. The metadata core adds the
/// state of the cluster.
pub(crate) async fn sample_core(core: &Core) -> CoreSample {
    let (mut sample, groups) = core.shard.with(|shard| shard.begin_sample());
    sample.flushes = core.log.take_flush_times();
    sample.background = core.log.take_work_samples();

    sample.replicas.reserve(groups.len());
    let mut slices = YieldCounter::default();
    for group in groups {
        let steps = core.shard.with(|shard| shard.sample_replica(group, &mut sample));
        slices.step(&core.rt, steps).await;
    }

    if core.rt.core() == METADATA_CORE {
        sample.cluster = Some(sample_cluster(core, &mut slices).await);
    }
    sample
}

/// Samples the state of all nodes and partitions, as this node sees them.
async fn sample_cluster(core: &Core, slices: &mut YieldCounter) -> ClusterSample {
    let image = core.shard.with(|shard| Arc::clone(shard.image()));
    let mut sample = core.view(|view| survey::start_cluster_sample(view, Arc::clone(&image)));

    for topic in image.topics() {
        for partition in topic.partitions() {
            core.view(|view| survey::count_partition(view, topic, partition, &mut sample));
            slices.step(&core.rt, 1).await;
        }
    }

    sample
}

/// Samples the offsets of the consumer and share groups that this core coordinates. For partitions
/// without a local in-sync replica, it requests the log start and end from their leaders.
pub(crate) async fn sample_groups(core: &Core) -> GroupsSample {
    let mut sample = GroupsSample::default();
    let mut slices = YieldCounter::default();

    let mut remote_partitions = BTreeSet::new();
    let hosts: Vec<GroupId> = core.shard.with(|shard| shard.coordinators_mut().hosting_groups());
    for host in hosts {
        let mut next = Some(ProgressCursor::default());
        while let Some(cursor) = next {
            let page = core.shard.with(|shard| shard.coordinator_progress(host, &cursor));

            for row in &page.rows {
                let key = PartitionKey { topic: row.topic, partition: row.partition };
                if core.view(|view| survey::needs_remote_offsets(view, key)) {
                    remote_partitions.insert(key);
                }
            }

            next = page.next;
            sample.pages.push(page.rows);
            slices.step(&core.rt, PROGRESS_PAGE_STEPS).await;
        }
    }

    let mut silent_nodes = BTreeSet::new();
    while !remote_partitions.is_empty() {
        let keys: Vec<PartitionKey> = std::iter::from_fn(|| remote_partitions.pop_first())
            .take(CONCURRENT_REQUESTS_MAX)
            .collect();

        fetch_remote_offsets(
            core,
            &keys,
            PeerRequest::EndOffset,
            &mut silent_nodes,
            &mut sample.remote_high_watermarks,
        )
        .await;
        fetch_remote_offsets(
            core,
            &keys,
            |group| PeerRequest::Forwarded(ForwardedRequest::Offset(group, OffsetQuery::Earliest)),
            &mut silent_nodes,
            &mut sample.remote_log_starts,
        )
        .await;

        slices.step(&core.rt, CONCURRENT_REQUESTS_MAX).await;
    }

    sample
}

/// Requests one offset per partition from its remote leader, and adds the results to `offsets`.
/// Skips `silent_nodes`, and adds to them each node that does not respond.
async fn fetch_remote_offsets(
    core: &Core,
    keys: &[PartitionKey],
    make_request: fn(GroupId) -> PeerRequest,
    silent_nodes: &mut BTreeSet<NodeId>,
    offsets: &mut BTreeMap<PartitionKey, Offset>,
) {
    let deadline = core.rt.now() + RESPONSE_WAIT_MAX;

    // Send all requests before the first response is awaited.
    let mut pending = Vec::new();
    for &key in keys {
        let Some(leader) = remote_leader(core, key) else {
            continue;
        };
        if !core.can_reach(leader.node) || silent_nodes.contains(&leader.node) {
            continue;
        }

        let request = make_request(leader.group);
        if let Some(sent) = send_request(core, leader.node, leader.core, request) {
            pending.push((key, leader.node, sent));
        }
    }

    for (key, node, receiver) in pending {
        let time_left = deadline.since(core.rt.now());
        let reply = core.wait_for_reply(receiver, time_left).await;
        let Ok(ShardReply::Remote(PeerResponse::Offset(lookup))) = reply else {
            silent_nodes.insert(node);
            continue;
        };
        if let Ok(offset) = lookup {
            offsets.insert(key, offset);
        }
    }
}
