//! The parts of a core's health report that cover its Raft groups and its links to other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CollectTree, CoreId, GroupId, NodeId, RaftMember};
use corelog_cluster::core_of;

use crate::replica::LOG_START_WAIT;
use crate::replication::isr;
use crate::status::report::LeaderReport;
use crate::view::View;

/// The lag above which a voter is reported as lagging. A voter that had all committed records more
/// recently could complete a quorum without a noticeable pause.
const VOTER_LAG_MAX: Duration = Duration::from_secs(2);
const _: () = assert!(2 * VOTER_LAG_MAX.as_millis() < LOG_START_WAIT.as_millis());

/// Returns the replication status of each Raft group that this core leads.
pub(crate) fn leader_reports(view: &View<'_>) -> Vec<LeaderReport> {
    let mut out_of_sync: BTreeMap<_, _> = isr::out_of_sync(view).into_iter().collect_tree();

    let mut reports = Vec::new();
    for (group, voters) in groups_with_voters(view) {
        if !view.leads(group) {
            continue;
        }

        let statuses = view.consensus.voter_statuses(group, view.now(), VOTER_LAG_MAX);
        let lagging = statuses.iter().filter(|status| {
            status.out_of_sync_since.is_some()
                || status.rejoining_since.is_some()
                || status.is_unreachable
        });

        let is_reconfiguring = view.consensus.configuration(group).is_some_and(|current| {
            let matches_metadata = current.voters.len() == voters.len()
                && current.voters.iter().all(|voter| voters.contains(voter));
            !current.outgoing_voters.is_empty() || !matches_metadata
        });

        reports.push(LeaderReport {
            group,
            epoch: view.leadership(group).epoch,
            out_of_sync: out_of_sync.remove(&group).unwrap_or_default(),
            lagging: lagging.map(|status| status.member.node).collect(),
            is_reconfiguring,
        });
    }
    reports
}

/// Returns the cores of other nodes that share a Raft group with this core. Any of them may be
/// needed after an election. For the metadata core, this includes every other node's metadata core.
pub(crate) fn peer_cores(view: &View<'_>) -> BTreeSet<(NodeId, CoreId)> {
    let shared = groups_with_voters(view)
        .flat_map(|(group, voters)| voters.iter().map(move |voter| (group, voter.node)));
    let metadata_peers = if view.has_controller { view.other_nodes() } else { Vec::new() };

    shared
        .chain(metadata_peers.into_iter().map(|node| (GroupId::METADATA, node)))
        .filter(|(_, node)| *node != view.node)
        .filter_map(|(group, node)| {
            let cores = view.image.node(node)?.cores;
            Some((node, core_of(group, cores)))
        })
        .collect_tree()
}

/// Returns each Raft group with a replica on this core, and its voters according to the metadata.
fn groups_with_voters<'a>(
    view: &View<'a>,
) -> impl Iterator<Item = (GroupId, &'a [RaftMember])> + use<'a> {
    let image = view.image;
    let replicas = view.replicas;
    let metadata =
        if view.has_controller { Some((GroupId::METADATA, image.voters())) } else { None };

    image
        .topics()
        .flat_map(|topic| topic.partitions())
        .filter(move |partition| replicas.contains_key(&partition.group))
        .map(|partition| (partition.group, &partition.replicas[..]))
        .chain(metadata)
}
