//! Sends Raft messages and requests to other nodes.
//!
//! Any frame may be lost. Raft repeats its messages, and a request fails when it times out or its
//! connection closes.

use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::core_of;
use corelog_consensus::PeerMessage;
use corelog_rt::local::Receiver;
use corelog_rt::timeout;

use super::core::{Core, SlotGuard};
use super::transport::FramePriority;
use crate::remote::{Call, Frame, PeerRequest, PeerResponse};
use crate::step::message::ShardReply;

/// The reason why a request to another node got no response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerCallError {
    /// The request was never sent, so it had no effect.
    NotSent,
    /// No response arrived. The other node may still have executed the request.
    NoResponse,
}

/// Sends a Raft message to the core that owns its group on the node `to`.
pub(crate) fn send_raft(core: &Core, to: NodeId, message: PeerMessage) {
    let remote_core = remote_owner(core, to, message.group());
    let traffic =
        if message.is_append_or_snapshot() { FramePriority::Bulk } else { FramePriority::Urgent };

    // Ignore a failed send, because Raft repeats lost messages.
    core.peers.send(to, remote_core, traffic, Frame::Raft(message).encode());
}

/// Returns the core that owns `group` on another node. Assumes the metadata core for a node that
/// has not registered. A wrong result only costs one more hop on that node.
pub(crate) fn remote_owner(core: &Core, node: NodeId, group: GroupId) -> CoreId {
    let core_count = core.view(|view| view.image.node(node).map(|registered| registered.cores));
    core_of(group, core_count.unwrap_or(1))
}

/// Sends a request to a core of another broker, and waits at most `wait_max` for the response.
pub(crate) async fn call_node(
    core: &Core,
    node: NodeId,
    remote_core: CoreId,
    request: PeerRequest,
    wait_max: Duration,
) -> Result<PeerResponse, PeerCallError> {
    let Some((_guard, receiver)) = send_request(core, node, remote_core, request) else {
        return Err(PeerCallError::NotSent);
    };

    match timeout(&core.rt, wait_max, receiver).await {
        Ok(Some(ShardReply::Remote(response))) => Ok(response),
        _ => Err(PeerCallError::NoResponse),
    }
}

/// Sends a request to a core of another broker. Returns a guard that frees the request's slot when
/// dropped, and the receiver of the response, which may never arrive.
///
/// Returns `None` if the request was certainly not sent.
pub(super) fn send_request(
    core: &Core,
    node: NodeId,
    remote_core: CoreId,
    request: PeerRequest,
) -> Option<(SlotGuard<'_>, Receiver<ShardReply>)> {
    let call = request.call();
    let (slot, receiver) = core.pending.with(|pending| pending.open_for_peer(node, call));
    let guard = core.guard_slot(slot);

    // A forwarded append carries records, which must not delay votes and heartbeats.
    let traffic = match call {
        Call::ForwardAppend | Call::AppendSchemas => FramePriority::Bulk,
        _ => FramePriority::Urgent,
    };
    let frame = Frame::Request { reply_core: core.rt.core(), slot, request };
    if !core.peers.send(node, remote_core, traffic, frame.encode()) {
        return None;
    }

    Some((guard, receiver))
}
