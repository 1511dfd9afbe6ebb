//! What a cluster does by itself: it brings its members and its partitions to where they belong, a few at a time.
//!
//! Each plan starts from the image, so the next controller goes on where this one has stopped.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use corelog_base::NodeId;

use super::cluster::plan_level;
use super::hosts::{Hosts, can_decide};
use super::keepers::plan_keepers;
use super::leads::spread_leaders;
use crate::Image;
use crate::image::Topic;
use crate::names::INTERNAL;
use crate::record::{LEVEL_OF_MOVES, MoveReason, Moving, NodeState, Partition, Record};

/// So many partitions move at a time for the cluster's own reasons. The next ones are chosen once some of these
/// have arrived.
const MOVES_MAX: usize = 20;
/// Internal topics get no more copies than this by themselves.
const COPIES_MAX: usize = 3;

/// Which nodes the controller doesn't hear, which ones it can't do without, and what takes long.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Silence {
    /// Not heard at the moment.
    pub now: BTreeSet<NodeId>,
    /// Not heard for so long that others do their work.
    pub long: BTreeSet<NodeId>,
    /// The metadata's group may need their votes, whatever the metadata wishes by now.
    pub votes: BTreeSet<NodeId>,
    /// Moves that have been under way for so long that another one begins beside them, by their epochs. Some may never
    /// end.
    pub moves: BTreeSet<u32>,
    /// Groups of which the controller knows no leader that it hears.
    pub leaderless: BTreeSet<corelog_base::GroupId>,
}

/// The next records of a cluster that looks after itself; none if there is nothing to do before something else
/// has happened.
pub fn plan_steps(image: &Image, silence: &Silence) -> Vec<Record> {
    let raised = plan_level(image);
    if !raised.is_empty() || image.level() < LEVEL_OF_MOVES {
        return raised;
    }
    let mut records = plan_keepers(image, silence);
    records.extend(moves(image, silence));
    records
}

/// One reason at a time, the most urgent first. So a partition is planned once.
fn moves(image: &Image, silence: &Silence) -> Vec<Record> {
    let goes_on = |partition: &Partition, moving: &Moving| {
        let there: Vec<NodeId> = partition.replicas.iter().map(|m| m.node).collect();
        let mut new = moving.target.iter().map(|m| m.node);
        can_decide(&there, &silence.now)
            && new.all(|node| there.contains(&node) || !silence.now.contains(&node))
    };
    let under_way = image
        .moves()
        .filter(|(_, partition, m)| m.reason != MoveReason::Asked && goes_on(partition, m));
    let epochs: Vec<u32> = under_way.map(|(_, _, moving)| moving.epoch).collect();
    let young = epochs.iter().filter(|e| !silence.moves.contains(e)).count();
    // Those that take long leave room for one more at a time.
    let room = MOVES_MAX.saturating_sub(epochs.len());
    let room = room.max(1usize.saturating_sub(young));
    let steps: [fn(&mut Hosts<'_>, &Image, &Silence, usize); 5] =
        [go_elsewhere, drain, copy, balance, spread_leaders];
    for step in steps {
        let mut hosts = Hosts::new(image, &silence.now);
        step(&mut hosts, image, silence, room);
        let records = hosts.into_records();
        if !records.is_empty() {
            return records;
        }
    }
    Vec::new()
}

pub(super) fn nodes_of(partition: &Partition) -> Vec<NodeId> {
    partition
        .wished()
        .iter()
        .map(|member| member.node)
        .collect()
}

/// Whether a node has none of a partition's present replicas.
fn is_new(partition: &Partition, node: NodeId) -> bool {
    partition
        .replicas
        .iter()
        .all(|replica| replica.node != node)
}

/// Moves to a node that is lost get another one. Where somebody has asked for this very node, it stays: then the topic
/// isn't balanced any more.
fn go_elsewhere(hosts: &mut Hosts<'_>, image: &Image, silence: &Silence, _: usize) {
    for (topic, partition, moving) in image.moves() {
        if moving.reason == MoveReason::Asked && !topic.settings().balances {
            continue;
        }
        let mut nodes = nodes_of(partition);
        let lost = nodes
            .iter()
            .position(|n| silence.long.contains(n) && is_new(partition, *n));
        let Some(at) = lost else {
            continue;
        };
        let mut stay = nodes.clone();
        stay.remove(at);
        match hosts.best(partition, &stay, at == 0) {
            Some(node) => nodes[at] = node,
            // A copy that is missing is made there, if nowhere else.
            None if moving.reason == MoveReason::Copies
                || nodes.len() > partition.replicas.len() =>
            {
                continue;
            }
            // It stays where it is until there is a node for it.
            None => nodes = partition.replicas.iter().map(|r| r.node).collect(),
        }
        hosts.go(topic.id, partition, &nodes, moving.reason);
    }
}

/// Nodes that are drained give their partitions away. What has no other place stays, and is led elsewhere.
fn drain(hosts: &mut Hosts<'_>, image: &Image, silence: &Silence, room: usize) {
    let drained = image.nodes().filter(|node| node.state != NodeState::Active);
    let drained = drained.filter(|node| hosts.tasks(node.id).copies > 0);
    let drained: BTreeSet<NodeId> = drained.map(|node| node.id).collect();
    if drained.is_empty() {
        return;
    }
    for topic in image.topics() {
        for partition in topic.partitions() {
            let mut nodes = nodes_of(partition);
            if !nodes.iter().any(|node| drained.contains(node)) {
                continue;
            }
            // One that is on its way there turns round, and takes no room.
            if hosts.planned() >= room && partition.moving.is_none() {
                continue;
            }
            // Nobody waits for a copy on a node that is away.
            let leaves = |node: &NodeId| {
                drained.contains(node) || silence.now.contains(node) && is_new(partition, *node)
            };
            for at in 0..nodes.len() {
                let stay = nodes.iter().filter(|node| !leaves(node));
                let stay: Vec<NodeId> = stay.copied().collect();
                if leaves(&nodes[at])
                    && let Some(node) = hosts.best(partition, &stay, at == 0)
                {
                    nodes[at] = node;
                }
            }
            // The sort is stable: the order of the others stays.
            nodes.sort_by_key(|node| drained.contains(node));
            hosts.go(topic.id, partition, &nodes, MoveReason::Drain);
        }
    }
}

/// The records that let a node keep the partitions that its drain has put on their way. Those of a node that can't be
/// reached go on, because they lack a copy without the new one.
pub(super) fn take_back(image: &Image, silence: &Silence, node: NodeId) -> Vec<Record> {
    if silence.now.contains(&node) {
        return Vec::new();
    }
    let mut hosts = Hosts::new(image, &silence.now);
    for (topic, partition, moving) in image.moves() {
        let there: Vec<NodeId> = partition.replicas.iter().map(|r| r.node).collect();
        let mut nodes = nodes_of(partition);
        if moving.reason != MoveReason::Drain || !there.contains(&node) || nodes.contains(&node) {
            continue;
        }
        // Other new copies stay: they replace another drained node, or somebody has asked for more copies.
        let new = nodes.iter_mut().filter(|new| !there.contains(new));
        // In the node's own rack is the one that was chosen in its place.
        let near = |new: NodeId| image.node(node).map_or(0, |it| hosts.near(it, &[new]));
        let worth = |new: NodeId| (Reverse(near(new)), !silence.now.contains(&new));
        let Some(spared) = new.min_by_key(|new| worth(**new)) else {
            continue;
        };
        *spared = node;
        // The preferred leader is the one from before the drain.
        nodes.sort_by_key(|id| there.iter().position(|t| t == id).unwrap_or(there.len()));
        hosts.go(topic.id, partition, &nodes, MoveReason::Drain);
    }
    hosts.into_records()
}

/// Internal topics have as many copies as new topics get.
fn copy(hosts: &mut Hosts<'_>, image: &Image, _: &Silence, room: usize) {
    let wanted = usize::from(image.broker_settings().replication_default).min(COPIES_MAX);
    for topic in INTERNAL.iter().filter_map(|name| image.topic_named(name)) {
        for partition in topic.partitions() {
            if hosts.planned() < room && partition.wished().len() < wanted {
                hosts.copy(topic.id, partition, wanted, MoveReason::Copies);
            }
        }
    }
}

/// A node with much less than its share takes partitions from those with more than theirs.
fn balance(hosts: &mut Hosts<'_>, image: &Image, silence: &Silence, room: usize) {
    let takers: Vec<(NodeId, u64)> = hosts.takers().map(|n| (n.id, u64::from(n.cores))).collect();
    let cores: u64 = takers.iter().map(|(_, cores)| cores).sum();
    let all: u64 = takers
        .iter()
        .map(|(node, _)| u64::from(hosts.tasks(*node).copies))
        .sum();
    let cores_of = |node: NodeId| {
        image
            .node(node)
            .map_or(1, |node| u64::from(node.cores.max(1)))
    };
    for (to, to_cores) in &takers {
        // Below nine tenths of its share, also with one more: less is not worth the way.
        let is_short = |hosts: &Hosts<'_>| {
            let next = u64::from(hosts.tasks(*to).copies) + 1;
            hosts.planned() < room && next * cores * 10 <= all * to_cores * 9
        };
        for topic in image.topics().filter(|topic| topic.settings().balances) {
            if !is_short(hosts) {
                break;
            }
            let has_it = |partition: &&Partition| nodes_of(partition).contains(to);
            let mut has_of_topic = topic.partitions().iter().filter(has_it).count();
            for partition in topic.partitions() {
                if has_of_topic >= share(topic, takers.len()) || !is_short(hosts) {
                    break;
                }
                // What lacks a copy already must not rest on a node that has just come.
                let lacks_copy = nodes_of(partition).iter().any(|n| silence.now.contains(n));
                if partition.moving.is_some() || lacks_copy {
                    continue;
                }
                let next = u64::from(hosts.tasks(*to).copies) + 1;
                let place = gives(hosts, image, partition, *to, |from| {
                    let rest = u64::from(hosts.tasks(from).copies).saturating_sub(1);
                    rest * to_cores >= next * cores_of(from)
                });
                if let Some(at) = place {
                    let mut nodes = nodes_of(partition);
                    nodes[at] = *to;
                    hosts.go(topic.id, partition, &nodes, MoveReason::Balance);
                    has_of_topic += 1;
                }
            }
        }
    }
}

/// How many copies of a topic one of so many nodes has, if they are spread.
fn share(topic: &Topic, nodes: usize) -> usize {
    let copies: usize = topic.partitions().iter().map(|p| p.wished().len()).sum();
    copies.div_ceil(nodes.max(1))
}

/// The place in a partition's list that goes to another node, if one of its nodes `may_give` and no two copies come
/// into one rack by it: that of the node with most to do.
fn gives(
    hosts: &Hosts<'_>,
    image: &Image,
    partition: &Partition,
    to: NodeId,
    may_give: impl Fn(NodeId) -> bool,
) -> Option<usize> {
    let nodes = nodes_of(partition);
    if nodes.contains(&to) {
        return None;
    }
    let taker = image.node(to)?;
    let places = nodes
        .iter()
        .enumerate()
        .filter(|(_, from)| may_give(**from));
    let places = places.filter(|(at, from)| {
        let mut rest = nodes.clone();
        rest.remove(*at);
        let before = image
            .node(**from)
            .map_or(usize::MAX, |node| hosts.near(node, &rest));
        hosts.near(taker, &rest) <= before
    });
    let wants_to_lead = hosts.tasks(to).leads;
    let (at, _) = places.max_by_key(|(at, from)| {
        let tasks = hosts.tasks(**from);
        // The preferred leadership goes along while the taker has fewer of them.
        let leads = *at == 0 && tasks.leads > wants_to_lead + 1;
        (leads, *at != 0 || nodes.len() == 1, tasks.copies)
    })?;
    Some(at)
}

#[cfg(test)]
#[path = "steps_test.rs"]
mod tests;
