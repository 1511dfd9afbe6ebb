//! Lists a topic's partitions and reads its records, whichever nodes lead them. Each request does a
//! bounded amount of work, and returns where the next one continues.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{NodeId, Offset, PartitionIndex, TimestampMs, TopicId};
use corelog_broker::{Broker, OffsetQuery, PartitionKey};
use corelog_cluster::{MetadataImage, PartitionRegistration, QuotaKind, TopicImage};
use corelog_front::ClientIdentity;
use corelog_record::key_partition;
use serde_json::{Value, json};
use tokio::sync::SemaphorePermit;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

use super::collector::CORE_REQUEST_TIMEOUT;
use super::decoding::SchemaDecoding;
use super::error::StatusError;
use super::lookup::LookupRequest;
use super::records::{FoundRecord, PAGE_RECORDS_MAX, RecordScan, RecordSearchFilter};
use super::service::StatusService;

/// The maximum number of partitions in one response.
const PAGE_PARTITIONS_MAX: usize = 50;
/// The time after which a scan for records starts no further read.
const SCAN_TIME_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for a permit to browse partitions or records.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(5);

/// Where a search for records starts: near the newest record, at an offset, or at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SearchStart {
    /// One page before the end, so that the response ends with the newest record.
    Newest,
    Offset(Offset),
    /// The first record with this timestamp or a later one.
    Time(TimestampMs),
}

/// A viewer's request for records of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct RecordSearch {
    pub(crate) topic: String,
    /// The partition to read. `None` selects the one in which Kafka's default partitioner puts the
    /// filter's key, or partition 0 without a key.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) from: SearchStart,
    pub(crate) filter: RecordSearchFilter,
}

/// The leader and the out-of-sync replicas of one partition.
struct ReplicaOverview {
    /// The leader, or `None` if the partition is offline.
    leader: Option<NodeId>,
    /// The nodes whose replicas lack records or are unreachable.
    out_of_sync: Vec<NodeId>,
}

impl ReplicaOverview {
    fn of(broker: &Broker, key: PartitionKey) -> Self {
        let out_of_sync = broker.out_of_sync_replicas(key).into_iter().map(|replica| replica.node);
        Self { leader: broker.available_leader(key), out_of_sync: out_of_sync.collect() }
    }
}

impl StatusService {
    /// Serves `/api/partitions`: one page of a topic's partitions, starting at index `first`.
    pub(crate) async fn list_partitions(
        &self,
        viewer: &ClientIdentity,
        name: &str,
        first: usize,
    ) -> Result<Value, StatusError> {
        let image = self.fetch_image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.require_describe_topic(name, "/api/partitions")?;

        let permit = self.acquire_browse_permit().await?;
        let topic = find_topic(&image, name)?;
        let mut rows = JoinSet::new();
        for partition in topic.partitions().iter().skip(first).take(PAGE_PARTITIONS_MAX) {
            let service = self.clone();
            let partition = partition.clone();
            let key = PartitionKey { topic: topic.id, partition: partition.index };
            rows.spawn(async move { (key, service.partition_row(key, &partition).await) });
        }

        let mut rows = rows.join_all().await;
        rows.sort_by_key(|(key, _)| *key);
        let rows: Result<Vec<Value>, StatusError> = rows.into_iter().map(|(_, row)| row).collect();
        let mut rows = rows?;
        drop(permit);

        if permissions.may_describe_cluster() {
            self.add_partition_loads(&image, topic, first, &mut rows).await;
        }

        Ok(json!({
            "topic_id": topic.id.to_string(),
            "first": first,
            "partition_count": topic.partition_count(),
            "per_page": PAGE_PARTITIONS_MAX,
            "partitions": rows,
        }))
    }

    /// Serves `/api/records`: one page of the records that match `search`. Records of open and
    /// aborted transactions are included, and marked.
    pub(crate) async fn search_records(
        &self,
        viewer: &ClientIdentity,
        search: RecordSearch,
        decoding: SchemaDecoding,
    ) -> Result<Value, StatusError> {
        let image = self.fetch_image().await?;
        let _permit = self.admit_read(&image, viewer, &search.topic).await?;

        let topic = find_topic(&image, &search.topic)?;
        let key = select_partition(topic, &search)?;
        let replicas =
            self.call_core(async move |broker| ReplicaOverview::of(&broker, key)).await?;
        if replicas.leader.is_none() {
            return Err(StatusError::unavailable("this partition is offline"));
        }

        let start = self.query_offset(key, OffsetQuery::Earliest).await?;
        let end = self.query_offset(key, OffsetQuery::Latest).await?;
        let from = match search.from {
            SearchStart::Newest => Offset(end.0 - PAGE_RECORDS_MAX as i64),
            SearchStart::Offset(offset) => offset,
            SearchStart::Time(time) => {
                match self.query_offset(key, OffsetQuery::AtTime(time)).await? {
                    // A negative offset means that no record is that recent.
                    Offset(..0) => end,
                    offset => offset,
                }
            }
        };
        let from = from.min(end).max(start);

        let scan = RecordScan::new(key.partition, from, search.filter).with_decoding(decoding);
        let mut scan = self.run_scan(viewer, key, scan, end).await?;
        let undecoded = self.decode_and_filter(viewer, &search.topic, &mut scan).await;
        let records = self.records_with_outcomes(&image, topic.id, scan.matches).await;

        Ok(json!({
            "topic_id": topic.id.to_string(),
            "partition": key.partition.0,
            "partition_count": topic.partition_count(),
            "start": start.to_string(),
            "end": end.to_string(),
            "from": from.to_string(),
            "next": (scan.next_offset < end).then(|| scan.next_offset.to_string()),
            // This is beyond `end` if records were appended during the scan.
            "scanned_to": scan.next_offset.to_string(),
            "scanned_records": scan.scanned_records,
            "records": records,
            "skipped": scan.skipped,
            "undecoded": undecoded,
        }))
    }

    /// Checks that the viewer may read the topic, and waits for its fetch quota and for a permit.
    pub(super) async fn admit_read(
        &self,
        image: &MetadataImage,
        viewer: &ClientIdentity,
        topic: &str,
    ) -> Result<SemaphorePermit<'_>, StatusError> {
        self.permissions(image, viewer)?.require_read_topic(topic, &self.0.audited_reads)?;
        self.wait_for_quota(viewer, QuotaKind::Fetch).await?;
        let permit = self.acquire_browse_permit().await?;
        // Check again: concurrent requests were all admitted before the first one was charged.
        self.check_quota(viewer, QuotaKind::Fetch).await?;
        Ok(permit)
    }

    /// Returns the records as JSON. Their key `transaction` is null outside of a transaction, and
    /// `unknown` if no leader has reported the outcome.
    pub(super) async fn records_with_outcomes(
        &self,
        image: &MetadataImage,
        topic: TopicId,
        records: Vec<FoundRecord>,
    ) -> Vec<Value> {
        let mut batches = Vec::new();
        for batch in records.iter().filter_map(|record| record.transactional_batch) {
            if !batches.contains(&batch) {
                batches.push(batch);
            }
        }

        let mut outcomes = Vec::new();
        if !batches.is_empty() {
            let responses = self.look_up(image, LookupRequest::Outcomes(topic.0, batches)).await;
            let responses = responses.unwrap_or_default().by_node.into_values();
            outcomes.extend(responses.flat_map(|response| response.outcomes));
        }

        let outcome_of = |batch| {
            let found = outcomes.iter().find(|(reported, _)| *reported == batch);
            found.map_or(json!("unknown"), |(_, outcome)| json!(outcome))
        };
        let to_json = |mut record: FoundRecord| {
            record.json["partition"] = record.partition.0.into();
            record.json["transaction"] = record.transactional_batch.map(outcome_of).into();
            record.json
        };
        records.into_iter().map(to_json).collect()
    }

    /// Reads batches from the partition's leader into `scan`, until the scan is full, reaches
    /// `end`, or runs out of time or quota.
    ///
    /// Time and quota are checked only after a read, so each request makes progress.
    pub(super) async fn run_scan(
        &self,
        viewer: &ClientIdentity,
        key: PartitionKey,
        mut scan: RecordScan,
        end: Offset,
    ) -> Result<RecordScan, StatusError> {
        let deadline = Instant::now() + SCAN_TIME_MAX;
        while scan.next_offset < end && !scan.is_full() {
            let read_offset = scan.next_offset;
            let read = self
                .call_core(async move |broker| broker.read_at_leader(key, read_offset).await)
                .await?;
            let batches = read.map_err(|error| {
                StatusError::unavailable(format!("read offset {read_offset}: {error}"))
            })?;
            let throttle_time =
                self.charge_quota(viewer, QuotaKind::Fetch, batches.len() as f64).await?;

            // Decompression must not delay the probes, which this thread serves too.
            let task = spawn_blocking(move || {
                let started = Instant::now();
                scan.scan_batches(&batches);
                (scan, started.elapsed().as_secs_f64())
            });
            let (advanced, seconds) = task.await.map_err(StatusError::unavailable)?;
            scan = advanced;

            let throttle_time =
                throttle_time.max(self.charge_quota(viewer, QuotaKind::Request, seconds).await?);
            if scan.next_offset == read_offset {
                // Compaction has left no record from here on.
                scan.next_offset = end;
            }
            if !throttle_time.is_zero() || Instant::now() >= deadline {
                break;
            }
        }

        Ok(scan)
    }

    /// Returns a partition's leader, replicas, and start and end offsets as JSON. The offsets are
    /// null if the leader can't be queried.
    async fn partition_row(
        &self,
        key: PartitionKey,
        partition: &PartitionRegistration,
    ) -> Result<Value, StatusError> {
        let status = self.call_core(async move |broker| ReplicaOverview::of(&broker, key)).await?;

        let mut offsets = [None, None];
        if status.leader.is_some() {
            let start = self.query_offset(key, OffsetQuery::Earliest);
            let (start, end) = tokio::join!(start, self.query_offset(key, OffsetQuery::Latest));
            offsets = [start, end].map(|offset| offset.ok().map(|offset| offset.to_string()));
        }

        let replicas: Vec<i32> = partition.replicas.iter().map(|replica| replica.node.0).collect();
        let out_of_sync: Vec<i32> = status.out_of_sync.iter().map(|node| node.0).collect();
        Ok(json!({
            "partition": key.partition.0,
            "leader": status.leader.map(|node| node.0),
            "replicas": replicas,
            "out_of_sync": out_of_sync,
            "start": offsets[0],
            "end": offsets[1],
        }))
    }

    /// Looks up an offset at the partition's leader.
    async fn query_offset(
        &self,
        key: PartitionKey,
        query: OffsetQuery,
    ) -> Result<Offset, StatusError> {
        let offset =
            self.call_core(async move |broker| broker.offset_at_leader(key, query).await).await?;
        offset.map_err(|error| {
            StatusError::unavailable(format!("query the partition's leader: {error}"))
        })
    }

    /// Fetches the current metadata image from core 0.
    pub(super) async fn fetch_image(&self) -> Result<Arc<MetadataImage>, StatusError> {
        let node = self.broker_context()?.local_node;
        let reply =
            self.0.core_calls.call(CORE_REQUEST_TIMEOUT, async |broker| broker.shared_image());
        reply.await.map_err(|error| StatusError::core_unavailable(node, error))
    }

    /// Runs `call` on core 0, and waits up to [`CORE_REQUEST_TIMEOUT`] for its result.
    pub(super) async fn call_core<T: Send + 'static>(
        &self,
        call: impl AsyncFnOnce(Broker) -> T + Send + 'static,
    ) -> Result<T, StatusError> {
        let reply = self.0.core_calls.call(CORE_REQUEST_TIMEOUT, call);
        reply.await.map_err(StatusError::unavailable)
    }

    /// Waits up to [`PERMIT_WAIT_MAX`] for one of the permits that bound concurrent requests for
    /// partitions and records.
    async fn acquire_browse_permit(&self) -> Result<SemaphorePermit<'_>, StatusError> {
        match timeout(PERMIT_WAIT_MAX, self.0.browse_permits.acquire()).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(StatusError::unavailable(
                "too many viewers are reading topics on this node: try again",
            )),
        }
    }
}

/// Returns the topic called `name`, or a not-found error.
pub(super) fn find_topic<'i>(
    image: &'i MetadataImage,
    name: &str,
) -> Result<&'i TopicImage, StatusError> {
    image
        .topic_named(name)
        .ok_or_else(|| StatusError::NotFound("there is no such topic".to_owned()))
}

/// Returns the partition that a search reads: the requested one, or else that of the filter's key,
/// or else partition 0. Fails if it doesn't exist.
fn select_partition(
    topic: &TopicImage,
    search: &RecordSearch,
) -> Result<PartitionKey, StatusError> {
    let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    let by_key = search.filter.key.as_ref().map(|key| key_partition(key.likely_key(), count));
    let partition = search.partition.or(by_key).unwrap_or(PartitionIndex(0));

    match topic.partition(partition) {
        Some(_) => Ok(PartitionKey { topic: topic.id, partition }),
        None => Err(StatusError::no_such_partition(count)),
    }
}
