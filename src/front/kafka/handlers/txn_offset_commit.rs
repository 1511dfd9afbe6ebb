//! TxnOffsetCommit: stores offsets of a group that take effect once a transaction commits.

use corelog_base::{LeaderEpoch, Offset};
use corelog_coordinator::groups::{Commit, CommitPartition};
use corelog_coordinator::transactions::Protocol;
use corelog_wire::kafka::{
    ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use super::groups::membership;
use crate::connection::Reply;
use crate::operation::TopicRef;
use crate::operation::offsets::{Refusals, confirm_names};
use crate::operation::transactions::{Joined, Transaction, producer};

/// The first version in which the commit itself adds the offsets' partition to the transaction
/// (KIP-890).
const IMPLICIT_VERSION_MIN/*>IMPLICIT_ADD_VERSION_MIN*/: i16 = 5;

/// The first version that identifies topics by id (KIP-1319).
const IDS_VERSION_MIN/*>TOPIC_IDS_VERSION_MIN*/: i16 = 6;

/// Handles TxnOffsetCommit: verifies the transaction, writes the offsets, and returns one error
/// code per partition.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = TxnOffsetCommitRequest::decode(call.version, call.body())?;
    let authorizer = call.rights();
    let allowed = authorizer.transactional_id(request.transactional_id);
    let codes = match allowed.and_then(|()| authorizer.group(request.group_id)) {
        Err(denied) => refused(&request, |_| denied.code()),
        Ok(()) => match join(call, &request).await {
            Ok(verified) => commit(call, &request, verified).await,
            // A denied topic reports its denial instead of the transaction's error.
            Err(code) => refused(&request, |topic| check(call, topic).err().unwrap_or(code)),
        },
    };
    let mut codes = codes.into_iter();
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut codes);
        TxnOffsetCommitResponseTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions
                .map(|(partition, error_code)| TxnOffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code,
                })
                .collect(),
        }
    });
    Ok(call.reply(&TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }))
}

/// Returns one error code per requested partition, which is the code of its topic.
fn refused/*>fail_all_partitions*/(
    request: &TxnOffsetCommitRequest<'_>,
    code_for_topic: impl Fn(&TxnOffsetCommitRequestTopic<'_>) -> ErrorCode,
) -> Vec<ErrorCode> {
    let topics = request.topics.iter();
    let codes = topics.flat_map(|topic| std::iter::repeat_n(code_for_topic(&topic), topic.partitions.len()));
    codes.collect()
}

/// Checks that the ACLs allow the topic.
fn check/*>authorize_topic*/(call: &Call, topic: &TxnOffsetCommitRequestTopic<'_>) -> Result<(), ErrorCode> {
    let allowed = call.rights().topic_ref(named(call, topic));
    allowed.map_err(ErrorCode::from)
}

/// Returns the topic's id or name, whichever the request's version uses.
fn named/*>to_topic_ref*/<'t>(call: &Call, topic: &TxnOffsetCommitRequestTopic<'t>) -> TopicRef<'t> {
    match call.version {
        IDS_VERSION_MIN.. => TopicRef::Id(topic.topic_id),
        _ => TopicRef::Name(topic.name),
    }
}

/// Confirms that the topic names are current, and ensures that the partition with the group's
/// offsets is part of the transaction.
async fn join/*>prepare_commit*/(call: &Call, request: &TxnOffsetCommitRequest<'_>) -> Result<Joined, ErrorCode> {
    let broker = &call.context.broker;
    if call.version < IDS_VERSION_MIN {
        confirm_names(broker).await?;
    }
    let transaction = Transaction {
        id: request.transactional_id,
        producer: producer(request.producer_id, request.producer_epoch),
        protocol: match call.version {
            IMPLICIT_VERSION_MIN.. => Protocol::Epochs,
            _ => Protocol::Classic,
        },
    };
    let verified = transaction.join(broker, request.group_id).await;
    verified.map_err(coordinator_code)
}

/// Writes the offsets of the allowed and existing partitions. Returns one error code per requested
/// partition.
async fn commit/*>commit_offsets*/(
    call: &Call,
    request: &TxnOffsetCommitRequest<'_>,
    verified: Joined,
) -> Vec<ErrorCode> {
    let authorizer = call.rights();
    let mut filter = Refusals::default();
    let topics = request.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            offset: Offset(partition.committed_offset),
            leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.unwrap_or_default().to_owned(),
        });
        filter.sift(&authorizer, request.group_id, named(call, &topic), partitions)
    });
    let commit = Commit {
        group: request.group_id.to_owned(),
        membership: membership(
            request.generation_id,
            request.member_id,
            request.group_instance_id,
        ),
        retention_ms: None,
        topics: topics.collect(),
    };
    filter.merge(verified.commit(authorizer.broker, commit).await)
}
