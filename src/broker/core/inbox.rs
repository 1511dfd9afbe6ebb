//! Receives the messages of other cores and nodes, and dispatches each to its handler.

use std::rc::Rc;

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, NodeId};
use corelog_consensus::{In, PeerMessage};

use super::core::Core;
use super::{bulletin, health, witness};
use crate::api::{OffsetQuery, Verified};
use crate::remote::{Forwarded, Frame, PeerRequest, PeerResponse};
use crate::replication::follower;
use crate::shard::full_disk;
use crate::shard::lifecycle::{applied, apply_metadata};
use crate::shard::requests::handle;
use crate::status::cluster::Reached;
use crate::status::leaders::LeaderNews;
use crate::step::message::{CoordinateVisit, METADATA_CORE, Message, Reply, ReplyTo, Request};

/// Handles a batch of messages from another core, in order.
pub(super) fn receive/*>handle_mesh_messages*/(core: &Rc<Core>, from: CoreId, messages: Vec<Message>) {
    for message in messages {
        match message {
            Message::Request { slot, request } => {
                let reply_to = ReplyTo::here(from, slot);
                core.run(|shard, effects| handle(shard, reply_to, request, effects));
            }
            Message::Reply { slot, reply } => {
                core.deliver(ReplyTo::here(core.rt.core(), slot), reply)
            }
            Message::Probe { slot } => core.post(from, Message::Taken { slot }),
            Message::Taken { slot } => drop(core.pending.with(|pending| pending.taken(from, slot))),
            Message::Disarm { wait } => core.disarm(wait),
            Message::Metadata(update) => {
                core.run(|shard, effects| apply_metadata(shard, from, &update, effects))
            }
            Message::MetadataApplied { version } => {
                core.run(|shard, effects| applied(shard, from, version, effects))
            }
            Message::Leaders(updates) => core.shard.with(|shard| shard.hear_leaders_of_core(updates)),
            Message::Resigned(node, groups) => hear_resigned(core, node, &groups),
            Message::Isr(from, updates) => drop(core.shard.with(|shard| shard.hear_isr(from, updates))),
            Message::Reach(node, reachability) => {
                core.shard.with(|shard| shard.hear_reach(node, reachability))
            }
            Message::Witnessed(witnessed) => core
                .shard
                .with(|shard| shard.leaders_mut().hear_witnesses(witnessed)),
            Message::Peer(message) => step_raft(core, message),
        }
    }
}

/// Passes a Raft message from another node to the core that owns its group.
pub(super) fn raft_message/*>route_raft_message*/(core: &Rc<Core>, message: PeerMessage) {
    let owner = core.owner(message.group());
    if owner == core.rt.core() {
        step_raft(core, message);
    } else {
        core.post(owner, Message::Peer(message));
    }
}

/// Passes a Raft message for a group of this core to consensus, if the follower has the capacity
/// for it.
fn step_raft(core: &Rc<Core>, message: PeerMessage) {
    core.run(|shard, effects| {
        full_disk::hear(shard, &message, effects);
        let admitted = shard.replicate(effects, |cx| follower::admit(message, cx, &core.log));
        effects.inputs.extend(admitted);
    });
}

/// Records that the node `from` no longer leads `groups`.
fn hear_resigned/*>record_resignations*/(core: &Core, from: NodeId, groups: &[GroupId]) {
    core.shard
        .with(|shard| shard.leaders_mut().hear_resigned(from, groups));
}

/// Decodes and handles a frame from another node.
///
/// Both nodes have agreed on a version, so a frame that cannot be decoded means corruption or a
/// bug. Such a frame is logged and dropped.
pub(crate) fn peer_frame/*>handle_peer_frame*/(core: &Rc<Core>, from: NodeId, bytes: Bytes) {
    match Frame::decode(bytes) {
        Ok(Frame::Raft(message)) => raft_message(core, message.from_node(from)),
        Ok(Frame::Request {
            reply_core,
            slot,
            request,
        }) => {
            let reply_to = ReplyTo {
                node: Some(from),
                core: reply_core,
                slot,
            };
            handle_peer_request(core, reply_to, request);
        }
        Ok(Frame::Response { slot, response }) => handle_peer_response(core, from, slot, response),
        Ok(Frame::Disk(report)) => core.shard.with(|shard| shard.hear_disk(from, &report)),
        Ok(Frame::Leaders(updates)) => hear_leaders(core, from, &updates),
        Ok(Frame::Isr(updates)) => {
            // Forward all updates, not only those that are new to this core. Another core may have
            // received a different ISR from a leader on this node.
            core.post_to_others(|| Message::Isr(from, updates.clone()));
            core.shard.with(|shard| shard.hear_isr(from, updates));
        }
        Err(_) => tracing::warn!(node = from.0, "dropping a frame from another node that cannot be decoded"),
    }
}

/// Passes another broker's request to its handler. Most requests go to the shard, in the same form
/// as those from a core of this node.
fn handle_peer_request(core: &Rc<Core>, reply_to: ReplyTo, request: PeerRequest) {
    let coordinate = |group, request| {
        Request::Coordinate(CoordinateVisit {
            group,
            answer: reply_to,
            verified: Verified::No,
            request,
        })
    };
    let request = match request {
        PeerRequest::Health => return health::handle_health_request(core, reply_to),
        PeerRequest::Witness(nodes) => return witness::handle_witness_request(core, reply_to, &nodes),
        PeerRequest::Status => return bulletin::handle_status_request(core, reply_to),
        PeerRequest::StatusLookup(query) => {
            return bulletin::handle_lookup_request(core, reply_to, query);
        }
        PeerRequest::Admin(request) => Request::Admin(request),
        PeerRequest::Quorum => Request::Quorum,
        PeerRequest::Markers(items) => Request::Markers(items),
        PeerRequest::Transaction(group, request) => {
            coordinate(group, corelog_coordinator::Request::Transaction(request))
        }
        PeerRequest::Share(group, request) => {
            coordinate(group, corelog_coordinator::Request::Share(request))
        }
        PeerRequest::EndOffset(group) => {
            Request::forwarded(Forwarded::Offset(group, OffsetQuery::Latest), core.rt.now())
        }
        PeerRequest::Forwarded(forwarded) => Request::forwarded(forwarded, core.rt.now()),
        PeerRequest::RemainingReplica(group) => Request::Remains(group),
        PeerRequest::Inspect(group, inspection) => Request::Inspect(group, inspection),
        PeerRequest::Segment(group, part) => Request::Segment(group, part),
    };
    core.run(|shard, effects| handle(shard, reply_to, request, effects));
}

/// Delivers another broker's response to the task that waits for it.
fn handle_peer_response(core: &Core, from: NodeId, slot: u64, response: PeerResponse) {
    let Some(call) = core
        .pending
        .with(|pending| pending.awaited_call(from, slot))
    else {
        // The requester has given up, or the request was sent before this node restarted.
        return;
    };
    if !call.expects(&response) {
        // The response is still delivered, so that the requester doesn't wait for its deadline.
        tracing::warn!(
            node = from.0,
            ?call,
            "received a response that does not match its request"
        );
    }
    core.deliver(ReplyTo::here(core.rt.core(), slot), Reply::Remote(response));
}

/// Applies another node's announcement of leaders and resignations, and forwards it to the other
/// cores.
fn hear_leaders/*>handle_leader_updates*/(core: &Core, from: NodeId, updates: &[LeaderNews]) {
    let changed = core.shard.with(|shard| shard.hear_leaders_of_node(updates));
    if !changed.is_empty() {
        core.post_to_others(|| Message::Leaders(changed.clone()));
    }
    let resigned = updates.iter().filter(|update| update.leadership.leader.is_none());
    let resigned: Vec<GroupId> = resigned.map(|update| update.group).collect();
    if !resigned.is_empty() {
        core.post_to_others(|| Message::Resigned(from, resigned.clone()));
        hear_resigned(core, from, &resigned);
    }
}

/// Handles the event that a connection of this core to `node` has opened, or the last one has
/// closed.
pub(crate) fn peer_changed/*>handle_reachability_change*/(core: &Rc<Core>, node: NodeId, is_reachable: bool) {
    core.run(|_, effects| {
        effects.inputs.push(if is_reachable {
            In::Reachable { node }
        } else {
            In::Unreachable { node }
        });
    });
    // In both cases the node may have missed announcements.
    core.told.with(|informed| informed.remove(&node));
    // All cores use the metadata core's view of which nodes are reachable.
    if core.rt.core() == METADATA_CORE {
        let reachability = Reached {
            is_reachable,
            since: core.rt.wall(),
            at: core.rt.now(),
        };
        core.shard.with(|shard| shard.hear_reach(node, reachability));
        core.post_to_others(|| Message::Reach(node, reachability));
    }
    if !is_reachable {
        drop(core.pending.with(|pending| pending.lose(node)));
    }
}

/// Handles the event that frames to `node` may have been lost, even if it stayed reachable. The
/// node will receive all announcements again.
pub(crate) fn peer_lost/*>handle_lost_frames*/(core: &Rc<Core>, node: NodeId) {
    core.run(|_, effects| effects.inputs.push(In::Doubted { node }));
    core.told.with(|informed| informed.remove(&node));
    // A request may have been queued for a connection that could not be opened. Fail it now, or it
    // would wait for its timeout.
    if !core.can_reach(node) {
        drop(core.pending.with(|pending| pending.lose(node)));
    }
}
