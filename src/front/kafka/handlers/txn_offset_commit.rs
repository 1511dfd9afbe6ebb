//! TxnOffsetCommit: offsets of a group that count once a transaction is committed.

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

/// From this version on, the offsets' partition joins the transaction by itself (KIP-890).
const IMPLICIT_VERSION_MIN: i16 = 5;

/// From this version on, topics are named by their ids (KIP-1319).
const IDS_VERSION_MIN: i16 = 6;

pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = TxnOffsetCommitRequest::decode(call.version, call.body())?;
    let rights = call.rights();
    let allowed = rights.transactional_id(request.transactional_id);
    let codes = match allowed.and_then(|()| rights.group(request.group_id)) {
        Err(denied) => refused(&request, |_| denied.code()),
        Ok(()) => match join(call, &request).await {
            Ok(joined) => commit(call, &request, joined).await,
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

/// One code per partition.
fn refused(
    request: &TxnOffsetCommitRequest<'_>,
    code: impl Fn(&TxnOffsetCommitRequestTopic<'_>) -> ErrorCode,
) -> Vec<ErrorCode> {
    let topics = request.topics.iter();
    let codes = topics.flat_map(|topic| std::iter::repeat_n(code(&topic), topic.partitions.len()));
    codes.collect()
}

/// Whether the ACLs allow the topic.
fn check(call: &Call, topic: &TxnOffsetCommitRequestTopic<'_>) -> Result<(), ErrorCode> {
    let allowed = call.rights().topic_ref(named(call, topic));
    allowed.map_err(ErrorCode::from)
}

fn named<'t>(call: &Call, topic: &TxnOffsetCommitRequestTopic<'t>) -> TopicRef<'t> {
    match call.version {
        IDS_VERSION_MIN.. => TopicRef::Id(topic.topic_id),
        _ => TopicRef::Name(topic.name),
    }
}

async fn join(call: &Call, request: &TxnOffsetCommitRequest<'_>) -> Result<Joined, ErrorCode> {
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
    let joined = transaction.join(broker, request.group_id).await;
    joined.map_err(coordinator_code)
}

async fn commit(
    call: &Call,
    request: &TxnOffsetCommitRequest<'_>,
    joined: Joined,
) -> Vec<ErrorCode> {
    let rights = call.rights();
    let mut refusals = Refusals::default();
    let topics = request.topics.iter().filter_map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            offset: Offset(partition.committed_offset),
            leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
            metadata: partition.committed_metadata.unwrap_or_default().to_owned(),
        });
        refusals.sift(&rights, request.group_id, named(call, &topic), partitions)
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
    refusals.merge(joined.commit(rights.broker, commit).await)
}
