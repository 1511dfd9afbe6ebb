//! The in-sync replicas (ISR): each leader finds the replicas of its partitions that are out of sync.
//!
//! Raft needs no ISR to commit. The ISR is what clients and `cluster health` are shown, so the core announces its
//! changes to all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CollectTree, GroupId, TimestampMs};
use corelog_cluster::{MoveReason, Moving, Partition};

use crate::replica::condition::Condition;
use crate::status::cluster::{Behind, IsrNews};
use crate::view::View;

/// The longest that a replica may lag and still be chosen as the next leader.
pub(super) const LAG_MAX/*>SUCCESSOR_LAG_MAX*/: Duration = Duration::from_millis(500);

/// Returns the out-of-sync replicas of each group that this core leads. Called once per second.
pub(crate) fn out_of_sync(view: &View<'_>) -> IsrNews {
    let now = view.outside.wall();
    let mut lagging = out_of_use(view, now);
    if !view.other_nodes().is_empty() {
        lagging.extend(behind_here(view, now));
        lagging.extend(metadata_behind(view, now));
    }
    lagging
}

/// Returns the ISR updates for partitions whose only replica accepts no writes, because it is
/// corrupt or its disk has failed. A partition that has just recovered gets an empty list.
fn out_of_use/*>unusable_sole_replicas*/(view: &View<'_>, now: TimestampMs) -> IsrNews {
    let is_sole_replica = |group| {
        let replica = view.replicas.get(&group);
        replica.is_some_and(|replica| replica.assigned.is_lone())
    };
    let cleared = view
        .status
        .all_behind()
        .map(|(group, _)| (group, Vec::new()));
    let mut updates: BTreeMap<GroupId, Vec<Behind>> = cleared.collect_tree();
    for (group, condition) in view.conditions.all() {
        if condition == Condition::ReadOnly || condition.has_failed() {
            let behind = Behind {
                node: view.node,
                since: now,
                has_forgotten: condition == Condition::ReadOnly,
            };
            updates.insert(group, vec![behind]);
        }
    }
    let should_report = |(group, behind): &(GroupId, Vec<Behind>)| {
        // Replicas that are being added on other nodes are reported with the replicated partitions.
        let is_local = |lagging: &Behind| lagging.node == view.node;
        is_sole_replica(*group) && (!behind.is_empty() || view.status.behind(*group).iter().any(is_local))
    };
    updates.into_iter().filter(should_report).collect()
}

/// Returns the out-of-sync replicas of the metadata, if this core leads its group.
fn metadata_behind/*>lagging_metadata_replicas*/(view: &View<'_>, now: TimestampMs) -> Option<(GroupId, Vec<Behind>)> {
    let group = GroupId::METADATA;
    let leads = view.leads_metadata();
    leads.then(|| (group, behind(view, group, now).collect()))
}

/// Returns the out-of-sync replicas of each partition that this core leads. Skips a partition with
/// one replica, unless it is gaining replicas or had lagging ones.
fn behind_here/*>lagging_partition_replicas*/(view: &View<'_>, now: TimestampMs) -> IsrNews {
    let was_behind = |group| !view.status.behind(group).is_empty();
    let partitions = view.image.topics().flat_map(|topic| topic.partitions());
    let led = partitions.filter(|partition| {
        (partition.replicas.len() > 1 || is_growing(partition) || was_behind(partition.group))
            && view.replicas.contains_key(&partition.group)
            && view.leads(partition.group)
    });
    led.map(|partition| {
        let behind = behind(view, partition.group, now);
        let behind = behind.chain(without_vote(view, partition, now));
        (partition.group, behind.collect())
    })
    .collect()
}

/// Returns the followers of a locally led group that lag, are corrupt or stuck, or have lost their
/// state.
fn behind/*>lagging_followers*/(view: &View<'_>, group: GroupId, now: TimestampMs) -> impl Iterator<Item = Behind> {
    let lag_max = view.image.broker_settings().replica_lag_time_max;
    let monotonic_now = view.now();
    let statuses_within = |lag_max| view.consensus.standings(group, monotonic_now, lag_max);
    let mut statuses = statuses_within(lag_max);
    if statuses.iter().any(|status| status.is_corrupt) {
        // Use the stricter limit: the corrupt replica chooses the next leader from this list, and
        // decides by it whether it may be rebuilt.
        statuses = statuses_within(lag_max.min(LAG_MAX));
    }
    statuses.into_iter().filter_map(move |status| {
        let has_lost_records = status.has_forgotten;
        let impaired_since = (has_lost_records || status.is_corrupt || status.is_stuck).then_some(monotonic_now);
        let since = status.behind_since.or(impaired_since);
        let ago = monotonic_now.since(since.or(status.back_since)?);
        let ago_ms = i64::try_from(ago.as_millis()).unwrap_or(0);
        Some(Behind {
            node: status.member.node,
            since: TimestampMs(now.0 - ago_ms),
            has_forgotten: has_lost_records,
        })
    })
}

/// Returns whether a reassignment is raising the partition's number of replicas.
fn is_growing/*>is_gaining_replicas*/(partition: &Partition) -> bool {
    let moving = partition.moving.as_ref();
    // A partition may start without replicas that an operator has assigned to it.
    let has_larger_target = |moving: &Moving| moving.target.len() > partition.replicas.len();
    moving.is_some_and(|moving| moving.reason == MoveReason::Replicas || has_larger_target(moving))
}

/// Returns the replicas that a growing partition should have, and that are not voters yet.
fn without_vote/*>pending_voters*/(
    view: &View<'_>,
    partition: &Partition,
    now: TimestampMs,
) -> impl Iterator<Item = Behind> {
    let configuration = view.consensus.configuration(partition.group);
    let configuration = configuration.filter(|_| is_growing(partition));
    let pending = configuration.into_iter().flat_map(|configuration| {
        let target = partition.target().iter();
        target.filter(|member| !configuration.voters.contains(member))
    });
    pending.map(move |member| Behind {
        node: member.node,
        since: now,
        has_forgotten: false,
    })
}

#[cfg(test)]
#[path = "isr_test.rs"]
mod tests;
