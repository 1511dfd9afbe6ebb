//! Takes a read or an append to the leader of its partition.

use std::rc::Rc;

use corelog_base::GroupId;

use super::core::Core;
use super::scatter::{led_elsewhere, route};
use super::{answer, peers};
use crate::api::PartitionKey;
use crate::remote::{Forwarded, PeerRequest, PeerResponse};
use crate::step::message::{FORWARDED_WAIT_MAX, Request};
use crate::{Error, Result};

/// Asks the leader of a partition, on whichever node it is.
pub(crate) async fn ask_leader(
    here: &Rc<Core>,
    partition: PartitionKey,
    forwarded: impl FnOnce(GroupId) -> Forwarded,
) -> Result<PeerResponse> {
    let (group, core) = route(here, partition)?;
    let forwarded = forwarded(group);
    if let Some(leader) = led_elsewhere(here, partition) {
        let question = PeerRequest::Forwarded(forwarded);
        let asked = peers::call_node(here, leader.node, leader.core, question, FORWARDED_WAIT_MAX);
        return asked.await.map_err(|_| Error::TimedOut);
    }
    let request = Request::forwarded(forwarded, here.rt.now());
    let reply = here.ask_within(core, request, FORWARDED_WAIT_MAX).await?;
    let answer = here
        .shard
        .with(|shard| answer::answer(shard, reply))
        .expect("a partition answers at once");
    Ok(answer)
}
