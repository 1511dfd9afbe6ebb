//! Which nodes decide about the metadata, and which ones leave the cluster.

use std::cmp::Reverse;

use corelog_base::{Member, NodeId};

use super::cluster::check_level;
use super::steps::{Silence, take_back};
use crate::record::{Node, NodeState, Record};
use crate::{Error, Image, Kind};

/// More would make each change slower, and none safer.
const VOTERS_MAX: usize = 5;
/// So many topics are named in a refusal.
const NAMED_MAX: usize = 20;

/// The records that choose the metadata's voters, and let nodes go that have given everything away.
pub(super) fn plan_keepers(image: &Image, silence: &Silence) -> Vec<Record> {
    let mut all: Vec<Member> = image
        .voters()
        .iter()
        .chain(image.learners())
        .copied()
        .collect();
    all.sort_by_key(|member| member.node);
    let chosen = choose(image, silence, &all);
    let gone: Vec<NodeId> = image
        .nodes()
        .filter(|node| !silence.votes.contains(&node.id) && may_go(image, node, &chosen))
        .map(|n| n.id)
        .collect();
    let learners = all
        .iter()
        .filter(|m| !chosen.contains(m) && !gone.contains(&m.node));
    let learners: Vec<Member> = learners.copied().collect();
    let mut records = Vec::new();
    if !is_same(&chosen, image.voters()) {
        records.push(Record::Voters(chosen));
    }
    if !is_same(&learners, image.learners()) {
        records.push(Record::Learners(learners));
    }
    records.extend(gone.into_iter().map(Record::NodeRemoved));
    records
}

fn is_same(one: &[Member], other: &[Member]) -> bool {
    one.len() == other.len() && one.iter().all(|member| other.contains(member))
}

/// An odd number of nodes, in different racks where there are some. A voter stays one as long as nobody is better.
fn choose(image: &Image, silence: &Silence, all: &[Member]) -> Vec<Member> {
    let is_voter = |member: &Member| image.voters().contains(member);
    let may_vote = |member: &&Member| {
        let node = image.node(member.node);
        let stays = node.is_some_and(|node| node.state != NodeState::Leaving);
        stays && (is_voter(member) || !silence.now.contains(&member.node))
    };
    let mut rest: Vec<&Member> = all.iter().filter(may_vote).collect();
    let count = match rest.len() {
        // Two voters need each other. So a cluster of two keeps what it has, unless its only voter leaves.
        0..=2 => {
            let voters = rest.iter().filter(|member| is_voter(member)).count();
            voters.max(rest.len().min(1))
        }
        count => count.min(VOTERS_MAX).div_ceil(2) * 2 - 1,
    };
    if count == 0 {
        return image.voters().to_vec();
    }
    let mut chosen: Vec<Member> = Vec::new();
    while chosen.len() < count {
        let rack = |node: NodeId| image.node(node).and_then(|node| node.rack.as_ref());
        let rank = |member: &&Member| {
            let node = image.node(member.node);
            let is_active = node.is_some_and(|node| node.state == NodeState::Active);
            let is_there = is_active && !silence.long.contains(&member.node);
            let own = rack(member.node);
            let near = chosen
                .iter()
                .filter(|m| own.is_some() && rack(m.node) == own)
                .count();
            (
                Reverse(is_there),
                near,
                Reverse(is_voter(member)),
                member.node,
            )
        };
        let best = rest
            .iter()
            .enumerate()
            .min_by_key(|(_, member)| rank(member));
        let (at, _) = best.expect("there are as many");
        chosen.push(*rest.remove(at));
    }
    chosen.sort_by_key(|member| member.node);
    chosen
}

/// Whether a node that leaves has nothing any more that others need.
fn may_go(image: &Image, node: &Node, voters: &[Member]) -> bool {
    let votes = |members: &[Member]| members.iter().any(|member| member.node == node.id);
    let moves = || {
        image
            .moves()
            .flat_map(|(_, partition, _)| partition.members())
    };
    node.state == NodeState::Leaving
        && !votes(voters)
        && !votes(image.voters())
        && image.load().of(node.id).copies == 0
        && moves().all(|member| member.node != node.id)
}

/// The records that drain a node, take it back, or let it leave.
///
/// # Errors
/// `InvalidRequest`, with what stands against it.
pub fn plan_node_state(
    image: &Image,
    silence: &Silence,
    id: NodeId,
    state: NodeState,
) -> Result<Vec<Record>, Error> {
    check_level(image)?;
    let refuse = |why: String| Err(Error::new(Kind::InvalidRequest, why));
    if state == NodeState::Leaving && image.admitted().any(|admitted| admitted.node == id) {
        return Ok(give_up(image, id));
    }
    let Some(node) = image.node(id) else {
        return refuse(format!("this cluster has no node {id}"));
    };
    if node.state == state {
        return Ok(Vec::new());
    }
    let others: Vec<&Node> = image.nodes().filter(|other| other.id != id).collect();
    let takers = others.iter().filter(|o| o.state == NodeState::Active);
    let stay = takers.count();
    let mut drained = others.iter().filter(|o| o.state == NodeState::Draining);
    let drained = drained.next().map(|drained| drained.id);
    let undrain = drained.map_or(String::new(), |drained| {
        format!("undrain node {drained} or ")
    });
    if state != NodeState::Active && stay == 0 {
        return refuse(format!(
            "node {id} is the only one that takes partitions: {undrain}add another one first"
        ));
    }
    if state == NodeState::Leaving {
        let copies = |topic: &&crate::Topic| {
            let partitions = topic.partitions().iter();
            partitions.map(|p| p.wished().len()).max().unwrap_or(0)
        };
        let wide = image.topics().filter(|topic| copies(topic) > stay);
        let wide: Vec<&crate::Topic> = wide.collect();
        if let Some(topic) = wide.first() {
            let names: Vec<&str> = wide.iter().take(NAMED_MAX).map(|t| &*t.name).collect();
            let more = if wide.len() > NAMED_MAX { " …" } else { "" };
            return refuse(format!(
                "topic {} has {} copies on as many nodes, and without node {id} only {stay} would take them: {undrain}add a \
                 node first. Or run `corelog cluster drain {id}`, then `corelog topic alter --replicas {stay} {}{more}`, and \
                 remove the node then",
                topic.name,
                copies(topic),
                names.join(" ")
            ));
        }
        let rest = image
            .voters()
            .iter()
            .map(|voter| voter.node)
            .filter(|voter| *voter != id);
        let (silent, heard): (Vec<NodeId>, Vec<NodeId>) =
            rest.partition(|n| silence.now.contains(n));
        if !silent.is_empty() && heard.len() <= silent.len() {
            let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
            return refuse(format!(
                "the cluster needs node {id} for its decisions while node {} can't be reached",
                silent.join(" and ")
            ));
        }
    }
    Ok(set_state(image, silence, node, state))
}

fn set_state(image: &Image, silence: &Silence, node: &Node, state: NodeState) -> Vec<Record> {
    let mut records = vec![Record::Node(Node {
        state,
        ..node.clone()
    })];
    if state == NodeState::Active {
        records.extend(take_back(image, silence, node.id));
    }
    records
}

/// A node that was let in, and has never come. It has nothing but its place.
fn give_up(image: &Image, id: NodeId) -> Vec<Record> {
    let learners = image.learners().iter().copied();
    let others = learners.filter(|learner| learner.node != id);
    vec![Record::Learners(others.collect()), Record::NodeRemoved(id)]
}

#[cfg(test)]
#[path = "keepers_test.rs"]
mod tests;
