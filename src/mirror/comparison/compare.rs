//! Runs all parts of the comparison, and merges their results.

use std::time::Duration;

use corelog_client::MirroredTopic;
use tokio::time::timeout;

use super::disks;
use super::partitions::PartitionComparison;
use crate::cluster::Cluster;
use crate::difference::Scope;
use crate::groups::{GroupComparison, GroupFindings};
use crate::{Difference, DifferenceKind, Error, Kind, Note, Severity, pair, permissions};

/// The timeout for one part of the comparison in `mirror run`. An unresponsive broker must not
/// delay the mirroring of group offsets for long.
const PART_WAIT_MAX/*>PART_TIMEOUT*/: Duration = Duration::from_secs(15);

/// The situation in which the clusters are compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage/*>ComparisonStage*/ {
    /// A periodic round of `mirror run`, which first mirrors the group offsets.
    Following,
    /// The planning of a switch, which changes nothing.
    BeforeFence,
    /// A switch that has fenced the old primary. It first mirrors the group offsets.
    BehindFence/*>AfterFence*/,
}

/// Compares the two clusters repeatedly in one direction. It keeps state between rounds to detect
/// what makes no progress.
pub(crate) struct Comparison/*>ClusterComparison*/ {
    stage: Stage,
    skips_permissions: bool,
    groups: GroupComparison,
    partitions: PartitionComparison,
}

/// The result of one comparison.
#[derive(Default)]
pub(crate) struct Findings/*>ComparisonResult*/ {
    pub(super) differences: Vec<Difference>,
    /// The compared groups, or `None` if that part failed. Their differences were moved to
    /// `differences`.
    pub(super) groups: Option<GroupFindings>,
    /// The parts that could not be compared.
    pub(super) failures: Vec<(DifferenceKind, Error)>,
}

impl Comparison {
    pub(crate) fn new(stage: Stage) -> Self {
        Self {
            stage,
            skips_permissions: false,
            groups: GroupComparison::default(),
            partitions: PartitionComparison::default(),
        }
    }

    /// Omits the permissions from later comparisons. This shortens the fenced period of a switch
    /// whose plan has compared them.
    pub(crate) fn skip_permissions(&mut self) {
        self.skips_permissions = true;
    }

    /// Finds everything that a client would see differently after a switch of the scope's topics.
    /// Depending on the stage, it first mirrors the group offsets.
    pub(crate) async fn compare(&mut self, scope: &Scope<'_>) -> Findings {
        let stage = self.stage;
        let mut findings = Findings::default();
        // Groups come first. If a group has no members, all its output lies below the log ends that
        // are read later.
        let mut groups = if stage == Stage::BeforeFence || scope.has_new_offsets() {
            Box::pin(self.groups.compare(scope)).await
        } else {
            Box::pin(self.groups.carry_over(scope)).await
        };
        let compared = groups.iter().flat_map(|result| &result.groups);
        let group_ids: Vec<&str> = compared.map(|group| group.id.as_str()).collect();
        let topics = async {
            let mut differences = pair::topics::differences(scope).await?;
            differences.extend(pair::topics::of_groups(scope, &group_ids).await?);
            Ok(differences)
        };
        let partitions = async {
            let topics = &with_topics_of_groups(scope, &group_ids).await?;
            let scope = Scope { topics, ..*scope };
            self.partitions.differences(&scope, stage).await
        };
        let permissions = async {
            if self.skips_permissions {
                return Ok(Vec::new());
            }
            permissions::differences(scope, &group_ids).await
        };
        let (topics, partitions, settings, permissions) = tokio::join!(
            stage.bounded(Box::pin(topics)),
            stage.bounded(Box::pin(partitions)),
            stage.bounded(Box::pin(pair::settings::differences(scope))),
            stage.bounded(Box::pin(permissions)),
        );
        findings.add(DifferenceKind::Topics, topics);
        findings.add(DifferenceKind::Partitions, partitions);
        findings.add(DifferenceKind::Settings, settings);
        findings.add(DifferenceKind::Permissions, permissions);
        match &mut groups {
            Ok(result) => findings.differences.append(&mut result.differences),
            Err(error) => findings.add(DifferenceKind::Groups, Err(error.clone())),
        }
        findings.groups = groups.ok();
        if stage == Stage::BeforeFence {
            findings
                .differences
                .extend(disks::differences(scope.sides).await);
        }
        findings
    }
}

impl Stage {
    /// Runs one part of the comparison, with a timeout only in `mirror run`.
    async fn bounded/*>run_part*/(
        self,
        part: impl Future<Output = Result<Vec<Difference>, Error>>,
    ) -> Result<Vec<Difference>, Error> {
        if self != Self::Following {
            return part.await;
        }
        timeout(PART_WAIT_MAX, part).await.unwrap_or_else(|_| {
            let message = format!("a broker has not answered for {PART_WAIT_MAX:?}");
            Err(Error::new(Kind::TimedOut, message))
        })
    }
}

impl Findings {
    /// Returns whether any group reads one of the compared topics.
    pub(crate) fn has_groups(&self) -> bool {
        self.groups
            .as_ref()
            .is_some_and(|result| !result.groups.is_empty())
    }

    /// Returns all differences, sorted, for a caller that must not act on a partial result.
    ///
    /// # Errors
    /// The first part that failed, unless a fatal difference already ends the switch. Such a
    /// difference, like a deleted topic, is often the cause of the failure.
    pub(crate) fn complete/*>into_differences*/(mut self) -> Result<Vec<Difference>, Error> {
        if !self.failures.is_empty() && !self.differences.iter().any(Difference::is_final) {
            return Err(self.failures.swap_remove(0).1);
        }
        self.differences.sort();
        self.differences.dedup();
        Ok(self.differences)
    }

    /// Returns a fatal difference for each part that could not be compared.
    pub(super) fn unknown/*>failure_differences*/(&self) -> impl Iterator<Item = Difference> {
        self.failures.iter().map(|(kind, error)| {
            let message = format!("the {} could not be compared: {error}", kind.name());
            Difference::new(*kind, Severity::Fatal, message)
                .with_remedy("Check that 'corelog mirror run' reaches both clusters.")
        })
    }

    /// Records the differences or the failure of one part of the comparison.
    fn add/*>add_part*/(&mut self, kind: DifferenceKind, part: Result<Vec<Difference>, Error>) {
        match part {
            Ok(differences) => self.differences.extend(differences),
            Err(error) => self.failures.push((kind, error)),
        }
    }
}

/// Returns the scope's topics. In `mirror run`, it adds the groups' internal Kafka Streams topics
/// that another process mirrors.
async fn with_topics_of_groups(
    scope: &Scope<'_>,
    groups: &[&str],
) -> Result<Vec<MirroredTopic>, Error> {
    let mut topics = scope.topics.to_vec();
    if scope.switch.is_some() || groups.is_empty() {
        return Ok(topics);
    }
    let mirrored = Cluster::destination(&scope.sides.destination)
        .mirrored()
        .await?;
    topics.extend(mirrored.into_values().filter(|topic| {
        !scope.selection.matches(&topic.name)
            && scope.direction.carries(&topic.target)
            && groups
                .iter()
                .any(|group| pair::topics::belongs_to(&topic.name, group))
            && Note::of(&topic.target)
                .is_ok_and(|note| note.source_cluster == scope.sides.source_cluster)
    }));
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}
