//! Derives the state of the mirrored partitions that one core leads. Health warnings, metrics and
//! hints all follow from that state.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{GroupId, MirrorHold, MirrorReport, MirrorRole, MirroringState, Monotonic};
use corelog_broker::sample::ReplicaSample;
use corelog_broker::{Broker, PartitionKey};
use corelog_cluster::MetadataImage;
use corelog_metrics::humanize::{escape_control_chars, format_seconds};
use corelog_metrics::{Finding, FindingKind, FindingSubject, MirrorHealth, MirrorMetrics};

/// The lag in an older report of the mirror process is not used, and the partition counts as
/// waiting.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);
/// The health warning that the mirror's retention hold will end soon.
const HOLD_ENDING: FindingKind = FindingKind::warning("mirror_hold_ending");
/// The health warning that the mirror's retention hold has ended.
const HOLD_ENDED: FindingKind = FindingKind::warning("mirror_hold_ended");
/// How many unmirrored topics a warning names. It only counts the others.
const UNMIRRORED_NAMED_MAX: usize = 3;

/// Samples the mirrored partitions that one core leads, and maintains their health warnings.
#[derive(Default)]
pub(super) struct MirrorSampler {
    /// Since when each partition has had no update from the other cluster while this core led it.
    waiting_since: BTreeMap<GroupId, Monotonic>,
    /// The warnings of the last sample, which the next sample clears.
    active_warnings: Vec<(FindingKind, FindingSubject)>,
}

/// A partition of a mirrored topic that this core leads.
struct MirroredPartition {
    key: PartitionKey,
    group: GroupId,
    role: MirrorRole,
    /// Whether a mirror process must run: the topic is a mirror, or has reverse mirroring.
    needs_process: bool,
    /// The partition's row of metrics, still without state and lag.
    metrics: MirrorMetrics,
}

impl MirrorSampler {
    /// Returns the metrics of each mirrored partition, and replaces this core's warnings.
    pub(super) async fn sample(
        &mut self,
        broker: &Broker,
        replicas: &[ReplicaSample],
    ) -> Vec<MirrorMetrics> {
        let partitions = broker.image(|image| led_mirrored_partitions(image, replicas));
        let statuses = if partitions.is_empty() {
            Vec::new()
        } else {
            broker.mirror_statuses(partitions.iter().map(|partition| partition.key).collect()).await
        };

        let now = broker.runtime().now();
        let previous = std::mem::take(self);
        for (kind, subject) in previous.active_warnings {
            broker.put_finding(kind, subject, None);
        }

        // This warning concerns the whole cluster, so one core reports it.
        if broker.core().0 == 0
            && let Some(message) = broker.image(unmirrored_warning)
        {
            let kind = FindingKind::MIRROR_INCOMPLETE;
            self.warn(broker, kind, FindingSubject::Cluster, &message);
        }

        let cluster_id =
            broker.image(MetadataImage::cluster_id).map(|id| id.to_string()).unwrap_or_default();
        let rows = partitions.into_iter().zip(statuses).map(|(partition, status)| {
            let since = previous.waiting_since.get(&partition.group).copied().unwrap_or(now);
            let subject = FindingSubject::Group(partition.group);
            let status = status.unwrap_or_default();
            if let Some((kind, message)) =
                status.hold.and_then(|hold| hold_warning(hold, partition.role))
            {
                self.warn(broker, kind, subject, &message);
            }

            let mut report = status.report;
            if let Some((report, _)) = &mut report {
                report.message = report.explain(partition.role, &cluster_id);
            }
            let metrics = derive_state(
                partition.metrics,
                report,
                partition.needs_process.then(|| now.since(since)),
            );

            if matches!(metrics.state, MirrorHealth::Waiting | MirrorHealth::Silent) {
                self.waiting_since.insert(partition.group, since);
            }
            if let Some(kind) = FindingKind::of_mirror(metrics.state) {
                self.warn(broker, kind, subject, &metrics.message);
            }

            metrics
        });
        rows.collect()
    }

    /// Shows a warning in health until the next sample.
    fn warn(&mut self, broker: &Broker, kind: FindingKind, subject: FindingSubject, message: &str) {
        let finding = Finding::new(message).with_command("corelog mirror status");
        broker.put_finding(kind, subject, Some(finding));
        self.active_warnings.push((kind, subject));
    }
}

/// Returns the health warning for a retention hold that is ending or has ended.
fn hold_warning(hold: MirrorHold, role: MirrorRole) -> Option<(FindingKind, String)> {
    let kind = if hold.state.has_ended() { HOLD_ENDED } else { HOLD_ENDING };
    Some((kind, hold.warning(role)?))
}

/// Names the topics that match a mirror's patterns and are not mirrored.
fn unmirrored_warning(image: &MetadataImage) -> Option<String> {
    let mut topics = image.unmirrored_topics();
    let named = topics.by_ref().take(UNMIRRORED_NAMED_MAX);
    let mut parts: Vec<_> = named.map(|topic| escape_control_chars(&topic.message)).collect();

    let other_count = topics.count();
    if other_count > 0 {
        parts.push(format!("and {other_count} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the partitions of mirrored topics that `replicas` lead.
fn led_mirrored_partitions(
    image: &MetadataImage,
    replicas: &[ReplicaSample],
) -> Vec<MirroredPartition> {
    if image.topics().all(|topic| topic.mirror().is_none()) {
        return Vec::new();
    }

    let keys = replicas.iter().filter(|replica| replica.is_leader).map(|replica| replica.key);
    let partitions = keys.filter_map(|key| {
        let topic = image.topic(key.topic)?;
        let target = topic.mirror()?;
        Some(MirroredPartition {
            key,
            group: topic.partition(key.partition)?.group,
            role: target.role,
            needs_process: target.role == MirrorRole::Mirror || target.reverse,
            metrics: MirrorMetrics {
                topic: topic.name.clone(),
                role: target.role.name().to_owned(),
                reverse: target.reverse,
                partitions: 1,
                ..MirrorMetrics::default()
            },
        })
    });
    partitions.collect()
}

/// Fills in a partition's state, message and lag from the last `report` and its age. `waited` is
/// how long the partition has had no update, or `None` if it needs no mirror process.
fn derive_state(
    mut metrics: MirrorMetrics,
    report: Option<(MirrorReport, Duration)>,
    waited: Option<Duration>,
) -> MirrorMetrics {
    let limit = MirrorReport::SILENCE_MAX;
    let (report, age) = report.unwrap_or((MirrorReport::default(), Duration::MAX));
    let with_details = |summary: &str| match report.message.trim_end_matches('.') {
        "" => summary.to_owned(),
        message => format!("{summary}: {}", escape_control_chars(message)),
    };

    // A report from long before the wait belongs to an earlier leadership or role, so its age
    // doesn't count.
    let silence = |waited: Duration| {
        if age <= waited + limit { age.max(waited) } else { waited }
    };

    (metrics.state, metrics.message) =
        match ((age < limit).then_some(report.state), waited.map(silence)) {
            (Some(MirroringState::Stranded), _) => {
                (MirrorHealth::Stranded, with_details("records are stranded at the source"))
            }
            (_, None) => (MirrorHealth::Idle, String::new()),
            (Some(MirroringState::Stopped), _) => {
                (MirrorHealth::Stopped, with_details("mirroring has stopped"))
            }
            (Some(MirroringState::Running), _) if age < REPORT_AGE_MAX => {
                metrics.lag_records = Some(report.lag_records);
                metrics.lag_seconds = Some(report.lag.as_secs());
                (MirrorHealth::Running, escape_control_chars(&report.message))
            }
            (_, Some(time)) if time < limit => (MirrorHealth::Waiting, String::new()),
            (Some(_), Some(time)) => {
                let summary = format!(
                    "the mirror process has retried for {}",
                    format_seconds(time.as_secs())
                );
                (MirrorHealth::Silent, with_details(&summary))
            }
            (None, Some(time)) => {
                let reason = format!(
                    "no mirror process has reported for {}",
                    format_seconds(time.as_secs())
                );
                (MirrorHealth::Silent, reason)
            }
        };

    metrics.skipped_offsets = report.skipped_offsets;
    metrics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_takes_30_seconds_and_a_topic_that_needs_a_process() {
        use MirroringState::{Retrying, Running, Stopped, Stranded};
        for (reported, waited, expected) in [
            (None, Some(29), MirrorHealth::Waiting),
            (None, Some(30), MirrorHealth::Silent),
            (None, None, MirrorHealth::Idle),
            (Some((Running, 1)), Some(99), MirrorHealth::Running),
            (Some((Running, 29)), Some(14), MirrorHealth::Waiting),
            (Some((Running, 30)), Some(15), MirrorHealth::Silent),
            (Some((Running, 900)), Some(1), MirrorHealth::Waiting),
            (Some((Retrying, 1)), Some(29), MirrorHealth::Waiting),
            (Some((Retrying, 1)), Some(30), MirrorHealth::Silent),
            (Some((Retrying, 1)), None, MirrorHealth::Idle),
            (Some((Stopped, 1)), Some(0), MirrorHealth::Stopped),
            (Some((Stopped, 1)), None, MirrorHealth::Idle),
            (Some((Stranded, 1)), None, MirrorHealth::Stranded),
            (Some((Stranded, 30)), None, MirrorHealth::Idle),
        ] {
            let report = reported.map(|(state, age)| {
                let report = MirrorReport { state, ..MirrorReport::default() };
                (report, Duration::from_secs(age))
            });

            let metrics =
                derive_state(MirrorMetrics::default(), report, waited.map(Duration::from_secs));
            assert_eq!(metrics.state, expected, "{reported:?} {waited:?}");
            assert_eq!(metrics.lag_records.is_some(), expected == MirrorHealth::Running);
        }
    }
}
