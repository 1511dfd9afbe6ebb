//! Nodes are drained, come back and leave, and the members of the metadata's group follow.

use corelog_base::{ColdSort, Member, NodeId};

use super::cluster::check_level;
use super::drain::cancel_drain;
use super::quorum::{choose_voters, is_same};
use crate::record::{Node, NodeState, Record};
use crate::{Error, Image, Kind, Observed};

/// So many topics are named in a refusal.
const NAMED_MAX: usize = 20;

/// The records that choose the metadata's voters, and let nodes go that have given everything away.
pub(super) fn plan_members(image: &Image, observed: &Observed) -> Vec<Record> {
    let mut all: Vec<Member> = image
        .voters()
        .iter()
        .chain(image.learners())
        .copied()
        .collect();
    all.cold_sort_by_key(|member| member.node);
    all.dedup();
    let chosen = choose_voters(image, observed, &all);
    let gone: Vec<NodeId> = image
        .nodes()
        .filter(|node| !observed.needed_voters.contains(&node.id) && may_go(image, node, &chosen))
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
        && image.load().of(node.id).replicas == 0
        && moves().all(|member| member.node != node.id)
}

/// The records that drain a node, take it back, or let it leave.
///
/// # Errors
/// `InvalidRequest`, with what stands against it.
pub fn plan_node_state(
    image: &Image,
    observed: &Observed,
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
        let factor = |topic: &&crate::Topic| {
            let partitions = topic.partitions().iter();
            partitions.map(|p| p.target().len()).max().unwrap_or(0)
        };
        let wide = image.topics().filter(|topic| factor(topic) > stay);
        let wide: Vec<&crate::Topic> = wide.collect();
        if let Some(topic) = wide.first() {
            let names: Vec<&str> = wide.iter().take(NAMED_MAX).map(|t| &*t.name).collect();
            let more = if wide.len() > NAMED_MAX { " …" } else { "" };
            return refuse(format!(
                "topic {} has {} replicas on as many nodes, and without node {id} only {stay} would take them: {undrain}add a \
                 node first. Or run `corelog cluster drain {id}`, then `corelog topic alter --replicas {stay} {}{more}`, and \
                 remove the node then",
                topic.name,
                factor(topic),
                names.join(" ")
            ));
        }
        let rest = image
            .voters()
            .iter()
            .map(|voter| voter.node)
            .filter(|voter| *voter != id);
        let (silent, heard): (Vec<NodeId>, Vec<NodeId>) =
            rest.partition(|n| observed.unreachable.contains(n));
        if !silent.is_empty() && heard.len() <= silent.len() {
            let silent: Vec<String> = silent.iter().map(ToString::to_string).collect();
            return refuse(format!(
                "the controller quorum needs node {id} while node {} can't be reached",
                silent.join(" and ")
            ));
        }
    }
    Ok(set_state(image, observed, node, state))
}

fn set_state(image: &Image, observed: &Observed, node: &Node, state: NodeState) -> Vec<Record> {
    let mut records = vec![Record::Node(Node {
        state,
        ..node.clone()
    })];
    if state == NodeState::Active {
        records.extend(cancel_drain(image, observed, node.id));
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
#[path = "membership_test.rs"]
mod tests;
