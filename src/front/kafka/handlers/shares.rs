//! What the handlers of share consumers share.

use std::net::SocketAddr;
use std::time::Duration;

use corelog_base::{Monotonic, Offset, PartitionIndex, TimestampMs, TopicId};
use corelog_broker::{Isolation, OffsetPart, OffsetQuery, PartitionKey};
use corelog_cluster::{ShareSettings, ShareStart};
use corelog_coordinator::shares::{Acknowledge, ConnectionId, Key, Reply, Request, Verdicts};
use corelog_coordinator::{Kind, Reply as Answer, Request as Asked};
use corelog_wire::kafka::{AcknowledgementBatch, Array, ErrorCode};

use super::super::call::Call;
use super::super::context::Context;
use super::super::error::{code, coordinator_code};
use super::super::share_sessions::{Entry, Member, OPEN, Place};

/// Longer than any commit takes on a disk that still works.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// How long a request waits for a coordinator that is made, or loads.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often it asks meanwhile.
const PAUSE: Duration = Duration::from_millis(50);

pub fn key(group: &str, (topic, partition): Place) -> Key {
    Key {
        group: group.to_owned(),
        topic,
        partition,
    }
}

pub(super) fn partition_key((topic, partition): Place) -> PartitionKey {
    PartitionKey {
        topic,
        partition: PartitionIndex(partition),
    }
}

/// Until when a request may wait for its coordinators, all in all.
pub fn patience(context: &Context) -> Monotonic {
    context.broker.runtime().now() + PATIENCE
}

/// The coordinator will be there in a moment. Share consumers take this refusal for a failure: their
/// `poll` ends with it. So it is not told as long as one can wait.
pub(super) fn is_coming(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
    )
}

/// Asks the coordinator of a share group's place in a partition; once, or until it is there.
pub async fn ask(
    context: &Context,
    key: &Key,
    request: Request,
    until: Option<Monotonic>,
) -> Result<Reply, ErrorCode> {
    let broker = &context.broker;
    let rt = broker.runtime();
    let of = key.coordinator_key();
    loop {
        let asked = Asked::Share(request.clone());
        let told = broker.coordinate(Kind::ShareState, &of, asked, ANSWER_MAX);
        let code = match told.await {
            Ok(Answer::Share(reply)) => return Ok(reply),
            Ok(_) => unreachable!("a coordinator of share groups answers about them"),
            Err(error) => coordinator_code(error),
        };
        if !is_coming(code) || until.is_none_or(|until| rt.now() >= until) {
            return Err(code);
        }
        rt.sleep(PAUSE).await;
    }
}

/// Takes a request into its member's session. A member that may not read the group any more loses the session, and
/// others get its records.
pub(super) async fn enter(
    call: &Call,
    member: &Member,
    entry: &Entry<'_>,
) -> Result<ConnectionId, ErrorCode> {
    let shares = &call.context.shares;
    if let Err(denied) = call.rights().group(&member.0) {
        if shares.with(|shares| shares.is_own(member, call.peer)) {
            close(call, member).await;
        }
        return Err(denied.code());
    }
    let random = call.context.broker.runtime().random();
    shares.with(|shares| {
        if entry.epoch == OPEN && call.context.access.is_enforced() {
            shares.open_as(call.session.principal(), member, call.peer, random, entry)
        } else {
            shares.enter(member, call.peer, random, entry)
        }
    })
}

/// Whether the ACLs allow the topic, and the partition is there.
pub fn check(call: &Call, (topic, partition): Place) -> Result<(), ErrorCode> {
    call.rights().topic_id(topic)?;
    call.context.broker.image(|image| {
        let topic = image.topic(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let found = topic.partition(PartitionIndex(partition));
        found.map(drop).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    })
}

/// The end of a partition.
pub async fn end(call: &Call, place: Place) -> Result<Offset, ErrorCode> {
    let end = call.context.broker.end(partition_key(place)).await;
    end.map_err(|error| code(&error))
}

/// Where a share group begins in a partition.
pub(super) async fn start(
    call: &Call,
    place: Place,
    start: ShareStart,
) -> Result<Offset, ErrorCode> {
    let query = match start {
        ShareStart::Latest => OffsetQuery::Latest,
        ShareStart::Earliest => OffsetQuery::Earliest,
        ShareStart::Back(time) => {
            let back = i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
            let now = call.context.broker.steady_time();
            OffsetQuery::AtTime(TimestampMs(now.0.saturating_sub(back).max(0)))
        }
    };
    let found = find(call, place, query).await?;
    match found.0 {
        // Nothing is as young.
        ..0 => end(call, place).await,
        _ => Ok(found),
    }
}

async fn find(call: &Call, place: Place, query: OffsetQuery) -> Result<Offset, ErrorCode> {
    let part = OffsetPart {
        key: partition_key(place),
        leader_epoch: None,
        isolation: Isolation::Uncommitted,
        query,
    };
    let found = call.context.broker.list_offsets(vec![part]).await;
    match found.into_iter().next() {
        Some(Ok(found)) => Ok(found.offset),
        Some(Err(error)) => Err(code(&error)),
        None => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    }
}

pub(super) fn verdicts(batches: &Array<'_, AcknowledgementBatch<'_>>) -> Vec<Verdicts> {
    let batches = batches.iter();
    batches
        .map(|batch| Verdicts {
            first: Offset(batch.first_offset),
            last: Offset(batch.last_offset),
            types: batch.acknowledge_types.iter().collect(),
        })
        .collect()
}

/// A member's verdicts on records of one partition.
pub(super) async fn acknowledge(
    call: &Call,
    member: &Member,
    place: Place,
    batches: Vec<Verdicts>,
    until: Monotonic,
) -> ErrorCode {
    if let Err(code) = check(call, place) {
        return code;
    }
    let key = key(&member.0, place);
    let asked = Request::Acknowledge(Acknowledge {
        key: key.clone(),
        member: member.1.clone(),
        batches,
    });
    match ask(&call.context, &key, asked, Some(until)).await {
        // A lock that has gone with a leader or a coordinator is no mistake of the member. Kafka's leaders are both.
        Ok(Reply::Unknown) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        Ok(_) => ErrorCode::NONE,
        Err(code) => code,
    }
}

/// A member has closed its session: what it holds is free.
pub(super) async fn close(call: &Call, member: &Member) {
    let context = &call.context;
    let places = context
        .shares
        .with(|shares| shares.close(member, call.peer));
    for place in places {
        release(context, member, place, None).await;
    }
}

/// A connection has ended, and the sessions of its members with it.
pub(in super::super) async fn leave(context: &Context, peer: SocketAddr) {
    let left = context.shares.with(|shares| shares.leave(peer));
    let Some((connection, left)) = left else {
        return;
    };
    for (member, place) in left {
        release(context, &member, place, Some(connection)).await;
    }
}

/// If this fails, the locks end by themselves.
async fn release(
    context: &Context,
    member: &Member,
    place: Place,
    connection: Option<ConnectionId>,
) {
    let key = key(&member.0, place);
    let asked = Request::Release {
        key: key.clone(),
        member: member.1.clone(),
        connection,
    };
    let _ = ask(context, &key, asked, None).await;
}

/// What a share group obeys.
pub(super) fn settings(call: &Call, group: &str) -> ShareSettings {
    let broker = &call.context.broker;
    broker.image(|image| image.group_settings(group).share)
}

pub(super) fn millis(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}

/// Neighbouring partitions of one topic together.
pub(super) fn by_topic<T>(rows: Vec<(Place, T)>) -> Vec<(TopicId, Vec<(i32, T)>)> {
    let mut topics: Vec<(TopicId, Vec<(i32, T)>)> = Vec::new();
    for ((topic, partition), row) in rows {
        match topics.iter_mut().find(|(known, _)| *known == topic) {
            Some((_, rows)) => rows.push((partition, row)),
            None => topics.push((topic, vec![(partition, row)])),
        }
    }
    topics
}
