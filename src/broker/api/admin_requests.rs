//! The reply that each request to the controller gets.

use std::ops::Range;

use corelog_base::{NodeId, TopicId, typed_requests};
use corelog_cluster::{
    ClusterId, ConfigChange, ConfigResource, MirrorRequest, NewPartitions, NodeRegistration,
    NodeState, PolicyRequest, Reassignment, SurvivingReplica, TierRequest, TopicSpec,
};

use super::Outcomes;
use super::admin::{AdminReply, AdminRequest, CreatedTopic};

typed_requests! {
    AdminRequest => AdminReply;

    pub CreateTopics { topics: Vec<TopicSpec>, validate_only: bool }
        => Created(Outcomes<CreatedTopic>);
    pub DeleteTopics(topics: Vec<TopicId>) => Done(Outcomes<()>);
    pub AddPartitions { topics: Vec<NewPartitions>, validate_only: bool } => Done(Outcomes<()>);
    pub AlterConfigs {
        resources: Vec<(ConfigResource, Vec<ConfigChange>)>,
        replace: bool,
        validate_only: bool
    } => Done(Outcomes<()>);

    pub Reassign { partitions: Vec<Reassignment>, keeps_replication_factor: bool }
        => Done(Outcomes<()>);
    pub SetReplicationFactor(factors: Vec<(String, u16)>) => Done(Outcomes<()>);
    pub ForceReconfigure(survivor: SurvivingReplica) => Done(Outcomes<()>);

    #[derive(Clone)]
    pub RegisterNode { cluster: ClusterId, node: NodeRegistration } => Done(Outcomes<()>);
    pub SetNodeState { node: NodeId, state: NodeState } => Done(Outcomes<()>);
    pub FinalizeFeatureLevel { level: u16, validate_only: bool } => Done(Outcomes<()>);
    pub ReserveProducerIds {} => ProducerIds(Range<i64>);

    pub Policy(request: PolicyRequest) => Done(Outcomes<()>);
    pub Mirror(parts: Vec<MirrorRequest>) => Done(Outcomes<()>);
    pub Tier(request: Box<TierRequest>) => Done(Outcomes<()>);
}
