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

/// A replica may take over as leader if it has held everything within this time.
pub(super) const LAG_MAX: Duration = Duration::from_millis(500);

/// The replicas that are out of sync, for each group that this core leads. Called once per second.
pub(crate) fn out_of_sync(view: &View<'_>) -> IsrNews {
    let now = view.outside.wall();
    let mut found = out_of_use(view, now);
    if !view.other_nodes().is_empty() {
        found.extend(behind_here(view, now));
        found.extend(metadata_behind(view, now));
    }
    found
}

/// Partitions with one replica that takes nothing, because it is corrupt or its disk has failed; and those that were so
/// until now.
fn out_of_use(view: &View<'_>, now: TimestampMs) -> IsrNews {
    let is_lone = |group| {
        let replica = view.replicas.get(&group);
        replica.is_some_and(|replica| replica.assigned.is_lone())
    };
    let before = view
        .status
        .all_behind()
        .map(|(group, _)| (group, Vec::new()));
    let mut told: BTreeMap<GroupId, Vec<Behind>> = before.collect_tree();
    for (group, condition) in view.conditions.all() {
        if condition == Condition::ReadOnly || condition.has_failed() {
            let behind = Behind {
                node: view.node,
                since: now,
                has_forgotten: condition == Condition::ReadOnly,
            };
            told.insert(group, vec![behind]);
        }
    }
    let is_told = |(group, behind): &(GroupId, Vec<Behind>)| {
        // Of a partition that is getting replicas, `behind_here` tells.
        let is_own = |known: &Behind| known.node == view.node;
        is_lone(*group) && (!behind.is_empty() || view.status.behind(*group).iter().any(is_own))
    };
    told.into_iter().filter(is_told).collect()
}

/// The metadata's replicas that are out of sync, if this core leads its group.
fn metadata_behind(view: &View<'_>, now: TimestampMs) -> Option<(GroupId, Vec<Behind>)> {
    let group = GroupId::METADATA;
    let leads = view.leads_metadata();
    leads.then(|| (group, behind(view, group, now).collect()))
}

/// The replicas that are out of sync, for every partition with several that this core leads, or had when some were.
fn behind_here(view: &View<'_>, now: TimestampMs) -> IsrNews {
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

/// The followers of a group led here that lag, are corrupt or stuck, or have lost their state.
fn behind(view: &View<'_>, group: GroupId, now: TimestampMs) -> impl Iterator<Item = Behind> {
    let lag_max = view.image.broker_settings().replica_lag_time_max;
    let clock = view.now();
    let standings = |lag_max| view.consensus.standings(group, clock, lag_max);
    let mut all = standings(lag_max);
    if all.iter().any(|standing| standing.is_corrupt) {
        // The corrupt replica goes by this list to choose the next leader, and to know whether it may be rebuilt.
        all = standings(lag_max.min(LAG_MAX));
    }
    all.into_iter().filter_map(move |standing| {
        let has_forgotten = standing.has_forgotten;
        let lacks = (has_forgotten || standing.is_corrupt || standing.is_stuck).then_some(clock);
        let since = standing.behind_since.or(lacks);
        let ago = clock.since(since.or(standing.back_since)?);
        let ago = i64::try_from(ago.as_millis()).unwrap_or(0);
        Some(Behind {
            node: standing.member.node,
            since: TimestampMs(now.0 - ago),
            has_forgotten,
        })
    })
}

fn is_growing(partition: &Partition) -> bool {
    let moving = partition.moving.as_ref();
    // A partition may start without replicas that an operator has assigned to it.
    let is_more = |moving: &Moving| moving.target.len() > partition.replicas.len();
    moving.is_some_and(|moving| moving.reason == MoveReason::Replicas || is_more(moving))
}

/// The replicas that a partition should have, and that don't acknowledge anything yet.
fn without_vote(
    view: &View<'_>,
    partition: &Partition,
    now: TimestampMs,
) -> impl Iterator<Item = Behind> {
    let configuration = view.consensus.configuration(partition.group);
    let configuration = configuration.filter(|_| is_growing(partition));
    let new = configuration.into_iter().flat_map(|configuration| {
        let wished = partition.target().iter();
        wished.filter(|member| !configuration.voters.contains(member))
    });
    new.map(move |member| Behind {
        node: member.node,
        since: now,
        has_forgotten: false,
    })
}

#[cfg(test)]
#[path = "isr_test.rs"]
mod tests;
