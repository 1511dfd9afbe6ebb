//! What the registry does without a request: it reads its topic, keeps the metadata and the topic
//! in step about the highest id, gives the topic its replicas, and reports to health.

use std::time::Duration;

use corelog_broker::Broker;
use corelog_broker::admin_requests::SetReplicationFactor;
use corelog_cluster::{MetadataImage, SCHEMAS_TOPIC};
use corelog_metrics::{Finding, FindingKind, FindingSubject};
use tokio::time::{Instant, sleep};

use crate::contexts::missing_context_records;
use crate::error::Result;
use crate::follower::store_failed;
use crate::records::NewRecord;
use crate::registration::conflict_error;
use crate::service::Registry;
use crate::writer::{
    Change, METADATA_CHANGE_TIMEOUT, NEEDS_FLOOR, change_metadata, check_writable, current_guard,
    floor_command, topic_fault,
};

/// The health problem that the topic gives an id two schemas.
const SCHEMA_ID_CONFLICT: FindingKind = FindingKind::problem("schema_id_conflict");
/// The health warning that new ids are refused until an operator names a floor.
const SCHEMA_IDS_UNKNOWN: FindingKind = FindingKind::warning("schema_ids_unknown");
/// The health warning that the topic's partitions or settings forbid writes.
const SCHEMAS_TOPIC_UNFIT: FindingKind = FindingKind::warning("schemas_topic_unfit");
/// The health warning that the topic has records that are skipped.
const SCHEMAS_UNREADABLE: FindingKind = FindingKind::warning("schemas_unreadable");

/// The replicas that the topic gets once the cluster has that many nodes.
const REPLICATION_FACTOR: u16 = 3;

/// How often an idle node reads the topic.
const READ_INTERVAL: Duration = Duration::from_secs(10);
/// How often the metadata is looked at, and the findings are published.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Registry {
    pub(crate) async fn run_upkeep(&self) -> ! {
        let mut next_read = Instant::now();
        loop {
            let has_read = Instant::now() >= next_read && self.follower().catch_up().await.is_ok();
            if has_read {
                next_read = Instant::now() + READ_INTERVAL;
            }

            if let Ok(image) = self.follower().fetch_image().await {
                self.publish_findings(&image);
                // The next turn repeats what has failed.
                let _ = self.guard_ids(&image).await;
                if has_read && self.node().is_ok_and(|node| image.runs_registry(node)) {
                    let _ = self.add_replicas(&image).await;
                    let _ = self.add_context_records().await;
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Protects the topic, and the ids that only the topic or only the metadata knows.
    async fn guard_ids(&self, image: &MetadataImage) -> Result<()> {
        if image.is_forming() {
            return Ok(());
        }
        let node = self.node()?;
        if !image.runs_registry(node) && !self.is_topic_foreign(image) {
            let report = MetadataImage::registry_start_request(node);
            return change_metadata(self.follower(), report).await;
        }

        let (guard, highest_id) = {
            let replica = self.follower().replica();
            let is_read = replica.is_loaded && replica.log.is_some();
            (current_guard(image, replica.log).filter(|_| is_read), replica.state.highest_id())
        };
        let Some(guard) = guard else {
            return Ok(());
        };

        // A mirror or another registry has written ids, which a recovery could lose.
        if let Some(request) = image.schema_id_reservation(guard, highest_id) {
            return change_metadata(self.follower(), request).await;
        }
        if guard.floor <= highest_id || !image.runs_registry(node) || check_writable(image).is_err()
        {
            return Ok(());
        }

        // A mirror of the topic must learn the floor too.
        self.write(None, |view| {
            let floor = view.guard.floor;
            let record = (floor > view.state.highest_id()).then(|| NewRecord::highest_id(floor));
            Ok(Change { records: Vec::from_iter(record), id: floor, result: () })
        })
        .await
    }

    /// Returns whether another registry may be writing to the topic. This node's report would lock
    /// that one out, so the report waits for the first change that a client requests here.
    fn is_topic_foreign(&self, image: &MetadataImage) -> bool {
        let topic = image.topic_named(SCHEMAS_TOPIC);
        if image.has_registry() || topic.is_some_and(|topic| topic.mirror().is_some()) {
            return false;
        }

        let is_ours =
            self.follower().read_memory(|state| topic.is_none() || state.has_own_records());
        is_ours != Some(true)
    }

    /// Raises the topic's replication factor after the cluster has grown, unless the topic of the
    /// groups' offsets is meant to have fewer replicas too.
    async fn add_replicas(&self, image: &MetadataImage) -> Result<()> {
        let factor = usize::from(REPLICATION_FACTOR);
        let partition = image.topic_named(SCHEMAS_TOPIC).and_then(|t| t.partitions().first());
        let is_short = partition.is_some_and(|p| p.moving.is_none() && p.replicas.len() < factor);
        if !is_short || image.internal_topic_replication(SCHEMAS_TOPIC) < factor {
            return Ok(());
        }

        let request = SetReplicationFactor(vec![(SCHEMAS_TOPIC.to_owned(), REPLICATION_FACTOR)]);
        let set = async |broker: Broker| broker.admin(request, METADATA_CHANGE_TIMEOUT).await;
        let outcomes = self.follower().call(set).await?;
        outcomes.and_then(|all| all.into_iter().collect()).map_err(store_failed)
    }

    /// Writes the records that version 0.6 has left out for its contexts.
    async fn add_context_records(&self) -> Result<()> {
        let missing = self.follower().read_memory(missing_context_records).unwrap_or_default();
        if missing.is_empty() {
            return Ok(());
        }
        self.write(None, |view| Ok(Change::new(missing_context_records(view.state), ()))).await
    }

    fn publish_findings(&self, image: &MetadataImage) {
        let put = |kind, finding| {
            self.follower()
                .core
                .post(move |broker| broker.put_finding(kind, FindingSubject::Cluster, finding))
        };

        let needs_floor = image.schema_id_guard().needs_floor;
        put(
            SCHEMA_IDS_UNKNOWN,
            needs_floor.then(|| Finding::new(NEEDS_FLOOR).with_command(floor_command())),
        );
        let fault =
            topic_fault(image).map(|fault| format!("the registry is read-only, because {fault}"));
        put(SCHEMAS_TOPIC_UNFIT, fault.map(Finding::new));

        self.follower().read_memory(|state| {
            let conflict =
                state.conflicts().first().map(|(context, id)| conflict_error(context, *id));
            put(SCHEMA_ID_CONFLICT, conflict.map(|error| Finding::new(error.message)));

            let unreadable = state.unreadable().map(|(count, first)| {
                let message =
                    format!("the registry skips {count} malformed records of {SCHEMAS_TOPIC}");
                let command = format!("corelog consume {SCHEMAS_TOPIC} -o {first} -n 1");
                Finding::new(message).with_command(command)
            });
            put(SCHEMAS_UNREADABLE, unreadable);
        });
    }
}
