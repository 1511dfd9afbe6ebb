//! Collects the reports of all nodes, and caches the status that is merged from them. However many
//! viewers there are, they cause at most one round of requests per second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use corelog_base::{NodeId, TimestampMs};
use corelog_broker::ClusterHealth;
use corelog_cluster::MetadataImage;
use corelog_metrics::{ClusterOverview, MetricsReport, ReceivedReport};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::health::TopicHealth;
use super::topology::topology_status;
use crate::core_calls::{CoreCallError, CoreCallQueue};

/// How long a status is reused for further viewers.
const STATUS_CACHE_TTL: Duration = Duration::from_secs(1);
/// How long to wait for a reply from core 0, which itself waits a second for other nodes' reports.
pub(super) const CORE_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of the cluster at one moment, not filtered by ACLs.
pub(super) struct StatusSnapshot {
    pub(super) status: ClusterOverview,
    /// The metadata from which the status was built.
    pub(super) image: Arc<MetadataImage>,
    pub(super) health: ClusterHealth,
    /// The topics with unhealthy partitions, by name.
    pub(super) topic_health: BTreeMap<String, TopicHealth>,
    pub(super) built_at: Instant,
}

/// A snapshot, or why it could not be built.
pub(super) type StatusSnapshotResult = Result<Arc<StatusSnapshot>, CoreCallError>;

/// Collects and caches the reports of all nodes.
#[derive(Default)]
pub(super) struct StatusCollector {
    /// This node's latest report. `None` until the node has measured something.
    local_report: watch::Sender<Option<MetricsReport>>,
    /// The collected reports and the last status. The lock is held during a round, so that viewers
    /// who arrive meanwhile share its result.
    cache: Mutex<ReportCache>,
}

/// The last report of each node, and the status that was last built from them.
#[derive(Default)]
struct ReportCache {
    /// The last report of each member, and when it was received. A dead node's report stays,
    /// because it is part of the cluster's history.
    reports: BTreeMap<NodeId, (Instant, MetricsReport)>,
    /// The result of the last round, and when that round ended.
    last_snapshot: Option<(Instant, StatusSnapshotResult)>,
}

impl StatusCollector {
    /// Replaces this node's own report.
    pub(super) fn set_local_report(&self, report: MetricsReport) {
        self.local_report.send_replace(Some(report));
    }

    /// Returns the cached status, or builds a new one if that is older than [`STATUS_CACHE_TTL`].
    pub(super) async fn status(
        &self,
        local_node: NodeId,
        core_calls: &CoreCallQueue,
    ) -> StatusSnapshotResult {
        let mut cache = self.cache.lock().await;
        if let Some((built_at, cached)) = &cache.last_snapshot
            && built_at.elapsed() < STATUS_CACHE_TTL
        {
            return cached.clone();
        }

        if let Some(report) = self.local_report.borrow().clone() {
            cache.reports.insert(local_node, (Instant::now(), report));
        }

        let snapshot = cache.build_status(local_node, core_calls).await;
        cache.last_snapshot = Some((Instant::now(), snapshot.clone()));
        snapshot
    }

    /// Fetches the other nodes' reports into the cache, without building a status.
    pub(super) async fn refresh_reports(&self, core_calls: &CoreCallQueue) {
        // Ignore the error: if core 0 doesn't reply, a viewer's own request reports that.
        drop(self.cache.lock().await.refresh_reports(core_calls).await);
    }
}

impl ReportCache {
    /// Fetches the other nodes' reports, and drops those of nodes that have left the cluster.
    /// Returns the current metadata image.
    async fn refresh_reports(
        &mut self,
        core_calls: &CoreCallQueue,
    ) -> Result<Arc<MetadataImage>, CoreCallError> {
        for (node, encoded) in core_calls
            .call(CORE_REQUEST_TIMEOUT, async |broker| broker.peer_status_reports().await)
            .await?
        {
            if let Some(report) = MetricsReport::decode(&encoded) {
                self.reports.insert(node, (Instant::now(), report));
            }
        }

        let image =
            core_calls.call(CORE_REQUEST_TIMEOUT, async |broker| broker.shared_image()).await?;
        self.reports.retain(|node, _| image.node(*node).is_some());
        Ok(image)
    }

    /// Refreshes the reports, and merges them with the metadata and the health into a status.
    async fn build_status(
        &mut self,
        local_node: NodeId,
        core_calls: &CoreCallQueue,
    ) -> StatusSnapshotResult {
        let image = self.refresh_reports(core_calls).await?;
        let check = core_calls.call(CORE_REQUEST_TIMEOUT, async |broker| {
            let health = broker.cached_health();
            (TopicHealth::count_all(&broker, &health), health)
        });
        let (topic_health, health) = check.await?;

        let reports = self.reports.iter().map(|(node, (received_at, report))| ReceivedReport {
            node: node.0,
            age_seconds: received_at.elapsed().as_secs(),
            report,
        });
        let reports: Vec<ReceivedReport<'_>> = reports.collect();
        let status =
            topology_status(local_node, wall_clock_now(), &image, &health).with_reports(&reports);
        let built_at = Instant::now();
        Ok(Arc::new(StatusSnapshot { status, image, health, topic_health, built_at }))
    }
}

/// Returns a message for each node whose stats of topics and groups are missing from `status`.
pub(super) fn missing_stats_notes(status: &ClusterOverview) -> Vec<String> {
    let without_stats = status.nodes.iter().filter(|node| node.figures.is_none());
    without_stats.map(|node| format!("node {} has not told its figures", node.id)).collect()
}

pub(super) fn wall_clock_now() -> TimestampMs {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}
