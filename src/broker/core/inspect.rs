//! Questions that come before records are given up: what does a replica hold, and is it sound?

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_cluster::core_of;

use super::{Core, peers};
use crate::api::{Inspected, Inspection};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{Reply, Request};

/// Each node answers from memory.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Asks the replica on a node, which may be this one. None if the node doesn't answer, starts, or runs a version that
/// can't be asked.
pub(crate) async fn ask(
    here: &Rc<Core>,
    node: NodeId,
    group: GroupId,
    inspection: Inspection,
) -> Option<Inspected> {
    if node == here.node {
        let core = core_of(group, here.cores);
        let request = Request::Inspect(group, inspection);
        return match here.ask_within(core, request, ANSWER_MAX).await {
            Ok(Reply::Inspected(told)) => told,
            _ => None,
        };
    }
    if !here.can_reach(node) {
        return None;
    }
    let core = peers::core_there(here, node, group);
    let question = PeerRequest::Inspect(group, inspection);
    match peers::call_node(here, node, core, question, ANSWER_MAX).await {
        Ok(PeerResponse::Inspected(told)) => told,
        _ => None,
    }
}
