//! Asks the other nodes about the nodes that this one can't reach. `view/routing.rs` says what their answers are used for.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_consensus::In;

use super::core::Core;
use super::peers;
use crate::remote::{Call, PeerRequest, PeerResponse};
use crate::replication::controller_move::ControllerMove;
use crate::status::witness::{Testimony, Witnessed};
use crate::step::message::{METADATA_CORE, Message, Reply, ReplyTo, Request};
use crate::view::routing::testify;

/// The pause between two rounds. A node must also be lost for so long before a round asks about it: if it has died, the
/// witnesses need a moment to notice that too.
const ROUND_EVERY: Duration = Duration::from_millis(500);
/// A witness answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Runs on the metadata's core. It sends nothing while all nodes can be reached.
pub(super) async fn run(here: Rc<Core>) {
    let mut controller = ControllerMove::default();
    loop {
        here.rt.sleep(ROUND_EVERY).await;
        let lost: Vec<NodeId> = here.view(|view| {
            let lost = view.status.lost();
            let lost = lost.filter(|(_, at)| view.now().since(*at) >= ROUND_EVERY);
            lost.map(|(node, _)| node).collect()
        });
        let answers = if lost.is_empty() {
            Vec::new()
        } else {
            ask_all(&here, &lost).await
        };
        move_controller(&here, &mut controller, &answers);
        let mut witnessed = Witnessed::default();
        for (_, testimony) in answers {
            witnessed.add(testimony);
        }
        if here.view(|view| *view.leaders.witnessed() != witnessed) {
            let witnessed = Arc::new(witnessed);
            here.post_to_others(|| Message::Witnessed(Arc::clone(&witnessed)));
            here.shard
                .with(|shard| shard.leaders_mut().hear_witnesses(witnessed));
        }
    }
}

/// Consensus transfers only to a voter that is close behind. So a wrong answer costs an election at most.
fn move_controller(
    here: &Rc<Core>,
    controller: &mut ControllerMove,
    answers: &[(NodeId, Testimony)],
) {
    let better = here.view(|view| {
        let voters = if view.leads_metadata() {
            view.image.voters()
        } else {
            &[]
        };
        controller.look(view.now(), voters, answers)
    });
    if let Some(better) = better {
        let group = GroupId::METADATA;
        let node = better.node;
        tracing::info!(
            "asking node {node} to become the controller: it reaches nodes that this one can't"
        );
        here.run(|_, fx| {
            fx.inputs.push(In::Transfer {
                group,
                to: better.id,
            })
        });
    }
}

/// Whether all nodes know the question.
pub(crate) fn can_ask(here: &Core) -> bool {
    peers::cluster_supports_call(here, Call::Witness)
}

/// The answers of all other nodes that answer in time. None do below feature level 5.
pub(crate) async fn ask_all(here: &Core, lost: &[NodeId]) -> Vec<(NodeId, Testimony)> {
    if !can_ask(here) {
        return Vec::new();
    }
    let until = here.rt.now() + ANSWER_MAX;
    let witnesses = here.other_nodes().into_iter();
    let witnesses = witnesses.filter(|node| here.can_reach(*node));
    let asked = witnesses.filter_map(|node| {
        let request = PeerRequest::Witness(lost.to_vec());
        let pending = peers::send_supported_request(here, node, METADATA_CORE, request)?;
        Some((node, pending))
    });
    let mut answers = Vec::new();
    for (node, (_open, receiver)) in asked.collect::<Vec<_>>() {
        let reply = here.answer(receiver, until.since(here.rt.now())).await;
        if let Ok(Reply::Remote(PeerResponse::Witness(testimony))) = reply {
            answers.push((node, testimony));
        }
    }
    answers
}

/// Responds to another node with this node's view of the nodes that the other can't reach.
pub(super) fn handle_witness_request(here: &Core, to: ReplyTo, unreachable_nodes: &[NodeId]) {
    let report = here.view(|view| testify(view, unreachable_nodes));
    here.respond_to_peer(to, PeerResponse::Witness(report));
}

/// This node's own answer, from the metadata's core.
pub(crate) async fn ask_self(here: &Rc<Core>) -> Option<Testimony> {
    let request = Request::Witness(Vec::new());
    match here.ask_within(METADATA_CORE, request, ANSWER_MAX).await {
        Ok(Reply::Testimony(testimony)) => Some(testimony),
        _ => None,
    }
}

#[cfg(test)]
#[path = "witness_test.rs"]
mod tests;
