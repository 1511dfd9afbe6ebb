//! Fetch: returns the records of all requested partitions, or of those in a session that have
//! changed.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Principal, TopicId};
use corelog_broker::{
    Error, FetchPart, FetchSource, FetchedPartition, Isolation, Outcomes, PartitionKey,
};
use corelog_record::{Codec, iter_batches};
use corelog_rt::Credit;
use corelog_wire::kafka::{
    self, AbortedTransaction, Array, ErrorCode, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, PartitionData, Records,
};
use futures_lite::future::or;

use super::super::call::{KafkaCall, MalformedRequest};
use super::super::context::KafkaContext;
use super::super::error::{broker_error_code, session_error_code};
use super::super::fetch_sessions::{
    FetchSessionPlan, FetchSessionRequest, PartitionFetchParams, ReportedOffsets,
    SessionPartitionKey, SessionTopic,
};
use super::nearest_replica::{ReplicaRedirect, find_redirects, keep_tiered_reads_at_leader};
use super::produce_response::{leader_hint, leader_hint_from_error};
use crate::connection::{Reply, Started, Task};
use crate::operation::{
    AccessDenied, FetchOperation, FetchWaitLimit, ReadResources, is_empty_during_download,
};

/// The first version that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 13;
/// The first version whose clients can read zstd batches.
const ZSTD_VERSION_MIN: i16 = 10;
/// The first version in which followers serve reads (KIP-392).
const FOLLOWER_FETCH_VERSION_MIN: i16 = 11;
/// The replica id of `kafka-replica-verification`.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// Starts a Fetch request. Unlike `handler!`, it passes the memory reservation to the handler,
/// which may release it before a long wait.
pub(in super::super) fn start(call: KafkaCall) -> Task<Started> {
    Box::pin(async move {
        let credit = call.admit().await;
        let reply = handle(&call, credit).await;
        Started::Done(reply.unwrap_or_else(|malformed| call.refuse(&malformed)))
    })
}

/// Handles Fetch: updates the session, waits for records, and builds the response.
async fn handle(call: &KafkaCall, request_credit: Credit) -> Result<Reply, MalformedRequest> {
    let request = kafka::FetchRequest::decode(call.version, call.body())?;
    let context = &call.context;
    let rt = context.broker.runtime();
    let now = rt.now();
    let random = rt.random();
    let owner = context
        .access
        .is_enforced()
        .then(|| call.session.principal());
    let session_request = to_session_request(&request, call.version, owner);
    let mut plan = match context
        .fetch_sessions
        .with(|sessions| sessions.plan_fetch(session_request, now, random))
    {
        Ok(plan) => plan,
        Err(error) => {
            return Ok(call.reply(&FetchResponse {
                error_code: session_error_code(error),
                ..Default::default()
            }));
        }
    };
    let mut read = to_operation(call, &request, &mut plan);
    let mut redirects = find_redirects(&context.broker, request.rack_id, &read.parts);
    let is_immediate = read.is_immediate();
    let requested_wait = read.wait_max;
    let was_redirected = redirects.iter().any(Option::is_some);
    if was_redirected {
        // Respond at once, so that the consumer can switch to the other replica.
        read.wait_max = Duration::ZERO;
    }
    let wait_limit = FetchWaitLimit::for_request(call.body().len() as u64, request_credit);
    let resources = ReadResources {
        broker: &context.broker,
        record_memory: &call.session.pools().records,
    };
    let deadline = now + read.wait_max.min(wait_limit.wait_max);
    let (mut outcomes, mut credit) =
        read_until_interrupted(call, &mut read, &resources, wait_limit.wait_max).await;
    if !request.rack_id.is_empty() {
        keep_tiered_reads_at_leader(&context.broker, &read.parts, &outcomes, &mut redirects);
    }
    if (is_immediate || was_redirected)
        && is_empty_during_download(&outcomes)
        && redirects.iter().all(Option::is_none)
    {
        drop(credit);
        read.wait_max = requested_wait;
        let limit = wait_limit.wait_max;
        (outcomes, credit) = if is_immediate {
            Box::pin(read.wait_for_downloads(&call.authorizer(), &resources, limit)).await
        } else {
            Box::pin(read_until_interrupted(call, &mut read, &resources, limit)).await
        };
    }
    let time_left = || deadline.since(rt.now());
    read.retry_leaderless(&context.broker, &mut outcomes, time_left)
        .await;
    drop(wait_limit);
    let results = outcomes.into_iter().zip(redirects).zip(&read.parts);
    let results = results.map(|((outcome, redirect), part)| {
        PartitionFetchResult::new(context, part, outcome, redirect)
    });
    let reply = build_response(call, &plan, results.collect(), read.isolation);
    Ok(match credit {
        Some(credit) => reply.holding(credit),
        None => reply,
    })
}

/// Builds the read of the plan's partitions, within the limits of the request and of its quota.
fn to_operation(
    call: &KafkaCall,
    request: &kafka::FetchRequest<'_>,
    plan: &mut FetchSessionPlan,
) -> FetchOperation {
    let quota_bytes = call.session.account().fetch_bytes_max();
    FetchOperation {
        source: read_source(request, call.version),
        isolation: isolation_from_wire(request.isolation_level),
        parts: authorize_partitions(call, request, plan),
        wait_max: Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)),
        bytes_min: u64::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: u64::try_from(request.max_bytes)
            .unwrap_or(0)
            .min(quota_bytes),
    }
}

/// Runs the read. Stops waiting for records once an urgent request is queued behind this one.
async fn read_until_interrupted(
    call: &KafkaCall,
    read: &mut FetchOperation,
    resources: &ReadResources<'_>,
    wait_limit: Duration,
) -> (Outcomes<FetchedPartition>, Option<Credit>) {
    loop {
        let waits = !read.wait_max.is_zero();
        let interrupted = async {
            if waits {
                call.session.urgent_requests().wait_for_any().await
            } else {
                pending().await
            }
            None
        };
        let completed = async {
            Some(
                read.run_authorized(&call.authorizer(), resources, wait_limit)
                    .await,
            )
        };
        match or(completed, interrupted).await {
            Some(result) => return result,
            None => read.wait_max = Duration::ZERO,
        }
    }
}

/// Returns which replicas may serve this request.
///
/// A follower serves consumers that name a rack regardless of its own settings, because a leader
/// with other settings may have redirected them. It also serves tools that compare replicas.
fn read_source(request: &kafka::FetchRequest<'_>, version: i16) -> FetchSource {
    let replica_ids = [request.replica_id, request.replica_state.replica_id];
    if replica_ids.contains(&kafka::FetchRequest::REVERSE_MIRROR_REPLICA_ID) {
        return FetchSource::ReverseMirror;
    }
    let is_debugging =
        version >= FOLLOWER_FETCH_VERSION_MIN && replica_ids.contains(&DEBUGGING_REPLICA_ID);
    if is_debugging || !request.rack_id.is_empty() {
        FetchSource::AnyReplica
    } else {
        FetchSource::Leader
    }
}

/// The result of a Fetch for one partition, with the hints about where to read next.
struct PartitionFetchResult {
    outcome: Result<FetchedPartition, Error>,
    /// The replica to read from instead.
    preferred_replica: Option<NodeId>,
    /// The current leader, which is set for errors that mean that the client's metadata is stale
    /// (KIP-951).
    current_leader: LeaderIdAndEpoch,
}

impl PartitionFetchResult {
    /// Combines a partition's outcome with its leader hint and its redirect to another replica.
    fn new(
        context: &KafkaContext,
        part: &Result<FetchPart, Error>,
        outcome: Result<FetchedPartition, Error>,
        redirect: Option<ReplicaRedirect>,
    ) -> Self {
        let leader = match (part, &outcome) {
            (Ok(part), Err(Error::EpochFenced)) => {
                leader_hint(context.broker.route(part.key).leadership)
            }
            (_, Err(error)) => leader_hint_from_error(error),
            _ => LeaderIdAndEpoch::default(),
        };
        let (outcome, preferred) = match (outcome, redirect) {
            (Ok(fetched), Some(ReplicaRedirect::ToSameRack(node))) => (Ok(fetched), Some(node)),
            // Send both an error and a replica. Java's client and librdkafka return to the leader
            // on the error, but franz-go only follows the preferred replica.
            (outcome, Some(ReplicaRedirect::FromStaleFollower(node))) => {
                (outcome.and(Err(Error::OffsetNotAvailable)), Some(node))
            }
            (outcome, _) => (outcome, None),
        };
        Self {
            outcome,
            preferred_replica: preferred,
            current_leader: leader,
        }
    }
}

/// Converts Kafka's `isolation_level`: 0 is read_uncommitted, and any other value is
/// read_committed.
pub(super) fn isolation_from_wire(level: i8) -> Isolation {
    match level {
        0 => Isolation::Uncommitted,
        _ => Isolation::Committed,
    }
}

/// Extracts the session id, the epoch and the changed partitions from a Fetch request.
fn to_session_request(
    request: &kafka::FetchRequest<'_>,
    version: i16,
    owner: Option<Principal>,
) -> FetchSessionRequest {
    let topic_ref = |name: &str, id| match version {
        TOPIC_IDS_VERSION_MIN.. => SessionTopic::Id(id),
        _ => SessionTopic::Name(name.into()),
    };
    let mut partitions = Vec::new();
    for topic in request.topics.iter() {
        let topic_ref = topic_ref(topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| {
            let key = SessionPartitionKey {
                topic: topic_ref.clone(),
                partition: PartitionIndex(partition.partition),
            };
            (key, to_fetch_params(&partition))
        }));
    }
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data.iter() {
        let topic_ref = topic_ref(topic.topic, topic.topic_id);
        forgotten.extend(
            topic
                .partitions
                .iter()
                .map(|partition| SessionPartitionKey {
                    topic: topic_ref.clone(),
                    partition: PartitionIndex(partition),
                }),
        );
    }
    FetchSessionRequest {
        owner,
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        partitions,
        forgotten,
    }
}

/// Extracts the offset, leader epoch and size limit of one requested partition.
fn to_fetch_params(partition: &kafka::FetchPartition) -> PartitionFetchParams {
    let epoch = partition.current_leader_epoch;
    PartitionFetchParams {
        offset: Offset(partition.fetch_offset),
        leader_epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
        bytes_max: u32::try_from(partition.partition_max_bytes).unwrap_or(0),
    }
}

/// Authorizes the plan's partitions, and converts them to the broker's fetch parts. Closes the
/// session if the request has added to it and a partition is refused.
///
/// Every request checks all partitions of its session, so a session can't outlive an ACL. A client
/// that claims to be a replica is served like any other, but also needs ClusterAction. So does
/// reverse mirroring.
fn authorize_partitions(
    call: &KafkaCall,
    request: &kafka::FetchRequest<'_>,
    plan: &mut FetchSessionPlan,
) -> Vec<Result<FetchPart, Error>> {
    let authorizer = call.authorizer();
    let is_replica = request.replica_id.max(request.replica_state.replica_id) >= 0
        || read_source(request, call.version) == FetchSource::ReverseMirror;
    let parts = plan.partitions.iter().map(|(key, params)| {
        let allowed = match &key.topic {
            SessionTopic::Id(id) => authorizer.authorize_topic_id(*id),
            SessionTopic::Name(name) => authorizer.authorize_topic(name),
        };
        allowed.map_err(AccessDenied::into_topic_error)?;
        resolve_partition(&call.context, key, params)
    });
    let parts = if is_replica && authorizer.authorize_cluster().is_err() {
        vec![Err(Error::TopicForbidden); plan.partitions.len()]
    } else {
        parts.collect()
    };
    let is_any_refused = || {
        let mut errors = parts.iter().filter_map(|part| part.as_ref().err());
        errors.any(|error| matches!(error, Error::TopicForbidden | Error::UnknownTopicId))
    };
    call.context
        .fetch_sessions
        .with(|sessions| sessions.close_if_refused(plan, is_any_refused));
    parts
}

/// Converts a session's partition to the broker's fetch part, and resolves the topic's name to its
/// id.
fn resolve_partition(
    context: &KafkaContext,
    key: &SessionPartitionKey,
    params: &PartitionFetchParams,
) -> Result<FetchPart, Error> {
    let topic = match &key.topic {
        SessionTopic::Id(id) => *id,
        SessionTopic::Name(name) => context
            .broker
            .image(|image| image.topic_named(name).map(|topic| topic.id))
            .ok_or(Error::UnknownPartition)?,
    };
    Ok(FetchPart {
        key: PartitionKey {
            topic,
            partition: key.partition,
        },
        offset: params.offset,
        leader_epoch: params.leader_epoch,
        bytes_max: u64::from(params.bytes_max),
    })
}

/// Builds the Fetch response, and records the reported offsets in the session. An incremental
/// response omits unchanged partitions.
fn build_response(
    call: &KafkaCall,
    plan: &FetchSessionPlan,
    results: Vec<PartitionFetchResult>,
    isolation: Isolation,
) -> Reply {
    let mut topics: Vec<(&SessionTopic, Vec<PartitionData<'_>>)> = Vec::new();
    for ((key, _), result) in plan.partitions.iter().zip(&results) {
        let outcome = &result.outcome;
        let preferred = result.preferred_replica;
        let is_included = call.context.fetch_sessions.with(|sessions| {
            let offsets = outcome.as_ref().ok().map(|fetched| ReportedOffsets {
                high_watermark: fetched.high_watermark,
                log_start: fetched.log_start,
            });
            let has_records = outcome
                .as_ref()
                .is_ok_and(|fetched| !fetched.batches.is_empty());
            let has_content = has_records || preferred.is_some();
            sessions.record_result(plan.mode, key, offsets, has_content)
        });
        if !is_included {
            continue;
        }
        let mut data = build_partition_data(key.partition, outcome, call.version, isolation);
        data.current_leader = result.current_leader.clone();
        // A redirected consumer gets the records from the other replica.
        if let Some(node) = preferred {
            data.preferred_read_replica = node.0;
            data.records = Records::EMPTY;
            data.aborted_transactions = data.aborted_transactions.map(|_| Array::EMPTY);
        }
        match topics.last_mut() {
            Some((topic, partitions)) if **topic == key.topic => partitions.push(data),
            _ => topics.push((&key.topic, vec![data])),
        }
    }
    let leaders = results.iter().map(|result| result.current_leader.leader_id);
    let leaders = leaders.filter(|leader| *leader >= 0).map(NodeId);
    let endpoints = call.context.endpoints_of(leaders);
    let responses = topics.into_iter().map(|(topic, partitions)| {
        let (topic, topic_id) = match topic {
            SessionTopic::Id(id) => ("", *id),
            SessionTopic::Name(name) => (&**name, TopicId::ZERO),
        };
        FetchableTopicResponse {
            topic,
            topic_id,
            partitions: partitions.into(),
        }
    });
    call.reply(&FetchResponse {
        session_id: plan.mode.session_id(),
        responses: responses.collect(),
        node_endpoints: endpoints
            .iter()
            .map(|endpoint| endpoint.to_wire())
            .collect(),
        ..Default::default()
    })
}

/// Builds one partition of the Fetch response from its records or its error.
fn build_partition_data<'a>(
    index: PartitionIndex,
    outcome: &Result<FetchedPartition, Error>,
    version: i16,
    isolation: Isolation,
) -> PartitionData<'a> {
    // With read_uncommitted, the list of aborted transactions is null.
    let aborted_transactions = match (isolation, outcome) {
        (Isolation::Uncommitted, _) => None,
        (Isolation::Committed, Err(_)) => Some(Array::EMPTY),
        (Isolation::Committed, Ok(fetched)) => {
            let aborted = fetched.aborted.iter().map(|txn| AbortedTransaction {
                producer_id: txn.producer.0,
                first_offset: txn.first_offset.0,
            });
            Some(aborted.collect())
        }
    };
    let empty = PartitionData {
        partition_index: index.0,
        high_watermark: -1,
        aborted_transactions,
        records: Records::EMPTY,
        ..Default::default()
    };
    match outcome {
        Ok(fetched) if version < ZSTD_VERSION_MIN && has_zstd(&fetched.batches) => PartitionData {
            error_code: ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            ..empty
        },
        Ok(fetched) => PartitionData {
            high_watermark: fetched.high_watermark.0,
            last_stable_offset: fetched.last_stable.0,
            log_start_offset: fetched.log_start.0,
            records: if fetched.batches.is_empty() {
                Records::EMPTY
            } else {
                fetched.batches.clone().into()
            },
            ..empty
        },
        Err(error) => PartitionData {
            error_code: broker_error_code(error),
            ..empty
        },
    }
}

/// Whether any batch is compressed with zstd, which clients below [`ZSTD_VERSION_MIN`] can't read.
fn has_zstd(chunks: &[Bytes]) -> bool {
    let is_zstd = |chunk: &Bytes| {
        iter_batches(chunk).any(|batch| {
            batch.is_ok_and(|(header, _)| header.attributes.codec() == Ok(Codec::Zstd))
        })
    };
    chunks.iter().any(is_zstd)
}
