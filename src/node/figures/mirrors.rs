//! Derives the state of the mirrored partitions that one core leads. Health warnings, metrics and
//! hints all follow from that state.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CopyState, GroupId, MirrorHold, MirrorReport, Monotonic, Role};
use corelog_broker::sample::ReplicaSample;
use corelog_broker::{Broker, Finding, FindingKind, PartitionKey, Subject};
use corelog_cluster::Image;
use corelog_metrics::words::{printable, seconds};
use corelog_metrics::{Hint, Mirror, MirrorState};

/// The lag in an older report of the mirror process is not used, and the partition counts as
/// waiting.
const FRESH_MAX/*>REPORT_AGE_MAX*/: Duration = Duration::from_secs(15);
/// The health warning that the mirror's retention hold will end soon.
const HOLD_ENDING: FindingKind = FindingKind::warning("mirror_hold_ending");
/// The health warning that the mirror's retention hold has ended.
const HOLD_ENDED: FindingKind = FindingKind::warning("mirror_hold_ended");
/// The health warning that topics match a mirror's patterns, but are not mirrored.
const UNMIRRORED: FindingKind = FindingKind::warning("mirror_incomplete");
/// How many unmirrored topics a warning names. It only counts the others.
const UNMIRRORED_NAMED_MAX: usize = 3;

/// Samples the mirrored partitions that one core leads, and maintains their health warnings.
#[derive(Default)]
pub(super) struct Mirrors/*>MirrorSampler*/ {
    /// Since when each partition has had no update from the other cluster while this core led it.
    waiting/*>waiting_since*/: BTreeMap<GroupId, Monotonic>,
    /// The warnings of the last sample, which the next sample clears.
    warned/*>active_warnings*/: Vec<(FindingKind, Subject)>,
}

/// A partition of a mirrored topic that this core leads.
struct Led/*>MirroredPartition*/ {
    key: PartitionKey,
    group: GroupId,
    role: Role,
    /// Whether a mirror process must run: the topic is a mirror, or has reverse mirroring.
    needs_process: bool,
    /// The partition's row of metrics, still without state and lag.
    figures/*>metrics*/: Mirror,
}

impl Mirrors {
    /// Returns the metrics of each mirrored partition, and replaces this core's warnings.
    pub(super) async fn sample(
        &mut self,
        broker: &Broker,
        replicas: &[ReplicaSample],
    ) -> Vec<Mirror> {
        let partitions = broker.image(|image| led(image, replicas));
        let statuses = if partitions.is_empty() {
            Vec::new()
        } else {
            broker
                .mirror_standings(partitions.iter().map(|partition| partition.key).collect())
                .await
        };
        let now = broker.runtime().now();
        let previous = std::mem::take(self);
        for (kind, subject) in previous.warned {
            broker.put_finding(kind, subject, None);
        }
        // This warning concerns the whole cluster, so one core reports it.
        if broker.core().0 == 0
            && let Some(message) = broker.image(unmirrored_warning)
        {
            self.warn(broker, UNMIRRORED, Subject::Cluster, &message);
        }
        let cluster_id = broker
            .image(Image::cluster_id)
            .map(|id| id.to_string())
            .unwrap_or_default();
        let rows = partitions.into_iter().zip(statuses).map(|(partition, status)| {
            let since = previous.waiting.get(&partition.group).copied().unwrap_or(now);
            let subject = Subject::Group(partition.group);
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
            let metrics = judge(
                partition.figures,
                report,
                partition.needs_process.then(|| now.since(since)),
            );
            if matches!(metrics.state, MirrorState::Waiting | MirrorState::Silent) {
                self.waiting.insert(partition.group, since);
            }
            if let Some(kind) = Hint::kind_of_mirror(metrics.state) {
                self.warn(
                    broker,
                    FindingKind::warning(kind),
                    subject,
                    &metrics.message,
                );
            }
            metrics
        });
        rows.collect()
    }

    /// Shows a warning in health until the next sample.
    fn warn(&mut self, broker: &Broker, kind: FindingKind, subject: Subject, message: &str) {
        let finding = Finding::new(message).with_command("corelog mirror status");
        broker.put_finding(kind, subject, Some(finding));
        self.warned.push((kind, subject));
    }
}

/// Returns the health warning for a retention hold that is ending or has ended.
fn hold_warning(hold: MirrorHold, role: Role) -> Option<(FindingKind, String)> {
    let kind = if hold.state.has_ended() {
        HOLD_ENDED
    } else {
        HOLD_ENDING
    };
    Some((kind, hold.warning(role)?))
}

/// Names the topics that match a mirror's patterns and are not mirrored.
fn unmirrored_warning(image: &Image) -> Option<String> {
    let mut topics = image.unmirrored_topics();
    let named = topics.by_ref().take(UNMIRRORED_NAMED_MAX);
    let mut parts: Vec<_> = named.map(|topic| printable(&topic.message)).collect();
    let other_count = topics.count();
    if other_count > 0 {
        parts.push(format!("and {other_count} more"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Returns the partitions of mirrored topics that `replicas` lead.
fn led/*>led_mirrored_partitions*/(image: &Image, replicas: &[ReplicaSample]) -> Vec<Led> {
    if image.topics().all(|topic| topic.mirror().is_none()) {
        return Vec::new();
    }
    let keys = replicas.iter().filter(|replica| replica.leads).map(|replica| replica.key);
    let partitions = keys.filter_map(|key| {
        let topic = image.topic(key.topic)?;
        let target = topic.mirror()?;
        Some(Led {
            key,
            group: topic.partition(key.partition)?.group,
            role: target.role,
            needs_process: target.role == Role::Mirror || target.reverse,
            figures: Mirror {
                topic: topic.name.clone(),
                role: target.role.name().to_owned(),
                reverse: target.reverse,
                partitions: 1,
                ..Mirror::default()
            },
        })
    });
    partitions.collect()
}

/// Fills in a partition's state, message and lag from the last `report` and its age. `waited` is
/// how long the partition has had no update, or `None` if it needs no mirror process.
fn judge/*>derive_state*/(
    mut metrics: Mirror,
    report: Option<(MirrorReport, Duration)>,
    waited: Option<Duration>,
) -> Mirror {
    let limit = MirrorReport::SILENCE_MAX;
    let (report, age) = report.unwrap_or((MirrorReport::default(), Duration::MAX));
    let with_details = |summary: &str| match report.message.trim_end_matches('.') {
        "" => summary.to_owned(),
        message => format!("{summary}: {}", printable(message)),
    };
    // A report from long before the wait belongs to an earlier leadership or role, so its age
    // doesn't count.
    let silence = |waited: Duration| {
        if age <= waited + limit {
            age.max(waited)
        } else {
            waited
        }
    };
    (metrics.state, metrics.message) =
        match ((age < limit).then_some(report.state), waited.map(silence)) {
            (Some(CopyState::Stranded), _) => (
                MirrorState::Stranded,
                with_details("records are stranded at the source"),
            ),
            (_, None) => (MirrorState::Idle, String::new()),
            (Some(CopyState::Stopped), _) => (MirrorState::Stopped, with_details("mirroring has stopped")),
            (Some(CopyState::Running), _) if age < FRESH_MAX => {
                metrics.lag_records = Some(report.lag_records);
                metrics.lag_seconds = Some(report.lag.as_secs());
                (MirrorState::Running, printable(&report.message))
            }
            (_, Some(time)) if time < limit => (MirrorState::Waiting, String::new()),
            (Some(_), Some(time)) => {
                let summary = format!(
                    "the mirror process has retried for {}",
                    seconds(time.as_secs())
                );
                (MirrorState::Silent, with_details(&summary))
            }
            (None, Some(time)) => {
                let reason = format!(
                    "no mirror process has reported for {}",
                    seconds(time.as_secs())
                );
                (MirrorState::Silent, reason)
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
        use CopyState::{Retrying, Running, Stopped, Stranded};
        for (reported, waited, expected) in [
            (None, Some(29), MirrorState::Waiting),
            (None, Some(30), MirrorState::Silent),
            (None, None, MirrorState::Idle),
            (Some((Running, 1)), Some(99), MirrorState::Running),
            (Some((Running, 29)), Some(14), MirrorState::Waiting),
            (Some((Running, 30)), Some(15), MirrorState::Silent),
            (Some((Running, 900)), Some(1), MirrorState::Waiting),
            (Some((Retrying, 1)), Some(29), MirrorState::Waiting),
            (Some((Retrying, 1)), Some(30), MirrorState::Silent),
            (Some((Retrying, 1)), None, MirrorState::Idle),
            (Some((Stopped, 1)), Some(0), MirrorState::Stopped),
            (Some((Stopped, 1)), None, MirrorState::Idle),
            (Some((Stranded, 1)), None, MirrorState::Stranded),
            (Some((Stranded, 30)), None, MirrorState::Idle),
        ] {
            let report = reported.map(|(state, age)| {
                let report = MirrorReport {
                    state,
                    ..MirrorReport::default()
                };
                (report, Duration::from_secs(age))
            });
            let metrics = judge(Mirror::default(), report, waited.map(Duration::from_secs));
            assert_eq!(metrics.state, expected, "{reported:?} {waited:?}");
            assert_eq!(
                metrics.lag_records.is_some(),
                expected == MirrorState::Running
            );
        }
    }
}
