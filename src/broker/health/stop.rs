//! Decides whether nodes may stop together: every Raft group with a replica there must stay
//! available.
//!
//! A remaining replica counts only if its node has just reported it as usable, and its leader has
//! just reported it as caught up.
//!
//! The remaining replicas must have kept up in the last two seconds, and must reach each other.

use std::collections::BTreeMap;

use corelog_base::{ColdSort, GroupId, NodeId};
use corelog_cluster::{MetadataImage, TopicImage, is_internal};

use super::verdict::NodeReports;

/// The maximum number of partitions listed by name per obstacle. The rest are only counted.
const LISTED_PARTITIONS_MAX: usize = 3;

/// The result of `corelog cluster may-stop`: the reasons, if any, against stopping a node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StopVerdict {
    pub obstacles: Vec<StopObstacle>,
}

/// One reason why partitions or the controller quorum would be unavailable while a node is stopped.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StopObstacle {
    /// The explanation for the operator.
    pub message: String,
    /// Whether the obstacle exists even though all other replicas are in sync, so that waiting
    /// doesn't help. This applies with one or two replicas, or if `min.insync.replicas` requires
    /// all.
    pub is_by_design: bool,
}

impl StopVerdict {
    /// Returns whether all partitions and the controller quorum stay available without the node.
    pub fn is_safe(&self) -> bool {
        self.obstacles.is_empty()
    }
}

/// The way in which a stop would endanger the availability of a Raft group. `stopped` counts the
/// group's replicas on the stopping nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum StopImpact {
    /// The node has the group's only replica.
    OnlyReplica,
    /// The group has no leader to report its ISR, and may need this replica to elect one.
    Offline,
    /// The remaining in-sync replicas would not be a majority.
    NoQuorum { remaining: usize, replicas: usize, stopped: usize },
    /// The remaining in-sync replicas would be fewer than `min.insync.replicas`.
    BelowMinIsr { remaining: usize, replicas: usize, stopped: usize, min_isr: usize },
    /// The group's voters are changing, so any count of them would soon be outdated.
    Reconfiguring,
}

/// Returns the obstacles to stopping all `nodes` at once, with the partitions grouped by how they
/// are affected. The partitions of a topic that `may_describe` refuses are counted, but not named.
pub(crate) fn check_may_stop(
    reports: &NodeReports<'_>,
    nodes: &[NodeId],
    may_describe: &dyn Fn(&MetadataImage, &str) -> bool,
) -> StopVerdict {
    let mut obstacles: Vec<StopObstacle> =
        controller_obstacle(reports, nodes).into_iter().collect();

    let mut topics: Vec<&TopicImage> = reports.image.topics().collect();
    // Only the first partitions are listed by name, so put the users' topics first.
    topics.cold_sort_by_key(|topic| is_internal(&topic.name));

    let mut affected: BTreeMap<StopImpact, Vec<Option<String>>> = BTreeMap::new();
    for topic in topics {
        let is_visible = may_describe(reports.image, &topic.name);
        let min_isr = topic.settings().min_insync_replicas as usize;
        for partition in topic.partitions() {
            if !partition.members().any(|member| nodes.contains(&member.node)) {
                continue;
            }

            let replicas = partition.replica_nodes();
            let impact = match partition.moving {
                Some(_) => Some(StopImpact::Reconfiguring),
                None => stop_impact(reports, partition.group, &replicas, min_isr, nodes),
            };
            let Some(impact) = impact else { continue };

            let name = if is_visible {
                Some(format!("{}-{}", topic.name, partition.index.0))
            } else {
                None
            };
            affected.entry(impact).or_default().push(name);
        }
    }

    obstacles.extend(affected.iter().map(|(impact, partitions)| StopObstacle {
        message: impact.describe(&abbreviate_list(partitions)),
        is_by_design: impact.is_by_design(),
    }));
    StopVerdict { obstacles }
}

/// Returns an obstacle if stopping `nodes` would endanger the controller quorum.
fn controller_obstacle(reports: &NodeReports<'_>, nodes: &[NodeId]) -> Option<StopObstacle> {
    let group = GroupId::METADATA;
    let voters: Vec<NodeId> = reports.image.voters().iter().map(|voter| voter.node).collect();

    // During a reconfiguration, a node that the metadata no longer lists may still be a voter.
    let impact = if reports.leader_report(group).is_some_and(|report| report.is_reconfiguring) {
        StopImpact::Reconfiguring
    } else if voters.iter().any(|voter| nodes.contains(voter)) {
        // The metadata has no `min.insync.replicas`: a majority is enough.
        stop_impact(reports, group, &voters, 1, nodes)?
    } else {
        return None;
    };

    let message = match impact {
        StopImpact::OnlyReplica => {
            "the node is the only member of the controller quorum".to_owned()
        }
        StopImpact::Offline => {
            "the controller quorum has no leader: see 'corelog cluster health'".to_owned()
        }
        StopImpact::NoQuorum { remaining, replicas, .. }
        | StopImpact::BelowMinIsr { remaining, replicas, .. } => format!(
            "the controller quorum would be lost: {remaining} of {replicas} voters would be in sync and reach each other"
        ),
        StopImpact::Reconfiguring => {
            "the controller quorum is changing its members: try again soon".to_owned()
        }
    };

    Some(StopObstacle { message, is_by_design: impact.is_by_design() })
}

/// Returns how stopping the nodes `stopping` would affect a group with replicas on `nodes`, or
/// `None` if the group would stay available.
fn stop_impact(
    reports: &NodeReports<'_>,
    group: GroupId,
    nodes: &[NodeId],
    min_isr: usize,
    stopping: &[NodeId],
) -> Option<StopImpact> {
    let replicas = nodes.len();
    if replicas == 1 {
        return Some(StopImpact::OnlyReplica);
    }
    let Some(leader_report) = reports.leader_report(group) else {
        return Some(StopImpact::Offline);
    };

    let stays_in_sync = |node: &NodeId| {
        let lags = leader_report.lagging.contains(node)
            || leader_report.out_of_sync.iter().any(|replica| replica.node == *node);
        !stopping.contains(node) && !lags && reports.is_replica_usable(group, *node)
    };
    let in_sync: Vec<NodeId> = nodes.iter().copied().filter(stays_in_sync).collect();

    // Any of them may become the leader, so assume the one that reaches the fewest others.
    let reachable_counts = in_sync.iter().map(|leader| {
        in_sync.iter().filter(|node| reports.are_linked(group, *leader, **node)).count()
    });
    let remaining = reachable_counts.min().unwrap_or(0);

    // A partition never requires more acknowledgements than it has replicas.
    let min_isr = min_isr.min(replicas);
    let stopped = nodes.iter().filter(|node| stopping.contains(node)).count();
    if remaining <= replicas / 2 {
        Some(StopImpact::NoQuorum { remaining, replicas, stopped })
    } else if remaining < min_isr {
        Some(StopImpact::BelowMinIsr { remaining, replicas, stopped, min_isr })
    } else if leader_report.is_reconfiguring {
        Some(StopImpact::Reconfiguring)
    } else {
        None
    }
}

impl StopImpact {
    /// Returns whether the impact exists even though all other replicas are in sync.
    fn is_by_design(self) -> bool {
        match self {
            Self::OnlyReplica => true,
            Self::NoQuorum { remaining, replicas, stopped }
            | Self::BelowMinIsr { remaining, replicas, stopped, .. } => {
                remaining + stopped == replicas
            }
            Self::Offline | Self::Reconfiguring => false,
        }
    }

    /// Returns the message for the operator about the partitions listed in `names`.
    fn describe(self, names: &str) -> String {
        match self {
            Self::OnlyReplica => format!("the node has the only replica of {names}"),
            Self::Offline => format!(
                "offline: {names}. Try again once there is a leader, or see 'corelog cluster recover'"
            ),
            Self::NoQuorum { remaining, replicas, .. } => format!(
                "{names} would lose the quorum: {remaining} of {replicas} replicas would be in sync and reach each other"
            ),
            Self::BelowMinIsr { remaining, min_isr, .. } => format!(
                "{names} would refuse acks=all: {remaining} replicas would be in sync, and min.insync.replicas is {min_isr}"
            ),
            Self::Reconfiguring => format!("still moving between nodes: {names}"),
        }
    }
}

/// Joins the first few names with commas, and appends the count of the rest. `None` is a name that
/// the client may not see.
fn abbreviate_list(names: &[Option<String>]) -> String {
    let visible = names.iter().filter_map(Option::as_deref);
    let first = Vec::from_iter(visible.take(LISTED_PARTITIONS_MAX));
    if first.is_empty() {
        return "partitions that you may not describe".to_owned();
    }

    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
