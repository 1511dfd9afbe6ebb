//! Fetch: returns the records of all requested partitions, or of those in a session that have
//! changed.
//!
//! This is the top of a fetch's three layers. It adds what only Kafka's protocol has: fetch
//! sessions, redirects to the nearest replica, and the response. `operation/read.rs` adds what both
//! protocols need, and the broker's `Fetcher` reads the partitions and waits for records.
//!
//! A wide fetch lets other tasks run between slices of its partitions. Meanwhile another connection
//! may change or close the session, as it may during a wait. So a fetch works on its own list of
//! partitions, and looks up its session again for each result.

use std::iter::repeat;
use std::time::Duration;

use bytes::Bytes;
use corelog_base::{LeaderEpoch, Monotonic, NodeId, Offset, PartitionIndex, Principal, TopicId};
use corelog_broker::{
    Error, FETCH_SLICE_PARTITIONS, FetchOptions, FetchPart, FetchSource, FetchedPartition,
    Isolation, PartitionKey, yield_if_wide,
};
use corelog_record::{BatchHeader, Codec, iter_batches};
use corelog_wire::kafka::{
    self, AbortedTransaction, Array, ErrorCode, FetchResponse, FetchableTopicResponse,
    LeaderIdAndEpoch, PartitionData, Records,
};

use super::super::call::{KafkaCall, MalformedRequest};
use super::super::context::KafkaContext;
use super::super::error::{broker_error_code, session_error_code};
use super::super::fetch_sessions::{
    FetchSessionError, FetchSessionPlan, FetchSessionRequest, PartitionFetchParams,
    ReportedOffsets, SessionPartitionKey, SessionTopic, next_epoch,
};
use super::lone_filler::{fetch_behind_filler, find_lone_filler};
use super::nearest_replica::{ReplicaRedirect, find_redirects, keep_tiered_reads_at_leader};
use super::produce_response::{leader_hint, leader_hint_from_error};
use crate::connection::FrameMemory;
use crate::connection::{KeptFetcher, Reply, SessionPosition};
use crate::operation::{
    AccessDenied, Authorizer, FetchResults, FullFetch, WaitLimit, count_delivered,
    fetch_under_acls, non_negative,
};

/// The first version that identifies topics by id.
const TOPIC_IDS_VERSION_MIN: i16 = 13;
/// The first version whose clients can read zstd batches.
const ZSTD_VERSION_MIN: i16 = 10;
/// The first version in which followers serve reads (KIP-392).
const FOLLOWER_FETCH_VERSION_MIN: i16 = 11;
/// The replica id of `kafka-replica-verification`.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// Runs a Fetch request. Unlike `handler!`, it takes no work memory, because it may wait for long.
pub(in super::super) async fn run(mut call: KafkaCall) -> Reply {
    let frame = call.frame_memory.take(call.session.pools());
    let reply = handle(&call, frame).await;
    reply.unwrap_or_else(|malformed| call.refuse(&malformed))
}

/// Handles Fetch: updates the session, waits for records, and builds the response.
async fn handle(call: &KafkaCall, frame: FrameMemory) -> Result<Reply, MalformedRequest> {
    let request = kafka::FetchRequest::decode(call.version, call.body())?;
    let pools = call.session.pools();
    let Ok(wait_limit) = WaitLimit::reserve(frame, count_listed(&request), pools).await else {
        let error_code = ErrorCode::INVALID_REQUEST;
        return Ok(call.reply(&FetchResponse { error_code, ..Default::default() }));
    };

    let context = &call.context;
    let rt = context.broker.runtime();
    let now = rt.now();

    let owner = if context.access.is_enforced() { Some(call.session.principal()) } else { None };
    let session_request = to_session_request(&request, call.version, owner);
    yield_if_wide(rt, session_request.partitions.len()).await;

    let plan = context
        .fetch_sessions
        .with(|sessions| sessions.plan_fetch(session_request, now, rt.random()));
    let plan = match plan {
        Ok(plan) => plan,
        Err(error) => return Ok(session_error_reply(call, error)),
    };

    let options = to_options(call, &request, &wait_limit);
    let mut fetch = KafkaFetch {
        call,
        request: &request,
        plan,
        options,
        deadline: now + options.wait_max,
        wait_limit,
        kept: call.session.fetcher().take_with_session(&context.broker),
    };

    let reply = match fetch.fetch_changed().await {
        Some(reply) => reply,
        None => fetch.fetch_all().await,
    };

    let pool = &call.session.pools().streams;
    call.session.fetcher().keep(fetch.kept, pool);
    Ok(reply)
}

/// Counts the partitions that a request lists, to fetch or to forget them.
fn count_listed(request: &kafka::FetchRequest<'_>) -> usize {
    let fetched = request.topics.iter().map(|topic| topic.partitions.len());
    let forgotten = request.forgotten_topics_data.iter().map(|topic| topic.partitions.len());
    fetched.chain(forgotten).sum()
}

/// A Fetch request that has been applied to its session.
struct KafkaFetch<'a> {
    call: &'a KafkaCall,
    request: &'a kafka::FetchRequest<'a>,
    plan: FetchSessionPlan,
    options: FetchOptions,
    /// The time at which the wait for records ends.
    deadline: Monotonic,
    wait_limit: WaitLimit,
    kept: KeptFetcher,
}

/// A reason to discard the results of a full fetch, and to fetch again.
enum Refetch {
    /// A fetch that doesn't wait is empty, although its records are being downloaded.
    Download,
    /// A fetch has not waited because of its redirects, and stays here for a download after all.
    RedirectWithdrawn,
    /// The whole response is this filler, which kafka-go can't pass.
    LoneFiller(BatchHeader),
}

impl KafkaFetch<'_> {
    /// Serves an incremental request without visiting the partitions that have not changed.
    ///
    /// That needs a fetcher that has served the session's previous request. Returns `None` without
    /// one, and after any error. [`KafkaFetch::fetch_all`] then serves the request.
    async fn fetch_changed(&mut self) -> Option<Reply> {
        let position = SessionPosition {
            id: self.plan.mode.incremental_id()?,
            next_epoch: self.request.session_epoch,
        };
        let served_position = self.kept.session.take();
        if served_position != Some(position) || !self.can_skip_unchanged() {
            return None;
        }

        // Every request checks all topics of its session, so a session can't outlive an ACL.
        let call = self.call;
        let broker = &call.context.broker;
        let authorizer = call.authorizer();
        let revision = authorizer.acl_revision();
        // No task has run since the plan. Otherwise another connection could have removed a topic
        // from the session, which this fetcher would then read unchecked.
        let sessions = &call.context.fetch_sessions;
        let topics = sessions.with(|sessions| sessions.topic_ids(position.id))?;
        for slice in topics.chunks(FETCH_SLICE_PARTITIONS) {
            yield_if_wide(broker.runtime(), topics.len()).await;
            for topic in slice {
                let exists = broker.image(|image| image.topic(*topic).is_some());
                if !exists || authorizer.authorize_topic_id(*topic).is_err() {
                    return None;
                }
            }
        }

        let fetcher = &mut self.kept.fetcher;
        for slice in self.plan.partitions.chunks(FETCH_SLICE_PARTITIONS) {
            for (key, params) in slice {
                let part = resolve_partition(&call.context, key, params).ok()?;
                fetcher.update(part).ok()?;
            }
            yield_if_wide(broker.runtime(), self.plan.partitions.len()).await;
        }
        let forgotten =
            self.plan.forgotten.iter().filter_map(|key| resolve_key(&call.context, key).ok());
        fetcher.remove(forgotten).ok()?;

        let urgent = call.session.urgent_requests().wait_for_any();
        let fetched = fetch_under_acls(fetcher, self.options, &authorizer, revision, urgent).await;
        let (parts, outcomes) = fetcher.take_changed();
        let Ok(credit) = fetched else {
            // The ACLs have changed. The full fetch authorizes again, without another wait.
            self.options.wait_max = Duration::ZERO;
            return None;
        };
        if outcomes.iter().any(Result::is_err) {
            self.options.wait_max = self.deadline.since(broker.runtime().now());
            return None;
        }

        self.plan.partitions = parts.iter().map(to_session_partition).collect();
        let parts: Vec<_> = parts.into_iter().map(Ok).collect();
        count_delivered(broker, &parts, &outcomes);
        let results = FetchResults { outcomes, credit };
        Some(self.respond(&parts, results, Vec::new()).await)
    }

    /// Serves the request from the list of all its partitions, or of all in its session.
    async fn fetch_all(&mut self) -> Reply {
        let call = self.call;
        let broker = &call.context.broker;
        self.kept.session = None;
        let sessions = &call.context.fetch_sessions;
        if let Err(error) = sessions.with(|sessions| sessions.list_all(&mut self.plan)) {
            return session_error_reply(call, error);
        }

        let authorizer = call.authorizer();
        let acl_revision = authorizer.acl_revision();
        let mut full_fetch = FullFetch {
            parts: authorize_partitions(call, self.request, &mut self.plan).await,
            options: self.options,
            acl_revision,
        };
        let mut redirects = find_redirects(broker, self.request.rack_id, &full_fetch.parts);
        let was_redirected = redirects.iter().any(Option::is_some);
        if was_redirected {
            // Respond at once, so that the consumer can switch to the other replica.
            full_fetch.options.wait_max = Duration::ZERO;
        }

        let urgent = call.session.urgent_requests().wait_for_any();
        let mut results = full_fetch.run(&mut self.kept.fetcher, &authorizer, urgent).await;
        if !self.request.rack_id.is_empty() {
            keep_tiered_reads_at_leader(
                broker,
                &full_fetch.parts,
                &results.outcomes,
                &mut redirects,
            );
        }

        // This runs at most twice: for a download, and then for a filler, which it replaces.
        let mut refetch = self
            .refetch_for_download(&results, was_redirected, &redirects)
            .or_else(|| self.refetch_for_filler(&results));
        while let Some(reason) = refetch {
            drop(results);
            results = Box::pin(self.fetch_again(reason, &mut full_fetch, &authorizer)).await;
            refetch = self.refetch_for_filler(&results);
        }

        let time_left = || self.deadline.since(broker.runtime().now());
        let has_failed = results.outcomes.iter().any(Result::is_err);
        full_fetch.retry_leaderless(broker, &mut results.outcomes, time_left).await;

        let reply = self.respond(&full_fetch.parts, results, redirects).await;
        if has_failed {
            self.kept.session = None;
        }
        reply
    }

    /// Returns the reason to fetch again, if an empty response would hide records that are still
    /// being downloaded. A consumer that is sent to another replica doesn't wait for them.
    fn refetch_for_download(
        &self,
        results: &FetchResults,
        was_redirected: bool,
        redirects: &[Option<ReplicaRedirect>],
    ) -> Option<Refetch> {
        let reason = if self.request.max_wait_ms <= 0 || self.request.min_bytes <= 0 {
            Refetch::Download
        } else if was_redirected {
            Refetch::RedirectWithdrawn
        } else {
            return None;
        };

        let hides_records =
            results.is_empty_during_download() && redirects.iter().all(Option::is_none);
        hides_records.then_some(reason)
    }

    /// Returns the reason to fetch again, if a request like kafka-go's has got only a filler.
    fn refetch_for_filler(&self, results: &FetchResults) -> Option<Refetch> {
        let filler = find_lone_filler(self.call.version, results)?;
        self.plan.mode.incremental_id().is_none().then_some(Refetch::LoneFiller(filler))
    }

    /// Repeats a full fetch, with the wait that its reason calls for.
    async fn fetch_again(
        &mut self,
        reason: Refetch,
        full_fetch: &mut FullFetch,
        authorizer: &Authorizer<'_>,
    ) -> FetchResults {
        let call = self.call;
        let fetcher = &mut self.kept.fetcher;
        match reason {
            Refetch::Download => {
                full_fetch.wait_for_downloads(fetcher, authorizer, &self.wait_limit).await
            }
            Refetch::RedirectWithdrawn => {
                full_fetch.options.wait_max = self.options.wait_max;
                let urgent = call.session.urgent_requests().wait_for_any();
                full_fetch.run(fetcher, authorizer, urgent).await
            }
            Refetch::LoneFiller(filler) => {
                full_fetch.options.wait_max =
                    self.deadline.since(call.context.broker.runtime().now());
                fetch_behind_filler(call, filler, full_fetch, fetcher).await
            }
        }
    }

    /// Whether a partition's watch reports all that the response says about it.
    ///
    /// An immediate fetch reads all partitions anyway. Redirects to a rack depend on the ISR, and a
    /// replica needs a permission on the cluster.
    fn can_skip_unchanged(&self) -> bool {
        !self.options.is_immediate()
            && self.request.rack_id.is_empty()
            && !is_from_replica(self.request, self.call.version)
    }

    /// Builds the response for the plan's partitions, and records that the fetcher has served it.
    /// `redirects` is empty if the consumer names no rack.
    async fn respond(
        &mut self,
        parts: &[Result<FetchPart, Error>],
        results: FetchResults,
        redirects: Vec<Option<ReplicaRedirect>>,
    ) -> Reply {
        self.kept.session = self
            .plan
            .mode
            .incremental_id()
            .map(|id| SessionPosition { id, next_epoch: next_epoch(self.request.session_epoch) });

        let redirects = redirects.into_iter().chain(repeat(None));
        let partitions = results.outcomes.into_iter().zip(redirects).zip(parts).map(
            |((outcome, redirect), part)| {
                PartitionFetchResult::new(&self.call.context, part, outcome, redirect)
            },
        );
        let isolation = self.options.isolation;
        let reply = build_response(self.call, &self.plan, partitions.collect(), isolation).await;

        match results.credit {
            Some(credit) => reply.holding(credit),
            None => reply,
        }
    }
}

fn session_error_reply(call: &KafkaCall, error: FetchSessionError) -> Reply {
    call.reply(&FetchResponse { error_code: session_error_code(error), ..Default::default() })
}

/// Returns the request's options, within the limits of its wait and of its quota.
fn to_options(
    call: &KafkaCall,
    request: &kafka::FetchRequest<'_>,
    wait_limit: &WaitLimit,
) -> FetchOptions {
    let wait_max = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    FetchOptions {
        source: read_source(request, call.version),
        isolation: isolation_from_wire(request.isolation_level),
        wait_max: wait_max.min(wait_limit.wait_max),
        bytes_min: u64::try_from(request.min_bytes).unwrap_or(0),
        bytes_max: u64::try_from(request.max_bytes).unwrap_or(0),
        soft_bytes_max: call.session.account().fetch_bytes_max(),
    }
}

/// Whether the client claims to be a replica, or a reverse mirror.
fn is_from_replica(request: &kafka::FetchRequest<'_>, version: i16) -> bool {
    request.replica_id.max(request.replica_state.replica_id) >= 0
        || read_source(request, version) == FetchSource::ReverseMirror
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
        let current_leader = match (part, &outcome) {
            (Ok(part), Err(Error::EpochFenced)) => {
                leader_hint(context.broker.route(part.key).leadership)
            }
            (_, Err(error)) => leader_hint_from_error(error),
            _ => LeaderIdAndEpoch::default(),
        };

        let (outcome, preferred_replica) = match (outcome, redirect) {
            (Ok(fetched), Some(ReplicaRedirect::ToSameRack(node))) => (Ok(fetched), Some(node)),
            // Send both an error and a replica. Java's client and librdkafka return to the leader
            // on the error, but franz-go only follows the preferred replica.
            (outcome, Some(ReplicaRedirect::FromStaleFollower(node))) => {
                (outcome.and(Err(Error::OffsetNotAvailable)), Some(node))
            }
            (outcome, _) => (outcome, None),
        };

        Self { outcome, preferred_replica, current_leader }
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
    let to_session_topic = |name: &str, id| match version {
        TOPIC_IDS_VERSION_MIN.. => SessionTopic::Id(id),
        _ => SessionTopic::Name(name.into()),
    };

    let mut partitions = Vec::new();
    for topic in request.topics.iter() {
        let session_topic = to_session_topic(topic.topic, topic.topic_id);
        partitions.extend(topic.partitions.iter().map(|partition| {
            let key = SessionPartitionKey {
                topic: session_topic.clone(),
                partition: PartitionIndex(partition.partition),
            };
            (key, to_fetch_params(&partition))
        }));
    }

    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data.iter() {
        let session_topic = to_session_topic(topic.topic, topic.topic_id);
        forgotten.extend(topic.partitions.iter().map(|partition| SessionPartitionKey {
            topic: session_topic.clone(),
            partition: PartitionIndex(partition),
        }));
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
    PartitionFetchParams {
        offset: Offset(partition.fetch_offset),
        leader_epoch: non_negative(partition.current_leader_epoch).map(LeaderEpoch),
        bytes_max: u32::try_from(partition.partition_max_bytes).unwrap_or(0),
    }
}

/// Authorizes the plan's partitions, and converts them to the broker's fetch parts. Closes the
/// session if the request has added to it and a partition is refused.
///
/// Every request checks all partitions of its session, so a session can't outlive an ACL. A client
/// that claims to be a replica is served like any other, but also needs ClusterAction. So does
/// reverse mirroring.
async fn authorize_partitions(
    call: &KafkaCall,
    request: &kafka::FetchRequest<'_>,
    plan: &mut FetchSessionPlan,
) -> Vec<Result<FetchPart, Error>> {
    let authorizer = call.authorizer();
    let is_replica = is_from_replica(request, call.version);
    let parts = if is_replica && authorizer.authorize_cluster().is_err() {
        vec![Err(Error::TopicForbidden); plan.partitions.len()]
    } else {
        let mut parts = Vec::with_capacity(plan.partitions.len());
        for slice in plan.partitions.chunks(FETCH_SLICE_PARTITIONS) {
            yield_if_wide(call.context.broker.runtime(), plan.partitions.len()).await;
            parts.extend(slice.iter().map(|(key, params)| {
                let allowed = match &key.topic {
                    SessionTopic::Id(id) => authorizer.authorize_topic_id(*id),
                    SessionTopic::Name(name) => authorizer.authorize_topic(name),
                };
                allowed.map_err(AccessDenied::into_topic_error)?;
                resolve_partition(&call.context, key, params)
            }));
        }
        parts
    };

    let is_any_refused = || {
        parts.iter().any(|part| matches!(part, Err(Error::TopicForbidden | Error::UnknownTopicId)))
    };
    call.context.fetch_sessions.with(|sessions| sessions.close_if_refused(plan, is_any_refused));
    parts
}

/// Converts a session's partition to the broker's fetch part.
fn resolve_partition(
    context: &KafkaContext,
    key: &SessionPartitionKey,
    params: &PartitionFetchParams,
) -> Result<FetchPart, Error> {
    Ok(FetchPart {
        key: resolve_key(context, key)?,
        offset: params.offset,
        leader_epoch: params.leader_epoch,
        bytes_max: u64::from(params.bytes_max),
    })
}

/// Converts a session's key to the broker's, and resolves the topic's name to its id.
fn resolve_key(context: &KafkaContext, key: &SessionPartitionKey) -> Result<PartitionKey, Error> {
    let topic = match &key.topic {
        SessionTopic::Id(id) => *id,
        SessionTopic::Name(name) => context
            .broker
            .image(|image| image.topic_named(name).map(|topic| topic.id))
            .ok_or(Error::UnknownPartition)?,
    };
    Ok(PartitionKey { topic, partition: key.partition })
}

/// Converts the broker's fetch part to a partition of a session that identifies topics by id.
fn to_session_partition(part: &FetchPart) -> (SessionPartitionKey, PartitionFetchParams) {
    let key = SessionPartitionKey {
        topic: SessionTopic::Id(part.key.topic),
        partition: part.key.partition,
    };
    let params = PartitionFetchParams {
        offset: part.offset,
        leader_epoch: part.leader_epoch,
        bytes_max: u32::try_from(part.bytes_max).unwrap_or(u32::MAX),
    };
    (key, params)
}

/// Builds the Fetch response, and records the reported offsets in the session. An incremental
/// response omits unchanged partitions.
async fn build_response(
    call: &KafkaCall,
    plan: &FetchSessionPlan,
    results: Vec<PartitionFetchResult>,
    isolation: Isolation,
) -> Reply {
    let rt = call.context.broker.runtime();
    let mut topics: Vec<(&SessionTopic, Vec<PartitionData<'_>>)> = Vec::new();
    for (index, ((key, _), result)) in plan.partitions.iter().zip(&results).enumerate() {
        if index % FETCH_SLICE_PARTITIONS == 0 {
            yield_if_wide(rt, results.len()).await;
        }

        let outcome = &result.outcome;
        let preferred = result.preferred_replica;
        let is_included = call.context.fetch_sessions.with(|sessions| {
            let offsets = outcome.as_ref().ok().map(|fetched| ReportedOffsets {
                high_watermark: fetched.high_watermark,
                log_start: fetched.log_start,
            });
            let has_records = outcome.as_ref().is_ok_and(|fetched| !fetched.batches.is_empty());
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

    yield_if_wide(rt, results.len()).await;
    let leaders = results
        .iter()
        .filter_map(|result| non_negative(result.current_leader.leader_id))
        .map(NodeId);
    let endpoints = call.context.endpoints_of(leaders);

    let responses = topics.into_iter().map(|(topic, partitions)| {
        let (topic, topic_id) = match topic {
            SessionTopic::Id(id) => ("", *id),
            SessionTopic::Name(name) => (&**name, TopicId::ZERO),
        };
        FetchableTopicResponse { topic, topic_id, partitions: partitions.into() }
    });
    call.reply(&FetchResponse {
        session_id: plan.mode.session_id(),
        responses: responses.collect(),
        node_endpoints: endpoints.iter().map(|endpoint| endpoint.to_wire()).collect(),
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
        Ok(fetched) if version < ZSTD_VERSION_MIN && has_zstd(&fetched.batches) => {
            PartitionData { error_code: ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, ..empty }
        }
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
        // The topic was deleted after its name was resolved. These versions know no topic ids.
        Err(Error::UnknownTopicId) if version < TOPIC_IDS_VERSION_MIN => {
            PartitionData { error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ..empty }
        }
        Err(error) => PartitionData { error_code: broker_error_code(error), ..empty },
    }
}

/// Whether any batch is compressed with zstd, which clients below [`ZSTD_VERSION_MIN`] can't read.
fn has_zstd(chunks: &[Bytes]) -> bool {
    chunks
        .iter()
        .flat_map(|chunk| iter_batches(chunk))
        .any(|batch| batch.is_ok_and(|(header, _)| header.attributes.codec() == Ok(Codec::Zstd)))
}
