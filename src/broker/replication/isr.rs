//! Which copies of partitions keep up: each leader looks, and tells every node what is new.

use std::collections::BTreeMap;
use std::rc::Rc;

use corelog_base::{GroupId, NodeId, TimestampMs};
use corelog_cluster::{MoveReason, Moving, Partition};
use corelog_rt::Runtime;

use super::leaders::LAG_MAX;
use super::{Core, peers};
use crate::api::PartitionKey;
use crate::condition::Condition;
use crate::message::Message;
use crate::remote::Frame;
use crate::shard::Shard;
use crate::survey::{Behind, ClusterHealth, CopiesNews, Reached, Survey};

/// Looks at the partitions that this core leads. Called by the clock.
pub(super) fn look_at_copies<R: Runtime>(here: &Rc<Core<R>>) {
    let now = here.rt.wall();
    let others = peers::other_nodes(here);
    let found = here.shard.with(|shard| {
        here.survey.with(|survey| {
            let was_behind = |group| !survey.behind(group).is_empty();
            let mut found = out_of_use(shard, now, survey);
            if !others.is_empty() {
                found.extend(behind_here(shard, now, was_behind));
                found.extend(metadata_behind(shard, now));
            }
            found
        })
    });
    let news = hear_copies(here, here.node, found);
    if !news.is_empty() {
        here.post_to_others(|| Message::Copies(here.node, news.clone()));
        peers::tell(here, &Frame::Copies(news), &others);
    }
}

/// Takes what a leader says of its copies. One that was cut off may say it late: the leader that has followed
/// it knows better, and doesn't repeat itself. Gives what was news.
pub(super) fn hear_copies<R: Runtime>(
    here: &Core<R>,
    from: NodeId,
    mut news: CopiesNews,
) -> CopiesNews {
    here.shard.with(|shard| {
        here.survey.with(|survey| {
            news.retain(|(group, behind)| {
                let leader = shard.leadership(*group).leader;
                leader.is_none_or(|leader| leader == from) && survey.hear(*group, behind)
            });
        });
    });
    news
}

/// From another node. The other cores are told all of it: one may have heard something else from a leader on
/// this node.
pub(super) fn copies_told<R: Runtime>(here: &Core<R>, from: NodeId, news: CopiesNews) {
    here.post_to_others(|| Message::Copies(from, news.clone()));
    hear_copies(here, from, news);
}

/// The metadata's core always has something to say to the nodes that decide with it: it knows
/// first whether they are there.
pub(super) fn hear_reach<R: Runtime>(here: &Core<R>, node: NodeId, reached: Reached) {
    // One that has left the cluster stops after that.
    let has_left = here.shard.with(|shard| {
        let image = &shard.image;
        let is_new = image.admitted().any(|admitted| admitted.node == node);
        shard.boot.is_complete() && image.node(node).is_none() && !is_new
    });
    here.survey.with(|survey| match has_left {
        true => survey.forget(&[node], &[]),
        false => survey.reach(node, reached),
    });
    if !reached.is_reachable {
        here.shard.with(|shard| forget_leader(shard, node));
    }
}

/// What a node led that is gone has no leader until somebody says so: it may come back as a follower. Where this
/// core has the copy, consensus knows better; so it does of the metadata, on the core that decides on them.
fn forget_leader<R: Runtime>(shard: &mut Shard<R>, node: NodeId) {
    for (group, known) in &mut shard.leaders {
        let knows_better = *group == GroupId::METADATA && shard.controller.is_some();
        let is_elsewhere = !shard.replicas.contains_key(group) && !knows_better;
        if known.leader == Some(node) && is_elsewhere {
            known.leader = None;
        }
    }
}

/// How the cluster is, as far as this core has heard.
pub(crate) fn health<R: Runtime>(here: &Core<R>) -> ClusterHealth {
    here.shard.with(|shard| {
        let leadership = |group| shard.leadership(group);
        here.survey
            .with(|survey| survey.report(&shard.image, leadership))
    })
}

/// Who leads a partition, if it can be reached together with a majority of the copies, as far as this core has heard.
pub(crate) fn led_by<R: Runtime>(here: &Core<R>, key: PartitionKey) -> Option<NodeId> {
    here.shard.with(|shard| {
        let partition = shard.image.topic(key.topic)?.partition(key.partition)?;
        let copies: Vec<NodeId> = partition.replicas.iter().map(|r| r.node).collect();
        let leadership = shard.leadership(partition.group);
        here.survey
            .with(|survey| survey.led_by(leadership, &copies))
    })
}

/// The copies of a partition that lack records or cannot be reached.
pub(crate) fn missing<R: Runtime>(here: &Core<R>, key: PartitionKey) -> Vec<Behind> {
    if here.survey.with(|survey| survey.misses_nothing()) {
        return Vec::new();
    }
    here.shard.with(|shard| {
        let topic = shard.image.topic(key.topic);
        let Some(partition) = topic.and_then(|topic| topic.partition(key.partition)) else {
            return Vec::new();
        };
        let copies: Vec<NodeId> = partition.replicas.iter().map(|r| r.node).collect();
        here.survey
            .with(|survey| survey.missing(partition.group, &copies))
    })
}

/// Partitions with one copy that takes nothing, because it is damaged or its disk has failed; and those that were so
/// until now.
fn out_of_use<R: Runtime>(shard: &Shard<R>, now: TimestampMs, survey: &Survey) -> CopiesNews {
    let is_lone = |group| {
        let replica = shard.replicas.get(&group);
        replica.is_some_and(|replica| replica.assigned.is_lone())
    };
    let before = survey.all_behind().map(|(group, _)| (group, Vec::new()));
    let mut told: BTreeMap<GroupId, Vec<Behind>> = before.collect();
    for (group, condition) in shard.conditions.all() {
        if condition == Condition::ReadOnly || condition.has_failed() {
            let behind = Behind {
                node: shard.site.node,
                since: now,
                has_forgotten: condition == Condition::ReadOnly,
            };
            told.insert(group, vec![behind]);
        }
    }
    let is_told = |(group, behind): &(GroupId, Vec<Behind>)| {
        // Of a partition that is getting replicas, `behind_here` tells.
        let is_own = |known: &Behind| known.node == shard.site.node;
        is_lone(*group) && (!behind.is_empty() || survey.behind(*group).iter().any(is_own))
    };
    told.into_iter().filter(is_told).collect()
}

/// The same for the metadata, if this core leads its group. What it decides on needs a majority of its copies.
fn metadata_behind<R: Runtime>(
    shard: &Shard<R>,
    now: TimestampMs,
) -> Option<(GroupId, Vec<Behind>)> {
    let group = GroupId::METADATA;
    let leads =
        shard.controller.is_some() && shard.leadership(group).leader == Some(shard.site.node);
    leads.then(|| (group, behind(shard, group, now).collect()))
}

/// The copies that are behind, for every partition with several that this core leads, or had when some were.
fn behind_here<R: Runtime>(
    shard: &Shard<R>,
    now: TimestampMs,
    was_behind: impl Fn(GroupId) -> bool,
) -> CopiesNews {
    let partitions = shard.image.topics().flat_map(|topic| topic.partitions());
    let led = partitions.filter(|partition| {
        (partition.replicas.len() > 1 || lacks_copies(partition) || was_behind(partition.group))
            && shard.replicas.contains_key(&partition.group)
            && shard.leadership(partition.group).leader == Some(shard.site.node)
    });
    led.map(|partition| {
        let behind = behind(shard, partition.group, now);
        let behind = behind.chain(without_vote(shard, partition, now));
        (partition.group, behind.collect())
    })
    .collect()
}

/// The copies of a group that is led here that lack something, or may.
fn behind<R: Runtime>(
    shard: &Shard<R>,
    group: GroupId,
    now: TimestampMs,
) -> impl Iterator<Item = Behind> {
    let lag_max = shard.image.broker_settings().replica_lag_time_max;
    let clock = shard.site.rt.now();
    let standings = |lag_max| shard.consensus.standings(group, clock, lag_max);
    let mut all = standings(lag_max);
    if all.iter().any(|standing| standing.is_damaged) {
        // It is said who could lead in its place, and whether it may begin anew.
        all = standings(lag_max.min(LAG_MAX));
    }
    all.into_iter().filter_map(move |standing| {
        let has_forgotten = standing.has_forgotten;
        let lacks = (has_forgotten || standing.is_damaged || standing.is_stuck).then_some(clock);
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

fn lacks_copies(partition: &Partition) -> bool {
    let moving = partition.moving.as_ref();
    // Some begin without copies that somebody has asked for by name.
    let is_more = |moving: &Moving| moving.target.len() > partition.replicas.len();
    moving.is_some_and(|moving| moving.reason == MoveReason::Copies || is_more(moving))
}

/// The copies that a partition should have, and that don't acknowledge anything yet.
fn without_vote<R: Runtime>(
    shard: &Shard<R>,
    partition: &Partition,
    now: TimestampMs,
) -> impl Iterator<Item = Behind> {
    let roster = shard.consensus.roster(partition.group);
    let roster = roster.filter(|_| lacks_copies(partition));
    let new = roster.into_iter().flat_map(|roster| {
        let wished = partition.wished().iter();
        wished.filter(|member| !roster.voters.contains(member))
    });
    new.map(move |member| Behind {
        node: member.node,
        since: now,
        has_forgotten: false,
    })
}

#[cfg(test)]
#[path = "copies_test.rs"]
mod tests;
