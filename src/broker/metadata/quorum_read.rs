//! Judges the answers to a quorum read: whether they confirm the controller, and what time the cluster goes by.
//! `core/permit.rs` asks the questions.

use std::collections::BTreeSet;

use corelog_base::{CollectTree, NodeId, TimestampMs};
use corelog_cluster::Image;

use crate::api::{Quorum, Told};
use crate::replica::Compared;
use crate::{Error, Result};

/// A clock that differs from the majority by more than this gets a warning.
pub(crate) const SKEW_MS_MAX: i64 = 60_000;

/// What one node has answered.
pub(crate) struct Witness {
    node: NodeId,
    controller: Option<NodeId>,
    /// None from a version that doesn't tell it.
    clock: Option<Told>,
}

impl Witness {
    pub(crate) fn new(node: NodeId, found: &Result<Quorum>, clock: Option<Told>) -> Self {
        let controller = match found {
            Ok(quorum) => Some(quorum.leader),
            Err(Error::NotController { leader }) => *leader,
            Err(_) => None,
        };
        Self {
            node,
            controller,
            clock,
        }
    }
}

/// Whether a majority of the voters has named the controller that gave this answer.
pub(crate) fn is_confirmed(quorum: &Quorum, witnesses: &[Witness]) -> bool {
    let agrees = |witness: &&Witness| {
        quorum.voters.contains(&witness.node) && witness.controller == Some(quorum.leader)
    };
    2 * witnesses.iter().filter(agrees).count() > quorum.voters.len()
}

/// Whether a majority of the image's voters names the same controller.
pub(crate) fn has_one_controller(image: &Image, witnesses: &[Witness]) -> bool {
    let voters = image.voters();
    let votes = |witness: &&Witness| voters.iter().any(|voter| voter.node == witness.node);
    let named = || {
        witnesses
            .iter()
            .filter(votes)
            .filter_map(|witness| witness.controller)
    };
    named().any(|one| 2 * named().filter(|other| *other == one).count() > voters.len())
}

/// Whether a majority of the clocks agrees, so that the others don't matter.
pub(crate) fn has_one_time(image: &Image, witnesses: &[Witness]) -> bool {
    compare(&members(image), witnesses).is_some_and(|compared| {
        compared
            .reached
            .is_some_and(|reached| compared.latest_wall.0.saturating_sub(reached.0) <= SKEW_MS_MAX)
    })
}

/// A voter that has not registered yet is no node of the image.
pub(crate) fn members(image: &Image) -> BTreeSet<NodeId> {
    let voters = image.voters().iter().map(|voter| voter.node);
    image
        .nodes()
        .map(|node| node.id)
        .chain(voters)
        .collect_tree()
}

/// A silent member may have any time. One whose version tells no time is not counted. None if no member has told one.
pub(crate) fn compare(members: &BTreeSet<NodeId>, witnesses: &[Witness]) -> Option<Compared> {
    let answers = || {
        witnesses
            .iter()
            .filter(|witness| members.contains(&witness.node))
    };
    let sorted = |time: fn(Told) -> TimestampMs| {
        let mut times = Vec::from_iter(answers().filter_map(|witness| witness.clock.map(time)));
        times.sort_unstable();
        times
    };
    let clocks = sorted(|told| told.steady);
    let walls = sorted(|told| told.wall);
    let silent = members.len() - answers().count();
    let half = usize::midpoint(clocks.len(), silent);
    Some(Compared {
        reached: clocks.iter().rev().nth(half).copied(),
        latest: *clocks.get(half).or(clocks.last())?,
        latest_wall: *walls.get(half).or(walls.last())?,
    })
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn only_a_majority_of_all_clocks_makes_it_later() {
        let check = |count: i32, clocks: &[i64], reached: Option<i64>, latest: i64| {
            let witness = |(node, clock): (i32, &i64)| Witness {
                node: NodeId(node),
                controller: None,
                clock: (*clock >= 0).then_some(Told {
                    steady: TimestampMs(*clock),
                    wall: TimestampMs(*clock + 1),
                }),
            };
            let witnesses: Vec<Witness> = (0..).zip(clocks).map(witness).collect();
            let reached = reached.map(TimestampMs);
            let latest = TimestampMs(latest);
            let compared = compare(&(0..count).map(NodeId).collect(), &witnesses);
            let latest_wall = TimestampMs(latest.0 + 1);
            assert_eq!(
                compared,
                Some(Compared {
                    reached,
                    latest,
                    latest_wall
                }),
                "{clocks:?}"
            );
        };
        check(1, &[7, 900], Some(7), 7);
        check(2, &[900, 7], Some(7), 900);
        check(3, &[900, 7, 8], Some(8), 8);
        check(3, &[7, -1, -1], Some(7), 7);
        check(4, &[900, 7, 901, 8], Some(8), 900);
        check(4, &[900, 901], None, 901);
        check(5, &[900, 7, 901], Some(7), 901);
    }

    #[test]
    fn a_controller_needs_a_majority_of_its_voters() {
        let quorum = Quorum {
            leader: NodeId(1),
            epoch: LeaderEpoch(3),
            high_watermark: 9,
            log_end: 9,
            voters: [1, 2, 3].map(NodeId).into(),
        };
        let check = |named: &[(i32, Option<i32>)], expected| {
            let witness = |(node, controller): &(i32, Option<i32>)| Witness {
                node: NodeId(*node),
                controller: controller.map(NodeId),
                clock: None,
            };
            let witnesses: Vec<Witness> = named.iter().map(witness).collect();
            assert_eq!(is_confirmed(&quorum, &witnesses), expected, "{named:?}");
        };
        check(&[(1, Some(1)), (3, Some(1))], true);
        check(&[(1, Some(1)), (2, Some(3)), (3, None)], false);
        check(&[(1, Some(1)), (4, Some(1)), (5, Some(1))], false);
    }
}
