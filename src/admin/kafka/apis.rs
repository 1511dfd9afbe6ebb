//! The rows of the administrative APIs in the table of Kafka's APIs.

use std::sync::LazyLock;

use corelog_cluster::AclOperation::{
    Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, Read,
};
use corelog_front::kafka::{ApiSpec, ApiTable, KafkaCall, MemoryEstimate};
use corelog_front::{RequiredAcls, api_rows, handler};

use super::{handlers, refusals};

/// The table of all Kafka APIs that a node serves: those of clients and the administrative ones.
pub static KAFKA_APIS: LazyLock<ApiTable> =
    LazyLock::new(|| ApiTable::with_client_apis(ADMIN_APIS));

/// Builds the [`ApiSpec::start`] of a handler that reads the metadata. The node catches up with the
/// controller before the handler runs.
macro_rules! caught_up {
    ($handler:path) => {
        handler!($handler, after catch_up)
    };
}

/// The administrative APIs. Each row has the API's versions, memory estimate, handler and required
/// ACLs. The function after `=>` builds the response if the ACLs deny the whole request.
static ADMIN_APIS: &[ApiSpec] = api_rows! {
    DescribeGroups 0..=6, MemoryEstimate::Frames(8), handler!(handlers::describe_groups::handle),
        RequiredAcls::on_group(Describe);
    ListGroups 0..=5, MemoryEstimate::Image, handler!(handlers::list_groups::handle),
        RequiredAcls::on_group(Describe).or_cluster(Describe);
    CreateTopics 2..=7, MemoryEstimate::Frames(8), handler!(handlers::create_topics::handle),
        RequiredAcls::CREATE;
    DeleteTopics 1..=6, MemoryEstimate::Frames(8), caught_up!(handlers::delete_topics::handle),
        RequiredAcls::on_topic(Delete).or_cluster(Delete);
    DeleteRecords 0..=2, MemoryEstimate::Frames(4), caught_up!(handlers::delete_records::handle),
        RequiredAcls::on_topic(Delete);
    WriteTxnMarkers 1..=2, MemoryEstimate::Frames(8), handler!(handlers::write_txn_markers::handle),
        RequiredAcls::on_cluster(Alter).or_cluster(ClusterAction) => refusals::write_markers;
    DescribeAcls 1..=3, MemoryEstimate::Handler, caught_up!(handlers::acls::describe),
        RequiredAcls::on_cluster(Describe) => refusals::describe_acls;
    CreateAcls 1..=3, MemoryEstimate::Frames(16), caught_up!(handlers::acls::create),
        RequiredAcls::on_cluster(Alter) => refusals::create_acls;
    DeleteAcls 1..=3, MemoryEstimate::Frames(16), caught_up!(handlers::acls::delete),
        RequiredAcls::on_cluster(Alter) => refusals::delete_acls;
    DescribeConfigs 1..=4, MemoryEstimate::Handler, caught_up!(handlers::describe_configs::handle),
        RequiredAcls::on_configs(DescribeConfigs);
    AlterConfigs 0..=2, MemoryEstimate::Frames(4), handler!(handlers::alter_configs::handle),
        RequiredAcls::on_configs(AlterConfigs);
    AlterReplicaLogDirs 1..=2, MemoryEstimate::Frames(8),
        handler!(handlers::alter_replica_log_dirs::handle),
        RequiredAcls::on_cluster(Alter) => refusals::alter_log_dirs;
    DescribeLogDirs 1..=5, MemoryEstimate::Image, caught_up!(handlers::describe_log_dirs::handle),
        RequiredAcls::on_cluster(Describe) => refusals::describe_log_dirs;
    CreatePartitions 0..=3, MemoryEstimate::Frames(8), handler!(handlers::create_partitions::handle),
        RequiredAcls::on_topic(Alter);
    CreateDelegationToken 1..=3, MemoryEstimate::Frames(2), handler!(handlers::delegation_tokens::create),
        RequiredAcls::NOTHING;
    RenewDelegationToken 1..=2, MemoryEstimate::Frames(1), handler!(handlers::delegation_tokens::renew),
        RequiredAcls::NOTHING;
    ExpireDelegationToken 1..=2, MemoryEstimate::Frames(1), handler!(handlers::delegation_tokens::expire),
        RequiredAcls::NOTHING;
    DescribeDelegationToken 1..=3, MemoryEstimate::Frames(1), handler!(handlers::delegation_tokens::describe),
        RequiredAcls::NOTHING;
    DeleteGroups 0..=3, MemoryEstimate::Frames(8), handler!(handlers::delete_groups::handle),
        RequiredAcls::on_group(Delete);
    ElectLeaders 0..=2, MemoryEstimate::Image, caught_up!(handlers::elect_leaders::handle),
        RequiredAcls::on_cluster(Alter) => refusals::elect_leaders;
    IncrementalAlterConfigs 0..=1, MemoryEstimate::Frames(4),
        handler!(handlers::alter_configs::handle_incremental),
        RequiredAcls::on_configs(AlterConfigs);
    AlterPartitionReassignments 0..=1, MemoryEstimate::Frames(8), handler!(handlers::reassignments::alter),
        RequiredAcls::on_cluster(Alter) => refusals::alter_reassignments;
    ListPartitionReassignments 0..=0, MemoryEstimate::Frames(1), caught_up!(handlers::reassignments::list),
        RequiredAcls::on_cluster(Describe) => refusals::list_reassignments;
    OffsetDelete 0..=0, MemoryEstimate::Frames(8), caught_up!(handlers::offset_delete::handle),
        RequiredAcls::on_group(Delete).and_topic(Read);
    DescribeClientQuotas 0..=1, MemoryEstimate::Handler, caught_up!(handlers::client_quotas::describe),
        RequiredAcls::on_cluster(DescribeConfigs) => refusals::describe_quotas;
    AlterClientQuotas 0..=1, MemoryEstimate::Frames(32), handler!(handlers::client_quotas::alter),
        RequiredAcls::on_cluster(AlterConfigs) => refusals::alter_quotas;
    DescribeUserScramCredentials 0..=0, MemoryEstimate::Handler, caught_up!(handlers::users::describe),
        RequiredAcls::on_cluster(Describe) => refusals::describe_users;
    AlterUserScramCredentials 0..=0, MemoryEstimate::Frames(32), handler!(handlers::users::alter),
        RequiredAcls::on_cluster(Alter) => refusals::alter_users;
    DescribeQuorum 0..=2, MemoryEstimate::Frames(32), handler!(handlers::describe_quorum::handle),
        RequiredAcls::on_cluster(Describe) => refusals::describe_quorum;
    UpdateFeatures 0..=2, MemoryEstimate::Frames(4), handler!(handlers::update_features::handle),
        RequiredAcls::on_cluster(Alter) => refusals::update_features;
    DescribeCluster 0..=2, MemoryEstimate::Image, handler!(handlers::describe_cluster::handle),
        RequiredAcls::on_cluster(Describe);
    DescribeProducers 0..=0, MemoryEstimate::Frames(16), caught_up!(handlers::describe_producers::handle),
        RequiredAcls::on_topic(Read);
    UnregisterBroker 0..=0, MemoryEstimate::Frames(1), handler!(handlers::unregister_broker::handle),
        RequiredAcls::on_cluster(Alter) => refusals::unregister_broker;
    DescribeTransactions 0..=0, MemoryEstimate::Frames(8), handler!(handlers::list_transactions::describe),
        RequiredAcls::on_transactional_id(Describe).and_topic(Describe);
    ListTransactions 0..=2, MemoryEstimate::Image, handler!(handlers::list_transactions::list),
        RequiredAcls::on_transactional_id(Describe);
    ConsumerGroupDescribe 0..=1, MemoryEstimate::Frames(8),
        handler!(handlers::consumer_group_describe::handle),
        RequiredAcls::on_group(Describe).and_topic(Describe);
    ListConfigResources 0..=1, MemoryEstimate::Image, caught_up!(handlers::list_config_resources::handle),
        RequiredAcls::on_cluster(DescribeConfigs) => refusals::list_config_resources;
    DescribeTopicPartitions 0..=0, MemoryEstimate::Image,
        caught_up!(handlers::describe_topic_partitions::handle),
        RequiredAcls::on_topic(Describe);
    DescribeShareGroupOffsets 0..=1, MemoryEstimate::Frames(8), handler!(handlers::share_offsets::describe),
        RequiredAcls::on_group(Describe).and_topic(Describe);
    AlterShareGroupOffsets 0..=0, MemoryEstimate::Frames(8), caught_up!(handlers::share_offsets::alter),
        RequiredAcls::on_group(Read).and_topic(Read);
    DeleteShareGroupOffsets 0..=0, MemoryEstimate::Frames(8), caught_up!(handlers::share_offsets::delete),
        RequiredAcls::on_group(Delete).and_topic(Read);
    AlterMirror 0..=0, MemoryEstimate::Handler, handler!(handlers::alter_mirror::handle),
        RequiredAcls::on_cluster(Describe).and_topic(Describe) => refusals::alter_mirror;
    MirrorOffsets 0..=0, MemoryEstimate::Frames(8), caught_up!(handlers::mirror_offsets::handle),
        RequiredAcls::on_cluster(ClusterAction).and_group(Read).and_topic(Read) => refusals::mirror_offsets;
    MirrorPair 0..=0, MemoryEstimate::Handler, handler!(handlers::mirror_pair::handle),
        RequiredAcls::on_cluster(Describe).and_topic(DescribeConfigs) => refusals::mirror_pair;
    AlterTier 0..=0, MemoryEstimate::Frames(4), handler!(handlers::alter_tier::handle),
        RequiredAcls::on_cluster(Alter) => refusals::alter_tier;
    DescribeTier 0..=0, MemoryEstimate::Handler, caught_up!(handlers::describe_tier::handle),
        RequiredAcls::on_cluster(Describe).and_topic(Describe) => refusals::describe_tier;
    CheckTier 0..=0, MemoryEstimate::Frames(4), caught_up!(handlers::check_tier::handle),
        RequiredAcls::on_cluster(Alter) => refusals::check_tier;
};

/// Waits until this node has applied every metadata change that any node has acknowledged. Without
/// a controller, the node continues with the metadata that it has.
async fn catch_up(call: &KafkaCall) {
    call.context.broker.catch_up_metadata().await;
}
