//! What one core says about its own groups and links.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CollectTree, CoreId, GroupId, Member, NodeId};
use corelog_cluster::core_of;

use crate::replication::isr;
use crate::status::report::Led;
use crate::view::View;

/// A voter that held all committed records less long ago could complete a quorum without a noticeable pause.
const LAG_MAX: Duration = Duration::from_secs(2);

/// The groups that this core leads.
pub(crate) fn led(view: &View<'_>) -> Vec<Led> {
    let mut out_of_sync: BTreeMap<_, _> = isr::out_of_sync(view).into_iter().collect_tree();
    let led = groups(view).filter(|(group, _)| view.leads(*group));
    let led = led.map(|(group, voters)| {
        let standings = view.consensus.standings(group, view.now(), LAG_MAX);
        let lagging = standings.iter().filter(|standing| {
            standing.behind_since.or(standing.back_since).is_some() || standing.is_away
        });
        let is_named = |all: &[Member]| {
            all.len() == voters.len() && all.iter().all(|voter| voters.contains(voter))
        };
        let present = view.consensus.configuration(group);
        Led {
            group,
            epoch: view.leadership(group).epoch,
            out_of_sync: out_of_sync.remove(&group).unwrap_or_default(),
            lagging: lagging.map(|standing| standing.member.node).collect(),
            is_changing: present.is_some_and(|p| !p.before.is_empty() || !is_named(&p.voters)),
        }
    });
    led.collect()
}

/// The cores of other nodes that this core shares a group with. It needs each of them at the latest after an election.
/// The metadata's core needs that of every node.
pub(crate) fn partners(view: &View<'_>) -> BTreeSet<(NodeId, CoreId)> {
    let shared =
        groups(view).flat_map(|(group, voters)| voters.iter().map(move |v| (group, v.node)));
    let metadata = view
        .other_nodes()
        .into_iter()
        .filter(|_| view.has_controller);
    let all = shared.chain(metadata.map(|node| (GroupId::METADATA, node)));
    let others = all.filter(|(_, node)| *node != view.node);
    let cores = others.filter_map(|(group, node)| {
        let cores = view.image.node(node)?.cores;
        Some((node, core_of(group, cores)))
    });
    cores.collect_tree()
}

/// The groups with a replica on this core, and the voters that the metadata names for them.
fn groups<'a>(view: &View<'a>) -> impl Iterator<Item = (GroupId, &'a [Member])> + use<'a> {
    let image = view.image;
    let replicas = view.replicas;
    let partitions = image.topics().flat_map(|topic| topic.partitions());
    let here = partitions.filter(move |partition| replicas.contains_key(&partition.group));
    let metadata = (GroupId::METADATA, image.voters());
    here.map(|partition| (partition.group, &partition.replicas[..]))
        .chain(view.has_controller.then_some(metadata))
}
