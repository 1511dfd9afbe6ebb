//! OffsetCommit, TxnOffsetCommit and OffsetFetch: the committed offsets of consumer groups.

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

/// The memory to reserve for a decoded commit, as a multiple of its frame's size.
const COMMIT_WORK_TIMES/*>COMMIT_DECODED_SIZE_FACTOR*/: u64 = 8;
/// The memory to reserve for an OffsetFetch, as a multiple of its frame's size. It is high because
/// the request names a partition in 4 bytes.
const FETCH_WORK_TIMES/*>FETCH_DECODED_SIZE_FACTOR*/: u64 = 32;
/// The most partitions in an OffsetFetch: as many as fit the response, at 16 bytes each.
const FETCHED_MAX/*>FETCH_PARTITIONS_MAX*/: usize = META_BYTES_MAX as usize / 16 - 1;

/// The error code of each partition of an offset commit, or the error that failed the whole commit.
type Outcome/*>CommitResult*/ = Result<Vec<ErrorCode>, ErrorCode>;

/// Handles an OffsetCommit request.
pub(in super::super) async fn commit(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * COMMIT_WORK_TIMES).await;
    let view = call.view()?;
    let outcome = store(&call.rights(), view.read::<OffsetCommitRequest>()?).await;
    let response = told(ApiKey::OffsetCommit, outcome);
    Ok(call.reply(&response).holding(credit))
}

/// Handles a TxnOffsetCommit request.
pub(in super::super) async fn commit_in_transaction(call: &Call) -> Result<Reply, Malformed> {
    let credit = call.admit(call.frame_bytes() * COMMIT_WORK_TIMES).await;
    let view = call.view()?;
    let outcome = stage(&call.rights(), view.read::<TxnOffsetCommitRequest>()?).await;
    let offsets = told(ApiKey::TxnOffsetCommit, outcome);
    Ok(call
        .reply(&TxnOffsetCommitResponse { offsets })
        .holding(credit))
}

/// Handles an OffsetFetch request.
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

/// Authorizes an offset commit, and sends it to the group's coordinator.
async fn store/*>commit_offsets*/(authorizer: &Rights<'_>, request: &ArchivedOffsetCommitRequest) -> Outcome {
    let (commit, refusals) = sift(authorizer, request)?;
    let reply = groups::ask(authorizer, &request.member.group, Request::Commit(commit)).await?;
    Ok(refusals.merge(Ok(reply)))
}

/// Authorizes an offset commit, adds the group to the transaction, and commits the offsets as part
/// of it.
async fn stage/*>commit_transactional_offsets*/(authorizer: &Rights<'_>, request: &ArchivedTxnOffsetCommitRequest) -> Outcome {
    let transaction = transaction(&request.transactional_id, &request.producer)?;
    authorizer.transactional_id(transaction.id)?;
    let (commit, refusals) = sift(authorizer, &request.offsets)?;
    let joined = transaction.join(authorizer.broker, &commit.group).await;
    let joined = joined.map_err(coordinator_code)?;
    let reply = joined.commit(authorizer.broker, commit).await?;
    Ok(refusals.merge(Ok(reply)))
}

/// Checks the group's ACL, and splits a request into the commit for the coordinator and the
/// partitions that are refused here.
fn sift/*>prepare_commit*/(
    authorizer: &Rights<'_>,
    request: &ArchivedOffsetCommitRequest,
) -> Result<(Commit, Refusals), ErrorCode> {
    let (group, membership) = member(&request.member)?;
    authorizer.group(group)?;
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
        refusals.sift(authorizer, group, topic, partitions)
    });
    let commit = Commit {
        group: group.to_owned(),
        membership,
        retention_ms: None,
        topics: topics.collect(),
    };
    Ok((commit, refusals))
}

/// Builds the response to a commit, with the error codes that the newest version of `kafka_api`
/// would return.
fn told/*>build_commit_response*/(kafka_api: ApiKey, outcome: Outcome) -> OffsetCommitResponse {
    let number = |code: ErrorCode| kafka_api.newest_code(code).0;
    let (error, parts) = match outcome {
        Ok(codes) => (0, codes.into_iter().map(number).collect()),
        Err(code) => (number(code), Vec::new()),
    };
    OffsetCommitResponse { error, parts }
}

/// Returns the group's stable committed offset for each requested partition, or -1 where it has
/// none.
async fn find/*>fetch_committed_offsets*/(
    authorizer: &Rights<'_>,
    request: &ArchivedOffsetFetchRequest,
) -> Result<Vec<Committed>, ErrorCode> {
    let group = name(&request.group)?;
    let counts = request.topics.iter().map(|topic| topic.partitions.len());
    if counts.sum::<usize>() > FETCHED_MAX {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let confirmed = offsets::prepare_fetch(authorizer.broker).await;
    let requested = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|index| index.to_native());
        Wanted::by_id(authorizer.broker, TopicId(topic.topic), partitions.collect())
    });
    let requested = Some(requested.collect());
    let require_stable = true;
    let topics = offsets::fetch(authorizer, group, None, &requested, require_stable, confirmed).await?;
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    let parts = partitions.map(|(_, committed)| match committed {
        Ok(committed) => Committed {
            error: 0,
            offset: committed.map_or(-1, |committed| committed.offset.0),
        },
        Err(code) => Committed {
            error: code.0,
            offset: -1,
        },
    });
    Ok(parts.collect())
}
