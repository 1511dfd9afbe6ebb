//! Checks for split brain: several nodes lose their disks at once, and start with their original
//! command lines.
//!
//! Property: while a member that has its data can reach them, they acknowledge nothing as a cluster
//! of their own.

use std::time::Duration;

use super::client;
use super::scene::{FAULT_MS_MAX, Scene};
use super::topics::Topic;
use crate::cluster::nemesis::{Fault, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// The time in which members try several times to connect to a silent peer.
const DIALED_WITHIN_MS/*>RECONNECT_WAIT_MS*/: u64 = 6_000;

/// Restarts the victims with empty disks, and fails the seed if they accept records as a second
/// cluster within reach of the first. The first `initial_count` machines formed the original
/// cluster.
pub(super) async fn lose_disks(scenario: &Scene, victims: &[Node], initial_count: usize) {
    let cluster_ids = Vec::from_iter(scenario.nodes.iter().filter_map(Node::cluster));
    for node in victims {
        inflict(scenario, node, Fault::LoseDisk);
        if node.host.index() < initial_count {
            node.join(&scenario.nodes[..initial_count]);
        }
        scenario.start(node);
    }
    let is_in_cluster = |node: &Node| node.cluster().is_some_and(|cluster_id| cluster_ids.contains(&cluster_id));
    let limit = Duration::from_millis(FAULT_MS_MAX + DIALED_WITHIN_MS);
    scenario
        .wait_until(limit, || victims.iter().all(is_in_cluster))
        .await;
    // A blank machine that was waiting may have joined them.
    let outsiders = scenario.nodes_that(|node| {
        !is_in_cluster(node)
            && (node.is_running()
                || !node.is_blank()
                || victims.iter().any(|victim| victim.id == node.id))
    });
    let can_contact = |member: &Node, node: &Node| {
        let is_known = member
            .brokers()
            .first()
            .is_some_and(|broker| broker.image(|image| image.node(node.id).is_some()));
        is_in_cluster(member) && is_known && scenario.are_in_reach(member, node)
    };
    for node in outsiders.iter().filter(|node| node.is_serving()) {
        let is_contacted = scenario.nodes.iter().any(|member| can_contact(member, node));
        let topic = Topic::Kept.spec(scenario, 1);
        if let Ok(id) = operator::terminal(scenario, node).create(topic).await {
            scenario.sleep_ms(1000).await;
            if is_contacted && client::is_taken(scenario, id).await {
                scenario.fail(format!(
                    "split: a second cluster of {initial_count} acknowledges records under the old names"
                ));
            }
        }
    }
    // Dissolve any second cluster, so that the run continues with one.
    for node in &outsiders {
        inflict(scenario, node, Fault::LoseDisk);
    }
    outsiders.iter().for_each(|node| scenario.start(node));
}
