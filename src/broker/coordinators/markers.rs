//! Determines which partitions get a marker at the end of a transaction.

use corelog_base::PartitionIndex;
use corelog_cluster::Image;
use corelog_coordinator::transactions::Protocol;
use corelog_record::EndMarker;

use crate::api::{MarkerEpoch, MarkerPart, PartitionKey};
use crate::step::job::MarkJob;

/// Returns one marker per partition of the transaction, skipping partitions that are not in
/// `image`.
pub(crate) fn marker_parts(image: &Image, job: &MarkJob) -> Vec<MarkerPart> {
    let mark = &job.mark;
    let mut parts = Vec::new();
    for (name, indexes) in &mark.partitions {
        let Some(topic) = image.topic_named(name) else {
            continue;
        };
        let indexes = indexes.iter().copied().map(PartitionIndex);
        let existing = indexes.filter(|index| topic.partition(*index).is_some());
        parts.extend(existing.map(|partition| MarkerPart {
            key: PartitionKey {
                topic: topic.id,
                partition,
            },
            producer: mark.producer.id,
            epoch: mark.producer.epoch,
            marker: EndMarker {
                committed: mark.committed,
                coordinator_epoch: job.epoch,
            },
            rule: match mark.protocol {
                Protocol::Classic => MarkerEpoch::AtLeast,
                Protocol::Epochs => MarkerEpoch::Above,
            },
        }));
    }
    parts
}
