//! One round over all groups: it reads their offsets in both clusters, then the log ends, and then
//! writes.
//!
//! A round waits up to 5 s for the partitions that keep up. An offset that is capped at the
//! mirrored end is committed without its metadata string.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use corelog_client::{Isolation, OffsetSpec};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::context::{RoundContext, RoundMode};
use super::ends::ActivePartitions;
use super::findings::{self, GroupFinding, LostRanges};
use super::group::{FailureCause, GROUP_TIMEOUT, GroupFailure, TrackedGroup};
use super::listing::list_groups;
use super::settings;
use super::stranded::stranded_commit;
use super::view::GroupKind;
use crate::difference::ComparisonScope;
use crate::topic_record::partitions_of;
use crate::{Difference, Error};

const CONCURRENT_GROUPS_MAX: usize = 64;

/// Compares the groups of two clusters in one direction, once or repeatedly.
#[derive(Default)]
pub(crate) struct GroupComparison {
    /// The tracked groups, by id. A listing lacks the groups of an unavailable coordinator, so a
    /// group stays until its own coordinator reports that it reads none of the topics.
    groups: BTreeMap<String, TrackedGroup>,
}

/// The result of one round that compares the groups of two clusters.
pub(crate) struct GroupFindings {
    pub differences: Vec<Difference>,
    /// The groups that read a topic of the scope.
    pub groups: Vec<ComparedGroup>,
    /// Whether `groups` may be incomplete.
    pub is_partial: bool,
    /// The time at which the round started to read the groups.
    pub read_at: Instant,
}

/// The result of the comparison for one group.
pub(crate) struct ComparedGroup {
    pub id: String,
    /// All topics that the group reads, including those outside the scope.
    pub topics: BTreeSet<String>,
    /// The reason why the group is not safe to move, or `None` if its members, offsets and settings
    /// allow that.
    pub obstacle: Option<String>,
}

impl GroupComparison {
    /// Finds the differences, and changes nothing.
    pub(crate) async fn compare(
        &mut self,
        scope: &ComparisonScope<'_>,
    ) -> Result<GroupFindings, Error> {
        self.run_round(scope, RoundMode::Compare).await
    }

    /// Writes offsets and settings to the new primary, and returns the differences that remain.
    pub(crate) async fn sync(
        &mut self,
        scope: &ComparisonScope<'_>,
    ) -> Result<GroupFindings, Error> {
        self.run_round(scope, RoundMode::Sync).await
    }

    /// Lists, reads, reconciles and assesses all groups.
    async fn run_round(
        &mut self,
        scope: &ComparisonScope<'_>,
        mode: RoundMode,
    ) -> Result<GroupFindings, Error> {
        let mut result = GroupFindings {
            differences: Vec::new(),
            groups: Vec::new(),
            is_partial: false,
            read_at: Instant::now(),
        };
        let Some(mut round) = RoundContext::prepare(scope, mode).await? else {
            self.groups.clear();
            return Ok(result);
        };

        self.list_both_clusters(&round, &mut result.differences).await?;
        result.is_partial = !result.differences.is_empty();
        result.read_at = Instant::now();

        if self.groups.values().any(|group| group.kind == GroupKind::Share) {
            let partitions: Vec<_> = scope.topics.iter().flat_map(partitions_of).collect();
            round.ends_before = round
                .sides
                .sender
                .list_offsets(&partitions, OffsetSpec::Latest, Isolation::Committed)
                .await;
        }

        let round = Arc::new(round);
        self.read_groups(&round).await;
        self.reconcile(&round).await?;
        self.collect_findings(&round, &mut result).await?;

        self.groups.retain(|_, group| group.reads_round_topics(&round));
        Ok(result)
    }

    /// Starts a round by listing the groups of both clusters. The receiver's listing has the groups
    /// that the sender has deleted, hides, or can't serve.
    async fn list_both_clusters(
        &mut self,
        round: &RoundContext,
        listing_failures: &mut Vec<Difference>,
    ) -> Result<(), Error> {
        self.groups.values_mut().for_each(TrackedGroup::begin_round);

        for listed in list_groups(&round.sides.receiver, listing_failures).await? {
            let group = self.entry(&listed.id);
            group.kind = GroupKind::from_listing(&listed);
            group.receiver.add_listing(&listed);
        }

        // The sender comes second, so that its kind counts for a group that both clusters have.
        for listed in list_groups(&round.sides.sender, listing_failures).await? {
            let group = self.entry(&listed.id);
            group.kind = GroupKind::from_listing(&listed);
            group.sender.add_listing(&listed);
        }

        Ok(())
    }

    /// Reads the members and offsets of all groups, with bounded concurrency.
    async fn read_groups(&mut self, round: &Arc<RoundContext>) {
        let ids: Vec<_> = self.groups.keys().cloned().collect();
        for chunk in ids.chunks(CONCURRENT_GROUPS_MAX) {
            let mut tasks = JoinSet::new();
            for mut group in self.take_groups(chunk) {
                let round = Arc::clone(round);
                tasks.spawn(async move {
                    group.read(&round).await;
                    group
                });
            }
            self.restore_groups(tasks).await;
        }
    }

    /// Decides about each offset, and writes it unless the round only compares.
    async fn reconcile(&mut self, round: &Arc<RoundContext>) -> Result<(), Error> {
        let mut ids = Vec::new();
        for group in self.groups.values() {
            if group.failure.is_none()
                && group.topics.iter().any(|topic| round.topic_ids.contains_key(topic))
            {
                ids.push(group.id.clone());
            }
        }

        let mut active = Arc::new(ActivePartitions::new());
        if !ids.is_empty() && !round.translates_offsets {
            active =
                Arc::new(round.sides.await_active_partitions(&round.targets, &round.topics).await?);
        }

        for chunk in ids.chunks(CONCURRENT_GROUPS_MAX) {
            // Suppose that this round has read offset 10 and waited. Meanwhile a switch has
            // committed 20, and the group has moved. The switch's first step changed the topic's
            // revision, so this round skips the topic.
            let current = round.sides.read_targets().await?;
            let deadline = Instant::now() + GROUP_TIMEOUT;
            Arc::make_mut(&mut active)
                .retain(|partition, _| round.targets.is_unchanged(&current, &partition.topic));

            let mut tasks = JoinSet::new();
            for mut group in self.take_groups(chunk) {
                let round = Arc::clone(round);
                let active = Arc::clone(&active);
                tasks.spawn(async move {
                    group.decide(&round, &active);
                    let result = match round.mode {
                        RoundMode::Compare => {
                            timeout_at(deadline, group.check_may_delete(&round)).await
                        }
                        RoundMode::Sync => {
                            timeout_at(deadline, group.apply_decisions(&round, &active, deadline))
                                .await
                        }
                    };
                    group.failure =
                        GroupFailure::from_result(result, "updated", &round.sides.receiver);
                    group
                });
            }
            self.restore_groups(tasks).await;
        }

        Ok(())
    }

    /// Reconciles the groups' settings, and adds each group's differences and obstacle to `result`.
    async fn collect_findings(
        &self,
        round: &RoundContext,
        result: &mut GroupFindings,
    ) -> Result<(), Error> {
        let mut readable: Vec<_> = self.groups.values().collect();
        readable.retain(|group| group.failure.is_none() && group.reads_round_topics(round));
        let lost = read_lost_ranges(&readable, round).await?;

        // The defaults of a group that the sender doesn't have must replace no setting.
        readable.retain(|group| group.sender.topics().next().is_some());
        let mut settings_findings = settings::reconcile(&readable, round).await?;

        for group in self.groups.values() {
            let mut findings = findings::for_group(group, round, &lost);
            if group.failure.is_none() {
                findings.extend(stranded_commit(group, round));
            }
            findings.extend(settings_findings.remove(&group.id).unwrap_or_default());

            if group.reads_round_topics(round) {
                result.groups.push(ComparedGroup {
                    id: group.id.clone(),
                    topics: group.topics.clone(),
                    obstacle: find_obstacle(group, &findings, round),
                });
            } else if let Some(failure) = &group.failure {
                result.is_partial |= failure.cause != FailureCause::Unreadable;
            }

            result
                .differences
                .extend(findings.into_iter().map(|finding| finding.into_difference(&group.id)));
        }

        Ok(())
    }

    /// Returns the tracked group with this id, after adding it if it is new.
    fn entry(&mut self, id: &str) -> &mut TrackedGroup {
        self.groups.entry(id.to_owned()).or_insert_with(|| TrackedGroup::new(id))
    }

    /// Removes these groups, so that tasks can own them.
    fn take_groups(&mut self, ids: &[String]) -> Vec<TrackedGroup> {
        ids.iter().filter_map(|id| self.groups.remove(id)).collect()
    }

    /// Waits for the tasks, and tracks the groups that they return again.
    async fn restore_groups(&mut self, mut tasks: JoinSet<TrackedGroup>) {
        while let Some(result) = tasks.join_next().await {
            match result {
                Ok(group) => self.groups.insert(group.id.clone(), group),
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down.
                Err(_) => return,
            };
        }
    }
}

/// Returns the most severe reason why a group is not safe to move. A group moves as a whole, so
/// members that read other topics count too.
fn find_obstacle(
    group: &TrackedGroup,
    findings: &[GroupFinding],
    round: &RoundContext,
) -> Option<String> {
    let members = group.sender.members.count();
    if members > 0 && group.failure.is_none() {
        return Some(findings::members_obstacle(group, members, round));
    }

    let obstacles = findings.iter().filter(|finding| !finding.is_remark);
    Some(obstacles.min_by_key(|finding| Reverse(finding.severity))?.message.clone())
}

/// Returns the offsets that only the receiver has deleted, in the partitions that these groups
/// read. It reads the receiver's log starts first, so that a deletion in both clusters is no
/// difference.
async fn read_lost_ranges(
    groups: &[&TrackedGroup],
    round: &RoundContext,
) -> Result<LostRanges, Error> {
    let mut partitions = BTreeSet::new();
    for group in groups {
        let positioned = group.decisions.iter().filter(|(_, decision)| decision.position.is_some());
        partitions.extend(positioned.map(|(partition, _)| partition.clone()));
    }

    let mut receiver_starts = round.sides.receiver.log_starts(partitions).await?;
    receiver_starts.retain(|_, start| start.0 > 0);
    let sender_starts =
        round.sides.sender.log_starts(receiver_starts.keys().cloned().collect()).await?;

    Ok(receiver_starts
        .into_iter()
        .filter_map(|(partition, end)| {
            sender_starts.get(&partition).map(|start| (partition, *start..end))
        })
        .collect())
}
