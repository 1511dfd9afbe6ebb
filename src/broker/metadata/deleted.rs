//! Topics that were deleted. Some things outlive them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use corelog_base::{GroupId, Monotonic, ProducerId, TopicId};
use corelog_cluster::{Image, Record};
use corelog_partition::Partition;

use super::lease::NAME_REST;

/// How many topics are remembered.
const TOPICS_MAX: usize = 1000;
/// How many of their partitions are remembered. Only requests that were under way at the deletion ask for them.
const GROUPS_MAX: usize = 1 << 16;

/// Topics that were deleted since the image was last written as one record, or since this process
/// started. If one is made again, producers that wrote to the old one go on with their sequences. And a
/// coordinator that has just loaded may have offsets of them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Deleted {
    /// The oldest first.
    topics: VecDeque<(TopicId, String)>,
    /// How many of them had this name.
    names: BTreeMap<String, usize>,
    /// The names that were freed within [`NAME_REST`], each with the first tick after that.
    recent: BTreeMap<String, Option<Monotonic>>,
    /// The groups of their partitions: the oldest first, and the same for lookups.
    group_order: VecDeque<GroupId>,
    groups: BTreeSet<GroupId>,
}

impl Deleted {
    pub(crate) fn note(&mut self, topic: TopicId, name: &str) {
        if self.topics.len() == TOPICS_MAX
            && let Some((_, oldest)) = self.topics.pop_front()
            && let Some(count) = self.names.get_mut(&oldest)
        {
            *count -= 1;
            if *count == 0 {
                self.names.remove(&oldest);
            }
        }
        self.topics.push_back((topic, name.to_owned()));
        *self.names.entry(name.to_owned()).or_default() += 1;
        self.recent.insert(name.to_owned(), None);
    }

    pub(crate) fn tick(&mut self, now: Monotonic) {
        self.recent
            .retain(|_, since| now.since(*since.get_or_insert(now)) < NAME_REST);
    }

    /// Whether a node with a lease may not know yet that the topic of this name is deleted.
    pub(crate) fn is_recent(&self, name: &str) -> bool {
        self.recent.contains_key(name)
    }

    pub(crate) fn note_group(&mut self, group: GroupId) {
        if self.group_order.len() == GROUPS_MAX
            && let Some(oldest) = self.group_order.pop_front()
        {
            self.groups.remove(&oldest);
        }
        self.group_order.push_back(group);
        self.groups.insert(group);
    }

    pub(crate) fn has_group(&self, group: GroupId) -> bool {
        self.groups.contains(&group)
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = &(TopicId, String)> {
        self.topics.iter()
    }

    /// A partition of a topic that is new.
    pub(crate) fn partition(&self, name: &str) -> Partition {
        let mut partition = Partition::default();
        if self.names.contains_key(name) {
            let all = ProducerId(0)..ProducerId(i64::MAX);
            partition.producers_mut().assume_forgotten(all);
        }
        partition
    }
}

/// The topic that a record deletes, with its name. `image` is as it was before the record.
pub(super) fn deleted_by<'a>(record: &Record, image: &'a Image) -> Option<(TopicId, &'a str)> {
    let Record::TopicDeleted(id) = record else {
        return None;
    };
    Some((*id, &image.topic(*id)?.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_known_as_long_as_one_topic_that_had_them() {
        let mut deleted = Deleted::default();
        deleted.note(TopicId([1; 16]), "a");
        for _ in 0..TOPICS_MAX - 1 {
            deleted.note(TopicId([2; 16]), "b");
        }
        assert_eq!(deleted.names.len(), 2);
        deleted.note(TopicId([3; 16]), "b");
        assert_eq!(
            deleted.names,
            BTreeMap::from([("b".to_owned(), TOPICS_MAX)])
        );
        assert_eq!(deleted.topics().count(), TOPICS_MAX);
    }
}
