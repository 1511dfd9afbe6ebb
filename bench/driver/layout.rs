//! The leaders and offsets of the benchmark's topic, as either protocol reports them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use corelog_base::{Offset, PartitionIndex};

use super::assignment::PartitionSpan;
use crate::{Error, ErrorKind};

/// How long a cluster may take to balance a new topic's leaders. corelog's controller plans that
/// within two seconds, and a leader hands over once its successor has been in sync for three.
const BALANCING_TIME: Duration = Duration::from_secs(6);

/// The topic's partitions, grouped by their leaders. `L` describes a leader in one protocol.
#[derive(Debug)]
pub(crate) struct DiscoveredTopic<L> {
    pub leaders: Vec<L>,
    /// The durability settings that the cluster reported, as names and values.
    pub durability: Vec<(String, String)>,
}

impl<L: Clone> DiscoveredTopic<L> {
    /// Returns the topic with only the partitions in `indexes`, and with their leaders.
    pub(super) fn with_partitions(
        &self,
        indexes: &Range<i32>,
        partitions_of: fn(&mut L) -> &mut Vec<PartitionSpan>,
    ) -> Self {
        let mut leaders = self.leaders.clone();
        leaders.retain_mut(|leader| {
            let partitions = partitions_of(leader);
            partitions.retain(|span| indexes.contains(&span.index.0));
            !partitions.is_empty()
        });
        Self { leaders, durability: self.durability.clone() }
    }
}

/// Waits until the leaders of a topic that was just created stay where they are. A run's
/// connections don't follow them.
pub(super) async fn wait_for_balancing(replicas: Option<i16>) {
    if replicas > Some(1) {
        tokio::time::sleep(BALANCING_TIME).await;
    }
}

/// Joins the earliest and the latest offsets of partitions. Omits a partition that lacks either.
pub(super) fn join_offsets(
    earliest: &BTreeMap<PartitionIndex, Offset>,
    latest: &BTreeMap<PartitionIndex, Offset>,
) -> Vec<PartitionSpan> {
    let spans = earliest.iter().filter_map(|(&index, &first)| {
        Some(PartitionSpan { index, first, end: *latest.get(&index)? })
    });
    spans.collect()
}

/// Returns the error for a partition without a leader.
pub(super) fn offline_error(topic: &str, partition: PartitionIndex) -> Error {
    Error::new(ErrorKind::Refused, format!("partition {partition} of '{topic}' is offline"))
}
