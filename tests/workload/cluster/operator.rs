//! What a person does to a cluster: start and stop processes, and run commands.

use std::time::Duration;

use corelog_base::NodeId;
use corelog_simkafka::{Command, NodeWish, Terminal};

use super::node::Node;
use super::testbed::Testbed;

/// A stop that takes longer ends with a kill, as under systemd.
const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Commands that name this node as their bootstrap server.
pub(super) fn terminal(bed: &Testbed, node: &Node) -> Terminal {
    Terminal::new(&bed.rt, node.address())
}

pub(super) fn any_terminal(bed: &Testbed) -> Terminal {
    terminal(bed, bed.any_serving().as_ref().unwrap_or(&bed.nodes[0]))
}

/// True if the command succeeds. Otherwise its change may still happen.
pub(super) async fn run(bed: &Testbed, command: Command) -> bool {
    bed.tell(format!("{command:?}"));
    let done = any_terminal(bed).run(command).await;
    done.map_err(|why| bed.tell(format!("  not done: {why}")))
        .is_ok()
}

/// By its usual command line. In so many of a thousand starts, it gets another number of cores.
pub(super) fn start(bed: &Testbed, node: &Node, resizes: u64) {
    if node.is_member() && !node.is_running() {
        bed.tell(format!("start {}", node.id));
        if bed.chance(resizes) {
            node.start(1 + bed.below(3) as u16, &bed.rt)
        } else {
            node.restart(&bed.rt)
        }
    }
}

/// `systemctl stop`.
pub(super) async fn stop(bed: &Testbed, node: &Node) {
    bed.tell(format!("stop {}", node.id));
    let life = node.life();
    node.terminate();
    let has_ended = || !node.is_running() || node.life() != life;
    if !bed.wait_until(STOP_WITHIN, has_ended).await {
        node.kill();
    }
}

/// Starts a blank machine with `--join` and the names of all others.
pub(super) fn add_node(bed: &Testbed, node: &Node, resizes: u64) {
    bed.tell(format!("add {}", node.id));
    node.join(&bed.others(node));
    start(bed, node, resizes);
}

/// The documented steps that make a cluster smaller. So many nodes are `left` afterwards.
pub(super) async fn remove_node(bed: &Testbed, node: &Node, left: usize) {
    node.allow_to_leave();
    drain(bed, node.id, left).await;
    run(bed, Command::SetNode(node.id, NodeWish::Removed)).await;
}

/// Topics with more replicas than nodes are `left` get fewer.
pub(super) async fn drain(bed: &Testbed, node: NodeId, left: usize) {
    // First, or the cluster gives the internal topics their replicas back at once.
    run(bed, Command::SetNode(node, NodeWish::Drained)).await;
    let larger = any_terminal(bed)
        .topics_above(left)
        .await
        .unwrap_or_default();
    if !larger.is_empty() && left > 0 {
        run(bed, Command::SetReplicas(larger, left as u16)).await;
    }
}

/// Names `replicas_min` to three of these nodes for a partition, or cancels its move.
pub(super) async fn reassign(
    bed: &Testbed,
    (topic, index): (&'static str, i32),
    among: &[Node],
    replicas_min: u64,
) {
    let mut left = Vec::from_iter(among.iter().map(|node| node.id));
    let count = (replicas_min + bed.below(4 - replicas_min)).min(left.len() as u64);
    let nodes = (0..count).map(|_| left.swap_remove(bed.below(left.len() as u64) as usize));
    let nodes = bed.chance(850).then(|| nodes.collect());
    run(bed, Command::Reassign(topic, index, nodes)).await;
}
