//! Collects the reports of all nodes, and caches the status that is merged from them. However many
//! viewers there are, they cause at most one round of requests per second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use corelog_base::{NodeId, TimestampMs};
use corelog_cluster::{Image, LEVEL_OF_LONG_REPORTS};
use corelog_metrics::{Finding, Heard, Report, Status};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::errand::{CoreRequestError, Errand, Errands};
use super::layout::{finding, layout};

/// How long a status is reused for further viewers.
const STATUS_KEPT/*>STATUS_CACHE_TTL*/: Duration = Duration::from_secs(1);
/// How long to wait for a reply from core 0, which itself waits a second for other nodes' reports.
pub(super) const CORE_MAX/*>CORE_REQUEST_TIMEOUT*/: Duration = Duration::from_secs(3);
/// The pause between two rounds of collecting health findings while viewers request them. A round
/// queries every core of every node.
const FINDINGS_PAUSE: Duration = Duration::from_secs(5);
/// How long one round of collecting health findings may take.
const FINDINGS_ROUND_MAX/*>FINDINGS_ROUND_TIMEOUT*/: Duration = Duration::from_secs(20);
/// The age from which cached findings are no longer shown.
const FINDINGS_KEPT/*>FINDINGS_AGE_MAX*/: Duration = Duration::from_secs(20);
/// How long a viewer waits for the first findings. A node that hangs delays the round, but must not
/// delay the page.
const FINDINGS_WAIT/*>FINDINGS_WAIT_MAX*/: Duration = Duration::from_millis(1_500);

/// The cluster's status with the metadata image from which it was built, or why it could not be
/// built.
pub(super) type Surveyed/*>StatusSnapshotResult*/ = Result<Arc<(Status, Arc<Image>)>, CoreRequestError>;

/// Collects and caches the reports and the health findings of all nodes.
#[derive(Default)]
pub(super) struct Survey/*>StatusCollector*/ {
    /// This node's latest report. `None` until the node has measured something.
    own/*>local_report*/: watch::Sender<Option<Report>>,
    /// The collected reports and the last status. The lock is held during a round, so that viewers
    /// who arrive meanwhile share its result.
    known/*>cache*/: Mutex<Known>,
    /// The latest health findings, and when they were collected.
    findings: watch::Sender<Option<(Instant, Vec<Finding>)>>,
    /// Wakes the task that refreshes the findings.
    findings_wanted/*>findings_requested*/: Notify,
}

/// The last report of each node, and the status that was last built from them.
#[derive(Default)]
struct Known/*>ReportCache*/ {
    /// The last report of each member, and when it was received. A dead node's report stays,
    /// because it is part of the cluster's history.
    reports: BTreeMap<NodeId, (Instant, Report)>,
    /// The result of the last round, and when that round ended.
    last/*>last_snapshot*/: Option<(Instant, Surveyed)>,
}

impl Survey {
    /// Replaces this node's own report.
    pub(super) fn set_own/*>set_local_report*/(&self, report: Report) {
        self.own.send_replace(Some(report));
    }

    /// Returns the cached status, or builds a new one if that is older than [`STATUS_KEPT`].
    pub(super) async fn status(&self, local_node: NodeId, core_requests: &Errands) -> Surveyed {
        let mut cache = self.known.lock().await;
        if let Some((built_at, cached)) = &cache.last
            && built_at.elapsed() < STATUS_KEPT
        {
            return cached.clone();
        }
        if let Some(report) = self.own.borrow().clone() {
            cache.reports.insert(local_node, (Instant::now(), report));
        }
        let snapshot = cache.survey(local_node, core_requests).await;
        cache.last = Some((Instant::now(), snapshot.clone()));
        snapshot
    }

    /// Fetches the other nodes' reports into the cache, without building a status.
    pub(super) async fn collect/*>refresh_reports*/(&self, core_requests: &Errands) {
        // Ignore the error: if core 0 doesn't reply, a viewer's own request reports that.
        drop(self.known.lock().await.collect(core_requests).await);
    }

    /// Requests a refresh of the health findings, and returns recent ones. Returns
    /// [`Finding::pending`] if there are none within [`FINDINGS_WAIT`].
    pub(super) async fn findings(&self) -> Vec<Finding> {
        self.findings_wanted.notify_one();
        let mut findings = self.findings.subscribe();
        let is_recent = |(collected_at, _): &(Instant, _)| collected_at.elapsed() < FINDINGS_KEPT;
        let recent = findings.wait_for(|cached| cached.as_ref().is_some_and(is_recent));
        match timeout(FINDINGS_WAIT, recent).await {
            Ok(Ok(cached)) => cached.clone().map(|(_, list)| list).unwrap_or_default(),
            _ => vec![Finding::pending()],
        }
    }

    /// Collects the cluster's health findings whenever a viewer has requested them, with
    /// [`FINDINGS_PAUSE`] between rounds.
    pub(super) async fn keep_findings/*>run_findings_refresh*/(&self, core_requests: &Errands) -> ! {
        loop {
            self.findings_wanted.notified().await;
                        if let Ok(summaries) = core_requests.ask(FINDINGS_ROUND_MAX, Errand::Findings).await {
                            let findings = summaries.into_iter().map(finding).collect();
                            self.findings.send_replace(Some((Instant::now(), findings)));
            }
            sleep(FINDINGS_PAUSE).await;
        }
    }
}

impl Known {
    /// Fetches the other nodes' reports, and drops those of nodes that have left the cluster.
    /// Returns the current metadata image.
    async fn collect/*>refresh_reports*/(&mut self, core_requests: &Errands) -> Result<Arc<Image>, CoreRequestError> {
        for (node, encoded) in core_requests.ask(CORE_MAX, Errand::Bulletins).await? {
            if let Some(report) = Report::decode(&encoded) {
                self.reports.insert(node, (Instant::now(), report));
            }
        }
        let image = core_requests.ask(CORE_MAX, Errand::Image).await?;
        self.reports.retain(|node, _| image.node(*node).is_some());
        Ok(image)
    }

    /// Refreshes the reports, and merges them with the metadata and the health into a status.
    async fn survey/*>build_status*/(&mut self, local_node: NodeId, core_requests: &Errands) -> Surveyed {
        let image = self.collect(core_requests).await?;
        let health = core_requests.ask(CORE_MAX, Errand::Health).await?;
        let reports = self.reports.iter().map(|(node, (received_at, report))| Heard {
            node: node.0,
            age_seconds: received_at.elapsed().as_secs(),
            report,
        });
        let reports: Vec<Heard<'_>> = reports.collect();
        let status = layout(local_node, wall(), &image, &health).with_reports(&reports);
        Ok(Arc::new((status, image)))
    }
}

/// Returns a message for each reason why `status` may lack stats of topics and groups.
pub(super) fn gaps/*>missing_stats_notes*/(status: &Status, feature_level: u16) -> Vec<String> {
    let may_be_truncated = status.nodes.len() > 1 && feature_level < LEVEL_OF_LONG_REPORTS;
    let truncation_note = "other nodes report only their largest metrics until the upgrade is finalized";
    let without_stats = status.nodes.iter().filter(|node| node.figures.is_none());
    without_stats
        .map(|node| format!("node {} has not told its figures", node.id))
        .chain(may_be_truncated.then(|| truncation_note.to_owned()))
        .collect()
}

pub(super) fn wall/*>wall_clock_now*/() -> TimestampMs {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since_epoch.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_may_be_incomplete_until_the_upgrade_is_finalized() {
        let two_nodes = r#"{"nodes": [{"id": 1, "figures": {}}, {"id": 2, "figures": {}}]}"#;
        let status: Status = serde_json::from_str(two_nodes).unwrap();
        assert!(gaps(&status, LEVEL_OF_LONG_REPORTS).is_empty());
        assert_eq!(gaps(&status, LEVEL_OF_LONG_REPORTS - 1).len(), 1);
    }
}
