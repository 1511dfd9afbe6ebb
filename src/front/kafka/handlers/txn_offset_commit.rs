//! TxnOffsetCommit: offsets of a group that count once a transaction is committed.

use corelog_base::{LeaderEpoch, Offset, TopicId};
use corelog_broker::{PartitionKey, Standing, StandingPart, Verified};
use corelog_coordinator::groups::{Commit, CommitPartition, CommitTopic, TransactionalCommit};
use corelog_coordinator::transactions::{Add, Protocol, Reply as Answer, Request, Verify};
use corelog_coordinator::{Kind, Producer};
use corelog_wire::kafka::{
    ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::super::call::{Call, Malformed};
use super::super::error::coordinator_code;
use super::groups::{codes, confirm_names, membership};
use super::transactions::{ANSWER_MAX, ask as ask_transaction, offsets_partition, producer};
use crate::connection::Reply;

/// From this version on, the offsets' partition joins the transaction by itself (KIP-890).
const IMPLICIT_VERSION_MIN: i16 = 5;

/// From this version on, topics are named by their ids (KIP-1319).
const IDS_VERSION_MIN: i16 = 6;

/// The offsets' partition is in a producer's transaction.
struct Joined {
    producer: Producer,
    partition: PartitionKey,
    verified: Verified,
}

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
    let allowed = match call.version {
        IDS_VERSION_MIN.. => call.rights().topic_id(topic.topic_id),
        _ => call.rights().topic(topic.name),
    };
    allowed.map_err(ErrorCode::from)
}

/// What counts as verified if the transaction's coordinator agrees. The partition is asked before that coordinator, so
/// that it can tell a marker that comes in between.
async fn standing(
    call: &Call,
    key: PartitionKey,
    producer: Producer,
) -> Result<Verified, ErrorCode> {
    if call.version >= IMPLICIT_VERSION_MIN {
        return Ok(Verified::ByEpoch);
    }
    let part = StandingPart {
        key,
        producer: producer.id,
        epoch: producer.epoch,
    };
    match call.context.broker.standings(vec![part]).await.pop() {
        Some(Ok(Standing::Closed { ended })) => Ok(Verified::After(ended)),
        Some(Ok(Standing::Open | Standing::Fenced)) => Ok(Verified::No),
        // The group's coordinator lives where the partition is led.
        Some(Err(_)) | None => Err(ErrorCode::NOT_COORDINATOR),
    }
}

/// Asks the transaction's coordinator whether the offsets' partition is in the transaction, or tells it so.
async fn join(call: &Call, request: &TxnOffsetCommitRequest<'_>) -> Result<Joined, ErrorCode> {
    if call.version < IDS_VERSION_MIN {
        confirm_names(call).await?;
    }
    let producer = producer(request.producer_id, request.producer_epoch);
    let partitions = offsets_partition(&call.context, request.group_id).await;
    let partitions = partitions.map_err(coordinator_code)?;
    let broker = &call.context.broker;
    let partition = broker.coordinator_partition(Kind::Groups, request.group_id);
    let partition = partition.await.map_err(coordinator_code)?;
    let verified = standing(call, partition, producer).await?;
    let id = request.transactional_id.to_owned();
    let asked = match call.version {
        IMPLICIT_VERSION_MIN.. => Request::Add(Add {
            id,
            producer,
            protocol: Protocol::Epochs,
            partitions,
        }),
        _ => {
            let each = |(topic, indexes): (String, std::collections::BTreeSet<i32>)| {
                indexes.into_iter().map(move |index| (topic.clone(), index))
            };
            Request::Verify(Verify {
                id,
                producer,
                partitions: partitions.into_iter().flat_map(each).collect(),
            })
        }
    };
    let answered = ask_transaction(&call.context, request.transactional_id, asked).await;
    let refused = match answered {
        Ok(Answer::Partitions(outcomes)) => outcomes.into_iter().find_map(Result::err),
        Ok(_) => None,
        Err(error) => Some(error),
    };
    match refused {
        None => Ok(Joined {
            producer,
            partition,
            verified,
        }),
        Some(error) => Err(coordinator_code(error)),
    }
}

async fn commit(
    call: &Call,
    request: &TxnOffsetCommitRequest<'_>,
    Joined {
        producer,
        partition,
        verified,
    }: Joined,
) -> Vec<ErrorCode> {
    let mut outcomes = Vec::new();
    let mut topics = Vec::new();
    for topic in request.topics.iter() {
        if let Err(code) = check(call, &topic) {
            outcomes.extend(std::iter::repeat_n(Some(code), topic.partitions.len()));
            continue;
        }
        let found = call.context.broker.image(|image| {
            let found = match call.version {
                IDS_VERSION_MIN.. => image.topic(topic.topic_id),
                _ => image.topic_named(topic.name),
            };
            found.map(|topic| (topic.id, topic.name.clone(), topic.partition_count()))
        });
        let unknown = match found {
            Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            None => ErrorCode::UNKNOWN_TOPIC_ID,
        };
        let (id, name, count) = found.unwrap_or((TopicId::ZERO, String::new(), 0));
        let mut known = CommitTopic {
            name,
            id,
            partitions: Vec::new(),
        };
        for partition in topic.partitions.iter() {
            let index = partition.partition_index;
            let exists = u32::try_from(index).is_ok_and(|index| index < count);
            outcomes.push((!exists).then_some(unknown));
            if exists {
                known.partitions.push(CommitPartition {
                    partition: index,
                    offset: Offset(partition.committed_offset),
                    leader_epoch: LeaderEpoch(partition.committed_leader_epoch),
                    metadata: partition.committed_metadata.unwrap_or_default().to_owned(),
                });
            }
        }
        topics.push(known);
    }
    let count = topics.iter().map(|topic| topic.partitions.len()).sum();
    let commit = Commit {
        group: request.group_id.to_owned(),
        membership: membership(
            request.generation_id,
            request.member_id,
            request.group_instance_id,
        ),
        retention_ms: None,
        topics,
    };
    let (broker, commit) = (
        &call.context.broker,
        TransactionalCommit { producer, commit },
    );
    let answer = broker.commit_offsets(partition, commit, verified, ANSWER_MAX);
    let mut codes = codes(answer.await.map_err(coordinator_code), count).into_iter();
    let outcomes = outcomes.into_iter();
    outcomes
        .map(|refused| refused.or_else(|| codes.next()).unwrap_or_default())
        .collect()
}
