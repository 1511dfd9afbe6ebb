//! Resolves a consumer group's subscriptions, and computes its target assignment.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::CollectTree;

use super::assignor::{self, AssignorInput};
use super::group::ConsumerGroup;
use super::{pattern, records};
use crate::TopicCatalog;
use crate::groups::cx::GroupContext;
use crate::groups::reconciled_group::ReconciledGroup;

/// The initial value of a 64-bit FNV-1a hash.
const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
/// The multiplier of a 64-bit FNV-1a hash.
const FNV_PRIME: u64 = 0x0100_0000_01b3;

impl ConsumerGroup {
    /// Increments and stores the group epoch. The next heartbeat computes a new target, or this
    /// step does if a heartbeat is held.
    pub(super) fn bump_epoch(&mut self, cx: &mut GroupContext<'_>) {
        self.common.epoch += 1;
        self.common.epoch_bumped_at = cx.wall();
        cx.store(records::group_epoch(
            &self.id,
            self.common.epoch,
            self.topics_hash,
        ));
    }

    /// Resolves the subscriptions again if they or the topics may have changed. Returns whether the
    /// subscribed topics or their sizes differ.
    pub(super) fn refresh_topics(&mut self, cx: &mut GroupContext<'_>) -> bool {
        if !std::mem::take(&mut self.topics_changed) {
            return false;
        }

        let used: BTreeSet<String> = self
            .common
            .members
            .values()
            .filter_map(|member| member.metadata.pattern.clone())
            .collect_tree();
        let unused = self
            .resolved_patterns
            .keys()
            .filter(|pattern| !used.contains(*pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            self.resolved_patterns.remove(&pattern);
            cx.store(records::resolved_pattern_tombstone(&self.id, &pattern));
        }

        for pattern in used {
            // The pattern was validated when the member sent it.
            let matched = pattern::matching_topics(&pattern, self.viewer.as_ref(), cx.env.topics)
                .unwrap_or_default();
            if self.resolved_patterns.get(&pattern) != Some(&matched) {
                let wall = cx.wall().0;
                cx.store(records::resolved_pattern(
                    &self.id,
                    &pattern,
                    matched.iter(),
                    wall,
                ));
                self.resolved_patterns.insert(pattern, matched);
            }
        }

        let hash = self.compute_topics_hash(cx.env.topics);
        let changed = hash != self.topics_hash;
        self.topics_hash = hash;
        changed
    }

    /// Hashes all topics to which any member subscribes.
    fn compute_topics_hash(&self, topics: &dyn TopicCatalog) -> i64 {
        let mut names: BTreeSet<&String> = BTreeSet::new();
        for id in self.common.members.keys() {
            names.extend(self.subscribed_topics(id));
        }
        hash_of_topics(&names, topics)
    }

    /// Computes and stores the target assignment for the current epoch, unless that is done
    /// already.
    pub(super) fn update_target(&mut self, cx: &mut GroupContext<'_>) {
        if self.common.target_epoch >= self.common.epoch {
            return;
        }

        let mut partition_counts = BTreeMap::new();
        let mut subscriptions = BTreeMap::new();
        for id in self.common.members.keys() {
            let mut subscribed = BTreeSet::new();
            for name in self.subscribed_topics(id) {
                if let Some((topic, count)) = cx.env.topics.by_name(name) {
                    subscribed.insert(topic);
                    partition_counts.insert(topic, count);
                }
            }
            subscriptions.insert(id.clone(), subscribed);
        }

        let input = AssignorInput {
            subscriptions: &subscriptions,
            partition_counts: &partition_counts,
            previous_target: &self.common.target,
        };
        let target = assignor::assign(self.assignor(), &input);

        self.replace_target(target, cx);
        self.held_heartbeats.request_reconcile();
        cx.store(records::target_epoch(&self.id, self.common.target_epoch));
    }

    /// Returns the assignor that most members prefer, or the default on a tie.
    pub(super) fn assignor(&self) -> &'static str {
        let [default, other] = assignor::ASSIGNOR_NAMES;
        if self.votes_for(other) > self.votes_for(default) {
            other
        } else {
            default
        }
    }

    /// Returns the number of members that prefer an assignor.
    fn votes_for(&self, assignor: &str) -> usize {
        self.common
            .members
            .values()
            .filter(|member| member.metadata.assignor.as_deref() == Some(assignor))
            .count()
    }
}

/// Returns an FNV-1a hash of the names, ids and partition counts of the named topics that exist. It
/// is never 0.
pub(in super::super) fn hash_of_topics(
    names: &BTreeSet<&String>,
    topics: &dyn TopicCatalog,
) -> i64 {
    let mut hash = FNV_OFFSET_BASIS;
    let mut mix = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    };

    for name in names {
        if let Some((id, count)) = topics.by_name(name) {
            mix(name.as_bytes());
            mix(&id.0);
            mix(&count.to_be_bytes());
        }
    }

    match i64::from_be_bytes(hash.to_be_bytes()) {
        0 => 1,
        hash => hash,
    }
}
