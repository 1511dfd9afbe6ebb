//! A request of each API, and the operations that Kafka needs for it, in the order in which it
//! checks them.
//!
//! This list is written by Kafka's rules, and not from `api.rs`. `rights.rs` holds the two against
//! each other.

use std::fmt::Debug;

use bytes::Bytes;
use corelog_base::TopicId;
use corelog_cluster::AclOperation::*;
use corelog_wire::kafka::{self as wire, ApiKey, Encoder, Message, Request};

use crate::fixtures::guarded::{ResourceAccess, cluster, group, topic, transaction};
use crate::fixtures::node::{batch, transactional_batch};

pub(super) struct Case {
    pub(super) key: ApiKey,
    pub(super) is_for: fn(i16) -> bool,
    pub(super) needs: Vec<ResourceAccess>,
    /// This is enough by itself.
    pub(super) instead: Option<ResourceAccess>,
    /// Without the last operation there is no error, but the response lacks this name.
    pub(super) hides: Option<&'static str>,
    pub(super) encode: Box<dyn Fn(i16) -> Vec<Bytes>>,
    /// The response as text.
    pub(super) show: fn(i16, &[u8]) -> String,
}

/// The topic of most cases, and the id of the topic `doomed`.
#[derive(Clone, Copy)]
pub(super) struct Topics {
    pub(super) name: &'static str,
    pub(super) id: TopicId,
    pub(super) doomed: TopicId,
}

impl Case {
    pub(super) fn of<R: Request<'static> + 'static>(request: R) -> Self
    where
        for<'r> R::Response<'r>: Debug,
    {
        Self {
            key: R::API,
            is_for: |_| true,
            needs: Vec::new(),
            instead: None,
            hides: None,
            encode: Box::new(move |version| {
                let mut encoder = Encoder::request(R::API, version, 1, Some("test"));
                request.encode(version, &mut encoder);
                encoder.finish().unwrap()
            }),
            show: |version, body| {
                let response = <R::Response<'_> as Message>::decode(version, body);
                format!("{:?}", response.unwrap())
            },
        }
    }
}

/// A structure of the protocol, with defaults in its other fields.
macro_rules! of {
    ($type:ident) => {
        corelog_wire::kafka::$type::default()
    };
    ($type:ident $($field:ident: $value:expr),+) => {{
        let mut made = corelog_wire::kafka::$type::default();
        $(made.$field = $value;)+
        made
    }};
}

/// An array of one such structure.
macro_rules! one {
    ($($all:tt)+) => {
        vec![of! { $($all)+ }].into()
    };
}

pub(super) use {of, one};

/// Each row is `VERSIONS => [NEEDS] or INSTEAD, <hides NAME> { REQUEST }`.
macro_rules! cases {
    ($t:ident; $($versions:pat => [$($need:expr),*] $(or $instead:expr)?, $(<hides $hides:literal>)? {$($request:tt)+})*) => {
        pub(super) fn all($t: Topics) -> Vec<Case> {
            vec![$(Case {
                is_for: |version| matches!(version, $versions),
                needs: vec![$($need),*],
                instead: [$($instead)?].into_iter().next(),
                hides: [$($hides)?].into_iter().next(),
                ..Case::of(of! { $($request)+ })
            }),*]
        }
    };
}

fn produced(t: Topics, batch: &[u8]) -> wire::Array<'static, wire::TopicProduceData<'static>> {
    let records = Bytes::copy_from_slice(batch).into();
    one! { TopicProduceData name: t.name, topic_id: t.id, partition_data: one! { PartitionProduceData records: records } }
}

fn fetched(t: Topics) -> wire::Array<'static, wire::FetchTopic<'static>> {
    one! { FetchTopic topic: t.name, topic_id: t.id, partitions: one! { FetchPartition partition_max_bytes: 1000 } }
}

fn added(t: Topics) -> wire::Array<'static, wire::AddPartitionsToTxnTopic<'static>> {
    one! { AddPartitionsToTxnTopic name: t.name, partitions: vec![1].into() }
}

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const LOGGER: i8 = 8;
const GROUP: i8 = 32;

cases! {
    t;
    0.. => [topic(Write, t.name)], { ProduceRequest acks: -1, timeout_ms: 5000, topic_data: produced(t, &batch(&["v"])) }
    0.. => [transaction(Write, "x"), topic(Write, t.name)],
        { ProduceRequest transactional_id: Some("x"), acks: -1, timeout_ms: 5000, topic_data: produced(t, &transactional_batch((7, 0), 0, "v")) }
    0.. => [topic(Read, t.name)], { FetchRequest topics: fetched(t) }
    0.. => [cluster(ClusterAction), topic(Read, t.name)],
        { FetchRequest replica_id: 1, replica_state: of! { ReplicaState replica_id: 1 }, topics: fetched(t) }
    0.. => [cluster(ClusterAction), topic(Read, t.name)],
        { FetchRequest replica_id: -20_000, replica_state: of! { ReplicaState replica_id: -20_000 }, topics: fetched(t) }
    0.. => [topic(Describe, t.name)],
        { ListOffsetsRequest topics: one! { ListOffsetsTopic name: t.name, partitions: one! { ListOffsetsPartition timestamp: -1 } } }
    0.. => [topic(Describe, t.name)], { MetadataRequest topics: Some(one! { MetadataRequestTopic name: Some(t.name) }) }
    12.. => [topic(Describe, t.name)], { MetadataRequest topics: Some(one! { MetadataRequestTopic name: None, topic_id: t.id }) }
    1.. => [topic(Describe, "secret")], <hides "secret"> { MetadataRequest topics: None }
    0 => [topic(Describe, "secret")], <hides "secret"> { MetadataRequest }
    0.. => [group(Read, "offsets"), topic(Read, t.name)], { OffsetCommitRequest group_id: "offsets",
        topics: one! { OffsetCommitRequestTopic name: t.name, topic_id: t.id,
            partitions: one! { OffsetCommitRequestPartition committed_offset: 4711 } } }
    0.. => [group(Describe, "offsets"), topic(Describe, t.name)], { OffsetFetchRequest group_id: "offsets",
        topics: Some(one! { OffsetFetchRequestTopic name: t.name, partition_indexes: vec![0].into() }),
        groups: one! { OffsetFetchRequestGroup group_id: "offsets",
            topics: Some(one! { OffsetFetchRequestTopics name: t.name, topic_id: t.id, partition_indexes: vec![0].into() }) } }
    2.. => [group(Describe, "offsets"), topic(Describe, "secret")], <hides "4711"> { OffsetFetchRequest group_id: "offsets",
        topics: None, groups: one! { OffsetFetchRequestGroup group_id: "offsets", topics: None } }
    0.. => [group(Describe, "g")], { FindCoordinatorRequest key: "g", coordinator_keys: vec!["g"].into() }
    1.. => [transaction(Describe, "x")], { FindCoordinatorRequest key_type: 1, key: "x", coordinator_keys: vec!["x"].into() }
    6.. => [cluster(ClusterAction)], { FindCoordinatorRequest key_type: 2, coordinator_keys: vec!["g:AAAAAAAAAAAAAAAAAAAAAQ:0"].into() }
    4.. => [group(Read, "g")], { JoinGroupRequest group_id: "g", session_timeout_ms: 6000, rebalance_timeout_ms: 100,
        protocol_type: "consumer", protocols: one! { JoinGroupRequestProtocol name: "range" } }
    0..=3 => [group(Read, "g")], { JoinGroupRequest group_id: "g", protocol_type: "consumer" }
    0.. => [group(Read, "g")], { HeartbeatRequest group_id: "g", member_id: "m" }
    0.. => [group(Read, "modern")], { LeaveGroupRequest group_id: "modern", member_id: "m", members: one! { MemberIdentity member_id: "m" } }
    0.. => [group(Read, "g")], { SyncGroupRequest group_id: "g", member_id: "m", protocol_type: Some("consumer"), protocol_name: Some("range") }
    0.. => [group(Describe, "offsets")], { DescribeGroupsRequest groups: vec!["offsets"].into() }
    0.. => [group(Describe, "offsets")] or cluster(Describe), <hides "offsets"> { ListGroupsRequest }
    0.. => [], { SaslHandshakeRequest mechanism: "PLAIN" }
    0.. => [], { SaslAuthenticateRequest }
    0.. => [], { ApiVersionsRequest client_software_name: "test", client_software_version: "1" }
    0.. => [topic(Create, t.name)] or cluster(Create),
        { CreateTopicsRequest topics: one! { CreatableTopic name: t.name, num_partitions: 1, replication_factor: 1 } }
    6.. => [topic(Delete, "doomed")], { DeleteTopicsRequest topics: one! { DeleteTopicState topic_id: t.doomed } }
    0.. => [topic(Delete, "absent")] or cluster(Delete),
        { DeleteTopicsRequest topic_names: vec!["absent"].into(), topics: one! { DeleteTopicState name: Some("absent") } }
    0.. => [topic(Delete, t.name)],
        { DeleteRecordsRequest topics: one! { DeleteRecordsTopic name: t.name, partitions: one! { DeleteRecordsPartition offset: 1 } } }
    0.. => [transaction(Write, "x")], { InitProducerIdRequest transactional_id: Some("x"), transaction_timeout_ms: 600_000 }
    0.. => [cluster(IdempotentWrite)] or topic(Write, "*"), { InitProducerIdRequest }
    0.. => [topic(Describe, t.name)] or cluster(ClusterAction),
        { OffsetForLeaderEpochRequest topics: one! { OffsetForLeaderTopic topic: t.name, partitions: one! { OffsetForLeaderPartition } } }
    0..=3 => [transaction(Write, "x"), topic(Write, t.name)],
        { AddPartitionsToTxnRequest v3_and_below_transactional_id: "x", v3_and_below_topics: added(t) }
    4.. => [cluster(ClusterAction)],
        { AddPartitionsToTxnRequest transactions: one! { AddPartitionsToTxnTransaction transactional_id: "x", topics: added(t) } }
    0.. => [transaction(Write, "x"), group(Read, "g")], { AddOffsetsToTxnRequest transactional_id: "x", group_id: "g" }
    0.. => [transaction(Write, "x")], { EndTxnRequest transactional_id: "x" }
    0.. => [cluster(Alter)] or cluster(ClusterAction), { WriteTxnMarkersRequest markers: one! { WritableTxnMarker producer_id: 99,
        topics: one! { WritableTxnMarkerTopic name: t.name, partition_indexes: vec![2].into() } } }
    0.. => [transaction(Write, "x"), group(Read, "g"), topic(Read, t.name)], { TxnOffsetCommitRequest transactional_id: "x", group_id: "g",
        topics: one! { TxnOffsetCommitRequestTopic name: t.name, topic_id: t.id, partitions: one! { TxnOffsetCommitRequestPartition } } }
    0.. => [cluster(Describe)], { DescribeAclsRequest resource_type_filter: 1, pattern_type_filter: 1, operation: 1, permission_type: 1 }
    0.. => [cluster(Alter)], { CreateAclsRequest creations: one! { AclCreation resource_type: TOPIC, resource_name: "t",
        principal: "User:other", host: "*", operation: 3, permission_type: 3 } }
    0.. => [cluster(Alter)], { DeleteAclsRequest filters: one! { DeleteAclsFilter resource_type_filter: TOPIC, pattern_type_filter: 1,
        operation: 1, permission_type: 1 } }
    0.. => [topic(DescribeConfigs, t.name)],
        { DescribeConfigsRequest resources: one! { DescribeConfigsResource resource_type: TOPIC, resource_name: t.name } }
    0.. => [group(DescribeConfigs, "g")],
        { DescribeConfigsRequest resources: one! { DescribeConfigsResource resource_type: GROUP, resource_name: "g" } }
    0.. => [cluster(DescribeConfigs)], { DescribeConfigsRequest resources: one! { DescribeConfigsResource resource_type: BROKER } }
    0.. => [cluster(DescribeConfigs)],
        { DescribeConfigsRequest resources: one! { DescribeConfigsResource resource_type: LOGGER, resource_name: "0" } }
    0.. => [topic(AlterConfigs, t.name)], { AlterConfigsRequest resources: one! { AlterConfigsResource resource_type: TOPIC,
        resource_name: t.name, configs: one! { AlterableConfig name: "retention.ms", value: Some("-1") } } }
    0.. => [group(AlterConfigs, "g")], { AlterConfigsRequest resources: one! { AlterConfigsResource resource_type: GROUP, resource_name: "g" } }
    0.. => [cluster(AlterConfigs)], { AlterConfigsRequest resources: one! { AlterConfigsResource resource_type: BROKER } }
    0.. => [cluster(Alter)], { AlterReplicaLogDirsRequest dirs: one! { AlterReplicaLogDir path: "/data",
        topics: one! { AlterReplicaLogDirTopic name: t.name, partitions: vec![0].into() } } }
    0.. => [cluster(Describe)], <hides "secret"> { DescribeLogDirsRequest topics: None }
    3.. => [cluster(Describe)], { DescribeLogDirsRequest topics: None }
    0.. => [topic(Alter, t.name)], { CreatePartitionsRequest topics: one! { CreatePartitionsTopic name: t.name, count: 5 } }
    0.. => [group(Delete, "resting")], { DeleteGroupsRequest groups_names: vec!["resting"].into() }
    0.. => [cluster(Alter)],
        { ElectLeadersRequest topic_partitions: Some(one! { ElectLeadersTopicPartitions topic: t.name, partitions: vec![0].into() }) }
    1.. => [cluster(Alter)], { ElectLeadersRequest election_type: 101, topic_partitions: None }
    0.. => [topic(AlterConfigs, t.name)], { IncrementalAlterConfigsRequest resources: one! { IncrementalAlterConfigsResource
        resource_type: TOPIC, resource_name: t.name, configs: one! { IncrementalAlterableConfig name: "retention.bytes", value: Some("-1") } } }
    0.. => [group(AlterConfigs, "g")], { IncrementalAlterConfigsRequest resources: one! { IncrementalAlterConfigsResource
        resource_type: GROUP, resource_name: "g", configs: one! { IncrementalAlterableConfig name: "share.auto.offset.reset", value: Some("earliest") } } }
    0.. => [cluster(AlterConfigs)], { IncrementalAlterConfigsRequest resources: one! { IncrementalAlterConfigsResource
        resource_type: BROKER, configs: one! { IncrementalAlterableConfig name: "message.max.bytes", value: Some("2000000") } } }
    0.. => [cluster(AlterConfigs)], { IncrementalAlterConfigsRequest validate_only: true, resources: one! { IncrementalAlterConfigsResource
        resource_type: LOGGER, resource_name: "0", configs: one! { IncrementalAlterableConfig name: "root", value: Some("INFO") } } }
    0.. => [cluster(Alter)], { AlterPartitionReassignmentsRequest corelog_nodes: one! { ReassignableNode node_id: 77, state: 2 },
        topics: one! { ReassignableTopic name: t.name, corelog_copies: 1 } }
    0.. => [cluster(Describe)], { ListPartitionReassignmentsRequest }
    0.. => [group(Delete, "offsets"), topic(Read, t.name)], { OffsetDeleteRequest group_id: "offsets",
        topics: one! { OffsetDeleteRequestTopic name: t.name, partitions: one! { OffsetDeleteRequestPartition } } }
    0.. => [cluster(DescribeConfigs)], { DescribeClientQuotasRequest }
    0.. => [cluster(AlterConfigs)], { AlterClientQuotasRequest entries: one! { AlterClientQuotasEntry
        entity: one! { ClientQuotaEntity entity_type: "user", entity_name: Some("other") },
        ops: one! { ClientQuotaOp key: "producer_byte_rate", value: 1e6 } } }
    0.. => [cluster(Describe)], { DescribeUserScramCredentialsRequest users: None }
    0.. => [cluster(Alter)], { AlterUserScramCredentialsRequest upsertions: one! { ScramCredentialUpsertion name: "other", mechanism: 1,
        iterations: 4096, salt: &[1; 16], salted_password: &[2; 32] } }
    0.. => [cluster(Describe)], { DescribeQuorumRequest topics: one! { DescribeQuorumTopic topic_name: "__cluster_metadata",
        partitions: one! { DescribeQuorumPartition } } }
    0.. => [cluster(Alter)], { UpdateFeaturesRequest feature_updates: one! { FeatureUpdateKey feature: "corelog.version", max_version_level: 5 } }
    0.. => [], { CreateDelegationTokenRequest }
    0.. => [], { RenewDelegationTokenRequest }
    0.. => [], { ExpireDelegationTokenRequest }
    0.. => [], { DescribeDelegationTokenRequest }
    0.. => [], { DescribeClusterRequest }
    0.. => [cluster(Describe)], { DescribeClusterRequest corelog_health: true }
    0.. => [cluster(Describe)], { DescribeClusterRequest corelog_status: 1 }
    0.. => [cluster(Describe)], { DescribeClusterRequest corelog_may_stop: 0 }
    0.. => [topic(Read, t.name)],
        { DescribeProducersRequest topics: one! { DescribeProducersTopic name: t.name, partition_indexes: vec![0].into() } }
    0.. => [cluster(Alter)], { UnregisterBrokerRequest broker_id: 77 }
    0.. => [transaction(Describe, "open"), topic(Describe, "secret")], <hides "secret">
        { DescribeTransactionsRequest transactional_ids: vec!["open"].into() }
    0.. => [transaction(Describe, "open")], <hides "open"> { ListTransactionsRequest }
    0.. => [group(Read, "modern"), topic(Describe, t.name)], { ConsumerGroupHeartbeatRequest group_id: "modern", member_id: "m",
        rebalance_timeout_ms: 1000, subscribed_topic_names: Some(vec![t.name].into()), topic_partitions: Some(Default::default()) }
    0.. => [group(Describe, "modern"), topic(Describe, "secret")], { ConsumerGroupDescribeRequest group_ids: vec!["modern"].into() }
    0.. => [cluster(DescribeConfigs)], { ListConfigResourcesRequest }
    0.. => [topic(Describe, t.name)], { DescribeTopicPartitionsRequest topics: one! { DescribeTopicPartitionsTopic name: t.name } }
    0.. => [topic(Describe, "secret")], <hides "secret"> { DescribeTopicPartitionsRequest }
    0.. => [group(Read, "sharing"), topic(Describe, t.name)],
        { ShareGroupHeartbeatRequest group_id: "sharing", member_id: "m", subscribed_topic_names: Some(vec![t.name].into()) }
    0.. => [group(Describe, "sharing"), topic(Describe, "secret")], { ShareGroupDescribeRequest group_ids: vec!["sharing"].into() }
    0.. => [group(Read, "sharing"), topic(Read, t.name)], { ShareFetchRequest group_id: Some("sharing"), member_id: Some("m"), max_records: 10,
        topics: one! { ShareFetchTopic topic_id: t.id, partitions: one! { ShareFetchPartition } } }
    0.. => [group(Read, "sharing"), topic(Read, t.name)], { ShareAcknowledgeRequest group_id: Some("sharing"), member_id: Some("m"),
        share_session_epoch: 1, topics: one! { ShareAcknowledgeTopic topic_id: t.id, partitions: one! { ShareAcknowledgePartition
            acknowledgement_batches: one! { AcknowledgementBatch acknowledge_types: vec![1].into() } } } }
    0.. => [group(Read, "streaming"), topic(Describe, t.name)], { StreamsGroupHeartbeatRequest group_id: "streaming", member_id: "m",
        rebalance_timeout_ms: 1000, process_id: Some("p"), topology: Some(of! { StreamsTopology
            subtopologies: one! { StreamsSubtopology subtopology_id: "0", source_topics: vec![t.name].into() } }) }
    0.. => [group(Describe, "streaming"), topic(Describe, "secret")], { StreamsGroupDescribeRequest group_ids: vec!["streaming"].into() }
    0.. => [group(Describe, "resting"), topic(Describe, t.name)], { DescribeShareGroupOffsetsRequest
        groups: one! { DescribeShareGroupOffsetsRequestGroup group_id: "resting",
            topics: Some(one! { DescribeShareGroupOffsetsRequestTopic topic_name: t.name, partitions: vec![0].into() }) } }
    0.. => [group(Describe, "resting"), topic(Describe, "secret")], <hides "secret"> { DescribeShareGroupOffsetsRequest
        groups: one! { DescribeShareGroupOffsetsRequestGroup group_id: "resting", topics: None } }
    0.. => [group(Read, "resting"), topic(Read, t.name)], { AlterShareGroupOffsetsRequest group_id: "resting",
        topics: one! { AlterShareGroupOffsetsRequestTopic topic_name: t.name, partitions: one! { AlterShareGroupOffsetsRequestPartition } } }
    0.. => [group(Delete, "resting"), topic(Read, t.name)],
        { DeleteShareGroupOffsetsRequest group_id: "resting", topics: one! { DeleteShareGroupOffsetsRequestTopic topic_name: t.name } }
    0.. => [group(Read, "streaming")], { StreamsGroupTopologyDescriptionUpdateRequest group_id: "streaming" }
    0.. => [cluster(ClusterAction), topic(Write, t.name)], { MirrorAppendRequest holder: 1, parts: one! { MirrorAppendPart topic_id: t.id } }
    0.. => [cluster(Describe), topic(Describe, t.name)], { AlterMirrorRequest partitions: one! { MirrorPartition topic: t.name } }
    0.. => [cluster(ClusterAction), group(Read, "offsets"), topic(Read, t.name)], { MirrorOffsetsRequest group_id: "offsets",
        commits: one! { MirrorOffsetsCommit topic_id: t.id } }
    0.. => [cluster(Describe), topic(DescribeConfigs, t.name)], { MirrorPairRequest topics: vec![t.name].into() }
    0.. => [cluster(Alter)], { AlterTierRequest operation: wire::AlterTierRequest::CLAIM }
    0.. => [cluster(Describe), topic(Describe, t.name)], { DescribeTierRequest topics: vec![t.name].into() }
    0.. => [cluster(Alter)], { CheckTierRequest topic: t.name, operation: wire::CheckTierRequest::VERIFY }
}
