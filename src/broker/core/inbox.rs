//! Receives the messages of other cores and nodes, and dispatches each to its handler.

use std::rc::Rc;

use bytes::Bytes;
use corelog_base::{CoreId, GroupId, LeaderEpoch, NodeId};
use corelog_consensus::{ConsensusInput, PeerMessage};
use corelog_coordinator::CoordinatorRequest;

use super::core::Core;
use super::tier::read_probes;
use super::{health, lookups, preferred_election, watches, witness};
use crate::api::{OffsetQuery, TransactionVerification};
use crate::remote::{ForwardedRequest, Frame, PeerRequest, PeerResponse};
use crate::replication::follower;
use crate::status::cluster::NodeReachability;
use crate::status::leaders::LeaderAnnouncement;
use crate::step::message::{
    METADATA_CORE, MeshMessage, ReplyTo, ShardCoordinatorRequest, ShardReply, ShardRequest,
};

/// Handles a batch of messages from another core, in order.
pub(super) fn handle_mesh_messages(core: &Rc<Core>, from: CoreId, messages: Vec<MeshMessage>) {
    for message in messages {
        match message {
            MeshMessage::Request { slot, request } => {
                let reply_to = ReplyTo::local(from, slot);
                core.run(|shard, effects| shard.handle_request(reply_to, request, effects));
            }
            MeshMessage::Reply { slot, reply } => {
                core.deliver_reply(ReplyTo::local(core.rt.core(), slot), reply)
            }
            MeshMessage::CreditProbe { slot } => {
                core.post(from, MeshMessage::CreditReturn { slot })
            }
            MeshMessage::CreditReturn { slot } => core.pending.release_credits(from, slot),
            MeshMessage::WatchNotice(notice) => watches::deliver_notice(core, notice),
            MeshMessage::ChangeWatches(watches, change) => {
                core.run(|shard, effects| shard.change_watches(&watches, change, effects))
            }
            MeshMessage::Metadata(update) => {
                core.run(|shard, effects| shard.apply_metadata(from, &update, effects))
            }
            MeshMessage::MetadataApplied { version } => {
                core.run(|shard, effects| shard.handle_update_applied(from, version, effects))
            }
            MeshMessage::Leaders(updates) => {
                core.shard.with(|shard| shard.update_leaders_from_core(updates))
            }
            MeshMessage::Resigned(node, groups) => record_resignations(core, node, &groups),
            MeshMessage::Isr(node, updates) => {
                core.shard.with(|shard| shard.update_isr(node, updates));
            }
            MeshMessage::Reachability(node, reachability) => {
                core.shard.with(|shard| shard.update_reachability(node, reachability))
            }
            MeshMessage::WitnessReports(reports) => {
                core.shard.with(|shard| shard.leaders_mut().set_witness_reports(reports))
            }
            MeshMessage::ElectPreferred(node) => {
                preferred_election::end_backoff_on_core(core, node)
            }
            MeshMessage::Raft(message) => step_raft(core, *message),
        }
    }
}

/// Passes a Raft message from another node to the core that owns its group.
pub(super) fn route_raft_message(core: &Rc<Core>, message: PeerMessage) {
    let owner = core.owner(message.group());
    if owner == core.rt.core() {
        step_raft(core, message);
    } else {
        core.post(owner, MeshMessage::Raft(Box::new(message)));
    }
}

/// Passes a Raft message for a group of this core to consensus, if the follower has the capacity
/// for it.
fn step_raft(core: &Rc<Core>, message: PeerMessage) {
    core.run(|shard, effects| {
        shard.apply_leader_log_start(&message, effects);
        let admitted = shard.replicate(effects, |cx| follower::admit(message, cx, &core.log));
        if let Some(input) = admitted {
            effects.consensus_inputs.push(input);
        }
    });
}

/// Records that the node `from` no longer leads `groups`.
fn record_resignations(core: &Core, from: NodeId, groups: &[(GroupId, LeaderEpoch)]) {
    core.shard.with(|shard| shard.leaders_mut().apply_resignations(from, groups));
}

/// Decodes and handles a frame from another node.
///
/// Both nodes have agreed on a version, so a frame that cannot be decoded means corruption or a
/// bug. Such a frame is logged and dropped.
pub(crate) fn handle_peer_frame(core: &Rc<Core>, from: NodeId, bytes: Bytes) {
    let Ok(frame) = Frame::decode(bytes) else {
        tracing::warn!(node = from.0, "dropping a frame from another node that cannot be decoded");
        return;
    };

    match frame {
        Frame::Raft(message) => route_raft_message(core, message.with_sender(from)),
        Frame::RaftBundle(messages) => {
            for message in messages {
                route_raft_message(core, message.with_sender(from));
            }
        }
        Frame::Request { reply_core, slot, request } => {
            let reply_to = ReplyTo { node: Some(from), core: reply_core, slot };
            handle_peer_request(core, reply_to, request);
        }
        Frame::Response { slot, response } => handle_peer_response(core, from, slot, response),
        Frame::Disk(report) => core.shard.with(|shard| shard.update_disk_usage(from, &report)),
        Frame::EarlyDrop(ends) => {
            core.run(|shard, effects| shard.request_early_drops(from, &ends, effects));
        }
        Frame::ElectPreferred(node) => preferred_election::end_backoff_on_node(core, node),
        Frame::Leaders(updates) => handle_leader_updates(core, from, &updates),
        Frame::Isr(updates) => {
            // Forward all updates, not only those that are new to this core. Another core may have
            // received a different ISR from a leader on this node.
            core.post_to_other_cores(|| MeshMessage::Isr(from, updates.clone()));
            core.shard.with(|shard| shard.update_isr(from, updates));
        }
    }
}

/// Passes another broker's request to its handler. Most requests go to the shard, in the same form
/// as those from a core of this node.
fn handle_peer_request(core: &Rc<Core>, reply_to: ReplyTo, request: PeerRequest) {
    let coordinate = |group, request| {
        ShardRequest::Coordinate(ShardCoordinatorRequest {
            group,
            verified: TransactionVerification::Unverified,
            request,
        })
    };

    let request = match request {
        PeerRequest::Health => return health::handle_health_request(core, reply_to),
        PeerRequest::Witness(nodes) => {
            return witness::handle_witness_request(core, reply_to, &nodes);
        }
        PeerRequest::ProbeObject(key) => return read_probes::probe_for_peer(core, reply_to, key),
        PeerRequest::Status => return lookups::handle_status_request(core, reply_to),
        PeerRequest::Lookup(service, query) => {
            return lookups::handle_lookup_request(core, reply_to, service, query);
        }
        PeerRequest::Admin(request) => ShardRequest::Admin(request),
        PeerRequest::Quorum => ShardRequest::Quorum,
        PeerRequest::Markers(items) => ShardRequest::WriteMarkers(items),
        PeerRequest::Transaction(group, request) => {
            coordinate(group, CoordinatorRequest::Transaction(request))
        }
        PeerRequest::Share(group, request) => coordinate(group, CoordinatorRequest::Share(request)),
        PeerRequest::EndOffset(group) => ShardRequest::from_forwarded(
            ForwardedRequest::Offset(group, OffsetQuery::Latest),
            core.rt.now(),
        ),
        PeerRequest::Forwarded(forwarded) => ShardRequest::from_forwarded(forwarded, core.rt.now()),
        PeerRequest::RemainingReplica(group) => ShardRequest::RemainingReplica(group),
        PeerRequest::Inspect(group, inspection) => ShardRequest::Inspect(group, inspection),
        PeerRequest::Segment(group, part) => ShardRequest::Segment(group, part),
    };

    core.run(|shard, effects| shard.handle_request(reply_to, request, effects));
}

/// Delivers another broker's response to the task that waits for it.
fn handle_peer_response(core: &Core, from: NodeId, slot: u64, response: PeerResponse) {
    let Some(call) = core.pending.awaited_call(from, slot) else {
        // The requester has given up, or the request was sent before this node restarted.
        return;
    };

    if !call.expects(&response) {
        // The response is still delivered, so that the requester doesn't wait for its deadline.
        tracing::warn!(node = from.0, ?call, "received a response that does not match its request");
    }

    core.deliver_reply(ReplyTo::local(core.rt.core(), slot), ShardReply::Remote(response));
}

/// Applies another node's announcement of leaders and resignations, and forwards it to the other
/// cores.
fn handle_leader_updates(core: &Core, from: NodeId, updates: &[LeaderAnnouncement]) {
    let changed = core.shard.with(|shard| shard.update_leaders_from_node(updates));
    if !changed.is_empty() {
        core.post_to_other_cores(|| MeshMessage::Leaders(changed.clone()));
    }

    let resigned: Vec<(GroupId, LeaderEpoch)> = updates
        .iter()
        .filter(|update| update.leadership.leader.is_none())
        .map(|update| (update.group, update.leadership.epoch))
        .collect();
    if !resigned.is_empty() {
        core.post_to_other_cores(|| MeshMessage::Resigned(from, resigned.clone()));
        record_resignations(core, from, &resigned);
    }
}

/// Handles the event that a connection of this core to `node` has opened, or the last one has
/// closed.
pub(crate) fn handle_reachability_change(core: &Rc<Core>, node: NodeId, is_reachable: bool) {
    let input = if is_reachable {
        ConsensusInput::Reachable { node }
    } else {
        ConsensusInput::Unreachable { node }
    };
    core.run(|_, effects| effects.consensus_inputs.push(input));

    // In both cases the node may have missed announcements.
    core.informed_nodes.with(|informed| informed.remove(&node));

    // All cores use the metadata core's view of which nodes are reachable.
    if core.rt.core() == METADATA_CORE {
        let reachability = NodeReachability {
            is_reachable,
            since: core.rt.wall(),
            since_monotonic: core.rt.now(),
        };
        core.shard.with(|shard| shard.update_reachability(node, reachability));
        core.post_to_other_cores(|| MeshMessage::Reachability(node, reachability));
    }

    // Fail the requests to that node now, or they would wait for their timeouts.
    if !is_reachable {
        core.pending.close_for_node(node);
    }
}

/// Handles the event that `node` has connected with a new data directory.
pub(crate) fn handle_replaced_directory(core: &Rc<Core>, node: NodeId) {
    let input = ConsensusInput::DirectoryReplaced { node };
    core.run(|shard, effects| {
        effects.consensus_inputs.push(input);
        shard.reannounce_sole_leaders(effects);
    });
}

/// Handles the event that frames to `node` may have been lost, even if it stayed reachable. The
/// node will receive all announcements again.
pub(crate) fn handle_lost_frames(core: &Rc<Core>, node: NodeId) {
    let input = ConsensusInput::Suspected { node };
    core.run(|_, effects| effects.consensus_inputs.push(input));
    core.informed_nodes.with(|informed| informed.remove(&node));

    // A request may have been queued for a connection that could not be opened. Fail it now, or it
    // would wait for its timeout.
    if !core.can_reach(node) {
        core.pending.close_for_node(node);
    }
}
