//! Fetch: returns the records of all requested partitions, or of those in a session that have
//! changed.

use std::future::pending;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, NodeId, Offset, PartitionIndex, Principal, TopicId};
use corelog_broker::{Error, FetchPart, Fetched, Isolation, Outcomes, PartitionKey, Source};
use corelog_record::{Codec, batches};
use corelog_rt::Credit;
use corelog_wire::kafka::{
    self, AbortedTransaction, Array, ErrorCode, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, PartitionData, Records,
};
use futures_lite::future::or;

use super::super::call::{Call, Malformed};
use super::super::context::Context;
use super::super::error::{code, session_code};
use super::super::sessions::{Asked, Key, Plan, Told, TopicRef, Wanted};
use super::nearest::{Redirect, redirect};
use super::produce_response::{current_leader, leader_hint};
use crate::connection::{Reply, Started, Task};
use crate::operation::{Denied, Memory, Patience, Read};

/// The first version that identifies topics by id.
const IDS_VERSION_MIN/*>TOPIC_IDS_VERSION_MIN*/: i16 = 13;
/// The first version whose clients can read zstd batches.
const ZSTD_VERSION_MIN: i16 = 10;
/// The first version in which followers serve reads (KIP-392).
const FOLLOWERS_VERSION_MIN/*>FOLLOWER_FETCH_VERSION_MIN*/: i16 = 11;
/// The replica id of `kafka-replica-verification`.
const DEBUGGING_REPLICA/*>DEBUGGING_REPLICA_ID*/: i32 = -2;

/// Starts a Fetch request. Unlike `handler!`, it passes the memory reservation to the handler,
/// which may release it before a long wait.
pub(in super::super) fn start(call: Call) -> Task<Started> {
    Box::pin(async move {
        let credit = call.admit().await;
        let reply = handle(&call, credit).await;
        Started::Done(reply.unwrap_or_else(|malformed| call.refuse(&malformed)))
    })
}

/// Handles Fetch: updates the session, waits for records, and builds the response.
async fn handle(call: &Call, request_credit: Credit) -> Result<Reply, Malformed> {
    let request = kafka::FetchRequest::decode(call.version, call.body())?;
    let context = &call.context;
    let rt = context.broker.runtime();
    let now = rt.now();
    let random = rt.random();
    let owner = context
        .access
        .is_enforced()
        .then(|| call.session.principal());
    let session_request = asked(&request, call.version, owner);
    let mut plan = match context.sessions.with(|sessions| sessions.plan(session_request, now, random)) {
        Ok(plan) => plan,
        Err(error) => {
            return Ok(call.reply(&FetchResponse {
                error_code: session_code(error),
                ..Default::default()
            }));
        }
    };
    let mut read = Read {
        source: source(&request, call.version),
        isolation: isolation(request.isolation_level),
        parts: parts(call, &request, &mut plan),
        wait_max: Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)),
        bytes_min: u64::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: u64::try_from(request.max_bytes).unwrap_or(0),
    };
    read.bytes_max = read.bytes_max.min(call.session.account().fetch_bytes_max());
    let redirects = read.parts.iter().map(|part| {
        let key = part.as_ref().ok()?.key;
        redirect(&context.broker, request.rack_id, key)
    });
    let redirects: Vec<Option<Redirect>> = redirects.collect();
    if redirects.iter().any(Option::is_some) {
        // Respond at once, so that the consumer can switch to the other replica.
        read.wait_max = Duration::ZERO;
    }
    let wait_limit = Patience::of(call.body().len() as u64, request_credit);
    let resources = Memory {
        broker: &context.broker,
        records: &call.session.pools().records,
    };
    let deadline = now + read.wait_max.min(wait_limit.wait_max);
    let (mut outcomes, credit) = poll(call, &mut read, &resources, wait_limit.wait_max).await;
    let time_left = || deadline.since(rt.now());
    read.outlast_elections(&context.broker, &mut outcomes, time_left)
        .await;
    drop(wait_limit);
    let results = outcomes.into_iter().zip(redirects).zip(&read.parts);
    let results =
        results.map(|((outcome, redirect), part)| Found::new(context, part, outcome, redirect));
    let reply = answer(call, &plan, results.collect(), read.isolation);
    Ok(match credit {
        Some(credit) => reply.holding(credit),
        None => reply,
    })
}

/// Runs the read. Stops waiting for records once an urgent request is queued behind this one.
async fn poll/*>read_until_interrupted*/(
    call: &Call,
    read: &mut Read,
    resources: &Memory<'_>,
    wait_limit: Duration,
) -> (Outcomes<Fetched>, Option<Credit>) {
    loop {
        let waits = !read.wait_max.is_zero();
        let interrupted = async {
            if waits {
                call.session.hurry().needed().await
            } else {
                pending().await
            }
            None
        };
        let completed = async { Some(read.run_for(&call.rights(), resources, wait_limit).await) };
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
fn source/*>read_source*/(request: &kafka::FetchRequest<'_>, version: i16) -> Source {
    let replica_ids = [request.replica_id, request.replica_state.replica_id];
    if replica_ids.contains(&kafka::FetchRequest::WAY_BACK_REPLICA_ID) {
        return Source::WayBack;
    }
    let is_debugging = version >= FOLLOWERS_VERSION_MIN && replica_ids.contains(&DEBUGGING_REPLICA);
    if is_debugging || !request.rack_id.is_empty() {
        Source::AnyCopy
    } else {
        Source::Leader
    }
}

/// The result of a Fetch for one partition, with the hints about where to read next.
struct Found/*>PartitionFetchResult*/ {
    outcome: Result<Fetched, Error>,
    /// The replica to read from instead.
    preferred/*>preferred_replica*/: Option<NodeId>,
    /// The current leader, which is set for errors that mean that the client's metadata is stale
    /// (KIP-951).
    leader/*>current_leader*/: LeaderIdAndEpoch,
}

impl Found {
    /// Combines a partition's outcome with its leader hint and its redirect to another replica.
    fn new(
        context: &Context,
        part: &Result<FetchPart, Error>,
        outcome: Result<Fetched, Error>,
        redirect: Option<Redirect>,
    ) -> Self {
        let leader = match (part, &outcome) {
            (Ok(part), Err(Error::EpochFenced)) => {
                leader_hint(context.broker.route(part.key).leadership)
            }
            (_, Err(error)) => current_leader(error),
            _ => LeaderIdAndEpoch::default(),
        };
        let (outcome, preferred) = match (outcome, redirect) {
            (Ok(fetched), Some(Redirect::Nearer(node))) => (Ok(fetched), Some(node)),
            // Send both an error and a replica. Java's client and librdkafka return to the leader
            // on the error, but franz-go only follows the preferred replica.
            (outcome, Some(Redirect::Away(node))) => {
                (outcome.and(Err(Error::OffsetNotAvailable)), Some(node))
            }
            (outcome, _) => (outcome, None),
        };
        Self {
            outcome,
            preferred,
            leader,
        }
    }
}

/// Converts Kafka's `isolation_level`: 0 is read_uncommitted, and any other value is
/// read_committed.
pub(super) fn isolation/*>isolation_from_wire*/(level: i8) -> Isolation {
    match level {
        0 => Isolation::Uncommitted,
        _ => Isolation::Committed,
    }
}

/// Extracts the session id, the epoch and the changed partitions from a Fetch request.
fn asked/*>to_session_request*/(request: &kafka::FetchRequest<'_>, version: i16, owner: Option<Principal>) -> Asked {
    let topic_ref = |name: &str, id| match version {
        IDS_VERSION_MIN.. => TopicRef::Id(id),
        _ => TopicRef::Name(name.into()),
    };
    let mut partitions = Vec::new();
    for topic in request.topics.iter() {
        let topic_ref = topic_ref(topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| {
            let key = Key {
                topic: topic_ref.clone(),
                partition: PartitionIndex(partition.partition),
            };
            (key, want(&partition))
        }));
    }
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data.iter() {
        let topic_ref = topic_ref(topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|partition| Key {
            topic: topic_ref.clone(),
            partition: PartitionIndex(partition),
        }));
    }
    Asked {
        owner,
        id: request.session_id,
        epoch: request.session_epoch,
        wanted: partitions,
        forgotten,
    }
}

/// Extracts the offset, leader epoch and size limit of one requested partition.
fn want/*>to_fetch_params*/(partition: &kafka::FetchPartition) -> Wanted {
    let epoch = partition.current_leader_epoch;
    Wanted {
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
fn parts/*>authorize_partitions*/(
    call: &Call,
    request: &kafka::FetchRequest<'_>,
    plan: &mut Plan,
) -> Vec<Result<FetchPart, Error>> {
    let authorizer = call.rights();
    let is_replica = request.replica_id.max(request.replica_state.replica_id) >= 0
        || source(request, call.version) == Source::WayBack;
    let parts = plan.parts.iter().map(|(key, params)| {
        let allowed = match &key.topic {
            TopicRef::Id(id) => authorizer.topic_id(*id),
            TopicRef::Name(name) => authorizer.topic(name),
        };
        allowed.map_err(Denied::of_topic)?;
        part(&call.context, key, params)
    });
    let parts = if is_replica && authorizer.cluster().is_err() {
        vec![Err(Error::TopicForbidden); plan.parts.len()]
    } else {
        parts.collect()
    };
    let is_any_refused = || {
        let mut errors = parts.iter().filter_map(|part| part.as_ref().err());
        errors.any(|error| matches!(error, Error::TopicForbidden | Error::UnknownTopicId))
    };
    call.context
        .sessions
        .with(|sessions| sessions.forget_refused(plan, is_any_refused));
    parts
}

/// Converts a session's partition to the broker's fetch part, and resolves the topic's name to its
/// id.
fn part/*>resolve_partition*/(context: &Context, key: &Key, params: &Wanted) -> Result<FetchPart, Error> {
    let topic = match &key.topic {
        TopicRef::Id(id) => *id,
        TopicRef::Name(name) => context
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
fn answer/*>build_response*/(call: &Call, plan: &Plan, results: Vec<Found>, isolation: Isolation) -> Reply {
    let mut topics: Vec<(&TopicRef, Vec<PartitionData<'_>>)> = Vec::new();
    for ((key, _), result) in plan.parts.iter().zip(&results) {
        let outcome = &result.outcome;
        let preferred = result.preferred;
        let is_included = call.context.sessions.with(|sessions| {
            let offsets = outcome.as_ref().ok().map(|fetched| Told {
                high_watermark: fetched.high_watermark,
                log_start: fetched.log_start,
            });
            let has_records = outcome
                .as_ref()
                .is_ok_and(|fetched| !fetched.batches.is_empty());
            let has_content = has_records || preferred.is_some();
            sessions.tell(plan.membership, key, offsets, has_content)
        });
        if !is_included {
            continue;
        }
        let mut data = partition(key.partition, outcome, call.version, isolation);
        data.current_leader = result.leader.clone();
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
    let leaders = results.iter().map(|result| result.leader.leader_id);
    let leaders = leaders.filter(|leader| *leader >= 0).map(NodeId);
    let endpoints = call.context.endpoints_of(leaders);
    let responses = topics.into_iter().map(|(topic, partitions)| {
        let (topic, topic_id) = match topic {
            TopicRef::Id(id) => ("", *id),
            TopicRef::Name(name) => (&**name, TopicId::ZERO),
        };
        FetchableTopicResponse {
            topic,
            topic_id,
            partitions: partitions.into(),
        }
    });
    call.reply(&FetchResponse {
        session_id: plan.membership.id(),
        responses: responses.collect(),
        node_endpoints: endpoints.iter().map(|endpoint| endpoint.to_wire()).collect(),
        ..Default::default()
    })
}

/// Builds one partition of the Fetch response from its records or its error.
fn partition/*>build_partition_data*/<'a>(
    index: PartitionIndex,
    outcome: &Result<Fetched, Error>,
    version: i16,
    isolation: Isolation,
) -> PartitionData<'a> {
    // With read_uncommitted, the list of aborted transactions is null.
    let aborted_transactions = match (isolation, outcome) {
        (Isolation::Uncommitted, _) => None,
        (Isolation::Committed, Err(_)) => Some(Array::EMPTY),
        (Isolation::Committed, Ok(fetched)) => {
            let aborted = fetched.aborted.iter().map(|aborted| AbortedTransaction {
                producer_id: aborted.producer.0,
                first_offset: aborted.first.0,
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
            error_code: code(error),
            ..empty
        },
    }
}

/// Whether any batch is compressed with zstd, which clients below [`ZSTD_VERSION_MIN`] can't read.
fn has_zstd(chunks: &[Bytes]) -> bool {
    let is_zstd = |chunk: &Bytes| {
        batches(chunk).any(|batch| {
            batch.is_ok_and(|(header, _)| header.attributes.codec() == Ok(Codec::Zstd))
        })
    };
    chunks.iter().any(is_zstd)
}
