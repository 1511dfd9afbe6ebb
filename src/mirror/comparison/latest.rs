//! What `mirror run` last found in one direction, divided among the topics that carry it.

use std::collections::{BTreeMap, BTreeSet};

use corelog_client::MirroredTopic;
use tokio::time::Instant;

use super::compare::Findings;
use super::detail::{AgedDifference, Detail, Verdict};
use super::verdicts;
use crate::acls::Access;
use crate::{Difference, DifferenceKind};

/// Only so many topics carry what is the same for all, such as users and ACLs.
const CARRIERS: usize = 3;

/// The latest result of each part of the comparison. It outlasts the other cluster, because a
/// failover needs it just then.
pub(super) struct LatestFindings {
    /// Each with the start of the comparison that found it.
    differences: BTreeMap<Difference, Instant>,
    /// For the parts that have failed in the latest comparison.
    unknown: Vec<Difference>,
    /// Each with the topics that its group reads.
    verdicts: Vec<(Verdict, BTreeSet<String>)>,
    is_partial: bool,
    compared_at: Instant,
    groups_read_at: Instant,
}

impl LatestFindings {
    pub(super) fn new() -> Self {
        Self {
            differences: BTreeMap::new(),
            unknown: Vec::new(),
            verdicts: Vec::new(),
            is_partial: true,
            compared_at: Instant::now(),
            groups_read_at: Instant::now(),
        }
    }

    pub(super) fn update(&mut self, findings: Findings, started: Instant) {
        self.unknown = findings.unknown().collect();
        self.compared_at = started;
        let failed = |kind| self.unknown.iter().find(|one| one.kind == kind);
        self.differences.retain(|old, _| failed(old.kind).is_some());
        if let Some(found) = findings.groups {
            let all = [&findings.differences[..], &self.unknown[..]].concat();
            let verdicts = found.groups.into_iter().map(|group| {
                let other = || verdicts::obstacle(&group.id, &group.topics, &all);
                let verdict = Verdict {
                    obstacle: group.obstacle.or_else(other),
                    topics: group.topics.len(),
                    group: group.id,
                };
                (verdict, group.topics)
            });
            self.verdicts = verdicts.collect();
            self.is_partial = found.is_partial;
            self.groups_read_at = found.read_at;
        } else if let Some(failure) = failed(DifferenceKind::Groups) {
            self.is_partial = true;
            for (verdict, _) in &mut self.verdicts {
                verdict.obstacle = Some(failure.message.clone());
            }
        }
        let found = findings.differences.into_iter();
        self.differences
            .extend(found.map(|difference| (difference, started)));
    }

    /// A detail for each of the topics, which are sorted by name.
    pub(super) fn details(&self, topics: &[MirroredTopic], access: &Access) -> Vec<Detail> {
        let empty = Detail {
            age_ms: age_ms(self.groups_read_at),
            is_partial: self.is_partial,
            is_compared: true,
            ..Detail::default()
        };
        let mut details = vec![empty; topics.len()];
        let index_of = |name: &String| topics.binary_search_by(|topic| topic.name.cmp(name)).ok();
        for (verdict, read_topics) in &self.verdicts {
            for index in read_topics.iter().filter_map(index_of) {
                details[index].groups.push(verdict.clone());
            }
        }
        let carriers = 0..topics.len().min(CARRIERS);
        let unknown = self.unknown.iter().map(|one| (one, &self.compared_at));
        for (difference, found_at) in unknown.chain(&self.differences) {
            let own = difference.topic.as_ref().and_then(index_of);
            for index in own.map_or(carriers.clone(), |index| index..index + 1) {
                details[index].differences.push(AgedDifference {
                    difference: difference.clone(),
                    age_ms: age_ms(*found_at),
                });
            }
        }
        for detail in &mut details[carriers] {
            detail.missing_users.clone_from(&access.missing_users);
            detail.missing_acls.clone_from(&access.missing_acls);
            detail.extra_acls.clone_from(&access.extra_acls);
            detail.warnings.clone_from(&access.warnings);
        }
        details
    }
}

fn age_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Error, Kind, Severity};

    #[test]
    fn a_difference_keeps_its_age_until_its_part_is_compared_again() {
        let difference = Difference::new(DifferenceKind::Settings, Severity::Blocking, "differs");
        let first = Instant::now();
        let later = first + Duration::from_secs(5);
        let mut latest = LatestFindings::new();
        let found = Findings {
            differences: vec![difference.clone()],
            ..Findings::default()
        };
        latest.update(found, first);
        let failures = vec![(DifferenceKind::Settings, Error::new(Kind::TimedOut, "down"))];
        latest.update(
            Findings {
                failures,
                ..Findings::default()
            },
            later,
        );
        assert_eq!(
            (latest.differences[&difference], latest.unknown.len()),
            (first, 1)
        );
        latest.update(Findings::default(), later);
        assert!(latest.differences.is_empty() && latest.unknown.is_empty());
    }
}
