//! Judges the mirrored partitions that one core leads. Health's warnings, metrics and hints all follow from this.

use std::collections::BTreeMap;
use std::time::Duration;

use corelog_base::{CopyState, GroupId, MirrorHold, MirrorReport, Monotonic, Role};
use corelog_broker::sample::ReplicaSample;
use corelog_broker::{Broker, Finding, FindingKind, PartitionKey, Subject};
use corelog_cluster::Image;
use corelog_metrics::words::{printable, seconds};
use corelog_metrics::{Hint, Mirror, MirrorState};

/// An older report no longer tells the lag. From then on, the partition waits.
const FRESH_MAX: Duration = Duration::from_secs(15);
const HOLD_ENDING: FindingKind = FindingKind::warning("mirror_hold_ending");
const HOLD_ENDED: FindingKind = FindingKind::warning("mirror_hold_ended");
const UNMIRRORED: FindingKind = FindingKind::warning("mirror_incomplete");
/// So many topics without a mirror are named. The rest is counted.
const UNMIRRORED_NAMED_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Mirrors {
    /// Since when a partition has lacked news of the other cluster, while this core has led it.
    waiting: BTreeMap<GroupId, Monotonic>,
    warned: Vec<(FindingKind, Subject)>,
}

struct Led {
    key: PartitionKey,
    group: GroupId,
    role: Role,
    needs_process: bool,
    figures: Mirror,
}

impl Mirrors {
    /// Gives the figures of each partition, and replaces this core's warnings.
    pub(super) async fn sample(
        &mut self,
        broker: &Broker,
        replicas: &[ReplicaSample],
    ) -> Vec<Mirror> {
        let led = broker.image(|image| led(image, replicas));
        let standings = if led.is_empty() {
            Vec::new()
        } else {
            broker
                .mirror_standings(led.iter().map(|one| one.key).collect())
                .await
        };
        let now = broker.runtime().now();
        let before = std::mem::take(self);
        for (kind, subject) in before.warned {
            broker.put_finding(kind, subject, None);
        }
        if broker.core().0 == 0
            && let Some(message) = broker.image(unmirrored_warning)
        {
            self.warn(broker, UNMIRRORED, Subject::Cluster, &message);
        }
        let cluster_id = broker
            .image(Image::cluster_id)
            .map(|id| id.to_string())
            .unwrap_or_default();
        let judged = led.into_iter().zip(standings).map(|(one, standing)| {
            let since = before.waiting.get(&one.group).copied().unwrap_or(now);
            let subject = Subject::Group(one.group);
            let standing = standing.unwrap_or_default();
            if let Some((kind, message)) =
                standing.hold.and_then(|hold| hold_warning(hold, one.role))
            {
                self.warn(broker, kind, subject, &message);
            }
            let mut report = standing.report;
            if let Some((report, _)) = &mut report {
                report.message = report.explain(one.role, &cluster_id);
            }
            let figures = judge(
                one.figures,
                report,
                one.needs_process.then(|| now.since(since)),
            );
            if matches!(figures.state, MirrorState::Waiting | MirrorState::Silent) {
                self.waiting.insert(one.group, since);
            }
            if let Some(kind) = Hint::kind_of_mirror(figures.state) {
                self.warn(
                    broker,
                    FindingKind::warning(kind),
                    subject,
                    &figures.message,
                );
            }
            figures
        });
        judged.collect()
    }

    /// Shows a warning in health until the next sample.
    fn warn(&mut self, broker: &Broker, kind: FindingKind, subject: Subject, message: &str) {
        let finding = Finding::new(message).with_command("corelog mirror status");
        broker.put_finding(kind, subject, Some(finding));
        self.warned.push((kind, subject));
    }
}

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

fn led(image: &Image, replicas: &[ReplicaSample]) -> Vec<Led> {
    if image.topics().all(|topic| topic.mirror().is_none()) {
        return Vec::new();
    }
    let keys = replicas.iter().filter(|one| one.leads).map(|one| one.key);
    let led = keys.filter_map(|key| {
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
    led.collect()
}

/// `report` comes with its age. `waited` is None if the topic needs no process. A report from long before the wait
/// belongs to an earlier leadership or role, so its age doesn't count.
fn judge(
    mut figures: Mirror,
    report: Option<(MirrorReport, Duration)>,
    waited: Option<Duration>,
) -> Mirror {
    let limit = MirrorReport::SILENCE_MAX;
    let (report, age) = report.unwrap_or((MirrorReport::default(), Duration::MAX));
    let said = |lead: &str| match report.message.trim_end_matches('.') {
        "" => lead.to_owned(),
        message => format!("{lead}: {}", printable(message)),
    };
    let silence = |waited: Duration| {
        if age <= waited + limit {
            age.max(waited)
        } else {
            waited
        }
    };
    (figures.state, figures.message) =
        match ((age < limit).then_some(report.state), waited.map(silence)) {
            (Some(CopyState::Stranded), _) => (
                MirrorState::Stranded,
                said("records are stranded at the source"),
            ),
            (_, None) => (MirrorState::Idle, String::new()),
            (Some(CopyState::Stopped), _) => (MirrorState::Stopped, said("mirroring has stopped")),
            (Some(CopyState::Running), _) if age < FRESH_MAX => {
                figures.lag_records = Some(report.lag_records);
                figures.lag_seconds = Some(report.lag.as_secs());
                (MirrorState::Running, printable(&report.message))
            }
            (_, Some(time)) if time < limit => (MirrorState::Waiting, String::new()),
            (Some(_), Some(time)) => {
                let lead = format!(
                    "the mirror process has retried for {}",
                    seconds(time.as_secs())
                );
                (MirrorState::Silent, said(&lead))
            }
            (None, Some(time)) => {
                let why = format!(
                    "no mirror process has reported for {}",
                    seconds(time.as_secs())
                );
                (MirrorState::Silent, why)
            }
        };
    figures.skipped_offsets = report.skipped_offsets;
    figures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_takes_30_seconds_and_a_topic_that_needs_a_process() {
        use CopyState::{Retrying, Running, Stopped, Stranded};
        for (told, waited, expected) in [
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
            let report = told.map(|(state, age)| {
                let report = MirrorReport {
                    state,
                    ..MirrorReport::default()
                };
                (report, Duration::from_secs(age))
            });
            let found = judge(Mirror::default(), report, waited.map(Duration::from_secs));
            assert_eq!(found.state, expected, "{told:?} {waited:?}");
            assert_eq!(
                found.lag_records.is_some(),
                expected == MirrorState::Running
            );
        }
    }
}
