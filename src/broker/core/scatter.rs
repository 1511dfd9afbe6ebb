//! Scatter-gather: sends one request to each core that owns some of the partitions, and returns the
//! outcomes in the order of the partitions.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use corelog_base::{CoreId, GroupId, NodeId, TypedRequest};
use corelog_rt::timeout;

use super::pending::PendingReply;
use super::{Core, peers};
use crate::api::items::MarkerItem;
use crate::api::{MarkerPart, PartitionKey};
use crate::remote::{PeerRequest, PeerResponse};
use crate::step::message::{ShardReply, ShardRequest};
use crate::{Error, Outcomes, Result};

/// How long a partition's core may take to reply to a small request, such as an offset lookup.
/// These requests read at most a few blocks.
pub(crate) const SCATTER_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a partition's leader may take to write a marker. The next leader gets the marker again.
const MARKER_WAIT_MAX: Duration = Duration::from_secs(5);

/// The destination of a request: a core of this node or of another one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CoreAddress {
    /// The remote node, or `None` for this node.
    node: Option<NodeId>,
    core: CoreId,
}

/// Returns a partition's Raft group, and the core that owns it on this node.
///
/// # Errors
/// If the node is stopping, or the partition does not exist.
pub(crate) fn route(core: &Core, key: PartitionKey) -> Result<(GroupId, CoreId)> {
    if core.is_shutting_down() {
        return Err(Error::Stopping);
    }

    let group = core.view(|view| view.group_of(key))?;
    Ok((group, core.owner(group)))
}

/// Writes transaction markers at the partitions' leaders, on whichever nodes they are. See
/// [`crate::Broker::write_markers`].
pub(crate) async fn write_markers(core: &Rc<Core>, parts: Vec<MarkerPart>) -> Outcomes<()> {
    let keyed = parts.into_iter().map(|part| {
        (part.key, move |group| MarkerItem {
            group,
            producer: part.producer,
            epoch: part.epoch,
            marker: part.marker,
            epoch_rule: part.epoch_rule,
        })
    });

    let unpack_reply = |reply| match reply {
        ShardReply::Produce(written) | ShardReply::Remote(PeerResponse::Produced(written)) => {
            written.into_iter().map(|outcome| outcome.map(|_| ())).collect()
        }
        // Another node may send any response. Without outcomes, all its parts count as timed out.
        _ => Vec::new(),
    };

    scatter_gather(
        core,
        keyed.collect(),
        |key| locate_leader(core, key),
        MARKER_WAIT_MAX,
        ShardRequest::WriteMarkers,
        unpack_reply,
    )
    .await
}

/// The location of a partition's leader on another node.
pub(crate) struct RemoteLeader {
    pub(crate) group: GroupId,
    pub(crate) node: NodeId,
    /// The core that owns the partition on the leader's node.
    pub(crate) core: CoreId,
}

/// Returns the location of a partition's leader on another node. Returns `None` if this node leads,
/// or the leader is unknown.
pub(crate) fn remote_leader(core: &Core, key: PartitionKey) -> Option<RemoteLeader> {
    let (group, leadership) = core.view(|view| {
        let group = view.group_of(key).ok()?;
        Some((group, view.leadership(group)))
    })?;
    let node = leadership.leader.filter(|leader| *leader != core.node)?;

    Some(RemoteLeader { group, node, core: peers::remote_owner(core, node, group) })
}

/// Sends one request to each local core that owns some of `parts`, and returns the outcomes in the
/// order of `parts`. Each part's closure builds its item of the request from its Raft group.
pub(crate) async fn scatter<I, T, R: TypedRequest<ShardRequest, Reply = Outcomes<T>>>(
    core: &Rc<Core>,
    parts: Vec<(PartitionKey, impl FnOnce(GroupId) -> I)>,
    make_request: impl Fn(Vec<I>) -> R,
) -> Outcomes<T> {
    scatter_gather(
        core,
        parts,
        |key| locate_on_this_node(core, key),
        SCATTER_WAIT_MAX,
        |items| make_request(items).into_enum(),
        R::unpack_reply,
    )
    .await
}

/// Returns a partition's Raft group, and the address of the local core that owns it.
fn locate_on_this_node(core: &Core, key: PartitionKey) -> Result<(GroupId, CoreAddress)> {
    let (group, owner) = route(core, key)?;
    let address = CoreAddress { node: None, core: owner };
    Ok((group, address))
}

/// Returns a partition's Raft group, and the address of its leader's core. Falls back to the local
/// core if no other node is known to lead.
fn locate_leader(core: &Core, key: PartitionKey) -> Result<(GroupId, CoreAddress)> {
    let Some(leader) = remote_leader(core, key) else {
        return locate_on_this_node(core, key);
    };

    let address = CoreAddress { node: Some(leader.node), core: leader.core };
    Ok((leader.group, address))
}

/// Groups `parts` by the core that `locate` returns, sends one request to each core, and returns
/// the outcomes in the order of `parts`. All requests are sent before the first reply is awaited.
async fn scatter_gather<I, T>(
    core: &Rc<Core>,
    parts: Vec<(PartitionKey, impl FnOnce(GroupId) -> I)>,
    locate: impl Fn(PartitionKey) -> Result<(GroupId, CoreAddress)>,
    wait_max: Duration,
    make_request: impl Fn(Vec<I>) -> ShardRequest,
    unpack_reply: impl Fn(ShardReply) -> Outcomes<T>,
) -> Outcomes<T> {
    let mut outcomes: Vec<Option<Result<T>>> = Vec::new();
    let mut by_address: BTreeMap<CoreAddress, (Vec<usize>, Vec<I>)> = BTreeMap::new();
    for (index, (key, make_item)) in parts.into_iter().enumerate() {
        match locate(key) {
            Ok((group, address)) => {
                outcomes.push(None);
                let (indexes, items) = by_address.entry(address).or_default();
                indexes.push(index);
                items.push(make_item(group));
            }
            Err(error) => outcomes.push(Some(Err(error))),
        }
    }

    let deadline = core.rt.now() + wait_max;
    let time_left = || deadline.since(core.rt.now());
    let mut pending = Vec::new();
    for (address, (indexes, items)) in by_address {
        let send = send_to_core(core, address, make_request(items));
        let sent = timeout(&core.rt, time_left(), send).await;
        pending.push((address, indexes, sent));
    }

    for (address, indexes, sent) in pending {
        let mut reply = match sent {
            Ok(Some(receiver)) => {
                core.wait_for_reply(receiver, time_left()).await.map(&unpack_reply)
            }
            _ => Err(Error::TimedOut),
        };

        // After a missing or malformed response, the other node may still have executed the parts.
        // `TimedOut` reports that their outcome is unknown.
        let is_complete = matches!(&reply, Ok(received) if received.len() == indexes.len());
        if address.node.is_some() && !is_complete {
            reply = Err(Error::TimedOut);
        }
        store_outcomes(&mut outcomes, &indexes, reply);
    }

    outcomes.into_iter().map(|outcome| outcome.expect("every part was refused or sent")).collect()
}

/// Sends a request to a local or remote core, and returns the receiver of the reply. Returns
/// `None` if the request was certainly not sent.
async fn send_to_core(
    core: &Rc<Core>,
    address: CoreAddress,
    request: ShardRequest,
) -> Option<PendingReply> {
    let Some(node) = address.node else {
        return Some(core.send_request(address.core, request).await);
    };

    let ShardRequest::WriteMarkers(items) = request else {
        unreachable!("only markers are sent to other nodes")
    };
    peers::send_request(core, node, address.core, PeerRequest::Markers(items))
}

/// Stores the outcomes of one core's reply at `indexes`. If the whole reply is an error, stores
/// that error at each index.
pub(crate) fn store_outcomes<T>(
    outcomes: &mut [Option<Result<T>>],
    indexes: &[usize],
    reply: Result<Outcomes<T>>,
) {
    match reply {
        Ok(received) => {
            assert_eq!(received.len(), indexes.len(), "a reply has one outcome per item");
            for (index, outcome) in indexes.iter().zip(received) {
                outcomes[*index] = Some(outcome);
            }
        }
        Err(error) => {
            for index in indexes {
                outcomes[*index] = Some(Err(error.clone()));
            }
        }
    }
}
