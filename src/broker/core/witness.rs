//! Queries the reachable nodes, the *witnesses*, about the nodes that this one cannot reach.
//! `view/routing.rs` describes how their reports are used.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_consensus::ConsensusInput;

use super::core::Core;
use super::peers;
use crate::remote::{PeerRequest, PeerResponse};
use crate::replication::controller_move::ControllerMove;
use crate::status::witness::{MergedWitnessReports, WitnessReport};
use crate::step::message::{METADATA_CORE, MeshMessage, ReplyTo, ShardReply};
use crate::step::shard_requests;

/// The pause between two rounds of witness requests. A node must also be unreachable for this long
/// before a round includes it: if it has died, the witnesses need a moment to notice.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the witnesses' reports. A witness responds from memory.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Periodically queries the witnesses about unreachable nodes, and publishes the result to all
/// cores. Runs on the metadata core, and sends nothing while all nodes are reachable.
pub(super) async fn run(core: Rc<Core>) {
    let mut controller_move = ControllerMove::default();
    loop {
        core.rt.sleep(ROUND_INTERVAL).await;

        let unreachable_nodes: Vec<NodeId> = core.view(|view| {
            view.status
                .unreachable_nodes()
                .filter(|(_, lost_at)| view.now().since(*lost_at) >= ROUND_INTERVAL)
                .map(|(node, _)| node)
                .collect()
        });
        let reports = if unreachable_nodes.is_empty() {
            Vec::new()
        } else {
            query_witnesses(&core, &unreachable_nodes).await
        };

        move_controller_if_needed(&core, &mut controller_move, &reports);

        let mut witnessed = MergedWitnessReports::default();
        for (_, report) in reports {
            witnessed.add(report);
        }
        if core.view(|view| *view.leaders.witnessed() != witnessed) {
            let witnessed = Arc::new(witnessed);
            core.post_to_other_cores(|| MeshMessage::WitnessReports(Arc::clone(&witnessed)));
            core.shard.with(|shard| shard.leaders_mut().set_witness_reports(witnessed));
        }
    }
}

/// Transfers the controller role from this node to a voter that reaches nodes which this one
/// cannot.
///
/// Consensus transfers only to a voter that is nearly caught up. So a wrong report costs at most an
/// election.
fn move_controller_if_needed(
    core: &Rc<Core>,
    controller_move: &mut ControllerMove,
    reports: &[(NodeId, WitnessReport)],
) {
    let successor = core.view(|view| {
        let voters = if view.leads_metadata() { view.image.voters() } else { &[] };
        controller_move.choose_successor(view.now(), voters, reports)
    });

    let Some(successor) = successor else { return };

    let node = successor.node;
    tracing::info!(
        "requesting that node {node} become the controller: it reaches nodes that this one can't"
    );
    let input = ConsensusInput::TransferLeadership { group: GroupId::METADATA, to: successor.id };
    core.run(|_, effects| effects.consensus_inputs.push(input));
}

/// Requests a report on `unreachable_nodes` from every reachable node, and returns those that
/// arrive in time.
pub(crate) async fn query_witnesses(
    core: &Core,
    unreachable_nodes: &[NodeId],
) -> Vec<(NodeId, WitnessReport)> {
    // Send all requests before the first response is awaited.
    let deadline = core.rt.now() + RESPONSE_WAIT_MAX;
    let mut pending = Vec::new();
    for node in core.other_nodes() {
        if !core.can_reach(node) {
            continue;
        }
        let request = PeerRequest::Witness(unreachable_nodes.to_vec());
        if let Some(sent) = peers::send_request(core, node, METADATA_CORE, request) {
            pending.push((node, sent));
        }
    }

    let mut reports = Vec::new();
    for (node, receiver) in pending {
        let time_left = deadline.since(core.rt.now());
        let reply = core.wait_for_reply(receiver, time_left).await;
        if let Ok(ShardReply::Remote(PeerResponse::Witness(report))) = reply {
            reports.push((node, report));
        }
    }
    reports
}

/// Responds to another node with this node's view of the nodes that the other can't reach.
pub(super) fn handle_witness_request(core: &Core, reply_to: ReplyTo, unreachable_nodes: &[NodeId]) {
    let report = core.view(|view| view.build_witness_report(unreachable_nodes));
    core.respond_to_peer(reply_to, PeerResponse::Witness(report));
}

/// Requests this node's own witness report from the metadata core. Returns `None` if no reply
/// arrives.
pub(crate) async fn local_report(core: &Rc<Core>) -> Option<WitnessReport> {
    let request = shard_requests::Witness(Vec::new());
    core.call(METADATA_CORE, request, RESPONSE_WAIT_MAX).await.ok()
}

#[cfg(test)]
#[path = "witness_test.rs"]
mod tests;
