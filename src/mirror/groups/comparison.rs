//! One round over all groups: their offsets in both clusters, then the log ends, then the writes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corelog_client::{Isolation, OffsetAt};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::context::{Mode, RoundContext};
use super::ends::Open;
use super::findings::{self, Finding, LostRanges};
use super::group::{FailureCause, GROUP_WAIT_MAX, Group, GroupFailure};
use super::listing::list_groups;
use super::settings;
use super::stranded::stranded_commit;
use super::view::GroupKind;
use crate::difference::Scope;
use crate::record::partitions_of;
use crate::{Difference, DifferenceKind, Error, Severity};

const GROUPS_AT_ONCE: usize = 64;

/// Compares the groups of two clusters in one direction, once or repeatedly.
#[derive(Default)]
pub(crate) struct GroupComparison {
    /// A listing lacks the groups of a coordinator that is away. So a group stays until its own
    /// coordinator reports that it reads none of the topics.
    groups: BTreeMap<String, Group>,
}

/// The result of one round.
pub(crate) struct GroupFindings {
    pub differences: Vec<Difference>,
    /// The groups that read a topic of the scope.
    pub groups: Vec<ComparedGroup>,
    /// Groups may be missing.
    pub is_partial: bool,
    /// When the round started to read the groups.
    pub read_at: Instant,
}

pub(crate) struct ComparedGroup {
    pub id: String,
    /// All topics that it reads, also outside of the scope.
    pub topics: BTreeSet<String>,
    /// Why it is not safe to move. None if its members, offsets and settings allow that.
    pub obstacle: Option<String>,
}

impl GroupComparison {
    /// Finds the differences, and changes nothing.
    pub(crate) async fn compare(&mut self, scope: &Scope<'_>) -> Result<GroupFindings, Error> {
        self.run(scope, Mode::Compare).await
    }

    /// Writes offsets and settings to the new primary, and returns the differences that remain.
    pub(crate) async fn carry_over(&mut self, scope: &Scope<'_>) -> Result<GroupFindings, Error> {
        self.run(scope, Mode::CarryOver).await
    }

    async fn run(&mut self, scope: &Scope<'_>, mode: Mode) -> Result<GroupFindings, Error> {
        let mut found = GroupFindings {
            differences: Vec::new(),
            groups: Vec::new(),
            is_partial: false,
            read_at: Instant::now(),
        };
        let Some(mut round) = RoundContext::of(scope, mode).await? else {
            self.groups.clear();
            return Ok(found);
        };
        self.list(&round, &mut found.differences).await?;
        found.is_partial = !found.differences.is_empty();
        found.read_at = Instant::now();
        if self
            .groups
            .values()
            .any(|group| group.kind == GroupKind::Share)
        {
            let partitions: Vec<_> = scope.topics.iter().flat_map(partitions_of).collect();
            round.ends_before = round
                .sides
                .from
                .offsets(&partitions, OffsetAt::Latest, Isolation::Committed)
                .await;
        }
        let round = Arc::new(round);
        self.read(&round).await;
        self.reconcile(&round).await?;
        self.judge(&round, &mut found).await?;
        self.groups.retain(|_, group| group.is_concerned(&round));
        Ok(found)
    }

    /// The receiver's listing has the groups that the sender has deleted, hides, or can't serve.
    async fn list(
        &mut self,
        round: &RoundContext,
        gaps: &mut Vec<Difference>,
    ) -> Result<(), Error> {
        self.groups.values_mut().for_each(Group::begin_round);
        for listed in list_groups(&round.sides.to, gaps).await? {
            let group = self.entry(&listed.id);
            group.kind = GroupKind::of(&listed);
            group.receiver.add_listing(&listed);
        }
        for listed in list_groups(&round.sides.from, gaps).await? {
            let group = self.entry(&listed.id);
            group.kind = GroupKind::of(&listed);
            group.sender.add_listing(&listed);
        }
        Ok(())
    }

    async fn read(&mut self, round: &Arc<RoundContext>) {
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for ids in ids.chunks(GROUPS_AT_ONCE) {
            let mut tasks = JoinSet::new();
            for mut group in self.lend(ids) {
                let round = Arc::clone(round);
                tasks.spawn(async move {
                    group.read(&round).await;
                    group
                });
            }
            self.take_back(tasks).await;
        }
    }

    /// Decides about each offset, and writes it unless the round only compares.
    async fn reconcile(&mut self, round: &Arc<RoundContext>) -> Result<(), Error> {
        let mut ids = Vec::new();
        for group in self.groups.values() {
            if group.failure.is_none()
                && group
                    .topics
                    .iter()
                    .any(|topic| round.ids.contains_key(topic))
            {
                ids.push(group.id.clone());
            }
        }
        let mut open = Arc::new(Open::new());
        if !ids.is_empty() && !round.translates_offsets {
            open = Arc::new(round.sides.open(&round.roles, &round.topics).await?);
        }
        for ids in ids.chunks(GROUPS_AT_ONCE) {
            // This round has read offset 10 and waited. Meanwhile a switch has committed 20, and
            // the group has moved. The switch's first step changed the topic's record, so this
            // round leaves the topic alone.
            let now = round.sides.roles().await?;
            let until = Instant::now() + GROUP_WAIT_MAX;
            Arc::make_mut(&mut open).retain(|at, _| round.roles.agree(&now, &at.topic));
            let mut tasks = JoinSet::new();
            for mut group in self.lend(ids) {
                let round = Arc::clone(round);
                let open = Arc::clone(&open);
                tasks.spawn(async move {
                    group.decide(&round, &open);
                    let done = match round.mode {
                        Mode::Compare => timeout_at(until, group.check_deletion(&round)).await,
                        Mode::CarryOver => {
                            timeout_at(until, group.deliver(&round, &open, until)).await
                        }
                    };
                    group.failure = GroupFailure::of(done, "updated", &round.sides.to);
                    group
                });
            }
            self.take_back(tasks).await;
        }
        Ok(())
    }

    async fn judge(&self, round: &RoundContext, found: &mut GroupFindings) -> Result<(), Error> {
        let mut read: Vec<_> = self.groups.values().collect();
        read.retain(|group| group.failure.is_none() && group.is_concerned(round));
        found.differences.extend(unknown_authors(&read));
        let lost = lost_ranges(&read, round).await?;
        // The defaults of a group that the sender doesn't have must replace no setting.
        read.retain(|group| group.sender.topics().next().is_some());
        let mut of_settings = settings::reconcile(&read, round).await?;
        for group in self.groups.values() {
            let mut findings = findings::of_group(group, round, &lost);
            if group.failure.is_none() {
                findings.extend(stranded_commit(group, round));
            }
            findings.extend(of_settings.remove(&group.id).unwrap_or_default());
            if group.is_concerned(round) {
                found.groups.push(ComparedGroup {
                    id: group.id.clone(),
                    topics: group.topics.clone(),
                    obstacle: obstacle(group, &findings, round),
                });
            } else if let Some(failure) = &group.failure {
                found.is_partial |= failure.cause != FailureCause::Unreadable;
            }
            found.differences.extend(
                findings
                    .into_iter()
                    .map(|one| one.into_difference(&group.id)),
            );
        }
        Ok(())
    }

    fn entry(&mut self, id: &str) -> &mut Group {
        self.groups
            .entry(id.to_owned())
            .or_insert_with(|| Group::new(id))
    }

    fn lend(&mut self, ids: &[String]) -> Vec<Group> {
        ids.iter().filter_map(|id| self.groups.remove(id)).collect()
    }

    async fn take_back(&mut self, mut tasks: JoinSet<Group>) {
        while let Some(ended) = tasks.join_next().await {
            match ended {
                Ok(group) => self.groups.insert(group.id.clone(), group),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => return,
            };
        }
    }
}

/// The gravest finding. A group moves as a whole, so here the members of other topics count too.
fn obstacle(group: &Group, findings: &[Finding], round: &RoundContext) -> Option<String> {
    let members = group.sender.members.count();
    if members > 0 && group.failure.is_none() {
        return Some(findings::members_obstacle(group, members, round));
    }
    let obstacles = findings.iter().filter(|finding| !finding.is_remark);
    Some(
        obstacles
            .min_by_key(|finding| Reverse(finding.severity))?
            .why
            .clone(),
    )
}

fn unknown_authors(groups: &[&Group]) -> Option<Difference> {
    groups.iter().any(|group| group.notes.is_none()).then(|| {
        let message = "the destination stores no authors of offsets below feature level 7, so a group that was reset or deleted may keep a higher offset";
        Difference::new(DifferenceKind::Groups, Severity::Warning, message).with_remedy("Upgrade the destination, and run 'corelog cluster upgrade finalize' there.")
    })
}

/// Reads the receiver's log starts first, so that a deletion in both clusters is no difference.
async fn lost_ranges(groups: &[&Group], round: &RoundContext) -> Result<LostRanges, Error> {
    let mut partitions = BTreeSet::new();
    for group in groups {
        let positioned = group
            .decisions
            .iter()
            .filter(|(_, one)| one.position.is_some());
        partitions.extend(positioned.map(|(at, _)| at.clone()));
    }
    let mut held = round.sides.to.starts(partitions).await?;
    held.retain(|_, start| start.0 > 0);
    let sent = round
        .sides
        .from
        .starts(held.keys().cloned().collect())
        .await?;
    Ok(held
        .into_iter()
        .filter_map(|(at, end)| sent.get(&at).map(|start| (at, *start..end)))
        .collect())
}
