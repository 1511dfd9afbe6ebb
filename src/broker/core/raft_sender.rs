//! Sends the Raft messages of a step to other nodes. Any frame may be lost, and Raft repeats its
//! messages.
//!
//! | message | connection | frame |
//! |---|---|---|
//! | append, snapshot | the sender's for bulk traffic | its own |
//! | a follower's response | the leader's for bulk traffic | one with the step's other responses |
//! | heartbeat, vote | the sender's for urgent traffic | one with the step's other such messages |
//!
//! Below [`LEVEL_OF_RAFT_BUNDLES`], each message has its own frame, and responses are urgent
//! traffic.

use corelog_base::{CoreId, NodeId};
use corelog_cluster::LEVEL_OF_RAFT_BUNDLES;
use corelog_consensus::PeerMessage;

use super::core::Core;
use super::peers::remote_owner;
use super::transport::FramePriority;
use crate::remote::{BUNDLED_MESSAGES_MAX, RaftFrameEncoder};

/// The number of messages for which the list of routes keeps its memory between steps.
const RETAINED_ROUTES_MAX: usize = 1024;

/// The buffers with which a core sends Raft messages. They are empty between steps.
#[derive(Default)]
pub(super) struct RaftSendBuffers {
    /// The route of each message of the step, with the message's index.
    routes: Vec<(RaftRoute, usize)>,
    encoder: RaftFrameEncoder,
}

/// The destination and the connection of a Raft message. Messages with one route keep their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RaftRoute {
    priority: FramePriority,
    node: NodeId,
    core: CoreId,
}

/// Sends each message to the core that owns its group on the given node.
pub(super) fn send(core: &Core, messages: &[(NodeId, PeerMessage)]) {
    let may_bundle = core.view(|view| view.image.feature_level()) >= LEVEL_OF_RAFT_BUNDLES;
    let RaftSendBuffers { mut routes, mut encoder } = core.raft_send_buffers.take();

    routes.extend(messages.iter().enumerate().map(|(index, (node, message))| {
        let priority = if message.is_append_or_snapshot() {
            FramePriority::Bulk
        } else if may_bundle && message.is_follower_response() {
            FramePriority::FollowerResponse
        } else {
            FramePriority::Urgent
        };
        let remote_core = remote_owner(core, *node, message.group());
        (RaftRoute { priority, node: *node, core: remote_core }, index)
    }));
    // The sort groups the messages by route. The order among routes doesn't matter.
    routes.sort_unstable();

    for on_route in routes.chunk_by(|left, right| left.0 == right.0) {
        let (route, _) = on_route[0];
        let is_bundled = may_bundle && route.priority != FramePriority::Bulk;
        for in_frame in on_route.chunks(if is_bundled { BUNDLED_MESSAGES_MAX } else { 1 }) {
            let frame = encoder.encode(in_frame.iter().map(|(_, index)| &messages[*index].1));
            // Ignore a failed send, because Raft repeats lost messages.
            core.peers.send(route.node, route.core, route.priority, frame);
        }
    }

    routes.clear();
    routes.shrink_to(RETAINED_ROUTES_MAX);
    core.raft_send_buffers.set(RaftSendBuffers { routes, encoder });
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use corelog_cluster::{LEVEL_FEATURE, MetadataRecord};

    use super::FramePriority::{Bulk, FollowerResponse, Urgent};
    use super::*;
    use crate::core::testing::check;
    use crate::remote::Frame;

    /// The numbers of some types of Raft messages on the wire.
    const APPEND: u8 = 0;
    const APPEND_RESPONSE: u8 = 1;
    const HEARTBEAT: u8 = 6;
    const HEARTBEAT_RESPONSE: u8 = 7;

    /// A frame's node and priority, and the groups of its messages.
    type SentFrame = (i32, FramePriority, Vec<u64>);

    /// Returns a message whose fields are zero, except for its type and its group.
    fn message(kind: u8, group: u64) -> PeerMessage {
        let mut bytes = BytesMut::from(&[2, kind, 0, 0, 0, 0, 0, 0][..]);
        bytes.put_u64_le(group);
        bytes.put_bytes(0, 104);
        PeerMessage::decode(bytes.freeze()).unwrap()
    }

    /// Sends one step's messages, each a node and a type, at this level. Their groups count from 0.
    fn check_frames(level: u16, messages: Vec<(i32, u8)>, expected: Vec<SentFrame>) {
        check(3, move |bench| async move {
            let finalized = MetadataRecord::Feature { name: LEVEL_FEATURE.into(), level };
            bench.core.shard.with(|shard| drop(shard.image_mut().apply(&finalized)));
            bench.take_sent();
            bench.priorities.with(Vec::clear);

            let numbered = messages.into_iter().zip(0..);
            let messages =
                numbered.map(|((node, kind), group)| (NodeId(node), message(kind, group)));
            send(&bench.core, &Vec::from_iter(messages));

            let priorities = bench.priorities.with(std::mem::take);
            let sent =
                bench.take_sent().into_iter().zip(priorities).map(|((node, frame), priority)| {
                    let messages = match frame {
                        Frame::Raft(message) => vec![message],
                        Frame::RaftBundle(messages) if messages.len() > 1 => messages,
                        other => panic!("unexpected frame {other:?}"),
                    };
                    (node.0, priority, messages.iter().map(|message| message.group().0).collect())
                });
            assert_eq!(Vec::from_iter(sent), expected);
        });
    }

    fn mixed_step() -> Vec<(i32, u8)> {
        let to_node_2 = [HEARTBEAT_RESPONSE, APPEND, HEARTBEAT, APPEND_RESPONSE, APPEND, HEARTBEAT];
        to_node_2.map(|kind| (2, kind)).into_iter().chain([(3, HEARTBEAT)]).collect()
    }

    #[test]
    fn small_messages_share_a_frame_per_connection_and_keep_their_order() {
        let expected = vec![
            (2, Urgent, vec![2, 5]),
            (3, Urgent, vec![6]),
            (2, Bulk, vec![1]),
            (2, Bulk, vec![4]),
            (2, FollowerResponse, vec![0, 3]),
        ];
        check_frames(LEVEL_OF_RAFT_BUNDLES, mixed_step(), expected);
    }

    #[test]
    fn the_previous_release_gets_one_frame_per_message_on_the_senders_connections() {
        let frames = [
            (2, Urgent, 0),
            (2, Urgent, 2),
            (2, Urgent, 3),
            (2, Urgent, 5),
            (3, Urgent, 6),
            (2, Bulk, 1),
            (2, Bulk, 4),
        ];
        let expected = frames.map(|(node, priority, group)| (node, priority, vec![group]));
        check_frames(LEVEL_OF_RAFT_BUNDLES - 1, mixed_step(), expected.into());
    }

    #[test]
    fn a_bundle_is_bounded() {
        let expected =
            [0..256, 256..512, 512..513].map(|groups| (2, Urgent, Vec::from_iter(groups)));
        check_frames(LEVEL_OF_RAFT_BUNDLES, vec![(2, HEARTBEAT); 513], expected.into());
    }
}
