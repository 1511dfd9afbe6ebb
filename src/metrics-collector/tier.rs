//! Derives the metrics and the sampled findings of tiered storage from the status of each core.

use std::collections::BTreeMap;

use corelog_cluster::MetadataImage;
use corelog_metrics::humanize::escape_control_chars;
use corelog_metrics::{BucketRequestMetrics, SampledFinding, TierMetrics, TieredTopicMetrics};
use corelog_tier::{BucketCounters, TierFinding};

use super::sampling::IntervalSample;

/// Computes the node's metrics of tiered storage in each interval.
#[derive(Default)]
pub(super) struct TierAggregator {
    /// Each core's totals of requests to the bucket at the end of the previous interval.
    previous_totals: Vec<BucketCounters>,
}

impl TierAggregator {
    /// Sums the cores' partitions by topic.
    pub(super) fn aggregate(
        &mut self,
        cores: &[IntervalSample],
        image: &MetadataImage,
    ) -> TierMetrics {
        if image.tier_location().is_none() {
            return TierMetrics::default();
        }

        let mut rows = Vec::new();
        for partition in cores.iter().flat_map(|core| &core.tier.partitions) {
            let Some(topic) = image.topic(partition.prefix.topic_id) else {
                continue;
            };
            rows.push(TieredTopicMetrics {
                topic: topic.name.clone(),
                partitions: 1,
                state: partition.health,
                local_bytes: partition.local_bytes,
                remote_bytes: partition.remote_bytes,
                pending_bytes: partition.pending_bytes,
                pending_seconds: partition.pending_seconds,
            });
        }

        TierMetrics {
            topics: TieredTopicMetrics::merge_by_topic(rows.iter()),
            requests: self.count_requests(cores),
        }
    }

    /// Returns the requests since the previous interval, with one row per core and operation.
    fn count_requests(&mut self, cores: &[IntervalSample]) -> Vec<BucketRequestMetrics> {
        self.previous_totals.resize(cores.len(), BucketCounters::default());
        let mut rows = Vec::new();
        for (core, previous) in cores.iter().zip(&mut self.previous_totals) {
            let totals = core.bucket_totals;
            for (operation, now, before) in [
                ("put", totals.put, previous.put),
                ("get", totals.get, previous.get),
                ("list", totals.list, previous.list),
                ("delete", totals.delete, previous.delete),
            ] {
                rows.push(BucketRequestMetrics {
                    operation,
                    requests: now.requests - before.requests,
                    errors: now.errors - before.errors,
                    bytes: now.bytes - before.bytes,
                });
            }
            *previous = totals;
        }

        rows
    }
}

/// Returns the cores' first finding about tiered storage per kind and topic.
pub(super) fn sample_findings(
    cores: &[IntervalSample],
    image: &MetadataImage,
) -> Vec<SampledFinding> {
    if image.tier_location().is_none() {
        return Vec::new();
    }

    let mut findings = BTreeMap::new();
    for finding in cores.iter().flat_map(|core| &core.tier.findings) {
        findings.entry((finding.kind, None)).or_insert_with(|| to_sampled(finding, None));
    }

    for partition in cores.iter().flat_map(|core| &core.tier.partitions) {
        let Some(topic) = image.topic(partition.prefix.topic_id) else {
            continue;
        };
        let place = Some((topic.name.as_str(), partition.prefix.partition.0));

        // The node's own finding covers all partitions that its failing requests affect.
        for finding in partition.findings.iter().filter(|finding| !finding.is_bucket_failure()) {
            findings
                .entry((finding.kind, Some(topic.id)))
                .or_insert_with(|| to_sampled(finding, place));
        }
    }

    findings.into_values().collect()
}

/// Converts a finding about the node, or about the partition with this topic and index.
fn to_sampled(finding: &TierFinding, partition: Option<(&str, i32)>) -> SampledFinding {
    let place = partition.map(|(_, index)| format!("in partition {index}, "));
    SampledFinding {
        kind: finding.kind,
        topic: partition.map(|(topic, _)| topic.to_owned()),
        // The message may quote the bucket's server, and a hint is logged.
        message: escape_control_chars(&format!("{}{finding}", place.unwrap_or_default())),
        is_shown_without_topic: true,
    }
}
