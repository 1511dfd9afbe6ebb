//! Lists a topic's partitions and reads its records, whichever nodes lead them. Each request does a
//! bounded amount of work, and returns where the next one continues.

use std::sync::Arc;
use std::time::Duration;

use corelog_base::{NodeId, Offset, PartitionIndex, TimestampMs};
use corelog_broker::{OffsetQuery, PartitionKey};
use corelog_cluster::{Image, LEVEL_OF_SAFETY_RULES, Partition, QuotaKind, Topic};
use corelog_front::Viewer;
use corelog_record::key_partition;
use serde_json::{Value, json};
use tokio::sync::SemaphorePermit;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, timeout};

use super::desk::Desk;
use super::errand::Errand;
use super::records::{Filter, RECORDS_MAX, Scan};
use super::refusal::Refusal;
use super::survey::CORE_MAX;

/// The maximum number of partitions in one response.
const PARTITIONS_MAX/*>PAGE_PARTITIONS_MAX*/: usize = 50;
/// The time after which a scan for records starts no further read.
const SCAN_MAX/*>SCAN_TIME_MAX*/: Duration = Duration::from_secs(1);
/// How long a request waits for a permit to browse partitions or records.
const TURN_MAX/*>PERMIT_WAIT_MAX*/: Duration = Duration::from_secs(5);

/// Where in a partition a search for records starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Position/*>SearchStart*/ {
    /// One page before the end, so that the response ends with the newest record.
    Newest,
    Offset(Offset),
    /// The first record with this timestamp or a later one.
    Time(TimestampMs),
}

/// A viewer's request for records of one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Search/*>RecordSearch*/ {
    pub(crate) topic: String,
    /// The partition to read. `None` selects the one in which Kafka's default partitioner puts the
    /// filter's key, or partition 0 without a key.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) from: Position,
    pub(crate) filter: Filter,
}

impl Desk {
    /// Serves `/api/partitions`: one page of a topic's partitions, starting at index `first`.
    pub(crate) async fn partitions/*>list_partitions*/(
        &self,
        viewer: &Viewer,
        name: &str,
        first: usize,
    ) -> Result<Value, Refusal> {
        let image = self.image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.describe_topic(name, "/api/partitions")?;
        let permit = self.turn().await?;
        let topic = topic(&image, name)?;
        let mut rows = JoinSet::new();
        for partition in topic.partitions().iter().skip(first).take(PARTITIONS_MAX) {
            let service = self.clone();
            let image = Arc::clone(&image);
            let partition = partition.clone();
            let key = PartitionKey {
                topic: topic.id,
                partition: partition.index,
            };
            rows.spawn(async move { (key, service.partition(&image, key, &partition).await) });
        }
        let mut rows = rows.join_all().await;
        rows.sort_by_key(|(key, _)| *key);
        let rows: Result<Vec<Value>, Refusal> = rows.into_iter().map(|(_, row)| row).collect();
        let mut rows = rows?;
        drop(permit);
        if permissions.may_describe_cluster() {
            self.add_loads(&image, topic, first, &mut rows).await;
        }
        Ok(json!({
            "first": first,
            "partition_count": topic.partition_count(),
            "per_page": PARTITIONS_MAX,
            "partitions": rows,
        }))
    }

    /// Serves `/api/records`: one page of the records that match `search`. Records of open and
    /// aborted transactions are included.
    pub(crate) async fn records/*>search_records*/(&self, viewer: &Viewer, search: Search) -> Result<Value, Refusal> {
        let image = self.image().await?;
        self.permissions(&image, viewer)?
            .read_topic(&search.topic, &self.0.readers)?;
        self.admit(viewer, QuotaKind::Fetch).await?;
        let _permit = self.turn().await?;
        // Check again: concurrent requests were all admitted before the first one was charged.
        self.check_debt(viewer, QuotaKind::Fetch).await?;
        let topic = topic(&image, &search.topic)?;
        let key = partition_of(topic, &search)?;
        let replicas = self.ask(|reply_to| Errand::Replicas(key, reply_to)).await?;
        self.check_leader(&image, replicas.leader)?;
        let start = self.offset(key, OffsetQuery::Earliest).await?;
        let end = self.offset(key, OffsetQuery::Latest).await?;
        let from = match search.from {
            Position::Newest => Offset(end.0 - RECORDS_MAX as i64),
            Position::Offset(offset) => offset,
            Position::Time(time) => match self.offset(key, OffsetQuery::AtTime(time)).await? {
                // A negative offset means that no record is that recent.
                Offset(..0) => end,
                offset => offset,
            },
        };
        let from = from.min(end).max(start);
        let scan = Scan::new(from, search.filter);
        let scan = self.scan(viewer, key, scan, end).await?;
        Ok(json!({
            "partition": key.partition.0,
            "partition_count": topic.partition_count(),
            "start": start.to_string(),
            "end": end.to_string(),
            "from": from.to_string(),
            "next": (scan.next < end).then(|| scan.next.to_string()),
            // This is beyond `end` if records were appended during the scan.
            "scanned_to": scan.next.to_string(),
            "scanned_records": scan.scanned_records,
            "records": scan.found,
            "skipped": scan.skipped,
        }))
    }

    /// Reads batches from the partition's leader into `scan`, until the scan is full, reaches
    /// `end`, or runs out of time or quota.
    ///
    /// Time and quota are checked only after a read, so each request makes progress.
    async fn scan/*>run_scan*/(
        &self,
        viewer: &Viewer,
        key: PartitionKey,
        mut scan: Scan,
        end: Offset,
    ) -> Result<Scan, Refusal> {
        let deadline = Instant::now() + SCAN_MAX;
        while scan.next < end && !scan.is_full() {
            let read_offset = scan.next;
            let read = self.ask(|reply_to| Errand::Read(key, read_offset, reply_to)).await?;
            let batches =
                read.map_err(|error| Refusal::unavailable(format!("read offset {read_offset}: {error}")))?;
            let throttle_time = self
                .charge(viewer, QuotaKind::Fetch, batches.len() as f64)
                .await?;
            // Decompression must not delay the probes, which this thread serves too.
            let task = spawn_blocking(move || {
                let started = Instant::now();
                scan.take(&batches);
                (scan, started.elapsed().as_secs_f64())
            });
            let (advanced, seconds) = task.await.map_err(Refusal::unavailable)?;
            scan = advanced;
            let throttle_time = throttle_time.max(self.charge(viewer, QuotaKind::Request, seconds).await?);
            if scan.next == read_offset {
                // Compaction has left no record from here on.
                scan.next = end;
            }
            if !throttle_time.is_zero() || Instant::now() >= deadline {
                break;
            }
        }
        Ok(scan)
    }

    /// Returns a partition's leader, replicas, and start and end offsets as JSON. The offsets are
    /// null if the leader can't be queried.
    async fn partition/*>partition_row*/(
        &self,
        image: &Image,
        key: PartitionKey,
        partition: &Partition,
    ) -> Result<Value, Refusal> {
        let status = self.ask(|reply_to| Errand::Replicas(key, reply_to)).await?;
        let mut offsets = [None, None];
        if self.check_leader(image, status.leader).is_ok() {
            let start = self.offset(key, OffsetQuery::Earliest);
            let (start, end) = tokio::join!(start, self.offset(key, OffsetQuery::Latest));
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

    /// Fails if the partition is offline, or if another node leads it and the feature level does
    /// not allow queries between nodes yet.
    fn check_leader/*>check_leader_queryable*/(&self, image: &Image, leader: Option<NodeId>) -> Result<(), Refusal> {
        let leader = leader.ok_or_else(|| Refusal::unavailable("this partition is offline"))?;
        if leader == self.attached()?.node || image.level() >= LEVEL_OF_SAFETY_RULES {
            return Ok(());
        }
        Err(Refusal::unavailable(format!(
            "node {leader} leads this partition, and can't be queried until the upgrade is finalized: use 'corelog consume'"
        )))
    }

    /// Looks up an offset at the partition's leader.
    async fn offset/*>query_offset*/(&self, key: PartitionKey, query: OffsetQuery) -> Result<Offset, Refusal> {
        let offset = self.ask(|reply_to| Errand::Offset(key, query, reply_to)).await?;
        offset.map_err(|error| Refusal::unavailable(format!("query the partition's leader: {error}")))
    }

    /// Fetches the current metadata image from core 0.
    pub(super) async fn image/*>fetch_image*/(&self) -> Result<Arc<Image>, Refusal> {
        let node = self.attached()?.node;
        let reply = self.0.errands.ask(CORE_MAX, Errand::Image);
        reply.await.map_err(|error| Refusal::of_core(node, error))
    }

    /// Sends core 0 the request that `make_request` builds around a reply channel, and waits up to
    /// [`CORE_MAX`] for the reply.
    pub(super) async fn ask/*>call_core*/<T>(
        &self,
        make_request: impl FnOnce(tokio::sync::oneshot::Sender<T>) -> Errand,
    ) -> Result<T, Refusal> {
        let reply = self.0.errands.ask(CORE_MAX, make_request);
        reply.await.map_err(Refusal::unavailable)
    }

    /// Waits up to [`TURN_MAX`] for one of the permits that bound concurrent requests for
    /// partitions and records.
    async fn turn/*>acquire_browse_permit*/(&self) -> Result<SemaphorePermit<'_>, Refusal> {
        match timeout(TURN_MAX, self.0.browsers.acquire()).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(Refusal::unavailable(
                "too many viewers are reading topics on this node: try again",
            )),
        }
    }
}

/// Returns the topic called `name`, or a not-found error.
pub(super) fn topic/*>find_topic*/<'i>(image: &'i Image, name: &str) -> Result<&'i Topic, Refusal> {
        image
            .topic_named(name)
            .ok_or_else(|| Refusal::NotFound("there is no such topic".to_owned()))
}

/// Returns the partition that a search reads: the requested one, or else that of the filter's key,
/// or else partition 0. Fails if it doesn't exist.
fn partition_of/*>select_partition*/(topic: &Topic, search: &Search) -> Result<PartitionKey, Refusal> {
    let count = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    let by_key = search
        .filter
        .key
        .as_ref()
        .map(|key| key_partition(key, count));
    let partition = search.partition.or(by_key).unwrap_or(PartitionIndex(0));
    match topic.partition(partition) {
        Some(_) => Ok(PartitionKey {
            topic: topic.id,
            partition,
        }),
        None => Err(Refusal::NotFound(format!(
            "the topic has the partitions 0 to {}",
            count - 1
        ))),
    }
}
