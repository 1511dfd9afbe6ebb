//! What nodes have found to be wrong.

use corelog_base::NodeId;

use crate::Broker;
use crate::core::health;
use crate::health::{HealthVerdict, StopVerdict};
use crate::status::findings::{Finding, FindingKind, Reported, Subject, Summary};

impl Broker {
    /// Sets a finding of this core, or clears it if there is none.
    pub fn put_finding(&self, kind: FindingKind, subject: Subject, finding: Option<Finding>) {
        self.0
            .shard
            .with(|shard| shard.findings_mut().put(kind, subject, finding));
    }

    /// All findings of this core.
    pub fn findings(&self) -> Vec<Reported> {
        self.0.shard.with(|shard| shard.report())
    }

    /// The findings of all cores of all nodes that can be reached, problems first. A core or node that doesn't answer
    /// within a few seconds is a problem.
    pub async fn cluster_findings(&self) -> Vec<Summary> {
        self.cluster_health().await.findings
    }

    /// Whether the cluster is healthy, by what all nodes say now. It takes a few seconds at most.
    pub async fn cluster_health(&self) -> HealthVerdict {
        health::of_cluster(&self.0).await
    }

    /// Whether all partitions and the controller quorum would go on without a node, by what all nodes say now. A node
    /// that doesn't answer, or runs a version before 0.2.0, counts as stopped too. It takes a few seconds at most.
    pub async fn may_stop(&self, node: NodeId) -> StopVerdict {
        health::may_stop(&self.0, node).await
    }
}
