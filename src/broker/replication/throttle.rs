//! The replication throttle: how fast this node sends records to replicas that catch up.
//!
//! `leader.replication.throttled.rate` limits the sender, and `follower.replication.throttled.rate` the receiver. All
//! leaders know which replicas catch up, so they share a receiver's rate without asking it. A follower that keeps up gets
//! its entries from memory and is never throttled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CollectTree, CoreId, GroupId, Member, NodeId};
use corelog_cluster::core_of;
use corelog_consensus::{Configuration, Standing};

use super::bucket::{Limited, Places, Throttles, Usage};
use super::cx::Driver;
use crate::api::PartitionKey;
use crate::view::View;

/// A rate may change while somebody waits: so it is looked at again after this.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// Between two counts of the senders.
const COUNT_EVERY: Duration = Duration::from_millis(250);
/// Replicas catch up at any rate, also at 0, as with Kafka: so many bytes per second are sent by each core.
const RATE_MIN: u64 = 1_000;

/// Bytes that may be sent to the replicas of a partition. Its end settles what was [used](Turn::used).
pub(crate) struct Turn<'a, D: Driver> {
    core: &'a D,
    group: GroupId,
    places: Places,
    usage: Usage,
}

impl<D: Driver> Turn<'_, D> {
    /// Waits until this core may send. A rate that is changed meanwhile counts within a second.
    pub(crate) async fn wait(&mut self) {
        let core = self.core;
        while !core.is_stopping() {
            let wait = core.replicate(|cx| {
                let now = cx.view.now();
                let throttles = &mut cx.state.throttles;
                let rates = rates(&cx.view, throttles, self.group);
                let waits = rates.into_iter().map(|(limited, rate)| {
                    let bucket = throttles.all.entry(limited).or_default();
                    let place = self.places.entry(limited);
                    let place = *place.or_insert_with(|| bucket.take(now, self.usage.taken_bytes));
                    bucket.wait(now, rate, place)
                });
                waits.max().unwrap_or_default()
            });
            if wait.is_zero() {
                break;
            }
            core.rt().sleep(wait.min(LOOK_MAX)).await;
        }
    }

    pub(crate) fn used(&mut self, bytes: u64) {
        self.usage.sent_bytes += bytes;
    }

    /// The next turn of this partition goes on from this one's place.
    pub(crate) fn keep(&mut self) {
        let places = std::mem::take(&mut self.places);
        self.core
            .replicate(|cx| cx.state.throttles.kept.insert(self.group, places));
    }
}

impl<D: Driver> Drop for Turn<'_, D> {
    fn drop(&mut self) {
        self.core.replicate(|cx| {
            for limited in self.places.keys() {
                if let Some(bucket) = cx.state.throttles.all.get_mut(limited) {
                    bucket.settle(self.usage);
                }
            }
        });
    }
}

/// A turn that has not waited yet. It takes over the place that the partition's last turn has [kept](Turn::keep).
pub(crate) fn queue<D: Driver>(core: &D, group: GroupId, bytes: u64) -> Turn<'_, D> {
    let kept = core.replicate(|cx| cx.state.throttles.kept.remove(&group));
    let places = kept.unwrap_or_default();
    Turn {
        core,
        group,
        places,
        usage: Usage::of(bytes),
    }
}

/// Waits until this core may send so many bytes to replicas of this partition that catch up.
pub(super) async fn turn<D: Driver>(core: &D, group: GroupId, bytes: u64) -> Turn<'_, D> {
    let places = Places::new();
    let mut turn = Turn {
        core,
        group,
        places,
        usage: Usage::of(bytes),
    };
    turn.wait().await;
    turn
}

/// This core's shares of the rates that hold for the followers of this partition. Empty if none is set, and while
/// producers wait for one of these followers.
fn rates(view: &View<'_>, throttles: &mut Throttles, group: GroupId) -> Vec<(Limited, u64)> {
    // A node isn't ready before it has the metadata.
    if group == GroupId::METADATA {
        return Vec::new();
    }
    let Some((key, behind)) = catching_up(view, group) else {
        return Vec::new();
    };
    let settings = view.image.settings(key.topic);
    let mut rates = Vec::new();
    if let Some(rate) = view.image.broker_settings().repair_bytes
        && settings.throttled_leaders.has(key.partition, view.node)
    {
        rates.push((Limited::Leader, part(rate, view.cores.into())));
    }
    for node in behind {
        if let Some(rate) = view.image.follower_rate(node)
            && settings.throttled_followers.has(key.partition, node)
        {
            let cores = sender_count(view, throttles, node);
            rates.push((Limited::Follower(node), part(rate, cores)));
        }
    }
    rates
}

/// Whether a node's replica of a partition catches up, and the quorum does without it.
pub(super) fn may_wait(view: &View<'_>, group: GroupId, node: NodeId) -> bool {
    catching_up(view, group).is_some_and(|(_, behind)| behind.contains(&node))
}

/// Whether such a replica may also get less for the sake of producers: `min.insync.replicas` does without it, too.
pub(super) fn may_yield(view: &View<'_>, group: GroupId, node: NodeId) -> bool {
    let Some((key, behind)) = catching_up(view, group) else {
        return false;
    };
    let voters = view.consensus.configuration(group).map(|all| &all.voters);
    let voters = voters.map_or(&[][..], Vec::as_slice);
    let keeps_up = |voter: &&Member| !behind.contains(&voter.node) && view.can_reach(voter.node);
    let least = view.image.settings(key.topic).min_insync_replicas as usize;
    let are_enough = voters.iter().filter(keeps_up).count() >= least.min(voters.len());
    behind.contains(&node) && (are_enough || voters.iter().all(|voter| voter.node != node))
}

/// What each of so many cores may send.
fn part(rate: u64, cores: u64) -> u64 {
    (rate / cores).max(RATE_MIN)
}

/// The nodes whose replicas of a partition catch up. None if there are none, or if no majority could do without them.
fn catching_up(view: &View<'_>, group: GroupId) -> Option<(PartitionKey, Vec<NodeId>)> {
    let key = view.replicas.get(&group)?.assigned.key;
    let lag_max = view.image.broker_settings().replica_lag_time_max;
    let all = view.consensus.standings(group, view.now(), lag_max);
    let is_behind =
        |standing: &&Standing| standing.behind_since.is_some() || standing.back_since.is_some();
    let mut behind: Vec<NodeId> = all
        .iter()
        .filter(is_behind)
        .map(|standing| standing.member.node)
        .collect();
    let configuration = view.consensus.configuration(group)?;
    let away = all.iter().filter(|standing| standing.is_away);
    let late = away
        .map(|standing| standing.member.node)
        .chain(behind.iter().copied());
    if are_needed(configuration, &late.collect::<Vec<_>>()) {
        return None;
    }
    behind.extend(configuration.learners.iter().map(|learner| learner.node));
    (!behind.is_empty()).then_some((key, behind))
}

/// Whether there is no quorum without these nodes.
fn are_needed(configuration: &Configuration, late: &[NodeId]) -> bool {
    !configuration.has_quorum(|voter| !late.contains(&voter.node))
}

/// How many cores, here and elsewhere, send to a node's replicas that catch up: they share its rate.
pub(super) fn sender_count(view: &View<'_>, throttles: &mut Throttles, node: NodeId) -> u64 {
    let now = view.now();
    let (counted, known) = &mut throttles.senders;
    if counted.is_none_or(|at| now.since(at) >= COUNT_EVERY) {
        (*counted, *known) = (Some(now), count_senders(view));
    }
    known.get(&node).copied().unwrap_or(1)
}

fn count_senders(view: &View<'_>) -> BTreeMap<NodeId, u64> {
    let mut senders: BTreeMap<NodeId, BTreeSet<(NodeId, CoreId)>> = BTreeMap::new();
    let mut add = |group: GroupId, node: NodeId| {
        if let Some(leader) = view.leadership(group).leader {
            let cores = view
                .image
                .node(leader)
                .map_or(1, |leader| leader.cores.max(1));
            let sender = (leader, core_of(group, cores));
            senders.entry(node).or_default().insert(sender);
        }
    };
    for (group, behind) in view.status.all_behind() {
        behind.iter().for_each(|behind| add(group, behind.node));
    }
    for (_, partition, moving) in view.image.moves() {
        let new = moving.target.iter();
        let new = new.filter(|member| !partition.replicas.contains(member));
        new.for_each(|member| add(partition.group, member.node));
    }
    let count = |all: BTreeSet<_>| u64::try_from(all.len()).unwrap_or(u64::MAX);
    let senders = senders.into_iter();
    senders.map(|(node, all)| (node, count(all))).collect_tree()
}

#[cfg(test)]
#[path = "throttle_test.rs"]
mod tests;
