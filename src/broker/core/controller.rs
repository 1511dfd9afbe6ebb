//! The metadata's leader as other cores and nodes reach it: changes go there, whichever node it is,
//! and a node that follows learns from it how far it must come.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, LogIndex, NodeId};
use corelog_cluster::{Kind, LEVEL_OF_ENFORCEMENT};

use super::peers::Unanswered;
use super::{Core, peers};
use crate::api::Quorum;
use crate::api::admin::{AdminReply, AdminRequest};
use crate::metadata::retry;
use crate::remote::{PeerRequest, PeerResponse};
use crate::shard::lifecycle::caught_up;
use crate::step::message::{METADATA_CORE, Reply, Request};
use crate::{Error, Result};

/// Between two looks for a controller while none is known.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The metadata's core answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// Others may have changed since what the first try did: it is not done again later than this. An election takes
/// about a second.
const AGAIN_MAX: Duration = Duration::from_secs(5);

/// Whether a request may be repeated at any time, because no later request can have undone it.
fn is_harmless(request: &AdminRequest) -> bool {
    matches!(
        request,
        AdminRequest::ReserveProducerIds | AdminRequest::DeleteTopics(_)
    )
}

/// Asks the controller for a change, and waits at most `limit` until the change is committed and
/// served by every core of this node. After `TimedOut` it may still happen.
pub(crate) async fn admin(
    here: &Rc<Core>,
    request: AdminRequest,
    limit: Duration,
) -> Result<AdminReply> {
    let mut until = here.rt.now() + limit;
    let content = request.content();
    let open = here.view(|view| retry::open_parts(content, view.image));
    let mut is_again = false;
    loop {
        let left = until.since(here.rt.now());
        let reply = match controller_elsewhere(here) {
            Some(node) => admin_at(here, node, request.clone(), left).await,
            None => {
                let asked = Request::Admin(request.clone());
                match here.ask_within(METADATA_CORE, asked, left).await? {
                    Reply::Admin(reply) => reply,
                    _ => unreachable!("an admin request is answered by its reply"),
                }
            }
        };
        // Another node may decide soon. If an answer got lost, that one knows what came of the first try.
        let is_early = match reply {
            Err(Error::NotController { .. }) => true,
            Err(Error::TimedOut) => {
                if !is_again && !is_harmless(content) {
                    until = until.min(here.rt.now() + AGAIN_MAX);
                }
                is_again = true;
                true
            }
            _ => false,
        };
        let has_peers = here.view(|view| view.has_peers());
        if !is_early || !has_peers || here.stopping() || here.rt.now() >= until {
            let judge = |reply| here.view(|view| retry::judge(reply, content, &open, view.image));
            return match reply {
                // Nobody could say what came of the first try.
                Err(Error::NotController { .. }) if is_again => Err(Error::TimedOut),
                Err(error) if is_again && error.is_forbidden() => Err(Error::TimedOut),
                Ok(reply) if is_again => Ok(judge(reply)),
                reply => reply,
            };
        }
        here.rt.sleep(LOOK_EVERY).await;
    }
}

/// The controller, if it is on another node as far as this core has heard.
fn controller_elsewhere(here: &Core) -> Option<NodeId> {
    let leadership = here.view(|view| view.leadership(GroupId::METADATA));
    leadership.leader.filter(|leader| *leader != here.node)
}

async fn admin_at(
    here: &Rc<Core>,
    node: NodeId,
    request: AdminRequest,
    limit: Duration,
) -> Result<AdminReply> {
    let until = here.rt.now() + limit;
    let request = PeerRequest::Admin(authorize_below_level(here, request).await?);
    if !peers::supports_call(here, node, request.call()) {
        return Err(Error::Cluster(corelog_cluster::Error {
            kind: Kind::InvalidRequest,
            message: format!(
                "node {node} is the controller and may run an older version of corelog, which doesn't \
                 know how to do that: start the newer version there"
            ),
        }));
    }
    let asked = peers::call_node(here, node, METADATA_CORE, request, limit);
    match asked.await {
        Ok(PeerResponse::Admin { applied, reply }) => {
            // It has happened, whether this node hears of it in time or not.
            let left = until.since(here.rt.now());
            follow(here, applied, left).await;
            reply
        }
        Err(Unanswered::Unsent) => Err(Error::NotController { leader: None }),
        _ => Err(Error::TimedOut),
    }
}

/// Below [`LEVEL_OF_ENFORCEMENT`] no envelope is sent. This node then gets the controller's metadata before each try, and
/// judges the request as a whole.
async fn authorize_below_level(here: &Rc<Core>, request: AdminRequest) -> Result<AdminRequest> {
    let is_below = here.view(|view| view.image.level() < LEVEL_OF_ENFORCEMENT);
    if !is_below || !matches!(request, AdminRequest::Envelope(..)) {
        return Ok(request);
    }
    if !catch_up_metadata(here).await {
        return Err(Error::NotController { leader: None });
    }
    let verdicts = here.view(|view| request.authorize(view.image));
    verdicts.into_iter().collect::<Result<()>>()?;
    Ok(request.content().clone())
}

/// The metadata's replicas, asked of their leader.
pub(crate) async fn quorum(here: &Rc<Core>) -> Result<Quorum> {
    let Some(node) = controller_elsewhere(here) else {
        let asked = here.ask_within(METADATA_CORE, Request::Quorum, ANSWER_MAX);
        return match asked.await? {
            Reply::Quorum(found) => found,
            _ => unreachable!("a question for the quorum is answered by it"),
        };
    };
    let asked = peers::call_node(here, node, METADATA_CORE, PeerRequest::Quorum, ANSWER_MAX);
    match asked.await {
        Ok(PeerResponse::Quorum(found, _)) => found,
        _ => Err(Error::NotController { leader: None }),
    }
}

/// Waits at most `limit` until every core of this node has applied the metadata up to `index`.
/// False if it has not.
async fn follow(here: &Rc<Core>, index: LogIndex, limit: Duration) -> bool {
    let asked = Request::Follow(index, here.rt.now() + limit);
    let followed = here.ask_within(METADATA_CORE, asked, limit);
    matches!(followed.await, Ok(Reply::Followed(true)))
}

/// What this node doesn't know as a topic has been deleted. False if that can't be said.
pub(crate) async fn knows_all_topics(here: &Rc<Core>) -> bool {
    !here.view(|view| view.has_peers()) || catch_up_metadata(here).await
}

/// Waits until this node has applied all metadata that was committed when it was called. False
/// if there is no controller that could say so, or this node doesn't get there in time.
pub(crate) async fn catch_up_metadata(here: &Rc<Core>) -> bool {
    let Ok(quorum) = quorum(here).await else {
        return false;
    };
    follow_quorum(here, &quorum).await
}

/// Waits until this node has applied what the controller had committed. False if it doesn't get there in time.
pub(super) async fn follow_quorum(here: &Rc<Core>, quorum: &Quorum) -> bool {
    let last = u64::try_from(quorum.high_watermark - 1).unwrap_or(0);
    follow(here, LogIndex(last), ANSWER_MAX).await
}

/// A node that follows at its start knows all metadata once it has what its leader had. Where
/// this node leads, its first committed entry says so.
pub(super) async fn catch_up(here: &Rc<Core>) {
    while !here.view(|view| view.boot.is_complete()) && !here.stopping() {
        if controller_elsewhere(here).is_some() && catch_up_metadata(here).await {
            here.run(caught_up);
        } else {
            here.rt.sleep(LOOK_EVERY).await;
        }
    }
}
