//! Takes what other cores and other nodes send to this core, and runs the step that it asks for.

use std::rc::Rc;

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, NodeId};
use corelog_consensus::{In, PeerMessage};

use super::core::Core;
use super::{bulletin, health, witness};
use crate::remote::Frame;
use crate::replication::follower;
use crate::shard::full_disk;
use crate::shard::lifecycle::{applied, apply_metadata};
use crate::shard::requests::handle;
use crate::status::cluster::Reached;
use crate::status::leaders::LeaderNews;
use crate::step::message::{METADATA_CORE, Message, Reply, ReplyTo, Request};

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
        Ok(Frame::Question {
            core,
            slot,
            question,
        }) => {
            let node = Some(from);
            let to = ReplyTo { node, core, slot };
            let request = Request::of(question, to, here.rt.now());
            here.run(|shard, fx| handle(shard, to, request, fx));
        }
        // An answer to a question of an earlier start means nothing to this one.
        Ok(Frame::Answer { slot, .. } | Frame::Report { slot, .. })
            if !here.pending.with(|p| p.is_asked(from, slot)) => {}
        Ok(Frame::Answer { slot, answer }) => {
            let to = ReplyTo::here(here.rt.core(), slot);
            here.deliver(to, Reply::Remote(answer));
        }
        Ok(Frame::AskReport { core, slot }) => health::answer(here, from, core, slot),
        Ok(Frame::Report { slot, report }) => {
            here.deliver(ReplyTo::here(here.rt.core(), slot), Reply::Report(report));
        }
        Ok(Frame::Disk(report)) => here.shard.with(|shard| shard.hear_disk(from, &report)),
        Ok(Frame::AskWitness(slot, core, lost)) => witness::answer(here, (from, core), slot, &lost),
        Ok(Frame::Testimony(slot, told)) => witness::hear(here, from, slot, told),
        Ok(Frame::Bulletin(frame)) => bulletin::hear(here, from, frame),
        Ok(Frame::Leaders(news)) => hear_leaders(here, from, &news),
        Ok(Frame::Isr(news)) => {
            // The other cores get all of it: one may have heard something else from a leader on this node.
            here.post_to_others(|| Message::Isr(from, news.clone()));
            here.shard.with(|shard| shard.hear_isr(from, news));
        }
        Err(_) => tracing::warn!(node = from.0, "a frame of this node cannot be read"),
    }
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
