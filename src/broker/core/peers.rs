//! Sends requests to other nodes.
//!
//! Any frame may be lost, so a request fails when it times out or its connection closes.

use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId};
use corelog_cluster::core_of;
use corelog_rt::timeout;

use super::core::Core;
use super::pending::PendingReply;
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
    let Some(receiver) = send_request(core, node, remote_core, request) else {
        return Err(PeerCallError::NotSent);
    };

    match timeout(&core.rt, wait_max, receiver).await {
        Ok(Some(ShardReply::Remote(response))) => Ok(response),
        _ => Err(PeerCallError::NoResponse),
    }
}

/// Sends a request to a core of another broker. Returns the receiver of the response, which may
/// never arrive.
///
/// Returns `None` if the request was certainly not sent.
pub(super) fn send_request(
    core: &Core,
    node: NodeId,
    remote_core: CoreId,
    request: PeerRequest,
) -> Option<PendingReply> {
    let call = request.call();
    let (slot, receiver) = core.pending.open_for_peer(node, call);

    // A forwarded append or a list of schemas is large, and must not delay votes and heartbeats.
    let traffic = match call {
        Call::ForwardAppend | Call::AppendIfUnchanged | Call::RegistryLookup => FramePriority::Bulk,
        _ => FramePriority::Urgent,
    };
    let frame = Frame::Request { reply_core: core.rt.core(), slot, request };
    core.peers.send(node, remote_core, traffic, frame.encode()).then_some(receiver)
}
