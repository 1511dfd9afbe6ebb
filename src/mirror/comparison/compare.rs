//! Runs all parts of the comparison, and joins their results.

use std::time::Duration;

use corelog_client::MirroredTopic;
use tokio::time::timeout;

use super::disks;
use super::partitions::PartitionComparison;
use crate::cluster::Cluster;
use crate::difference::Scope;
use crate::groups::{GroupComparison, GroupFindings};
use crate::{Difference, DifferenceKind, Error, Kind, Note, Severity, pair, permissions};

/// In `mirror run`, a part that gets no answer must not hold up the offsets of groups for long.
const PART_WAIT_MAX: Duration = Duration::from_secs(15);

/// The occasion of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stage {
    /// In `mirror run`. The offsets of groups are carried over first.
    Following,
    /// For a plan. Nothing is changed.
    BeforeFence,
    /// In a switch. The offsets of groups are carried over first.
    BehindFence,
}

/// A series of comparisons in one direction. It remembers enough to notice what stands still.
pub(crate) struct Comparison {
    stage: Stage,
    skips_permissions: bool,
    groups: GroupComparison,
    partitions: PartitionComparison,
}

/// The result of one comparison.
#[derive(Default)]
pub(crate) struct Findings {
    pub(super) differences: Vec<Difference>,
    /// None if the groups could not be compared. Their differences are in the list above.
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

    /// Saves time behind the fence of a switch whose plan has compared the permissions.
    pub(crate) fn skip_permissions(&mut self) {
        self.skips_permissions = true;
    }

    /// Finds all that a client would see differently after a switch of the scope's topics.
    pub(crate) async fn compare(&mut self, scope: &Scope<'_>) -> Findings {
        let stage = self.stage;
        let mut findings = Findings::default();
        // Groups come first. If one has no members, all its output is within the ends read later.
        let mut groups = if stage == Stage::BeforeFence || scope.has_new_offsets() {
            Box::pin(self.groups.compare(scope)).await
        } else {
            Box::pin(self.groups.carry_over(scope)).await
        };
        let compared = groups.iter().flat_map(|found| &found.groups);
        let ids: Vec<&str> = compared.map(|group| group.id.as_str()).collect();
        let topics = async {
            let mut found = pair::topics::differences(scope).await?;
            found.extend(pair::topics::of_groups(scope, &ids).await?);
            Ok(found)
        };
        let partitions = async {
            let topics = &with_topics_of_groups(scope, &ids).await?;
            let scope = Scope { topics, ..*scope };
            self.partitions.differences(&scope, stage).await
        };
        let permissions = async {
            if self.skips_permissions {
                return Ok(Vec::new());
            }
            permissions::differences(scope, &ids).await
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
            Ok(found) => findings.differences.append(&mut found.differences),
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
    async fn bounded(
        self,
        part: impl Future<Output = Result<Vec<Difference>, Error>>,
    ) -> Result<Vec<Difference>, Error> {
        if self != Self::Following {
            return part.await;
        }
        timeout(PART_WAIT_MAX, part).await.unwrap_or_else(|_| {
            let why = format!("a broker has not answered for {PART_WAIT_MAX:?}");
            Err(Error::new(Kind::TimedOut, why))
        })
    }
}

impl Findings {
    /// Whether a group reads one of the topics.
    pub(crate) fn has_groups(&self) -> bool {
        self.groups
            .as_ref()
            .is_some_and(|found| !found.groups.is_empty())
    }

    /// All differences, for a caller that must not act on a part of them.
    ///
    /// # Errors
    /// The first part that failed, unless a fatal difference already ends the switch. Such a
    /// difference, like a deleted topic, is often the cause of the failure.
    pub(crate) fn complete(mut self) -> Result<Vec<Difference>, Error> {
        if !self.failures.is_empty() && !self.differences.iter().any(Difference::is_final) {
            return Err(self.failures.swap_remove(0).1);
        }
        self.differences.sort();
        self.differences.dedup();
        Ok(self.differences)
    }

    /// A difference for each part that failed.
    pub(super) fn unknown(&self) -> impl Iterator<Item = Difference> {
        self.failures.iter().map(|(kind, error)| {
            let message = format!("the {} could not be compared: {error}", kind.name());
            Difference::new(*kind, Severity::Fatal, message)
                .with_remedy("Check that 'corelog mirror run' reaches both clusters.")
        })
    }

    fn add(&mut self, kind: DifferenceKind, part: Result<Vec<Difference>, Error>) {
        match part {
            Ok(differences) => self.differences.extend(differences),
            Err(error) => self.failures.push((kind, error)),
        }
    }
}

/// The scope's topics. In `mirror run`, also the groups' own topics that another process mirrors.
async fn with_topics_of_groups(
    scope: &Scope<'_>,
    groups: &[&str],
) -> Result<Vec<MirroredTopic>, Error> {
    let mut topics = scope.topics.to_vec();
    if scope.switch.is_some() || groups.is_empty() {
        return Ok(topics);
    }
    let all = Cluster::destination(&scope.sides.destination)
        .mirrored()
        .await?;
    topics.extend(all.into_values().filter(|topic| {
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
