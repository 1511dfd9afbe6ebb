//! The encoding of a forced reconfiguration whose partition skips the lost offsets.

use corelog_base::{NodeId, Offset, PartitionIndex, RaftMember, TopicId};
use corelog_cluster::SurvivingReplica;
use rkyv::{Archive, Deserialize, Serialize};

use super::traits::wrong_codec;
use crate::api::admin::AdminRequest;
use crate::remote::frame::PeerRequest;

/// The wire type of an [`AdminRequest::ForceReconfigure`] with [`SurvivingReplica::jump_from`].
#[derive(Archive, Serialize, Deserialize)]
pub(in crate::remote) struct ForceWithJumpV1 {
    topic: [u8; 16],
    partition: i32,
    node: i32,
    replica: u64,
    jump_from: i64,
}

impl From<&PeerRequest> for ForceWithJumpV1 {
    fn from(request: &PeerRequest) -> Self {
        let PeerRequest::Admin(AdminRequest::ForceReconfigure(SurvivingReplica {
            topic,
            partition,
            replica,
            jump_from: Some(jump_from),
        })) = request
        else {
            wrong_codec()
        };

        Self {
            topic: topic.0,
            partition: partition.0,
            node: replica.node.0,
            replica: replica.id,
            jump_from: jump_from.0,
        }
    }
}

impl From<ForceWithJumpV1> for PeerRequest {
    fn from(request: ForceWithJumpV1) -> Self {
        Self::Admin(AdminRequest::ForceReconfigure(SurvivingReplica {
            topic: TopicId(request.topic),
            partition: PartitionIndex(request.partition),
            replica: RaftMember {
                node: NodeId(request.node),
                id: request.replica,
            },
            jump_from: Some(Offset(request.jump_from)),
        }))
    }
}
