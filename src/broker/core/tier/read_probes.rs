//! Finds the leaders that can't serve the records which only the bucket has.
//!
//! A failed read, or any other failing request of the node, is only a suspicion. The leader then
//! *probes* the object until that succeeds: it reads one byte, and then repeats the largest failed
//! download. So a problem neither needs a consumer, nor ends because other objects or smaller
//! ranges are readable. A healthy node probes only after an election or an audit.
//!
//! A probe also shows whether a lifecycle rule deletes the object too early. Such a partition is
//! probed again until the rule or the retention changes.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{ColdSort, GroupId, NodeId, Offset};
use corelog_rt::join_all;
use corelog_tier::{ByteRange, ProbeFailure};

use super::leader_polls::with_leader;
use super::owner::has_failed_check;
use crate::core::core::Core;
use crate::core::health::call_all;
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{METADATA_CORE, ReplyTo, ShardReply};
use crate::view::View;

/// The bounds of the time between two rounds. Within them, it equals the commit interval.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(1);
const ROUND_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The most partitions that a core probes at once.
const CONCURRENT_PROBES_MAX: usize = 16;
/// The most other nodes that try to read an object.
const OTHER_NODES_MAX: usize = 3;
const PEER_WAIT_MAX: Duration = Duration::from_secs(5);
/// The bytes that a node reads for another. A leader's read of a footer has the same size.
const PEER_PROBE_BYTES: u64 = 64 << 10;

/// Probes the suspected partitions of this core in rounds, for ever.
pub(super) async fn run(core: Rc<Core>) {
    let failed = &core.tier.reads.failed;
    let commit_interval = core.tier.options.commit_interval();
    let interval = commit_interval.clamp(ROUND_INTERVAL_MIN, ROUND_INTERVAL_MAX);
    loop {
        core.rt.sleep(interval).await;
        probe_new_leaders(&core).await;
        probe_expiring_objects(&core).await;

        // An outage costs few requests per round, and its end clears all partitions in one round.
        for groups in failed.suspects().chunks(CONCURRENT_PROBES_MAX) {
            join_all(groups.iter().map(|group| probe(&core, *group))).await;
            if groups.iter().all(|group| failed.contains(*group)) {
                break;
            }
        }

        if core.tier.client.recent_error().is_some() || has_failed_check(&core).await {
            let unsuspected: Vec<GroupId> = core.view(|view| {
                view.replicas
                    .keys()
                    .copied()
                    .filter(|group| serves_from_bucket(view, *group))
                    .filter(|group| !failed.contains(*group))
                    .take(CONCURRENT_PROBES_MAX)
                    .collect()
            });
            join_all(unsuspected.iter().map(|group| probe(&core, *group))).await;
        }
    }
}

/// Probes the partitions whose new leaders have inherited records that only the bucket has. No
/// leader stores its failed reads for the next.
async fn probe_new_leaders(core: &Rc<Core>) {
    let unprobed: Vec<GroupId> = core.view(|view| {
        let unprobed = view.replicas.iter().filter(|(_, replica)| replica.needs_first_probe());
        unprobed.map(|(group, _)| *group).collect()
    });

    for groups in unprobed.chunks(CONCURRENT_PROBES_MAX) {
        for group in groups {
            with_leader(core, *group, |leader| leader.begin_first_probe());
        }
        join_all(groups.iter().map(|group| probe_oldest_object(core, *group))).await;

        // An outage costs few requests per round.
        let failed = &core.tier.reads.failed;
        if groups.iter().all(|group| failed.contains(*group)) {
            break;
        }
    }
}

/// Probes the partitions whose records a lifecycle rule will delete too early.
async fn probe_expiring_objects(core: &Rc<Core>) {
    let expires_early = |view: &View<'_>, group: &GroupId| {
        view.replicas.get(group).is_some_and(|replica| replica.remote_objects_expire_early())
    };
    let expiring: Vec<GroupId> = core.view(|view| {
        view.replicas.keys().filter(|group| expires_early(view, group)).copied().collect()
    });

    for groups in expiring.chunks(CONCURRENT_PROBES_MAX) {
        join_all(groups.iter().map(|group| probe_oldest_object(core, *group))).await;

        // A rule that stays costs few requests per round.
        if core.view(|view| groups.iter().all(|group| expires_early(view, group))) {
            break;
        }
    }
}

/// Probes a partition's oldest object, which a lifecycle rule archives first.
///
/// A probe follows each planned audit, because a listing doesn't show whether an object is
/// readable.
pub(super) async fn probe_oldest_object(core: &Rc<Core>, group: GroupId) {
    if !core.tier.reads.failed.contains(group) {
        probe(core, group).await;
    }
}

/// Responds to another node whether this one can read an object.
pub(in crate::core) fn probe_for_peer(core: &Rc<Core>, reply_to: ReplyTo, key: String) {
    let task_core = Rc::clone(core);
    core.tier.client.spawn(async move {
        let is_readable = match task_core.bucket() {
            Some(bucket) => bucket.get(&key, ByteRange::Suffix(PEER_PROBE_BYTES)).await.is_ok(),
            None => false,
        };
        task_core.respond_to_peer(reply_to, PeerResponse::ObjectProbed { is_readable });
    });
}

/// Returns whether this core leads the partition, and only the bucket has some of its records.
fn serves_from_bucket(view: &View<'_>, group: GroupId) -> bool {
    view.replicas.get(&group).is_some_and(|replica| {
        let partition = replica.partition();
        partition.leading_epoch().is_some() && partition.visible_start() < partition.local_start()
    })
}

/// Probes a partition where its read has failed, or else at its start, and records the result.
async fn probe(core: &Rc<Core>, group: GroupId) {
    let failed = &core.tier.reads.failed;
    let offset = failed.offset(group).unwrap_or(Offset(0));

    // The others read between two probes. So the end of an outage doesn't look like this node's
    // own fault.
    let other_reader = match failed.last_probe_failure(group) {
        Some(ProbeFailure::SmallRead(key)) => find_other_reader(core, group, &key).await,
        _ => None,
    };

    let outcome = if core.view(|view| serves_from_bucket(view, group))
        && let Some(reader) = core.object_reader(group)
    {
        reader.probe(offset).await
    } else {
        Ok(None)
    };

    if let Ok(lifetime) = outcome {
        core.run(|shard, effects| {
            shard
                .with_replica(group, effects, |replica, _| replica.record_remote_lifetime(lifetime))
        });
    }
    failed.record_probe(group, outcome.err(), other_reader, core.rt.now());
}

/// Returns a node that could take over the partition, and can read the object with this key.
async fn find_other_reader(core: &Core, group: GroupId, key: &str) -> Option<NodeId> {
    let targets = core.view(|view| {
        let key = view.replicas.get(&group)?.assignment.key;
        let partition = view.image.topic(key.topic)?.partition(key.partition)?;

        let mut nodes = view.other_nodes();
        nodes.retain(|node| view.can_reach(*node) && !view.image.is_drained(*node));
        nodes.cold_sort_by_key(|node| !partition.has_replica_on(*node));
        nodes.truncate(OTHER_NODES_MAX);
        Some(BTreeSet::from_iter(nodes.into_iter().map(|node| (node, METADATA_CORE))))
    })?;

    let replies =
        call_all(core, targets, PEER_WAIT_MAX, || PeerRequest::ProbeObject(key.to_owned())).await;
    replies.into_iter().find_map(|((node, _), reply)| match reply? {
        ShardReply::Remote(PeerResponse::ObjectProbed { is_readable: true }) => Some(node),
        _ => None,
    })
}
