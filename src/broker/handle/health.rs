//! The findings of this core, and the health checks of the whole cluster.

use corelog_base::NodeId;
use corelog_cluster::MetadataImage;
use corelog_metrics::{Finding, FindingKind, FindingSubject, FindingSummary, ReportedFinding};

use crate::Broker;
use crate::core::health;
use crate::health::{HealthVerdict, StopVerdict};

impl Broker {
    /// Sets this core's finding of `kind` about `subject`, or clears it if `finding` is `None`.
    pub fn put_finding(
        &self,
        kind: FindingKind,
        subject: FindingSubject,
        finding: Option<Finding>,
    ) {
        self.0.shard.with(|shard| shard.findings_mut().set_or_clear(kind, subject, finding));
    }

    /// Returns the current problems and warnings of this core.
    pub fn findings(&self) -> Vec<ReportedFinding> {
        self.0.shard.with(|shard| shard.collect_findings())
    }

    /// Collects the findings of all cores of all reachable nodes, problems first. A core or node
    /// that does not respond within a few seconds counts as a problem.
    pub async fn cluster_findings(&self) -> Vec<FindingSummary> {
        self.cluster_health().await.findings
    }

    /// Checks the cluster's health with fresh reports from all nodes. Takes at most a few seconds.
    pub async fn cluster_health(&self) -> HealthVerdict {
        health::check_cluster(&self.0).await
    }

    /// Checks with fresh reports from all nodes whether all partitions and the controller quorum
    /// stay available without `nodes`. A node that does not respond counts as stopped too. Takes at
    /// most a few seconds.
    ///
    /// The obstacles name only the topics that `may_describe` accepts.
    pub async fn may_stop(
        &self,
        nodes: &[NodeId],
        may_describe: &dyn Fn(&MetadataImage, &str) -> bool,
    ) -> StopVerdict {
        health::may_stop(&self.0, nodes, may_describe).await
    }
}
