//! Asks all nodes for their reports, and keeps the answers. However many viewers there are, nodes are asked at most once
//! a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use corelog_base::{NodeId, TimestampMs};
use corelog_cluster::{Image, LEVEL_OF_LONG_REPORTS};
use corelog_metrics::{Finding, Heard, Report, Status};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::errand::{Errand, Errands};
use super::layout::{finding, layout};

/// For how long a status is given to further viewers.
const STATUS_KEPT: Duration = Duration::from_secs(1);
/// How long core 0 may take. It waits a second for other nodes.
pub(super) const CORE_MAX: Duration = Duration::from_secs(3);
/// Between two rounds for findings while somebody looks. A round asks every core of every node.
const FINDINGS_PAUSE: Duration = Duration::from_secs(5);
const FINDINGS_ROUND_MAX: Duration = Duration::from_secs(20);
/// Older findings are not shown.
const FINDINGS_KEPT: Duration = Duration::from_secs(20);
/// A viewer waits so long for the first findings. A node that hangs holds up the round, and must not hold up the page.
const FINDINGS_WAIT: Duration = Duration::from_millis(1_500);

/// A status, and the metadata by which it was made.
pub(super) type Surveyed = Result<Arc<(Status, Arc<Image>)>, String>;

#[derive(Default)]
pub(super) struct Survey {
    /// This node's latest. None until it has measured something.
    own: watch::Sender<Option<Report>>,
    /// Locked during a round, so that viewers who come meanwhile share it.
    known: Mutex<Known>,
    findings: watch::Sender<Option<(Instant, Vec<Finding>)>>,
    findings_wanted: Notify,
}

#[derive(Default)]
struct Known {
    /// The last report of each member, and when it came. That of a dead node is still part of the cluster's history.
    reports: BTreeMap<NodeId, (Instant, Report)>,
    last: Option<(Instant, Surveyed)>,
}

impl Survey {
    pub(super) fn set_own(&self, report: Report) {
        self.own.send_replace(Some(report));
    }

    pub(super) async fn status(&self, own: NodeId, errands: &Errands) -> Surveyed {
        let mut known = self.known.lock().await;
        if let Some((at, last)) = &known.last
            && at.elapsed() < STATUS_KEPT
        {
            return last.clone();
        }
        if let Some(report) = self.own.borrow().clone() {
            known.reports.insert(own, (Instant::now(), report));
        }
        let surveyed = known.survey(own, errands).await;
        known.last = Some((Instant::now(), surveyed.clone()));
        surveyed
    }

    /// Only keeps the reports of other nodes current.
    pub(super) async fn collect(&self, errands: &Errands) {
        // A viewer is told if core 0 doesn't answer.
        drop(self.known.lock().await.collect(errands).await);
    }

    /// The latest ones. [`Finding::pending`] if there are none in time.
    pub(super) async fn findings(&self) -> Vec<Finding> {
        self.findings_wanted.notify_one();
        let mut findings = self.findings.subscribe();
        let is_recent = |(at, _): &(Instant, _)| at.elapsed() < FINDINGS_KEPT;
        let recent = findings.wait_for(|known| known.as_ref().is_some_and(is_recent));
        match timeout(FINDINGS_WAIT, recent).await {
            Ok(Ok(known)) => known.clone().map(|(_, all)| all).unwrap_or_default(),
            _ => vec![Finding::pending()],
        }
    }

    /// Asks for findings for as long as viewers want them.
    pub(super) async fn keep_findings(&self, errands: &Errands) -> ! {
        loop {
            self.findings_wanted.notified().await;
            if let Ok(found) = errands.ask(FINDINGS_ROUND_MAX, Errand::Findings).await {
                let found = found.into_iter().map(finding).collect();
                self.findings.send_replace(Some((Instant::now(), found)));
            }
            sleep(FINDINGS_PAUSE).await;
        }
    }
}

impl Known {
    async fn collect(&mut self, errands: &Errands) -> Result<Arc<Image>, String> {
        for (node, text) in errands.ask(CORE_MAX, Errand::Bulletins).await? {
            if let Some(report) = Report::decode(&text) {
                self.reports.insert(node, (Instant::now(), report));
            }
        }
        let image = errands.ask(CORE_MAX, Errand::Image).await?;
        self.reports.retain(|node, _| image.node(*node).is_some());
        Ok(image)
    }

    async fn survey(&mut self, own: NodeId, errands: &Errands) -> Surveyed {
        let image = self.collect(errands).await?;
        let health = errands.ask(CORE_MAX, Errand::Health).await?;
        let heard = self.reports.iter().map(|(node, (at, report))| Heard {
            node: node.0,
            age_seconds: at.elapsed().as_secs(),
            report,
        });
        let heard: Vec<Heard<'_>> = heard.collect();
        let status = layout(own, wall(), &image, &health).with_reports(&heard);
        Ok(Arc::new((status, image)))
    }
}

/// A sentence for each reason why a status may lack figures of topics and groups.
pub(super) fn gaps(status: &Status, level: u16) -> Vec<String> {
    let may_be_cut = status.nodes.len() > 1 && level < LEVEL_OF_LONG_REPORTS;
    let cut = "other nodes tell only their largest figures until the upgrade is finalized";
    let silent = status.nodes.iter().filter(|node| node.figures.is_none());
    silent
        .map(|node| format!("node {} has not told its figures", node.id))
        .chain(may_be_cut.then(|| cut.to_owned()))
        .collect()
}

pub(super) fn wall() -> TimestampMs {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    TimestampMs(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_may_be_incomplete_until_the_upgrade_is_finalized() {
        let two = r#"{"nodes": [{"id": 1, "figures": {}}, {"id": 2, "figures": {}}]}"#;
        let status: Status = serde_json::from_str(two).unwrap();
        assert!(gaps(&status, LEVEL_OF_LONG_REPORTS).is_empty());
        assert_eq!(gaps(&status, LEVEL_OF_LONG_REPORTS - 1).len(), 1);
    }
}
