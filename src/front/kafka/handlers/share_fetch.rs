//! ShareFetch: applies a member's acknowledgements, and then acquires records that no other member
//! holds.

use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, Offset};
use corelog_broker::{Error, FetchPart, FetchRequest, Fetched, Isolation, Source};
use corelog_cluster::ShareSettings;
use corelog_coordinator::shares::{
    Acquire, Acquired, ConnectionId, Mode, Next, Reply as ShareReply, Request,
};
use corelog_wire::kafka::{
    AcquiredRecords, ErrorCode, Records, ShareFetchPartitionData, ShareFetchRequest,
    ShareFetchResponse, ShareFetchableTopicResponse,
};

use super::super::call::{Call, Malformed};
use super::super::error::code;
use super::super::share_sessions::{CLOSE, Entry, Member, OPEN, Place};
use super::produce_response;
use super::share_batches::{given, spans};
use super::shares::{
    acknowledge, ask, by_topic, check, close, enter, is_coming, key, millis, partition_key,
    patience, settings, start, verdicts,
};
use crate::connection::Reply;

/// The upper limit for a request's `max_bytes`.
const BYTES_MAX/*>RESPONSE_BYTES_MAX*/: u64 = 1 << 20;
/// The upper limit for a request's `max_records`.
const RECORDS_MAX/*>RESPONSE_RECORDS_MAX*/: u32 = 2_000;
/// The longest time that a ShareFetch waits for records.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How often a waiting request checks for records that other members have released.
const LOOK/*>RELEASE_POLL_INTERVAL*/: Duration = Duration::from_millis(200);
/// The maximum number of consecutive attempts to acquire records of one partition. An attempt may
/// find only markers, or records that another member has acquired first.
const LOOKS_MAX/*>ACQUIRE_ATTEMPTS_MAX*/: u32 = 8;

/// The result of a ShareFetch for one partition.
#[derive(Default)]
struct Row/*>SharePartitionResult*/ {
    /// The error code of the request's acknowledgements for this partition.
    acknowledged/*>acknowledge_error*/: ErrorCode,
    code/*>fetch_error*/: ErrorCode,
    /// The batches that contain the acquired records.
    records: Vec<Bytes>,
    /// The offset ranges that the member has acquired.
    acquired: Vec<Acquired>,
}

/// The result of trying to acquire records of one partition.
enum Found/*>AcquireOutcome*/ {
    /// The member has acquired these offset ranges, which lie in these batches.
    Records(Vec<Bytes>, Vec<Acquired>),
    /// The group has reached the end of the partition, which is at this offset.
    Nothing/*>AtEnd*/(Offset),
    /// All available records are locked, or the group has reached its limit of locks.
    Held/*>AllLocked*/,
}

/// The member that a ShareFetch acquires records for, and how much it may still acquire.
struct Wanted/*>AcquireBudget*/<'a> {
    member: &'a Member,
    connection: ConnectionId,
    /// Whether the record limit is strict, or whole batches are acquired.
    mode: Mode,
    records_left: u32,
    bytes_left: u64,
    settings: ShareSettings,
}

impl Wanted<'_> {
    /// Whether the response has reached its limit of records or bytes.
    fn is_spent/*>is_exhausted*/(&self) -> bool {
        self.records_left == 0 || self.bytes_left == 0
    }

    /// Returns the isolation level that the share group is configured with.
    fn isolation(&self) -> Isolation {
        if self.settings.committed {
            Isolation::Committed
        } else {
            Isolation::Uncommitted
        }
    }

    /// Selects the batches that contain the acquired records, and deducts them from the budget.
    fn take/*>deduct_acquired*/(&mut self, batches: &[Bytes], acquired: Vec<Acquired>) -> Found {
        let count = acquired.iter().map(|range| range.last.0 - range.first.0 + 1);
        let count = u32::try_from(count.sum::<i64>()).unwrap_or(u32::MAX);
        let records = given(batches, &acquired);
        let bytes = records.iter().map(|records| records.len() as u64);
        self.records_left = self.records_left.saturating_sub(count);
        self.bytes_left = self.bytes_left.saturating_sub(bytes.sum());
        Found::Records(records, acquired)
    }
}

/// Handles ShareFetch: updates the session, applies the acknowledgements, and acquires records.
pub(in super::super) async fn handle(call: &Call) -> Result<Reply, Malformed> {
    let request = ShareFetchRequest::decode(call.version, call.body())?;
    let error_response = |error_code: ErrorCode| ShareFetchResponse {
        error_code,
        error_message: error_code.name(),
        ..Default::default()
    };
    let (Some(group), Some(member)) = (request.group_id, request.member_id) else {
        return Ok(call.reply(&error_response(ErrorCode::INVALID_REQUEST)));
    };
    let member = (group.to_owned(), member.to_owned());
    let epoch = request.share_session_epoch;
    let (added, forgotten) = named(&request);
    let has_acknowledgements = request.topics.iter().any(|topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| !partition.acknowledgement_batches.is_empty())
    });
    let update = Entry {
        epoch,
        adds: &added,
        forgets: &forgotten,
    };
    let session_result = if epoch == OPEN && has_acknowledgements {
        // A member can't have acquired records before it has a session.
        Err(ErrorCode::INVALID_REQUEST)
    } else {
        enter(call, &member, &update).await
    };
    let connection = match session_result {
        Ok(connection) => connection,
        Err(code) => return Ok(call.reply(&error_response(code))),
    };
    let deadline = patience(&call.context);
    let settings = settings(call, group);
    let mut results: Vec<(Place, Row)> = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            let key = (topic.topic_id, partition.partition_index);
            let batches = verdicts(&partition.acknowledgement_batches);
            if !batches.is_empty() {
                let acknowledged = acknowledge(call, &member, key, batches, deadline).await;
                let result = Row {
                    acknowledged,
                    ..Row::default()
                };
                results.push((key, result));
            }
        }
    }
    if epoch == CLOSE {
        close(call, &member).await;
    } else if !request.is_renew_ack {
        let mut budget = Wanted::of(&request, &member, connection, settings);
        budget.bytes_left = budget
            .bytes_left
            .min(call.session.account().fetch_bytes_max());
        fetch(call, budget, request.max_wait_ms, &mut results).await;
    }
    let bytes = results
        .iter()
        .flat_map(|(_, result)| &result.records)
        .map(|r| r.len() as u64);
    let credit = call.session.pools().take_work(bytes.sum()).await;
    Ok(answer(call, results, settings.lock).holding(credit))
}

/// Returns the partitions that the request adds to its session, and those that it removes.
fn named/*>added_and_forgotten*/(request: &ShareFetchRequest<'_>) -> (Vec<Place>, Vec<Place>) {
    let topics = request.topics.iter();
    let added = topics.flat_map(|topic| {
        let partitions = topic.partitions.iter().map(|p| p.partition_index);
        let keys = partitions.map(move |index| (topic.topic_id, index));
        keys.collect::<Vec<_>>()
    });
    let topics = request.forgotten_topics_data.iter();
    let forgotten = topics.flat_map(|topic| {
        let keys = topic.partitions.iter().map(|index| (topic.topic_id, index));
        keys.collect::<Vec<_>>()
    });
    (added.collect(), forgotten.collect())
}

impl<'a> Wanted<'a> {
    /// Takes the limits from the request, capped at [`RECORDS_MAX`] and [`BYTES_MAX`].
    fn of/*>from_request*/(
        request: &ShareFetchRequest<'_>,
        member: &'a Member,
        connection: ConnectionId,
        settings: ShareSettings,
    ) -> Self {
        Self {
            settings,
            member,
            connection,
            mode: match request.share_acquire_mode {
                1 => Mode::Records,
                _ => Mode::Batches,
            },
            records_left: u32::try_from(request.max_records)
                .unwrap_or(0)
                .min(RECORDS_MAX),
            bytes_left: u64::try_from(request.max_bytes).unwrap_or(0).min(BYTES_MAX),
        }
    }
}

/// Tries all partitions of the session repeatedly, until one has records or an error, or the wait
/// ends. Adds the outcomes to `results`.
async fn fetch/*>acquire_or_wait*/(
    call: &Call,
    mut budget: Wanted<'_>,
    max_wait_ms: i32,
    results: &mut Vec<(Place, Row)>,
) {
    // A member that only acknowledges requests 0 bytes, and gets its response at once.
    if budget.is_spent() {
        return;
    }
    let rt = call.context.broker.runtime();
    let wait = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
    let deadline = rt.now() + wait.min(WAIT_MAX);
    // The ACLs may change during the wait.
    while call.rights().group(&budget.member.0).is_ok() {
        let mut ends = Vec::new();
        let mut has_result = false;
        let shares = &call.context.shares;
        let partitions = shares.with(|shares| shares.places(budget.member));
        for partition in partitions {
            if budget.is_spent() {
                break;
            }
            match look(call, partition, &mut budget).await {
                Ok(Found::Records(records, acquired)) => {
                    has_result = true;
                    let result = row(results, partition);
                    result.records = records;
                    result.acquired = acquired;
                }
                Ok(Found::Nothing(end)) => ends.push((partition, end)),
                Ok(Found::Held) => {}
                // The coordinator will be ready for a later round or request.
                Err(code) if is_coming(code) => {}
                Err(code) => {
                    has_result = true;
                    row(results, partition).code = code;
                }
            }
        }
        if has_result || rt.now() >= deadline {
            return;
        }
        pause(call, &ends, budget.isolation(), deadline).await;
    }
}

/// Returns a partition's entry in `results`, and adds an empty one if there is none.
fn row/*>find_or_insert_result*/(results: &mut Vec<(Place, Row)>, partition: Place) -> &mut Row {
    let index = match results.iter().position(|(existing, _)| *existing == partition) {
        Some(index) => index,
        None => {
            results.push((partition, Row::default()));
            results.len() - 1
        }
    };
    &mut results[index].1
}

/// Waits until a partition has records beyond its offset in `ends`, for at most [`LOOK`] and not
/// beyond `deadline`.
async fn pause/*>wait_for_records*/(call: &Call, ends: &[(Place, Offset)], isolation: Isolation, deadline: Monotonic) {
    let broker = &call.context.broker;
    let rt = broker.runtime();
    let wait_max = deadline.since(rt.now()).min(LOOK);
    if ends.is_empty() {
        return rt.sleep(wait_max).await;
    }
    let parts = ends.iter().map(|(partition, offset)| FetchPart {
        key: partition_key(*partition),
        offset: *offset,
        leader_epoch: None,
        bytes_max: 1,
    });
    let request = FetchRequest {
        source: Source::Leader,
        wait_max,
        bytes_min: 1,
        bytes_max: 1,
        isolation,
        parts: parts.collect(),
    };
    let wait_end = rt.now() + wait_max;
    let fetched = broker.fetch(request).await;
    let has_records =
        |part: &Result<Fetched, Error>| part.as_ref().is_ok_and(|f| !f.batches.is_empty());
    // The fetch may have returned early with an error. Sleep, so that the caller doesn't spin.
    if !fetched.iter().any(has_records) {
        rt.sleep(wait_end.since(rt.now())).await;
    }
}

/// Tries to acquire records of one partition: gets the next available offset from the coordinator,
/// reads from there, and requests the locks.
async fn look/*>acquire_from_partition*/(call: &Call, partition: Place, budget: &mut Wanted<'_>) -> Result<Found, ErrorCode> {
    check(call, partition)?;
    let context = &call.context;
    let member = budget.member;
    let key = key(&member.0, partition);
    let mut log_start = Offset(0);
    for _ in 0..LOOKS_MAX {
        let next = Request::Next(Next {
            key: key.clone(),
            log_start,
        });
        let offset = match ask(context, &key, next, None).await? {
            ShareReply::Next(Some(offset)) => offset,
            ShareReply::Next(None) => return Ok(Found::Held),
            // The group has no state in this partition yet.
            _ => {
                begin(call, partition, budget).await?;
                continue;
            }
        };
        let fetched = match read(call, partition, offset, budget).await {
            Ok(fetched) => fetched,
            // The records have been deleted. The next attempt reports the log start to the
            // coordinator.
            Err(Error::OffsetOutOfRange { start, .. }) if offset < start => {
                log_start = start;
                continue;
            }
            // The group's position is beyond the end of the log.
            Err(Error::OffsetOutOfRange { end, .. }) => {
                let truncation = Request::Cut {
                    key: key.clone(),
                    read: offset,
                    end,
                };
                ask(context, &key, truncation, None).await?;
                continue;
            }
            Err(error) => return Err(code(&error)),
        };
        if fetched.batches.is_empty() {
            return Ok(Found::Nothing(offset));
        }
        // Record the acquisition first, because the connection may close before the reply arrives.
        let shares = &context.shares;
        shares.with(|shares| shares.hold(member, call.peer, partition));
        let acquire = Request::Acquire(Acquire {
            key: key.clone(),
            member: member.1.clone(),
            connection: budget.connection,
            from: offset,
            batches: spans(&fetched),
            records_max: budget.records_left,
            mode: budget.mode,
        });
        if let ShareReply::Acquired(acquired) = ask(context, &key, acquire, None).await?
            && !acquired.is_empty()
        {
            return Ok(budget.take(&fetched.batches, acquired));
        }
    }
    Ok(Found::Held)
}

/// Stores the offset at which the group starts in a partition.
///
/// That offset is permanent, and the group's settings may have changed a moment ago. So the
/// metadata is confirmed first.
async fn begin/*>initialize_start_offset*/(call: &Call, partition: Place, budget: &mut Wanted<'_>) -> Result<(), ErrorCode> {
    if !call.context.broker.confirm_metadata().await {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let group = &budget.member.0;
    budget.settings = settings(call, group);
    let key = key(group, partition);
    let begin = Request::Begin {
        key: key.clone(),
        start: start(call, partition, budget.settings.start).await?,
    };
    ask(&call.context, &key, begin, None).await.map(drop)
}

/// Reads a partition from `offset` up to the remaining byte budget, without waiting.
async fn read/*>read_partition*/(
    call: &Call,
    partition: Place,
    offset: Offset,
    budget: &Wanted<'_>,
) -> Result<Fetched, Error> {
    let bytes_max = budget.bytes_left;
    let part = FetchPart {
        key: partition_key(partition),
        offset,
        leader_epoch: None,
        bytes_max,
    };
    let request = FetchRequest {
        source: Source::Leader,
        wait_max: Duration::ZERO,
        bytes_min: 0,
        bytes_max,
        isolation: budget.isolation(),
        parts: vec![part],
    };
    let fetched = call.context.broker.fetch(request).await;
    fetched.into_iter().next().unwrap_or(Err(Error::Stopping))
}

/// Builds the ShareFetch response, and counts its records in the metrics.
fn answer/*>build_response*/(call: &Call, results: Vec<(Place, Row)>, lock_timeout: Duration) -> Reply {
    // NOT_LEADER_OR_FOLLOWER comes with the current leader (KIP-951).
    let leader = |partition: Place, result: &Row| {
        let has_moved = result.code == ErrorCode::NOT_LEADER_OR_FOLLOWER;
        let route = has_moved.then(|| call.context.broker.route(partition_key(partition)));
        route.map(|route| route.leadership)
    };
    let leaders = results.iter().filter_map(|(key, result)| leader(*key, result)?.leader);
    let endpoints = call.context.endpoints_of(leaders);
    for (partition, result) in &results {
        let broker = &call.context.broker;
        broker.count_delivered(partition_key(*partition), &result.records);
    }
    let topics = by_topic(results);
    let responses = topics
        .iter()
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse {
            topic_id: *topic_id,
            partitions: partitions
                .iter()
                .map(|(index, result)| ShareFetchPartitionData {
                    current_leader: leader((*topic_id, *index), result)
                        .map(produce_response::leader_hint)
                        .unwrap_or_default(),
                    ..data(*index, result)
                })
                .collect(),
        });
    call.reply(&ShareFetchResponse {
        acquisition_lock_timeout_ms: millis(lock_timeout),
        responses: responses.collect(),
        node_endpoints: endpoints.iter().map(|endpoint| endpoint.to_wire()).collect(),
        ..Default::default()
    })
}

/// Builds one partition of the ShareFetch response, without the leader hint.
fn data/*>build_partition_data*/(index: i32, result: &Row) -> ShareFetchPartitionData<'_> {
    let acquired = result.acquired.iter().map(|acquired| AcquiredRecords {
        first_offset: acquired.first.0,
        last_offset: acquired.last.0,
        delivery_count: acquired.count,
    });
    ShareFetchPartitionData {
        partition_index: index,
        error_code: result.code,
        error_message: result.code.name().filter(|_| !result.code.is_none()),
        acknowledge_error_code: result.acknowledged,
        records: if result.records.is_empty() {
            Records::EMPTY
        } else {
            result.records.clone().into()
        },
        acquired_records: acquired.collect(),
        ..Default::default()
    }
}
