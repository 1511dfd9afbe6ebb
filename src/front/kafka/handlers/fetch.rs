//! Fetch: what changed in the partitions of a session, or all that was asked.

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

/// From these versions on: topics by id, zstd.
const IDS_VERSION_MIN: i16 = 13;
const ZSTD_VERSION_MIN: i16 = 10;
/// From this version on, followers serve reads (KIP-392).
const FOLLOWERS_VERSION_MIN: i16 = 11;
/// The replica id of `kafka-replica-verification`.
const DEBUGGING_REPLICA: i32 = -2;

pub(in super::super) fn start(call: Call) -> Task<Started> {
    Box::pin(async move {
        let credit = call.admit().await;
        let reply = handle(&call, credit).await;
        Started::Done(reply.unwrap_or_else(|malformed| call.refuse(&malformed)))
    })
}

async fn handle(call: &Call, work: Credit) -> Result<Reply, Malformed> {
    let request = kafka::FetchRequest::decode(call.version, call.body())?;
    let context = &call.context;
    let rt = context.broker.runtime();
    let now = rt.now();
    let random = rt.random();
    let owner = context
        .access
        .is_enforced()
        .then(|| call.session.principal());
    let asked = asked(&request, call.version, owner);
    let mut plan = match context.sessions.with(|s| s.plan(asked, now, random)) {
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
        // It reads elsewhere from now on.
        read.wait_max = Duration::ZERO;
    }
    let patience = Patience::of(call.body().len() as u64, work);
    let memory = Memory {
        broker: &context.broker,
        records: &call.session.pools().records,
    };
    let until = now + read.wait_max.min(patience.wait_max);
    let (mut outcomes, credit) = poll(call, &mut read, &memory, patience.wait_max).await;
    let limit = || until.since(rt.now());
    read.outlast_elections(&context.broker, &mut outcomes, limit)
        .await;
    drop(patience);
    let found = outcomes.into_iter().zip(redirects).zip(&read.parts);
    let found =
        found.map(|((outcome, redirect), part)| Found::new(context, part, outcome, redirect));
    let reply = answer(call, &plan, found.collect(), read.isolation);
    Ok(match credit {
        Some(credit) => reply.holding(credit),
        None => reply,
    })
}

/// Reads, and stops waiting for records once an urgent request stands behind this one.
async fn poll(
    call: &Call,
    read: &mut Read,
    memory: &Memory<'_>,
    wait_limit: Duration,
) -> (Outcomes<Fetched>, Option<Credit>) {
    loop {
        let waits = !read.wait_max.is_zero();
        let hurried = async {
            if waits {
                call.session.hurry().needed().await
            } else {
                pending().await
            }
            None
        };
        let found = async { Some(read.run_for(&call.rights(), memory, wait_limit).await) };
        match or(found, hurried).await {
            Some(found) => return found,
            None => read.wait_max = Duration::ZERO,
        }
    }
}

/// A follower serves consumers that name a rack, whatever its own settings say: a leader with other settings may have
/// sent them. It also serves tools that compare replicas.
fn source(request: &kafka::FetchRequest<'_>, version: i16) -> Source {
    let ids = [request.replica_id, request.replica_state.replica_id];
    if ids.contains(&kafka::FetchRequest::WAY_BACK_REPLICA_ID) {
        return Source::WayBack;
    }
    let is_debugging = version >= FOLLOWERS_VERSION_MIN && ids.contains(&DEBUGGING_REPLICA);
    if is_debugging || !request.rack_id.is_empty() {
        Source::AnyCopy
    } else {
        Source::Leader
    }
}

/// What the client is told of one partition.
struct Found {
    outcome: Result<Fetched, Error>,
    /// The replica to read from instead.
    preferred: Option<NodeId>,
    /// Named with the errors that mean that the client's metadata is old (KIP-951).
    leader: LeaderIdAndEpoch,
}

impl Found {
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
            // Java's client and librdkafka go back to the leader for the error. franz-go only goes where it is sent.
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

/// Of Kafka's number.
pub(super) fn isolation(level: i8) -> Isolation {
    match level {
        0 => Isolation::Uncommitted,
        _ => Isolation::Committed,
    }
}

fn asked(request: &kafka::FetchRequest<'_>, version: i16, owner: Option<Principal>) -> Asked {
    let topic_ref = |name: &str, id| match version {
        IDS_VERSION_MIN.. => TopicRef::Id(id),
        _ => TopicRef::Name(name.into()),
    };
    let mut wanted = Vec::new();
    for topic in request.topics.iter() {
        let topic_ref = topic_ref(topic.topic, topic.topic_id);
        wanted.extend(topic.partitions.iter().map(|partition| {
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
        wanted,
        forgotten,
    }
}

fn want(partition: &kafka::FetchPartition) -> Wanted {
    let epoch = partition.current_leader_epoch;
    Wanted {
        offset: Offset(partition.fetch_offset),
        leader_epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
        bytes_max: u32::try_from(partition.partition_max_bytes).unwrap_or(0),
    }
}

/// A session's partitions are judged in each request, so it outlives no ACL. A client that claims to be a replica is
/// served as any other, and needs more. So does a mirror's way back.
fn parts(
    call: &Call,
    request: &kafka::FetchRequest<'_>,
    plan: &mut Plan,
) -> Vec<Result<FetchPart, Error>> {
    let rights = call.rights();
    let is_replica = request.replica_id.max(request.replica_state.replica_id) >= 0
        || source(request, call.version) == Source::WayBack;
    let parts = plan.parts.iter().map(|(key, wanted)| {
        let allowed = match &key.topic {
            TopicRef::Id(id) => rights.topic_id(*id),
            TopicRef::Name(name) => rights.topic(name),
        };
        allowed.map_err(Denied::of_topic)?;
        part(&call.context, key, wanted)
    });
    let parts = if is_replica && rights.cluster().is_err() {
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

/// A partition as the broker knows it.
fn part(context: &Context, key: &Key, wanted: &Wanted) -> Result<FetchPart, Error> {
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
        offset: wanted.offset,
        leader_epoch: wanted.leader_epoch,
        bytes_max: u64::from(wanted.bytes_max),
    })
}

fn answer(call: &Call, plan: &Plan, found: Vec<Found>, isolation: Isolation) -> Reply {
    let mut topics: Vec<(&TopicRef, Vec<PartitionData<'_>>)> = Vec::new();
    for ((key, _), found) in plan.parts.iter().zip(&found) {
        let outcome = &found.outcome;
        let preferred = found.preferred;
        let is_told = call.context.sessions.with(|sessions| {
            let told = outcome.as_ref().ok().map(|fetched| Told {
                high_watermark: fetched.high_watermark,
                log_start: fetched.log_start,
            });
            let has_records = outcome
                .as_ref()
                .is_ok_and(|fetched| !fetched.batches.is_empty());
            let has_news = has_records || preferred.is_some();
            sessions.tell(plan.membership, key, told, has_news)
        });
        if !is_told {
            continue;
        }
        let mut data = partition(key.partition, outcome, call.version, isolation);
        data.current_leader = found.leader.clone();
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
    let leaders = found.iter().map(|found| found.leader.leader_id);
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
        node_endpoints: endpoints.iter().map(|e| e.to_wire()).collect(),
        ..Default::default()
    })
}

fn partition<'a>(
    index: PartitionIndex,
    outcome: &Result<Fetched, Error>,
    version: i16,
    isolation: Isolation,
) -> PartitionData<'a> {
    // Read uncommitted does not even ask.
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

/// Clients below version 10 do not know zstd.
fn has_zstd(parts: &[Bytes]) -> bool {
    let is_zstd = |part: &Bytes| {
        batches(part).any(|batch| {
            batch.is_ok_and(|(header, _)| header.attributes.codec() == Ok(Codec::Zstd))
        })
    };
    parts.iter().any(is_zstd)
}
