//! How fast this node sends records to copies that catch up: `leader.replication.throttled.rate`, and at the nodes that
//! get them `follower.replication.throttled.rate`. All leaders know which copies catch up, so they share the rate of a
//! node without asking it.
//!
//! Entries that a follower takes while it keeps up are in memory and have nothing to do with it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CoreId, GroupId, Monotonic, NodeId};
use corelog_cluster::core_of;
use corelog_consensus::{Roster, Standing};
use corelog_rt::Runtime;

use super::Core;
use crate::api::PartitionKey;
use crate::shard::Shard;

/// A rate may change while somebody waits: so it is looked at again after this.
const LOOK_MAX: Duration = Duration::from_secs(1);
/// Between two counts of those who send.
const COUNT_EVERY: Duration = Duration::from_millis(250);
/// Of a second's bytes, so much may be sent ahead.
const AHEAD: u64 = 10;
/// Copies become whole at any rate, also at 0, as with Kafka: so many bytes per second are sent by each core.
const RATE_MIN: u64 = 1_000;

/// Those who send one after the other, first come, first served. Each takes as many bytes as it may send, and waits
/// until all that was taken before is paid by the time that has passed.
#[derive(Default)]
struct Pace {
    /// Both only grow.
    taken_bytes: u64,
    paid_bytes: u64,
    /// Until when that was worked out.
    paid: Monotonic,
}

impl Pace {
    /// Gives the place in the queue.
    fn take(&mut self, now: Monotonic, bytes: u64) -> u64 {
        if self.paid_bytes == self.taken_bytes {
            // Time in which nobody wanted to send gives nothing for later.
            self.paid = now;
        }
        let place = self.taken_bytes;
        self.taken_bytes = place.saturating_add(bytes);
        place
    }

    /// Bytes that were taken and not sent: those behind need not wait for them.
    fn give_back(&mut self, bytes: u64) {
        self.paid_bytes = self.taken_bytes.min(self.paid_bytes.saturating_add(bytes));
    }

    /// How long this place has to wait at so many bytes per second.
    fn wait(&mut self, now: Monotonic, rate: u64, place: u64) -> Duration {
        let nanos = now.since(self.paid).as_nanos();
        let earned = u64::try_from(u128::from(rate) * nanos / 1_000_000_000).unwrap_or(u64::MAX);
        // Less than a byte is not lost.
        if earned > 0 {
            self.paid = now;
            self.paid_bytes = self.taken_bytes.min(self.paid_bytes.saturating_add(earned));
        }
        let owed = place.saturating_sub(self.paid_bytes);
        let owed = owed.saturating_sub(rate / AHEAD);
        Duration::from_secs_f64(owed as f64 / rate as f64)
    }
}

/// What this core has sent lately, and who else sends.
#[derive(Default)]
pub(crate) struct Paces {
    all: BTreeMap<Limited, Pace>,
    /// The places of those who will ask again. Each partition has one at most.
    kept: BTreeMap<GroupId, Places>,
    /// How many cores send to each node whose copies catch up, and when that was counted.
    senders: (Option<Monotonic>, BTreeMap<NodeId, u64>),
}

/// What has a rate.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Limited {
    /// What this core sends.
    Leader,
    /// What this core sends to copies on a node.
    Follower(NodeId),
}

/// Bytes that are to be sent to copies of a partition. What is not [used](Turn::used) is given back.
pub(super) struct Turn<'a, R: Runtime> {
    core: &'a Core<R>,
    group: GroupId,
    places: Places,
    bytes: u64,
}

/// In each queue.
type Places = BTreeMap<Limited, u64>;

impl<'a, R: Runtime> Turn<'a, R> {
    fn new(core: &'a Core<R>, group: GroupId, places: Places, bytes: u64) -> Self {
        Self {
            core,
            group,
            places,
            bytes,
        }
    }

    /// Waits until this core may send. A rate that is changed meanwhile counts within a second.
    pub(super) async fn wait(&mut self) {
        let here = self.core;
        while !here.stopping() {
            let (now, rates) = (here.rt.now(), rates(here, self.group));
            let (places, bytes) = (&mut self.places, self.bytes);
            let waits = here.paces.with(|paces| {
                let waits = rates.into_iter().map(|(limited, rate)| {
                    let pace = paces.all.entry(limited).or_default();
                    let place = *places
                        .entry(limited)
                        .or_insert_with(|| pace.take(now, bytes));
                    pace.wait(now, rate, place)
                });
                waits.max().unwrap_or_default()
            });
            if waits.is_zero() {
                break;
            }
            here.rt.sleep(waits.min(LOOK_MAX)).await;
        }
    }

    pub(super) fn used(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// The next turn of this partition goes on from here.
    pub(super) fn keep(&mut self) {
        let places = std::mem::take(&mut self.places);
        self.core
            .paces
            .with(|paces| paces.kept.insert(self.group, places));
    }
}

impl<R: Runtime> Drop for Turn<'_, R> {
    fn drop(&mut self) {
        self.core.paces.with(|paces| {
            for limited in self.places.keys() {
                if let Some(pace) = paces.all.get_mut(limited) {
                    pace.give_back(self.bytes);
                }
            }
        });
    }
}

/// A place in the queues of those who send as many bytes at a time.
pub(super) fn queue<R: Runtime>(here: &Core<R>, group: GroupId, bytes: u64) -> Turn<'_, R> {
    let kept = here.paces.with(|paces| paces.kept.remove(&group));
    Turn::new(here, group, kept.unwrap_or_default(), bytes)
}

/// Waits until this core may send so many bytes to copies of this partition that catch up.
pub(super) async fn turn<R: Runtime>(here: &Core<R>, group: GroupId, bytes: u64) -> Turn<'_, R> {
    let mut turn = Turn::new(here, group, Places::new(), bytes);
    turn.wait().await;
    turn
}

/// This core's parts of the rates that hold for what the followers of this partition get. None if there are none, and
/// while producers wait for one of these followers.
fn rates<R: Runtime>(here: &Core<R>, group: GroupId) -> Vec<(Limited, u64)> {
    // A node isn't ready before it has the metadata.
    if group == GroupId::METADATA {
        return Vec::new();
    }
    let Some((key, behind)) = here.shard.with(|shard| catching_up(shard, group)) else {
        return Vec::new();
    };
    let mut rates = here.shard.with(|shard| {
        let settings = shard.image.settings(key.topic);
        let mut rates = Vec::new();
        if let Some(rate) = shard.image.broker_settings().repair_bytes
            && settings.throttled_leaders.has(key.partition, here.node)
        {
            rates.push((Limited::Leader, rate));
        }
        for node in behind {
            if let Some(rate) = shard.image.follower_rate(node)
                && settings.throttled_followers.has(key.partition, node)
            {
                rates.push((Limited::Follower(node), rate));
            }
        }
        rates
    });
    let is_follower = |(limited, _): &(Limited, u64)| matches!(limited, Limited::Follower(_));
    let senders = match rates.iter().any(is_follower) {
        true => senders(here),
        false => BTreeMap::new(),
    };
    for (limited, rate) in &mut rates {
        let cores = match limited {
            Limited::Leader => here.cores.into(),
            Limited::Follower(node) => senders.get(node).copied().unwrap_or(1),
        };
        *rate = part(*rate, cores);
    }
    rates
}

/// Whether this node's copy of a partition catches up, and nobody waits for it.
pub(super) fn may_wait<R: Runtime>(shard: &Shard<R>, group: GroupId, node: NodeId) -> bool {
    catching_up(shard, group).is_some_and(|(_, behind)| behind.contains(&node))
}

/// What each of so many cores may send.
fn part(rate: u64, cores: u64) -> u64 {
    (rate / cores).max(RATE_MIN)
}

/// The nodes whose copies of a partition catch up. None if there are none, or if no majority could do without them.
fn catching_up<R: Runtime>(
    shard: &Shard<R>,
    group: GroupId,
) -> Option<(PartitionKey, Vec<NodeId>)> {
    let key = shard.replicas.get(&group)?.assigned.key;
    let lag_max = shard.image.broker_settings().replica_lag_time_max;
    let all = shard
        .consensus
        .standings(group, shard.site.rt.now(), lag_max);
    let is_behind =
        |standing: &&Standing| standing.behind_since.is_some() || standing.back_since.is_some();
    let mut behind: Vec<NodeId> = all
        .iter()
        .filter(is_behind)
        .map(|standing| standing.member.node)
        .collect();
    let roster = shard.consensus.roster(group)?;
    let away = all.iter().filter(|standing| standing.is_away);
    let late = away
        .map(|standing| standing.member.node)
        .chain(behind.iter().copied());
    if are_needed(roster, &late.collect::<Vec<_>>()) {
        return None;
    }
    behind.extend(roster.learners.iter().map(|learner| learner.node));
    (!behind.is_empty()).then_some((key, behind))
}

/// Whether there is no majority without these nodes. While members change, a majority of those before must agree, too.
fn are_needed(roster: &Roster, late: &[NodeId]) -> bool {
    [&roster.voters, &roster.before].into_iter().any(|voters| {
        let late = voters.iter().filter(|voter| late.contains(&voter.node));
        !voters.is_empty() && 2 * late.count() >= voters.len()
    })
}

/// How many cores, here and elsewhere, send to each node whose copies catch up: they share its rate.
fn senders<R: Runtime>(here: &Core<R>) -> BTreeMap<NodeId, u64> {
    let now = here.rt.now();
    let (counted, known) = here.paces.with(|paces| paces.senders.clone());
    if counted.is_some_and(|at| now.since(at) < COUNT_EVERY) {
        return known;
    }
    let mut senders: BTreeMap<NodeId, BTreeSet<(NodeId, CoreId)>> = BTreeMap::new();
    here.shard.with(|shard| {
        let mut add = |group: GroupId, node: NodeId| {
            if let Some(leader) = shard.leadership(group).leader {
                let cores = shard
                    .image
                    .node(leader)
                    .map_or(1, |leader| leader.cores.max(1));
                let sender = (leader, core_of(group, cores));
                senders.entry(node).or_default().insert(sender);
            }
        };
        here.survey.with(|survey| {
            for (group, behind) in survey.all_behind() {
                behind.iter().for_each(|behind| add(group, behind.node));
            }
        });
        for (_, partition, moving) in shard.image.moves() {
            let new = moving.target.iter();
            let new = new.filter(|member| !partition.replicas.contains(member));
            new.for_each(|member| add(partition.group, member.node));
        }
    });
    let count = |all: BTreeSet<_>| u64::try_from(all.len()).unwrap_or(u64::MAX);
    let senders: BTreeMap<NodeId, u64> = senders
        .into_iter()
        .map(|(node, all)| (node, count(all)))
        .collect();
    here.paces
        .with(|paces| paces.senders = (Some(now), senders.clone()));
    senders
}

#[cfg(test)]
#[path = "pace_test.rs"]
mod tests;
