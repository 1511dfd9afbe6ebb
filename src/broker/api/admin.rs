//! Changes of the metadata, as a listener asks for them. They go to the core that owns the metadata
//! group; the answer comes once the change is committed and every core of this node serves it.

use std::collections::BTreeMap;

use corelog_base::{Member, NodeId, PartitionIndex, TopicId};
use corelog_cluster::{
    Admission, Caller, ClusterId, ConfigChange, ConfigResource, FileReport, MetadataReplica,
    MirrorRequest, NewPartitions, Node, NodeState, PolicyRequest, Reassignment, Survivor,
    TopicSpec,
};

use crate::Result;

/// A request to the metadata's leader. Each part succeeds or fails on its own.
#[derive(Clone, PartialEq, Debug)]
pub enum AdminRequest {
    CreateTopics {
        topics: Vec<TopicSpec>,
        validate_only: bool,
    },
    DeleteTopics(Vec<TopicId>),
    AddPartitions {
        topics: Vec<NewPartitions>,
        validate_only: bool,
    },
    AlterConfigs {
        resources: Vec<(ConfigResource, Vec<ConfigChange>)>,
        /// Changes are all there is: what is not named goes back to its default.
        replace: bool,
        validate_only: bool,
    },
    /// This node starts: its addresses, and in a new cluster the cluster's id.
    RegisterNode {
        cluster: ClusterId,
        node: Node,
    },
    /// This node has registered, and its file says this.
    ReportFile(FileReport),
    /// A block of producer ids that nobody else has.
    ReserveProducerIds,
    /// Replicas go to other nodes, or back to where they are.
    Reassign {
        partitions: Vec<Reassignment>,
        /// Refuse another number of replicas.
        keeps_count: bool,
    },
    /// Each partition of these topics gets so many replicas.
    SetCopies(Vec<(String, u16)>),
    /// A node is drained, taken back, or leaves.
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    /// The leader of a partition's group tells that the group has these members and no others. Late and
    /// repeated reports change nothing.
    Moved {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<Member>,
        /// Of the move that this ends.
        epoch: u32,
    },
    /// A partition goes on with one replica, and all others are given up.
    Force(Survivor),
    /// A node without a cluster wants to join this one. Asked again it gets the same answer. A refusal is
    /// [`AdminReply::Done`].
    Admit(Admission),
    /// The cluster reaches a level, and no node goes back to a version that doesn't know it.
    Finalize {
        level: u16,
        validate_only: bool,
    },
    /// Users, ACLs or quotas change.
    Policy(PolicyRequest),
    /// Mirrored topics are created, or change their roles.
    Mirror(Vec<MirrorRequest>),
    /// A client asks for one of the others, and the controller authorizes each part of it (as in KIP-590).
    Envelope(Box<Caller>, Box<AdminRequest>),
}

impl AdminRequest {
    /// There is no caller on a node that enforces no ACLs.
    #[must_use]
    pub fn on_behalf_of(self, caller: Option<Caller>) -> Self {
        match caller {
            Some(caller) => Self::Envelope(Box::new(caller), Box::new(self)),
            None => self,
        }
    }

    /// Without its envelope.
    pub(crate) fn content(&self) -> &Self {
        match self {
            Self::Envelope(_, request) => request,
            request => request,
        }
    }

    /// The topics that it creates.
    pub(crate) fn new_topics(&self) -> Vec<&TopicSpec> {
        match self {
            Self::CreateTopics { topics, .. } => topics.iter().collect(),
            Self::Mirror(parts) => parts.iter().filter_map(MirrorRequest::new_topic).collect(),
            _ => Vec::new(),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminReply {
    /// In the order of the request.
    Created(Vec<Result<CreatedTopic>>),
    /// All other changes: in the order of the request.
    Done(Vec<Result<()>>),
    /// A block that nobody else has (end exclusive).
    ProducerIds(std::ops::Range<i64>),
    Admitted {
        /// The node's id, and its replica of the metadata's group: a learner at first.
        replica: Member,
        cluster: ClusterId,
        /// All nodes with a replica of the metadata, also the new one.
        members: Vec<MetadataReplica>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// Zero when only validated.
    pub id: TopicId,
    /// How many.
    pub partitions: PartitionIndex,
    pub replication: i16,
    /// What was set on the topic itself.
    pub configs: BTreeMap<String, String>,
}
