//! Requests to change the metadata, and their replies.
//!
//! A request goes to the core that owns the metadata group. The reply is sent once the change is
//! committed and every core of this node has applied it.

use std::collections::BTreeMap;

use corelog_base::{NodeId, PartitionIndex, RaftMember, TopicId};
use corelog_cluster::{
    AdmissionRequest, CallerIdentity, ClusterId, ConfigChange, ConfigFileReport, ConfigResource,
    MetadataReplica, MirrorRequest, NewPartitions, NodeRegistration, NodeState, PolicyRequest,
    Reassignment, SurvivingReplica, TierRequest, TopicSpec,
};

use crate::Result;

/// A request to the controller to change the metadata. Each part succeeds or fails independently.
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
    /// Changes the configuration of topics, brokers or groups.
    AlterConfigs {
        resources: Vec<(ConfigResource, Vec<ConfigChange>)>,
        /// Whether the changes replace the entire configuration, so that each omitted setting
        /// reverts to its default.
        replace: bool,
        validate_only: bool,
    },
    /// Registers a starting node with its addresses. In a new cluster, this also sets the cluster
    /// id.
    RegisterNode {
        cluster: ClusterId,
        node: NodeRegistration,
    },
    /// Reports the settings in the configuration file of a node that has registered.
    ReportConfigFile(ConfigFileReport),
    /// Reserves a block of producer ids for the exclusive use of the requester.
    ReserveProducerIds,
    /// Starts or cancels the reassignment of partitions to other nodes.
    Reassign {
        partitions: Vec<Reassignment>,
        /// Whether to refuse a reassignment that would change the number of replicas.
        keeps_replication_factor: bool,
    },
    /// Sets the number of replicas per partition of each named topic.
    SetReplicationFactor(Vec<(String, u16)>),
    /// Drains a node, returns it to service, or removes it from the cluster.
    SetNodeState {
        node: NodeId,
        state: NodeState,
    },
    /// Reports that a partition's Raft group now has exactly these members. The partition's leader
    /// sends it. Late and repeated reports have no effect.
    CompleteReassignment {
        topic: TopicId,
        partition: PartitionIndex,
        replicas: Vec<RaftMember>,
        /// The epoch of the reassignment that this report completes.
        epoch: u32,
    },
    /// Makes a partition continue with one replica, and abandons all its other replicas.
    ForceReconfigure(SurvivingReplica),
    /// Admits a node that belongs to no cluster yet. A repeated request gets the same reply. A
    /// refusal is returned in [`AdminReply::Done`].
    AdmitNode(AdmissionRequest),
    /// Raises the cluster's feature level. Afterwards, no node can be downgraded to a version that
    /// doesn't support this level.
    FinalizeFeatureLevel {
        level: u16,
        validate_only: bool,
    },
    /// Changes users, ACLs or quotas.
    Policy(PolicyRequest),
    /// Creates mirrored topics, changes their roles, or changes a pair of mirrored clusters.
    Mirror(Vec<MirrorRequest>),
    /// Changes the metadata of tiered storage, after a node has examined the bucket.
    Tier(Box<TierRequest>),
    /// Wraps a request together with the client that made it, so that the controller can authorize
    /// each part (as in KIP-590).
    Envelope(Box<CallerIdentity>, Box<AdminRequest>),
}

impl AdminRequest {
    /// Wraps the request in an envelope for `caller`. Returns it unchanged if there is no caller,
    /// as on a node that enforces no ACLs.
    #[must_use]
    pub fn on_behalf_of(self, caller: Option<CallerIdentity>) -> Self {
        match caller {
            Some(caller) => Self::Envelope(Box::new(caller), Box::new(self)),
            None => self,
        }
    }

    /// Returns the request inside the envelope, or `self` if it is not an envelope.
    pub(crate) fn without_envelope(&self) -> &Self {
        match self {
            Self::Envelope(_, request) => request,
            request => request,
        }
    }

    /// Returns the topics that this request would create.
    pub(crate) fn new_topics(&self) -> Vec<&TopicSpec> {
        match self {
            Self::CreateTopics { topics, .. } => topics.iter().collect(),
            Self::Mirror(parts) => parts.iter().filter_map(MirrorRequest::new_topic).collect(),
            _ => Vec::new(),
        }
    }
}

/// The controller's reply to an [`AdminRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminReply {
    /// The result for each topic to be created, in request order.
    Created(Vec<Result<CreatedTopic>>),
    /// The result for each part of a request that returns no data, in request order.
    Done(Vec<Result<()>>),
    /// The block of producer ids that is now reserved for the requester.
    ProducerIds(std::ops::Range<i64>),
    /// The requesting node may join the cluster.
    Admitted {
        /// The new node's id and its replica of the metadata group, which starts as a learner.
        replica: RaftMember,
        cluster: ClusterId,
        /// All nodes with a replica of the metadata, including the new node.
        members: Vec<MetadataReplica>,
    },
}

/// A topic that the controller has created, or would create if the request only validates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreatedTopic {
    /// The topic's id, or zero if the request only validates.
    pub id: TopicId,
    pub partition_count: PartitionIndex,
    pub replication_factor: i16,
    /// The configuration overrides of the topic, without inherited defaults.
    pub configs: BTreeMap<String, String>,
}
