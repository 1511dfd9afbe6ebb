//! Forwards a read or an append to the leader of its partition.

use std::rc::Rc;

use corelog_base::GroupId;

use super::core::Core;
use super::scatter::{led_elsewhere, route};
use super::{answer, peers};
use crate::api::PartitionKey;
use crate::remote::{Forwarded, PeerRequest, PeerResponse};
use crate::step::message::{FORWARDED_WAIT_MAX, Request};
use crate::{Error, Result};

/// Runs a read, an append or an offset lookup at the leader of `partition`, on whichever node it
/// is. `make_request` builds the request from the partition's Raft group.
pub(crate) async fn ask_leader/*>call_leader*/(
    core: &Rc<Core>,
    partition: PartitionKey,
    make_request: impl FnOnce(GroupId) -> Forwarded,
) -> Result<PeerResponse> {
    let (group, owner) = route(core, partition)?;
    let forwarded = make_request(group);
    if let Some(leader) = led_elsewhere(core, partition) {
        let peer_request = PeerRequest::Forwarded(forwarded);
        let call = peers::call_node(core, leader.node, leader.core, peer_request, FORWARDED_WAIT_MAX);
        return call.await.map_err(|_| Error::TimedOut);
    }
    let request = Request::forwarded(forwarded, core.rt.now());
    let reply = core.ask_within(owner, request, FORWARDED_WAIT_MAX).await?;
    // Convert the local reply, so that callers handle both cases alike.
    let response = core
        .shard
        .with(|shard| answer::answer(shard, reply))
        .expect("only a coordinator sends a preliminary reply");
    Ok(response)
}
