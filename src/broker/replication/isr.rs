//! The in-sync replicas (ISR): each leader finds the replicas of its partitions that are out of
//! sync.
//!
//! Raft needs no ISR to commit. The ISR is what clients and `cluster health` are shown, so the core
//! announces its changes to all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CollectTree, GroupId, TimestampMs};
use corelog_cluster::{MoveReason, PartitionMove, PartitionRegistration};

use crate::replica::condition::ReplicaCondition;
use crate::status::cluster::{IsrUpdates, OutOfSyncReplica};
use crate::view::View;

/// The longest that a replica may lag and still be chosen as the next leader.
pub(super) const SUCCESSOR_LAG_MAX: Duration = Duration::from_millis(500);

/// Returns the out-of-sync replicas of each group that this core leads. Called once per second.
pub(crate) fn out_of_sync(view: &View<'_>) -> IsrUpdates {
    let now = view.env.wall();
    let mut lagging = unusable_sole_replicas(view, now);
    if !view.other_nodes().is_empty() {
        lagging.extend(lagging_partition_replicas(view, now));
        lagging.extend(lagging_metadata_replicas(view, now));
    }
    lagging
}

/// Returns the ISR updates for partitions whose only replica accepts no writes, because it is
/// corrupt or its disk has failed. A partition that has just recovered gets an empty list.
fn unusable_sole_replicas(view: &View<'_>, now: TimestampMs) -> IsrUpdates {
    let is_sole_replica = |group| {
        let replica = view.replicas.get(&group);
        replica.is_some_and(|replica| replica.assignment.is_sole_replica())
    };
    let cleared = view
        .status
        .all_out_of_sync()
        .map(|(group, _)| (group, Vec::new()));
    let mut updates: BTreeMap<GroupId, Vec<OutOfSyncReplica>> = cleared.collect_tree();

    for (group, condition) in view.conditions.not_serving() {
        if condition == ReplicaCondition::ReadOnly || condition.has_failed() {
            let behind = OutOfSyncReplica {
                node: view.node,
                since: now,
                has_lost_state: condition == ReplicaCondition::ReadOnly,
            };
            updates.insert(group, vec![behind]);
        }
    }
    let should_report = |(group, behind): &(GroupId, Vec<OutOfSyncReplica>)| {
        // Replicas that are being added on other nodes are reported with the replicated partitions.
        let is_local = |lagging: &OutOfSyncReplica| lagging.node == view.node;
        is_sole_replica(*group)
            && (!behind.is_empty() || view.status.out_of_sync(*group).iter().any(is_local))
    };
    updates.into_iter().filter(should_report).collect()
}

/// Returns the out-of-sync replicas of the metadata, if this core leads its group.
fn lagging_metadata_replicas(
    view: &View<'_>,
    now: TimestampMs,
) -> Option<(GroupId, Vec<OutOfSyncReplica>)> {
    let group = GroupId::METADATA;
    let leads = view.leads_metadata();
    leads.then(|| (group, lagging_followers(view, group, now).collect()))
}

/// Returns the out-of-sync replicas of each partition that this core leads. Skips a partition with
/// one replica, unless it is gaining replicas or had lagging ones.
fn lagging_partition_replicas(view: &View<'_>, now: TimestampMs) -> IsrUpdates {
    let was_behind = |group| !view.status.out_of_sync(group).is_empty();
    let partitions = view.image.topics().flat_map(|topic| topic.partitions());
    let led = partitions.filter(|partition| {
        (partition.replicas.len() > 1
            || is_gaining_replicas(partition)
            || was_behind(partition.group))
            && view.replicas.contains_key(&partition.group)
            && view.leads(partition.group)
    });
    led.map(|partition| {
        let behind = lagging_followers(view, partition.group, now);
        let behind = behind.chain(pending_voters(view, partition, now));
        (partition.group, behind.collect())
    })
    .collect()
}

/// Returns the followers of a locally led group that lag, are corrupt or stuck, or have lost their
/// state.
fn lagging_followers(
    view: &View<'_>,
    group: GroupId,
    now: TimestampMs,
) -> impl Iterator<Item = OutOfSyncReplica> {
    let lag_max = view.image.broker_settings().replica_lag_time_max;
    let monotonic_now = view.now();

    let statuses_within = |lag_max| view.consensus.voter_statuses(group, monotonic_now, lag_max);
    let mut statuses = statuses_within(lag_max);
    if statuses.iter().any(|status| status.is_corrupt) {
        // Use the stricter limit: the corrupt replica chooses the next leader from this list, and
        // decides by it whether it may be rebuilt.
        statuses = statuses_within(lag_max.min(SUCCESSOR_LAG_MAX));
    }

    statuses.into_iter().filter_map(move |status| {
        let has_lost_records = status.is_recovering;
        let impaired_since = (has_lost_records || status.is_corrupt || status.is_disk_stuck)
            .then_some(monotonic_now);
        let since = status.out_of_sync_since.or(impaired_since);
        let ago = monotonic_now.since(since.or(status.rejoining_since)?);
        let ago_ms = i64::try_from(ago.as_millis()).unwrap_or(0);
        Some(OutOfSyncReplica {
            node: status.member.node,
            since: TimestampMs(now.0 - ago_ms),
            has_lost_state: has_lost_records,
        })
    })
}

/// Returns whether a reassignment is raising the partition's number of replicas.
fn is_gaining_replicas(partition: &PartitionRegistration) -> bool {
    let moving = partition.moving.as_ref();
    // A partition may start without replicas that an operator has assigned to it.
    let has_larger_target = |moving: &PartitionMove| moving.target.len() > partition.replicas.len();
    moving.is_some_and(|moving| {
        moving.reason == MoveReason::MissingReplicas || has_larger_target(moving)
    })
}

/// Returns the replicas that a growing partition should have, and that are not voters yet.
fn pending_voters(
    view: &View<'_>,
    partition: &PartitionRegistration,
    now: TimestampMs,
) -> impl Iterator<Item = OutOfSyncReplica> {
    let configuration = view.consensus.configuration(partition.group);
    let configuration = configuration.filter(|_| is_gaining_replicas(partition));
    let pending = configuration.into_iter().flat_map(|configuration| {
        let target = partition.target().iter();
        target.filter(|member| !configuration.voters.contains(member))
    });
    pending.map(move |member| OutOfSyncReplica {
        node: member.node,
        since: now,
        has_lost_state: false,
    })
}

#[cfg(test)]
#[path = "isr_test.rs"]
mod tests;
