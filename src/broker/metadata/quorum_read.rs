//! Evaluates the responses to a quorum read: whether they confirm the controller, and what the
//! cluster's time is. `core/permit.rs` sends the requests.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, NodeId, TimestampMs};
use corelog_cluster::MetadataImage;

use crate::api::{ClockReport, QuorumStatus};
use crate::replica::ClusterTime;
use crate::{Error, Result};

/// The largest difference between a node's clock and the cluster's time that causes no warning.
pub(crate) const CLOCK_SKEW_MS_MAX: i64 = 60_000;

/// One node's response to a quorum read: the controller that it follows, and its time.
pub(crate) struct QuorumReadResponse {
    node: NodeId,
    /// The controller according to the responding node, if it has one.
    controller: Option<NodeId>,
    /// The responding node's time. `None` if its version doesn't report one.
    clock: Option<ClockReport>,
}

impl QuorumReadResponse {
    /// Extracts the controller from a node's response. The controller describes the quorum, and any
    /// other node names the controller in its error.
    pub(crate) fn new(
        node: NodeId,
        result: &Result<QuorumStatus>,
        clock: Option<ClockReport>,
    ) -> Self {
        let controller = match result {
            Ok(quorum) => Some(quorum.leader),
            Err(Error::NotController { leader }) => *leader,
            Err(_) => None,
        };

        Self { node, controller, clock }
    }
}

/// Whether a majority of the quorum's voters has named the quorum's leader as the controller.
pub(crate) fn is_controller_confirmed(
    quorum: &QuorumStatus,
    responses: &[QuorumReadResponse],
) -> bool {
    let confirmations = responses
        .iter()
        .filter(|response| quorum.voters.contains(&response.node))
        .filter(|response| response.controller == Some(quorum.leader))
        .count();

    2 * confirmations > quorum.voters.len()
}

/// Whether a majority of the image's voters names the same controller.
pub(crate) fn majority_agrees_on_controller(
    image: &MetadataImage,
    responses: &[QuorumReadResponse],
) -> bool {
    let voters = image.voters();
    let named = responses
        .iter()
        .filter(|response| voters.iter().any(|voter| voter.node == response.node))
        .filter_map(|response| response.controller);

    named.clone().any(|controller| {
        let votes = named.clone().filter(|other| *other == controller).count();
        2 * votes > voters.len()
    })
}

/// Whether a majority of the members' clocks agrees within [`CLOCK_SKEW_MS_MAX`], so that the other
/// clocks don't matter.
pub(crate) fn majority_agrees_on_time(
    image: &MetadataImage,
    responses: &[QuorumReadResponse],
) -> bool {
    let Some(time) = cluster_time(image, responses) else {
        return false;
    };
    let Some(lower_bound) = time.lower_bound else {
        return false;
    };

    time.wall_upper_bound.0.saturating_sub(lower_bound.0) <= CLOCK_SKEW_MS_MAX
}

/// Returns all registered nodes, and the metadata voters that have not registered yet.
pub(crate) fn member_nodes(image: &MetadataImage) -> BTreeSet<NodeId> {
    let voters = image.voters().iter().map(|voter| voter.node);
    image.nodes().map(|node| node.id).chain(voters).collect_tree()
}

/// Computes the times that a majority of the members and a majority of their machines have both
/// reached, and both not passed. Returns `None` if no member has reported a time.
///
/// The nodes of a machine share its clock. So a machine with most of the nodes can't outvote the
/// others.
pub(crate) fn cluster_time(
    image: &MetadataImage,
    responses: &[QuorumReadResponse],
) -> Option<ClusterTime> {
    let members = member_nodes(image);
    let by_nodes = majority_times(&members, responses, |node| node)?;
    let by_machines = majority_times(&members, responses, |node| image.machine_of(node))?;

    // The minimum of two options is `None` if either is.
    Some(ClusterTime {
        lower_bound: by_nodes.lower_bound.min(by_machines.lower_bound),
        upper_bound: by_nodes.upper_bound.max(by_machines.upper_bound),
        wall_upper_bound: by_nodes.wall_upper_bound.max(by_machines.wall_upper_bound),
        wall_lower_bound: by_nodes.wall_lower_bound.min(by_machines.wall_lower_bound),
    })
}

/// Computes the times that a majority of the voters has reached and has not passed. `voter_of`
/// names the voter to which a member belongs. Returns `None` if no member has reported a time.
///
/// A voter without a response may have any time. A voter whose version reports no time is not
/// counted. A voter with several responses has reached a time if most of those have.
fn majority_times<V: Ord>(
    members: &BTreeSet<NodeId>,
    responses: &[QuorumReadResponse],
    voter_of: impl Fn(NodeId) -> V,
) -> Option<ClusterTime> {
    let mut clocks_by_voter: BTreeMap<V, Vec<ClockReport>> = BTreeMap::new();
    for response in responses.iter().filter(|response| members.contains(&response.node)) {
        clocks_by_voter.entry(voter_of(response.node)).or_default().extend(response.clock);
    }
    let voter_count = BTreeSet::from_iter(members.iter().map(|node| voter_of(*node))).len();
    let silent_count = voter_count - clocks_by_voter.len();

    let bounds = |time_of: fn(&ClockReport) -> TimestampMs| {
        let of_voter = |clocks: &Vec<ClockReport>| {
            let times = Vec::from_iter(clocks.iter().map(time_of));
            Some((majority_bound(times.clone(), 0).0?, majority_bound(times, 0).1?))
        };
        let (reached, not_passed) = clocks_by_voter.values().filter_map(of_voter).unzip();
        (majority_bound(reached, silent_count).0, majority_bound(not_passed, silent_count).1)
    };
    let (lower_bound, upper_bound) = bounds(|clock| clock.steady);
    let (wall_lower_bound, wall_upper_bound) = bounds(|clock| clock.wall);

    Some(ClusterTime {
        lower_bound,
        upper_bound: upper_bound?,
        wall_upper_bound: wall_upper_bound?,
        wall_lower_bound,
    })
}

/// Returns the time that a majority has reached, and the time that a majority has not passed. The
/// latter is the latest of `times` if too many are silent.
fn majority_bound(
    mut times: Vec<TimestampMs>,
    silent_count: usize,
) -> (Option<TimestampMs>, Option<TimestampMs>) {
    times.sort_unstable();
    // The element at index `half` completes a majority, counted from either end.
    let half = usize::midpoint(times.len(), silent_count);
    (times.iter().rev().nth(half).copied(), times.get(half).or(times.last()).copied())
}

#[cfg(test)]
mod tests {
    use corelog_base::LeaderEpoch;

    use super::*;

    #[test]
    fn only_a_majority_of_all_clocks_makes_it_later() {
        let check = |count: i32, clocks: &[i64], reached: Option<i64>, latest: i64| {
            let response = |(node, clock): (i32, &i64)| QuorumReadResponse {
                node: NodeId(node),
                controller: None,
                clock: (*clock >= 0).then_some(ClockReport {
                    steady: TimestampMs(*clock),
                    wall: TimestampMs(*clock + 1),
                }),
            };
            let responses: Vec<QuorumReadResponse> = (0..).zip(clocks).map(response).collect();

            let reached = reached.map(TimestampMs);
            let latest = TimestampMs(latest);
            let comparison =
                majority_times(&(0..count).map(NodeId).collect(), &responses, |node| node);
            let latest_wall = TimestampMs(latest.0 + 1);
            assert_eq!(
                comparison,
                Some(ClusterTime {
                    lower_bound: reached,
                    upper_bound: latest,
                    wall_upper_bound: latest_wall,
                    wall_lower_bound: reached.map(|time| TimestampMs(time.0 + 1)),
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
    fn a_machine_has_one_vote_however_many_nodes_it_has() {
        // The nodes from 2 on share a machine, whose clock is ahead.
        let reached = |clocks: &[(i32, i64)]| {
            let responses = Vec::from_iter(clocks.iter().map(|(node, time)| QuorumReadResponse {
                node: NodeId(*node),
                controller: None,
                clock: Some(ClockReport { steady: TimestampMs(*time), wall: TimestampMs(*time) }),
            }));
            let time =
                majority_times(&(0..5).map(NodeId).collect(), &responses, |node| node.0.min(2));
            time.unwrap().lower_bound.map(|time| time.0)
        };

        assert_eq!(reached(&[(0, 7), (1, 8), (2, 900), (3, 900), (4, 900)]), Some(8));
        assert_eq!(reached(&[(0, 7), (2, 900)]), Some(7));
        assert_eq!(reached(&[(2, 900), (3, 900), (4, 900)]), None);
    }

    #[test]
    fn a_controller_needs_a_majority_of_its_voters() {
        let quorum = QuorumStatus {
            leader: NodeId(1),
            epoch: LeaderEpoch(3),
            high_watermark: 9,
            log_end: 9,
            voters: [1, 2, 3].map(NodeId).into(),
        };
        let check = |named: &[(i32, Option<i32>)], expected| {
            let response = |(node, controller): &(i32, Option<i32>)| QuorumReadResponse {
                node: NodeId(*node),
                controller: controller.map(NodeId),
                clock: None,
            };
            let responses: Vec<QuorumReadResponse> = named.iter().map(response).collect();
            assert_eq!(is_controller_confirmed(&quorum, &responses), expected, "{named:?}");
        };

        check(&[(1, Some(1)), (3, Some(1))], true);
        check(&[(1, Some(1)), (2, Some(3)), (3, None)], false);
        check(&[(1, Some(1)), (4, Some(1)), (5, Some(1))], false);
    }
}
