//! Sends Raft messages and requests to other nodes.
//!
//! Any frame may get lost. Raft repeats its messages, and a request ends with its time limit or with the connection.

use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::{LEVELS, core_of};
use corelog_consensus::PeerMessage;
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::core::{Closing, Core};
use super::transport::Traffic;
use crate::remote::{Call, Frame, PeerRequest, PeerResponse};
use crate::step::message::Reply;

/// A request that has no answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unanswered {
    /// It was never sent.
    Unsent,
    /// It may have been heard, and done.
    Lost,
}

pub(crate) fn send_raft(here: &Core, to: NodeId, message: PeerMessage) {
    let core = core_there(here, to, message.group());
    let traffic = if message.is_of_log() {
        Traffic::Bulk
    } else {
        Traffic::Urgent
    };
    // Raft sends again what is lost.
    here.peers
        .send(to, core, traffic, Frame::Raft(message).encode());
}

/// The core that owns a group on another node. A node that is not registered has only the
/// metadata's. A wrong answer costs a hop there, and no more.
pub(crate) fn core_there(here: &Core, node: NodeId, group: GroupId) -> CoreId {
    let cores = here.view(|view| view.image.node(node).map(|n| n.cores));
    core_of(group, cores.unwrap_or(1))
}

/// Returns whether `node` runs a version that can decode `call`. A node that has not registered is
/// assumed to support only the lowest feature level.
pub(crate) fn supports_call(here: &Core, node: NodeId, call: Call) -> bool {
    let level = call.feature_level();
    let known = here.view(|view| {
        let node = view.image.node(node);
        node.map(|node| *node.versions.end())
    });
    level <= *LEVELS.start() || known.is_some_and(|known| known >= level)
}

/// Returns whether the cluster has finalized the feature level that `call` needs.
pub(super) fn cluster_supports_call(here: &Core, call: Call) -> bool {
    here.view(|view| view.image.level()) >= call.feature_level()
}

/// Sends a request to a core of another broker, and waits at most `limit` for the response.
pub(crate) async fn call_node(
    here: &Core,
    node: NodeId,
    core: CoreId,
    request: PeerRequest,
    limit: Duration,
) -> Result<PeerResponse, Unanswered> {
    let asked = send_request(here, node, core, request);
    let (_open, receiver) = asked.ok_or(Unanswered::Unsent)?;
    match timeout(&here.rt, limit, receiver).await {
        Ok(Some(Reply::Remote(answer))) => Ok(answer),
        _ => Err(Unanswered::Lost),
    }
}

/// Sends a request to a core of another broker. Returns a guard that frees the request's slot when
/// dropped, and the receiver of the response, which may never arrive.
///
/// Returns `None` if the node doesn't support the call, or the request was certainly not sent.
pub(super) fn send_request(
    here: &Core,
    node: NodeId,
    core: CoreId,
    request: PeerRequest,
) -> Option<(Closing<'_>, Receiver<Reply>)> {
    if !supports_call(here, node, request.call()) {
        return None;
    }
    send_supported_request(here, node, core, request)
}

/// Sends a request like [`send_request`], for a caller that has checked the feature level itself.
pub(super) fn send_supported_request(
    here: &Core,
    node: NodeId,
    core: CoreId,
    request: PeerRequest,
) -> Option<(Closing<'_>, Receiver<Reply>)> {
    let call = request.call();
    let (slot, receiver) = here.pending.with(|pending| pending.open_to(node, call));
    let open = here.closing(slot);
    let traffic = match call {
        Call::ForwardAppend => Traffic::Bulk,
        _ => Traffic::Urgent,
    };
    let frame = Frame::Request {
        reply_core: here.rt.core(),
        slot,
        request,
    };
    let is_sent = here.peers.send(node, core, traffic, frame.encode());
    is_sent.then_some((open, receiver))
}
