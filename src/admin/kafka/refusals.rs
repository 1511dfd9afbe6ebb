//! The answers to requests that the ACLs deny as a whole, because they need an operation on the
//! cluster. Each API has its own way to report that. These are Kafka's.

use corelog_front::Reply;
use corelog_front::kafka::{Call, Malformed};
use corelog_wire::kafka::{self as wire, ErrorCode};

const CODE: ErrorCode = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
/// So many parts of a request get the reason in words. No budget counts the words.
const REASONS_MAX: usize = 100;

/// For each part of a request, in order.
fn reasons(why: &str) -> impl Iterator<Item = Option<&str>> {
    (0..).map(move |part| (part < REASONS_MAX).then_some(why))
}

/// Refusals of APIs whose response has an error of its own, and for most of them a message.
macro_rules! at_the_top {
    ($($name:ident: $request:ident => $response:ident $($message:ident)?;)*) => {$(
        pub(super) fn $name(call: &Call, _why: &str) -> Result<Reply, Malformed> {
            wire::$request::decode(call.version, call.body())?;
            Ok(call.reply(&wire::$response {
                error_code: CODE,
                $($message: Some(_why),)?
                ..Default::default()
            }))
        }
    )*};
}

at_the_top! {
    alter_mirror: AlterMirrorRequest => AlterMirrorResponse error_message;
    mirror_offsets: MirrorOffsetsRequest => MirrorOffsetsResponse;
    mirror_pair: MirrorPairRequest => MirrorPairResponse error_message;
    describe_acls: DescribeAclsRequest => DescribeAclsResponse error_message;
    describe_log_dirs: DescribeLogDirsRequest => DescribeLogDirsResponse;
    list_reassignments: ListPartitionReassignmentsRequest
        => ListPartitionReassignmentsResponse error_message;
    describe_quotas: DescribeClientQuotasRequest => DescribeClientQuotasResponse error_message;
    describe_quorum: DescribeQuorumRequest => DescribeQuorumResponse error_message;
    update_features: UpdateFeaturesRequest => UpdateFeaturesResponse error_message;
    unregister_broker: UnregisterBrokerRequest => UnregisterBrokerResponse error_message;
    list_config_resources: ListConfigResourcesRequest => ListConfigResourcesResponse;
}

pub(super) fn create_acls(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::CreateAclsRequest::decode(call.version, call.body())?;
    let results = reasons(why).take(request.creations.len());
    let results = results.map(|error_message| wire::AclCreationResult {
        error_code: CODE,
        error_message,
    });
    Ok(call.reply(&wire::CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

pub(super) fn delete_acls(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::DeleteAclsRequest::decode(call.version, call.body())?;
    let results = reasons(why).take(request.filters.len());
    let results = results.map(|error_message| wire::DeleteAclsFilterResult {
        error_code: CODE,
        error_message,
        ..Default::default()
    });
    Ok(call.reply(&wire::DeleteAclsResponse {
        filter_results: results.collect(),
        ..Default::default()
    }))
}

pub(super) fn describe_users(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::DescribeUserScramCredentialsRequest::decode(call.version, call.body())?;
    let users = request.users.unwrap_or_default();
    let results = users.iter().zip(reasons(why));
    let results = results.map(
        |(user, error_message)| wire::DescribeUserScramCredentialsResult {
            user: user.name,
            error_code: CODE,
            error_message,
            ..Default::default()
        },
    );
    Ok(call.reply(&wire::DescribeUserScramCredentialsResponse {
        error_code: CODE,
        error_message: Some(why),
        results: results.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_users(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::AlterUserScramCredentialsRequest::decode(call.version, call.body())?;
    let deleted = request.deletions.iter().map(|deletion| deletion.name);
    let set = request.upsertions.iter().map(|upsertion| upsertion.name);
    let users: std::collections::BTreeSet<&str> = deleted.chain(set).collect();
    let results = users.into_iter().zip(reasons(why));
    let results = results.map(
        |(user, error_message)| wire::AlterUserScramCredentialsResult {
            user,
            error_code: CODE,
            error_message,
        },
    );
    Ok(call.reply(&wire::AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_quotas(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::AlterClientQuotasRequest::decode(call.version, call.body())?;
    let entries = request.entries.iter().zip(reasons(why));
    let entries = entries.map(|(entry, error_message)| wire::AlterClientQuotasResult {
        error_code: CODE,
        error_message,
        entity: entry.entity,
    });
    Ok(call.reply(&wire::AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_reassignments(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::AlterPartitionReassignmentsRequest::decode(call.version, call.body())?;
    let mut reasons = reasons(why);
    let responses = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut reasons);
        let partitions =
            partitions.map(
                |(asked, error_message)| wire::ReassignablePartitionResponse {
                    partition_index: asked.partition_index,
                    error_code: CODE,
                    error_message,
                },
            );
        wire::ReassignableTopicResponse {
            name: topic.name,
            partitions: partitions.collect(),
        }
    });
    Ok(call.reply(&wire::AlterPartitionReassignmentsResponse {
        error_code: CODE,
        error_message: Some(why),
        responses: responses.collect(),
        ..Default::default()
    }))
}

pub(super) fn elect_leaders(call: &Call, why: &str) -> Result<Reply, Malformed> {
    let request = wire::ElectLeadersRequest::decode(call.version, call.body())?;
    let topics = request.topic_partitions.unwrap_or_default();
    let mut reasons = reasons(why);
    let results = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut reasons);
        let partitions =
            partitions.map(
                |(partition_id, error_message)| wire::ElectLeadersPartitionResult {
                    partition_id,
                    error_code: CODE,
                    error_message,
                    ..Default::default()
                },
            );
        wire::ReplicaElectionResult {
            topic: topic.topic,
            partition_result: partitions.collect(),
        }
    });
    Ok(call.reply(&wire::ElectLeadersResponse {
        error_code: CODE,
        replica_election_results: results.collect(),
        ..Default::default()
    }))
}

pub(super) fn alter_log_dirs(call: &Call, _: &str) -> Result<Reply, Malformed> {
    let request = wire::AlterReplicaLogDirsRequest::decode(call.version, call.body())?;
    let partition = |partition_index| wire::AlterReplicaLogDirPartitionResult {
        partition_index,
        error_code: CODE,
    };
    let mut results = Vec::new();
    for dir in request.dirs.iter() {
        results.extend(
            dir.topics
                .iter()
                .map(|topic| wire::AlterReplicaLogDirTopicResult {
                    topic_name: topic.name,
                    partitions: topic.partitions.iter().map(partition).collect(),
                }),
        );
    }
    Ok(call.reply(&wire::AlterReplicaLogDirsResponse {
        results: results.into(),
        ..Default::default()
    }))
}

pub(super) fn write_markers(call: &Call, _: &str) -> Result<Reply, Malformed> {
    let request = wire::WriteTxnMarkersRequest::decode(call.version, call.body())?;
    let partition = |partition_index| wire::WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: CODE,
    };
    let markers = request.markers.iter().map(|marker| {
        let topics = marker
            .topics
            .iter()
            .map(|topic| wire::WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions: topic.partition_indexes.iter().map(partition).collect(),
            });
        wire::WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: topics.collect(),
        }
    });
    Ok(call.reply(&wire::WriteTxnMarkersResponse {
        markers: markers.collect(),
    }))
}
