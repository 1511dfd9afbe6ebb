//! Finds the partitions whose offsets mean the same records in both clusters, and how far they are mirrored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use corelog_base::{CopyState, MirrorReport, Offset, Role};
use corelog_client::{MirroredTopic, TopicPartition};
use tokio::time::{Instant, sleep};

use super::history::Ends;
use super::side::{Side, Targets};
use crate::Error;
use crate::record::partitions_of;

/// The lag below which a partition keeps up. It is also the longest that a round waits for such
/// partitions.
const LAG_MAX: Duration = Duration::from_secs(5);
/// The pause between checks of whether the mirrors have reached the sender's log ends.
const POLL/*>POLL_INTERVAL*/: Duration = Duration::from_millis(200);

/// The partitions that are being mirrored, with their log ends. Only they get group offsets.
pub(super) type Open/*>ActivePartitions*/ = BTreeMap<TopicPartition, Ends>;

/// The cluster that records and group offsets come from, and the one that they go to.
#[derive(Clone)]
pub(super) struct Direction/*>OffsetFlow*/ {
    pub from/*>sender*/: Side,
    pub to/*>receiver*/: Side,
}

/// The mirror targets of both clusters at one moment.
pub(super) struct Roles/*>TargetSnapshot*/ {
    /// The sender's targets, or `None` if it has no mirror roles.
    from/*>sender*/: Option<Targets>,
    /// The receiver's targets, or `None` if it has no mirror roles.
    to/*>receiver*/: Option<Targets>,
}

/// The extent to which one partition is mirrored.
struct Progress/*>ReceiverProgress*/ {
    copied/*>mirrored_end*/: Offset,
    /// The mirror process's latest report, and its age.
    report: Option<(MirrorReport, Duration)>,
}

impl Roles {
    pub(super) fn receiver_has_roles(&self) -> bool {
        self.to.is_some()
    }

    pub(super) fn are_both_corelog(&self) -> bool {
        self.from.is_some() && self.to.is_some()
    }

    /// Returns the topic with its target, if it is mirrored in this direction. The target is the
    /// receiver's, or the sender's if the receiver is Kafka.
    pub(super) fn flowing/*>mirrored_topic*/(&self, name: &str) -> Option<&MirroredTopic> {
        match &self.to {
            Some(targets) => targets
                .get(name)
                .filter(|topic| topic.target.role == Role::Mirror),
            None => self
                .from
                .as_ref()?
                .get(name)
                .filter(|topic| topic.target.reverse),
        }
    }

    /// Returns whether the topic has the same ids and revisions in the `later` snapshot.
    pub(super) fn agree/*>is_unchanged*/(&self, later: &Self, name: &str) -> bool {
        let version = |targets: &Option<Targets>| {
            let topic = targets.as_ref()?.get(name)?;
            Some((topic.id, topic.target.revision))
        };
        version(&self.from) == version(&later.from) && version(&self.to) == version(&later.to)
    }
}

impl Progress {
    /// Returns the lag if a mirror process has recently reported the partition as running, which
    /// confirms that both logs have the same history.
    fn lag(&self) -> Option<Duration> {
        let (report, age) = self.report.as_ref()?;
        (report.state == CopyState::Running && *age < MirrorReport::SILENCE_MAX)
            .then_some(report.lag)
    }
}

impl Direction {
    /// Reads the current mirror targets of both clusters.
    pub(super) async fn roles/*>read_targets*/(&self) -> Result<Roles, Error> {
        Ok(Roles {
            from: self.from.targets().await?,
            to: self.to.targets().await?,
        })
    }

    /// Reads the sender's log ends, waits until the partitions that keep up have reached them, and
    /// returns all partitions that are being mirrored.
    ///
    /// The caller has read the groups' offsets before, so an application's output arrives before
    /// its input counts as read.
    pub(super) async fn open/*>await_active_partitions*/(
        &self,
        targets: &Roles,
        names: &BTreeSet<String>,
    ) -> Result<Open, Error> {
        let mut topics: Vec<_> = names
            .iter()
            .filter_map(|name| targets.flowing(name))
            .cloned()
            .collect();
        let sender = self.from.metadata(&topics).await?;
        let receiver = self.to.metadata(&topics).await?;
        // A topic that was created again or truncated may not have been reported as stopped yet.
        let other = if targets.to.is_some() { sender } else { receiver };
        topics.retain(|topic| {
            other
                .topics
                .get(&topic.name)
                .is_some_and(|metadata| metadata.id == topic.target.source)
        });
        let partitions: Vec<_> = topics.iter().flat_map(partitions_of).collect();
        let mut progress = self.progress(targets, &partitions).await?;
        let ends = self.from.ends(&partitions).await;
        progress.retain(|partition, progress| ends.get(partition).is_some_and(|end| progress.copied <= *end));

        let mut active = Open::new();
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let mut awaited = Vec::new();
            for (partition, current) in progress {
                let (Some(lag), Some(&source)) = (current.lag(), ends.get(&partition)) else {
                    continue;
                };
                if current.copied < source && lag < LAG_MAX && Instant::now() < deadline {
                    awaited.push(partition);
                } else {
                    active.insert(
                        partition,
                        Ends {
                            source,
                            copied: current.copied,
                        },
                    );
                }
            }
            if awaited.is_empty() {
                return Ok(active);
            }
            sleep(POLL).await;
            progress = self.progress(targets, &awaited).await?;
        }
    }

    /// Reads each partition's log end at the receiver, and its latest report. Offline partitions
    /// are omitted.
    async fn progress/*>read_progress*/(
        &self,
        targets: &Roles,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Progress>, Error> {
        let (reporting_cluster, kafka_ends) = match targets.to {
            Some(_) => (&self.to, None),
            None => (&self.from, Some(self.to.ends(partitions).await)),
        };
        let statuses = reporting_cluster.standings(partitions).await?;
        let progress = statuses.into_iter().filter_map(|(partition, status)| {
            let mirrored_end = match &kafka_ends {
                Some(ends) => *ends.get(&partition)?,
                None => (status.role == Role::Mirror).then_some(status.end)?,
            };
            Some((
                partition,
                Progress {
                    copied: mirrored_end,
                    report: status.report,
                },
            ))
        });
        Ok(progress.collect())
    }
}

#[cfg(test)]
mod tests {
    use corelog_base::{MirrorTarget, TopicId};

    use super::*;

    fn roles/*>snapshot*/(role: Role, revision: u32) -> Roles {
        let target = MirrorTarget {
            revision,
            role,
            generation: 1,
            source: TopicId::ZERO,
            reverse: false,
            note: Default::default(),
        };
        let topic = MirroredTopic {
            name: "t".into(),
            id: TopicId::ZERO,
            partitions: 1,
            target,
        };
        Roles {
            from: None,
            to: Some([("t".to_owned(), topic)].into()),
        }
    }

    #[test]
    fn the_first_step_of_a_promotion_ends_a_round() {
        let start = roles(Role::Mirror, 1);
        assert!(start.flowing("t").is_some() && start.agree(&start, "t"));
        assert!(!start.agree(&roles(Role::Mirror, 2), "t"));
        assert!(roles(Role::Writable, 3).flowing("t").is_none());
    }

    #[test]
    fn only_a_running_partition_gets_offsets() {
        let is_active = |state, age| {
            let report = MirrorReport {
                state,
                ..Default::default()
            };
            let progress = Progress {
                copied: Offset(0),
                report: Some((report, age)),
            };
            progress.lag().is_some()
        };
        assert!(is_active(CopyState::Running, Duration::ZERO));
        assert!(!is_active(CopyState::Running, MirrorReport::SILENCE_MAX));
        assert!(!is_active(CopyState::Stopped, Duration::ZERO));
    }
}
