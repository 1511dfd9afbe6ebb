//! What a node has found, as it tells another one. Frozen: a change is a new version beside it.

use corelog_base::{NodeId, PartitionIndex};
use rkyv::{Archive, Deserialize, Serialize};

use crate::findings::{Severity, Summary};

#[derive(Archive, Serialize, Deserialize)]
pub(super) struct SummaryV1 {
    node: Option<i32>,
    kind: String,
    is_problem: bool,
    partitions: Vec<(String, i32)>,
    partition_count: u32,
    why: String,
    command: Option<String>,
}

impl From<Summary> for SummaryV1 {
    fn from(summary: Summary) -> Self {
        let partitions = summary.partitions.into_iter();
        Self {
            node: summary.node.map(|node| node.0),
            kind: summary.kind,
            is_problem: summary.severity == Severity::Problem,
            partitions: partitions.map(|(topic, index)| (topic, index.0)).collect(),
            partition_count: summary.partition_count,
            why: summary.why,
            command: summary.command,
        }
    }
}

impl From<SummaryV1> for Summary {
    fn from(summary: SummaryV1) -> Self {
        let partitions = summary.partitions.into_iter();
        let partitions = partitions.map(|(topic, index)| (topic, PartitionIndex(index)));
        Self {
            node: summary.node.map(NodeId),
            kind: summary.kind,
            severity: match summary.is_problem {
                true => Severity::Problem,
                false => Severity::Warning,
            },
            partitions: partitions.collect(),
            partition_count: summary.partition_count,
            why: summary.why,
            command: summary.command,
        }
    }
}
