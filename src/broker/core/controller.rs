//! Sends requests to the controller, on whichever node it runs, and waits for this node to catch up
//! with the controller's metadata.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, NodeId};

use super::peers::PeerCallError;
use super::{Core, peers};
use crate::api::QuorumStatus;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::metadata::retry;
use crate::remote::{PeerRequest, PeerResponse};
use crate::shard::Shard;
use crate::step::message::METADATA_CORE;
use crate::step::shard_requests;
use crate::{Error, Result};

/// The pause between two attempts to reach a controller.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the state of the quorum, which the metadata core has in memory. Also bounds
/// the wait for this node to catch up.
const METADATA_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long an admin request is retried after its first timeout. A later retry could overwrite what
/// other clients have changed since. An election takes about a second.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// Returns whether a request may be repeated at any time, because no later request can have undone
/// it.
fn is_always_retriable(request: &AdminRequest) -> bool {
    matches!(request, AdminRequest::ReserveProducerIds | AdminRequest::DeleteTopics(_))
}

/// Sends a metadata change to the controller, and waits until it is committed and every core of
/// this node has applied it. Retries across a change of controller, for at most `wait_max`.
///
/// # Errors
/// The controller's refusal, `NotController`, `Stopping` or `TimedOut`. After `TimedOut` the change
/// may still take effect.
pub(crate) async fn send_admin_request(
    core: &Rc<Core>,
    request: AdminRequest,
    wait_max: Duration,
) -> Result<AdminReply> {
    let mut deadline = core.rt.now() + wait_max;
    let content = request.without_envelope();

    // Note which parts are not in effect yet. If a retry finds one of them done, such as a topic
    // that exists, that counts as the success of the first attempt.
    let open_parts = core.view(|view| retry::parts_to_do(content, view.image));
    let mut may_have_applied = false;

    loop {
        let time_left = deadline.since(core.rt.now());
        let reply = match remote_controller(core) {
            Some(node) => forward_admin_request(core, node, request.clone(), time_left).await,
            None => {
                let local_request = shard_requests::Admin(request.clone());
                core.call(METADATA_CORE, local_request, time_left).await?
            }
        };

        // Another node may become the controller soon. If a response was lost, the next controller
        // has the outcome of that attempt.
        let is_retriable = match reply {
            Err(Error::NotController { .. }) => true,
            Err(Error::TimedOut) => {
                if !may_have_applied && !is_always_retriable(content) {
                    deadline = deadline.min(core.rt.now() + RETRY_WINDOW);
                }
                may_have_applied = true;
                true
            }
            _ => false,
        };

        let has_peers = core.view(|view| view.has_peers());
        if !is_retriable || !has_peers || core.is_shutting_down() || core.rt.now() >= deadline {
            return match reply {
                // The outcome of the first attempt is unknown, so a definite refusal could be
                // wrong.
                Err(Error::NotController { .. }) if may_have_applied => Err(Error::TimedOut),
                Err(error) if may_have_applied && error.is_forbidden() => Err(Error::TimedOut),
                Ok(reply) if may_have_applied => Ok(core
                    .view(|view| retry::interpret_reply(reply, content, &open_parts, view.image))),
                reply => reply,
            };
        }

        core.rt.sleep(RETRY_INTERVAL).await;
    }
}

/// Returns the node of the last known controller. Returns `None` if there is none, or it is this
/// node.
fn remote_controller(core: &Core) -> Option<NodeId> {
    let leadership = core.view(|view| view.leadership(GroupId::METADATA));
    leadership.leader.filter(|leader| *leader != core.node)
}

/// Sends an admin request once to the controller on `node`, and waits until this node has applied
/// the result.
async fn forward_admin_request(
    core: &Rc<Core>,
    node: NodeId,
    request: AdminRequest,
    wait_max: Duration,
) -> Result<AdminReply> {
    let deadline = core.rt.now() + wait_max;
    let request = PeerRequest::Admin(request);

    let call = peers::call_node(core, node, METADATA_CORE, request, wait_max);
    match call.await {
        Ok(PeerResponse::Admin { applied, reply }) => {
            // The reply is valid even if this node does not catch up in time.
            let time_left = deadline.since(core.rt.now());
            wait_until_applied(core, applied, time_left).await;
            reply
        }
        Err(PeerCallError::NotSent) => Err(Error::NotController { leader: None }),
        _ => Err(Error::TimedOut),
    }
}

/// Requests the state of the controller quorum from the controller.
pub(crate) async fn describe_quorum(core: &Rc<Core>) -> Result<QuorumStatus> {
    let Some(node) = remote_controller(core) else {
        let call = core.call(METADATA_CORE, shard_requests::Quorum, METADATA_WAIT_MAX);
        return call.await?;
    };

    let call = peers::call_node(core, node, METADATA_CORE, PeerRequest::Quorum, METADATA_WAIT_MAX);
    match call.await {
        Ok(PeerResponse::Quorum(state, _)) => state,
        _ => Err(Error::NotController { leader: None }),
    }
}

/// Waits until every core of this node has applied the metadata through `index`. Returns `false` if
/// that takes longer than `wait_max`.
async fn wait_until_applied(core: &Rc<Core>, index: LogIndex, wait_max: Duration) -> bool {
    let request = shard_requests::AwaitMetadata(index, core.rt.now() + wait_max);
    let reply = core.call(METADATA_CORE, request, wait_max);
    matches!(reply.await, Ok(true))
}

/// Catches up with the controller's metadata, unless this is the only node. After `true`, an
/// earlier topic that is missing from the image has been deleted.
pub(crate) async fn ensure_current_metadata(core: &Rc<Core>) -> bool {
    if !core.view(|view| view.has_peers()) {
        return true;
    }

    catch_up_metadata(core).await
}

/// Waits until this node has applied all metadata that was committed before the call. Returns
/// `false` if no controller responds, or this node does not catch up in time.
pub(crate) async fn catch_up_metadata(core: &Rc<Core>) -> bool {
    let Ok(quorum) = describe_quorum(core).await else {
        return false;
    };
    catch_up_to_quorum(core, &quorum).await
}

/// Waits until this node has applied the metadata up to the high watermark of `quorum`. Returns
/// `false` on a timeout.
pub(super) async fn catch_up_to_quorum(core: &Rc<Core>, quorum: &QuorumStatus) -> bool {
    let last_committed = u64::try_from(quorum.high_watermark - 1).unwrap_or(0);
    wait_until_applied(core, LogIndex(last_committed), METADATA_WAIT_MAX).await
}

/// Catches up with a remote controller after a start, and then marks this node's metadata as
/// complete. If this node becomes the controller, its first committed entry does that instead.
pub(super) async fn catch_up_at_start(core: &Rc<Core>) {
    while !core.view(|view| view.boot.is_complete()) && !core.is_shutting_down() {
        if remote_controller(core).is_some() && catch_up_metadata(core).await {
            core.run(Shard::handle_caught_up);
        } else {
            core.rt.sleep(RETRY_INTERVAL).await;
        }
    }
}
