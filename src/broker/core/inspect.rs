//! Inspects a replica before records are given up: which records it holds, and whether they are
//! intact.

use std::rc::Rc;
use std::time::Duration;

use corelog_base::{GroupId, NodeId};
use corelog_cluster::core_of;

use super::{Core, peers};
use crate::api::{InspectionResult, ReplicaInspection};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::shard_requests;

/// How long to wait for the result of an inspection. Each node responds from memory.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(2);

/// Inspects the replica of `group` on `node`, which may be this node. Returns `None` if the node
/// does not respond, is still starting, or runs a version without inspections.
pub(crate) async fn inspect_replica(
    core: &Rc<Core>,
    node: NodeId,
    group: GroupId,
    inspection: ReplicaInspection,
) -> Option<InspectionResult> {
    if node == core.node {
        let owner = core_of(group, core.core_count);
        let request = shard_requests::Inspect(group, inspection);
        return core.call(owner, request, RESPONSE_WAIT_MAX).await.ok()?;
    }

    if !core.can_reach(node) {
        return None;
    }

    let owner = peers::remote_owner(core, node, group);
    let peer_request = PeerRequest::Inspect(group, inspection);
    match peers::call_node(core, node, owner, peer_request, RESPONSE_WAIT_MAX).await {
        Ok(PeerResponse::Inspected(state)) => state,
        _ => None,
    }
}
