//! Takes what other cores and other nodes send to this core, and runs the step that it asks for.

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

/// A parcel from another core.
pub(super) fn receive(here: &Rc<Core>, from: CoreId, parcel: Vec<Message>) {
    for message in parcel {
        match message {
            Message::Request { slot, request } => {
                let reply_to = ReplyTo::here(from, slot);
                here.run(|shard, fx| handle(shard, reply_to, request, fx));
            }
            Message::Reply { slot, reply } => {
                here.deliver(ReplyTo::here(here.rt.core(), slot), reply)
            }
            Message::Probe { slot } => here.post(from, Message::Taken { slot }),
            Message::Taken { slot } => drop(here.pending.with(|pending| pending.taken(from, slot))),
            Message::Disarm { wait } => here.disarm(wait),
            Message::Metadata(update) => {
                here.run(|shard, fx| apply_metadata(shard, from, &update, fx))
            }
            Message::MetadataApplied { version } => {
                here.run(|shard, fx| applied(shard, from, version, fx))
            }
            Message::Leaders(news) => here.shard.with(|shard| shard.hear_leaders_of_core(news)),
            Message::Resigned(node, groups) => hear_resigned(here, node, &groups),
            Message::Isr(from, news) => drop(here.shard.with(|shard| shard.hear_isr(from, news))),
            Message::Reach(node, reached) => {
                here.shard.with(|shard| shard.hear_reach(node, reached))
            }
            Message::Witnessed(witnessed) => here
                .shard
                .with(|shard| shard.leaders_mut().hear_witnesses(witnessed)),
            Message::Peer(message) => step_raft(here, message),
        }
    }
}

/// A Raft message from another node, for a group of any core.
pub(super) fn raft_message(here: &Rc<Core>, message: PeerMessage) {
    let owner = here.owner(message.group());
    if owner == here.rt.core() {
        step_raft(here, message);
    } else {
        here.post(owner, Message::Peer(message));
    }
}

fn step_raft(here: &Rc<Core>, message: PeerMessage) {
    here.run(|shard, fx| {
        full_disk::hear(shard, &message, fx);
        let admitted = shard.replicate(fx, |cx| follower::admit(message, cx, &here.log));
        fx.inputs.extend(admitted);
    });
}

fn hear_resigned(here: &Core, from: NodeId, groups: &[GroupId]) {
    here.shard
        .with(|shard| shard.leaders_mut().hear_resigned(from, groups));
}

/// A frame from another node. Both nodes have agreed on a version, so a frame that cannot be decoded is corrupt or a
/// bug. It is logged and dropped.
pub(crate) fn peer_frame(here: &Rc<Core>, from: NodeId, bytes: Bytes) {
    match Frame::decode(bytes) {
        Ok(Frame::Raft(message)) => raft_message(here, message.from_node(from)),
        Ok(Frame::Request {
            reply_core,
            slot,
            request,
        }) => {
            let to = ReplyTo {
                node: Some(from),
                core: reply_core,
                slot,
            };
            handle_peer_request(here, to, request);
        }
        Ok(Frame::Response { slot, response }) => handle_peer_response(here, from, slot, response),
        Ok(Frame::Disk(report)) => here.shard.with(|shard| shard.hear_disk(from, &report)),
        Ok(Frame::Leaders(news)) => hear_leaders(here, from, &news),
        Ok(Frame::Isr(news)) => {
            // The other cores get all of it: one may have heard something else from a leader on this node.
            here.post_to_others(|| Message::Isr(from, news.clone()));
            here.shard.with(|shard| shard.hear_isr(from, news));
        }
        Err(_) => tracing::warn!(node = from.0, "a frame of this node cannot be read"),
    }
}

/// Passes another broker's request to its handler. Most requests go to the shard, in the same form
/// as those from a core of this node.
fn handle_peer_request(here: &Rc<Core>, to: ReplyTo, request: PeerRequest) {
    let coordinate = |group, request| {
        Request::Coordinate(CoordinateVisit {
            group,
            answer: to,
            verified: Verified::No,
            request,
        })
    };
    let request = match request {
        PeerRequest::Health => return health::handle_health_request(here, to),
        PeerRequest::Witness(nodes) => return witness::handle_witness_request(here, to, &nodes),
        PeerRequest::Status => return bulletin::handle_status_request(here, to),
        PeerRequest::StatusLookup(query) => {
            return bulletin::handle_lookup_request(here, to, query);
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
            Request::forwarded(Forwarded::Offset(group, OffsetQuery::Latest), here.rt.now())
        }
        PeerRequest::Forwarded(forwarded) => Request::forwarded(forwarded, here.rt.now()),
        PeerRequest::RemainingReplica(group) => Request::Remains(group),
        PeerRequest::Inspect(group, inspection) => Request::Inspect(group, inspection),
        PeerRequest::Segment(group, part) => Request::Segment(group, part),
    };
    here.run(|shard, fx| handle(shard, to, request, fx));
}

/// Delivers another broker's response to the task that waits for it.
fn handle_peer_response(here: &Core, from: NodeId, slot: u64, response: PeerResponse) {
    let Some(call) = here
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
    here.deliver(ReplyTo::here(here.rt.core(), slot), Reply::Remote(response));
}

fn hear_leaders(here: &Core, from: NodeId, news: &[LeaderNews]) {
    let heard = here.shard.with(|shard| shard.hear_leaders_of_node(news));
    if !heard.is_empty() {
        here.post_to_others(|| Message::Leaders(heard.clone()));
    }
    let resigned = news.iter().filter(|news| news.leadership.leader.is_none());
    let resigned: Vec<GroupId> = resigned.map(|news| news.group).collect();
    if !resigned.is_empty() {
        here.post_to_others(|| Message::Resigned(from, resigned.clone()));
        hear_resigned(here, from, &resigned);
    }
}

/// A connection of this core to a broker came up, or the last one went down.
pub(crate) fn peer_changed(here: &Rc<Core>, node: NodeId, is_reachable: bool) {
    here.run(|_, fx| {
        fx.inputs.push(if is_reachable {
            In::Reachable { node }
        } else {
            In::Unreachable { node }
        });
    });
    here.told.with(|told| told.remove(&node));
    if here.rt.core() == METADATA_CORE {
        let reached = Reached {
            is_reachable,
            since: here.rt.wall(),
            at: here.rt.now(),
        };
        here.shard.with(|shard| shard.hear_reach(node, reached));
        here.post_to_others(|| Message::Reach(node, reached));
    }
    if !is_reachable {
        drop(here.pending.with(|pending| pending.lose(node)));
    }
}

/// Frames to a broker may have got lost while it could be reached. So it may have missed news.
pub(crate) fn peer_lost(here: &Rc<Core>, node: NodeId) {
    here.run(|_, fx| fx.inputs.push(In::Doubted { node }));
    here.told.with(|told| told.remove(&node));
    // A question may have waited for a connection that could not be made: nothing else ends it before its time.
    if !here.can_reach(node) {
        drop(here.pending.with(|pending| pending.lose(node)));
    }
}
