//! OffsetCommit, TxnOffsetCommit and OffsetFetch.

use corelog_base::{LeaderEpoch, Offset, TopicId};
use corelog_coordinator::groups::{Commit, CommitPartition, Request};
use corelog_wire::kafka::{ApiKey, ErrorCode};
use corelog_wire::native::META_BYTES_MAX;
use corelog_wire::native::groups::{
    ArchivedOffsetCommitRequest, ArchivedOffsetFetchRequest, Committed, OffsetCommitRequest,
    OffsetCommitResponse, OffsetFetchRequest, OffsetFetchResponse,
};
use corelog_wire::native::transactions::{
    ArchivedTxnOffsetCommitRequest, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::super::call::{Call, Malformed};
use super::names::{member, name, transaction};
use crate::connection::Reply;
use crate::operation::offsets::{self, Refusals, Wanted};
use crate::operation::{Rights, TopicRef, coordinator_code, groups};

/// How many times the frame a request takes, decoded.
const COMMIT_WORK_TIMES: u64 = 8;
/// The same for a fetch, which names a partition in 4 bytes.
const FETCH_WORK_TIMES: u64 = 32;
/// As many as an answer holds, at 16 bytes each.
const FETCHED_MAX: usize = META_BYTES_MAX as usize / 16 - 1;

/// The code of each part, or that of the whole commit.
type Outcome = Result<Vec<ErrorCode>, ErrorCode>;

pub(in super::super) async fn commit(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * COMMIT_WORK_TIMES).await;
    let view = call.view()?;
    let outcome = store(&call.rights(), view.read::<OffsetCommitRequest>()?).await;
    let response = told(ApiKey::OffsetCommit, outcome);
    Ok(call.reply(&response).holding(credit))
}

pub(in super::super) async fn commit_in_transaction(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * COMMIT_WORK_TIMES).await;
    let view = call.view()?;
    let outcome = stage(&call.rights(), view.read::<TxnOffsetCommitRequest>()?).await;
    let offsets = told(ApiKey::TxnOffsetCommit, outcome);
    Ok(call
        .reply(&TxnOffsetCommitResponse { offsets })
        .holding(credit))
}

pub(in super::super) async fn fetch(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * FETCH_WORK_TIMES).await;
    let view = call.view()?;
    let (error, parts) = match find(&call.rights(), view.read::<OffsetFetchRequest>()?).await {
        Ok(parts) => (0, parts),
        Err(code) => (ApiKey::OffsetFetch.newest_code(code).0, Vec::new()),
    };
    Ok(call
        .reply(&OffsetFetchResponse { error, parts })
        .holding(credit))
}

async fn store(rights: &Rights<'_>, request: &ArchivedOffsetCommitRequest) -> Outcome {
    let (commit, refusals) = sift(rights, request)?;
    let answer = groups::ask(rights, &request.member.group, Request::Commit(commit)).await?;
    Ok(refusals.merge(Ok(answer)))
}

async fn stage(rights: &Rights<'_>, request: &ArchivedTxnOffsetCommitRequest) -> Outcome {
    let transaction = transaction(&request.transactional_id, &request.producer)?;
    rights.transactional_id(transaction.id)?;
    let (commit, refusals) = sift(rights, &request.offsets)?;
    let joined = transaction.join(rights.broker, &commit.group).await;
    let joined = joined.map_err(coordinator_code)?;
    let answer = joined.commit(rights.broker, commit).await?;
    Ok(refusals.merge(Ok(answer)))
}

/// What the coordinator is given, if the ACLs allow the group.
fn sift(
    rights: &Rights<'_>,
    request: &ArchivedOffsetCommitRequest,
) -> Result<(Commit, Refusals), ErrorCode> {
    let (group, membership) = member(&request.member)?;
    rights.group(group)?;
    let mut refusals = Refusals::default();
    let runs = request.parts.chunk_by(|a, b| a.topic == b.topic);
    let topics = runs.filter_map(|parts| {
        let topic = TopicRef::Id(TopicId(parts.first()?.topic));
        let partitions = parts.iter().map(|part| CommitPartition {
            partition: part.partition.to_native(),
            offset: Offset(part.offset.to_native()),
            leader_epoch: LeaderEpoch::UNKNOWN,
            metadata: String::new(),
        });
        refusals.sift(rights, group, topic, partitions)
    });
    let commit = Commit {
        group: group.to_owned(),
        membership,
        retention_ms: None,
        topics: topics.collect(),
    };
    Ok((commit, refusals))
}

/// With the codes of the same request in Kafka's protocol.
fn told(twin: ApiKey, outcome: Outcome) -> OffsetCommitResponse {
    let number = |code: ErrorCode| twin.newest_code(code).0;
    let (error, parts) = match outcome {
        Ok(codes) => (0, codes.into_iter().map(number).collect()),
        Err(code) => (number(code), Vec::new()),
    };
    OffsetCommitResponse { error, parts }
}

async fn find(
    rights: &Rights<'_>,
    request: &ArchivedOffsetFetchRequest,
) -> Result<Vec<Committed>, ErrorCode> {
    let group = name(&request.group)?;
    let counts = request.topics.iter().map(|topic| topic.partitions.len());
    if counts.sum::<usize>() > FETCHED_MAX {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let confirmed = offsets::prepare_fetch(rights.broker).await;
    let wanted = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| index.to_native());
        Wanted::by_id(rights.broker, TopicId(topic.topic), partitions.collect())
    });
    let wanted = Some(wanted.collect());
    let require_stable = true;
    let told = offsets::fetch(rights, group, None, &wanted, require_stable, confirmed).await?;
    let partitions = told.into_iter().flat_map(|topic| topic.partitions);
    let parts = partitions.map(|(_, found)| match found {
        Ok(found) => Committed {
            error: 0,
            offset: found.map_or(-1, |found| found.offset.0),
        },
        Err(code) => Committed {
            error: code.0,
            offset: -1,
        },
    });
    Ok(parts.collect())
}
