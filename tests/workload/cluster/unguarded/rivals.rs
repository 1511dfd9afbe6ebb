//! Several nodes lose their disks at once, and are started by the command lines that they have always had.
//!
//! Property: while a member that has its data can reach them, they acknowledge nothing as a cluster of their own.

use std::time::Duration;

use super::client;
use super::scene::{FAULT_MS_MAX, Scene};
use super::topics::Topic;
use crate::cluster::nemesis::{Fault, inflict};
use crate::cluster::node::Node;
use crate::cluster::operator;

/// Members dial a silent peer several times within this.
const DIALED_WITHIN_MS: u64 = 6_000;

/// The first machines are the `founders`.
pub(super) async fn lose_disks(scene: &Scene, victims: &[Node], founders: usize) {
    let clusters = Vec::from_iter(scene.nodes.iter().filter_map(Node::cluster));
    for node in victims {
        inflict(scene, node, Fault::LoseDisk);
        if node.host.index() < founders {
            node.join(&scene.nodes[..founders]);
        }
        scene.start(node);
    }
    let is_back = |node: &Node| node.cluster().is_some_and(|its| clusters.contains(&its));
    let limit = Duration::from_millis(FAULT_MS_MAX + DIALED_WITHIN_MS);
    scene
        .wait_until(limit, || victims.iter().all(is_back))
        .await;
    // A blank machine that was waiting may have joined them.
    let strays = scene.nodes_that(|node| {
        !is_back(node)
            && (node.is_running()
                || !node.is_blank()
                || victims.iter().any(|victim| victim.id == node.id))
    });
    let knows = |member: &Node, node: &Node| {
        let is_known = member
            .brokers()
            .first()
            .is_some_and(|b| b.image(|image| image.node(node.id).is_some()));
        is_back(member) && is_known && scene.are_in_reach(member, node)
    };
    for node in strays.iter().filter(|node| node.is_serving()) {
        let is_called = scene.nodes.iter().any(|member| knows(member, node));
        let topic = Topic::Kept.spec(scene, 1);
        if let Ok(id) = operator::terminal(scene, node).create(topic).await {
            scene.sleep_ms(1000).await;
            if is_called && client::is_taken(scene, id).await {
                scene.fail(format!(
                    "split: a second cluster of {founders} acknowledges records under the old names"
                ));
            }
        }
    }
    for node in &strays {
        inflict(scene, node, Fault::LoseDisk);
    }
    strays.iter().for_each(|node| scene.start(node));
}
