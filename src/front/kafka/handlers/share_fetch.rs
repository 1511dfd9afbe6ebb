//! ShareFetch: applies a member's acknowledgements, and then acquires records that no other member
//! holds.
//!
//! Closing a connection ends its share sessions, and releases the records that were acquired
//! through it.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{Monotonic, Offset};
use corelog_broker::{
    Error, FetchOptions, FetchPart, FetchRequest, FetchSource, FetchedPartition, Fetcher,
    Isolation, RecordMemory, UNRESERVED_RESPONSE_BYTES_MAX,
};
use corelog_cluster::ShareSettings;
use corelog_coordinator::shares::{
    AcquireLimitMode, AcquireParams, AcquiredRange, ConnectionId, NextOffsetParams,
    ShareStateReply, ShareStateRequest,
};
use corelog_rt::{Credit, timeout};
use corelog_wire::kafka::{
    AcquiredRecords, ErrorCode, Records, ShareFetchPartitionData, ShareFetchRequest,
    ShareFetchResponse, ShareFetchableTopicResponse,
};
use futures_lite::future::or;

use super::super::call::{KafkaCall, MalformedRequest};
use super::super::error::broker_error_code;
use super::super::share_sessions::{
    FINAL_EPOCH, INITIAL_EPOCH, ShareMemberKey, ShareSessionUpdate, TopicIdPartition,
};
use super::produce_response;
use super::share_batches::{batch_offset_ranges, select_acquired_batches};
use super::shares::{
    acknowledge, acknowledgements_from_wire, authorize_existing_partition, close_session,
    coordinator_deadline, group_by_topic, is_coordinator_pending, partition_key,
    resolve_start_offset, saturating_millis, send_share_request, share_partition_key,
    share_settings, update_session,
};
use crate::connection::{ClientSession, Reply};
use crate::operation::{TimeSlice, WaitLimit};

/// The upper limit for a request's `max_bytes`.
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// The upper limit for a request's `max_records`.
const RESPONSE_RECORDS_MAX: u32 = 2_000;
/// The longest time that a ShareFetch waits for records.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// How long a request waits for the memory of a large batch, if it has no other records. It waits
/// once, and clients time out after 30 s.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(15);
/// How often a waiting request checks for records that other members have released.
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum number of consecutive attempts to acquire records of one partition. An attempt may
/// find only markers, or records that another member has acquired first.
const ACQUIRE_ATTEMPTS_MAX: u32 = 8;

/// The result of a ShareFetch for one partition.
#[derive(Default)]
struct SharePartitionResult {
    /// The error code of the request's acknowledgements for this partition.
    acknowledge_error: ErrorCode,
    fetch_error: ErrorCode,
    /// The batches that contain the acquired records.
    records: Vec<Bytes>,
    /// The offset ranges that the member has acquired.
    acquired: Vec<AcquiredRange>,
}

/// The result of trying to acquire records of one partition.
enum AcquireOutcome {
    /// The member has acquired these offset ranges, which lie in these batches.
    Records(Vec<Bytes>, Vec<AcquiredRange>),
    /// The group has reached the end of the partition, which is at this offset.
    AtEnd(Offset),
    /// All available records are locked, or the group has reached its limit of locks.
    AllLocked,
    /// The next batch has this size, and no memory is free for it. It is not locked, so that other
    /// members can have it.
    LacksMemory(u64),
}

/// The result of looking for the memory of a partition's records.
enum Coverage {
    Covered,
    /// No memory is free, and the response has other records. The next one begins with another
    /// partition.
    ResponseFull,
    /// No memory is spare, so the read must be repeated with the lowered limit.
    ReadLess,
    /// No memory is free for the response's first batch, which has this size.
    Missing(u64),
}

/// The member that a ShareFetch acquires records for, and how much it may still acquire.
struct AcquireBudget<'a> {
    member: &'a ShareMemberKey,
    connection: ConnectionId,
    /// Whether the record limit is strict, or whole batches are acquired.
    mode: AcquireLimitMode,
    records_left: u32,
    bytes_left: u64,
    /// The size of the records that the response has so far.
    acquired_bytes: u64,
    /// The size of the records for which there is memory.
    covered_bytes: u64,
    /// The memory for the records, unless they are too few to need any.
    credit: Option<Credit>,
    settings: ShareSettings,
}

impl AcquireBudget<'_> {
    /// Whether the response has reached its limit of records or bytes.
    fn is_exhausted(&self) -> bool {
        self.records_left == 0 || self.bytes_left == 0
    }

    /// Returns the isolation level that the share group is configured with.
    fn isolation(&self) -> Isolation {
        if self.settings.read_committed { Isolation::Committed } else { Isolation::Uncommitted }
    }

    /// Reserves the memory for `bytes` more of records, if that needs no wait.
    fn cover(&mut self, session: &ClientSession, bytes: u64) -> Coverage {
        let total_bytes = self.acquired_bytes + bytes;
        if total_bytes <= self.covered_bytes {
            return Coverage::Covered;
        }

        // Unless the read was limited to the covered size, it may consist of small batches.
        let unused_bytes = self.covered_bytes - self.acquired_bytes;
        let can_shrink = self.bytes_left > unused_bytes;
        let credit = if can_shrink {
            session.try_reserve_spare(total_bytes)
        } else {
            session.try_reserve(total_bytes)
        };
        if credit.is_some() {
            self.credit = credit;
            self.covered_bytes = total_bytes;
            return Coverage::Covered;
        }

        if self.acquired_bytes > 0 {
            self.bytes_left = 0;
            Coverage::ResponseFull
        } else if can_shrink {
            self.bytes_left = unused_bytes;
            Coverage::ReadLess
        } else {
            Coverage::Missing(bytes)
        }
    }

    /// Waits for the memory of the response's first records, and limits the response to them.
    /// Returns false if that takes too long.
    async fn wait_for_memory(&mut self, call: &KafkaCall, bytes: u64) -> bool {
        self.release_memory();
        let rt = call.context.broker.runtime();
        let Ok(credit) = timeout(rt, MEMORY_WAIT_MAX, call.session.reserve(bytes)).await else {
            return false;
        };

        self.credit = Some(credit);
        self.covered_bytes = bytes;
        self.bytes_left = self.bytes_left.min(bytes);
        true
    }

    /// Releases the memory of a response that has no records.
    fn release_memory(&mut self) {
        self.credit = None;
        self.covered_bytes = UNRESERVED_RESPONSE_BYTES_MAX;
    }

    /// Selects the batches that contain the acquired records, and deducts them from the budget.
    fn deduct_acquired(
        &mut self,
        batches: &[Bytes],
        acquired: Vec<AcquiredRange>,
    ) -> AcquireOutcome {
        let count: i64 = acquired.iter().map(|range| range.last.0 - range.first.0 + 1).sum();
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let records = select_acquired_batches(batches, &acquired);
        let bytes: u64 = records.iter().map(|chunk| chunk.len() as u64).sum();

        self.records_left = self.records_left.saturating_sub(count);
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        self.acquired_bytes += bytes;
        AcquireOutcome::Records(records, acquired)
    }
}

/// Handles ShareFetch: updates the session, applies the acknowledgements, and acquires records.
pub(in super::super) async fn handle(call: &mut KafkaCall) -> Result<Reply, MalformedRequest> {
    let frame = call.frame_memory.take(call.session.pools());
    let request = ShareFetchRequest::decode(call.version, call.body())?;
    let error_response = |error_code: ErrorCode| ShareFetchResponse {
        error_code,
        error_message: error_code.name(),
        ..Default::default()
    };

    let listed_count = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    let Ok(wait_limit) = WaitLimit::reserve(frame, listed_count, call.session.pools()).await else {
        return Ok(call.reply(&error_response(ErrorCode::INVALID_REQUEST)));
    };

    let (Some(group), Some(member)) = (request.group_id, request.member_id) else {
        return Ok(call.reply(&error_response(ErrorCode::INVALID_REQUEST)));
    };

    let member = (group.to_owned(), member.to_owned());
    let epoch = request.share_session_epoch;
    let has_acknowledgements = request.topics.iter().any(|topic| {
        topic.partitions.iter().any(|partition| !partition.acknowledgement_batches.is_empty())
    });
    // A member can't have acquired records before it has a session.
    if epoch == INITIAL_EPOCH && has_acknowledgements {
        return Ok(call.reply(&error_response(ErrorCode::INVALID_REQUEST)));
    }

    let (added, forgotten) = added_and_forgotten(&request);
    let update = ShareSessionUpdate { epoch, added: &added, forgotten: &forgotten };
    let connection = match update_session(call, &member, &update).await {
        Ok(connection) => connection,
        Err(code) => return Ok(call.reply(&error_response(code))),
    };

    let deadline = coordinator_deadline(&call.context);
    let settings = share_settings(call, group);
    let mut results = acknowledge_all(call, &request, &member, deadline).await;

    let mut credit = None;
    if epoch == FINAL_EPOCH {
        close_session(call, &member).await;
    } else if !request.is_renew_ack {
        let mut budget = AcquireBudget::from_request(&request, &member, connection, settings);
        budget.bytes_left = budget.bytes_left.min(call.session.account().fetch_bytes_max());

        let mut kept = call.session.fetcher().take(&call.context.broker);
        let fetcher = &mut kept.fetcher;
        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
        let wait = wait.min(wait_limit.wait_max);
        // A member that has gone would lock records until its session is closed.
        let disconnected = async {
            call.session.disconnect().wait().await;
        };
        let acquire = acquire_or_wait(call, fetcher, &mut budget, wait, &mut results);
        or(disconnected, acquire).await;

        credit = budget.credit;
        call.session.fetcher().keep(kept, &call.session.pools().streams);
    }

    let reply = build_response(call, results, settings.record_lock_duration);
    Ok(match credit {
        Some(credit) => reply.holding(credit),
        None => reply,
    })
}

/// Applies the request's acknowledgements, and returns a result for each partition that has some.
async fn acknowledge_all(
    call: &KafkaCall,
    request: &ShareFetchRequest<'_>,
    member: &ShareMemberKey,
    deadline: Monotonic,
) -> Vec<(TopicIdPartition, SharePartitionResult)> {
    let mut results = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            let key = (topic.topic_id, partition.partition_index);
            let batches = acknowledgements_from_wire(&partition.acknowledgement_batches);
            if !batches.is_empty() {
                let result = SharePartitionResult {
                    acknowledge_error: acknowledge(call, member, key, batches, deadline).await,
                    ..SharePartitionResult::default()
                };
                results.push((key, result));
            }
        }
    }
    results
}

/// Returns the partitions that the request adds to its session, and those that it removes.
fn added_and_forgotten(
    request: &ShareFetchRequest<'_>,
) -> (Vec<TopicIdPartition>, Vec<TopicIdPartition>) {
    let mut added = Vec::new();
    for topic in request.topics.iter() {
        for partition in topic.partitions.iter() {
            added.push((topic.topic_id, partition.partition_index));
        }
    }

    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data.iter() {
        for index in topic.partitions.iter() {
            forgotten.push((topic.topic_id, index));
        }
    }

    (added, forgotten)
}

impl<'a> AcquireBudget<'a> {
    /// Takes the limits from the request, capped at [`RESPONSE_RECORDS_MAX`] and
    /// [`RESPONSE_BYTES_MAX`].
    fn from_request(
        request: &ShareFetchRequest<'_>,
        member: &'a ShareMemberKey,
        connection: ConnectionId,
        settings: ShareSettings,
    ) -> Self {
        Self {
            settings,
            member,
            connection,
            mode: match request.share_acquire_mode {
                1 => AcquireLimitMode::Records,
                _ => AcquireLimitMode::Batches,
            },
            records_left: u32::try_from(request.max_records).unwrap_or(0).min(RESPONSE_RECORDS_MAX),
            bytes_left: u64::try_from(request.max_bytes).unwrap_or(0).min(RESPONSE_BYTES_MAX),
            acquired_bytes: 0,
            covered_bytes: UNRESERVED_RESPONSE_BYTES_MAX,
            credit: None,
        }
    }
}

/// Tries all partitions of the session repeatedly, until one has records or an error, or the wait
/// ends. Adds the outcomes to `results`.
async fn acquire_or_wait(
    call: &KafkaCall,
    fetcher: &mut Fetcher,
    budget: &mut AcquireBudget<'_>,
    wait: Duration,
    results: &mut Vec<(TopicIdPartition, SharePartitionResult)>,
) {
    // A member that only acknowledges requests 0 bytes, and gets its response at once.
    if budget.is_exhausted() {
        return;
    }

    let rt = call.context.broker.runtime();
    let deadline = rt.now() + wait.min(WAIT_MAX);
    let mut may_wait_for_memory = true;

    // The ACLs may change during the wait.
    while call.authorizer().authorize_group(&budget.member.0).is_ok() {
        let mut ends = Vec::new();
        let mut has_result = false;
        let mut missing_bytes = None;
        let shares = &call.context.share_sessions;
        let partitions = shares.with(|shares| shares.rotate_partitions(budget.member));
        // A request that doesn't wait must see all that was acknowledged before it.
        let watching_fetcher = if wait.is_zero() { None } else { Some(&*fetcher) };

        // A coordinator on this core replies at once, so waiting for it doesn't yield.
        let mut time_slice = TimeSlice::begin(rt);
        for partition in partitions {
            time_slice.yield_if_expired(rt).await;
            if budget.is_exhausted() {
                break;
            }
            match acquire_from_partition(call, partition, watching_fetcher, budget).await {
                Ok(AcquireOutcome::Records(records, acquired)) => {
                    has_result = true;
                    let result = find_or_insert_result(results, partition);
                    result.records = records;
                    result.acquired = acquired;
                }
                Ok(AcquireOutcome::AtEnd(end)) => ends.push((partition, end)),
                Ok(AcquireOutcome::AllLocked) => {}
                Ok(AcquireOutcome::LacksMemory(bytes)) => missing_bytes = Some(bytes),
                // The coordinator will be ready for a later round or request.
                Err(code) if is_coordinator_pending(code) => {}
                Err(code) => {
                    has_result = true;
                    find_or_insert_result(results, partition).fetch_error = code;
                }
            }
        }

        if has_result {
            return;
        }
        if let Some(bytes) = missing_bytes
            && std::mem::take(&mut may_wait_for_memory)
            && budget.wait_for_memory(call, bytes).await
        {
            continue;
        }
        if rt.now() >= deadline {
            return;
        }

        // Other members have acquired the records for which this memory was reserved.
        budget.release_memory();
        wait_for_records(call, fetcher, &ends, budget.isolation(), deadline).await;
    }
}

/// Returns a partition's entry in `results`, and adds an empty one if there is none.
fn find_or_insert_result(
    results: &mut Vec<(TopicIdPartition, SharePartitionResult)>,
    partition: TopicIdPartition,
) -> &mut SharePartitionResult {
    let index = match results.iter().position(|(existing, _)| *existing == partition) {
        Some(index) => index,
        None => {
            results.push((partition, SharePartitionResult::default()));
            results.len() - 1
        }
    };

    &mut results[index].1
}

/// Waits until a partition has records beyond its offset in `ends`, for at most
/// [`RELEASE_POLL_INTERVAL`] and not beyond `deadline`.
async fn wait_for_records(
    call: &KafkaCall,
    fetcher: &mut Fetcher,
    ends: &[(TopicIdPartition, Offset)],
    isolation: Isolation,
    deadline: Monotonic,
) {
    let broker = &call.context.broker;
    let rt = broker.runtime();
    let wait_max = deadline.since(rt.now()).min(RELEASE_POLL_INTERVAL);
    if ends.is_empty() {
        return rt.sleep(wait_max).await;
    }

    let parts = ends.iter().map(|(partition, offset)| fetch_part(*partition, *offset, 1));
    let options = FetchOptions {
        source: FetchSource::Leader,
        isolation,
        wait_max,
        bytes_min: 1,
        bytes_max: 1,
        soft_bytes_max: u64::MAX,
    };

    let wait_end = rt.now() + wait_max;
    fetcher.assign(parts.map(Ok));
    fetcher.fetch(options, None, pending()).await;
    let fetched = fetcher.take_all();

    // The fetch may have returned early with an error. Sleep, so that the caller doesn't spin.
    let has_records = fetched.iter().flatten().any(|partition| !partition.batches.is_empty());
    if !has_records {
        rt.sleep(wait_end.since(rt.now())).await;
    }
}

/// Tries to acquire records of one partition: gets the next available offset from the coordinator,
/// reads from there, and requests the locks. The read is skipped if `fetcher` knows that there are
/// no records.
async fn acquire_from_partition(
    call: &KafkaCall,
    partition: TopicIdPartition,
    fetcher: Option<&Fetcher>,
    budget: &mut AcquireBudget<'_>,
) -> Result<AcquireOutcome, ErrorCode> {
    authorize_existing_partition(call, partition)?;

    let context = &call.context;
    let member = budget.member;
    let key = share_partition_key(&member.0, partition);
    let mut log_start = Offset(0);

    for _ in 0..ACQUIRE_ATTEMPTS_MAX {
        let next = ShareStateRequest::NextOffset(NextOffsetParams { key: key.clone(), log_start });
        let offset = match send_share_request(context, &key, next, None).await? {
            ShareStateReply::NextOffset(Some(offset)) => offset,
            ShareStateReply::NextOffset(None) => return Ok(AcquireOutcome::AllLocked),
            // The group has no state in this partition yet.
            _ => {
                initialize_start_offset(call, partition, budget).await?;
                continue;
            }
        };

        let part = fetch_part(partition, offset, budget.bytes_left);
        if fetcher.is_some_and(|fetcher| fetcher.is_at_end(part, budget.isolation())) {
            return Ok(AcquireOutcome::AtEnd(offset));
        }

        let fetched = match read_partition(call, part, budget.isolation()).await {
            Ok(fetched) => fetched,
            // The records have been deleted. The next attempt reports the log start to the
            // coordinator.
            Err(Error::OffsetOutOfRange { start, .. }) if offset < start => {
                log_start = start;
                continue;
            }
            // The group's position is beyond the end of the log.
            Err(Error::OffsetOutOfRange { end, .. }) => {
                let truncation =
                    ShareStateRequest::Truncate { key: key.clone(), read: offset, end };
                send_share_request(context, &key, truncation, None).await?;
                continue;
            }
            Err(error) => return Err(broker_error_code(&error)),
        };
        if fetched.batches.is_empty() {
            return Ok(AcquireOutcome::AtEnd(offset));
        }

        match budget.cover(&call.session, fetched.bytes()) {
            Coverage::Covered => {}
            Coverage::ResponseFull => break,
            Coverage::ReadLess => continue,
            Coverage::Missing(bytes) => return Ok(AcquireOutcome::LacksMemory(bytes)),
        }

        let acquired = request_locks(call, partition, offset, &fetched, budget).await?;
        if !acquired.is_empty() {
            return Ok(budget.deduct_acquired(&fetched.batches, acquired));
        }
    }

    Ok(AcquireOutcome::AllLocked)
}

/// Requests the locks of the fetched records from `offset` on, and returns those that the member
/// has got.
async fn request_locks(
    call: &KafkaCall,
    partition: TopicIdPartition,
    offset: Offset,
    fetched: &FetchedPartition,
    budget: &AcquireBudget<'_>,
) -> Result<Vec<AcquiredRange>, ErrorCode> {
    let member = budget.member;
    let key = share_partition_key(&member.0, partition);

    // Record the acquisition first, because the connection may close before the reply arrives.
    let shares = &call.context.share_sessions;
    shares.with(|shares| shares.record_acquisition(member, call.peer, partition));

    let acquire = ShareStateRequest::Acquire(AcquireParams {
        key: key.clone(),
        member: member.1.clone(),
        connection: budget.connection,
        from: offset,
        batches: batch_offset_ranges(fetched),
        records_max: budget.records_left,
        mode: budget.mode,
    });
    match send_share_request(&call.context, &key, acquire, None).await? {
        ShareStateReply::Acquired(acquired) => Ok(acquired),
        _ => Ok(Vec::new()),
    }
}

/// Stores the offset at which the group starts in a partition.
///
/// That offset is permanent, and the group's settings may have changed a moment ago. So the
/// metadata is confirmed first.
async fn initialize_start_offset(
    call: &KafkaCall,
    partition: TopicIdPartition,
    budget: &mut AcquireBudget<'_>,
) -> Result<(), ErrorCode> {
    if !call.context.broker.confirm_metadata().await {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }

    let group = &budget.member.0;
    budget.settings = share_settings(call, group);

    let key = share_partition_key(group, partition);
    let initialize = ShareStateRequest::Initialize {
        key: key.clone(),
        start: resolve_start_offset(call, partition, budget.settings.offset_reset).await?,
    };
    send_share_request(&call.context, &key, initialize, None).await?;
    Ok(())
}

/// Returns the broker's form of a read from `offset`.
fn fetch_part(partition: TopicIdPartition, offset: Offset, bytes_max: u64) -> FetchPart {
    FetchPart { key: partition_key(partition), offset, leader_epoch: None, bytes_max }
}

/// Reads one partition, without waiting.
async fn read_partition(
    call: &KafkaCall,
    part: FetchPart,
    isolation: Isolation,
) -> Result<FetchedPartition, Error> {
    let request = FetchRequest {
        source: FetchSource::Leader,
        wait_max: Duration::ZERO,
        bytes_min: 0,
        bytes_max: part.bytes_max,
        isolation,
        parts: vec![part],
    };
    let fetched = call.context.broker.fetch(request).await;
    fetched.into_iter().next().unwrap_or(Err(Error::Stopping))
}

/// Builds the ShareFetch response, and counts its records in the metrics.
fn build_response(
    call: &KafkaCall,
    results: Vec<(TopicIdPartition, SharePartitionResult)>,
    lock_timeout: Duration,
) -> Reply {
    // NOT_LEADER_OR_FOLLOWER comes with the current leader (KIP-951).
    let leader = |partition: TopicIdPartition, result: &SharePartitionResult| {
        if result.fetch_error != ErrorCode::NOT_LEADER_OR_FOLLOWER {
            return None;
        }
        Some(call.context.broker.route(partition_key(partition)).leadership)
    };
    let leaders = results.iter().filter_map(|(key, result)| leader(*key, result)?.leader);
    let endpoints = call.context.endpoints_of(leaders);

    for (partition, result) in &results {
        let broker = &call.context.broker;
        broker.count_delivered(partition_key(*partition), &result.records);
    }

    let topics = group_by_topic(results);
    let responses = topics.iter().map(|(topic_id, partitions)| ShareFetchableTopicResponse {
        topic_id: *topic_id,
        partitions: partitions
            .iter()
            .map(|(index, result)| ShareFetchPartitionData {
                current_leader: leader((*topic_id, *index), result)
                    .map(produce_response::leader_hint)
                    .unwrap_or_default(),
                ..build_partition_data(*index, result)
            })
            .collect(),
    });

    call.reply(&ShareFetchResponse {
        acquisition_lock_timeout_ms: saturating_millis(lock_timeout),
        responses: responses.collect(),
        node_endpoints: endpoints.iter().map(|endpoint| endpoint.to_wire()).collect(),
        ..Default::default()
    })
}

/// Builds one partition of the ShareFetch response, without the leader hint.
fn build_partition_data(index: i32, result: &SharePartitionResult) -> ShareFetchPartitionData<'_> {
    let acquired = result.acquired.iter().map(|range| AcquiredRecords {
        first_offset: range.first.0,
        last_offset: range.last.0,
        delivery_count: range.delivery_count,
    });

    ShareFetchPartitionData {
        partition_index: index,
        error_code: result.fetch_error,
        error_message: match result.fetch_error {
            ErrorCode::NONE => None,
            code => code.name(),
        },
        acknowledge_error_code: result.acknowledge_error,
        records: if result.records.is_empty() {
            Records::EMPTY
        } else {
            result.records.clone().into()
        },
        acquired_records: acquired.collect(),
        ..Default::default()
    }
}
