//! Forwards a read or an append to the leader of its partition.

use std::rc::Rc;

use corelog_base::GroupId;

use super::core::Core;
use super::scatter::{remote_leader, route};
use super::{peer_response, peers};
use crate::api::PartitionKey;
use crate::remote::{ForwardedRequest, PeerRequest, PeerResponse};
use crate::step::message::{FORWARDED_WAIT_MAX, ShardRequest};
use crate::{Error, Result};

/// Runs a read, an append or an offset lookup at the leader of `partition`, on whichever node it
/// is. `make_request` builds the request from the partition's Raft group.
pub(crate) async fn call_leader(
    core: &Rc<Core>,
    partition: PartitionKey,
    make_request: impl FnOnce(GroupId) -> ForwardedRequest,
) -> Result<PeerResponse> {
    let (group, owner) = route(core, partition)?;
    let forwarded = make_request(group);

    if let Some(leader) = remote_leader(core, partition) {
        let peer_request = PeerRequest::Forwarded(forwarded);
        let call =
            peers::call_node(core, leader.node, leader.core, peer_request, FORWARDED_WAIT_MAX);
        return call.await.map_err(|_| Error::TimedOut);
    }

    let request = ShardRequest::from_forwarded(forwarded, core.rt.now());
    let reply = core.call(owner, request, FORWARDED_WAIT_MAX).await?;

    // Convert the local reply, so that callers handle both cases alike.
    Ok(core.shard.with(|shard| peer_response::to_peer_response(shard, reply)))
}
