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

/// A partition with less lag keeps up. A round waits at most so long for such partitions.
const LAG_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(200);

/// Only these partitions get offsets.
pub(super) type Open = BTreeMap<TopicPartition, Ends>;

/// Records and offsets go from one side to the other.
#[derive(Clone)]
pub(super) struct Direction {
    pub from: Side,
    pub to: Side,
}

/// The topics' records in both clusters, at one moment.
pub(super) struct Roles {
    from: Option<Targets>,
    to: Option<Targets>,
}

struct Progress {
    copied: Offset,
    report: Option<(MirrorReport, Duration)>,
}

impl Roles {
    pub(super) fn receiver_has_roles(&self) -> bool {
        self.to.is_some()
    }

    pub(super) fn are_both_corelog(&self) -> bool {
        self.from.is_some() && self.to.is_some()
    }

    /// The record that sends the topic in this direction. On the way back to Kafka, the sender has it.
    pub(super) fn flowing(&self, name: &str) -> Option<&MirroredTopic> {
        match &self.to {
            Some(to) => to
                .get(name)
                .filter(|topic| topic.target.role == Role::Mirror),
            None => self
                .from
                .as_ref()?
                .get(name)
                .filter(|topic| topic.target.reverse),
        }
    }

    /// No command has touched the topic between the two moments.
    pub(super) fn agree(&self, later: &Self, name: &str) -> bool {
        let version = |targets: &Option<Targets>| {
            let topic = targets.as_ref()?.get(name)?;
            Some((topic.id, topic.target.revision))
        };
        version(&self.from) == version(&later.from) && version(&self.to) == version(&later.to)
    }
}

impl Progress {
    /// The lag, if a process vouches that both logs have the same history.
    fn lag(&self) -> Option<Duration> {
        let (report, age) = self.report.as_ref()?;
        (report.state == CopyState::Running && *age < MirrorReport::SILENCE_MAX)
            .then_some(report.lag)
    }
}

impl Direction {
    pub(super) async fn roles(&self) -> Result<Roles, Error> {
        Ok(Roles {
            from: self.from.targets().await?,
            to: self.to.targets().await?,
        })
    }

    /// Reads the source's ends, and waits until the partitions that keep up have reached them. The caller has read the
    /// groups' offsets before, so an application's output arrives before its input counts as read.
    pub(super) async fn open(
        &self,
        roles: &Roles,
        names: &BTreeSet<String>,
    ) -> Result<Open, Error> {
        let mut topics: Vec<_> = names
            .iter()
            .filter_map(|name| roles.flowing(name))
            .cloned()
            .collect();
        let from = self.from.metadata(&topics).await?;
        let to = self.to.metadata(&topics).await?;
        // A topic that was created again or truncated may not have been reported as stopped yet.
        let other = if roles.to.is_some() { from } else { to };
        topics.retain(|topic| {
            other
                .topics
                .get(&topic.name)
                .is_some_and(|found| found.id == topic.target.source)
        });
        let partitions: Vec<_> = topics.iter().flat_map(partitions_of).collect();
        let mut progress = self.progress(roles, &partitions).await?;
        let ends = self.from.ends(&partitions).await;
        progress.retain(|at, progress| ends.get(at).is_some_and(|end| progress.copied <= *end));

        let mut open = Open::new();
        let deadline = Instant::now() + LAG_MAX;
        loop {
            let mut awaited = Vec::new();
            for (at, one) in progress {
                let (Some(lag), Some(&source)) = (one.lag(), ends.get(&at)) else {
                    continue;
                };
                if one.copied < source && lag < LAG_MAX && Instant::now() < deadline {
                    awaited.push(at);
                } else {
                    open.insert(
                        at,
                        Ends {
                            source,
                            copied: one.copied,
                        },
                    );
                }
            }
            if awaited.is_empty() {
                return Ok(open);
            }
            sleep(POLL).await;
            progress = self.progress(roles, &awaited).await?;
        }
    }

    async fn progress(
        &self,
        roles: &Roles,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, Progress>, Error> {
        let (keeper, kafka_ends) = match roles.to {
            Some(_) => (&self.to, None),
            None => (&self.from, Some(self.to.ends(partitions).await)),
        };
        let standings = keeper.standings(partitions).await?;
        let progress = standings.into_iter().filter_map(|(at, standing)| {
            let copied = match &kafka_ends {
                Some(ends) => *ends.get(&at)?,
                None => (standing.role == Role::Mirror).then_some(standing.end)?,
            };
            Some((
                at,
                Progress {
                    copied,
                    report: standing.report,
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

    fn roles(role: Role, revision: u32) -> Roles {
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
        let is_open = |state, age| {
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
        assert!(is_open(CopyState::Running, Duration::ZERO));
        assert!(!is_open(CopyState::Running, MirrorReport::SILENCE_MAX));
        assert!(!is_open(CopyState::Stopped, Duration::ZERO));
    }
}
