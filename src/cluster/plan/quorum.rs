//! Which nodes form the controller quorum: three or five where there are as many, the living first, then by racks.

use std::cmp::Reverse;

use corelog_base::{ColdSort, GroupId, Member, NodeId};

use crate::record::NodeState;
use crate::{Image, Observed};

/// An even number tolerates no more failures than one voter less. More than five would only make each change slower.
const SIZES: [usize; 2] = [3, 5];

/// The voters among `all` replicas of the metadata, sorted by node.
///
/// A voter that restarts keeps its vote, so a node that is away counts as dead only once it is lost. But if the voters
/// change anyway, only the nodes that are in sync now count as living.
pub(super) fn choose_voters(image: &Image, observed: &Observed, all: &[Member]) -> Vec<Member> {
    let present = image.voters();
    let may_vote = |member: &Member| {
        let node = image.node(member.node);
        node.is_some_and(|node| node.state != NodeState::Leaving)
            && (present.contains(member) || observed.is_reachable(member.node))
    };
    let candidates: Vec<Member> = all.iter().copied().filter(may_vote).collect();
    let patient = best(image, &candidates, &|node| !observed.lost.contains(&node));
    if is_same(&patient, present) {
        return patient;
    }
    let is_in_sync = |node| observed.is_in_sync(GroupId::METADATA, node);
    let chosen = best(image, &candidates, &is_in_sync);
    if observed.reaches_majority(&nodes_of(&chosen)) {
        chosen
    } else {
        present.to_vec()
    }
}

pub(super) fn is_same(one: &[Member], other: &[Member]) -> bool {
    one.len() == other.len() && one.iter().all(|member| other.contains(member))
}

fn nodes_of(members: &[Member]) -> Vec<NodeId> {
    members.iter().map(|member| member.node).collect()
}

fn best(image: &Image, candidates: &[Member], is_alive: &dyn Fn(NodeId) -> bool) -> Vec<Member> {
    let sizes = SIZES.into_iter().filter(|size| *size <= candidates.len());
    let quorums = sizes.map(|size| pick(image, candidates, size, is_alive));
    // Of equals the last one wins, which is the larger one.
    let best = quorums.max_by_key(|voters| tolerance(image, voters, is_alive));
    best.unwrap_or_else(|| {
        // Two voters need each other. So a cluster of two keeps what it has, unless its only voter leaves.
        let voters = candidates.iter().filter(|m| image.voters().contains(m));
        let mut voters: Vec<Member> = voters.copied().collect();
        if voters.is_empty() {
            voters = pick(image, candidates, candidates.len().min(1), is_alive);
        }
        voters
    })
}

/// What a quorum can lose and go on: whether any one rack, and how many more nodes. So three voters in three racks are
/// better than five, of which three share a rack.
fn tolerance(image: &Image, voters: &[Member], is_alive: &dyn Fn(NodeId) -> bool) -> (bool, i64) {
    let mut living = nodes_of(voters);
    living.retain(|node| is_alive(*node));
    let majority = voters.len() / 2 + 1;
    let racks = living.iter().map(|n| 1 + image.rack_mates(*n, &living));
    let survives_rack = living.len() - racks.max().unwrap_or(0) >= majority;
    (survives_rack, living.len() as i64 - majority as i64)
}

/// So many candidates, in the order of the planner's goals. A voter stays one as long as nobody is better.
fn pick(
    image: &Image,
    candidates: &[Member],
    size: usize,
    is_alive: &dyn Fn(NodeId) -> bool,
) -> Vec<Member> {
    let mut chosen: Vec<Member> = Vec::new();
    while chosen.len() < size {
        let beside = nodes_of(&chosen);
        let rest = candidates.iter().filter(|member| !chosen.contains(member));
        let next = rest.min_by_key(|member| {
            (
                Reverse(is_alive(member.node)),
                image.is_drained(member.node),
                image.rack_mates(member.node, &beside),
                Reverse(image.voters().contains(member)),
                member.node,
            )
        });
        chosen.push(*next.expect("there are as many candidates"));
    }
    chosen.cold_sort_by_key(|member| member.node);
    chosen
}
