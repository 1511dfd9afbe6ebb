//! Announces the leaders and the ISR of this core's partitions to the other cores and nodes.
//!
//! Announcements are not acknowledged. A node that may have missed one receives the full state
//! again.

use corelog_base::{GroupId, NodeId};

use super::core::Core;
use super::transport::FramePriority;
use crate::api::Leadership;
use crate::remote::Frame;
use crate::replication::isr;
use crate::status::cluster::IsrUpdates;
use crate::status::leaders::LeaderAnnouncement;
use crate::step::message::{METADATA_CORE, MeshMessage};
use crate::view::View;

/// Announces the ISR changes of the groups that this core leads to all cores and nodes. Called once
/// per second.
pub(super) fn announce_isr_changes(core: &Core) {
    let out_of_sync = core.view(isr::out_of_sync);
    let changes = core.shard.with(|shard| shard.update_isr(core.node, out_of_sync));
    if !changes.is_empty() {
        core.post_to_other_cores(|| MeshMessage::Isr(core.node, changes.clone()));
        broadcast(core, &Frame::Isr(changes), &core.other_nodes());
    }
}

/// Announces to all other nodes which of the changed `leaders` this node is. A node without a
/// replica of a partition has no other way to learn its leader.
pub(super) fn announce_new_leaders(core: &Core, leaders: &[(GroupId, Leadership)]) {
    let others = core.other_nodes();
    if others.is_empty() {
        return;
    }

    let updates: Vec<LeaderAnnouncement> = leaders
        .iter()
        .filter(|(_, leadership)| leadership.leader == Some(core.node))
        .map(|(group, leadership)| LeaderAnnouncement { group: *group, leadership: *leadership })
        .collect();
    if updates.is_empty() {
        return;
    }

    announce_leaders_with_isr(core, updates, &others);
}

/// Announces to `nodes` which of `groups` have no leader now. Otherwise nodes without a replica
/// would send clients to this node until the next leader is elected.
pub(super) fn announce_resignations(core: &Core, groups: &[GroupId], nodes: &[NodeId]) {
    let resignations: Vec<LeaderAnnouncement> = core.view(|view| {
        groups
            .iter()
            .map(|group| LeaderAnnouncement { group: *group, leadership: view.leadership(*group) })
            .filter(|update| update.leadership.leader.is_none())
            .collect()
    });
    if !resignations.is_empty() {
        broadcast(core, &Frame::Leaders(resignations), nodes);
    }
}

/// Announces all leaders of this core to the nodes that may have missed an announcement. Called on
/// each tick.
///
/// The full list is large, so an empty frame first tests whether the node is reachable. A core that
/// leads nothing sends that frame too, and so learns which nodes are reachable.
pub(super) fn announce_to_stale_nodes(core: &Core) {
    let mut stale_nodes = core.other_nodes();
    core.informed_nodes.with(|informed| stale_nodes.retain(|node| !informed.contains(node)));
    stale_nodes.retain(|node| send_announcement(core, *node, &Frame::Leaders(Vec::new())));
    if stale_nodes.is_empty() {
        return;
    }

    // Mark the nodes before sending, because a failed send removes the mark again.
    core.informed_nodes.with(|informed| informed.extend(&stale_nodes));

    announce_leaders_with_isr(core, core.view(local_leaders), &stale_nodes);
    announce_resignations(core, &core.view(local_and_leaderless_groups), &stale_nodes);
}

/// Returns the groups with a replica on this core. The metadata core adds the partitions of
/// other nodes that have lost their leader: a node that has started since may have to recover one,
/// and must then lead in a higher epoch.
fn local_and_leaderless_groups(view: &View<'_>) -> Vec<GroupId> {
    let mut groups = Vec::from_iter(view.replicas.keys().copied());
    if view.core != METADATA_CORE {
        return groups;
    }

    for partition in view.image.topics().flat_map(|topic| topic.partitions()) {
        let leadership = view.leadership(partition.group);
        let has_lost_leader = leadership.leader.is_none() && leadership != Leadership::UNKNOWN;
        if has_lost_leader && partition.members().all(|member| member.node != view.node) {
            groups.push(partition.group);
        }
    }
    groups
}

/// Announces `leaders` to `nodes`, each with its ISR. A full ISR is announced too, because the
/// nodes may have received a smaller one from this leader or the previous one.
fn announce_leaders_with_isr(core: &Core, leaders: Vec<LeaderAnnouncement>, nodes: &[NodeId]) {
    let isr = core.view(|view| {
        let isr_of = |group| (group, view.status.out_of_sync(group).to_vec());
        let mut isr: IsrUpdates = leaders.iter().map(|leader| isr_of(leader.group)).collect();
        if view.leads_metadata() {
            isr.push(isr_of(GroupId::METADATA));
        }
        isr
    });

    core.post_to_other_cores(|| MeshMessage::Isr(core.node, isr.clone()));
    broadcast(core, &Frame::Leaders(leaders), nodes);
    broadcast(core, &Frame::Isr(isr), nodes);
}

/// Sends an announcement to each of `nodes`. If a send fails, that node later receives the full
/// state again.
fn broadcast(core: &Core, frame: &Frame, nodes: &[NodeId]) {
    for node in nodes {
        if !send_announcement(core, *node, frame) {
            core.informed_nodes.with(|informed| informed.remove(node));
        }
    }
}

/// Sends an announcement to the metadata core of `node`. Returns `false` if it was certainly not
/// sent.
fn send_announcement(core: &Core, node: NodeId, frame: &Frame) -> bool {
    core.peers.send(node, METADATA_CORE, FramePriority::Urgent, frame.encode())
}

/// Returns the leadership of each partition that this core leads.
fn local_leaders(view: &View<'_>) -> Vec<LeaderAnnouncement> {
    view.replicas
        .keys()
        .filter(|group| view.leads(**group))
        .map(|group| LeaderAnnouncement { group: *group, leadership: view.leadership(*group) })
        .collect()
}
