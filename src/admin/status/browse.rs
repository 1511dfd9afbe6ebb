//! A topic's partitions and records, whichever nodes lead them. One request does a bounded piece of work, and says
//! where the next one goes on.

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

/// Partitions in one answer.
const PARTITIONS_MAX: usize = 50;
/// A scan starts no further read after this time.
const SCAN_MAX: Duration = Duration::from_secs(1);
/// How long a request waits for its turn.
const TURN_MAX: Duration = Duration::from_secs(5);

/// Where a search begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Position {
    /// So that the answer ends with the newest record.
    Newest,
    Offset(Offset),
    Time(TimestampMs),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Search {
    pub(crate) topic: String,
    /// None is the partition in which Kafka's default partitioner puts the key, or else the first.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) from: Position,
    pub(crate) filter: Filter,
}

impl Desk {
    /// Some partitions of a topic, from the one with the index `first` on.
    pub(crate) async fn partitions(
        &self,
        viewer: &Viewer,
        name: &str,
        first: usize,
    ) -> Result<Value, Refusal> {
        let image = self.image().await?;
        let permissions = self.permissions(&image, viewer)?;
        permissions.describe_topic(name, "/api/partitions")?;
        let turn = self.turn().await?;
        let topic = topic(&image, name)?;
        let mut rows = JoinSet::new();
        for partition in topic.partitions().iter().skip(first).take(PARTITIONS_MAX) {
            let desk = self.clone();
            let image = Arc::clone(&image);
            let partition = partition.clone();
            let key = PartitionKey {
                topic: topic.id,
                partition: partition.index,
            };
            rows.spawn(async move { (key, desk.partition(&image, key, &partition).await) });
        }
        let mut rows = rows.join_all().await;
        rows.sort_by_key(|(key, _)| *key);
        let rows: Result<Vec<Value>, Refusal> = rows.into_iter().map(|(_, row)| row).collect();
        let mut rows = rows?;
        drop(turn);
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

    /// Some records of one partition. Those of open and aborted transactions are among them.
    pub(crate) async fn records(&self, viewer: &Viewer, search: Search) -> Result<Value, Refusal> {
        let image = self.image().await?;
        self.permissions(&image, viewer)?
            .read_topic(&search.topic, &self.0.readers)?;
        self.admit(viewer, QuotaKind::Fetch).await?;
        let _turn = self.turn().await?;
        // Requests that came together were all admitted before the first one was charged.
        self.check_debt(viewer, QuotaKind::Fetch).await?;
        let topic = topic(&image, &search.topic)?;
        let key = partition_of(topic, &search)?;
        let replicas = self.ask(|to| Errand::Replicas(key, to)).await?;
        self.check_leader(&image, replicas.leader)?;
        let start = self.offset(key, OffsetQuery::Earliest).await?;
        let end = self.offset(key, OffsetQuery::Latest).await?;
        let from = match search.from {
            Position::Newest => Offset(end.0 - RECORDS_MAX as i64),
            Position::Offset(offset) => offset,
            Position::Time(time) => match self.offset(key, OffsetQuery::AtTime(time)).await? {
                Offset(..0) => end,
                found => found,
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
            // It is beyond `end` if records were written meanwhile.
            "scanned_to": scan.next.to_string(),
            "scanned_records": scan.scanned_records,
            "records": scan.found,
            "skipped": scan.skipped,
        }))
    }

    /// Time and quota end a scan only after a read, so each request makes progress.
    async fn scan(
        &self,
        viewer: &Viewer,
        key: PartitionKey,
        mut scan: Scan,
        end: Offset,
    ) -> Result<Scan, Refusal> {
        let until = Instant::now() + SCAN_MAX;
        while scan.next < end && !scan.is_full() {
            let at = scan.next;
            let read = self.ask(|to| Errand::Read(key, at, to)).await?;
            let batches =
                read.map_err(|error| Refusal::unavailable(format!("read offset {at}: {error}")))?;
            let debt = self
                .charge(viewer, QuotaKind::Fetch, batches.len() as f64)
                .await?;
            // Decompressing must not hold up the probes, which this thread answers too.
            let taken = spawn_blocking(move || {
                let began = Instant::now();
                scan.take(&batches);
                (scan, began.elapsed().as_secs_f64())
            });
            let (advanced, seconds) = taken.await.map_err(Refusal::unavailable)?;
            scan = advanced;
            let debt = debt.max(self.charge(viewer, QuotaKind::Request, seconds).await?);
            if scan.next == at {
                // Compaction has left no record from here on.
                scan.next = end;
            }
            if !debt.is_zero() || Instant::now() >= until {
                break;
            }
        }
        Ok(scan)
    }

    async fn partition(
        &self,
        image: &Image,
        key: PartitionKey,
        partition: &Partition,
    ) -> Result<Value, Refusal> {
        let known = self.ask(|to| Errand::Replicas(key, to)).await?;
        let mut offsets = [None, None];
        if self.check_leader(image, known.leader).is_ok() {
            let start = self.offset(key, OffsetQuery::Earliest);
            let (start, end) = tokio::join!(start, self.offset(key, OffsetQuery::Latest));
            offsets = [start, end].map(|offset| offset.ok().map(|offset| offset.to_string()));
        }
        let replicas: Vec<i32> = partition.replicas.iter().map(|one| one.node.0).collect();
        let out_of_sync: Vec<i32> = known.out_of_sync.iter().map(|node| node.0).collect();
        Ok(json!({
            "partition": key.partition.0,
            "leader": known.leader.map(|node| node.0),
            "replicas": replicas,
            "out_of_sync": out_of_sync,
            "start": offsets[0],
            "end": offsets[1],
        }))
    }

    /// Whether the leader can be asked.
    fn check_leader(&self, image: &Image, leader: Option<NodeId>) -> Result<(), Refusal> {
        let leader = leader.ok_or_else(|| Refusal::unavailable("this partition is offline"))?;
        if leader == self.attached()?.node || image.level() >= LEVEL_OF_SAFETY_RULES {
            return Ok(());
        }
        Err(Refusal::unavailable(format!(
            "node {leader} leads this partition, and can't be asked until the upgrade is finalized: use 'corelog consume'"
        )))
    }

    async fn offset(&self, key: PartitionKey, query: OffsetQuery) -> Result<Offset, Refusal> {
        let found = self.ask(|to| Errand::Offset(key, query, to)).await?;
        found.map_err(|error| Refusal::unavailable(format!("ask the partition's leader: {error}")))
    }

    pub(super) async fn image(&self) -> Result<Arc<Image>, Refusal> {
        let node = self.attached()?.node;
        let asked = self.0.errands.ask(CORE_MAX, Errand::Image);
        asked.await.map_err(|why| Refusal::of_core(node, &why))
    }

    pub(super) async fn ask<T>(
        &self,
        errand: impl FnOnce(tokio::sync::oneshot::Sender<T>) -> Errand,
    ) -> Result<T, Refusal> {
        let asked = self.0.errands.ask(CORE_MAX, errand);
        asked.await.map_err(Refusal::Unavailable)
    }

    async fn turn(&self) -> Result<SemaphorePermit<'_>, Refusal> {
        match timeout(TURN_MAX, self.0.browsers.acquire()).await {
            Ok(Ok(turn)) => Ok(turn),
            _ => Err(Refusal::unavailable(
                "too many viewers read topics on this node: try again",
            )),
        }
    }
}

pub(super) fn topic<'i>(image: &'i Image, name: &str) -> Result<&'i Topic, Refusal> {
    let found = image.topic_named(name);
    found.ok_or_else(|| Refusal::NotFound("there is no such topic".to_owned()))
}

fn partition_of(topic: &Topic, search: &Search) -> Result<PartitionKey, Refusal> {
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
