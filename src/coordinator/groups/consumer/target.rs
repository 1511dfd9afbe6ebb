//! What the group reads, and who is to have which partitions.

use std::collections::{BTreeMap, BTreeSet};

use corelog_base::{CollectTree, TopicId};

use super::assignor::{self, Input};
use super::group::Consumer;
use super::{pattern, records};
use crate::Topics;
use crate::groups::cx::Cx;

impl Consumer {
    /// Raises the epoch: the target is made anew by the next heartbeat, or at once if one is held.
    pub(super) fn bump(&mut self, cx: &mut Cx<'_>) {
        self.epoch += 1;
        self.since = cx.wall();
        cx.store(records::epoch(&self.id, self.epoch, self.hash));
    }

    /// Looks at the topics again if they may have changed. True if what is read has.
    pub(super) fn look(&mut self, cx: &mut Cx<'_>) -> bool {
        if !std::mem::take(&mut self.topics_changed) {
            return false;
        }
        let used: BTreeSet<String> = self
            .members
            .values()
            .filter_map(|member| member.wishes.pattern.clone())
            .collect_tree();
        let gone = self
            .patterns
            .keys()
            .filter(|pattern| !used.contains(*pattern));
        for pattern in gone.cloned().collect::<Vec<_>>() {
            self.patterns.remove(&pattern);
            cx.store(records::no_pattern(&self.id, &pattern));
        }
        for pattern in used {
            // It was good when it came.
            let found = pattern::matches(&pattern, self.viewer.as_ref(), cx.at.topics);
            let found = found.unwrap_or_default();
            if self.patterns.get(&pattern) != Some(&found) {
                let wall = cx.wall().0;
                cx.store(records::pattern(&self.id, &pattern, found.iter(), wall));
                self.patterns.insert(pattern, found);
            }
        }
        let hash = self.topics_hash(cx.at.topics);
        let changed = hash != self.hash;
        self.hash = hash;
        changed
    }

    fn topics_hash(&self, topics: &dyn Topics) -> i64 {
        let mut read: BTreeSet<&String> = BTreeSet::new();
        for id in self.members.keys() {
            read.extend(self.wanted(id));
        }
        hash_of_topics(&read, topics)
    }

    /// Makes the target of the group's epoch, if it is not made yet.
    pub(super) fn aim(&mut self, cx: &mut Cx<'_>) {
        if self.target_epoch >= self.epoch {
            return;
        }
        let mut partitions = BTreeMap::new();
        let mut members = BTreeMap::new();
        for id in self.members.keys() {
            let found = self.wanted(id).filter_map(|name| cx.at.topics.named(name));
            let found: Vec<(TopicId, u32)> = found.collect();
            members.insert(id.clone(), found.iter().map(|(id, _)| *id).collect_tree());
            partitions.extend(found);
        }
        let input = Input {
            members: &members,
            partitions: &partitions,
            before: &self.target,
        };
        let target = assignor::assign(self.assignor(), &input);
        for (id, assignment) in &target {
            if self.target.get(id) != Some(assignment) {
                cx.store(records::target(&self.id, id, assignment));
            }
        }
        self.target = target;
        self.holds.note_news();
        self.target_epoch = self.epoch;
        cx.store(records::target_epoch(&self.id, self.target_epoch));
    }

    /// The assignor that most members want; the default if none says.
    pub(super) fn assignor(&self) -> &'static str {
        let votes = |name: &str| {
            let wanted = self.members.values().map(|m| m.wishes.assignor.as_deref());
            wanted.filter(|wanted| *wanted == Some(name)).count()
        };
        let [default, other] = assignor::NAMES;
        if votes(other) > votes(default) {
            other
        } else {
            default
        }
    }
}

/// FNV-1a over names, ids and sizes of those topics that are there; never 0.
pub(in super::super) fn hash_of_topics(read: &BTreeSet<&String>, topics: &dyn Topics) -> i64 {
    let mut hash = 0xcbf2_9ce4_8422_2325u64;
    let mut mix = |bytes: &[u8]| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    };
    for name in read {
        if let Some((id, count)) = topics.named(name) {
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
