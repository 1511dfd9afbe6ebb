//! Announces the leaders and the ISR of this core's partitions to the other cores and nodes.
//!
//! Announcements are not acknowledged. A node that may have missed one receives the full state
//! again.

use corelog_base::{GroupId, NodeId};

use super::core::Core;
use super::transport::Traffic;
use crate::api::Leadership;
use crate::remote::Frame;
use crate::replication::isr;
use crate::status::cluster::IsrNews;
use crate::status::leaders::LeaderNews;
use crate::step::message::{METADATA_CORE, Message};
use crate::view::View;

/// Announces the ISR changes of the groups that this core leads to all cores and nodes. Called once
/// per second.
pub(super) fn tell_isr/*>announce_isr_changes*/(core: &Core) {
    let out_of_sync = core.view(isr::out_of_sync);
    let changes = core.shard.with(|shard| shard.hear_isr(core.node, out_of_sync));
    if !changes.is_empty() {
        core.post_to_others(|| Message::Isr(core.node, changes.clone()));
        tell(core, &Frame::Isr(changes), &core.other_nodes());
    }
}

/// Announces to all other nodes which of the changed `leaders` this node is. A node without a
/// replica of a partition has no other way to learn its leader.
pub(super) fn tell_nodes/*>announce_new_leaders*/(core: &Core, leaders: &[(GroupId, Leadership)]) {
    let others = core.other_nodes();
    if others.is_empty() {
        return;
    }
    let updates: Vec<LeaderNews> = leaders
        .iter()
        .filter(|(_, leadership)| leadership.leader == Some(core.node))
        .map(|(group, leadership)| LeaderNews {
            group: *group,
            leadership: *leadership,
        })
        .collect();
    if updates.is_empty() {
        return;
    }
    tell_led(core, updates, &others);
}

/// Announces to `nodes` which of `groups` have no leader now. Otherwise nodes without a replica
/// would send clients to this node until the next leader is elected.
pub(super) fn tell_resigned/*>announce_resignations*/(core: &Core, groups: &[GroupId], nodes: &[NodeId]) {
    let resignations: Vec<LeaderNews> = core.view(|view| {
        let updates = groups.iter().map(|group| LeaderNews {
            group: *group,
            leadership: view.leadership(*group),
        });
        updates.filter(|update| update.leadership.leader.is_none()).collect()
    });
    if !resignations.is_empty() {
        tell(core, &Frame::Leaders(resignations), nodes);
    }
}

/// Announces all leaders of this core to the nodes that may have missed an announcement. Called on
/// each tick.
///
/// The full list is large, so an empty frame first tests whether the node is reachable. A core that
/// leads nothing sends that frame too, and so learns which nodes are reachable.
pub(super) fn tell_missed/*>announce_to_stale_nodes*/(core: &Core) {
    let mut stale_nodes = core.other_nodes();
    core.told
        .with(|informed| stale_nodes.retain(|node| !informed.contains(node)));
    stale_nodes.retain(|node| send_news(core, *node, &Frame::Leaders(Vec::new())));
    if !stale_nodes.is_empty() {
        // Mark the nodes before sending, because a failed send removes the mark again.
        core.told.with(|informed| informed.extend(&stale_nodes));
        tell_led(core, core.view(led_here), &stale_nodes);
        let local_groups = core.view(|view| view.replicas.keys().copied().collect::<Vec<_>>());
        tell_resigned(core, &local_groups, &stale_nodes);
    }
}

/// Announces `leaders` to `nodes`, each with its ISR. A full ISR is announced too, because the
/// nodes may have received a smaller one from this leader or the previous one.
fn tell_led/*>announce_leaders_with_isr*/(core: &Core, leaders: Vec<LeaderNews>, nodes: &[NodeId]) {
    let isr: IsrNews = core.view(|view| {
        let metadata = view.leads_metadata().then_some(GroupId::METADATA);
        let groups = leaders.iter().map(|update| update.group).chain(metadata);
        groups
            .map(|group| (group, view.status.behind(group).to_vec()))
            .collect()
    });
    core.post_to_others(|| Message::Isr(core.node, isr.clone()));
    tell(core, &Frame::Leaders(leaders), nodes);
    tell(core, &Frame::Isr(isr), nodes);
}

/// Sends an announcement to each of `nodes`. If a send fails, that node later receives the full
/// state again.
fn tell/*>broadcast*/(core: &Core, frame: &Frame, nodes: &[NodeId]) {
    for node in nodes {
        if !send_news(core, *node, frame) {
            core.told.with(|informed| informed.remove(node));
        }
    }
}

/// Sends an announcement to the metadata core of `node`. Returns `false` if it was certainly not
/// sent.
fn send_news/*>send_announcement*/(core: &Core, node: NodeId, frame: &Frame) -> bool {
    core.peers
        .send(node, METADATA_CORE, Traffic::Urgent, frame.encode())
}

/// Returns the leadership of each partition that this core leads.
fn led_here/*>local_leaders*/(view: &View<'_>) -> Vec<LeaderNews> {
    let led_groups = view.replicas.keys().filter(|group| view.leads(**group));
    let updates = led_groups.map(|group| LeaderNews {
        group: *group,
        leadership: view.leadership(*group),
    });
    updates.collect()
}
