//! The in-sync replicas (ISR): each leader finds the replicas of its partitions that are out of
//! sync.
//!
//! Raft needs no ISR to commit. The ISR is what clients and `cluster health` are shown, so the core
//! announces its changes to all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CollectTree, GroupId, NodeId, TimestampMs};
use corelog_cluster::{MoveReason, PartitionRegistration};
use corelog_consensus::Configuration;

use crate::replica::condition::ReplicaCondition;
use crate::status::cluster::{IsrUpdates, OutOfSyncReplica};
use crate::view::View;

/// The longest that a replica may lag and still be chosen as the next leader.
pub(super) const SUCCESSOR_LAG_MAX: Duration = Duration::from_millis(500);

/// Returns the out-of-sync replicas of each group that this core leads. Called once per second.
pub(crate) fn out_of_sync(view: &View<'_>) -> IsrUpdates {
    let now = view.env.wall();
    let mut updates = unusable_sole_replicas(view, now);
    if view.other_nodes().is_empty() {
        return updates;
    }

    updates.extend(lagging_partition_replicas(view, now));
    if view.leads_metadata() {
        let lagging = lagging_followers(view, GroupId::METADATA, now).collect();
        updates.push((GroupId::METADATA, lagging));
    }
    updates
}

/// Returns the ISR updates for partitions whose only replica accepts no writes, because it is
/// corrupt or its disk has failed. A partition that has just recovered gets an empty list.
fn unusable_sole_replicas(view: &View<'_>, now: TimestampMs) -> IsrUpdates {
    let mut updates: BTreeMap<GroupId, Vec<OutOfSyncReplica>> =
        view.status.all_out_of_sync().map(|(group, _)| (group, Vec::new())).collect_tree();

    for (group, condition) in view.conditions.not_serving() {
        if condition == ReplicaCondition::ReadOnly || condition.has_failed() {
            let unusable = OutOfSyncReplica {
                node: view.node,
                since: now,
                has_lost_state: condition == ReplicaCondition::ReadOnly,
            };
            updates.insert(group, vec![unusable]);
        }
    }

    updates.retain(|group, unusable| {
        let replica = view.replicas.get(group);
        if !replica.is_some_and(|replica| replica.assignment.is_sole_replica()) {
            return false;
        }

        // Replicas that are being added on other nodes are reported with the replicated partitions.
        let announced = view.status.out_of_sync(*group);
        !unusable.is_empty() || announced.iter().any(|lagging| lagging.node == view.node)
    });
    updates.into_iter().collect()
}

/// Returns the out-of-sync replicas of each partition that this core leads. Skips a partition with
/// one replica, unless it is gaining replicas, or has or had lagging ones.
fn lagging_partition_replicas(view: &View<'_>, now: TimestampMs) -> IsrUpdates {
    let mut updates = IsrUpdates::new();
    for partition in view.image.topics().flat_map(|topic| topic.partitions()) {
        let group = partition.group;
        let departed = departed_replicas(view, partition, now);
        let needs_update = partition.replicas.len() > 1
            || is_gaining_replicas(partition)
            || !departed.is_empty()
            || !view.status.out_of_sync(group).is_empty();
        if !needs_update || !view.replicas.contains_key(&group) || !view.leads(group) {
            continue;
        }

        let mut lagging: Vec<_> = lagging_followers(view, group, now).chain(departed).collect();
        if is_gaining_replicas(partition)
            && let Some(configuration) = view.consensus.configuration(group)
        {
            lagging.extend(pending_voters(partition, configuration, now));
        }
        updates.push((group, lagging));
    }
    updates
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
        let is_impaired = status.is_recovering || status.is_corrupt || status.is_disk_stuck;
        let since = match status.out_of_sync_since {
            Some(since) => since,
            None if is_impaired => monotonic_now,
            None => status.rejoining_since?,
        };

        // Other nodes receive this time, so convert it to the wall clock.
        let ago_ms = i64::try_from(monotonic_now.since(since).as_millis()).unwrap_or(0);
        Some(OutOfSyncReplica {
            node: status.member.node,
            since: TimestampMs(now.0 - ago_ms),
            has_lost_state: status.is_recovering,
        })
    })
}

/// Returns the replicas that have left the Raft group of an unfinished reassignment. The group may
/// have reached an earlier target, and the metadata lists them until it reaches the current one.
fn departed_replicas(
    view: &View<'_>,
    partition: &PartitionRegistration,
    now: TimestampMs,
) -> Vec<OutOfSyncReplica> {
    let Some(moving) = &partition.moving else {
        return Vec::new();
    };
    let Some(configuration) = view.consensus.configuration(partition.group) else {
        return Vec::new();
    };
    if moving.target.iter().all(|member| configuration.voters.contains(member)) {
        // The reassignment is about to complete.
        return Vec::new();
    }

    let members = configuration.members();
    let stays =
        |node: &NodeId| members.iter().chain(&moving.target).any(|other| other.node == *node);
    let departed = partition.replica_nodes().into_iter().filter(|node| !stays(node));
    departed.map(|node| OutOfSyncReplica { node, since: now, has_lost_state: false }).collect()
}

/// Returns whether a reassignment is raising the partition's number of replicas.
fn is_gaining_replicas(partition: &PartitionRegistration) -> bool {
    let Some(moving) = &partition.moving else {
        return false;
    };

    // A partition may start without replicas that an operator has assigned to it.
    let has_larger_target = moving.target.len() > partition.replicas.len();
    moving.reason == MoveReason::MissingReplicas || has_larger_target
}

/// Returns the replicas that a growing partition should have, and that are not voters yet.
fn pending_voters(
    partition: &PartitionRegistration,
    configuration: &Configuration,
    now: TimestampMs,
) -> impl Iterator<Item = OutOfSyncReplica> {
    partition.target().iter().filter(|member| !configuration.voters.contains(member)).map(
        move |member| OutOfSyncReplica { node: member.node, since: now, has_lost_state: false },
    )
}

#[cfg(test)]
#[path = "isr_test.rs"]
mod tests;
