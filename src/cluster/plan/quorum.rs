//! Chooses the controller quorum: three or five nodes if there are enough, preferring live nodes
//! and then different racks and machines.

use std::cmp::Reverse;

use corelog_base::{ColdSort, GroupId, NodeId, RaftMember};

use crate::placement_rank::Neighbours;
use crate::record::NodeState;
use crate::{MetadataImage, ObservedState};

/// The possible sizes of the controller quorum. An even number tolerates no more failures than one
/// voter less, and more than five only slow down each change.
const QUORUM_SIZES: [usize; 2] = [3, 5];

/// Chooses the voters among the `members` of the metadata's group, sorted by node id.
///
/// A voter keeps its vote during a restart, so an unreachable node counts as dead only once it is
/// lost. But if the voters change anyway, only the nodes that are in sync now count as alive.
pub(super) fn choose_voters(
    image: &MetadataImage,
    observed: &ObservedState,
    members: &[RaftMember],
) -> Vec<RaftMember> {
    let current = image.voters();
    let stays = |member: &RaftMember| {
        image.node(member.node).is_some_and(|node| node.state != NodeState::Leaving)
    };
    let may_vote = |member: &RaftMember| {
        stays(member) && (current.contains(member) || observed.is_reachable(member.node))
    };
    let candidates: Vec<RaftMember> = members.iter().copied().filter(may_vote).collect();

    let lenient_choice = best_quorum(image, &candidates, &|node| !observed.lost.contains(&node));
    if has_same_members(&lenient_choice, current) {
        return lenient_choice;
    }

    let is_in_sync = |node| observed.is_in_sync(GroupId::METADATA, node);
    let chosen = best_quorum(image, &candidates, &is_in_sync);

    // A cluster of two keeps its number of voters, so a leaving voter waits for its replacement.
    let may_return = |member: &RaftMember| {
        stays(member) && !may_vote(member) && !observed.lost.contains(&member.node)
    };
    let awaits_replacement =
        chosen.len() == 1 && current.len() > 1 && members.iter().any(may_return);
    let can_change = !awaits_replacement && observed.reaches_majority(&nodes_of(&chosen));
    if can_change { chosen } else { current.to_vec() }
}

/// Returns whether both lists have the same members, in any order.
pub(super) fn has_same_members(left: &[RaftMember], right: &[RaftMember]) -> bool {
    left.len() == right.len() && left.iter().all(|member| right.contains(member))
}

fn nodes_of(members: &[RaftMember]) -> Vec<NodeId> {
    members.iter().map(|member| member.node).collect()
}

/// Returns the quorum of three or five candidates that tolerates the most failures. With fewer
/// candidates, the number of voters stays as far as possible.
fn best_quorum(
    image: &MetadataImage,
    candidates: &[RaftMember],
    is_alive: &dyn Fn(NodeId) -> bool,
) -> Vec<RaftMember> {
    let sizes = QUORUM_SIZES.into_iter().filter(|size| *size <= candidates.len());
    let quorums = sizes.map(|size| pick_voters(image, candidates, size, is_alive));
    // On a tie the last quorum wins, which is the larger one.
    let best = quorums.max_by_key(|voters| fault_tolerance(image, voters, is_alive));

    best.unwrap_or_else(|| {
        // Two voters must both run, and one voter must not lose its disk. Neither is better, so a
        // cluster of two keeps what it has, and only replaces the voters that leave.
        let (mut voters, others): (Vec<RaftMember>, Vec<RaftMember>) =
            candidates.iter().partition(|member| image.voters().contains(member));
        let missing = image.voters().len().max(1).saturating_sub(voters.len());
        voters.extend(pick_voters(image, &others, missing.min(others.len()), is_alive));
        voters.cold_sort_by_key(|member| member.node);
        voters
    })
}

/// Returns whether the quorum survives the loss of any one rack, whether it survives that of any
/// one machine, and how many more nodes it can lose.
///
/// In this order, three voters in three racks rank above five of which three share a rack.
fn fault_tolerance(
    image: &MetadataImage,
    voters: &[RaftMember],
    is_alive: &dyn Fn(NodeId) -> bool,
) -> (bool, bool, i64) {
    let mut living = nodes_of(voters);
    living.retain(|node| is_alive(*node));
    let majority = voters.len() / 2 + 1;
    let survives = |count_neighbours: fn(Neighbours) -> usize| {
        let sizes = living
            .iter()
            .map(|node| 1 + count_neighbours(image.neighbours_for_moves(*node, &living)));
        living.len() - sizes.max().unwrap_or(0) >= majority
    };

    let spare_count = living.len() as i64 - majority as i64;
    (survives(|near| near.in_rack), survives(|near| near.on_machine), spare_count)
}

/// Picks `size` voters, preferring nodes that are alive, not drained, and in different racks and
/// machines. A current voter wins a tie.
fn pick_voters(
    image: &MetadataImage,
    candidates: &[RaftMember],
    size: usize,
    is_alive: &dyn Fn(NodeId) -> bool,
) -> Vec<RaftMember> {
    let mut chosen: Vec<RaftMember> = Vec::new();
    while chosen.len() < size {
        let chosen_nodes = nodes_of(&chosen);
        let rest = candidates.iter().filter(|member| !chosen.contains(member));
        let next = rest.min_by_key(|member| {
            (
                Reverse(is_alive(member.node)),
                image.is_drained(member.node),
                image.neighbours_for_moves(member.node, &chosen_nodes),
                Reverse(image.voters().contains(member)),
                member.node,
            )
        });
        chosen.push(*next.expect("there are at least `size` candidates"));
    }

    chosen.cold_sort_by_key(|member| member.node);
    chosen
}
