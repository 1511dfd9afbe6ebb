//! Announces the leaders and the ISR of this core's partitions to the other cores and nodes.
//!
//! Announcements are not acknowledged. A node that may have missed one is told everything again.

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

/// Announces the changes of the ISR of the groups that this core leads. Called once per second.
pub(super) fn tell_isr(here: &Core) {
    let found = here.view(isr::out_of_sync);
    let news = here.shard.with(|shard| shard.hear_isr(here.node, found));
    if !news.is_empty() {
        here.post_to_others(|| Message::Isr(here.node, news.clone()));
        tell(here, &Frame::Isr(news), &here.other_nodes());
    }
}

/// Partitions have new leaders. Each leader tells all nodes of itself, because a node without a
/// replica of the partition cannot know.
pub(super) fn tell_nodes(here: &Core, leaders: &[(GroupId, Leadership)]) {
    let others = here.other_nodes();
    if others.is_empty() {
        return;
    }
    let news: Vec<LeaderNews> = leaders
        .iter()
        .filter(|(_, leadership)| leadership.leader == Some(here.node))
        .map(|(group, leadership)| LeaderNews {
            group: *group,
            leadership: *leadership,
        })
        .collect();
    if news.is_empty() {
        return;
    }
    tell_led(here, news, &others);
}

/// What this node led has no leader. Nodes without a replica would send clients here until there is one.
pub(super) fn tell_resigned(here: &Core, groups: &[GroupId], nodes: &[NodeId]) {
    let news = here.view(|view| {
        let groups = groups.iter().map(|group| LeaderNews {
            group: *group,
            leadership: view.leadership(*group),
        });
        let news = groups.filter(|news| news.leadership.leader.is_none());
        news.collect::<Vec<LeaderNews>>()
    });
    if !news.is_empty() {
        tell(here, &Frame::Leaders(news), nodes);
    }
}

/// Announces all leaders of this core to the nodes that may have missed some. Called by the clock.
///
/// The full list is large, so an empty frame goes first and finds out whether the node can be reached. A core that
/// leads nothing sends that frame too, and so learns which nodes are there.
pub(super) fn tell_missed(here: &Core) {
    let mut others = here.other_nodes();
    here.told
        .with(|told| others.retain(|node| !told.contains(node)));
    others.retain(|node| send_news(here, *node, &Frame::Leaders(Vec::new())));
    if !others.is_empty() {
        here.told.with(|told| told.extend(&others));
        tell_led(here, here.view(led_here), &others);
        let here_too = here.view(|view| view.replicas.keys().copied().collect::<Vec<_>>());
        tell_resigned(here, &here_too, &others);
    }
}

/// Announces leaders together with their ISR. A full ISR is announced too, because the nodes may have heard otherwise
/// from this leader or the one before.
fn tell_led(here: &Core, news: Vec<LeaderNews>, nodes: &[NodeId]) {
    let isr: IsrNews = here.view(|view| {
        let metadata = view.leads_metadata().then_some(GroupId::METADATA);
        let groups = news.iter().map(|news| news.group).chain(metadata);
        groups
            .map(|group| (group, view.status.behind(group).to_vec()))
            .collect()
    });
    here.post_to_others(|| Message::Isr(here.node, isr.clone()));
    tell(here, &Frame::Leaders(news), nodes);
    tell(here, &Frame::Isr(isr), nodes);
}

/// A node to which this was surely not sent is told everything again.
fn tell(here: &Core, news: &Frame, nodes: &[NodeId]) {
    for node in nodes {
        if !send_news(here, *node, news) {
            here.told.with(|told| told.remove(node));
        }
    }
}

/// False if it was surely not sent.
fn send_news(here: &Core, node: NodeId, news: &Frame) -> bool {
    here.peers
        .send(node, METADATA_CORE, Traffic::Urgent, news.encode())
}

fn led_here(view: &View<'_>) -> Vec<LeaderNews> {
    let led = view.replicas.keys().filter(|group| view.leads(**group));
    let news = led.map(|group| LeaderNews {
        group: *group,
        leadership: view.leadership(*group),
    });
    news.collect()
}
